//! Checks of a peer's invariants.

use super::Peer;
use super::compaction::Compaction;
use pinion_engine::log::Log;
use pinion_txn::latches::LatchGuard;
use pinion_types::Region;

impl Peer {
    #[inline]
    pub(crate) fn check_invariants(&self, log: &Log) {
        let id = self.id;
        self.node.borrow().check_invariants();
        self.locks.check_invariants();
        self.proposed.borrow().check_invariants(self.applied().0);
        self.reads.borrow().check_invariants(self.applied().0);
        if let Some(leadership) = &*self.leadership.borrow() {
            leadership.latches.check_invariants();
            leadership.lock_queues.check_invariants();
        }
        assert!(self.members_agree(), "region {id}: Raft and the region list the same members");
        // A task changes the tree, the log and the region one after the other.
        if !self.is_applying() && !self.is_installing() {
            self.check_applied();
            self.check_range();
            self.check_compaction();
        }
        // A split writes the log of an uninitialized peer that it has silenced.
        if self.is_driven() && !self.is_silent() && !self.has_work() {
            self.check_stored(log);
        }
    }

    #[inline]
    fn check_applied(&self) {
        let id = self.id;
        let applied = self.applied();
        assert_eq!(self.tree().applied(), applied, "region {id}: the tree has the applied index");
        let queue = self.to_apply.borrow();
        let queued = || queue.iter().map(|entry| entry.index);
        assert!(
            queued().zip(applied.0.0 + 1..).all(|(index, expected)| index.0 == expected),
            "region {id}: entries are applied one after the other"
        );
        assert!(
            queued().next_back().unwrap_or(applied.0) <= self.hard_state().commit,
            "region {id}: only committed entries are applied"
        );
    }

    #[inline]
    fn check_range(&self) {
        let region = self.region();
        let id = self.id;
        assert!(
            region.end.is_empty() || region.start < region.end,
            "region {id}: its range has keys"
        );
        self.with_locks(|locks| {
            let end: &[u8] = if region.end.is_empty() { &[u8::MAX] } else { &region.end };
            let within = locks.range(&region.start..end).count();
            assert_eq!(within, locks.len(), "region {id}: it has only the locks of its range");
        });
    }

    #[inline]
    fn check_compaction(&self) {
        assert!(
            self.compaction.get() != Compaction::Proposed || !self.is_drained(),
            "region {}: a compaction counts as proposed only while its entry is under way",
            self.id
        );
    }

    /// Raft has nothing more to write.
    #[inline]
    fn check_stored(&self, log: &Log) {
        let id = self.id;
        let state = self.hard_state();
        let (term, vote, _) = log.hard_state(id);
        assert_eq!(
            (term, vote),
            (state.term, state.vote.0),
            "region {id}: the log was given Raft's term and vote"
        );
        assert_eq!(
            log.last_index(id),
            self.last_entry().1,
            "region {id}: the log was given Raft's entries"
        );
    }

    /// Guards the proposal of a command that was decided under these latches.
    #[inline]
    pub(super) fn check_latches(&self, latches: Option<&LatchGuard>) {
        debug_assert!(
            latches.is_none_or(|guard| {
                self.leadership.borrow().as_ref().is_some_and(|leadership| {
                    leadership.is_of(self.term(), self.region().epoch.version)
                        && leadership.latches.have_granted(guard)
                })
            }),
            "a command is proposed in the term and the range in which it was decided"
        );
    }
}

/// Guards the step from one description of a region to the next.
#[inline]
pub(super) fn check_change(before: &Region, after: &Region) {
    // An uninitialized peer knows nothing of its region yet.
    if !cfg!(debug_assertions) || before.peers.is_empty() {
        return;
    }
    assert!(after.start == before.start, "a region keeps its first key");
    assert!(!after.epoch.is_stale(before.epoch), "a region's epoch never goes back");
    assert!(
        after.end == before.end || after.epoch.version > before.epoch.version,
        "a region's version grows with each change of its range"
    );
    assert!(
        after.peers == before.peers || after.epoch.conf_ver > before.epoch.conf_ver,
        "a region's conf_ver grows with each change of its members"
    );
}
