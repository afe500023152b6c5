//! A peer and the other members of its region: ticks, messages, and the stores of the members.

use super::Peer;
use super::compaction::Compaction;
use pinion_raft::{Message, MessageKind, NO_PEER, Role};
use pinion_runtime::{Instant, SemaphorePermit};
use pinion_types::map::HashMap;
use pinion_types::{CoreId, LogIndex, PeerId, PeerRole, Refusal, StoreId};

/// The number of senders that a peer remembers besides its members. An uninitialized peer knows no
/// members yet.
const STRANGERS_MAX: usize = 16;

/// After this many ticks a peer that no longer leads gives up the callers of its proposals. It may
/// never learn whether the entries were committed: it may not hear from the new leader.
const PROPOSALS_OUTLIVE_TICKS: u32 = 40;

/// A follower counts as pending if it lacks more entries than this.
pub(crate) const PENDING_LAG: u64 = 1000;

/// The peer that a message comes from, and the core of its store that it is on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sender {
    pub(crate) peer: pinion_types::Peer,
    pub(crate) core: CoreId,
    /// The version of the region's members that it has applied.
    pub(crate) conf_ver: u64,
    /// When the message arrived.
    pub(crate) heard: Instant,
}

/// Where a peer is: its store, the core that it last sent from, and when; and the version of the
/// members that it had applied then.
#[derive(Clone, Copy, Debug)]
pub(super) struct PeerLocation {
    store: StoreId,
    core: CoreId,
    heard: Instant,
    conf_ver: u64,
}

/// The store and the core that each peer has last sent from.
pub(super) type PeerLocations = HashMap<PeerId, PeerLocation>;

/// Whether a message may create its receiver: a request for a vote, or the heartbeat of a leader
/// that knows nothing of the receiver's log. All other messages are for existing peers.
pub(crate) fn is_initial(message: &Message) -> bool {
    match message.kind {
        MessageKind::Vote | MessageKind::PreVote => true,
        MessageKind::Heartbeat => message.commit == LogIndex(0),
        _ => false,
    }
}

impl Peer {
    /// Whether the region has no other peer. Then it needs neither ticks nor a quorum.
    pub(crate) fn is_alone(&self) -> bool {
        matches!(self.region.borrow().peers.as_slice(), [only] if only.id == self.replica.id)
    }

    /// Whether the peer is the only voter of its region: nothing about the region changes without
    /// it.
    pub(crate) fn is_only_voter(&self) -> bool {
        let region = self.region.borrow();
        let mut voters = region.peers.iter().filter(|peer| peer.role != PeerRole::Learner);
        voters.next().is_some_and(|first| first.id == self.replica.id) && voters.next().is_none()
    }

    /// Whether the peer is uninitialized: it knows nothing of its region and waits for a snapshot.
    pub(crate) fn is_uninitialized(&self) -> bool {
        self.region.borrow().peers.is_empty()
    }

    /// Whether the region cannot have members that this peer does not know. That is so if the peer
    /// leads, or has just heard from a leader that knows of no later change.
    pub(crate) fn knows_all_members(&self) -> bool {
        let is_current =
            |location: &PeerLocation| location.conf_ver <= self.region.borrow().epoch.conf_ver;
        let leader =
            self.leader().filter(|leader| self.has_member(leader.id) && self.is_reached(leader.id));
        self.is_only_voter()
            || self.is_leader()
            || leader.is_some_and(|leader| {
                self.locations.borrow().get(&leader.id).is_some_and(is_current)
            })
    }

    /// One tick has passed.
    pub(crate) fn tick(&self) {
        self.node.borrow_mut().tick();
        self.reads.borrow_mut().tick();
        if self.compaction.get() == Compaction::Refused {
            self.forget_compaction();
        }
        let silent = if self.is_leader() { 0 } else { self.silent_ticks.get() + 1 };
        self.silent_ticks.set(silent);
        let is_waited_for = !self.is_leader() && !self.has_answered_all();
        self.orphaned_ticks.set(if is_waited_for { self.orphaned_ticks.get() + 1 } else { 0 });
        if self.orphaned_ticks.get() > PROPOSALS_OUTLIVE_TICKS {
            self.abandon_through(LogIndex(u64::MAX));
        }
    }

    /// Whether the peer has not heard from a leader for so many ticks, or a multiple of them.
    pub(crate) fn is_forgotten(&self, ticks: u32) -> bool {
        let silent = self.silent_ticks.get();
        silent > 0 && silent.is_multiple_of(ticks)
    }

