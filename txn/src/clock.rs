//! What a region's leader knows about timestamps, and the one place where it chooses new ones.
//!
//! Two rules make commits in one round trip safe:
//! - A commit is above every timestamp at which the region was read, by this leader or an earlier
//!   one. A new leader's clock therefore begins with a timestamp that was issued after its term
//!   began.
//! - A commit is at most one above the latest timestamp that was issued. So every transaction that
//!   begins after the commit was acknowledged sees it.

use crate::command::Undecided;
use pinion_types::{Timestamp, TxnRefusal};

/// How far below the latest issued timestamp a commit may be, in milliseconds. Within this distance
/// there are timestamps for 262,144 commits of one key, each above the one before, until the oracle
/// has to be asked again.
const COMMIT_LAG_MS: u64 = 1;

/// The timestamps that a region's leader has to respect. Each term and each split begins a new one.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Clock {
    is_started: bool,
    max_read_ts: Timestamp,
    issued_ts: Timestamp,
    txn_safe_point: Timestamp,
    gc_safe_point: Timestamp,
}

impl Clock {
    /// The clock of a new leader. It admits reads at once, and commits as soon as it is
    /// [started](Self::start).
    ///
    /// `gc_safe_point` is the one by which this store has removed versions of the region so far.
    pub fn new(gc_safe_point: Timestamp) -> Self {
        Self {
            is_started: false,
            max_read_ts: Timestamp::ZERO,
            issued_ts: Timestamp::ZERO,
            txn_safe_point: Timestamp::ZERO,
            gc_safe_point,
        }
    }

    /// Begins to choose timestamps. All commits will be above `issued_ts`.
    ///
    /// `issued_ts` must be newly issued, in answer to a question that was sent after the leader's
    /// term, and its region's present range, began. So it is above every read that an earlier
    /// leader has answered. The txn safe point must come from the same answer.
    pub fn start(&mut self, issued_ts: Timestamp, txn_safe_point: Timestamp) {
        self.is_started = true;
        self.issued_ts = self.issued_ts.max(issued_ts);
        self.raise_read(issued_ts);
        self.raise_safe_points(txn_safe_point, Timestamp::ZERO);
    }

    /// Whether the clock chooses timestamps.
    pub fn is_started(&self) -> bool {
        self.is_started
    }

    /// The latest timestamp that is known to be issued.
    pub fn issued_ts(&self) -> Timestamp {
        self.issued_ts
    }

    /// Transactions that began before it are refused.
    pub fn txn_safe_point(&self) -> Timestamp {
        self.txn_safe_point
    }

    /// Versions that ended at or before it may have been removed.
    pub fn gc_safe_point(&self) -> Timestamp {
        self.gc_safe_point
    }

    /// Learns of a timestamp that the oracle has issued. Computed timestamps, such as those of
    /// commits, do not count, and the driver believes no timestamp that cannot be issued yet.
    pub fn learn_issued(&mut self, ts: Timestamp) {
        self.issued_ts = self.issued_ts.max(ts);
    }

    /// Raises the safe points; they never go back.
    pub fn raise_safe_points(&mut self, txn_safe_point: Timestamp, gc_safe_point: Timestamp) {
        self.txn_safe_point = self.txn_safe_point.max(txn_safe_point);
        self.gc_safe_point = self.gc_safe_point.max(gc_safe_point);
    }

    /// Admits a read at `ts`: from now on, all commits in the region are above `ts`.
    ///
    /// # Errors
    /// [`TxnRefusal::TooOld`] if versions that were visible at `ts` may have been removed.
    pub fn admit_read(&mut self, ts: Timestamp) -> Result<(), TxnRefusal> {
        self.check_read(ts)?;
        self.raise_read(ts);
        Ok(())
    }

    /// Refuses a read at `ts` if versions that were visible then may have been removed. Whoever has
    /// waited since [`Self::admit_read`] asks again before the answer.
    pub fn check_read(&self, ts: Timestamp) -> Result<(), TxnRefusal> {
        if ts < self.gc_safe_point {
            return Err(TxnRefusal::TooOld(self.gc_safe_point));
        }
        Ok(())
    }

