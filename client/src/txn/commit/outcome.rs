//! Finds out whether a transaction is committed, by its start and one of its keys.

use crate::call::Retry;
use crate::txn::{Transaction, TxnClient};
use crate::{Error, Timestamp, TxnRefusal};
use pinion_capnp::txn::ScanLocks;
use pinion_runtime::now;
use pinion_txn::command::{
    BatchRollback, BlockedReader, CheckSecondaryLocks, CheckTxnStatus, SecondaryLocks, TxnStatus,
};
use pinion_txn::read::Fate;
use pinion_txn::{Change, Key};
use std::time::Duration;

impl TxnClient {
    /// Returns the outcome of a transaction, by its start and its primary key, as
    /// [`Error::TxnUndetermined`] names them: when it was committed, or `None` if it was not and
    /// never will be.
    pub(crate) async fn txn_outcome(
        &self,
        start_ts: Timestamp,
        primary: &[u8],
    ) -> Result<Option<Timestamp>, Error> {
        let key = Key::new(primary);
        let mut retry = self.calls.retry();
        loop {
            let question = CheckTxnStatus { start_ts, primary: key.clone(), reader: None };
            let status = self.txn_at(key.stored(), &mut retry, &question).await?;
            let lock = match status.map_err(Error::from_txn)? {
                TxnStatus::Committed(commit_ts) => {
                    self.inner.clocks.observe(commit_ts);
                    return Ok(Some(commit_ts));
                }
                TxnStatus::RolledBack => return Ok(None),
                TxnStatus::Locked(lock) | TxnStatus::LockedAsync(lock, _) => lock,
                TxnStatus::NotLocked => {
                    // Nothing may come any more, or late: then it is refused.
                    let rollback = BatchRollback { start_ts, keys: vec![key.clone()] };
                    drop(self.txn_at(key.stored(), &mut retry, &rollback).await?);
                    continue;
                }
            };
            match self.get_past(&lock, None, &mut retry).await? {
                Fate::Committed(commit_ts) => {
                    self.inner.clocks.observe(commit_ts);
                    return Ok(Some(commit_ts));
                }
                Fate::NotUntil(Timestamp::MAX) => return Ok(None),
                Fate::NotUntil(_) => self.wait_for(&lock, &mut retry).await?,
            }
        }
    }

    /// Like [`Self::txn_outcome`], with any key that the transaction changes, so the caller knows
    /// both before the commit.
    pub(crate) async fn commit_outcome(
        &self,
        start_ts: Timestamp,
        key: &[u8],
    ) -> Result<Option<Timestamp>, Error> {
        self.outcome_within(start_ts, Key::new(key), self.calls.timeout()).await
    }

    pub(in crate::txn) async fn outcome_at(
        &self,
        start_ts: Timestamp,
        key: Key,
        mut retry: Retry,
    ) -> Result<Option<Timestamp>, Error> {
        let issued = self.timestamp_until(retry.deadline).await?;
        if start_ts > issued {
            return Err(Error::Txn(TxnRefusal::FromFuture(issued)));
        }
        // For this reader the transaction has expired, so a key without its lock gets a rollback
        // record. A lock stays: only the primary key can tell what becomes of it.
        let reader = Some(BlockedReader { read_ts: Timestamp::ZERO, ttl_ms: 0 });
        let question = CheckSecondaryLocks { start_ts, keys: vec![key.clone()], reader };
        let (start, end) = (key.caller_key(), [&key.caller_key()[..], &[0]].concat());
        let lock = ScanLocks { start, end, started_before: start_ts.next(), limit: 1 };
        loop {
            match self
                .txn_at(key.stored(), &mut retry, &question)
                .await?
                .map_err(Error::from_txn)?
            {
                SecondaryLocks::Committed(commit_ts) => {
                    self.inner.clocks.observe(commit_ts);
                    return Ok(Some(commit_ts));
                }
                SecondaryLocks::RolledBack => return Ok(None),
                SecondaryLocks::AllLocked(_) | SecondaryLocks::NotLocked => {}
            }
            let page =
                self.txn_at(key.stored(), &mut retry, &lock).await?.map_err(Error::from_txn)?;
            if let Some(lock) = page.locks.iter().find(|lock| lock.start_ts == start_ts) {
                let txns = self.with_timeout(retry.deadline.since(now()));
                return txns.txn_outcome(start_ts, &lock.primary).await;
            }
        }
    }
}

impl Transaction {
    /// A key that the transaction changes.
    pub(in crate::txn) fn changed_key(&self) -> Option<Key> {
        let (writes, computed) = (self.writes.borrow(), self.computed.borrow());
        let changed = writes.iter().filter(|(_, change)| **change != Change::Check);
        changed.map(|(key, _)| key).chain(computed.keys()).next().cloned()
    }

    /// The outcome of a commit that has ended in doubt, if it is found out within `time`.
    pub(in crate::txn) async fn find_out(
        &self,
        key: Key,
        time: Duration,
    ) -> Option<Result<Timestamp, Error>> {
        let outcome = self.snapshot.txns().outcome_within(self.start_ts.get(), key, time).await;
        Some(outcome.ok()?.ok_or(Error::Txn(TxnRefusal::RolledBack)))
    }
}
