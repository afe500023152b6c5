//! A transaction that any thread can use.
//!
//! A small first try is a draft that its caller keeps (`route`), and whose `steps` join the batches
//! of the client's thread. For anything else, a task on that thread owns the [`Transaction`]
//! (`owner`), and runs its tries. Writes then wait in a `buffer` until the next read or the commit.

mod buffer;
mod owner;
mod route;
mod steps;

pub(super) use steps::{StepReceiver, Steps};

use super::{Client, ScanStream};
use crate::txn::OpenSteps;
use crate::{Error, LeaseId, Operation, Timestamp, Transaction, TxnOptions, TxnPage, TxnRange};
use bytes::Bytes;
use owner::NextTry;
use pinion_txn::Change;
use route::Try;
use std::ops::ControlFlow;
use std::sync::OnceLock;
use std::time::Duration;

/// The transaction of a [`Client`], for any thread and any executor. [`Client::transact_with`]
/// lends one to a closure, and [`Client::begin`] returns one.
///
/// It reads the snapshot of its beginning, and its own writes. No store sees a write before the
/// commit, so dropping the transaction rolls it back.
///
/// Reads may run concurrently. If the future of a read, a lock or a change is dropped before its
/// end, as by a timeout around it, nothing commits: the transaction fails with
/// [`Error::StepDropped`], and is not run again. A scan may be left between its pairs.
#[must_use = "dropping a transaction rolls it back"]
pub struct SendTransaction {
    attempt: Try,
    /// The first error of a read that a new transaction may not get.
    retryable: OnceLock<Error>,
    pub(super) open_steps: OpenSteps,
}

/// # Transactions
impl Client {
    /// Begins a transaction that the caller commits. Nothing runs it again after a conflict, so
    /// most programs want [`Self::transact_with`].
    ///
    /// `options.timeout` applies to the beginning, to each read, and to the commit.
    ///
    /// # Errors
    /// [`TimedOut`](crate::ErrorKind::TimedOut) if the cluster issues no timestamp.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::TxnOptions;
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let txn = client.begin(TxnOptions::default()).await?;
    /// txn.put(b"alice", b"100")?;
    /// let start_ts = txn.start_ts();
    /// let commit_ts = txn.commit().await?;
    /// assert!(commit_ts > start_ts);
    /// # Ok(()) });
    /// ```
    pub async fn begin(&self, options: TxnOptions) -> Result<SendTransaction, Error> {
        SendTransaction::start(self, options, false).await
    }

