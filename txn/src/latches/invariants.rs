//! Checks of the latches' invariants.

use super::{LatchGuard, LatchQueue, LatchTable, Latches, Progress, SUCCESSORS_MAX};
use std::rc::Rc;

impl Latches {
    /// Panics if the latches break an invariant.
    #[inline]
    pub fn check_invariants(&self) {
        let table = self.0.borrow();
        assert!(
            table.owners.values().all(|owner| owner.progress.get() != Progress::Failed),
            "a command that has failed owns no latch"
        );
        for (latch, queue) in &table.queues {
            table.check_queue(*latch, queue);
        }
        for (index, command) in table.in_flight.iter().enumerate() {
            let claim = &command.claim;
            assert_eq!(claim.index.get(), index, "a command in flight knows its index");
            assert!(claim.commit_ts.get().is_some(), "a command in flight has a timestamp");
            for key in &claim.keys {
                assert!(
                    table.holders(table.latch_of(key)).any(|holder| Rc::ptr_eq(holder, claim)),
                    "a command keeps its latches while it is in flight"
                );
            }
        }
    }

    /// Whether a guard is of these latches.
    #[inline]
    pub fn have_granted(&self, guard: &LatchGuard) -> bool {
        Rc::ptr_eq(&self.0, &guard.latches.0)
    }
}

impl LatchTable {
    #[inline]
    fn check_queue(&self, latch: u64, queue: &LatchQueue) {
        assert!(self.owners.contains_key(&latch), "nobody waits for a free latch");
        assert!(!queue.claims.is_empty(), "no queue is empty");
        assert!(
            queue.claims.iter().is_sorted_by_key(|claim| claim.number.get()),
            "commands wait in the order in which they came"
        );
        assert!(
            queue.successors <= queue.claims.len().min(SUCCESSORS_MAX),
            "the successors are a bounded part of the queue"
        );
        assert!(
            self.holders(latch).rev().skip(1).all(|holder| holder.commit_ts.get().is_some()),
            "a latch is shared only with commands that are in flight"
        );
        assert!(
            queue.claims.range(queue.successors..).all(|waiting| waiting.missing.get() > 0),
            "a command does not run while it waits for a latch"
        );
    }
}