    /// Passes a message of another peer to Raft.
    pub(crate) fn step(&self, from: Sender, message: Message) {
        self.remember(from);
        self.note_message(&message);
        let is_of_leader = matches!(
            message.kind,
            MessageKind::Append | MessageKind::Heartbeat | MessageKind::Snapshot
        );
        if is_of_leader {
            self.silent_ticks.set(0);
        }
        if let Err(error) = self.node.borrow_mut().step(message) {
            log::debug!(
                "region {}: a message of peer {} is dropped: {error}",
                self.id,
                from.peer.id
            );
        }
    }

    fn remember(&self, from: Sender) {
        let mut locations = self.locations.borrow_mut();
        let Sender { peer, core, conf_ver, heard } = from;
        let location = PeerLocation { store: peer.store, core, heard, conf_ver };
        if let Some(known) = locations.get_mut(&peer.id) {
            *known = location;
        } else if self.has_member(peer.id) || locations.len() < STRANGERS_MAX {
            locations.insert(peer.id, location);
        }
    }

    /// Counts the members as heard now whose stores were live while this peer was hibernating.
    pub(super) fn renew_locations(&self) {
        for member in self.region().peers.iter().filter(|member| self.is_vouched_for(member.id)) {
            if let Some(location) = self.locations.borrow_mut().get_mut(&member.id) {
                location.heard = pinion_runtime::now();
            }
        }
    }

    /// Whether the region has this member, as far as this peer knows.
    pub(crate) fn has_member(&self, id: PeerId) -> bool {
        self.region.borrow().peers.iter().any(|member| member.id == id)
    }

    /// Forgets where peers have sent from that are no longer members.
    pub(super) fn forget_strangers(&self) {
        self.locations.borrow_mut().retain(|id, _| self.has_member(*id));
    }

    /// A peer of the region by its id, if its store is known.
    pub(crate) fn member(&self, id: PeerId) -> Option<pinion_types::Peer> {
        let region = self.region.borrow();
        region.peers.iter().find(|member| member.id == id).copied().or_else(|| {
            let location = *self.locations.borrow().get(&id)?;
            Some(pinion_types::Peer { id, store: location.store, ..Default::default() })
        })
    }

    /// The leader of the region, as far as this peer knows.
    pub(crate) fn leader(&self) -> Option<pinion_types::Peer> {
        let leader = self.node.borrow().soft_state().leader;
        if leader == NO_PEER { None } else { self.member(leader) }
    }

    /// The refusal for a caller that has to ask the leader.
    pub(crate) fn not_leader(&self) -> Refusal {
        Refusal::NotLeader { region: self.id, leader: self.leader() }
    }

    /// The core that this peer last sent from.
    pub(crate) fn core_of(&self, id: PeerId) -> Option<CoreId> {
        self.locations.borrow().get(&id).map(|location| location.core)
    }

    /// A message to this peer was lost.
    pub(crate) fn report_unreachable(&self, id: PeerId) {
        if self.is_leader() {
            self.node.borrow_mut().report_unreachable(id);
        }
    }

    /// The Raft configuration of the region.
    pub(crate) fn conf_state(&self) -> pinion_raft::ConfState {
        super::members::conf_state(&self.region.borrow())
    }

    /// The snapshot that Raft waited for is ready, or has failed. Raft asks again when the follower
    /// answers next.
    pub(crate) fn snapshot_made(&self) {
        self.node.borrow_mut().entries_available();
    }

    /// A snapshot for this peer has arrived, or has failed.
    pub(crate) fn report_snapshot(&self, id: PeerId, arrived: bool) {
        self.node.borrow_mut().report_snapshot(id, arrived);
    }

    /// Whether the configuration is joint.
    pub(crate) fn is_joint(&self) -> bool {
        self.node.borrow().tracker().configuration.voters.is_joint()
    }

    /// Whether the region's list of peers says the same as Raft's configuration. A peer that
    /// restarts has only the list to go on from. While a snapshot is on its way into the region,
    /// Raft is ahead.
    pub(crate) fn members_agree(&self) -> bool {
        let node = self.node.borrow();
        self.is_installing()
            || node.pending_snapshot().is_some()
            || self.conf_state().is_equivalent(&node.tracker().configuration.to_conf_state())
    }