    /// Runs `work` in a transaction on the caller's executor, and commits if it returns `Ok`.
    /// Returns the result of `work` once the commit is durable.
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
    /// - The error of `work`: the transaction is rolled back.
    /// - [`Conflict`](crate::ErrorKind::Conflict), [`TimedOut`](crate::ErrorKind::TimedOut): no try
    ///   has committed in the time.
    /// - [`Undetermined`](crate::ErrorKind::Undetermined): the commit's answer was lost, and no
    ///   store could tell its outcome in the time. Ask [`Self::commit_outcome`] before you run it
    ///   again.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{Error, SendTransaction, TxnOptions};
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let register = async |txn: &SendTransaction| {
    ///     if txn.get(b"email/ada@example.org").await?.is_some() {
    ///         return Ok::<_, Error>(false);
    ///     }
    ///     txn.put(b"email/ada@example.org", b"7")?;
    ///     txn.put(b"user/7", b"Ada")?;
    ///     Ok(true)
    /// };
    /// assert!(client.transact_with(TxnOptions::default(), register).await?);
    /// assert!(!client.transact_with(TxnOptions::default(), register).await?);
    /// # Ok(()) });
    /// ```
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
    /// The timestamp that identifies the transaction, and that of its first snapshot. See
    /// [`Transaction::start_ts`] for a try that has none yet.
    pub fn start_ts(&self) -> Timestamp {
        self.attempt.start_ts()
    }

    /// Returns the value of a key, or `None` if it is absent. If another transaction is committing
    /// the key, the read may wait for its outcome.
    ///
    /// # Errors
    /// [`TimedOut`](crate::ErrorKind::TimedOut), or an error that [is
    /// retryable](Error::is_retryable). In [`Client::transact_with`], pass the error on, and the
    /// closure runs again if that can help.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::TxnOptions;
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let txn = client.begin(TxnOptions::default()).await?;
    /// assert_eq!(txn.get(b"alice").await?, None);
    /// txn.put(b"alice", b"100")?;
    /// assert_eq!(txn.get(b"alice").await?.unwrap(), "100");
    /// # Ok(()) });
    /// ```
    pub fn get(&self, key: &[u8]) -> impl Future<Output = Result<Option<Bytes>, Error>> {
        self.open_steps.track(async move {
            if let Some(read) = self.attempt.read_as_draft(&[key]).await {
                return Ok(self.noted(read)?.into_values().next().flatten());
            }
            let key = key.to_vec();
            self.read(async move |transaction| transaction.get(&key).await).await
        })
    }

    /// Returns the values of several keys, in their order. Fails as [`Self::get`] does.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::TxnOptions;
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let txn = client.begin(TxnOptions::default()).await?;
    /// txn.put(b"bob", b"100")?;
    /// assert_eq!(txn.batch_get(&["alice", "bob"]).await?, [None, Some("100".into())]);
    /// # Ok(()) });
    /// ```
    pub fn batch_get(
        &self,
        keys: &[impl AsRef<[u8]>],
    ) -> impl Future<Output = Result<Vec<Option<Bytes>>, Error>> {
        self.open_steps.track(async move {
            if let Some(read) = self.attempt.read_as_draft(keys).await {
                return Ok(self.noted(read)?.into_values().collect());
            }
            let keys = super::owned(keys);
            self.read(async move |transaction| transaction.batch_get(&keys).await).await
        })
    }

    /// Returns the pairs of a range as a stream, which reads a page at a time and fails as
    /// [`Self::get`] does.
    ///
    /// It shows the transaction's writes as they are at this call, so the transaction may change
    /// the range while it reads the stream.
    ///
    /// # Examples
    /// ```
    /// use futures_util::TryStreamExt;
    /// use pinion_client::{TxnOptions, TxnRange};
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let txn = client.begin(TxnOptions::default()).await?;
    /// txn.put(b"log/1", b"started")?;
    /// txn.put(b"log/2", b"stopped")?;
    /// // `0` is the byte after `/`.
    /// let mut newest_first = txn.scan(TxnRange::new(b"log/", b"log0").reverse(true));
    /// let (_, value) = newest_first.try_next().await?.unwrap();
    /// assert_eq!(value, "stopped");
    /// # Ok(()) });
    /// ```
    pub fn scan(&self, range: impl Into<TxnRange>) -> ScanStream<'_> {
        let range = self.begin_scan(range.into());
        ScanStream::of_txn(range, |range| self.scan_page(range)).within_transaction()
    }

    /// Gives a key a value when the transaction commits. Until then the write stays in the client.
    ///
    /// # Errors
    /// If the key is empty, or the key, the value or the transaction is too large. The transaction
    /// is unchanged then.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{At, TxnOptions};
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let txn = client.begin(TxnOptions::default()).await?;
    /// txn.put(b"alice", b"100")?;
    /// assert_eq!(client.snapshot(At::Now).await?.get(b"alice").await?, None);
    /// txn.commit().await?;
    /// assert_eq!(client.snapshot(At::Now).await?.get(b"alice").await?.unwrap(), "100");
    /// # Ok(()) });
    /// ```
    pub fn put(&self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.attempt.write(key, value.len(), || Change::Put(Bytes::copy_from_slice(value)))
    }

