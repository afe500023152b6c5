//! A prewrite that meets a lock: the commit resolves it, waits for it, or gives way.

use super::Committer;
use crate::txn::{Transaction, is_alive};
use crate::{Error, LockInfo, Timestamp, TxnRefusal};
use pinion_runtime::compiled_once;
use pinion_txn::Key;
use pinion_txn::lock_queue::PESSIMISTIC_TTL_MS;

impl Transaction {
    /// Waits in the queue of a key that it changes without having read it, if other transactions of
    /// its client do. A commit over several regions would lock its other keys in vain, and give
    /// way.
    #[compiled_once(?Send)]
    pub(super) async fn join_queues(&self) -> Result<(), Error> {
        if self.locking.is_in_use() || self.wait_policy.is_over() || self.writes_one_region() {
            return Ok(());
        }
        let key_queues = &self.snapshot.txns().inner.key_queues;
        let mut keys: Vec<Key> =
            self.writes.borrow().keys().filter(|key| key_queues.has(key)).cloned().collect();
        // The commit locks the other keys in their order.
        keys.truncate(1);
        keys.retain(|key| !self.seen.borrow().may_have(key));
        if keys.is_empty() { Ok(()) } else { self.lock_for_writing(keys).await }
    }

    fn writes_one_region(&self) -> bool {
        let writes = self.writes.borrow();
        let Some((first, last)) = writes.keys().next().zip(writes.keys().next_back()) else {
            return true;
        };
        let entry = self.snapshot.txns().router().cache().find(first.stored());
        entry.is_some_and(|entry| entry.region.contains(last.stored()))
    }
}

impl Committer<'_> {
    pub(super) fn is_own(&self, refusal: &TxnRefusal) -> bool {
        let TxnRefusal::Locked(lock) = refusal else { return false };
        lock.start_ts == self.transaction.start_ts.get()
    }

    /// Whether a prewrite has locked something.
    fn has_locks(&self) -> bool {
        self.min_commit_ts > Timestamp::ZERO
    }

    /// Finds a way past another transaction's lock, or says that there is none.
    pub(super) async fn get_past(&mut self, lock: LockInfo) -> Result<(), TxnRefusal> {
        let has_lost = self.note_race(&lock) && self.may_stop_racing(&lock);
        if has_lost || lock.ttl_ms == PESSIMISTIC_TTL_MS {
            return self.wait_in_queue(lock).await;
        }
        let fate = self.txns.get_past(&lock, None, &mut self.retry).await;
        let is_alive = fate.map(is_alive);
        // Of two that wait for each other's locks, the younger gives way.
        let gives_way = self.has_locks() && lock.start_ts < self.transaction.start_ts.get();
        match is_alive {
            Ok(false) => Ok(()),
            Ok(true) if !gives_way && !self.transaction.wait_policy.is_over() => {
                let waited = self.txns.wait_for(&lock, &mut self.retry).await;
                waited.map_err(|_| TxnRefusal::Locked(lock))
            }
            _ => Err(TxnRefusal::Locked(lock)),
        }
    }

    /// Returns whether another transaction has got the key that this one was waiting for. It could
    /// lose every further race too.
    fn note_race(&mut self, lock: &LockInfo) -> bool {
        let before: Option<Box<LockInfo>> = self.waited_for.replace(Box::new(lock.clone()));
        before.is_some_and(|it| it.key == lock.key && it.start_ts != lock.start_ts)
    }

    /// A commit that nobody runs again must not fail where waiting could succeed.
    fn may_stop_racing(&self, lock: &LockInfo) -> bool {
        self.transaction.has_next_try || self.may_wait_in_queue(&Key::new(&lock.key))
    }

    /// It may not if its own locks may be in the owner's way, or if it has read the key, which the
    /// owner is about to change.
    fn may_wait_in_queue(&self, key: &Key) -> bool {
        !(self.has_locks()
            || self.transaction.locking.is_in_use()
            || self.transaction.seen.borrow().may_have(key)
            || self.transaction.wait_policy.is_over())
    }

    /// Locks a key that others keep changing or checking. Returns `false` if the commit should give
    /// way, and leave that to its next try.
    pub(super) async fn leave_race(&self, key: Key) -> bool {
        match self.may_wait_in_queue(&key) {
            true => self.transaction.lock_for_writing(vec![key]).await.is_ok(),
            false => !self.transaction.has_next_try,
        }
    }

    /// Waits in the queue for the key of a lock, or gives way.
    async fn wait_in_queue(&self, lock: LockInfo) -> Result<(), TxnRefusal> {
        let key = Key::new(&lock.key);
        let gives_way = !self.may_wait_in_queue(&key);
        match gives_way || self.transaction.lock_for_writing(vec![key]).await.is_err() {
            true => Err(TxnRefusal::Locked(lock)),
            false => Ok(()),
        }
    }
}
