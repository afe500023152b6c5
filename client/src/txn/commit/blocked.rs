//! A prewrite that meets a lock: the commit resolves it, waits for it, or gives way.

use super::Committing;
use crate::txn::is_alive;
use pinion_txn::Key;
use pinion_txn::lock_queue::PESSIMISTIC_TTL_MS;
use pinion_types::{LockInfo, Timestamp, TxnRefusal};

impl Committing<'_> {
    pub(super) fn is_own(&self, refusal: &TxnRefusal) -> bool {
        let TxnRefusal::Locked(lock) = refusal else { return false };
        lock.start_ts == self.transaction.start_ts
    }

    /// Whether a prewrite has locked something.
    fn has_locks(&self) -> bool {
        self.min_commit_ts > Timestamp::ZERO
    }

    /// Finds a way past another transaction's lock, or says that there is none.
    pub(super) async fn get_past(&mut self, lock: LockInfo) -> Result<(), TxnRefusal> {
        if lock.ttl_ms == PESSIMISTIC_TTL_MS {
            return self.get_in_line(lock).await;
        }
        let fate = self.cluster.get_past(&lock, None, &mut self.retry).await;
        let is_alive = fate.map(is_alive);
        // Of two that wait for each other's locks, the younger gives way.
        let gives_way = self.has_locks() && lock.start_ts < self.transaction.start_ts;
        match is_alive {
            Ok(false) => Ok(()),
            Ok(true) if !gives_way && !self.transaction.patience.is_over() => {
                let waited = self.cluster.wait_for(&lock, &mut self.retry).await;
                waited.map_err(|_| TxnRefusal::Locked(lock))
            }
            _ => Err(TxnRefusal::Locked(lock)),
        }
    }

    /// Waits in line behind a pessimistic lock. It gives way if its own locks may be in the owner's
    /// way, or if it has read the key, which the owner is about to change.
    async fn get_in_line(&self, lock: LockInfo) -> Result<(), TxnRefusal> {
        let key = Key::new(&lock.key);
        let gives_way = self.has_locks()
            || self.transaction.locking.is_in_use()
            || self.transaction.seen.borrow().keys.contains(&key)
            || self.transaction.patience.is_over();
        match gives_way || self.transaction.lock_for_writing(vec![key]).await.is_err() {
            true => Err(TxnRefusal::Locked(lock)),
            false => Ok(()),
        }
    }
}
