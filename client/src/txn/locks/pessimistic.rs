//! Pessimistic locks: waiting in the queues of keys.
//!
//! A lock comes with the key's newest version. If that is later than the snapshot, the snapshot
//! moves forward, provided that nothing which was read has changed. So the transaction still reads
//! one snapshot, and its commit checks for conflicts as any other does. The commit also names when
//! each lock was taken, and fails if the lock has had a later owner that committed.

use super::lock_wait::{LockWait, marker};
use super::renewal::HeldKeys;
use crate::txn::commit::KEYS_AT_ONCE_MAX;
use crate::txn::gateway::LockStep;
use crate::txn::read::{AtLock, Refresh};
use crate::txn::{Transaction, check_size};
use crate::{Error, LockWaitError, Oversized};
use bytes::Bytes;
use futures_util::lock::Mutex;
use pinion_capnp::txn::Found;
use pinion_runtime::compiled_once;
use pinion_security::Rights;
use pinion_txn::command::Newest;
use pinion_txn::deadlock::Deadlock;
use pinion_txn::{Change, Key, Mutation};
use pinion_types::{Refusal, Timestamp, TxnRefusal};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// Bytes of the values that a transaction keeps from its locks. It reads others when it needs them.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// A transaction's pessimistic locks.
#[derive(Default)]
pub(in crate::txn) struct PessimisticLocks {
    is_pessimistic: Cell<bool>,
    /// The rights of the caller for whom a store runs it.
    pub(in crate::txn) rights: RefCell<Option<Rc<Rights>>>,
    /// The keys that the caller has asked for, each with the timestamp that came with its lock.
    pub(in crate::txn) promised: RefCell<BTreeMap<Key, Timestamp>>,
    /// `None` until it asks for a lock.
    state: RefCell<Option<Box<LockState>>>,
    /// A transaction waits for one key at a time.
    one_at_a_time: Mutex<()>,
}

struct LockState {
    /// The locks, or the error with which they and the transaction have ended.
    held: Result<HeldKeys, Error>,
    /// The keys that it has, each with the timestamp of its lock, and its version if that was sent.
    locked: BTreeMap<Key, (Option<Found>, Timestamp)>,
    kept_bytes: usize,
    /// The snapshot must move here. A caller may drop a wait before it has.
    newest_ts: Timestamp,
}

impl PessimisticLocks {
    pub(in crate::txn) fn is_pessimistic(&self) -> bool {
        self.is_pessimistic.get()
    }

    pub(in crate::txn) fn is_in_use(&self) -> bool {
        self.is_pessimistic() || self.state.borrow().is_some()
    }

    /// Fails if a wait for a lock has ended the transaction.
    pub(in crate::txn) fn check(&self) -> Result<(), Error> {
        let state = self.state.borrow();
        state.as_ref().and_then(|state| state.held.as_ref().err().cloned()).map_or(Ok(()), Err)
    }

    /// The versions of keys at `read_ts`, as far as they came with locks. `None` without any locks.
    pub(in crate::txn) fn versions(
        &self,
        keys: &[Key],
        read_ts: Timestamp,
    ) -> Option<Vec<Option<Found>>> {
        let state = self.state.borrow();
        let locked = &state.as_ref()?.locked;
        let version = |key| match locked.get(key)? {
            (Some(found), ts) if *ts == read_ts => Some(found.clone()),
            _ => None,
        };
        Some(keys.iter().map(version).collect())
    }

    /// Notes that a commit has written these keys, which has passed their locks on.
    pub(in crate::txn) fn forget(&self, keys: &[Key]) {
        if let Some(LockState { held: Ok(held), .. }) = self.state.borrow().as_deref() {
            held.keys().borrow_mut().retain(|key| keys.binary_search(key).is_err());
        }
    }

