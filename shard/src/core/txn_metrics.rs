//! What a core counts of transactions: commits, aborts, retries, lock waits and deadlocks.
//!
//! Each transaction is counted once in a cluster. The gateway counts those that it runs, and the
//! leaders count the others from their requests (`frontend::txn::outcomes`). Lock waits and
//! contended keys are always counted at the key's leader, and deadlocks at the detector.
//!
//! Cost: a commit adds to one bucket. All else happens only after a conflict or a wait.

use crate::core::contention::{Contention, Event, hash_of};
use crate::core::metrics::{Measured, Metrics, Sample, Samples, Times};
use crate::core::recent::Recent;
use crate::core::waits::Stage;
use pinion_capnp::admin::{ContendedKey, TxnCounts};
use pinion_capnp::txn::Failure;
use pinion_runtime::now;
use pinion_types::{Refusal, Timestamp, TxnRefusal};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

/// Waits that a core recognises when their transactions ask again.
const WAITS_MAX: usize = 4096;

/// Why a try of a transaction has not committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AbortCause {
    /// Another transaction has changed a key that it writes.
    WriteConflict,
    /// Another transaction has changed a key that it has read.
    ReadConflict,
    /// It gave way to another transaction's lock.
    LockConflict,
    Deadlock,
    /// A condition, a computed change or a lease did not allow the commit.
    Condition,
    /// Another transaction has rolled it back.
    RolledBack,
    TooOld,
    TimedOut,
    /// The store was overloaded, or the user over a limit.
    Busy,
    /// It may have committed.
    Undetermined,
    Other,
}

impl AbortCause {
    const ALL: [(Self, &str); 11] = [
        (Self::WriteConflict, "write_conflict"),
        (Self::ReadConflict, "read_conflict"),
        (Self::LockConflict, "lock_conflict"),
        (Self::Deadlock, "deadlock"),
        (Self::Condition, "condition"),
        (Self::RolledBack, "rolled_back"),
        (Self::TooOld, "too_old"),
        (Self::TimedOut, "timed_out"),
        (Self::Busy, "busy"),
        (Self::Undetermined, "undetermined"),
        (Self::Other, "other"),
    ];

    pub(crate) fn of(failure: &Failure) -> Self {
        match failure {
            Failure::Refused(refusal) => Self::of_refusal(refusal),
            Failure::Deadlock(_) => Self::Deadlock,
            Failure::LockWait(_) => Self::LockConflict,
            Failure::Compute(_) | Failure::Lease(_) => Self::Condition,
            _ => Self::Other,
        }
    }

    pub(crate) fn of_refusal(refusal: &TxnRefusal) -> Self {
        match refusal {
            TxnRefusal::Conflict { .. } => Self::WriteConflict,
            TxnRefusal::RefreshFailed(_) => Self::ReadConflict,
            TxnRefusal::Locked(_) => Self::LockConflict,
            TxnRefusal::ConditionFailed(_) => Self::Condition,
            TxnRefusal::RolledBack => Self::RolledBack,
            TxnRefusal::TooOld(_) => Self::TooOld,
            TxnRefusal::Store(Refusal::TimedOut) => Self::TimedOut,
            TxnRefusal::Store(Refusal::Undetermined) => Self::Undetermined,
            TxnRefusal::Store(Refusal::ServerBusy { .. } | Refusal::RateLimited { .. }) => {
                Self::Busy
            }
            _ => Self::Other,
        }
    }

    /// Whether another transaction was in the way.
    fn is_conflict(self) -> bool {
        matches!(
            self,
            Self::WriteConflict | Self::ReadConflict | Self::LockConflict | Self::Deadlock
        )
    }
}

/// A core's counters of transactions.
#[derive(Default)]
pub(crate) struct TxnMetrics {
    commits: Times,
    commit_count: Cell<u64>,
    aborts: [Cell<u64>; AbortCause::ALL.len()],
    retries: Cell<u64>,
    deadlocks: Cell<u64>,
    lock_waits: Cell<u64>,
    lock_wait_times: Times,
    /// Each is a hash of a transaction and a key.
    counted_waits: RefCell<Recent<(), WAITS_MAX>>,
    contention: RefCell<Contention>,
}

impl TxnMetrics {
    /// Counts a commit. `took` is the time since the transaction's first try began.
    #[inline]
    pub(crate) fn count_commit(&self, took: Duration) {
        self.commits.add(took);
        self.commit_count.update(|count| count + 1);
    }

