//! The read of the one block that a lookup lacks.
//!
//! Its size is known before it begins, and no other reader waits for it. So its owner may stop
//! polling it for any time, and needs no task for it.

use super::Table;
use crate::cache::{BlockKey, Home};
use crate::table::block::Target;
use crate::table::footer::Section;
use crate::table::frame::claimed_len;
use crate::table::{Block, Found};

/// Bytes of a small block: one of 16 KiB with its last entry.
const SMALL_BYTES_MAX: usize = 20 << 10;

/// Where a data block or an index partition is that is not in memory.
#[derive(Clone, Copy, Default)]
pub(crate) struct Missing {
    pub(super) child: usize,
    /// The block's place in the partition; `None` for the partition itself.
    pub(super) index: Option<usize>,
    pub(super) section: Section,
}

impl Missing {
    /// Stands for any framed value. It is never small, so only [`Table::get`] reads it.
    pub(super) const VALUE: Self =
        Self { child: 0, index: None, section: Section { offset: 0, len: u32::MAX } };

    /// Whether the block is small on disk.
    pub(crate) fn is_small(self) -> bool {
        self.section.len as usize <= SMALL_BYTES_MAX
    }

    /// The block's name in the cache.
    pub(crate) fn key(self, table: &Table) -> BlockKey {
        table.block_key(self.section.offset)
    }

    /// Reads the block and caches it. `None` if it is small only by compression, and after an
    /// error, which [`Table::get`] will report.
    pub(crate) async fn read(self, table: &Table) -> Option<Block> {
        self.read_uncached(table).await.inspect(|block| self.cache(table, block))
    }

    /// The same without the cache.
    pub(crate) async fn read_uncached(self, table: &Table) -> Option<Block> {
        table.note_cold_get();
        table.cache().count_miss();
        if self.index.is_none() {
            return table.read_partition(self.section).await.ok().map(|(block, _)| block);
        }
        let frame = table.read(self.section).await.ok()?;
        pinion_runtime::prefetch_all(&*frame);
        let frame = Some(frame).filter(|frame| claimed_len(frame) <= SMALL_BYTES_MAX)?;
        table.unseal_block(&frame, self.section.offset).ok()
    }

    /// Offers the block to the cache.
    pub(crate) fn cache(self, table: &Table, block: &Block) {
        let frames = table.frames(self.child);
        let home = match self.index {
            Some(index) => Home::of(frames.as_ref(), index),
            None => table.0.top.as_ref().map(|top| top.home(self.child)),
        };
        table.cache().insert(self.key(table), block, home);
    }

    /// The newest entry of a key in the block that was read, unless its value needs another read.
    pub(crate) fn find(self, table: &Table, block: Block, key: &[u8]) -> Option<Found> {
        self.index.and_then(|_| table.find(block, Target { key, sequence: u64::MAX }).ok()?)
    }
}
