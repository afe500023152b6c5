//! Transactions, snapshots and timestamps.

use super::{Cluster, delegate};
use crate::{
    At, Caller, Changes, Draft, Error, Failures, LockInfo, Read, Relayed, Snapshot, Timestamp,
    Transaction, TxnOptions, TxnOutcome, TxnRefusal, Version,
};
use futures_util::stream::LocalBoxStream;
use futures_util::{StreamExt as _, TryStreamExt as _};
use pinion_capnp::interface::{Call, Method};
use pinion_capnp::txn::{InRegion, LeasedEdit, TxnCommand, TxnKv};
use pinion_runtime::Instant;
use pinion_txn::compute::Edit;
use pinion_txn::lease::record::Since;
use pinion_txn::{Key, Mutation};
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

impl Cluster {
    /// Runs `work` in a transaction, and again while others are in its way, until it commits.
    /// `work` may run several times and must have no effect but that on the transaction.
    ///
    /// After a conflict, the next try first waits in the queues of the keys that were written or in
    /// the way. From the third try on, it also does for those that were only read. With
    /// [`TxnOptions::tries_max`] or [`Transaction::set_serializable`], the second does so too.
    ///
    /// # Errors
    /// Returns the error of `work`, unless another try may help ([`Error::is_retryable`]). The
    /// client asks for the outcome of a commit whose answer was lost, so an error is undetermined
    /// only if the cluster stays away until the timeout.
    pub fn transact<T>(
        &self,
        options: TxnOptions,
        work: impl AsyncFn(&Transaction) -> Result<T, Error>,
    ) -> impl Future<Output = Result<T, Error>> {
        self.txns().transact(options, work)
    }

    /// Begins a transaction. Dropping it leaves nothing behind.
    pub async fn begin(&self, options: TxnOptions) -> Result<Transaction, Error> {
        self.begin_until(options, None).await
    }

