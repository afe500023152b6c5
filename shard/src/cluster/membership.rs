//! Changes of a region's members: applied on every replica, requested from the leader.
//!
//! One call can add, remove and move peers. A new voter first becomes a learner. When it has almost
//! all of the log, one change turns all new voters into voters and removes the others. That change
//! uses a joint configuration if it concerns several voters. A leader that is to be removed
//! transfers leadership first. So the members that stay know of the change before the leader is
//! gone.

use crate::cluster::ClusterState;
use crate::cluster::successors;
use crate::error::ShardError;
use crate::replica::{Applying, MemberChange, Peer, Proposal};
use pinion_raft::{ConfChange, ConfChangeKind, ConfChangeSingle, ConfChangeTransition};
use pinion_runtime::compiled_once;
use pinion_runtime::time::timeout;
use pinion_types::{
    Outcome, PeerChange, PeerChangeKind, PeerId, PeerRole, Refusal, Region, RegionId, StoreId,
};
use std::rc::Rc;
use std::time::Duration;

/// A learner becomes a voter when it lacks no more entries than this.
const LAG_MAX: u64 = 100;
/// How often a leader checks whether learners have caught up.
const CATCH_UP_WAIT: Duration = Duration::from_millis(20);
/// How long learners may take to catch up. After that the change fails, and they stay learners.
const CATCH_UP_MAX: Duration = Duration::from_mins(10);
/// How long a region waits for a learner whose store does not answer. The store may only be
/// restarting. Too short: the region's data is sent to another store for nothing.
pub(crate) const LEARNER_WAIT: Duration = Duration::from_mins(1);
/// How long a leader waits to hear from its followers, or of a store that has just joined, before
/// it refuses a change because of them.
const HEARD_MAX: Duration = Duration::from_secs(1);
/// How long a transfer of leadership may take.
const TRANSFER_MAX: Duration = Duration::from_secs(3);
const TRANSFER_WAIT: Duration = Duration::from_millis(5);
/// How long a store that stops tries to transfer the leadership of its regions.
const HAND_OVER_MAX: Duration = Duration::from_secs(2);
/// How long a core tries to give up the leadership of one region.
const GIVE_UP_MAX: Duration = Duration::from_millis(500);
/// The most changes in one call.
const CHANGES_MAX: usize = 16;
/// How long a caller should wait while another change is in progress.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Whether a wish makes a voter, or unmakes one.
///
/// Changes that concern learners alone are made one by one. Together they would go through a joint
/// configuration in which the same peers vote before and after. A region's list of peers cannot say
/// that it is in one. So a replica that restarted there would not leave it with the others, and
/// from then on would have another epoch than they.
fn concerns_voters(region: &Region, wish: &PeerChange) -> bool {
    let is_voter = region.peer_on(wish.store).is_some_and(|there| there.role.is_voter_outgoing());
    is_voter != (wish.kind == PeerChangeKind::AddVoter)
}

impl ClusterState {
    /// Applies a change of members.
    pub(crate) fn apply_change(
        &self,
        peer: &Rc<Peer>,
        applying: Applying,
        change: &MemberChange,
    ) -> Result<(), ShardError> {
        let before = peer.region().peers.clone();
        if peer.change_members(&applying, change)? {
            self.core.engine().set_meta(peer.id(), peer.encoded_meta());
            peer.wrote(applying.position);
            Peer::answer(applying, || Outcome::Done);
            self.core.announce(peer);
            let gone = before.into_iter().filter(|member| !peer.has_member(member.id));
            let gone: Vec<_> = gone.collect();
            if peer.is_leader() && !gone.is_empty() {
                pinion_runtime::spawn(self.clone().release(peer.clone(), gone));
            }
        } else {
            peer.refuse(applying);
        }
        peer.finish_slow();
        // A peer that was removed stays until a member tells it to go. Others may not know yet that
        // the change is committed, and need its vote if the leader fails now.
        Ok(())
    }

    /// Tells removed peers to go, when the members that stay know that they are removed.
    async fn release(self, peer: Rc<Peer>, removed: Vec<pinion_types::Peer>) {
        // Whoever has this entry also has the commit index of the change.
        if self.proposer.wait_for_entries(&peer).await.is_err() {
            return;
        }
        for member in removed {
            // This message may be lost. A removed peer also asks by itself after a while.
            self.tell_removed(&peer, member);
        }
    }

