//! A transaction that any thread can use.
//!
//! A task on the client's thread owns the [`Transaction`] (`owner`), and runs its tries. Writes
//! wait in a `buffer` until the next read or the commit.

mod buffer;
mod owner;

use super::{Client, ScanStream};
use crate::{Error, LeaseId, Operation, Timestamp, Transaction, TxnOptions, TxnPage, TxnRange};
use bytes::Bytes;
use owner::{Next, Owner};
use std::ops::ControlFlow;
use std::sync::OnceLock;

/// A transaction for any thread and any executor. It reads the snapshot of its beginning and its
/// own writes. No store sees a write before the commit, so dropping the transaction rolls it back.
///
/// Reads may run concurrently. Dropping the future of a read leaves the transaction usable.
#[must_use = "dropping a transaction rolls it back"]
pub struct SendTransaction {
    owner: Owner,
    /// The first error of a read that a new transaction may not get.
    retryable: OnceLock<Error>,
}

impl Client {
    /// Begins a transaction. Nothing runs it again after a conflict; [`Self::transact_with`] does.
    /// `options.timeout` applies to the beginning, to each read, and to the commit.
    pub async fn begin(&self, options: TxnOptions) -> Result<SendTransaction, Error> {
        SendTransaction::start(self, options, false).await
    }

    /// Runs `work` in a transaction on the caller's executor, and commits if it returns `Ok`.
    ///
    /// If the commit fails with an error that [is retryable](Error::is_retryable), or `work` fails
    /// after a read has returned such an error, a clone of `work` runs in a new transaction. It
    /// does not matter how `E` wraps the error. `work` may borrow, and await anything; its effects
    /// outside the transaction must be safe to repeat.
    ///
    /// `options.timeout` applies to all tries together. It does not interrupt `work`, but later
    /// reads and commits fail.
    ///
    /// # Errors
    /// The error of the last try. It is undetermined only if the cluster stays away.
    // With `AsyncFn` or `AsyncFnMut`, rustc cannot prove the future `Send` if `work` borrows.
    pub async fn transact_with<T, E: From<Error>>(
        &self,
        options: TxnOptions,
        work: impl AsyncFnOnce(&SendTransaction) -> Result<T, E> + Clone,
    ) -> Result<T, E> {
        let mut transaction = SendTransaction::first_try(self, options).await?;
        loop {
            let result = work.clone()(&transaction).await;
            match transaction.finish(result).await {
                ControlFlow::Continue(next) => transaction = next,
                ControlFlow::Break(result) => return result,
            }
        }
    }
}

impl SendTransaction {
    /// The timestamp that identifies the transaction.
    pub fn start_ts(&self) -> Timestamp {
        self.owner.start_ts
    }