    /// Commits are above `ts` from now on: somebody who met a lock wants to read there.
    ///
    /// # Errors
    /// [`Undecided::NeedsTimestamp`] if `ts` is not known to be issued. Nothing could commit in the
    /// region until it is.
    pub(crate) fn admit_blocked(&mut self, ts: Timestamp) -> Result<(), Undecided> {
        if ts > self.issued_ts.next() {
            return Err(Undecided::NeedsTimestamp);
        }
        self.raise_read(ts);
        Ok(())
    }

    /// Commits are above `ts` from now on.
    pub(crate) fn raise_read(&mut self, ts: Timestamp) {
        self.max_read_ts = self.max_read_ts.max(ts);
    }

    /// The lowest timestamp above `above` at which something may commit now.
    ///
    /// # Errors
    /// [`Undecided::NeedsTimestamp`] if the clock is not started, or if that is more than one above
    /// the latest timestamp that is known to be issued. After [`Self::learn_issued`] with a new one
    /// it succeeds.
    pub fn min_commit_ts(&self, above: Timestamp) -> Result<Timestamp, Undecided> {
        let recent = self.issued_ts.minus_ms(COMMIT_LAG_MS);
        let last = above.max(self.max_read_ts).max(self.gc_safe_point).max(recent);
        if last > self.issued_ts || !self.is_started {
            return Err(Undecided::NeedsTimestamp);
        }
        Ok(last.next())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clock(issued_ms: u64) -> Clock {
        let mut clock = Clock::new(Timestamp::ZERO);
        clock.start(Timestamp::from_ms(issued_ms), Timestamp::ZERO);
        clock
    }

    #[test]
    fn a_new_leader_commits_nothing_before_the_oracle_has_answered() {
        let mut clock = Clock::new(Timestamp::ZERO);
        let read_ts = Timestamp::from_ms(10);
        clock.learn_issued(read_ts);
        clock.admit_read(read_ts).unwrap();
        assert_eq!(clock.min_commit_ts(Timestamp::ZERO), Err(Undecided::NeedsTimestamp));
        clock.start(read_ts.next(), Timestamp::ZERO);
        assert_eq!(clock.min_commit_ts(Timestamp::ZERO), Ok(read_ts.next().next()));
    }

    #[test]
    fn commits_are_above_reads_and_at_most_one_above_what_was_issued() {
        let mut clock = clock(10);
        let issued = clock.issued_ts();
        assert_eq!(clock.min_commit_ts(Timestamp::ZERO), Ok(issued.next()), "a new leader's");
        assert_eq!(clock.min_commit_ts(issued.next()), Err(Undecided::NeedsTimestamp));
        let later = Timestamp::from_ms(20);
        clock.learn_issued(later);
        assert_eq!(clock.min_commit_ts(Timestamp::ZERO), Ok(Timestamp::from_ms(19).next()));
        clock.admit_read(later).unwrap();
        assert_eq!(clock.min_commit_ts(Timestamp::ZERO), Ok(later.next()));
    }

    #[test]
    fn a_read_one_above_what_was_issued_does_not_count_as_issued() {
        let mut clock = clock(10);
        let next = clock.issued_ts().next();
        clock.admit_read(next).unwrap();
        assert_eq!(clock.issued_ts().next(), next);
        assert_eq!(clock.min_commit_ts(Timestamp::ZERO), Err(Undecided::NeedsTimestamp));
    }

    #[test]
    fn a_read_of_what_is_removed_is_refused_and_leaves_no_trace() {
        let mut clock = clock(10);
        clock.raise_safe_points(Timestamp::from_ms(8), Timestamp::from_ms(5));
        let before = clock.clone();
        let old = clock.admit_read(Timestamp::from_ms(4));
        assert_eq!(old, Err(TxnRefusal::TooOld(Timestamp::from_ms(5))));
        assert_eq!(clock, before);
        clock.admit_read(Timestamp::from_ms(5)).unwrap();
    }
}
