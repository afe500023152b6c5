//! Read-around: while the cache has much unused space, a get also reads its block's neighbours.
//!
//! After a start, or a load that nobody read, none of a table's blocks is cached. A read costs
//! nearly the same for eight blocks as for one, so the cache is warm after far fewer reads.

use super::{Partition, Table};
use crate::error::Result;
use crate::table::Block;
use crate::table::footer::Section;
use std::ops::Range;

/// Blocks that are read together, and their bytes at most. Too small: more reads. Too large: a cold
/// get takes longer.
const BLOCKS: usize = 8;
const BYTES_MAX: u32 = 64 << 10;
/// With zstd, eight blocks take longer to decompress than to read. So many of them are read alone
/// before the rest of the group follows.
const ALONE_WITH_ZSTD: usize = 2;

impl Table {
    /// Reads block `index` of a partition, which is at `section`, and may cache its neighbours.
    pub(super) async fn read_around(
        &self,
        partition: &Partition,
        index: usize,
        section: Section,
    ) -> Result<Block> {
        self.note_cold_get();
        if self.cache().is_filling()
            && let Some(block) = Box::pin(self.read_group(partition, index)).await
        {
            return Ok(block);
        }
        self.read_block(section).await
    }

    /// Returns `None` after any failure: a neighbour's damage must not fail this get.
    async fn read_group(&self, partition: &Partition, wanted: usize) -> Option<Block> {
        let first = wanted - wanted % BLOCKS;
        let group = first..partition.len().min(first + BLOCKS);
        let is_cached = |index: &usize| {
            let key = partition.section(*index).map(|section| self.block_key(section.offset));
            key.is_some_and(|key| self.cache().peek(key).is_some())
        };
        if !self.is_plain() && group.clone().filter(is_cached).count() < ALONE_WITH_ZSTD {
            return None;
        }
        let span = span(partition, &group).filter(|span| span.len <= BYTES_MAX)?;
        let bytes = self.read(span).await.ok()?;
        let block = |index| {
            let Section { offset, len } = partition.section(index)?;
            let start = usize::try_from(offset.checked_sub(span.offset)?).ok()?;
            let block = self.unseal_block(bytes.get(start..)?.get(..len as usize)?, offset).ok()?;
            Some((self.block_key(offset), block))
        };
        for index in
            group.filter(|index| *index != wanted && (self.is_plain() || !is_cached(index)))
        {
            if let Some((key, block)) = block(index) {
                self.cache().insert(key, &block, partition.home(index));
            }
        }
        block(wanted).map(|(_, block)| block)
    }
}

/// The part of the file that holds these blocks.
fn span(partition: &Partition, blocks: &Range<usize>) -> Option<Section> {
    let (first, last) = (partition.section(blocks.start)?, partition.section(blocks.end - 1)?);
    let between = u32::try_from(last.offset.checked_sub(first.offset)?).ok()?;
    Some(Section { offset: first.offset, len: between.checked_add(last.len)? })
}