    /// Deletes a key when the transaction commits. Fails as [`Self::put`] does.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{Changes, TxnOptions};
    ///
    /// # pinion_client_tests::example(async |client| {
    /// client.atomic_write(Changes::default().put(b"alice", b"100")).await?;
    /// let txn = client.begin(TxnOptions::default()).await?;
    /// txn.delete(b"alice")?;
    /// assert_eq!(txn.get(b"alice").await?, None);
    /// txn.commit().await?;
    /// # Ok(()) });
    /// ```
    pub fn delete(&self, key: &[u8]) -> Result<(), Error> {
        self.attempt.write(key, 0, || Change::Delete)
    }

    /// Makes the commit fail if another transaction changes the key after this one's snapshot. Use
    /// it for a key that you read and do not write. Fails as [`Self::put`] does.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{Changes, ErrorKind, TxnOptions};
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let txn = client.begin(TxnOptions::default()).await?;
    /// assert_eq!(txn.get(b"closed").await?, None);
    /// txn.check(b"closed")?;
    /// txn.put(b"order/1", b"tea")?;
    ///
    /// client.atomic_write(Changes::default().put(b"closed", b"yes")).await?;
    /// assert_eq!(txn.commit().await.unwrap_err().kind(), ErrorKind::Conflict);
    /// # Ok(()) });
    /// ```
    pub fn check(&self, key: &[u8]) -> Result<(), Error> {
        self.attempt.write(key, 0, || Change::Check)
    }

    /// Commits, and returns the commit's timestamp once it is durable. A transaction that has
    /// written nothing returns the timestamp of its snapshot.
    ///
    /// If the future is dropped after its first poll, the transaction may still commit.
    ///
    /// # Errors
    /// - An error that [is retryable](Error::is_retryable): nothing was committed, and a new
    ///   transaction may succeed.
    /// - [`Undetermined`](crate::ErrorKind::Undetermined): the transaction may be committed. Ask
    ///   [`Client::commit_outcome`].
    ///
    /// # Examples
    /// ```
    /// use pinion_client::TxnOptions;
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let first = client.begin(TxnOptions::default()).await?;
    /// let second = client.begin(TxnOptions::default()).await?;
    /// for txn in [&first, &second] {
    ///     assert_eq!(txn.get(b"seat/1").await?, None);
    ///     txn.put(b"seat/1", b"taken")?;
    /// }
    /// first.commit().await?;
    /// assert!(second.commit().await.unwrap_err().is_retryable());
    /// # Ok(()) });
    /// ```
    pub async fn commit(self) -> Result<Timestamp, Error> {
        self.open_steps.check()?;
        match self.attempt.end(Ok(())).await {
            NextTry::Done(done) => done,
            NextTry::Try(_) => unreachable!("a closure only borrows its transaction"),
        }
    }

    /// Lets the store compute a key's value from its newest one, when the transaction commits.
    /// Unless the transaction reads the key, others' changes of it are no conflict.
    ///
    /// # Errors
    /// As [`Self::put`]. If the operation has no result, the commit or a read of the key fails with
    /// [`Error::Compute`]. This call does so if the transaction has put or deleted the key.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{ErrorKind, Operation, TxnOptions};
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let txn = client.begin(TxnOptions::default()).await?;
    /// txn.compute(b"sold", Operation::add(1)).await?;
    /// txn.compute(b"stock", Operation::add_within(-1, 0..=i64::MAX)).await?;
    /// // An absent key counts as 0, so nothing is in stock.
    /// assert_eq!(txn.commit().await.unwrap_err().kind(), ErrorKind::ComputeFailed);
    /// # Ok(()) });
    /// ```
    pub fn compute(
        &self,
        key: &[u8],
        operation: Operation,
    ) -> impl Future<Output = Result<(), Error>> {
        self.open_steps.track(async move {
            let key = key.to_vec();
            self.read(async move |transaction| transaction.compute(&key, operation)).await
        })
    }