    /// Refuses changes of the members of a region that make no sense, or would lose its quorum.
    /// Returns the peer, which leads the region.
    pub(crate) async fn check_members(
        &self,
        region: RegionId,
        wishes: &[PeerChange],
    ) -> Result<Rc<Peer>, Refusal> {
        let peer = self.leading(region)?;
        check_wishes(&peer.region(), wishes)?;
        let begun = pinion_runtime::now();
        while let Err(refusal) =
            self.check_stores(wishes).and_then(|()| check_quorum_remains(&peer, wishes))
        {
            // A new leader has not heard from the others yet, nor any leader of a new store.
            if begun.elapsed() > HEARD_MAX || !peer.is_leader() {
                return Err(refusal);
            }
            pinion_runtime::sleep(CATCH_UP_WAIT).await;
        }
        Ok(peer)
    }

    /// Changes the members of a region that this core leads. Returns when the change is applied
    /// here. After an error the caller can repeat the call, and it continues.
    pub(crate) async fn change_members(
        &self,
        region: RegionId,
        wishes: &[PeerChange],
    ) -> Result<(), Refusal> {
        let peer = self.check_members(region, wishes).await?;
        let is_to_go = |wish: &PeerChange| {
            wish.store == self.core.store() && wish.kind != PeerChangeKind::AddVoter
        };
        if wishes.iter().any(is_to_go) {
            // The caller then sends its call to the next leader.
            self.hand_over_to_any(&peer, wishes).await?;
            return Err(peer.not_leader());
        }
        let newcomers: Vec<StoreId> = wishes
            .iter()
            .filter(|wish| {
                wish.kind != PeerChangeKind::Remove && peer.region().peer_on(wish.store).is_none()
            })
            .map(|wish| wish.store)
            .collect();
        for store in newcomers {
            let learner = PeerChange { store, kind: PeerChangeKind::AddLearner };
            self.change_once(&peer, &[learner]).await?;
        }
        let voters: Vec<StoreId> = wishes
            .iter()
            .filter(|wish| wish.kind == PeerChangeKind::AddVoter)
            .map(|wish| wish.store)
            .collect();
        self.wait_for_learners(&peer, &voters).await?;
        if wishes.iter().any(|wish| concerns_voters(&peer.region(), wish)) {
            return self.change_once(&peer, wishes).await;
        }
        for wish in wishes {
            self.change_once(&peer, std::slice::from_ref(wish)).await?;
        }
        Ok(())
    }

    /// Refuses changes that name unknown stores.
    fn check_stores(&self, wishes: &[PeerChange]) -> Result<(), Refusal> {
        let known = self.core.transport().stores().others();
        let is_known = |store| store == self.core.store() || known.contains(&store);
        match wishes.iter().find(|wish| !is_known(wish.store)) {
            Some(wish) => {
                Err(Refusal::invalid(format!("there is no store {} in this cluster", wish.store)))
            }
            None => Ok(()),
        }
    }

    /// The peer of a region that this core leads.
    pub(crate) fn leading(&self, region: RegionId) -> Result<Rc<Peer>, Refusal> {
        let peer = self.core.peer(region).ok_or(Refusal::RegionNotFound(region))?;
        if !peer.is_leader() {
            return Err(peer.refusal_if_stopped().unwrap_or_else(|| peer.not_leader()));
        }
        if !peer.serves() {
            return Err(Refusal::ServerBusy { retry_after: RETRY_AFTER });
        }
        Ok(peer)
    }

    /// Proposes those changes that are not made yet as one change, and waits until it is applied.
    #[compiled_once(?Send)]
    async fn change_once(&self, peer: &Rc<Peer>, wishes: &[PeerChange]) -> Result<(), Refusal> {
        let (basis, mut changes, mut peer_stores) = (peer.basis(), Vec::new(), Vec::new());
        for PeerChange { store, kind } in wishes {
            let there = peer.region().peer_on(*store);
            let kind = match (kind, there.map(|there| there.role)) {
                (PeerChangeKind::AddVoter, Some(PeerRole::Voter))
                | (PeerChangeKind::AddLearner, Some(PeerRole::Learner))
                | (PeerChangeKind::Remove, None) => continue,
                (PeerChangeKind::AddVoter, _) => ConfChangeKind::AddVoter,
                (PeerChangeKind::AddLearner, _) => ConfChangeKind::AddLearner,
                (PeerChangeKind::Remove, _) => ConfChangeKind::Remove,
            };
            let id = match there {
                Some(there) => there.id,
                None => PeerId(self.allocate_ids(1).await?),
            };
            changes.push(ConfChangeSingle { kind, peer: id });
            peer_stores.push((id, *store));
        }
        if changes.is_empty() {
            return Ok(());
        }
        let change = ConfChange::joint(ConfChangeTransition::Auto, changes);
        // Replicas must be able to leave a full disk, so the change may use the reserve.
        self.core
            .engine()
            .log()
            .check_space()
            .map_err(|error| ShardError::from(error).refusal())?;
        self.proposer
            .propose_at_once(peer, basis, Proposal::Change(change, peer_stores))
            .await
            .map(drop)?;
        self.wait_until_not_joint(peer).await
    }

