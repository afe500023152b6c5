//! Gets that read small blocks without a task, one by one or many at the same time.
//!
//! Such a read holds one table and one buffer, but no memtable. It is an attempt: where it gives no
//! answer, the caller asks [`Tree::get`].

mod misses;

pub(super) use self::misses::Misses;

use super::{Tree, visible};
use crate::table::{Block, Missing, Table, Value};
use futures_util::future::join_all;
use pinion_types::ColumnFamily;

/// Reads for one key of a batch: for a false positive of a filter, a partition, and the block.
const ROUNDS_MAX: usize = 3;

/// What a lookup in memory has found.
#[doc(hidden)]
pub enum Probe {
    /// The key's value, or that it has none.
    Known(Option<Value>),
    /// The lookup needs a small block.
    Small(Box<SmallRead>),
    /// It needs a large one.
    Large,
}

/// The read of a small block that may have a key.
#[doc(hidden)]
pub struct SmallRead {
    table: Table,
    missing: Missing,
    tree_key: Vec<u8>,
    /// The sequence of the table's newest range tombstone over the key.
    deleted: u64,
    /// Whether no write will read the key again, as that of a transaction would. A full cache then
    /// takes the block only at its second miss.
    pub is_single: bool,
}

/// Blocks that stay in the cache until this is dropped.
#[doc(hidden)]
pub struct HeldBlocks(Vec<Block>);

impl Tree {
    /// As [`Self::get_cached`], and says what has to be read.
    #[doc(hidden)]
    pub fn probe(&self, family: ColumnFamily, key: &[u8]) -> Probe {
        let (view, key) = (self.0.view.borrow(), self.tree_key(family, key));
        let misses = &self.0.env.misses;
        if !misses.is_empty()
            && let Some(read) = misses.take(&view, &key)
        {
            return Probe::Small(Box::new(read));
        }
        let at = view.active.last_sequence();
        if let Some(found) = view.get_in_memtables(family, &key, at) {
            return Probe::Known(self.note_found(family, found));
        }
        match view.get_in_cached_blocks(family, &key, at) {
            Ok(found) => Probe::Known(self.note_found(family, found)),
            Err((_, missing)) if !missing.is_small() => Probe::Large,
            Err((handle, missing)) => Probe::Small(Box::new(SmallRead {
                table: handle.table.clone(),
                missing,
                deleted: handle.tombstones.newest_over(&key, at),
                tree_key: key.clone(),
                is_single: false,
            })),
        }
    }

    /// Reads the small blocks that gets of these stored keys will need, all at the same time.
    #[doc(hidden)]
    pub async fn read_ahead(&self, mut keys: Vec<(ColumnFamily, &[u8])>) -> HeldBlocks {
        let mut held = HeldBlocks(Vec::new());
        let mut begun = Vec::new();
        for _ in 0..ROUNDS_MAX {
            let mut reads = Vec::new();
            keys.retain(|(family, key)| {
                let Probe::Small(read) = self.probe(*family, key) else { return false };
                let block = read.missing.key(&read.table);
                if !begun.contains(&block) {
                    begun.push(block);
                    reads.push(async move { read.missing.read(&read.table).await });
                }
                true
            });
            held.0.extend(join_all(reads).await.into_iter().flatten());
        }
        held
    }
}

impl SmallRead {
    /// The value that the key had at the [probe](Tree::probe); `None` asks for [`Tree::get`].
    pub async fn get(&self) -> Option<Option<Value>> {
        // That get reads the block's neighbours too.
        if self.table.cache().is_filling() {
            return None;
        }
        let Self { table, missing, .. } = self;
        let block = missing.read_uncached(table).await?;
        let found = missing.find(table, block.clone(), &self.tree_key);
        if !self.is_single || found.is_none() || table.cache().admits(missing.key(table), &block) {
            missing.cache(table, &block);
        }
        found.map(|found| visible(found, self.deleted))
    }
}
