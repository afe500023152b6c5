//! Resolves the locks of many dead transactions at once.
//!
//! An application server that dies leaves the locks of thousands of transactions. A store names
//! one lock in each refusal, and resolving it takes two syncs. So a call that meets expired locks
//! again and again lists the expired locks of the region, and resolves them concurrently. Its
//! sweeps grow, so that a call that meets few such locks does little work for others.

use crate::call::Retry;
use crate::routing::Entry;
use crate::txn::TxnClient;
use futures_util::{StreamExt as _, stream};
use pinion_capnp::txn::{ResolveLocks, ScanLocks};
use pinion_runtime::cold::ColdBuffer as _;
use pinion_runtime::{compiled_once, now};
use pinion_txn::Key;
use pinion_txn::command::BlockedReader;
use pinion_txn::read::Fate;
use pinion_types::{LockInfo, Timestamp};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// Transactions that a sweep resolves at a time. Their writes share syncs.
const TRANSACTIONS_AT_ONCE: usize = 128;
/// How long a sweep may take. It may need regions that are down, and that its call does not need.
const SWEEP_TIME_MAX: Duration = Duration::from_secs(1);

impl TxnClient {
    /// Resolves expired locks in the region of `met`, a lock whose transaction is over, if the call
    /// has met such locks before. Returns the number of transactions that it has resolved. Failures
    /// are ignored: the call meets those locks that are in its way again.
    #[compiled_once(?Send)]
    pub(in crate::txn) async fn sweep(&self, met: &LockInfo, retry: &mut Retry) -> usize {
        let Some(limit) = retry.sweeps.next() else { return 0 };
        let deadline = retry.recovery_deadline().min(now() + SWEEP_TIME_MAX);
        let (own, resolved) = (Retry::until(SWEEP_TIME_MAX, deadline), Cell::new(0));
        let sweep = async {
            let Ok(entry) = self.router().locate(Key::new(&met.key).stored()).await else { return };
            let locks = self.expired_locks(&entry, met, limit, &own).await;
            let resolve = |lock| self.resolve_expired(&entry, lock, own.clone());
            let mut all =
                stream::iter(locks).map(resolve).cold_buffer_unordered(TRANSACTIONS_AT_ONCE);
            while let Some(is_resolved) = all.next().await {
                resolved.update(|count| count + usize::from(is_resolved));
            }
        };
        self.router().timer().until(deadline, sweep).await;
        if resolved.get() < TRANSACTIONS_AT_ONCE && now() + SWEEP_TIME_MAX / 4 >= deadline {
            retry.sweeps.postpone();
        }
        resolved.get()
    }

    /// One expired lock for each transaction among `limit` locks of a region: those behind `met`,
    /// then those before it. The lock is not the primary key's, if there is a choice.
    async fn expired_locks(
        &self,
        entry: &Rc<Entry>,
        met: &LockInfo,
        mut limit: usize,
        retry: &Retry,
    ) -> Vec<LockInfo> {
        let issued = self.inner.clocks.issued();
        let first = Key::parse(&entry.region.start).map(|(key, _)| key.caller_key());
        let ranges = [(met.key.clone(), Vec::new()), (first.unwrap_or_default(), met.key.clone())];
        let mut found = BTreeMap::new();
        for (start, end) in ranges {
            let scan = ScanLocks { start, end, started_before: issued, limit };
            let header = self.txn_header(entry, retry, Duration::ZERO);
            let Ok(Ok(page)) = self.try_txn(entry, retry, header, scan).await else { break };
            limit = limit.saturating_sub(page.locks.len());
            for lock in page.locks {
                let is_better = lock.key != lock.primary || !found.contains_key(&lock.start_ts);
                if is_better && lock.start_ts != met.start_ts && lock.is_expired(issued) {
                    found.insert(lock.start_ts, lock);
                }
            }
            if limit == 0 {
                break;
            }
        }
        found.into_values().collect()
    }

    /// Resolves the first locks that a lock's transaction has in a region, if the transaction is
    /// over. Returns whether it has done so.
    async fn resolve_expired(&self, entry: &Rc<Entry>, lock: LockInfo, mut retry: Retry) -> bool {
        let reader = BlockedReader { read_ts: Timestamp::ZERO, ttl_ms: lock.ttl_ms };
        let commit_ts = match self.fate_of(&lock, reader, &mut retry).await {
            Ok(Fate::Committed(commit_ts)) => Some(commit_ts),
            Ok(Fate::NotUntil(Timestamp::MAX)) => None,
            // The primary key's lock has a longer TTL than the others of a living transaction.
            Ok(Fate::NotUntil(_)) | Err(_) => return false,
        };
        // The question has removed the primary key's lock of a two-phase commit.
        if lock.key == lock.primary && !lock.is_async {
            return true;
        }
        let resolve = ResolveLocks { start_ts: lock.start_ts, commit_ts };
        let header = self.txn_header(entry, &retry, Duration::ZERO);
        matches!(self.try_txn(entry, &retry, header, resolve).await, Ok(Ok(_)))
    }
}
