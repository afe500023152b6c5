//! The calls for transactional keys that need no [`SendTransaction`](crate::SendTransaction).

use super::{Blocking, Client, block_on, handles};
use crate::{At, Changes, Error, Snapshot, Timestamp, Transaction, TxnOptions};

handles! {
    //! # More calls for transactional keys

    /// Changes transactional keys of one region in one request, if all conditions hold. Returns the
    /// commit's timestamp once it is durable. That is above every snapshot that any client has
    /// taken before this call, and above every commit that has ended before it.
    ///
    /// # Errors
    /// - [`ConditionFailed`](crate::ErrorKind::ConditionFailed): nothing was changed.
    /// - [`Error::SeveralRegions`]: use a transaction. Changes of which one is computed run as a
    ///   transaction anyway.
    /// - [`Undetermined`](crate::ErrorKind::Undetermined): the write may still take effect.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{Changes, Condition, ErrorKind};
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let insert = Changes::default().put_if(Condition::Absent, b"user/7", b"Ada");
    /// client.atomic_write(insert.clone()).await?;
    /// let again = client.atomic_write(insert).await;
    /// assert_eq!(again.unwrap_err().kind(), ErrorKind::ConditionFailed);
    /// # Ok(()) });
    /// ```
    atomic_write(changes: Changes => changes, changes) -> Timestamp, of changes.size_bytes();
    /// Deletes the transactional keys from `start` to before `end`, and returns how many there
    /// were. An empty `end` is the end of all keys.
    ///
    /// # Errors
    /// Each page of keys is one transaction. After an error, earlier pages stay deleted, and the
    /// call may be repeated.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::Changes;
    ///
    /// # pinion_client_tests::example(async |client| {
    /// client.atomic_write(Changes::default().put(b"log/1", b"").put(b"log/2", b"")).await?;
    /// assert_eq!(client.delete_txn_range(b"log/", b"log0").await?, 2);
    /// # Ok(()) });
    /// ```
    delete_txn_range(
        start: &[u8] => start.to_vec(), &start,
        end: &[u8] => end.to_vec(), &end
    ) -> u64;
    /// Deletes all transactional keys, and returns how many there were. Fails as
    /// [`delete_txn_range`](Self::delete_txn_range) does.
    delete_txn_all() -> u64;
    /// A timestamp that is issued after this call.
    timestamp() -> Timestamp;
    /// What became of a transaction whose outcome was unknown; see
    /// [`Cluster::txn_outcome`](crate::Cluster::txn_outcome).
    txn_outcome(
        start_ts: Timestamp => start_ts, start_ts,
        primary: &[u8] => primary.to_vec(), &primary
    ) -> Option<Timestamp>;
    /// Waits until the locks of finished transactions and the dropped leases are gone. Call it
    /// before the program exits; see [`Cluster::finish_cleanups`](crate::Cluster::finish_cleanups).
    finish_cleanups() -> ();
}

/// # Closures on the client's thread
impl Client {
    /// Runs `work` in a transaction until that commits; see
    /// [`Cluster::transact`](crate::Cluster::transact). It runs on the client's thread.
    pub async fn transact<T: Send + 'static>(
        &self,
        options: TxnOptions,
        work: impl AsyncFn(&Transaction) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let options = self.within_timeout(options);
        self.run(move |cluster| async move { cluster.transact(options, work).await }).await
    }

    /// Reads from a snapshot; see [`Cluster::snapshot`](crate::Cluster::snapshot). `work` runs on
    /// the client's thread.
    pub async fn read<T: Send + 'static>(
        &self,
        at: At,
        work: impl AsyncFnOnce(&Snapshot) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        self.run(move |cluster| async move { work(&cluster.snapshot(at).await?).await }).await
    }
}

impl Blocking<'_> {
    /// Runs `work` in a transaction until that commits; see
    /// [`Cluster::transact`](crate::Cluster::transact). It runs on the client's thread.
    pub fn transact<T: Send + 'static>(
        &self,
        options: TxnOptions,
        work: impl AsyncFn(&Transaction) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        block_on(self.0.transact(options, work))
    }

    /// Reads from a snapshot; see [`Cluster::snapshot`](crate::Cluster::snapshot). `work` runs on
    /// the client's thread.
    pub fn read<T: Send + 'static>(
        &self,
        at: At,
        work: impl AsyncFnOnce(&Snapshot) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        block_on(self.0.read(at, work))
    }
}

handles! {
    //! # The outcome of a commit

    /// Returns when a transaction was committed, or `None` if it was not and never will be. Use it
    /// after a commit that was [`Undetermined`](crate::ErrorKind::Undetermined).
    ///
    /// `key` must be a key that the transaction changes. Asking bars a commit that has not reached
    /// that key yet.
    ///
    /// # Errors
    /// [`TooOld`](crate::ErrorKind::TooOld) after the retention. No error says anything about the
    /// transaction.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::TxnOptions;
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let txn = client.begin(TxnOptions::default()).await?;
    /// let start_ts = txn.start_ts();
    /// txn.put(b"order/1", b"tea")?;
    /// let commit_ts = txn.commit().await?;
    /// assert_eq!(client.commit_outcome(start_ts, b"order/1").await?, Some(commit_ts));
    /// # Ok(()) });
    /// ```
    commit_outcome(
        start_ts: Timestamp => start_ts, start_ts,
        key: &[u8] => key.to_vec(), &key
    ) -> Option<Timestamp>;
}