    delegate! {
        returning:

        /// Like [`Self::begin`], until a deadline. A store that runs the transaction is told of it.
        #[doc(hidden)]
        txns.begin_until(options: TxnOptions, deadline: Option<Instant>)
            -> Result<Transaction, Error>;

        /// Returns the outcome of a transaction, by its start and its primary key, as
        /// [`Error::TxnUndetermined`] names them: when it was committed, or `None` if it was not
        /// and never will be.
        txns.txn_outcome(start_ts: Timestamp, primary: &[u8]) -> Result<Option<Timestamp>, Error>;

        /// Like [`Self::txn_outcome`], with any key that the transaction changes, so the caller
        /// knows both before the commit. It bars a commit that has not reached the key, and takes
        /// the right to write that key. At another key, a committed transaction seems rolled back.
        ///
        /// # Errors
        /// [`TxnRefusal::TooOld`] after the retention. No error says anything about the
        /// transaction.
        txns.commit_outcome(start_ts: Timestamp, key: &[u8]) -> Result<Option<Timestamp>, Error>;

        /// Waits for the background tasks that remove the locks of this client's finished
        /// transactions. Call it before the program ends: otherwise the next reader of each key has
        /// to remove the lock. A task that cannot reach its region gives up, and that is no error
        /// here.
        ///
        /// # Errors
        /// [`Refusal::TimedOut`](crate::Refusal::TimedOut) if that takes longer than a call may. No
        /// commit is undone by that.
        txns.finish_cleanups() -> Result<(), Error>;

        /// Reads without writing. A state that is older than the retention is refused.
        txns.snapshot(at: At) -> Result<Snapshot, Error>;

        /// A snapshot that has everything which was committed until `age` ago, and perhaps more. It
        /// may lack later commits, also those of this client.
        ///
        /// Such snapshots share a timestamp for up to `age`, and 10 s at most. That saves the
        /// question to the oracle, and with [`Snapshot::set_from_replicas`] the questions to the
        /// leaders.
        txns.snapshot_within(age: Duration) -> Result<Snapshot, Error>;

        /// Changes keys of one region without a transaction, if all conditions hold. Returns the
        /// timestamp of the commit. The region's leader takes a fresh timestamp for the write, so
        /// it commits above all timestamps that were issued before this call.
        ///
        /// # Errors
        /// [`Error::SeveralRegions`] if the keys are not in one region. Changes of which one is
        /// computed run as a transaction, and may be in any regions.
        txns.atomic_write(changes: Changes) -> Result<Timestamp, Error>;

        /// Changes keys of any regions if all conditions hold, by a transaction that reads nothing.
        /// Returns the timestamp of the commit. It waits `lock_wait` for living transactions'
        /// locks.
        txns.write_all(mutations: &[Mutation], timeout: Duration, lock_wait: Duration)
            -> Result<Timestamp, Error>;

        /// Like [`Self::write_all`], with changes that the store computes.
        txns.edit_all(edits: &[Edit], timeout: Duration, lock_wait: Duration)
            -> Result<Timestamp, Error>;

        /// Deletes the transactional keys of `[start, end)`, and returns how many there were. An
        /// empty `end` is the end of all keys.
        ///
        /// This is not atomic: each page of keys is one transaction. Others may see a part of the
        /// range deleted, and keys that they put behind the present page stay.
        ///
        /// # Errors
        /// After an error, earlier pages stay deleted. The call may be repeated.
        txns.delete_txn_range(start: &[u8], end: &[u8]) -> Result<u64, Error>;

        /// Like [`Self::delete_txn_page`], for a caller of a store.
        #[doc(hidden)]
        txns.delete_txn_page_for(
            caller: Option<Rc<dyn Caller>>, start: &[u8], end: &[u8], timeout: Duration
        ) -> Result<(u64, Option<Vec<u8>>), Error>;

        /// A timestamp that is issued after this call.
        txns.timestamp() -> Result<Timestamp, Error>;

        /// `count` consecutive timestamps that are issued after this call.
        ///
        /// # Errors
        /// At once unless `count` is 1 to 65,536.
        txns.timestamps(count: u32) -> Result<RangeInclusive<Timestamp>, Error>;

        /// Finds out what became of the transaction of a lock, and removes what it has left in the
        /// lock's region if it is over. One that has expired, or is too old, is rolled back.
        txns.resolve(lock: &LockInfo) -> Result<TxnOutcome, Error>;

        /// Rolls a transaction back on the key of one lock, whatever became of it elsewhere. This
        /// is for locks whose primary key is none, and breaks transactions otherwise.
        #[doc(hidden)]
        txns.roll_back_key(lock: &LockInfo) -> Result<(), Error>;

        /// Lets leases have more than 1,024 keys from now on. Returns `false` if a store is too
        /// old.
        #[doc(hidden)]
        txns.ask_for_large_leases() -> Result<bool, Error>;

        /// Lets members be marked as locks from now on. Returns `false` if a store is too old.
        #[doc(hidden)]
        txns.ask_for_lock_marks() -> Result<bool, Error>;

        /// Since when the cluster keeps leases. A client with prefixes sees no records, and always
        /// gets [`Since::NEVER`], unless it reads for a backup.
        #[doc(hidden)]
        txns.leases_since() -> Result<Since, Error>;

        /// How many of these ascending transactional keys are in the region of the first one, as
        /// far as this client knows.
        #[doc(hidden)]
        txns.count_in_first_region(keys: &[&[u8]]) -> Option<usize>;
    }

    /// The snapshot at a timestamp that is issued.
    #[doc(hidden)]
    #[inline]
    pub fn snapshot_at_issued(&self, read_ts: Timestamp) -> Snapshot {
        self.txns().snapshot_at_issued(read_ts)
    }

    /// The versions of a key that are still there, the newest first, `limit` at most.
    pub async fn history(&self, key: &[u8], limit: usize) -> Result<Vec<Version>, Error> {
        self.history_stream(key).take(limit).try_collect().await
    }

