//! Timestamps that identify transactions which have no snapshot yet.
//!
//! Under overload most transactions never begin, and a question to the oracle for each of them
//! would overload its core too. So those that do begin bring spare timestamps along.

use crate::txn::TxnClient;
use crate::{Error, Timestamp};
use pinion_runtime::{Instant, now};
use std::cell::Cell;
use std::time::Duration;

/// A question brings so many times the recent demand, within these bounds.
const TIMES_DEMAND: u32 = 8;
const COUNT_MIN: u32 = 64;
const COUNT_MAX: u32 = 16 << 10;
/// How long they may be used. The locks of a dead transaction count their life from its start.
const AGE_MAX: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(in crate::txn) struct SpareStarts {
    next: Cell<Timestamp>,
    left: Cell<u32>,
    /// The transactions that have wanted one since the last question.
    demand: Cell<u32>,
    /// When they were asked for, and when further ones were.
    asked: Cell<Instant>,
    refilled: Cell<Option<Instant>>,
}

impl SpareStarts {
    /// A timestamp that nobody has used, and when it was asked for.
    pub(super) fn take(&self) -> Option<(Timestamp, Instant)> {
        self.demand.update(|demand| demand.saturating_add(1));
        let left = self.left.get().checked_sub(1).filter(|_| self.asked.get().elapsed() < AGE_MAX);
        self.left.set(left?);
        Some((self.next.replace(self.next.get().next()), self.asked.get()))
    }

    /// How many further ones the caller should bring.
    fn begin_refill(&self) -> u32 {
        let is_old = self.refilled.get().is_none_or(|at| at.elapsed() > AGE_MAX / 4);
        let has_come = self.refilled.get() == Some(self.asked.get());
        if !(is_old || (has_come && self.left.get() < self.demand.get())) {
            return 0;
        }
        self.refilled.set(Some(now()));
        self.demand.take().saturating_mul(TIMES_DEMAND).clamp(COUNT_MIN, COUNT_MAX)
    }
}

impl TxnClient {
    /// A timestamp that is issued after this call, by a question that may bring spare ones.
    pub(super) async fn timestamp_with_spares(
        &self,
        deadline: Instant,
    ) -> Result<Timestamp, Error> {
        let spares = &self.inner.spare_starts;
        let count = if self.defers_snapshots() { spares.begin_refill() } else { 0 };
        let asked = spares.refilled.get().unwrap_or_default();
        let first = self.first_of(count + 1, deadline).await?;
        if count > 0 {
            spares.next.set(first);
            spares.left.set(count);
            spares.asked.set(asked);
        }
        Ok(Timestamp(first.0 + u64::from(count)))
    }
}
