//! Prefetches the keys of transactional gets and commits that arrive together.
//!
//! A lookup in a large memtable misses the processor's cache twice, one miss after the other. So a
//! connection first announces all such calls that it has received, and the first of them to run
//! prefetches for all. This only affects speed.

use crate::frontend::Frontend;
use pinion_capnp_server::PointQueue;
use pinion_engine::tree::{Get, touch_gets};
use pinion_txn::Key;
use pinion_types::{ColumnFamily, RegionId};
use std::cell::{Cell, RefCell};

/// Keys that are prefetched together at most. More would push each other out of the cache.
const KEYS_MAX: usize = 64;

/// The keys that connections have received, and that are looked up together.
#[derive(Default)]
pub(crate) struct ExpectedKeys {
    /// Transactional keys that were announced and not prefetched yet.
    announced: RefCell<Vec<(RegionId, Key)>>,
    pub(crate) raw_gets: PointQueue,
    /// The memory for the stored form of the raw key that is being routed.
    pub(crate) stored_key: Cell<Vec<u8>>,
}

impl Frontend {
    /// Notes that the newest version of a key is read soon.
    pub(crate) fn expect_key(&self, region: RegionId, key: &Key) {
        let mut expected = self.expected_keys.announced.borrow_mut();
        if expected.len() < KEYS_MAX {
            expected.push((region, key.clone()));
        }
    }

    /// Prefetches the expected keys, and forgets them.
    pub(crate) fn prefetch_expected(&self) {
        let mut expected = self.expected_keys.announced.borrow_mut();
        if expected.len() > 1 {
            let trees: Vec<_> =
                expected.iter().map(|(region, _)| Some(self.core.peer(*region)?.tree())).collect();
            touch_gets(trees.iter().zip(&*expected).filter_map(|(tree, (_, key))| {
                Some(Get::new(tree.as_ref()?, ColumnFamily::Write, key.stored()))
            }));
        }
        expected.clear();
    }
}
