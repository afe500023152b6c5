//! Which entries a peer keeps for the members that are behind, after it has compacted its own log.
//!
//! The leader finds the first entry that some member lacks, and names it in its heartbeats. So the
//! followers keep the same entries, and any of them can go on as the leader. Safety does not depend
//! on it: a member whose entries are gone gets a snapshot.

use super::Peer;
use crate::options::Retention;
use pinion_engine::log::Log;
use pinion_raft::{Entry, Message, MessageKind};
use pinion_types::{LogIndex, PeerId, StoreId, Term};
use std::cell::Cell;

const NOTHING: LogIndex = LogIndex(u64::MAX);

/// What the other members need of a peer's log.
#[derive(Default)]
pub(super) struct NeededEntries {
    /// The first entry that some member may lack; 0 while that is not known.
    from: Cell<LogIndex>,
    /// The same when this peer began to lead in a term. It counts for members that have not
    /// answered since.
    inherited: Cell<(Term, LogIndex)>,
}

impl Peer {
    /// Finds out what the members of this leader lack, except those on stores that are down.
    pub(crate) fn retain_as_leader(
        &self,
        log: &Log,
        limits: &Retention,
        is_down: impl Fn(StoreId) -> bool,
    ) {
        let NeededEntries { from, inherited } = &self.needed;
        if self.is_alone() {
            return log.retain(self.id, NOTHING);
        }
        let first = log.first_retained(self.id);
        if inherited.get().0 != self.term() {
            inherited.set((self.term(), from.get().max(first)));
        }
        let lacks_from = |member: &pinion_types::Peer| {
            let next = match self.matched(member.id) {
                LogIndex(0) => inherited.get().1,
                matched => matched.next(),
            };
            // A member that is present and too far behind needs what follows its snapshot.
            let counts = (next >= first && !is_down(member.store)) || self.is_reached(member.id);
            (counts && member.id != self.replica.id).then_some(next.max(first))
        };
        let lowest = self.region().peers.iter().filter_map(lacks_from).min();
        self.retain(log, limits, lowest.unwrap_or(NOTHING).min(self.applied().0.next()));
    }

    /// Takes over what a heartbeat says. A leader that keeps nothing for others says 0.
    pub(crate) fn retain_as_follower(&self, log: &Log, limits: &Retention, message: &Message) {
        if names_needed(message) && message.term >= self.term() {
            match message.reject_hint {
                LogIndex(0) => log.retain(self.id, NOTHING),
                from => self.retain(log, limits, from),
            }
        }
    }

    fn retain(&self, log: &Log, limits: &Retention, from: LogIndex) {
        self.needed.from.set(from);
        let entries = self.applied().0.0.saturating_sub(from.0);
        let is_too_long = limits.region_entries_max.is_some_and(|max| entries > max)
            || limits.region_bytes_max.is_some_and(|max| log.bytes_since(self.id, from) > max);
        if is_too_long {
            log.give_up_retained(self.id, log.first_index(self.id).previous());
        }
        log.retain(self.id, if is_too_long { NOTHING } else { from });
    }

    /// Lets an outgoing heartbeat name the first entry that some member lacks.
    pub(crate) fn mark_needed(&self, message: &mut Message) {
        if names_needed(message) {
            message.reject_hint = self.needed.from.get();
        }
    }

    /// The first entry that some member may lack, if that is known.
    pub(crate) fn needed_from(&self) -> Option<LogIndex> {
        Some(self.needed.from.get()).filter(|from| *from != LogIndex(0))
    }

    /// The members to which this leader would send the entry at `index` next.
    pub(crate) fn members_at(&self, index: LogIndex) -> Vec<PeerId> {
        let node = self.node.borrow();
        let members = node.tracker().progress.iter();
        members.filter(|(_, progress)| progress.next == index).map(|(id, _)| id).collect()
    }

    /// Whether a member that is present has neither acknowledged nor rejected the entry at `index`.
    pub(crate) fn awaits_answer(&self, member: PeerId, index: LogIndex) -> bool {
        let node = self.node.borrow();
        let progress = node.tracker().progress.get(member);
        progress.is_some_and(|progress| progress.matched < index && progress.next >= index)
            && self.is_leader()
            && self.is_reached(member)
    }

    /// Lets Raft send entries that were read for a member.
    pub(crate) fn send_entries(&self, entries: Vec<Entry>) {
        self.wanted.offer(entries);
        self.entries_loaded();
        self.wanted.offer(Vec::new());
    }
}

/// An offer to hibernate has an index, and uses the same field for its epoch.
fn names_needed(message: &Message) -> bool {
    message.kind == MessageKind::Heartbeat && message.index == LogIndex(0)
}
