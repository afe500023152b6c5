//! Transactions of a load. A one-phase commit logs each value once, and the other paths twice.
//! Unlike an atomic write, it may be sent again when its answer is lost.

use crate::cluster::Cluster;
use crate::txn::Transaction;
use pinion_txn::Key;

impl Transaction {
    /// Whether keys of one region commit in one phase, however many they are. If a store does not
    /// take so much at once, the commit fails with `TooLarge`, and nothing is written.
    #[doc(hidden)]
    pub fn set_bulk(&self, is_bulk: bool) {
        self.is_bulk.set(is_bulk);
    }
}

impl Cluster {
    /// How many of these ascending transactional keys are in the region of the first one, as far
    /// as this client knows.
    #[doc(hidden)]
    pub async fn count_in_first_region(&self, keys: &[&[u8]]) -> Option<usize> {
        let first = Key::new(keys.first().filter(|_| !self.is_confined())?);
        let entry = self.locate(first.stored()).await.ok()?;
        Some(keys.partition_point(|key| entry.region.contains(Key::new(key).stored())))
    }
}
