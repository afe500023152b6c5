//! Checks of the invariants of pessimistic locks.

use super::LockQueues;

impl LockQueues {
    /// Panics if the locks break an invariant.
    #[inline]
    pub fn check_invariants(&self) {
        let table = self.0.borrow();
        let mut positions: usize = 0;
        for (key, lock) in &table.locks {
            let queue = lock.queue.as_deref();
            assert_eq!(
                lock.owner.is_some(),
                queue.is_none_or(|queue| queue.admitted.is_empty()),
                "a key has either an owner or admitted writers"
            );
            let waiters = queue.into_iter().flat_map(|it| it.holders.iter().chain(&it.waiting));
            for start_ts in lock.owner.iter().chain(waiters) {
                let claimant = table.claimants.get(start_ts);
                assert!(
                    claimant.is_some_and(|claimant| claimant.keys.contains(key)),
                    "a transaction knows each key that it owns or waits for"
                );
                positions += 1;
            }
        }
        let claimants = || table.claimants.values();
        let refused = claimants().flat_map(|claimant| &claimant.wanted).filter(|it| it.is_refused);
        assert_eq!(
            claimants().map(|claimant| claimant.keys.iter().count()).sum::<usize>(),
            positions + refused.count(),
            "a transaction has one position in the queue of each key, unless it was passed over"
        );
        for claimant in claimants() {
            assert!(!claimant.keys.is_empty(), "a transaction without keys is forgotten");
            assert_eq!(
                claimant.keys.iter().map(Self::bytes_of_key).sum::<usize>(),
                claimant.bytes,
                "a transaction counts the bytes of its keys"
            );
        }
        assert!(
            claimants().map(|claimant| claimant.bytes).sum::<usize>() <= table.total_bytes.get(),
            "the core counts the bytes of all pessimistic locks"
        );
    }
}