    /// All of these versions, as a stream that holds one at a time.
    pub fn history_stream<'a>(
        &'a self,
        key: &'a [u8],
    ) -> LocalBoxStream<'a, Result<Version, Error>> {
        self.txns().history_stream(key)
    }

    /// Like [`Self::edit_all`], for a caller of a store and its user.
    #[doc(hidden)]
    pub fn edit_for(
        &self,
        (caller, user): (Option<Rc<dyn Caller>>, &str),
        edits: &[LeasedEdit],
        timeout: Duration,
        lock_wait: Duration,
    ) -> impl Future<Output = Result<Timestamp, Error>> {
        self.txns().edit_for((caller, user), edits, timeout, lock_wait)
    }

    /// Deletes all transactional keys, as [`Self::delete_txn_range`] does.
    pub async fn delete_txn_all(&self) -> Result<u64, Error> {
        self.delete_txn_range(&[], &[]).await
    }

    /// Deletes the first page of a range, in one transaction. Returns how many keys it had, and
    /// where the range goes on.
    pub async fn delete_txn_page(
        &self,
        start: &[u8],
        end: &[u8],
        timeout: Duration,
    ) -> Result<(u64, Option<Vec<u8>>), Error> {
        self.delete_txn_page_for(None, start, end, timeout).await
    }

    /// Whether the client knows that a timestamp is issued.
    #[doc(hidden)]
    #[inline]
    pub fn knows_as_issued(&self, ts: Timestamp) -> bool {
        self.txns().knows_as_issued(ts)
    }

    /// Lets later commits follow a timestamp that a caller names. Fails, and returns `false`, if
    /// the timestamp may be one of the future.
    #[doc(hidden)]
    #[inline]
    pub fn try_observe(&self, ts: Timestamp) -> bool {
        self.txns().try_observe(ts)
    }

    /// Calls `end` with a timestamp that is issued after this call, or with `None` at the deadline.
    #[doc(hidden)]
    pub fn timestamp_in_batch(
        &self,
        deadline: Instant,
        end: impl FnOnce(Option<Result<Timestamp, Error>>) + 'static,
    ) {
        self.txns().timestamp_in_batch(deadline, end);
    }

    /// Up to `limit` locks of transactions that began before a timestamp, in the order of their
    /// keys.
    pub async fn locks(
        &self,
        started_before: Timestamp,
        limit: usize,
    ) -> Result<Vec<LockInfo>, Error> {
        self.lock_stream(started_before).take(limit).try_collect().await
    }

    /// All of these locks, as a stream that holds one page. The call timeout applies to each page.
    pub fn lock_stream(
        &self,
        started_before: Timestamp,
    ) -> LocalBoxStream<'_, Result<LockInfo, Error>> {
        self.txns().lock_stream(started_before)
    }

    /// Sends a call to the leader of its first key, and removes the locks of transactions that have
    /// ended or expired. The client learns no timestamp from the call, which may be made up.
    ///
    /// # Errors
    /// [`TxnRefusal::Locked`] if a living transaction's lock outlasts the header's `lock_wait`, and
    /// [`Refusal::KeyNotInRegion`](crate::Refusal::KeyNotInRegion) if the keys are in several
    /// regions.
    pub fn relay<C: TxnCommand>(
        &self,
        call: &mut InRegion<C>,
        kind: Relayed,
        deadline: Instant,
    ) -> impl Future<Output = Result<C::Answer, Error>>
    where
        InRegion<C>: Method<TxnKv> + Call<Answer = Result<C::Answer, TxnRefusal>>,
    {
        self.txns().relay(call, kind, deadline)
    }

    /// The draft of a transaction whose timestamp was asked for at `begun`, and is issued.
    #[doc(hidden)]
    #[inline]
    pub fn draft(
        &self,
        (start_ts, begun): (Timestamp, Instant),
        options: TxnOptions,
        deadline: Option<Instant>,
    ) -> Draft {
        self.txns().draft((start_ts, begun), options, deadline)
    }

    /// The transaction that has done the steps of a draft.
    #[doc(hidden)]
    #[inline]
    pub fn transaction_of(&self, draft: Draft) -> Box<Transaction> {
        self.txns().transaction_of(draft)
    }

    /// Whether a draft has to be [admitted](Self::admit_draft) before it reads a key.
    #[doc(hidden)]
    #[inline]
    pub fn must_ask(&self, draft: &Draft, key: &Key) -> bool {
        self.txns().must_ask(draft, key)
    }

    /// Waits until the leader of a key admits a draft. If nobody has seen its timestamp, it
    /// `may_move`, and gets a new one after a long wait.
    #[doc(hidden)]
    pub async fn admit_draft(
        &self,
        draft: &mut Draft,
        key: &Key,
        may_move: bool,
    ) -> Result<(), Error> {
        self.txns().admit_draft(draft, key, may_move).await
    }

    /// Commits a draft in batches. If that fails, `end` gets a transaction to commit instead.
    /// If that [is committing](Transaction::is_committing), nothing may come before its commit.
    #[doc(hidden)]
    pub fn commit_draft(
        &self,
        draft: Draft,
        end: impl FnOnce(Result<Timestamp, Box<Transaction>>) + 'static,
    ) {
        self.txns().commit_draft(draft, end);
    }

    /// Reads keys in batches, once their window has room. `end` gets the read with what was found.
    #[doc(hidden)]
    pub fn read_in_batches(&self, read: Read, end: impl FnOnce(Read, Failures) + 'static) {
        self.txns().read_in_batches(read, end);
    }
}