    /// Notes that the transaction is going to ask for keys.
    pub(super) fn ask_for(&self, transaction: &Transaction, keys: &[Key]) {
        let mut state = self.state.borrow_mut();
        let state = state.get_or_insert_with(|| {
            Box::new(LockState {
                held: Ok(HeldKeys::new(transaction)),
                locked: BTreeMap::new(),
                kept_bytes: 0,
                newest_ts: Timestamp::ZERO,
            })
        });
        if let Ok(held) = &state.held {
            held.keys().borrow_mut().extend(keys.iter().cloned());
        }
    }

    pub(super) fn note_locked(&self, keys: &[Key], Newest { read_ts, versions }: Newest) {
        let Some(state) = &mut *self.state.borrow_mut() else { return };
        state.newest_ts = state.newest_ts.max(read_ts);
        let mut versions = versions.into_iter();
        for key in keys {
            let version = versions.next().filter(|(value, _)| {
                state.kept_bytes += value.as_ref().map_or(0, Bytes::len);
                state.kept_bytes <= KEPT_BYTES_MAX
            });
            let found = version.map(|(value, commit_ts)| Found { value, commit_ts });
            state.locked.insert(key.clone(), (found, read_ts));
        }
    }

    /// Forgets the locks of a call that has reached its limit. `newest_ts` is from before the call.
    pub(super) fn note_released(&self, keys: &[Key], newest_ts: Timestamp) {
        let Some(state) = &mut *self.state.borrow_mut() else { return };
        state.newest_ts = newest_ts;
        for key in keys {
            state.locked.remove(key);
        }
    }

    /// Notes that the caller relies on the locks of these keys. It may have waited for them before,
    /// unknown to it: what others have committed since then fails its commit too.
    fn promise(&self, keys: Vec<Key>) {
        let Some(state) = &*self.state.borrow() else { return };
        let since = |key| state.locked.get(&key).map(|(_, since)| (key, *since));
        self.promised.borrow_mut().extend(keys.into_iter().filter_map(since));
    }

    /// The error of a transaction that has locked a changed key, and cannot move its snapshot.
    fn conflict_after(&self, read_ts: Timestamp) -> Error {
        let state = self.state.borrow();
        let later = state.iter().flat_map(|state| &state.locked).filter(|(_, it)| it.1 > read_ts);
        let is_changed = |found: &Found| found.commit_ts > read_ts;
        let changed = later.min_by_key(|(_, (found, _))| !found.as_ref().is_some_and(is_changed));
        Error::Txn(changed.map_or(TxnRefusal::RolledBack, |(key, (found, since))| {
            let commit_ts = found.as_ref().filter(|it| is_changed(it)).map(|it| it.commit_ts);
            let commit_ts = commit_ts.unwrap_or(*since);
            TxnRefusal::Conflict { key: key.caller_key(), start_ts: Timestamp::ZERO, commit_ts }
        }))
    }

    /// Whether `is_so` holds for the keys that it has got.
    fn has(&self, is_so: impl FnOnce(&BTreeMap<Key, (Option<Found>, Timestamp)>) -> bool) -> bool {
        self.state.borrow().as_ref().is_some_and(|state| is_so(&state.locked))
    }

    pub(super) fn has_key(&self, key: &Key) -> bool {
        self.has(|locked| locked.contains_key(key))
    }

    /// Where its snapshot must move. `None` until it has asked for a lock.
    pub(super) fn newest_ts(&self) -> Option<Timestamp> {
        self.state.borrow().as_ref().map(|state| state.newest_ts)
    }

    pub(in crate::txn) fn end(&self, error: &Error) {
        if let Some(state) = &mut *self.state.borrow_mut() {
            state.held = Err(error.clone());
        }
    }
}

impl Transaction {
    /// Whether each get locks its keys like [`Self::lock`], and the commit waits in the queues of
    /// the keys that it writes. Scans lock nothing.
    pub fn set_pessimistic(&self, is_pessimistic: bool) {
        self.locking.is_pessimistic.set(is_pessimistic);
    }