    /// Waits in the queues of keys, and returns their newest values, like `SELECT FOR UPDATE`. The
    /// locks last until the transaction ends; see [`Transaction::lock`].
    ///
    /// # Errors
    /// [`Conflict`](crate::ErrorKind::Conflict) after a deadlock, if the time ends in a queue or
    /// would end there, or if a key that was read before has changed. Each error ends the
    /// transaction.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{Changes, TxnOptions};
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let txn = client.begin(TxnOptions::default()).await?;
    /// client.atomic_write(Changes::default().put(b"stock", b"5")).await?;
    /// assert_eq!(txn.lock(&["stock"]).await?, [Some("5".into())]);
    /// txn.put(b"stock", b"4")?;
    /// txn.commit().await?;
    /// # Ok(()) });
    /// ```
    pub fn lock(
        &self,
        keys: &[impl AsRef<[u8]>],
    ) -> impl Future<Output = Result<Vec<Option<Bytes>>, Error>> {
        self.open_steps.track(async move {
            let keys = super::owned(keys);
            self.read(async move |transaction| transaction.lock(&keys).await).await
        })
    }

    /// Like [`Self::lock`] for up to 256 keys, but it waits for other transactions for `limit` at
    /// most. A limit of zero is like `NOWAIT`.
    ///
    /// # Errors
    /// [`LockHeld`](crate::ErrorKind::LockHeld) if the limit passes. The call has then locked none
    /// of its keys, and the transaction goes on. Otherwise as [`Self::lock`].
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{ErrorKind, TxnOptions};
    /// use std::time::Duration;
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let owner = client.begin(TxnOptions::default()).await?;
    /// owner.lock(&["seat/1"]).await?;
    ///
    /// let txn = client.begin(TxnOptions::default()).await?;
    /// let taken = txn.lock_within(&["seat/1"], Duration::ZERO).await;
    /// assert_eq!(taken.unwrap_err().kind(), ErrorKind::LockHeld);
    /// txn.lock_within(&["seat/2"], Duration::ZERO).await?;
    /// txn.put(b"seat/2", b"Ada")?;
    /// txn.commit().await?;
    /// # Ok(()) });
    /// ```
    pub fn lock_within(
        &self,
        keys: &[impl AsRef<[u8]>],
        limit: Duration,
    ) -> impl Future<Output = Result<Vec<Option<Bytes>>, Error>> {
        self.open_steps.track(async move {
            let keys = super::owned(keys);
            self.read(async move |transaction| transaction.lock_within(&keys, limit).await).await
        })
    }

    /// Locks the first keys of a range that nobody has locked, and returns them with their newest
    /// values, like `SKIP LOCKED`.
    ///
    /// The range's limit says how many, 256 at most. There may be fewer, or none. Fails as
    /// [`Self::lock`] does.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{Changes, TxnOptions, TxnRange};
    ///
    /// # pinion_client_tests::example(async |client| {
    /// client.atomic_write(Changes::default().put(b"job/1", b"wash").put(b"job/2", b"dry")).await?;
    /// let txn = client.begin(TxnOptions::default()).await?;
    /// let jobs = txn.lock_free(&TxnRange::new(b"job/", b"job0").limit(1)).await?;
    /// assert_eq!(jobs[0].1, "wash");
    /// txn.delete(&jobs[0].0)?;
    /// txn.commit().await?;
    /// # Ok(()) });
    /// ```
    pub fn lock_free(
        &self,
        range: &TxnRange,
    ) -> impl Future<Output = Result<Vec<(Vec<u8>, Bytes)>, Error>> {
        self.open_steps.track(async move {
            let range = range.clone();
            self.read(async move |transaction| transaction.lock_free(&range).await).await
        })
    }

    /// Gives a key a value until a lease ends. Any later change of the key takes it from the lease.
    /// [`Client::hold_lease`] has an example.
    ///
    /// # Errors
    /// As [`Self::put`]. The commit fails with [`Error::Lease`] if the lease has ended.
    pub fn put_leased(
        &self,
        key: &[u8],
        value: &[u8],
        lease: LeaseId,
    ) -> impl Future<Output = Result<(), Error>> {
        self.open_steps.track(async move {
            let key = key.to_vec();
            let value = value.to_vec();
            self.read(async move |transaction| transaction.put_leased(&key, &value, lease)).await
        })
    }

