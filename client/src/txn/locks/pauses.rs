//! The pauses of keys whose queues have refused a transaction.
//!
//! A refusal costs the key's leader nearly as much as a commit does, and delays the owner's steps.
//! So during a pause the client only replaces its waiters for that key, and fails the others before
//! they have sent anything.

use crate::txn::Transaction;
use crate::{Error, LockWaitError};
use pinion_runtime::{Instant, now, random_u64, sleep};
use pinion_txn::Key;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

/// A pause lasts for half to all of the refused transaction's timeout, or of this time if that is
/// shorter. It varies, or all clients would come back together.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// A refused transaction fails after this part of its time left, up to the maximum. A program that
/// begins the next one at once would otherwise spin.
const FAILS_AFTER_PART: u32 = 16;
const FAILS_AFTER_MAX: Duration = Duration::from_millis(100);
/// Keys with a pause at most.
const KEYS_MAX: usize = 1024;

#[derive(Default)]
pub(in crate::txn) struct KeyPauses(RefCell<BTreeMap<Key, KeyPause>>);

struct KeyPause {
    ends: Instant,
    /// The client's waiters for the key that the queue has taken.
    waiters_max: usize,
    /// That of the refused transaction. The queue may take one that has far more time.
    timeout: Duration,
}

impl Transaction {
    /// Notes that the queue of a key has refused this transaction, which still counts as a waiter.
    pub(super) fn begin_pause_of(&self, key: &Key) {
        let txns = self.txns();
        // A gateway's callers pause by themselves.
        if !txns.defers_snapshots() {
            return;
        }
        let mut pauses = txns.inner.key_pauses.0.borrow_mut();
        let now = now();
        if pauses.len() >= KEYS_MAX {
            pauses.retain(|_, pause| now < pause.ends);
        }
        let timeout = self.options.timeout;
        let half = timeout.min(PAUSE_MAX) / 2;
        let ends = now + half + half * u32::try_from(random_u64() % 100).unwrap_or_default() / 100;
        txns.calls.note_pause(ends);
        let waiters_max = txns.inner.key_queues.waiters(key).saturating_sub(1);
        if pauses.len() < KEYS_MAX {
            pauses.insert(key.clone(), KeyPause { ends, waiters_max, timeout });
        }
    }

    /// Fails if a pause holds back a transaction whose first step locks this key.
    pub(in crate::txn) async fn follow_pause_of(&self, key: &Key) -> Result<(), Error> {
        let inner = &self.txns().inner;
        let is_held = inner.key_pauses.0.borrow().get(key).is_some_and(|pause| {
            now() < pause.ends
                && self.options.timeout <= 2 * pause.timeout
                && inner.key_queues.waiters(key) >= pause.waiters_max
        });
        match is_held && self.snapshot.deadline.is_some() {
            true => Err(self.fail_at_queue(key).await),
            false => Ok(()),
        }
    }

    /// Ends the transaction, because the queue of a key is too long.
    pub(super) async fn fail_at_queue(&self, key: &Key) -> Error {
        let error = Error::LockWait(LockWaitError::QueueTooLong(key.caller_key()));
        // Its other locks end before the wait.
        self.locking.ask_for(self, &[]);
        self.locking.end(&error);
        let left = self.snapshot.retry().deadline.since(now());
        sleep((left / FAILS_AFTER_PART).min(FAILS_AFTER_MAX)).await;
        error
    }
}
