//! The entries at even distances within an extent, and the weight that each stands for.
//!
//! Bytes are drawn by their offsets. Keys are drawn by their ranks, so each block has the same
//! chance, and a few large values do not hide many small entries.

use super::{Extent, NO_BLOCK, RANKS_PER_BYTE, Stretch, share};
use crate::error::Result;
use crate::table::block::BlockLayout;
use crate::table::{Block, Table};
use crate::tree::Measure;
use pinion_runtime::compiled_once;
use std::ops::Range;

/// A number of draws from an extent.
pub(crate) struct Draws<'a> {
    table: &'a Table,
    extent: &'a Extent,
    measure: Measure,
    count: u64,
    /// The block of the last draw, which may have the next one too.
    last: Option<DrawnBlock>,
    /// The weight of all draws so far, in parts of [`UNIT`]. A draw may stand for less than a key.
    weight: u64,
}

/// The parts into which a byte or a key is divided.
const UNIT: u64 = 1 << 10;

struct DrawnBlock {
    block: Block,
    /// Its offsets or its ranks.
    positions: Range<u64>,
    /// Where each entry ends, from the first position on.
    ends: Vec<u64>,
}

impl Extent {
    /// The length along which draws for this measure are spread.
    pub(crate) fn length(&self, measure: Measure) -> u64 {
        let positions = self.positions(measure);
        positions.end.saturating_sub(positions.start)
    }

    fn positions(&self, measure: Measure) -> &Range<u64> {
        match measure {
            Measure::Bytes => &self.offsets,
            Measure::Keys => &self.ranks,
        }
    }
}

impl Table {
    /// Prepares `count` draws.
    pub(crate) fn draws<'a>(
        &'a self,
        extent: &'a Extent,
        measure: Measure,
        count: u64,
    ) -> Draws<'a> {
        Draws { table: self, extent, measure, count, last: None, weight: 0 }
    }

    async fn stretch_at_rank(&self, rank: u64) -> Result<Stretch> {
        let nodes = self.0.top.as_ref().map_or(&[][..], |top| top.sections());
        let offset = self.0.properties.partitions.offset + rank / RANKS_PER_BYTE;
        let child = nodes.partition_point(|node| node.offset <= offset).saturating_sub(1);
        let first = self.stretch(child, 0).await?;
        let index = rank.saturating_sub(first.start.rank) / first.ranks.max(1);
        let last = first.partition.len().saturating_sub(1);
        self.stretch(child, usize::try_from(index).map_or(last, |index| index.min(last))).await
    }
}

impl Draws<'_> {
    /// The tree key of a draw, and its weight.
    #[compiled_once(?Send)]
    pub(crate) async fn get(&mut self, number: u64) -> Result<(Vec<u8>, u64)> {
        let length = self.extent.length(self.measure);
        let distance = share(length, 2 * number + 1, 2 * self.count).min(length - 1);
        let position = self.extent.positions(self.measure).start + distance;
        let drawn = match self.last.take().filter(|last| last.positions.contains(&position)) {
            Some(last) => last,
            None => self.read(position).await?,
        };
        let DrawnBlock { block, positions, ends } = &*self.last.insert(drawn);
        let within = position.saturating_sub(positions.start);
        let index = ends.partition_point(|end| *end <= within).min(ends.len().saturating_sub(1));
        let layout = BlockLayout::read(block.bytes()).ok_or(NO_BLOCK)?;
        let key = layout.key(block.bytes(), index).ok_or(NO_BLOCK)?;
        let before = self.weight;
        self.weight += match self.measure {
            Measure::Bytes => share(self.extent.bytes, UNIT, self.count),
            Measure::Keys if !self.table.is_put(&layout.record(block.bytes(), index)) => 0,
            Measure::Keys => {
                let ranks = positions.end - positions.start;
                share(ends.len() as u64 * UNIT, length / self.count, ranks)
            }
        };
        Ok((key, self.weight.div_ceil(UNIT) - before.div_ceil(UNIT)))
    }

    async fn read(&self, position: u64) -> Result<DrawnBlock> {
        let stretch = match self.measure {
            Measure::Bytes => self.table.stretch_at(position).await?,
            Measure::Keys => self.table.stretch_at_rank(position).await?,
        };
        let block = self.table.block_of(&stretch).await?;
        let (positions, ends) = match self.measure {
            Measure::Bytes => {
                let offsets = stretch.start.offset..stretch.section.end();
                (offsets, self.table.entry_ends(&stretch, &block))
            }
            Measure::Keys => {
                let entries = BlockLayout::read(block.bytes()).ok_or(NO_BLOCK)?.len() as u64;
                let ends = (1..=entries).map(|before| share(stretch.ranks, before, entries));
                (stretch.start.rank..stretch.start.rank + stretch.ranks, ends.collect())
            }
        };
        Ok(DrawnBlock { block, positions, ends })
    }
}
