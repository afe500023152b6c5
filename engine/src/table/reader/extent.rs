//! How much of a table lies between two keys, and which keys stand for its bytes.
//!
//! The index tells where each block ends. A block is read only if it is a large part of the range:
//! in a small range, or with large values. Framed values are never read.
//!
//! An index has shortened keys, and does not say on which side of a bound a block's entries lie.
//! Without the block at the bound, a neighbour's large value could count for an empty range. Keys
//! are shared out by blocks and not by bytes, so that large values do not count as many keys.
#![deny(clippy::indexing_slicing, clippy::expect_used)]

mod draws;

use super::{Partition, Table};
use crate::error::{Error, Result};
use crate::table::block::{BlockLayout, BlockRecord, Target};
use crate::table::footer::{HEADER_LEN, Section};
use crate::table::{Block, EntryKind};
use crate::tree::Amount;
use pinion_runtime::compiled_once;
use std::ops::Range;

/// A block is read if it has more than one part in so many of the range's bytes.
const BLOCK_SHARE: u64 = 100;
/// Ranks for each byte of the index. Each entry of the table has at least one.
const RANKS_PER_BYTE: u64 = 1 << 16;
const NO_BLOCK: Error = Error::Internal { what: "an index lacks a block that it has named" };

/// The part of a table between two keys.
pub(crate) struct Extent {
    /// Where its blocks and framed values are in the file.
    pub(crate) offsets: Range<u64>,
    /// Where its entries are in the index.
    ranks: Range<u64>,
    /// The bytes of those offsets, and their share of the rest of the file.
    pub(crate) bytes: u64,
    /// Entries other than tombstones. Blocks that were not read are taken to have equally many.
    pub(crate) puts: u64,
}

/// A position among the entries: in the file, and in the index.
#[derive(Clone, Copy)]
struct EntryPosition {
    offset: u64,
    rank: u64,
}

/// A data block with its framed values, which stand before it.
struct Stretch {
    partition: Partition,
    index: usize,
    section: Section,
    start: EntryPosition,
    ranks: u64,
}

impl Stretch {
    fn bytes(&self) -> u64 {
        self.section.end().saturating_sub(self.start.offset)
    }

    fn is_large_part_of(&self, bytes: u64) -> bool {
        self.bytes() > bytes / BLOCK_SHARE
    }
}

impl Table {
    /// The part in `[start, end)`. If that is the whole table, nothing is read.
    #[compiled_once(?Send)]
    pub(crate) async fn extent(&self, start: &[u8], end: &[u8]) -> Result<Extent> {
        let (properties, meta) = (&self.0.properties, self.meta());
        let ranks = (u64::from(properties.partitions.len) * RANKS_PER_BYTE).max(1);
        let first = EntryPosition { offset: HEADER_LEN as u64, rank: 0 };
        let last = EntryPosition { offset: properties.data_end.max(first.offset), rank: ranks };
        let mut bounds = [(start, first, None), (end, last, None)];
        for (key, position, stretch) in &mut bounds {
            let target = Target { key, sequence: u64::MAX };
            if **key <= *meta.smallest {
                *position = first;
            } else if **key <= *meta.largest
                && let Some(child) = self.child_of(target)
                && let Some(index) = self.partition_once(child).await?.search(target)
            {
                *position = stretch.insert(self.stretch(child, index).await?).start;
            } else {
                *position = last;
            }
        }
        let [(_, from, _), (_, to, _)] = bounds;
        let rough_bytes = to.offset.saturating_sub(from.offset);
        // The entries of the range in the blocks that are read.
        let mut seen = Amount::default();
        for (side, (_, position, stretch)) in bounds.iter_mut().enumerate() {
            if let Some(stretch) = stretch.take_if(|it| it.is_large_part_of(rough_bytes)) {
                let block = self.block_of(&stretch).await?;
                let (positions, amount) = self.part_of(&stretch, &block, [start, end]);
                *position = positions.get(side).copied().unwrap_or(*position);
                seen += amount;
            }
        }
        let [(_, from, _), (_, to, _)] = bounds;
        let by_rank = |all| share(all, to.rank.saturating_sub(from.rank), ranks);
        let (bytes, puts) =
            (to.offset.saturating_sub(from.offset), meta.entries.saturating_sub(meta.tombstones));
        // Blocks of large values have fewer entries than the others.
        let puts = match share(seen.keys, bytes, seen.bytes) {
            _ if seen.keys == 0 => by_rank(puts),
            like_seen if seen.bytes >= bytes => like_seen,
            like_seen => like_seen.min(by_rank(puts)),
        };
        let other_bytes = meta.file_len.saturating_sub(last.offset - first.offset);
        let bytes = bytes + by_rank(other_bytes);
        Ok(Extent { offsets: from.offset..to.offset, ranks: from.rank..to.rank, bytes, puts })
    }

    /// A tree key, or the index's short form of one, for a byte of an extent.
    #[compiled_once(?Send)]
    pub(crate) async fn key_at(&self, extent: &Extent, offset: u64) -> Result<Vec<u8>> {
        let stretch = self.stretch_at(offset).await?;
        if !stretch.is_large_part_of(extent.offsets.end.saturating_sub(extent.offsets.start)) {
            return stretch.partition.separator(stretch.index).ok_or(NO_BLOCK);
        }
        let block = self.block_of(&stretch).await?;
        let (ends, offset) = (self.entry_ends(&stretch, &block), offset - stretch.start.offset);
        let layout = BlockLayout::read(block.bytes()).ok_or(NO_BLOCK)?;
        layout.key(block.bytes(), ends.partition_point(|end| *end <= offset)).ok_or(NO_BLOCK)
    }

