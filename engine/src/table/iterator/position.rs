//! Which blocks a scan comes to next, as far as the index is in memory.
#![deny(clippy::indexing_slicing, clippy::expect_used)]

use super::{BlockIndex, Route};
use crate::table::block::Target;
use crate::table::footer::Section;
use crate::table::reader::{Partition, Table};

/// A data block, with the partition that points to it.
pub(super) struct BlockPosition {
    pub(super) partition: Partition,
    pub(super) at: BlockIndex,
}

impl BlockPosition {
    /// The first block that a scan reads if it begins at `target`.
    pub(super) fn of(table: &Table, target: Target<'_>, is_backward: bool) -> Option<Self> {
        let last = table.children().checked_sub(1).filter(|_| is_backward);
        let child = table.child_of(target).or(last)?;
        let partition = table.cached_partition(child)?;
        let index = partition.search(target).or(partition.len().checked_sub(1))?;
        Some(Self { partition, at: BlockIndex { child, index } })
    }

    pub(super) fn section(&self) -> Option<Section> {
        self.partition.section(self.at.index)
    }

    /// The block that a scan uses after this one.
    pub(super) fn next(self, table: &Table, is_backward: bool) -> Option<Self> {
        let (Self { partition, at }, step) = (self, if is_backward { -1 } else { 1 });
        if let Some(index) = at.index.checked_add_signed(step).filter(|it| *it < partition.len()) {
            return Some(Self { partition, at: BlockIndex { index, ..at } });
        }
        let child = at.child.checked_add_signed(step).filter(|it| *it < table.children())?;
        let partition = table.cached_partition(child)?;
        let index = if is_backward { partition.len().checked_sub(1)? } else { 0 };
        Some(Self { partition, at: BlockIndex { child, index } })
    }

    /// Whether a scan needs no block of the table after this one.
    pub(super) fn is_last(&self, table: &Table, route: &Route<'_>) -> bool {
        let Self { partition, at } = self;
        let is_at_bound = route.demand.bound.map(first_of).is_some_and(|bound| {
            let child = table.child_of(bound).unwrap_or(usize::MAX);
            let index = || partition.search(bound).unwrap_or(usize::MAX);
            let order = at.child.cmp(&child).then_with(|| at.index.cmp(&index()));
            if route.is_backward { order.is_le() } else { order.is_ge() }
        });
        let is_at_end = match route.is_backward {
            true => *at == BlockIndex::default(),
            false => at.child + 1 == table.children() && at.index + 1 == partition.len(),
        };
        is_at_bound || is_at_end
    }
}

/// Where the framed values are of the block that a scan uses after the one with `entry`. They fill
/// the space between that block and the one before it. `None` if the scan ends within that block.
pub(in crate::table) fn values_after(
    table: &Table,
    entry: Target<'_>,
    route: &Route<'_>,
) -> Option<Section> {
    let next =
        BlockPosition::of(table, entry, route.is_backward)?.next(table, route.is_backward)?;
    let end = next.section().filter(|_| !next.is_last(table, route))?.offset;
    let start = next.next(table, true)?.section()?.end();
    (start < end).then(|| Section::between(start, end))
}

/// The position before all versions of a key.
pub(super) fn first_of(key: &[u8]) -> Target<'_> {
    Target { key, sequence: u64::MAX }
}