    /// Whether a member has sent a message within the least election timeout. A leader hears from
    /// each member several times in that time. While the region is hibernating, the liveness of the
    /// member's store counts instead.
    pub(crate) fn is_reached(&self, id: PeerId) -> bool {
        let locations = self.locations.borrow();
        locations.get(&id).is_some_and(|location| location.heard.elapsed() <= self.silence_max)
            || self.is_vouched_for(id)
    }

    /// Members that this leader does not hear from.
    pub(crate) fn unreachable(&self) -> Vec<PeerId> {
        let region = self.region.borrow();
        let ids = region.peers.iter().map(|member| member.id);
        ids.filter(|id| *id != self.replica.id && !self.is_reached(*id)).collect()
    }

    /// The index up to which all reachable members have the log.
    pub(crate) fn slowest_match(&self) -> LogIndex {
        let node = self.node.borrow();
        let members = node.tracker().progress.iter();
        let reached = members.filter(|(id, _)| *id != self.replica.id && self.is_reached(*id));
        reached.map(|(_, progress)| progress.matched).min().unwrap_or(LogIndex(u64::MAX))
    }

    /// The best voter to take over leadership: it can be reached, and has the most of the log. One
    /// whose store has a wrong clock comes last.
    pub(crate) fn successor(&self) -> Option<PeerId> {
        let region = self.region.borrow();
        let node = self.node.borrow();
        let progress = &node.tracker().progress;
        let rank = |member: &pinion_types::Peer| {
            let progress = progress.get(member.id)?;
            let may_lead = member.role == pinion_types::PeerRole::Voter
                && member.id != self.replica.id
                && self.is_reached(member.id);
            let has_right_clock = self.roster.clock.ahead_ms(member.store).is_none();
            may_lead.then_some((has_right_clock, progress.matched, member.id))
        };
        region.peers.iter().filter_map(rank).max().map(|(_, _, id)| id)
    }

    /// Asks a voter to take over leadership.
    pub(crate) fn transfer_to(&self, id: PeerId) {
        self.wake();
        // Raft would refuse the commands that wait for a round.
        if self.is_driven() && self.end_deferral() {
            self.propose_pending(&super::ProposalRound::new(pinion_runtime::now()));
        }
        self.node.borrow_mut().transfer_leader(id);
    }

    /// Notes a transfer that waits for its successor, until the result is dropped.
    pub(crate) fn expect_transfer(&self) -> SemaphorePermit {
        self.waiting_transfers.enter()
    }

    /// Whether this leader is handing over to another peer, or is about to.
    pub(crate) fn is_transferring(&self) -> bool {
        self.node.borrow().status().transferee != NO_PEER || self.waiting_transfers.taken() > 0
    }

    /// Members that the leader still has to bring up to date: they have nothing yet, lag by more
    /// than `lag_max` entries, lack entries that are only on disk, or wait for a snapshot.
    pub(crate) fn lagging(&self, lag_max: u64) -> Vec<PeerId> {
        let node = self.node.borrow();
        if node.soft_state().role != Role::Leader {
            return Vec::new();
        }
        let committed = node.hard_state().commit.0;
        let progress = &node.tracker().progress;
        let mut behind: Vec<PeerId> = progress
            .iter()
            .filter(|(id, progress)| {
                *id != self.replica.id
                    && (progress.matched == LogIndex(0)
                        || progress.matched.0 + lag_max < committed
                        || (progress.matched.0 < committed
                            && node.storage().is_only_on_disk(progress.matched.next()))
                        || progress.pending_snapshot != LogIndex(0))
            })
            .map(|(id, _)| id)
            .collect();
        behind.sort_unstable();
        behind
    }

    /// Members that this leader cannot use now: they lag, or it does not hear from them.
    pub(crate) fn pending(&self) -> Vec<PeerId> {
        if !self.is_leader() {
            return Vec::new();
        }
        let mut pending = [self.lagging(PENDING_LAG), self.unreachable()].concat();
        pending.sort_unstable();
        pending.dedup();
        pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn test_is_initial_msg() {
        let message =
            |kind, commit| Message { kind, commit: LogIndex(commit), ..Message::default() };
        for (kind, commit, expected) in [
            (MessageKind::Vote, 0, true),
            (MessageKind::PreVote, 9, true),
            (MessageKind::Heartbeat, 0, true),
            (MessageKind::Heartbeat, 1, false),
            (MessageKind::Append, 0, false),
            (MessageKind::Snapshot, 0, false),
        ] {
            assert_eq!(is_initial(&message(kind, commit)), expected, "{kind:?} {commit}");
        }
    }
}