    /// Waits in the queues of keys, and returns their newest values, in their order. Nobody else
    /// changes them between then and the commit, or else the commit fails. The snapshot then has
    /// all that earlier owners have committed. A commit without writes checks no locks.
    ///
    /// # Errors
    /// [`Error::Deadlock`], [`TxnRefusal::Locked`] if the time ends in a queue, and
    /// [`TxnRefusal::RefreshFailed`] if a key that the transaction has read before has changed.
    /// After more reads than it tracks, [`TxnRefusal::Conflict`] if one of these keys has changed.
    /// [`LockWaitError::QueueTooLong`] if the transaction could not finish by its deadline.
    /// Each error ends the transaction and its locks.
    pub fn lock(
        &self,
        keys: &[impl AsRef<[u8]>],
    ) -> impl Future<Output = Result<Vec<Option<Bytes>>, Error>> {
        self.open_steps.track(async move {
            let keys = keys.iter().map(|key| Key::new(key.as_ref())).collect();
            Ok(self.lock_versions(keys).await?.into_iter().map(|found| found.value).collect())
        })
    }

    /// Like [`Self::lock`] for up to 256 keys, but it waits for other transactions for `limit` at
    /// most, which may be zero.
    ///
    /// # Errors
    /// [`LockWaitError::WaitLimit`] if the limit passes. The call has then locked none of its
    /// keys, and the transaction goes on. Otherwise, or if the timeout is shorter, as
    /// [`Self::lock`].
    pub fn lock_within(
        &self,
        keys: &[impl AsRef<[u8]>],
        limit: Duration,
    ) -> impl Future<Output = Result<Vec<Option<Bytes>>, Error>> {
        self.open_steps.track(async move {
            let keys: Vec<Key> = keys.iter().map(|key| Key::new(key.as_ref())).collect();
            Box::pin(self.wait_for_locks_within(keys.clone(), limit)).await?;
            Ok(self.versions(keys).await?.into_iter().map(|found| found.value).collect())
        })
    }

    /// Like [`Self::lock`], with the timestamps of the versions.
    pub async fn lock_versions(&self, keys: Vec<Key>) -> Result<Vec<Found>, Error> {
        Box::pin(self.wait_for_locks(keys.clone())).await?;
        self.versions(keys).await
    }

    /// Like [`Self::lock`], without the values.
    pub async fn wait_for_locks(&self, keys: Vec<Key>) -> Result<(), Error> {
        self.lock_for_caller(keys, LockStep::Asked).await
    }

    /// Like [`Self::lock_within`], without the values.
    #[doc(hidden)]
    pub async fn wait_for_locks_within(
        &self,
        keys: Vec<Key>,
        limit: Duration,
    ) -> Result<(), Error> {
        // A store that runs the transaction can take back the locks of only one call.
        check_size(Oversized::other("the number of keys to lock"), KEYS_AT_ONCE_MAX, keys.len())?;
        self.lock_for_caller(keys, LockStep::Within(limit)).await
    }

    async fn lock_for_caller(&self, keys: Vec<Key>, step: LockStep) -> Result<(), Error> {
        match self.lock_and_move(keys.clone(), step).await {
            Ok(()) => {
                self.locking.promise(keys);
                Ok(())
            }
            Err(limit @ Error::LockWait(LockWaitError::WaitLimit(_))) => Err(limit),
            Err(error) => {
                let error = error.in_transaction();
                self.locking.end(&error);
                // The next try would otherwise ask for these keys out of order again.
                self.footprint.borrow_mut().awaited.extend(keys);
                Err(error)
            }
        }
    }

    /// Like [`Self::wait_for_locks`], for keys that an earlier try has lost to others. The program
    /// has not asked for these locks, so the commit does not check them, and they guard nothing.
    pub async fn lock_for_retry(&self, keys: Vec<Key>) -> Result<(), Error> {
        unasked(self.lock_and_move(keys, LockStep::ForRetry).await)
    }

    /// Whether it has got a pessimistic lock.
    #[doc(hidden)]
    pub fn has_locks(&self) -> bool {
        self.locking.has(|locked| !locked.is_empty())
    }

