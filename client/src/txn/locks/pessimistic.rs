//! Pessimistic locks: waiting in the queues of keys.
//!
//! A lock comes with the key's newest version. If that is later than the snapshot, the snapshot
//! moves forward, provided that nothing which was read has changed. So the transaction still reads
//! one snapshot, and its commit checks for conflicts as any other does. The commit also names when
//! each lock was taken, and fails if the lock has had a later owner that committed.

use super::deadlock_report::ReportedWait;
use super::key_queues::KeyWaiter;
use super::renewal::{self, HeldKeys};
use crate::call::Retry;
use crate::routing::{Failure, Pause};
use crate::txn::commit::KEYS_AT_ONCE_MAX;
use crate::txn::gateway::LockStep;
use crate::txn::read::{AtLock, Refresh};
use crate::txn::{Transaction, check_size, is_alive};
use crate::{ClientError, Error, LockWaitError, Oversized};
use bytes::Bytes;
use futures_util::lock::Mutex;
use pinion_capnp::txn::{Found, LockOutcome};
use pinion_runtime::{Instant, SemaphorePermit, compiled_once, now, sleep};
use pinion_security::Rights;
use pinion_txn::command::{LockKeys, Newest};
use pinion_txn::deadlock::{Deadlock, Wait};
use pinion_txn::lock_queue::PESSIMISTIC_TTL_MS;
use pinion_txn::{Change, Key, Mutation};
use pinion_types::{LockInfo, Refusal, Timestamp, TxnRefusal};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// How long a call waits in a queue for a transaction that has no locks, and so is in no deadlock.
const WAIT_ALONE: Duration = Duration::from_millis(500);
/// How long the first call of another one waits at most, and later ones. It reports to the deadlock
/// detector between calls. The store answers sooner when an early report is due.
const REPORT_AFTER: Duration = Duration::from_millis(20);
const REPORT_EVERY: Duration = Duration::from_millis(100);
/// How long a transaction waits for the prewritten lock of an older one. It then gives way, in
/// case the two are in a deadlock that the detector does not see.
const BEHIND_OLDER_MAX: Duration = Duration::from_secs(1);
/// A transaction that a queue has refused fails after this part of its time left, up to the
/// maximum. A program that begins the next one at once would otherwise flood the key's leader.
const REFUSAL_PAUSE_DIVISOR: u32 = 16;
const REFUSAL_PAUSE_MAX: Duration = Duration::from_millis(100);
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

