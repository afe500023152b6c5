//! The lease keeper's tries, which name what is in their way instead of waiting for it.

use super::{LeaseClient, deletion};
use crate::call::Retry;
use crate::txn::{LOOKUPS_MAX, Transaction, TxnOptions, TxnOutcome, WaitPolicy, key_of};
use crate::{Error, LeaseId, LockInfo, Timestamp, TxnRefusal};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pinion_capnp::txn::ScanLocks;
use pinion_runtime::{compiled_once, now};
use pinion_txn::Key;
use pinion_txn::lease::backlog::{Attempt, AttemptClass, Cursor, Obstacle};
use std::cell::Cell;
use std::time::Duration;

/// How long a try waits for an answer, outside of the slow class and in it.
const ANSWER_MAX: Duration = Duration::from_millis(500);
const SLOW_ANSWER_MAX: Duration = Duration::from_secs(5);

impl LeaseClient {
    /// The lock that a commit has on a key.
    #[compiled_once(?Send)]
    pub(crate) async fn prewritten_lock(
        &self,
        key: &[u8],
        timeout: Duration,
    ) -> Result<Option<LockInfo>, Error> {
        let (start, end) = (key.to_vec(), [key, &[0]].concat());
        let scan = ScanLocks { start, end, started_before: Timestamp::MAX, limit: 1 };
        let page =
            self.txns().txn_at(Key::new(key).stored(), &mut Retry::new(timeout), &scan).await?;
        Ok(page.map_err(Error::from_txn)?.locks.pop())
    }

    /// Fails if a key's region does not answer, or a commit under way has the key. It spends no
    /// time on an obstacle that `is_known`.
    pub(crate) async fn check_way(
        &self,
        key: &[u8],
        attempt: Attempt,
        is_known: &dyn Fn(Obstacle) -> bool,
    ) -> Result<(), Obstacle> {
        let unless_known = |obstacle| if is_known(obstacle) { Err(obstacle) } else { Ok(obstacle) };
        let entry = self.answer(attempt, self.router().locate(Key::new(key).stored())).await;
        let entry = entry.ok_or(Obstacle::Other(attempt.id))?;
        let region = unless_known(Obstacle::Region(entry.region.id))?;
        let lock = self.answer(attempt, self.prewritten_lock(key, SLOW_ANSWER_MAX)).await;
        let Some(lock) = lock.ok_or(region)? else { return Ok(()) };
        let owner = unless_known(Obstacle::Lock(lock.start_ts))?;
        let outcome = unless_known(Obstacle::Outcome(lock.start_ts))?;
        match self.answer(attempt, self.txns().resolve(&lock)).await {
            None => Err(outcome),
            Some(TxnOutcome::Alive) if attempt.class != AttemptClass::Queued => Err(owner),
            Some(_) => Ok(()),
        }
    }

    /// Deletes keys and remaining records of a lease that has ended, in one transaction. Only a try
    /// in [`AttemptClass::Queued`] waits for locks. If members are left, it returns the `cursor`
    /// for the next try.
    pub(crate) async fn try_delete_lease_keys(
        &self,
        attempt: Attempt,
        cursor: &Cursor,
        is_known: &dyn Fn(Obstacle) -> bool,
    ) -> Result<Option<Cursor>, Obstacle> {
        let (id, timeout, met) = (attempt.id, self.calls().timeout(), Cell::new(None));
        let work = async |transaction: &Transaction| {
            let step = self.answer(attempt, deletion::begin(transaction, id, cursor)).await;
            let step = step.ok_or(Error::timed_out(timeout))?;
            // Large leases are too few to need their obstacles named, and that takes a call a key.
            let named = if step.is_last { &step.page.records[..] } else { &[] };
            let keys = named.iter().filter_map(key_of);
            let checks = keys.map(|key| self.check_way(key, attempt, is_known));
            let checks = stream::iter(checks).buffer_unordered(LOOKUPS_MAX);
            if let Err(obstacle) = checks.try_collect::<()>().await {
                met.set(Some(obstacle));
                return Err(Error::timed_out(timeout));
            }
            deletion::finish(transaction, id, step).await
        };
        let options = TxnOptions { timeout, ..TxnOptions::default() };
        let (options, wait_policy) = match attempt.class {
            AttemptClass::Queued => (options, WaitPolicy::default()),
            _ => (
                TxnOptions { tries_max: 1, lock_wait: Duration::ZERO, ..options },
                WaitPolicy::until(now(), None),
            ),
        };
        let deleted =
            self.txns().with_lease_records().run_until_committed(options, wait_policy, work).await;
        let deleted = deleted.map(|(cursor, _)| cursor);
        deleted.map_err(|error| met.get().unwrap_or_else(|| obstacle_of(&error, id)))
    }

    async fn answer<T, E>(
        &self,
        attempt: Attempt,
        call: impl Future<Output = Result<T, E>>,
    ) -> Option<T> {
        let wait = if attempt.class == AttemptClass::Slow { SLOW_ANSWER_MAX } else { ANSWER_MAX };
        self.router().timer().until(now() + wait, call).await?.ok()
    }
}

fn obstacle_of(error: &Error, id: LeaseId) -> Obstacle {
    log::debug!("the keys of lease {id} are not deleted yet: {error}");
    match error {
        Error::Txn(TxnRefusal::Locked(lock)) => Obstacle::Lock(lock.start_ts),
        error if error.is_retryable() => Obstacle::Conflict(id),
        _ => Obstacle::Other(id),
    }
}
