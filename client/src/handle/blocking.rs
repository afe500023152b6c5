//! Transactions and snapshots for programs without an executor.

use super::{Blocking, ScanIter, SendSnapshot, SendTransaction, block_on};
use crate::{At, Error, LeaseId, Operation, Timestamp, TxnOptions, TxnRange};
use bytes::Bytes;
use std::ops::ControlFlow;
use std::time::Duration;

/// A [`SendTransaction`] whose reads and commit block the thread.
#[must_use = "dropping a transaction rolls it back"]
pub struct BlockingTransaction(pub(super) SendTransaction);

/// A [`SendSnapshot`] whose reads block the thread.
#[derive(Clone)]
pub struct BlockingSnapshot(pub(super) SendSnapshot);

impl Blocking<'_> {
    /// Begins a transaction; see [`Client::begin`](crate::Client::begin).
    #[inline]
    pub fn begin(&self, options: TxnOptions) -> Result<BlockingTransaction, Error> {
        block_on(self.0.begin(options)).map(BlockingTransaction)
    }

    /// Runs `work` on this thread in a transaction, until that commits; see
    /// [`Client::transact_with`](crate::Client::transact_with).
    pub fn transact_with<T, E: From<Error>>(
        &self,
        options: TxnOptions,
        mut work: impl FnMut(&BlockingTransaction) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut transaction =
            BlockingTransaction(block_on(SendTransaction::first_try(self.0, options))?);
        loop {
            let result = work(&transaction);
            match block_on(transaction.0.finish(result)) {
                ControlFlow::Continue(next) => transaction.0 = next,
                ControlFlow::Break(result) => return result,
            }
        }
    }

    /// Takes a snapshot of the present, or of the past.
    #[inline]
    pub fn snapshot(&self, at: At) -> Result<BlockingSnapshot, Error> {
        block_on(self.0.snapshot(at)).map(BlockingSnapshot)
    }

    /// Takes a snapshot that stays readable beyond the retention; see
    /// [`Client::hold_snapshot`](crate::Client::hold_snapshot).
    #[inline]
    pub fn hold_snapshot(&self, at: At) -> Result<BlockingSnapshot, Error> {
        block_on(self.0.hold_snapshot(at)).map(BlockingSnapshot)
    }

    /// Takes a snapshot that is at most `age` old; see
    /// [`Cluster::snapshot_within`](crate::Cluster::snapshot_within).
    #[inline]
    pub fn snapshot_within(&self, age: Duration) -> Result<BlockingSnapshot, Error> {
        block_on(self.0.snapshot_within(age)).map(BlockingSnapshot)
    }
}

/// The reads that transactions and snapshots have in common.
macro_rules! reads {
    () => {
        /// A key's value.
        #[inline]
        pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
            block_on(self.0.get(key))
        }

        /// The values of several keys, in their order.
        pub fn batch_get(&self, keys: &[impl AsRef<[u8]>]) -> Result<Vec<Option<Bytes>>, Error> {
            block_on(self.0.batch_get(keys))
        }

        /// The pairs of a range.
        pub fn scan(&self, range: impl Into<TxnRange>) -> ScanIter<'_> {
            ScanIter(self.0.scan(range))
        }
    };
}

impl BlockingTransaction {
    /// The timestamp that identifies the transaction.
    pub fn start_ts(&self) -> Timestamp {
        self.0.start_ts()
    }

    reads!();

    /// Gives a key a value when the transaction commits; see [`SendTransaction::put`].
    pub fn put(&self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.0.put(key, value)
    }

    /// Deletes a key when the transaction commits.
    pub fn delete(&self, key: &[u8]) -> Result<(), Error> {
        self.0.delete(key)
    }

    /// Makes the commit fail if another transaction changes the key.
    pub fn check(&self, key: &[u8]) -> Result<(), Error> {
        self.0.check(key)
    }

    /// Lets the store compute a key's value; see [`SendTransaction::compute`].
    #[inline]
    pub fn compute(&self, key: &[u8], operation: Operation) -> Result<(), Error> {
        block_on(self.0.compute(key, operation))
    }

    /// Waits in the queues of keys, and returns their newest values; see [`SendTransaction::lock`].
    pub fn lock(&self, keys: &[impl AsRef<[u8]>]) -> Result<Vec<Option<Bytes>>, Error> {
        block_on(self.0.lock(keys))
    }

    /// Like [`Self::lock`], with a limit for the wait; see [`SendTransaction::lock_within`].
    pub fn lock_within(
        &self,
        keys: &[impl AsRef<[u8]>],
        limit: Duration,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        block_on(self.0.lock_within(keys, limit))
    }

    /// Locks the first free keys of a range; see [`SendTransaction::lock_free`].
    #[inline]
    pub fn lock_free(&self, range: &TxnRange) -> Result<Vec<(Vec<u8>, Bytes)>, Error> {
        block_on(self.0.lock_free(range))
    }

    /// Gives a key a value until a lease ends; see [`SendTransaction::put_leased`].
    #[inline]
    pub fn put_leased(&self, key: &[u8], value: &[u8], lease: LeaseId) -> Result<(), Error> {
        block_on(self.0.put_leased(key, value, lease))
    }

    /// Makes the commit fail unless a lease lives; see [`SendTransaction::demand_lease`].
    pub fn demand_lease(&self, lease: LeaseId) {
        self.0.demand_lease(lease);
    }

    /// Whether the transaction is serializable; see [`SendTransaction::set_serializable`].
    pub fn set_serializable(&self, is_serializable: bool) {
        self.0.set_serializable(is_serializable);
    }

    /// Whether each get locks its keys; see [`SendTransaction::set_pessimistic`].
    pub fn set_pessimistic(&self, is_pessimistic: bool) {
        self.0.set_pessimistic(is_pessimistic);
    }

    /// Whether followers answer its reads; see [`SendTransaction::set_from_replicas`].
    pub fn set_from_replicas(&self, from_replicas: bool) {
        self.0.set_from_replicas(from_replicas);
    }

    /// Commits, and returns the timestamp; see [`SendTransaction::commit`].
    #[inline]
    pub fn commit(self) -> Result<Timestamp, Error> {
        block_on(self.0.commit())
    }

    /// Discards the writes, as dropping the transaction does.
    pub fn rollback(self) {
        self.0.rollback();
    }
}

impl BlockingSnapshot {
    /// The snapshot's timestamp.
    pub fn read_ts(&self) -> Timestamp {
        self.0.read_ts()
    }

    /// Whether followers answer the reads; see [`SendSnapshot::set_from_replicas`].
    pub fn set_from_replicas(&mut self, from_replicas: bool) {
        self.0.set_from_replicas(from_replicas);
    }

    reads!();
}
