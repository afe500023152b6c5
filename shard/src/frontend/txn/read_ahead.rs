//! Reads the cold keys of a call together.
//!
//! The rules of transactions ask for one key after the other. When a key needs the disk, the blocks
//! of the next keys are read with it. A call whose keys are in memory does nothing here.

use crate::frontend::txn::Transactions;
use crate::reads::small_reads::{Held, KEYS_TOGETHER, SmallReads};
use pinion_engine::table::Value;
use pinion_engine::tree::{SmallRead, Tree};
use pinion_txn::Key;
use pinion_types::ColumnFamily;
use std::cell::{Cell, OnceCell};

/// The read-ahead of one call.
pub(super) struct ReadAhead<'a> {
    reads: &'a SmallReads,
    /// Lists the call's keys, in the order in which they are read.
    list: &'a dyn Fn() -> Vec<Key>,
    keys: OnceCell<Vec<Key>>,
    /// The index of the last key that needed the disk.
    index: Cell<usize>,
    windows: [ReadAheadWindow; ColumnFamily::ALL.len()],
}

/// The keys that were last read together in one family.
#[derive(Default)]
struct ReadAheadWindow {
    /// The index after them. No key is read ahead twice.
    end: Cell<usize>,
    held: Cell<Option<Held>>,
}

impl<'a> ReadAhead<'a> {
    pub(super) fn new(txns: &'a Transactions, list: &'a dyn Fn() -> Vec<Key>) -> Self {
        let reads = txns.reads.small_reads();
        Self {
            reads,
            list,
            keys: OnceCell::new(),
            index: Cell::new(0),
            windows: Default::default(),
        }
    }

    /// The value of the stored key that needs `read`, if small reads find it.
    pub(super) async fn get(
        &self,
        tree: &Tree,
        (family, key): (ColumnFamily, &[u8]),
        read: &SmallRead,
    ) -> Option<Option<Value>> {
        let (keys, window) = (self.keys_from(key), &self.windows[usize::from(family.as_byte())]);
        if keys.len() > 1 && self.index.get() >= window.end.get() {
            window.held.take();
            let keys = keys.iter().take(KEYS_TOGETHER).map(|key| (family, key.stored()));
            if let Some(held) = self.reads.read_ahead(tree, keys.collect()).await {
                window.end.set(self.index.get() + KEYS_TOGETHER);
                window.held.set(Some(held));
                return tree.get_cached(family, key);
            }
        }
        self.reads.get(read).await
    }

    /// The keys from a stored key on; none if it has a timestamp.
    fn keys_from(&self, stored: &[u8]) -> &[Key] {
        let rest = &self.keys.get_or_init(self.list)[self.index.get()..];
        let Some(passed) = rest.iter().position(|key| stored.starts_with(key.stored())) else {
            return &[];
        };
        self.index.update(|index| index + passed);
        if rest[passed].stored() == stored { &rest[passed..] } else { &[] }
    }
}
