//! Lock resolution: finds out what became of the transaction of a lock, and removes its locks if it
//! is over.

use crate::call::Retry;
use crate::routing::{Failure, Pause};
use crate::txn::TxnClient;
use crate::txn::batches::Cleanup;
use crate::txn::commit::{CALLS_MAX, KEYS_AT_ONCE_MAX};
use crate::txn::region::RegionPart;
use crate::{ClientError, Error};
use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt as _, stream};
use pinion_capnp::txn::ResolveLocks;
use pinion_runtime::compiled_once;
use pinion_txn::Key;
use pinion_txn::command::{
    BatchRollback, BlockedReader, CheckSecondaryLocks, CheckTxnStatus, SecondaryLocks, TxnStatus,
};
use pinion_txn::read::Fate;
use pinion_types::{LockInfo, Refusal, Timestamp, TxnRefusal};
use std::time::Duration;

/// How often [`Cluster::finish_cleanups`](crate::Cluster::finish_cleanups) checks for running
/// cleanups.
const LOOK_EVERY: Duration = Duration::from_millis(1);

/// What became of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TxnOutcome {
    /// It is committed at this timestamp.
    Committed(Timestamp),
    /// It is rolled back.
    RolledBack,
    /// It is under way.
    Alive,
}

impl TxnClient {
    /// Finds out what became of the transaction of a lock, and removes what it has left in the
    /// lock's region if it is over.
    pub(crate) async fn resolve(&self, lock: &LockInfo) -> Result<TxnOutcome, Error> {
        Ok(match self.get_past(lock, None, &mut self.calls.retry()).await? {
            Fate::Committed(commit_ts) => {
                self.inner.clocks.observe(commit_ts);
                TxnOutcome::Committed(commit_ts)
            }
            Fate::NotUntil(Timestamp::MAX) => TxnOutcome::RolledBack,
            Fate::NotUntil(_) => TxnOutcome::Alive,
        })
    }

    /// Rolls a transaction back on the key of one lock, whatever became of it elsewhere. This is
    /// for locks whose primary key is none, and breaks transactions otherwise.
    pub(crate) async fn roll_back_key(&self, lock: &LockInfo) -> Result<(), Error> {
        let key = Key::new(&lock.key);
        let rollback = BatchRollback { start_ts: lock.start_ts, keys: vec![key.clone()] };
        let answer = self.txn_at(key.stored(), &mut self.calls.retry(), &rollback).await?;
        answer.map_err(Error::from_txn)
    }