    /// Bytes that it keeps beyond what the caller has named: the values that came with its locks,
    /// and the keys that it has found in the ranges of an earlier try. The number only grows.
    pub fn kept_bytes(&self) -> usize {
        let values = self.locking.state.borrow().as_ref().map_or(0, |state| state.kept_bytes);
        values.min(KEPT_BYTES_MAX) + self.footprint.borrow().range_key_bytes
    }

    /// Fails if the transaction has no locks, and has read and written a key that another one of
    /// its client waits for. The store would refuse that key, and lock the others in vain.
    pub(in crate::txn) fn give_way_to_waiters(&self) -> Result<(), Error> {
        if self.locking.is_in_use() || self.wait_policy.is_over() {
            return Ok(());
        }
        let (key_queues, writes) = (&self.snapshot.txns().inner.key_queues, self.writes.borrow());
        match self
            .seen
            .borrow()
            .keys()
            .iter()
            .find(|key| key_queues.has(key) && writes.contains_key(*key))
        {
            Some(key) => Err(Error::Txn(TxnRefusal::Locked(marker(key, None)))),
            None => Ok(()),
        }
    }

    /// Adds a check for each key that the caller has locked and not written.
    pub(in crate::txn) fn check_locked_keys(&self) -> Result<(), Error> {
        let check = |key| self.mutate_blindly(Mutation::new(key, Change::Check));
        self.locking.promised.borrow().keys().cloned().try_for_each(check)
    }

    /// Locks keys, and moves the snapshot to where it has their newest versions.
    #[compiled_once(?Send)]
    async fn lock_and_move(&self, keys: Vec<Key>, step: LockStep) -> Result<(), Error> {
        let _guard = self.locking.one_at_a_time.lock().await;
        if let Some(server_txn) = &self.snapshot.server_txn {
            return self.lock_at_gateway(server_txn, keys, step).await;
        }
        if self.must_enter() {
            self.enter(keys.iter().min(), matches!(step, LockStep::Asked)).await?;
        }
        let mut waiting = LockWait::new(self, false);
        let locked = match step {
            LockStep::Within(limit) => Box::pin(waiting.lock_within(keys, limit)).await,
            LockStep::Asked | LockStep::ForRetry => waiting.lock(keys).await,
        };
        // The keys that it has got are of use without the others.
        as_far_as_possible(locked.clone())?;
        let (from_ts, to_ts) = (self.read_ts(), waiting.read_ts);
        let mut validated = 0;
        // Reads that end meanwhile are of the old snapshot.
        while to_ts > from_ts && self.seen.borrow().count() > validated {
            validated = self.seen.borrow().count();
            let seen = self.seen.borrow().exact().cloned();
            let seen = seen.ok_or_else(|| self.locking.conflict_after(from_ts))?;
            let refresh = Refresh::new(self, from_ts..to_ts, AtLock::Pass);
            refresh.run(seen, &mut waiting.retry).await?.map_err(Error::from_txn)?;
        }
        self.snapshot.read_ts.set(to_ts);
        self.snapshot.txns().inner.clocks.observe(to_ts);
        locked
    }

    /// Waits in the queues of keys that the transaction is about to write.
    #[compiled_once(?Send)]
    pub(in crate::txn) async fn lock_for_writing(&self, keys: Vec<Key>) -> Result<(), Error> {
        unasked(LockWait::new(self, true).lock(keys).await)
    }
}

/// The outcome of locks that the caller has not asked for. Its program may not know deadlocks.
pub(in crate::txn) fn unasked(locked: Result<(), Error>) -> Result<(), Error> {
    as_far_as_possible(locked).map_err(|error| match error {
        Error::Deadlock(Deadlock { key, cycle }) => {
            Error::Txn(TxnRefusal::Locked(marker(&Key::new(&key), cycle.get(1).copied())))
        }
        other => other.in_transaction(),
    })
}

/// Goes on without locks that a store has no memory for.
fn as_far_as_possible(locked: Result<(), Error>) -> Result<(), Error> {
    match locked {
        Err(Error::Txn(TxnRefusal::TooLarge { .. }) | Error::Refused(Refusal::TooLarge { .. })) => {
            Ok(())
        }
        locked => locked,
    }
}