/// One wait for keys.
struct LockWait<'a> {
    transaction: &'a Transaction,
    retry: Retry,
    read_ts: Timestamp,
    keys_only: bool,
    /// How long the next call waits if the transaction may be in a deadlock.
    wait: Duration,
    /// When it first reported its wait for the present keys.
    first_report: Option<Instant>,
    /// The transaction whose prewritten lock is in the way, and since when.
    behind: Option<(Timestamp, Instant)>,
    /// The lock that the last answer has named.
    in_the_way: Option<LockInfo>,
    reported: ReportedWait,
    begun: Instant,
    /// Its entry among the client's waiters for its first key, until it has that.
    waiter: Option<KeyWaiter<'a>>,
    /// When the caller's limit for the wait passes.
    limit: Option<Instant>,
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
            held.keys.borrow_mut().retain(|key| keys.binary_search(key).is_err());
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
            held.keys.borrow_mut().extend(keys.iter().cloned());
        }
    }

    fn note_locked(&self, keys: &[Key], Newest { read_ts, versions }: Newest) {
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
    fn note_released(&self, keys: &[Key], newest_ts: Timestamp) {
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

impl<'a> LockWait<'a> {
    fn new(transaction: &'a Transaction, keys_only: bool) -> Self {
        let newest_ts = transaction.locking.state.borrow().as_ref().map(|state| state.newest_ts);
        let read_ts = transaction.read_ts().max(newest_ts.unwrap_or_default());
        let retry = transaction.snapshot.retry();
        // Others may soon wait for its locks.
        transaction.snapshot.has_begun.set(true);
        Self {
            transaction,
            retry,
            read_ts,
            keys_only,
            wait: REPORT_AFTER,
            first_report: None,
            behind: None,
            in_the_way: None,
            reported: ReportedWait::default(),
            begun: now(),
            waiter: None,
            limit: None,
        }
    }

    /// Like [`Self::lock`], but after `limit` it gives up the keys that it has got or waits for.
    async fn lock_within(&mut self, mut keys: Vec<Key>, limit: Duration) -> Result<(), Error> {
        let Transaction { locking, snapshot, start_ts, .. } = self.transaction;
        let newest_ts = self.read_ts;
        self.limit = (limit < self.retry.time()).then(|| self.begun + limit);
        keys.retain(|key| !locking.has(|locked| locked.contains_key(key)));
        let locked = self.lock(keys.clone()).await;
        if let Err(Error::LockWait(LockWaitError::WaitLimit(_))) = locked {
            self.reported = ReportedWait::default();
            self.waiter = None;
            locking.note_released(&keys, newest_ts);
            renewal::release(snapshot.txns(), *start_ts, keys).await;
        }
        locked
    }

    /// Locks the keys that the transaction does not have, in their order.
    #[compiled_once(?Send)]
    async fn lock(&mut self, mut keys: Vec<Key>) -> Result<(), Error> {
        let Transaction { locking, snapshot, start_ts, .. } = self.transaction;
        let txns = snapshot.txns();
        locking.check()?;
        keys.retain(|key| !locking.has(|locked| locked.contains_key(key)));
        keys.sort_unstable();
        keys.dedup();
        let (mut rest, mut at_once) = (keys.as_slice(), KEYS_AT_ONCE_MAX);
        let mut permit = self.enter_queue(keys.first()).await?;
        while let Some(first) = rest.first() {
            locking.ask_for(self.transaction, &[]);
            let entry = match txns.router().locate(first.stored()).await {
                Ok(entry) => entry,
                Err(failure) => {
                    self.retry.after(failure).await?;
                    continue;
                }
            };
            let is_here = |key: &&Key| entry.region.contains(key.stored());
            let part = &rest[..rest.iter().take(at_once).take_while(is_here).count()];
            locking.ask_for(self.transaction, part);
            let _waits = txns.inner.key_queues.enter(first);
            let has_locks = self.transaction.has_locks();
            let wait = if has_locks || part.len() > 1 { self.wait } else { WAIT_ALONE };
            let wait = self.shorten(wait);
            let mut request = LockKeys::new(*start_ts, self.read_ts, part.to_vec());
            request.keys_only = self.keys_only;
            (request.has_locks, request.report_after_ms) = (has_locks, self.report_after_ms());
            request.time_left_ms = self.time_left_ms();
            let early = wait.min(Duration::from_millis(request.report_after_ms.into()));
            let (header, sent) = (txns.txn_header(&entry, &self.retry, wait), now());
            match txns.try_txn(&entry, &self.retry, header, request).await {
                Ok(Ok(LockOutcome::Locked(newest))) => {
                    (self.in_the_way, self.first_report) = (None, None);
                    self.reported.forget();
                    if let Some((waiter, _)) = self.waiter.take().zip(permit.take()) {
                        waiter.arrive();
                    }
                    self.read_ts = self.read_ts.max(newest.read_ts);
                    locking.note_locked(part, newest);
                    (rest, self.wait) = (&rest[part.len()..], REPORT_AFTER);
                }
                Ok(Ok(LockOutcome::Refused(key))) => return Err(self.refused(&key).await),
                Ok(Ok(LockOutcome::Waiting(key, _))) if self.is_over_limit() => {
                    return Err(wait_limit(key.caller_key()));
                }
                Ok(Ok(LockOutcome::Waiting(key, owner))) => {
                    if let Some(owner) = owner.filter(|_| has_locks || key != *first) {
                        self.report(&key, owner).await?;
                    }
                    // A busy store lets nobody wait.
                    let wait = if has_locks || key != *first { early } else { wait };
                    self.go_on(marker(&key, owner), sent.elapsed() < wait / 2).await?;
                }
                Ok(Err(TxnRefusal::Locked(lock))) => {
                    self.get_past(lock, sent.elapsed() < wait / 2).await?;
                }
                Ok(Err(refusal)) => return Err(Error::from_txn(refusal)),
                Err(Failure::Final(Error::Refused(Refusal::TooLarge { .. }))) if part.len() > 1 => {
                    at_once = part.len() / 2;
                }
                Err(failure) => self.pause_after(failure).await?,
            }
        }
        Ok(())
    }

    /// Waits behind the client's other waiters for a key. A transaction that may have locks does
    /// not, because the deadlock detector must hear of its wait.
    async fn enter_queue(&mut self, key: Option<&Key>) -> Result<Option<SemaphorePermit>, Error> {
        let Transaction { locking, snapshot, wait_policy, .. } = self.transaction;
        let Some(key) = key.filter(|_| locking.state.borrow().is_none()) else { return Ok(None) };
        locking.ask_for(self.transaction, &[]);
        let txns = snapshot.txns();
        self.waiter = Some(txns.inner.key_queues.enter(key));
        let waiter = self.waiter.as_ref().expect("it was just set");
        let (mut permit, mut look) = (pin!(waiter.acquire(snapshot.deadline)), now());
        loop {
            match txns.router().timer().until(look, permit.as_mut()).await {
                Some(Some(permit)) => return Ok(Some(permit)),
                Some(None) => return Err(self.refused(key).await),
                None if self.is_over_limit() => return Err(wait_limit(key.caller_key())),
                None => {}
            }
            if !wait_policy.lasts(self.begun, waiter.moved())? || now() >= self.retry.deadline {
                return Err(Error::Txn(TxnRefusal::Locked(marker(key, None))));
            }
            look = self.retry.deadline.min(now() + wait_policy.shorten(WAIT_ALONE));
            look = self.limit.map_or(look, |limit| limit.min(look));
        }
    }

    /// How long the next call may wait at the store.
    fn shorten(&self, wait: Duration) -> Duration {
        // The store's answer names the lock, and must come before the deadline.
        let half_left = self.retry.deadline.since(now()) / 2;
        let wait = self.transaction.wait_policy.shorten(wait).min(half_left);
        self.limit.map_or(wait, |limit| wait.min(limit.since(now())))
    }

    fn is_over_limit(&self) -> bool {
        self.limit.is_some_and(|limit| now() >= limit)
    }

    /// The time until the transaction's deadline, or 0 if each of its calls has its own time.
    fn time_left_ms(&self) -> u32 {
        self.transaction.snapshot.deadline.map_or(0, |deadline| {
            u32::try_from(deadline.since(now()).as_millis()).unwrap_or(u32::MAX).max(1)
        })
    }

    /// The error of a wait that the queue of a key has refused.
    #[compiled_once(?Send)]
    async fn refused(&self, key: &Key) -> Error {
        if self.limit.is_some() {
            return wait_limit(key.caller_key());
        }
        let error = Error::LockWait(LockWaitError::QueueTooLong(key.caller_key()));
        // Its other locks end before the pause.
        self.transaction.locking.end(&error);
        let left = self.retry.deadline.since(now());
        sleep((left / REFUSAL_PAUSE_DIVISOR).min(REFUSAL_PAUSE_MAX)).await;
        error
    }

    /// The time until the next report. As a quarter of the wait so far, it lets a deadlock add
    /// little to any wait, and a long wait needs few reports.
    fn report_after_ms(&self) -> u16 {
        let waited = self.first_report.map_or(Duration::ZERO, Instant::elapsed);
        u16::try_from(waited.as_millis() / 4).unwrap_or(u16::MAX).max(1)
    }

    /// Asks the deadlock detector whether the transaction must give way. Without an answer it waits
    /// on.
    async fn report(&mut self, key: &Key, owner_ts: Timestamp) -> Result<(), Error> {
        let Transaction { snapshot, start_ts, footprint, .. } = self.transaction;
        let first_ts = footprint.borrow().first_ts().unwrap_or(*start_ts);
        let wait = Wait { start_ts: *start_ts, owner_ts, first_ts };
        self.first_report.get_or_insert_with(now);
        match self.reported.report(snapshot.txns(), wait).await {
            Some(cycle) => Err(Error::Deadlock(Deadlock { key: key.caller_key(), cycle })),
            None => Ok(()),
        }
    }

    /// Finds a way past the prewritten lock of a key that the transaction waits for at the head of
    /// the queue.
    async fn get_past(&mut self, lock: LockInfo, pauses: bool) -> Result<(), Error> {
        let txns = self.transaction.snapshot.txns();
        if !is_alive(txns.get_past(&lock, None, &mut self.retry).await?) {
            return Ok(());
        }
        if self.is_over_limit() {
            return Err(wait_limit(lock.key));
        }
        self.behind.take_if(|(start_ts, _)| *start_ts != lock.start_ts);
        let (_, since) = self.behind.get_or_insert((lock.start_ts, now()));
        if lock.start_ts < self.transaction.start_ts && since.elapsed() > BEHIND_OLDER_MAX {
            return Err(Error::Txn(TxnRefusal::Locked(lock)));
        }
        self.go_on(lock, pauses).await
    }

    /// Fails if the transaction may not wait any longer for a lock.
    async fn go_on(&mut self, lock: LockInfo, pauses: bool) -> Result<(), Error> {
        self.wait = REPORT_EVERY.min(2 * self.wait);
        let moved = self.waiter.as_ref().map_or(self.begun, KeyWaiter::moved);
        if !self.transaction.wait_policy.lasts(self.begun, moved)? {
            return Err(Error::Txn(TxnRefusal::Locked(lock)));
        }
        if let Some(limit) = self.limit {
            // A growing pause could outlast the limit.
            if pauses {
                sleep(self.wait.min(limit.since(now()))).await;
            }
        } else if pauses || now() + self.wait >= self.retry.deadline {
            let why = ClientError::Refused(Refusal::invalid(lock.to_string()));
            if self.retry.after(Failure::Again(why, Pause::Growing)).await.is_err() {
                return Err(Error::Txn(TxnRefusal::Locked(lock)));
            }
        }
        self.in_the_way = Some(lock);
        Ok(())
    }

    /// Waits until the next call is due. If the lock has left a call too little time, the error
    /// names the lock.
    async fn pause_after(&mut self, failure: Failure) -> Result<(), Error> {
        let lock = self.in_the_way.take().filter(|_| self.retry.had_little_time());
        let cause = lock.map(|lock| Error::Txn(TxnRefusal::Locked(lock)));
        self.retry.after(failure).await.map_err(|error| error.unless_late_for(cause))
    }
}

fn wait_limit(key: Vec<u8>) -> Error {
    Error::LockWait(LockWaitError::WaitLimit(key))
}

/// A pessimistic lock, as a store describes it.
fn marker(key: &Key, owner: Option<Timestamp>) -> LockInfo {
    let (key, start_ts) = (key.caller_key(), owner.unwrap_or_default());
    let (ttl_ms, min_commit_ts) = (PESSIMISTIC_TTL_MS, start_ts.next());
    LockInfo { primary: key.clone(), key, start_ts, ttl_ms, min_commit_ts, is_async: false }
}