    /// Finds out what becomes of the transaction of a lock that is in the way, and cleans up after
    /// one that is over.
    ///
    /// For a reader at `read_ts` the transaction commits above that, if it is alive. For a writer
    /// nothing of it is changed. A call that meets many expired locks resolves them in bulk.
    pub(in crate::txn) fn get_past<'a>(
        &'a self,
        lock: &'a LockInfo,
        read_ts: Option<Timestamp>,
        retry: &'a mut Retry,
    ) -> LocalBoxFuture<'a, Result<Fate, Error>> {
        Box::pin(async move {
            let begun = pinion_runtime::now();
            // The present time decides whether the lock has expired. The calls carry it.
            let issued = self.timestamp_until(retry.deadline).await?;
            let reader =
                BlockedReader { read_ts: read_ts.unwrap_or_default(), ttl_ms: lock.ttl_ms };
            let fate = self.fate_of(lock, reader, retry).await?;
            let commit_ts = match fate {
                Fate::Committed(commit_ts) => Some(commit_ts),
                Fate::NotUntil(Timestamp::MAX) => None,
                Fate::NotUntil(_) => return Ok(fate),
            };
            let key = Key::new(&lock.key);
            match read_ts {
                // A reader goes on with what it knows now.
                Some(_) => self.resolve_regions(lock.start_ts, commit_ts, vec![key]),
                None => self.resolve_region(lock.start_ts, commit_ts, &key).await,
            }
            if lock.is_expired(issued) {
                let others = self.sweep(lock, retry).await;
                retry.has_recovered(1 + others, begun);
            }
            Ok(fate)
        })
    }

    /// Waits a little, since a lock's transaction is alive.
    pub(in crate::txn) async fn wait_for(
        &self,
        lock: &LockInfo,
        retry: &mut Retry,
    ) -> Result<(), Error> {
        let why = ClientError::Refused(Refusal::invalid(lock.to_string()));
        retry.after(Failure::Again(why, Pause::Growing)).await
    }

    /// Asks what becomes of a lock's transaction.
    #[compiled_once(?Send)]
    pub(super) async fn fate_of(
        &self,
        lock: &LockInfo,
        reader: BlockedReader,
        retry: &mut Retry,
    ) -> Result<Fate, Error> {
        let primary = Key::new(&lock.primary);
        let question = CheckTxnStatus {
            start_ts: lock.start_ts,
            primary: primary.clone(),
            reader: Some(reader),
        };
        let status = self.txn_at(primary.stored(), retry, &question).await?;
        Ok(match status.map_err(Error::from_txn)? {
            TxnStatus::Committed(commit_ts) => Fate::Committed(commit_ts),
            TxnStatus::RolledBack => Fate::NotUntil(Timestamp::MAX),
            TxnStatus::NotLocked => Fate::NotUntil(reader.read_ts),
            TxnStatus::Locked(lock) => Fate::NotUntil(Timestamp(lock.min_commit_ts.0 - 1)),
            TxnStatus::LockedAsync(lock, _)
                if reader.read_ts > Timestamp::ZERO && lock.min_commit_ts > reader.read_ts =>
            {
                Fate::NotUntil(Timestamp(lock.min_commit_ts.0 - 1))
            }
            TxnStatus::LockedAsync(lock, secondaries) => {
                let reader = BlockedReader { ttl_ms: lock.ttl_ms, ..reader };
                self.fate_of_async(&lock, &secondaries, reader, retry).await?
            }
        })
    }

    /// An async commit is complete when all its keys are locked.
    async fn fate_of_async(
        &self,
        lock: &LockInfo,
        secondaries: &[Vec<u8>],
        reader: BlockedReader,
        retry: &mut Retry,
    ) -> Result<Fate, Error> {
        // Its timestamp is the largest minimum among its locks.
        let mut commit_ts = lock.min_commit_ts;
        let mut left: Vec<Key> = secondaries.iter().map(|key| Key::new(key)).collect();
        while !left.is_empty() {
            let parts =
                retry.run(async |_| self.part_by_region(left.clone(), Key::stored).await).await?;
            for (entry, keys) in parts {
                let question =
                    CheckSecondaryLocks { start_ts: lock.start_ts, keys, reader: Some(reader) };
                let header = self.txn_header(&entry, retry, Duration::ZERO);
                let asked = question.keys.clone();
                match self.try_txn(&entry, retry, header, question).await {
                    Err(failure) => {
                        retry.after(failure).await?;
                        break;
                    }
                    Ok(Err(refusal)) => return Err(Error::from_txn(refusal)),
                    Ok(Ok(SecondaryLocks::Committed(commit_ts))) => {
                        return Ok(Fate::Committed(commit_ts));
                    }
                    Ok(Ok(SecondaryLocks::RolledBack)) => {
                        return Ok(Fate::NotUntil(Timestamp::MAX));
                    }
                    Ok(Ok(SecondaryLocks::NotLocked)) => {
                        return Ok(Fate::NotUntil(reader.read_ts));
                    }
                    Ok(Ok(SecondaryLocks::AllLocked(min_commit_ts))) => {
                        commit_ts = commit_ts.max(min_commit_ts);
                        left.retain(|key| !asked.contains(key));
                    }
                }
            }
        }
        Ok(Fate::Committed(commit_ts))
    }

    /// Resolves all locks of a transaction in the region of a key.
    #[compiled_once(?Send)]
    pub(in crate::txn) async fn resolve_region(
        &self,
        start_ts: Timestamp,
        commit_ts: Option<Timestamp>,
        key: &Key,
    ) {
        loop {
            let mut retry = self.calls.retry();
            let resolve = ResolveLocks { start_ts, commit_ts };
            match self.txn_at(key.stored(), &mut retry, &resolve).await {
                Ok(Ok(resolved)) if !resolved.has_more => return,
                Ok(Ok(_)) => {}
                Ok(Err(error @ (TxnRefusal::TooOld(_) | TxnRefusal::Store(_)))) => {
                    return log::debug!("the locks of transaction {start_ts} stay: {error}");
                }
                Ok(Err(error)) => {
                    return log::warn!("the locks of transaction {start_ts} stay: {error}");
                }
                // The next call that meets one of the locks resolves it.
                Err(error) => return log::debug!("the locks of {start_ts} stay: {error}"),
            }
        }
    }

    /// The same in the regions of several keys, in the background.
    pub(in crate::txn) fn resolve_regions(
        &self,
        start_ts: Timestamp,
        commit_ts: Option<Timestamp>,
        keys: Vec<Key>,
    ) {
        self.resolve_regions_within(Duration::ZERO, start_ts, commit_ts, keys);
    }

    /// The same, but the calls may be held for `hold_max`.
    pub(in crate::txn) fn resolve_regions_within(
        &self,
        hold_max: Duration,
        start_ts: Timestamp,
        commit_ts: Option<Timestamp>,
        keys: Vec<Key>,
    ) {
        let txns = self.clone();
        self.begin_cleanup();
        drop(pinion_runtime::spawn(async move {
            let is_small = keys.len() <= KEYS_AT_ONCE_MAX;
            let parts = txns.part_by_region(keys, Key::stored).await;
            let mut parts: Vec<RegionPart<Key>> = parts.unwrap_or_default();
            parts.retain(|(entry, keys)| {
                let Some(core) = txns.router().leading_core(entry).filter(|_| is_small) else {
                    return true;
                };
                let keys = [0, keys.len() - 1].map(|index| keys[index].clone());
                let cleanup = Cleanup::new(entry.clone(), keys, start_ts, commit_ts);
                txns.hold_cleanup(core, cleanup, hold_max);
                false
            });
            let calls =
                parts.iter().map(|(_, keys)| txns.resolve_region(start_ts, commit_ts, &keys[0]));
            stream::iter(calls).buffer_unordered(CALLS_MAX).count().await;
            txns.end_cleanup();
        }));
    }

    /// Waits for the background tasks that remove the locks of this client's finished transactions.
    pub(crate) async fn finish_cleanups(&self) -> Result<(), Error> {
        let deadline = self.calls.retry().deadline;
        // The tasks of leases and transactions that were just dropped have yet to notice that.
        pinion_runtime::sleep(LOOK_EVERY).await;
        while self.inner.cleanups.get() > 0 {
            if pinion_runtime::now() >= deadline {
                return Err(Error::Refused(Refusal::TimedOut));
            }
            pinion_runtime::sleep(LOOK_EVERY).await;
        }
        Ok(())
    }
}