    /// The stretch that has a byte of the file.
    #[compiled_once(?Send)]
    async fn stretch_at(&self, offset: u64) -> Result<Stretch> {
        let (mut child, mut behind) = (0, self.children());
        while child + 1 < behind {
            let middle = child.midpoint(behind);
            match self.partition_once(middle - 1).await?.last_section() {
                Some(section) if section.end() <= offset => child = middle,
                _ => behind = middle,
            }
        }
        let partition = self.partition_once(child).await?;
        let (mut index, mut behind) = (0, partition.len());
        while index + 1 < behind {
            let middle = index.midpoint(behind);
            match partition.section(middle - 1) {
                Some(section) if section.end() <= offset => index = middle,
                _ => behind = middle,
            }
        }
        self.stretch(child, index).await
    }

    #[compiled_once(?Send)]
    async fn stretch(&self, child: usize, index: usize) -> Result<Stretch> {
        let partition = self.partition_once(child).await?;
        let before = match (index.checked_sub(1), child.checked_sub(1)) {
            (Some(index), _) => partition.section(index),
            (None, Some(child)) => self.partition_once(child).await?.last_section(),
            (None, None) => None,
        };
        let section = partition.section(index).ok_or(NO_BLOCK)?;
        let node = self.0.top.as_ref().and_then(|top| top.section(child)).ok_or(NO_BLOCK)?;
        let ranks = u64::from(node.len) * RANKS_PER_BYTE / partition.len() as u64;
        let nodes_before = node.offset.saturating_sub(self.0.properties.partitions.offset);
        let start = EntryPosition {
            offset: before.map_or(HEADER_LEN as u64, Section::end),
            rank: nodes_before * RANKS_PER_BYTE + ranks * index as u64,
        };
        Ok(Stretch { partition, index, section, start, ranks })
    }

    /// Where a range of keys begins and ends in a block, and what lies between.
    fn part_of(
        &self,
        stretch: &Stretch,
        block: &Block,
        keys: [&[u8]; 2],
    ) -> ([EntryPosition; 2], Amount) {
        let (ends, bytes) = (self.entry_ends(stretch, block), block.bytes());
        let Some(layout) = BlockLayout::read(bytes) else {
            return ([stretch.start; 2], Amount::default());
        };
        let [first, end] =
            keys.map(|key| layout.search(bytes, Target { key, sequence: u64::MAX }).0);
        let [from, to] = [first, end].map(|before| {
            let bytes = before.checked_sub(1).and_then(|last| ends.get(last));
            EntryPosition {
                offset: stretch.start.offset + bytes.unwrap_or(&0),
                rank: stretch.start.rank + share(stretch.ranks, before as u64, ends.len() as u64),
            }
        });
        let records = (first..end).map(|index| layout.record(bytes, index));
        let puts = records.filter(|it| self.is_put(it));
        (
            [from, to],
            Amount { bytes: to.offset.saturating_sub(from.offset), keys: puts.count() as u64 },
        )
    }

    fn is_put(&self, record: &BlockRecord<'_>) -> bool {
        record.kind() == EntryKind::Put || self.reference(record).is_some()
    }

    /// For each entry of a block, the bytes of the stretch that it and the earlier ones have.
    fn entry_ends(&self, stretch: &Stretch, block: &Block) -> Vec<u64> {
        let layout = BlockLayout::read(block.bytes()).unwrap_or_default();
        let (mut sums, mut inline, mut framed) = (Vec::new(), 0, 0);
        for index in 0..layout.len() {
            let record = layout.record(block.bytes(), index);
            inline += (1 + record.suffix_len + record.value.len()) as u64;
            framed += self.reference(&record).map_or(0, |it| u64::from(it.section.len));
            sums.push((inline, framed));
        }
        let block_bytes = stretch.bytes().saturating_sub(framed);
        sums.iter().map(|(part, framed)| share(block_bytes, *part, inline) + framed).collect()
    }

    #[compiled_once(?Send)]
    async fn block_of(&self, stretch: &Stretch) -> Result<Block> {
        let (key, read) =
            (self.block_key(stretch.section.offset), || self.read_block(stretch.section));
        self.0.cache.get_or_read(key, stretch.partition.home(stretch.index), read).await
    }

    /// [`Self::partition`], whose code would otherwise be repeated in each caller.
    #[compiled_once(?Send)]
    async fn partition_once(&self, child: usize) -> Result<Partition> {
        self.partition(child).await
    }
}

impl Partition {
    /// A key that is not before the last one of a block, and before the first one of the next.
    fn separator(&self, index: usize) -> Option<Vec<u8>> {
        match self {
            Self::Decoded(all, child) => all.get(*child)?.separator(index),
            Self::Packed(all, child) => all.get(*child)?.separator(index),
            Self::Read(block, layout) => layout.key(block.bytes(), index),
        }
    }
}

/// `all * part / whole`, rounded to the nearest number.
fn share(all: u64, part: u64, whole: u64) -> u64 {
    let whole = u128::from(whole.max(1));
    u64::try_from((u128::from(all) * u128::from(part) + whole / 2) / whole).unwrap_or(all)
}