    /// A key's value.
    pub async fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let key = key.to_vec();
        self.read(async move |transaction| transaction.get(&key).await).await
    }

    /// The values of several keys, in their order.
    pub async fn batch_get(&self, keys: &[impl AsRef<[u8]>]) -> Result<Vec<Option<Bytes>>, Error> {
        let keys = super::owned(keys);
        self.read(async move |transaction| transaction.batch_get(&keys).await).await
    }

    /// The pairs of a range. A write that the transaction makes during the scan shows only if its
    /// page has not been read yet.
    pub fn scan(&self, range: impl Into<TxnRange>) -> ScanStream<'_> {
        ScanStream::of_txn(range.into(), |range| self.scan_page(range))
    }

    /// Gives a key a value when the transaction commits.
    ///
    /// # Errors
    /// If the key is empty, or the key, the value or the transaction is too large. The transaction
    /// is unchanged then.
    pub fn put(&self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.owner.buffer.put(key, value)
    }

    /// Deletes a key when the transaction commits. Fails as [`Self::put`] does.
    pub fn delete(&self, key: &[u8]) -> Result<(), Error> {
        self.owner.buffer.delete(key)
    }

    /// Makes the commit fail if another transaction changes the key; see [`Transaction::check`].
    pub fn check(&self, key: &[u8]) -> Result<(), Error> {
        self.owner.buffer.check(key)
    }

    /// Commits, and returns the timestamp; see [`Transaction::commit`]. If the future is dropped
    /// after its first poll, the transaction may still commit.
    pub async fn commit(self) -> Result<Timestamp, Error> {
        match self.owner.end(Ok(())).await {
            Next::Done(done) => done,
            Next::Try(_) => unreachable!("a closure only borrows its transaction"),
        }
    }

    /// Lets the store compute a key's value; see [`Transaction::compute`].
    pub async fn compute(&self, key: &[u8], operation: Operation) -> Result<(), Error> {
        let key = key.to_vec();
        self.read(async move |transaction| transaction.compute(&key, operation)).await
    }

    /// Waits in line for keys, and returns their newest values; see [`Transaction::lock`].
    pub async fn lock(&self, keys: &[impl AsRef<[u8]>]) -> Result<Vec<Option<Bytes>>, Error> {
        let keys = super::owned(keys);
        self.read(async move |transaction| transaction.lock(&keys).await).await
    }

    /// Locks the first free keys of a range; see [`Transaction::lock_free`].
    pub async fn lock_free(&self, range: &TxnRange) -> Result<Vec<(Vec<u8>, Bytes)>, Error> {
        let range = range.clone();
        self.read(async move |transaction| transaction.lock_free(&range).await).await
    }

    /// Gives a key a value until a lease ends; see [`Transaction::put_leased`].
    pub async fn put_leased(&self, key: &[u8], value: &[u8], lease: LeaseId) -> Result<(), Error> {
        let (key, value) = (key.to_vec(), value.to_vec());
        self.read(async move |transaction| transaction.put_leased(&key, &value, lease)).await
    }

    /// Makes the commit fail unless a lease lives; see [`Transaction::demand_lease`].
    pub fn demand_lease(&self, lease: LeaseId) {
        self.owner.buffer.set(move |transaction| transaction.demand_lease(lease));
    }

    /// Whether the transaction is serializable; see [`Transaction::set_serializable`].
    pub fn set_serializable(&self, is_serializable: bool) {
        self.owner.buffer.set(move |transaction| transaction.set_serializable(is_serializable));
    }

    /// Whether each get locks its keys; see [`Transaction::set_pessimistic`].
    pub fn set_pessimistic(&self, is_pessimistic: bool) {
        self.owner.buffer.set(move |transaction| transaction.set_pessimistic(is_pessimistic));
    }

    /// Whether followers answer its reads; see [`Transaction::set_from_replicas`].
    pub fn set_from_replicas(&self, from_replicas: bool) {
        self.owner.buffer.set(move |transaction| transaction.set_from_replicas(from_replicas));
    }

    /// Discards the writes, as dropping the transaction does.
    pub fn rollback(self) {
        drop(self);
    }

    async fn scan_page(&self, range: TxnRange) -> Result<TxnPage, Error> {
        self.read(async move |transaction| transaction.scan_page(&range).await).await
    }

    async fn read<T: Send + 'static>(
        &self,
        read: impl AsyncFnOnce(&Transaction) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let result = self.owner.read(read).await;
        if let Err(error) = &result
            && error.is_retryable()
        {
            self.retryable.get_or_init(|| error.clone());
        }
        result
    }

    async fn start(client: &Client, options: TxnOptions, repeats: bool) -> Result<Self, Error> {
        match Owner::start(client, options, repeats).await {
            Next::Try(owner) => Ok(Self { owner, retryable: OnceLock::new() }),
            Next::Done(done) => Err(done.expect_err("no try has run")),
        }
    }

    /// The first try of a transaction that runs until it commits.
    pub(super) async fn first_try(client: &Client, options: TxnOptions) -> Result<Self, Error> {
        Self::start(client, options, true).await
    }

    /// Commits or rolls back, as the closure's `result` demands. Goes on with the next try, or
    /// ends with the caller's result.
    pub(super) async fn finish<T, E: From<Error>>(
        self,
        result: Result<T, E>,
    ) -> ControlFlow<Result<T, E>, Self> {
        let end = match (result.is_ok(), self.retryable.into_inner()) {
            (true, _) => Ok(()),
            (false, Some(retryable)) => Err(retryable),
            (false, None) => return ControlFlow::Break(result),
        };
        match self.owner.end(end.clone()).await {
            Next::Try(owner) => ControlFlow::Continue(Self { owner, retryable: OnceLock::new() }),
            Next::Done(Err(error)) if end.as_ref() != Err(&error) => {
                ControlFlow::Break(Err(error.into()))
            }
            Next::Done(_) => ControlFlow::Break(result),
        }
    }
}
