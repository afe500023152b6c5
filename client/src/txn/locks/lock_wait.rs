//! One wait for pessimistic locks: in the client's queue, and then in the leader's.

use super::deadlock_report::ReportedWait;
use super::key_queues::KeyWaiter;
use super::renewal;
use crate::call::Retry;
use crate::routing::{Failure, Pause};
use crate::txn::commit::KEYS_AT_ONCE_MAX;
use crate::txn::{Transaction, is_alive};
use crate::{ClientError, Error, LockWaitError};
use pinion_capnp::txn::LockOutcome;
use pinion_runtime::{Instant, SemaphorePermit, compiled_once, now, sleep};
use pinion_txn::Key;
use pinion_txn::command::LockKeys;
use pinion_txn::deadlock::{Deadlock, Wait};
use pinion_txn::lock_queue::PESSIMISTIC_TTL_MS;
use pinion_types::{LockInfo, Refusal, Timestamp, TxnRefusal};
use std::pin::pin;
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

/// One wait for keys.
pub(super) struct LockWait<'a> {
    transaction: &'a Transaction,
    pub(super) retry: Retry,
    pub(super) read_ts: Timestamp,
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

impl<'a> LockWait<'a> {
    pub(super) fn new(transaction: &'a Transaction, keys_only: bool) -> Self {
        let newest_ts = transaction.locking.newest_ts();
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
    pub(super) async fn lock_within(
        &mut self,
        mut keys: Vec<Key>,
        limit: Duration,
    ) -> Result<(), Error> {
        let Transaction { locking, snapshot, start_ts, .. } = self.transaction;
        let newest_ts = self.read_ts;
        self.limit = (limit < self.retry.time()).then(|| self.begun + limit);
        keys.retain(|key| !locking.has_key(key));
        let locked = self.lock(keys.clone()).await;
        if let Err(Error::LockWait(LockWaitError::WaitLimit(_))) = locked {
            self.reported = ReportedWait::default();
            self.waiter = None;
            locking.note_released(&keys, newest_ts);
            renewal::release(snapshot.txns(), start_ts.get(), keys).await;
        }
        locked
    }

    /// Locks the keys that the transaction does not have, in their order.
    #[compiled_once(?Send)]
    pub(super) async fn lock(&mut self, mut keys: Vec<Key>) -> Result<(), Error> {
        let Transaction { locking, snapshot, start_ts, .. } = self.transaction;
        let txns = snapshot.txns();
        locking.check()?;
        keys.retain(|key| !locking.has_key(key));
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
            let mut request = LockKeys::new(start_ts.get(), self.read_ts, part.to_vec());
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
        let Some(key) = key.filter(|_| locking.newest_ts().is_none()) else { return Ok(None) };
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
        self.transaction.begin_pause_of(key);
        self.transaction.fail_at_queue(key).await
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
        let first_ts = footprint.borrow().first_ts().unwrap_or(start_ts.get());
        let wait = Wait { start_ts: start_ts.get(), owner_ts, first_ts };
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
        if lock.start_ts < self.transaction.start_ts.get() && since.elapsed() > BEHIND_OLDER_MAX {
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
pub(super) fn marker(key: &Key, owner: Option<Timestamp>) -> LockInfo {
    let (key, start_ts) = (key.caller_key(), owner.unwrap_or_default());
    let (ttl_ms, min_commit_ts) = (PESSIMISTIC_TTL_MS, start_ts.next());
    LockInfo { primary: key.clone(), key, start_ts, ttl_ms, min_commit_ts, is_async: false }
}