    /// Waits until the region has left its joint configuration. The leader has already proposed
    /// that.
    async fn wait_until_not_joint(&self, peer: &Rc<Peer>) -> Result<(), Refusal> {
        let begun = pinion_runtime::now();
        while peer.is_joint() {
            if !peer.is_leader() || peer.is_gone() {
                return Err(Refusal::Undetermined);
            }
            if begun.elapsed() > TRANSFER_MAX {
                return Err(Refusal::ServerBusy { retry_after: RETRY_AFTER });
            }
            pinion_runtime::sleep(TRANSFER_WAIT).await;
        }
        Ok(())
    }

    async fn wait_for_learners(&self, peer: &Rc<Peer>, stores: &[StoreId]) -> Result<(), Refusal> {
        let begun = pinion_runtime::now();
        let mut heard = begun;
        loop {
            if !peer.is_leader() || peer.is_gone() {
                return Err(peer.not_leader());
            }
            let (lagging, lost) = (peer.lagging(LAG_MAX), peer.unreachable());
            let region = peer.region().clone();
            let learners = stores.iter().filter_map(|store| region.peer_on(*store));
            let mut learners = learners.filter(|learner| lagging.contains(&learner.id)).peekable();
            if learners.peek().is_none() {
                return Ok(());
            }
            if !learners.any(|learner| lost.contains(&learner.id)) {
                heard = pinion_runtime::now();
            }
            if begun.elapsed() > CATCH_UP_MAX || heard.elapsed() > LEARNER_WAIT {
                return Err(Refusal::ServerBusy { retry_after: RETRY_AFTER });
            }
            pinion_runtime::sleep(CATCH_UP_WAIT).await;
        }
    }

    async fn hand_over_to_any(
        &self,
        peer: &Rc<Peer>,
        wishes: &[PeerChange],
    ) -> Result<(), Refusal> {
        let stays = |member: &&pinion_types::Peer| {
            let wish = wishes.iter().find(|wish| wish.store == member.store);
            member.store != self.core.store()
                && member.role == PeerRole::Voter
                && wish.is_none_or(|wish| wish.kind == PeerChangeKind::AddVoter)
        };
        let lost = peer.unreachable();
        let to = peer
            .region()
            .peers
            .iter()
            .filter(stays)
            .find(|member| !lost.contains(&member.id))
            .copied();
        let to = to.ok_or_else(|| {
            Refusal::invalid(format!(
                "store {} leads region {} and no other voter could: add one first",
                self.core.store(),
                peer.id()
            ))
        })?;
        self.transfer_leader(peer.id(), to.store).await
    }

    /// Transfers the leadership of all regions that another voter can lead, so that no region is
    /// without a leader when the store stops. Gives up after [`HAND_OVER_MAX`].
    pub(crate) async fn hand_over_all(&self) {
        let begun = pinion_runtime::now();
        timeout(HAND_OVER_MAX / 2, successors::until_all_may_campaign(&self.core)).await;
        while begun.elapsed() < HAND_OVER_MAX && self.core.failure().is_none() {
            let peers = self.core.peers();
            let led = peers.iter().filter(|peer| peer.is_leader() && peer.is_driven());
            let mut waits = false;
            for (peer, successor) in led.filter_map(|peer| Some((peer, peer.successor()?))) {
                peer.transfer_to(successor);
                self.core.enqueue(peer);
                waits = true;
            }
            if !waits {
                return;
            }
            pinion_runtime::sleep(TRANSFER_WAIT * 4).await;
        }
    }

    /// Lets another store lead a region that is about to stop on this core for a moment. Without
    /// this the region would be without a leader until the next election. Gives up after
    /// [`GIVE_UP_MAX`], or if no other voter can be reached.
    pub(crate) async fn give_up_leading(&self, region: RegionId) {
        let begun = pinion_runtime::now();
        while begun.elapsed() < GIVE_UP_MAX {
            let Some(peer) = self.core.peer(region) else { return };
            let has_other_leader = !peer.is_leader() && peer.leader().is_some();
            if has_other_leader || peer.is_only_voter() {
                return;
            }
            // A new region may still be electing its leader.
            if let Some(successor) = peer.successor().filter(|_| peer.is_leader()) {
                peer.transfer_to(successor);
                self.core.enqueue(&peer);
            }
            pinion_runtime::sleep(TRANSFER_WAIT * 4).await;
        }
    }