    pub(crate) fn count_aborts(&self, cause: AbortCause, count: u64) {
        self.aborts[cause as usize].update(|aborts| aborts + count);
    }

    pub(crate) fn commit_count(&self) -> u64 {
        self.commit_count.get()
    }

    /// The tries that another transaction has aborted.
    pub(crate) fn conflicts(&self) -> u64 {
        let causes = AbortCause::ALL.iter().filter(|(cause, _)| cause.is_conflict());
        causes.map(|(cause, _)| self.aborts[*cause as usize].get()).sum()
    }

    pub(crate) fn count_retries(&self, count: u64) {
        self.retries.update(|retries| retries + count);
    }

    pub(crate) fn count_deadlock(&self) {
        self.deadlocks.update(|deadlocks| deadlocks + 1);
    }

    /// Notes that a leader has refused a transaction because this caller's key has changed.
    pub(crate) fn note_conflict(&self, key: &[u8]) {
        self.contention.borrow_mut().note(key, Event::Conflict, now());
    }

    /// Counts that a request has met the lock of a caller's key. A transaction counts once for a
    /// key, however often it asks. `waiter` is 0 for a request that names no transaction.
    pub(crate) fn count_lock_wait(&self, key: &[u8], waiter: Timestamp) {
        if waiter == Timestamp::ZERO
            || self.counted_waits.borrow_mut().add(hash_of((waiter, key)), ())
        {
            self.lock_waits.update(|waits| waits + 1);
            self.contention.borrow_mut().note(key, Event::LockWait, now());
        }
    }

    /// The keys with conflicts and lock waits in the last one or two minutes.
    pub(crate) fn contended_keys(&self) -> Vec<ContendedKey> {
        let keys = self.contention.borrow_mut().keys(now());
        ContendedKey::ranked(keys, ContendedKey::COUNT_MAX)
    }

    /// The counters that the live view shows.
    pub(crate) fn counts(&self) -> TxnCounts {
        let mut counts = TxnCounts::default();
        counts.commits = self.commits.call_times("commit");
        for (cause, _) in AbortCause::ALL {
            let aborts = self.aborts[cause as usize].get();
            counts.aborts += aborts;
            counts.conflicts += if cause.is_conflict() { aborts } else { 0 };
        }
        counts.retries = self.retries.get();
        counts.lock_waits = self.lock_waits.get();
        counts.deadlocks = self.deadlocks.get();
        counts
    }

    pub(crate) fn add_samples(&self, samples: &mut Samples) {
        samples.count("txn_commits_total", "Transactions that committed", self.commits.count());
        let help = "From the start of a transaction's first try to its commit";
        samples.add("txn_seconds", help, self.commits.measured());
        for (cause, name) in AbortCause::ALL {
            samples.0.push(Sample {
                name: "txn_aborts_total",
                help: "Tries of transactions that failed",
                label: Some(("cause", name)),
                value: Measured::Count(self.aborts[cause as usize].get()),
            });
        }
        let help = "Tries of transactions after their first";
        samples.count("txn_retries_total", help, self.retries.get());
        let help = "Times that a request met the lock of another transaction";
        samples.count("txn_lock_waits_total", help, self.lock_waits.get());
        let help = "Waits for locks; a long wait counts in several parts";
        samples.add("txn_lock_wait_seconds", help, self.lock_wait_times.measured());
        let help = "Cycles of transactions that waited for each other";
        samples.count("txn_deadlocks_total", help, self.deadlocks.get());
    }
}

impl Metrics {
    /// Waits for the lock of a caller's key. See [`TxnMetrics::count_lock_wait`] for `waiter`.
    pub(crate) async fn wait_for_key<T>(
        &self,
        key: &[u8],
        waiter: Timestamp,
        released: impl Future<Output = T>,
    ) -> T {
        let txns = self.txns();
        let mut released = pin!(self.wait(Stage::Lock, released));
        let mut begun = None;
        let done = poll_fn(|context| {
            let polled = released.as_mut().poll(context);
            if polled.is_pending() && begun.is_none() {
                begun = Some(now());
                txns.count_lock_wait(key, waiter);
            }
            polled
        });
        let done = done.await;
        if let Some(begun) = begun {
            let ended = now();
            let time = ended.since(begun);
            txns.lock_wait_times.add(time);
            txns.contention.borrow_mut().note(key, Event::Waited(time), ended);
        }
        done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn causes_stand_in_their_order() {
        for (index, (cause, _)) in AbortCause::ALL.iter().enumerate() {
            assert_eq!(*cause as usize, index);
        }
    }
}
