//! Prefetches the keys of transactional gets and commits that arrive together.
//!
//! A lookup in a large memtable misses the processor's cache twice, one miss after the other. So a
//! connection first announces all such calls that it has received, and the first of them to run
//! prefetches for all. This only affects speed.

use crate::frontend::txn::Transactions;
use pinion_capnp::txn::Header;
use pinion_engine::tree::{Get, touch_gets};
use pinion_txn::Key;
use pinion_types::{ColumnFamily, RegionId};
use std::cell::RefCell;

/// Keys that are prefetched together at most. More would push each other out of the cache.
const KEYS_MAX: usize = 64;

/// The keys that connections have received, and that are looked up together.
#[derive(Default)]
pub(super) struct ExpectedKeys {
    /// Transactional keys that were announced and not prefetched yet.
    announced: RefCell<Vec<(RegionId, Key)>>,
}

impl Transactions {
    /// Notes that the newest version of a key is read soon, if the header names its region.
    pub(crate) fn expect_read(&self, header: &Header, key: &Key) {
        let Some(context) = &header.context else { return };
        let mut expected = self.expected_keys.announced.borrow_mut();
        if expected.len() < KEYS_MAX {
            expected.push((context.region, key.clone()));
        }
    }

    /// Prefetches the expected keys, and forgets them.
    pub(super) fn prefetch_expected(&self) {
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
