//! A transaction that any thread can use.
//!
//! A task on the client's thread owns the [`Transaction`] (`owner`). A read or a commit is a call
//! of the client, and counts towards `calls_max` only while it runs. Writes wait in a `buffer`
//! until the next call.

mod buffer;
mod owner;

use super::{Client, ScanStream};
use crate::retry::{Failure, Pause, Retry};
use crate::{
    ClientError, Error, Footprint, Operation, Refusal, Timestamp, Transaction, TxnOptions, TxnPage,
    TxnRange,
};
use bytes::Bytes;
use owner::Owner;
use std::sync::atomic::{AtomicBool, Ordering};

/// A transaction for any thread and any executor. It reads the snapshot of its beginning and its
/// own writes. No store sees a write before the commit, so dropping the transaction rolls it back.
///
/// Reads may run concurrently. Dropping the future of a read leaves the transaction usable.
#[must_use = "dropping a transaction rolls it back"]
pub struct SendTransaction {
    owner: Owner,
    client: Client,
    /// Whether a read has failed with an error that a new transaction may not get.
    is_retryable: AtomicBool,
}

impl Client {
    /// Begins a transaction. Nothing runs it again after a conflict; [`Self::transact_with`] does.
    /// `options.timeout` applies to the beginning, to each read, and to the commit.
    pub async fn begin(&self, options: TxnOptions) -> Result<SendTransaction, Error> {
        let owner = self.run(move |cluster| Owner::begin(cluster, options, None)).await?;
        Ok(SendTransaction::new(self, owner))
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
    /// The error of the last try. [`Error::TxnUndetermined`] is never retried.
    // With `AsyncFn` or `AsyncFnMut`, rustc cannot prove the future `Send` if `work` borrows.
    pub async fn transact_with<T, E: From<Error>>(
        &self,
        options: TxnOptions,
        work: impl AsyncFnOnce(&SendTransaction) -> Result<T, E> + Clone,
    ) -> Result<T, E> {
        let mut tries = Tries::new(self, options);
        loop {
            let transaction = tries.begin().await?;
            let result = work.clone()(&transaction).await;
            if let Some(result) = tries.finish(transaction, result).await {
                return result;
            }
        }
    }
}

impl SendTransaction {
    fn new(client: &Client, owner: Owner) -> Self {
        Self { owner, client: client.clone(), is_retryable: AtomicBool::new(false) }
    }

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
        self.commit_or_footprint().await?.map_err(|(error, _)| error)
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

    async fn commit_or_footprint(self) -> Result<Result<Timestamp, (Error, Footprint)>, Error> {
        let Self { owner, client, .. } = self;
        client.run(move |_| owner.commit()).await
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
        let owner = self.owner.clone();
        let result = self.client.run(move |_| owner.read(read)).await;
        if result.as_ref().is_err_and(Error::is_retryable) {
            self.is_retryable.store(true, Ordering::Relaxed);
        }
        result
    }
}

/// The tries of one `transact_with`. They use the clock and the timers of the client's thread,
/// because the caller's executor is unknown.
pub(super) struct Tries<'a> {
    client: &'a Client,
    options: TxnOptions,
    /// `None` before the first try.
    retry: Option<Retry>,
    footprint: Option<Footprint>,
}

impl<'a> Tries<'a> {
    pub(super) fn new(client: &'a Client, options: TxnOptions) -> Self {
        Self { client, options, retry: None, footprint: None }
    }

    /// Begins the transaction of the next try.
    pub(super) async fn begin(&mut self) -> Result<SendTransaction, Error> {
        // The error of the last wait in line, if it has left little time for the present one.
        let mut cause = None;
        loop {
            let begun = self.begin_without_locks().await;
            let transaction = begun.map_err(|error| error.unless_late_for(cause.take()))?;
            let Some(footprint) = self.footprint.take() else { return Ok(transaction) };
            let follow = async move |transaction: &Transaction| transaction.follow(footprint).await;
            let Err(error) = transaction.read(follow).await else { return Ok(transaction) };
            if self.finish::<(), Error>(transaction, Err(error.clone())).await.is_some() {
                return Err(error.unless_late_for(cause));
            }
            cause = self.retry.as_ref().is_some_and(Retry::had_little_time).then_some(error);
        }
    }

    async fn begin_without_locks(&mut self) -> Result<SendTransaction, Error> {
        let (options, retry) = (self.options.clone(), self.retry.take());
        let begun = self.client.run(move |cluster| async move {
            let retry = retry.unwrap_or_else(|| Retry::new(options.timeout));
            Ok((Owner::begin(cluster, options, Some(retry.deadline)).await?, retry))
        });
        let (owner, retry) = begun.await?;
        self.retry = Some(retry);
        Ok(SendTransaction::new(self.client, owner))
    }

    /// Commits or rolls back, as the closure's `result` demands. Returns the caller's result, or
    /// `None` when the next try is due.
    pub(super) async fn finish<T, E: From<Error>>(
        &mut self,
        transaction: SendTransaction,
        result: Result<T, E>,
    ) -> Option<Result<T, E>> {
        let (footprint, error) = match result {
            Ok(value) => match transaction.commit_or_footprint().await {
                Ok(Ok(_)) => return Some(Ok(value)),
                Ok(Err((error, used))) => (error.is_retryable().then_some(used), error.into()),
                Err(error) => (None, error.into()),
            },
            Err(error) if transaction.is_retryable.into_inner() => {
                let owner = transaction.owner;
                (self.client.run(move |_| owner.give_up()).await.ok(), error)
            }
            Err(error) => (None, error),
        };
        self.footprint = footprint;
        if self.footprint.is_some() && self.back_off().await { None } else { Some(Err(error)) }
    }

    /// Waits until the next try is due. Returns false if no try or no time is left.
    async fn back_off(&mut self) -> bool {
        let retry = self.retry.take().filter(|retry| retry.tries + 1 < self.options.tries_max);
        let Some(mut retry) = retry else { return false };
        let waited = self.client.run(move |_| async move {
            let why = ClientError::Refused(Refusal::TimedOut);
            retry.after(Failure::Again(why, Pause::None)).await?;
            Ok(retry)
        });
        self.retry = waited.await.ok();
        self.retry.is_some()
    }
}
