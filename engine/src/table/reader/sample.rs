//! Entries that are drawn from a table in proportion to their bytes, and lookups of their keys.
//!
//! Neither puts a block into the cache, or reads a framed value.

use super::{Partition, Table};
use crate::cache::BlockKey;
use crate::error::Result;
use crate::table::block::{BlockLayout, Target};
use crate::table::footer::Section;
use crate::table::{Block, EntryKind, Found, VALUE_HEAD_LEN, Value};
use pinion_runtime::compiled_once;
use std::collections::VecDeque;

/// Bytes of the latest blocks that a sampler keeps.
const KEPT_BYTES_MAX: usize = 128 << 10;
/// It keeps so many of any size: that of a drawn entry, and that of its key's newest one.
const KEPT_BLOCKS_MIN: usize = 2;

/// Reads the blocks of one sample.
#[derive(Default)]
pub(crate) struct Sampler {
    /// The latest blocks that were read, the newest last.
    kept: VecDeque<(BlockKey, Block)>,
    kept_bytes: usize,
}

impl Sampler {
    /// The key and the sequence of an entry in `[first, end)`, from the block that lies `offset`
    /// bytes behind `first`. `None` if that block has no such entry.
    pub(crate) async fn draw(
        &mut self,
        table: &Table,
        (first, end): (&[u8], &[u8]),
        offset: u64,
    ) -> Result<Option<(Vec<u8>, u64)>> {
        // Without its partition, only a rough position of the key is known.
        let target = Target { key: first, sequence: u64::MAX };
        let Some(child) = table.child_of(target) else { return Ok(None) };
        let partition = self.partition(table, child).await?;
        let start =
            partition.search(target).and_then(|index| table.block_start(&partition, child, index));
        let Some(start) = start else { return Ok(None) };
        let Some(section) = self.section_at(table, child, start + offset).await? else {
            return Ok(None);
        };
        let block = self.read(table, section, false).await?;
        Ok(draw(table, block.bytes(), first, end))
    }

    /// The newest entry of a key, and whether it has all of its value. A framed value is cut to its
    /// head.
    pub(crate) async fn newest(
        &mut self,
        table: &Table,
        key: &[u8],
    ) -> Result<Option<(Found, bool)>> {
        let target = Target { key, sequence: u64::MAX };
        let Some(child) = table.child_of(target) else { return Ok(None) };
        let partition = self.partition(table, child).await?;
        let section = partition.search(target).and_then(|index| partition.section(index));
        let Some(section) = section else { return Ok(None) };
        let block = self.read(table, section, false).await?;
        Ok(find(table, &block, target))
    }

    /// The first data block that ends behind `offset`, or else the last, from partition `low` on.
    async fn section_at(
        &mut self,
        table: &Table,
        mut low: usize,
        offset: u64,
    ) -> Result<Option<Section>> {
        let mut high = table.children();
        while low + 1 < high {
            let middle = low.midpoint(high);
            match self.partition(table, middle - 1).await?.last_section() {
                Some(section) if section.end() <= offset => low = middle,
                _ => high = middle,
            }
        }
        let partition = self.partition(table, low).await?;
        let sections = (0..partition.len()).map_while(|index| partition.section(index));
        let before = sections.take_while(|section| section.end() <= offset).count();
        Ok(partition.section(before.min(partition.len().saturating_sub(1))))
    }

    async fn partition(&mut self, table: &Table, child: usize) -> Result<Partition> {
        if let Some(partition) = table.0.resident.borrow().partition(child) {
            return Ok(partition);
        }
        let section = table.0.top.as_ref().and_then(|top| top.section(child));
        let section = section.ok_or_else(|| table.corrupt(0, "the table could not be opened"))?;
        let block = self.read(table, section, true).await?;
        let layout = BlockLayout::read(block.bytes()).unwrap_or_default();
        Ok(Partition::Read(block, layout))
    }

    /// A data block or a partition of the index.
    #[compiled_once(?Send)]
    async fn read(&mut self, table: &Table, section: Section, is_index: bool) -> Result<Block> {
        let key = table.block_key(section.offset);
        if let Some(block) = table.cache().peek(key) {
            return Ok(block);
        }
        let position = self.kept.iter().position(|(kept, _)| *kept == key);
        let block = match position.and_then(|position| self.remove(position)) {
            Some(block) => block,
            None if is_index => table.read_partition(section).await?.0,
            None => {
                let frame = table.read_for(section, super::ReadPurpose::Background).await?;
                table.unseal_block(&frame, section.offset)?
            }
        };
        self.kept_bytes += block.byte_len();
        self.kept.push_back((key, block.clone()));
        while self.kept_bytes > KEPT_BYTES_MAX && self.kept.len() > KEPT_BLOCKS_MIN {
            self.remove(0);
        }
        Ok(block)
    }

    fn remove(&mut self, position: usize) -> Option<Block> {
        let (_, block) = self.kept.remove(position)?;
        self.kept_bytes -= block.byte_len();
        Some(block)
    }
}

/// Draws one of a block's entries in `[first, end)`, by weighted reservoir sampling.
fn draw(table: &Table, block: &[u8], first: &[u8], end: &[u8]) -> Option<(Vec<u8>, u64)> {
    let layout = BlockLayout::read(block)?;
    let (mut drawn, mut key, mut total) = (None, Vec::new(), 0);
    for index in 0..layout.len() {
        let record = layout.record(block, index);
        layout.key_into(block, index, &record, false, &mut key);
        if (first..end).contains(&key.as_slice()) {
            let framed = table.reference(&record).map_or(0, |it| u64::from(it.section.len));
            let bytes = (key.len() + record.value.len()) as u64 + framed;
            total += bytes;
            if pinion_runtime::random_u64() % total.max(1) < bytes {
                drawn = Some((key.clone(), layout.sequence(&record)));
            }
        }
    }
    drawn
}

/// See [`Sampler::newest`].
fn find(table: &Table, block: &Block, target: Target<'_>) -> Option<(Found, bool)> {
    let bytes = block.bytes();
    let layout = BlockLayout::read(bytes)?;
    let (index, true) = layout.search(bytes, target) else { return None };
    let record = layout.record(bytes, index);
    let (sequence, range) = (layout.sequence(&record), layout.value_range(bytes, index, &record));
    let is_whole = table.reference(&record).is_none();
    let (kind, end) = match is_whole {
        true => (record.kind(), range.end),
        false => (EntryKind::Put, range.start + VALUE_HEAD_LEN),
    };
    let value = Value::in_block(block.clone(), range.start, end);
    Some((Found { sequence, kind, value }, is_whole))
}
