//! The members of a region. The region's list of peers and Raft's configuration always agree, and
//! change together.
//!
//! A change of one voter takes effect at once. A change of several voters goes through a joint
//! configuration, which the leader leaves by itself. Each step increases `conf_ver`.

use super::Peer;
use super::apply::{Applying, SlowEntry};
use super::invariants::check_change;
use super::propose::ProposalWaiter;
use crate::error::ShardError;
use crate::records::command::{self, Header};
use pinion_raft::{ConfChange, ConfState, Entry, RaftError};
use pinion_types::{LogIndex, PeerId, PeerRole, Region, RegionStamp, StoreId, Term};

/// A change of members that is being applied.
pub(crate) struct MemberChange {
    change: ConfChange,
    /// The stores of the peers that the change names.
    peer_stores: Vec<(PeerId, StoreId)>,
}

/// The Raft configuration of a region.
pub(super) fn conf_state(region: &Region) -> ConfState {
    let of = |wanted: fn(PeerRole) -> bool| -> Vec<PeerId> {
        region.peers.iter().filter(|peer| wanted(peer.role)).map(|peer| peer.id).collect()
    };
    let is_joint = region.peers.iter().any(|peer| {
        matches!(
            peer.role,
            PeerRole::IncomingVoter | PeerRole::DemotingVoter | PeerRole::LeavingVoter
        )
    });
    ConfState {
        voters: of(PeerRole::is_voter_incoming),
        learners: of(|role| role == PeerRole::Learner),
        voters_outgoing: if is_joint { of(PeerRole::is_voter_outgoing) } else { Vec::new() },
        learners_next: of(|role| role == PeerRole::DemotingVoter),
        auto_leave: is_joint,
    }
}

/// The peers of a configuration, in the order of their ids.
fn peers_of(
    state: &ConfState,
    store_of: impl Fn(PeerId) -> Option<StoreId>,
) -> Vec<pinion_types::Peer> {
    let mut ids: Vec<PeerId> =
        state.voters.iter().chain(&state.learners).chain(&state.voters_outgoing).copied().collect();
    ids.sort_unstable();
    ids.dedup();
    let is_joint = !state.voters_outgoing.is_empty();
    let role = |id: &PeerId| match (state.voters.contains(id), state.voters_outgoing.contains(id)) {
        (true, false) if is_joint => PeerRole::IncomingVoter,
        (true, _) => PeerRole::Voter,
        (false, true) if state.learners_next.contains(id) => PeerRole::DemotingVoter,
        (false, true) => PeerRole::LeavingVoter,
        (false, false) => PeerRole::Learner,
    };
    let peer = |id| Some(pinion_types::Peer { id, store: store_of(id)?, role: role(&id) });
    ids.into_iter().filter_map(peer).collect()
}

impl Peer {
    /// Decodes a change of members. The core applies it.
    pub(super) fn begin_change(
        &self,
        entry: &Entry,
        waiters: Vec<ProposalWaiter>,
    ) -> Result<Option<SlowEntry>, ShardError> {
        let malformed =
            |source| ShardError::MalformedEntry { region: self.id, index: entry.index, source };
        let change = ConfChange::decode(entry.kind, &entry.data).map_err(|error| {
            ShardError::Raft { region: self.id, what: format!("entry {}: {error}", entry.index) }
        })?;
        let epoch = self.region.borrow().epoch;
        // If Raft itself leaves a joint configuration, the change has no context.
        let (header, peer_stores) = match change.context.is_empty() {
            true => (Header { stamp: RegionStamp::default(), epoch }, Vec::new()),
            false => command::decode_members(&change.context).map_err(malformed)?,
        };
        self.stamp.raise(header.stamp);
        let applying = Applying::new((entry.index, entry.term), header, waiters);
        Ok(Some(SlowEntry::Change(applying, MemberChange { change, peer_stores })))
    }

    /// Puts a change into force, unless it was proposed in another epoch or is applied already.
    /// Returns whether the region's peers have changed.
    pub(crate) fn change_members(
        &self,
        applying: &Applying,
        change: &MemberChange,
    ) -> Result<bool, ShardError> {
        let (index, _) = applying.position;
        let region = self.region.borrow().clone();
        let proposed_in = applying.header().epoch;
        if index <= self.changed_at.get()
            || self.is_merging()
            || !proposed_in.matches(region.epoch, command::MEMBERS_EPOCH_CHECK)
        {
            return Ok(false);
        }
        let state = match self.node.borrow_mut().apply_conf_change(&change.change) {
            Ok(state) => state,
            // The change does not fit the configuration in force. This is so on every member.
            Err(RaftError::ConfChange(error)) => {
                log::warn!(
                    "region {}: a change of members at {index} is refused: {error}",
                    self.id
                );
                return Ok(false);
            }
            Err(RaftError::Superseded) => return Ok(false),
            Err(error) => {
                return Err(ShardError::Raft { region: self.id, what: error.to_string() });
            }
        };
        let store_in_entry =
            |id| change.peer_stores.iter().find(|(peer, _)| *peer == id).map(|(_, store)| *store);
        let known = |id| region.peers.iter().find(|peer| peer.id == id).map(|peer| peer.store);
        let peers = peers_of(&state, |id| known(id).or_else(|| store_in_entry(id)));
        if peers.len() > region.peers.len() {
            // A heartbeat creates the new peer, and its answer starts the snapshot.
            self.node.borrow_mut().ping();
        }
        let mut changed = Region { peers, ..region };
        changed.epoch.conf_ver += 1;
        log::debug!("region {}: its peers are {:?} from entry {index} on", self.id, changed.peers);
        self.change_region(changed, index);
        self.forget_strangers();
        Ok(true)
    }

    /// Takes over the region that an entry has changed.
    pub(crate) fn change_region(&self, region: Region, index: LogIndex) {
        check_change(&self.region(), &region);
        *self.region.borrow_mut() = region;
        self.changed_at.set(index);
        self.snapshots.members_changed(index);
    }

    /// Takes over the region after the split at `position`.
    pub(crate) fn set_region(&self, region: Region, position: (LogIndex, Term)) {
        self.tell_readers_of_end(&region.end, position.0);
        self.change_region(region, position.0);
        self.narrow_locks();
        self.wrote(position);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_types::RegionId;

    #[test]
    fn a_region_and_its_configuration_say_the_same() {
        let roles = [
            PeerRole::Voter,
            PeerRole::Learner,
            PeerRole::IncomingVoter,
            PeerRole::DemotingVoter,
            PeerRole::LeavingVoter,
        ];
        let peers: Vec<_> = (1..)
            .zip(roles)
            .map(|(id, role)| pinion_types::Peer { id: PeerId(id), store: StoreId(id + 10), role })
            .collect();
        let store_of = |id: PeerId| Some(StoreId(id.0 + 10));
        for count in 1..=peers.len() {
            let region =
                Region { id: RegionId(1), peers: peers[..count].to_vec(), ..Region::default() };
            assert_eq!(peers_of(&conf_state(&region), store_of), region.peers);
        }
    }
}