    /// Makes the commit fail with [`Error::Lease`] unless the lease lives then. [`Client::lock`]
    /// has an example.
    pub fn demand_lease(&self, lease: LeaseId) {
        self.attempt.owner().buffer.set(move |transaction| transaction.demand_lease(lease));
    }

    /// Sets whether the commit fails if others have changed a key or a range that the transaction
    /// has read. By default only changes of the keys that it writes make it fail.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{Changes, ErrorKind, TxnOptions};
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let txn = client.begin(TxnOptions::default()).await?;
    /// txn.set_serializable(true);
    /// assert_eq!(txn.get(b"away/bob").await?, None);
    /// txn.put(b"away/ada", b"yes")?;
    ///
    /// client.atomic_write(Changes::default().put(b"away/bob", b"yes")).await?;
    /// assert_eq!(txn.commit().await.unwrap_err().kind(), ErrorKind::Conflict);
    /// # Ok(()) });
    /// ```
    pub fn set_serializable(&self, is_serializable: bool) {
        self.attempt.set_serializable(is_serializable);
    }

    /// Whether each get locks its keys; see [`Transaction::set_pessimistic`].
    pub fn set_pessimistic(&self, is_pessimistic: bool) {
        self.attempt
            .owner()
            .buffer
            .set(move |transaction| transaction.set_pessimistic(is_pessimistic));
    }

    /// Whether followers answer its reads; see [`Transaction::set_from_replicas`].
    pub fn set_from_replicas(&self, from_replicas: bool) {
        self.attempt
            .owner()
            .buffer
            .set(move |transaction| transaction.set_from_replicas(from_replicas));
    }

    /// Discards the writes, as dropping the transaction does.
    pub fn rollback(self) {
        drop(self);
    }

    /// Begins a scan, and returns the range of its first page.
    pub(super) fn begin_scan(&self, range: TxnRange) -> TxnRange {
        self.attempt.owner().buffer.begin_scan(range)
    }

    pub(super) fn scan_page(
        &self,
        range: TxnRange,
    ) -> impl Future<Output = Result<TxnPage, Error>> {
        self.open_steps.track(async move {
            self.read(async move |transaction| transaction.scan_page(&range).await).await
        })
    }

    pub(super) async fn read<T: Send + 'static>(
        &self,
        read: impl AsyncFnOnce(&Transaction) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        self.noted(self.attempt.owner().read(read).await)
    }

    /// Notes the result of a read.
    fn noted<T>(&self, result: Result<T, Error>) -> Result<T, Error> {
        if let Err(error) = &result
            && error.is_retryable()
        {
            self.retryable.get_or_init(|| error.clone());
        }
        result
    }

    fn of(attempt: Try) -> Self {
        Self { attempt, retryable: OnceLock::new(), open_steps: OpenSteps::default() }
    }

    async fn start(client: &Client, options: TxnOptions, repeats: bool) -> Result<Self, Error> {
        match Try::begin(client, options, repeats).await {
            NextTry::Try(attempt) => Ok(Self::of(attempt)),
            NextTry::Done(done) => Err(done.expect_err("no try has run")),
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
        if let (Ok(_), Err(dropped)) = (&result, self.open_steps.check()) {
            return ControlFlow::Break(Err(dropped.into()));
        }
        let (result, retryable) = match self.attempt.check_shown_start() {
            Ok(()) => (result, self.retryable.into_inner()),
            Err(error) => (Err(error.clone().into()), Some(error)),
        };
        let end = match (result.is_ok(), retryable) {
            (true, _) => Ok(()),
            (false, Some(retryable)) => Err(retryable),
            (false, None) => return ControlFlow::Break(result),
        };
        match self.attempt.end(end.clone()).await {
            NextTry::Try(attempt) => ControlFlow::Continue(Self::of(attempt)),
            NextTry::Done(Err(error)) if end.as_ref() != Err(&error) => {
                ControlFlow::Break(Err(error.into()))
            }
            NextTry::Done(_) => ControlFlow::Break(result),
        }
    }
}
