//! What a store's load says of transactions: their counters, and the most contended keys.

use super::load::{CallTimes, nanos, read_times, write_times};
use super::schema::store_load as schema;
use crate::convert::DecodeError;
use pinion_types::cold_sort::ColdSort as _;
use std::cmp::Reverse;
use std::time::Duration;

/// A core's transactions since its start, as in the metrics `pinion_txn_…`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TxnCounts {
    /// The commits, by the time since their transactions' first tries began.
    pub commits: CallTimes,
    /// Tries that have failed.
    pub aborts: u64,
    /// Those of them that another transaction has made fail.
    pub conflicts: u64,
    /// Tries after a transaction's first.
    pub retries: u64,
    /// Times that a request has met a lock.
    pub lock_waits: u64,
    /// Cycles of waiting transactions.
    pub deadlocks: u64,
}

/// A key at which transactions have met in the last one or two minutes. No count is too high.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ContendedKey {
    /// The stored key.
    pub key: Vec<u8>,
    /// Requests that were refused because the key had changed.
    pub conflicts: u64,
    /// Times that a request has met the key's lock.
    pub lock_waits: u64,
    /// The time of those waits together.
    pub waited: Duration,
}

impl ContendedKey {
    /// Keys that a store reports at most.
    pub const COUNT_MAX: usize = 64;

    /// Adds up the entries of each key. Returns the `count` keys with the most conflicts and waits.
    pub fn ranked(mut keys: Vec<Self>, count: usize) -> Vec<Self> {
        keys.cold_sort_by_key(|it| it.key.clone());
        keys.dedup_by(|next, sum| {
            let is_same = next.key == sum.key;
            if is_same {
                sum.conflicts = sum.conflicts.saturating_add(next.conflicts);
                sum.lock_waits = sum.lock_waits.saturating_add(next.lock_waits);
                sum.waited = sum.waited.saturating_add(next.waited);
            }
            is_same
        });
        keys.cold_sort_by_key(|it| {
            Reverse((it.conflicts.saturating_add(it.lock_waits), it.waited))
        });
        keys.truncate(count);
        keys
    }

    pub(super) fn write(&self, mut there: schema::contended_key::Builder<'_>) {
        there.set_key(&self.key);
        there.set_conflicts(self.conflicts);
        there.set_lock_waits(self.lock_waits);
        there.set_waited_ns(nanos(self.waited));
    }

    pub(super) fn read(there: schema::contended_key::Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            key: there.get_key()?.to_vec(),
            conflicts: there.get_conflicts(),
            lock_waits: there.get_lock_waits(),
            waited: Duration::from_nanos(there.get_waited_ns()),
        })
    }
}

impl TxnCounts {
    pub(super) fn write(&self, mut there: schema::txn_counts::Builder<'_>) {
        there.set_aborts(self.aborts);
        there.set_conflicts(self.conflicts);
        there.set_retries(self.retries);
        there.set_lock_waits(self.lock_waits);
        there.set_deadlocks(self.deadlocks);
        write_times(there.init_commits(), &self.commits);
    }

    pub(super) fn read(there: schema::txn_counts::Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            commits: read_times(there.get_commits()?)?,
            aborts: there.get_aborts(),
            conflicts: there.get_conflicts(),
            retries: there.get_retries(),
            lock_waits: there.get_lock_waits(),
            deadlocks: there.get_deadlocks(),
        })
    }
}
