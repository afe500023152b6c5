//! What a transaction remembers of its earlier tries, for the metrics of the stores.

use crate::txn::Transaction;
use crate::{Error, TxnRefusal};
use pinion_capnp::txn::TxnReport;
use pinion_runtime::Instant;

#[derive(Clone, Copy, Debug, Default)]
pub(in crate::txn) struct EarlierTries {
    /// When the first one began.
    begun: Option<Instant>,
    counts: TxnReport,
}

impl Transaction {
    /// Notes that this try has failed, and that another one follows.
    pub(super) fn note_failed_try(&self, error: &Error) {
        let earlier = &mut self.footprint.borrow_mut().earlier;
        earlier.begun.get_or_insert(self.arrived);
        let TxnReport { retries, lock_conflicts, deadlocks, .. } = &mut earlier.counts;
        *retries = retries.saturating_add(1);
        // A leader counts the tries that it refuses. Only the client knows that it gave way.
        match error {
            Error::Txn(TxnRefusal::Locked(_)) => *lock_conflicts = lock_conflicts.saturating_add(1),
            Error::Deadlock(_) => *deadlocks = deadlocks.saturating_add(1),
            _ => {}
        }
    }

    /// Adds the transaction's age and its earlier tries to the report of a prewrite.
    pub(in crate::txn) fn complete_report(&self, report: &mut TxnReport) {
        let EarlierTries { begun, counts } = self.footprint.borrow().earlier;
        let age = begun.unwrap_or(self.arrived).elapsed();
        *report = TxnReport { is_counted: report.is_counted, ..counts }.with_age(age);
    }
}