    /// Refuses to transfer leadership to a store that has no voter of the region. Returns the peer
    /// that leads now, and the one that is to lead.
    pub(crate) fn check_transfer(
        &self,
        region: RegionId,
        to: StoreId,
    ) -> Result<(Rc<Peer>, PeerId), Refusal> {
        let peer = self.leading(region)?;
        let Some(target) = peer.region().peer_on(to) else {
            return Err(Refusal::invalid(format!("region {region} has no peer on store {to}")));
        };
        if target.role != PeerRole::Voter {
            return Err(Refusal::invalid(format!(
                "the peer of region {region} on store {to} is no voter, and can't lead"
            )));
        }
        Ok((peer, target.id))
    }

    /// Transfers the leadership of a region to a store's peer, and waits until this peer no longer
    /// leads.
    pub(crate) async fn transfer_leader(
        &self,
        region: RegionId,
        to: StoreId,
    ) -> Result<(), Refusal> {
        let (peer, target) = self.check_transfer(region, to)?;
        if to == self.core.store() {
            return Ok(());
        }
        successors::until_ready(&self.core, &peer, target, to).await?;
        // The clock of a store that has just started was read during that wait.
        if self.core.transport().clock().ahead_ms(to).is_some() {
            let text = format!("the clock of store {to} is far from the cluster's time; set it");
            return Err(Refusal::invalid(text));
        }
        // The region may have changed meanwhile.
        let (peer, target) = self.check_transfer(region, to)?;
        peer.transfer_to(target);
        self.core.enqueue(&peer);
        let begun = pinion_runtime::now();
        while peer.is_leader() {
            if begun.elapsed() > TRANSFER_MAX {
                return Err(Refusal::ServerBusy { retry_after: RETRY_AFTER });
            }
            pinion_runtime::sleep(TRANSFER_WAIT).await;
        }
        Ok(())
    }
}

/// Refuses a change if the remaining voters that can be reached would be no quorum.
fn check_quorum_remains(peer: &Peer, wishes: &[PeerChange]) -> Result<(), Refusal> {
    let region = peer.region();
    let mut voters: Vec<StoreId> = region
        .peers
        .iter()
        .filter(|member| member.role.is_voter_incoming())
        .map(|member| member.store)
        .collect();
    for PeerChange { store, kind } in wishes {
        voters.retain(|voter| voter != store);
        if *kind == PeerChangeKind::AddVoter {
            voters.push(*store);
        }
    }
    if voters.is_empty() {
        return Err(Refusal::invalid(format!("region {} would have no voter left", region.id)));
    }
    let lost = peer.unreachable();
    let is_reached =
        |store: &&StoreId| region.peer_on(**store).is_none_or(|member| !lost.contains(&member.id));
    let reached = voters.iter().filter(is_reached).count();
    if reached * 2 <= voters.len() {
        return Err(Refusal::invalid(format!(
            "region {} would lose its quorum: of the {} voters that it would have, {reached} can \
             be reached",
            region.id,
            voters.len()
        )));
    }
    Ok(())
}

fn check_wishes(region: &Region, wishes: &[PeerChange]) -> Result<(), Refusal> {
    if wishes.is_empty() || wishes.len() > CHANGES_MAX {
        return Err(Refusal::invalid(format!(
            "1 to {CHANGES_MAX} changes at a time, not {}",
            wishes.len()
        )));
    }
    // Of several, some may have been removed by a call that failed on the way.
    let is_void = |wish: &PeerChange| {
        wish.kind == PeerChangeKind::Remove && region.peer_on(wish.store).is_none()
    };
    if wishes.iter().all(is_void) {
        return Err(Refusal::invalid(format!(
            "region {} has no peer on store {}",
            region.id, wishes[0].store
        )));
    }
    for (index, PeerChange { store, .. }) in wishes.iter().enumerate() {
        if wishes[..index].iter().any(|other| other.store == *store) {
            return Err(Refusal::invalid(format!("store {store} is named twice")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_can_be_repeated_that_was_done_in_part() {
        let there = pinion_types::Peer { id: PeerId(1), store: StoreId(1), role: PeerRole::Voter };
        let region = Region { peers: vec![there], ..Region::default() };
        let remove = |store| PeerChange { store: StoreId(store), kind: PeerChangeKind::Remove };
        assert!(check_wishes(&region, &[remove(2), remove(1)]).is_ok());
        assert!(check_wishes(&region, &[remove(2), remove(3)]).is_err());
    }
}
