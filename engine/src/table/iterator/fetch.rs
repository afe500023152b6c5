//! How a cursor gets its blocks from disk: it uses one window, while the next one is read early.
//!
//! Invariants:
//! - A movement fails only if a block that it needs cannot be read by itself.
//! - A window that is read early begins with a block that is not cached.
#![deny(clippy::indexing_slicing, clippy::expect_used)]

use super::ahead::{Demand, Readahead, Unused};
use super::position::{BlockPosition, first_of};
use super::{BlockIndex, Need, ReadOptions, ReadaheadWindow, TableCursor, WindowRead};
use crate::cache::FrameRef;
use crate::error::Result;
use crate::table::footer::Section;
use crate::table::reader::{Partition, Table};
use pinion_runtime::after_ready_tasks;
use pinion_runtime::fs::ALIGNMENT;

/// If the next window cannot be judged yet when one arrives, the cursor tries again after one part
/// in so many of it.
const SECOND_LOOK_SHARE: usize = 8;
/// A smaller window is used up before a read could end.
const SECOND_LOOK_MIN: usize = 32 << 10;

/// A scan's direction, its demand, and the table that it reads next.
pub(crate) struct Route<'a> {
    pub(crate) is_backward: bool,
    pub(crate) demand: Demand<'a>,
    /// The next table of the run, with the key at which the scan enters it.
    pub(crate) following: Option<(&'a Table, &'a [u8])>,
}

/// What a cursor has read ahead.
#[derive(Default)]
pub(super) struct Windows {
    /// The blocks of the present window. If its read has failed, they are read one by one.
    span: BlockSpan,
    present: ReadaheadWindow,
    /// The next window, which may be of the following table.
    early: Option<(BlockSpan, WindowRead)>,
    /// When the cursor has used so many bytes, it looks again whether to read early.
    second_look: Option<usize>,
}

/// Blocks of one partition that follow each other in the file.
#[derive(Clone, Copy, Default)]
struct BlockSpan {
    section: Section,
    child: usize,
    first: usize,
    last: usize,
}

impl Windows {
    pub(super) fn get(&self, section: Section) -> Option<&[u8]> {
        self.present.get(section)
    }

    #[inline]
    pub(super) fn is_early_read_due(&self, pace: &Readahead) -> bool {
        self.second_look.is_some_and(|used| pace.used >= used)
    }
}

impl BlockSpan {
    fn of_block(at: BlockIndex, section: Section) -> Self {
        Self { section, child: at.child, first: at.index, last: at.index }
    }

    /// Adds the partition's next blocks, up to `len` bytes in all. They end at framed values, and
    /// one block behind the bound.
    fn widen(mut self, partition: &Partition, len: usize, route: &Route<'_>) -> Self {
        let bound = route.demand.bound.and_then(|key| partition.search(first_of(key)));
        loop {
            let index = match route.is_backward {
                true => self.first.checked_sub(1).filter(|_| self.first >= bound.unwrap_or(0)),
                false => bound.is_none_or(|it| self.last <= it).then_some(self.last + 1),
            };
            let Some((index, next)) = index.and_then(|it| Some((it, partition.section(it)?)))
            else {
                return self;
            };
            let wider = self.section.with(next);
            if self.section.gap_to(next) >= ALIGNMENT as u64 || wider.len as usize > len {
                return self;
            }
            self.section = wider;
            (self.first, self.last) = (self.first.min(index), self.last.max(index));
        }
    }

    /// The block that a scan uses last.
    fn edge(self, is_backward: bool) -> BlockIndex {
        BlockIndex { child: self.child, index: if is_backward { self.first } else { self.last } }
    }

    /// Its bytes that a scan uses after those of `block`, which is one of its own.
    fn bytes_after(self, block: Section, is_backward: bool) -> usize {
        let after = match is_backward {
            true => Section::between(self.section.offset, block.offset),
            false => Section::between(block.end(), self.section.end()),
        };
        after.len as usize
    }
}

impl TableCursor {
    /// The cursor with which a scan goes on in the next table of its run.
    pub(crate) fn continue_in(self, table: &Table) -> Self {
        let windows = Windows { early: self.windows.early, ..Windows::default() };
        Self { pace: self.pace, windows, ..table.cursor(self.options) }
    }

    /// Begins to read the next window, if the scan is going to need it.
    pub(crate) fn read_early(&mut self, route: &Route<'_>) {
        let of_block = self.rest_of_block(route.is_backward);
        self.begin_early(BlockSpan::of_block(self.at, self.section), of_block, route);
    }

    /// Brings what a movement needs. A seek has no route.
    pub(super) async fn fetch(
        &mut self,
        need: Need,
        is_backward: bool,
        route: Option<&Route<'_>>,
    ) -> Result<()> {
        match need {
            Need::Partition(child) => {
                if let Partition::Read(block, layout) = self.table.partition(child).await? {
                    self.partition_before = self.partition.replace((child, block, layout));
                }
            }
            Need::Block(at, section) => {
                let block = BlockSpan::of_block(at, section);
                match self.begin_window(block, is_backward, route) {
                    Some(read) => self.take_window(read, block, route).await,
                    None => self.fetch_alone(at, section).await?,
                }
            }
            Need::EarlyRead => {
                self.windows.second_look = None;
                let block = BlockSpan::of_block(self.at, self.section);
                if route.is_some_and(|route| self.begin_early(block, 0, route)) {
                    // The core submits reads between two tasks.
                    after_ready_tasks().await;
                }
            }
        }
        Ok(())
    }

    /// The read of a window with a missing block, which may be under way already. `None` if the
    /// block is to be read alone.
    fn begin_window(
        &mut self,
        block: BlockSpan,
        is_backward: bool,
        route: Option<&Route<'_>>,
    ) -> Option<WindowRead> {
        if self.windows.span.section.contains(block.section) {
            // The window could not be read, or the block in it is damaged.
            return None;
        }
        let demand = route.map(|route| &route.demand);
        demand.inspect(|demand| self.pace.note_miss(demand));
        let early = self.windows.early.take_if(|(_, read)| read.has(&self.table, block.section));
        if let Some((span, read)) = early {
            self.windows = Windows { span, ..Windows::default() };
            return Some(read);
        }
        let len = self.pace.window_len(block.section.len as usize, demand);
        if len <= block.section.len as usize {
            return None;
        }
        let seek = Route { is_backward, demand: Demand::default(), following: None };
        let widen = |partition: &Partition| block.widen(partition, len, route.unwrap_or(&seek));
        let span = self.with_partition(block.child, widen).unwrap_or(block);
        self.windows = Windows { span, ..Windows::default() };
        Some(WindowRead::begin(&self.table, span.section, self.options))
    }

    /// Waits for the window with `block`. The read of the next one begins before that.
    async fn take_window(&mut self, read: WindowRead, block: BlockSpan, route: Option<&Route<'_>>) {
        let len = read.part().len as usize;
        if route.is_some_and(|route| self.begin_early(block, 0, route)) {
            // This window may be there already, and the core submits reads between two tasks.
            after_ready_tasks().await;
        } else if len >= SECOND_LOOK_MIN {
            self.windows.second_look = Some(self.pace.used + len / SECOND_LOOK_SHARE);
        }
        // The error may be that of a block that is never used. The table has noted any damage.
        self.windows.present = read.finish().await.unwrap_or_default();
    }

    async fn fetch_alone(&mut self, at: BlockIndex, section: Section) -> Result<()> {
        let read = || self.table.read_block(section);
        let block = match self.options {
            ReadOptions::Bulk => read().await?,
            ReadOptions::Scan => {
                let (key, frames) =
                    (self.table.block_key(section.offset), self.table.frames(at.child));
                let home = FrameRef::of(frames.as_ref(), at.index);
                self.table.cache().get_or_read(key, home, read).await?
            }
        };
        self.fetched = Some((section.offset, block));
        Ok(())
    }

    /// Returns whether a read has begun. The scan is at `block`, and has `of_block` of it left.
    fn begin_early(&mut self, block: BlockSpan, of_block: usize, route: &Route<'_>) -> bool {
        if self.windows.early.is_some() {
            return false;
        }
        let has_window = self.windows.span.section.contains(block.section);
        let held = if has_window { self.windows.span } else { block };
        let of_window = held.bytes_after(block.section, route.is_backward);
        let (block_len, unused) = (block.section.len as usize, Unused { of_block, of_window });
        let len = self.pace.early_len(block_len, unused, &route.demand);
        let edge = held.edge(route.is_backward);
        self.windows.early = len.and_then(|len| self.read_after(edge, len, route));
        if self.windows.early.is_some() {
            self.pace.grow();
        }
        self.windows.early.is_some()
    }

    /// Begins to read up to `len` bytes after the block at `edge`, if their index is in memory.
    fn read_after(
        &mut self,
        edge: BlockIndex,
        len: usize,
        route: &Route<'_>,
    ) -> Option<(BlockSpan, WindowRead)> {
        let partition = self.with_partition(edge.child, Partition::clone).ok()?;
        let edge = BlockPosition { partition, at: edge };
        let (table, next) = match edge.is_last(&self.table, route) {
            false => (&self.table, edge.next(&self.table, route.is_backward)?),
            true => {
                let (table, key) = route.following?;
                (table, BlockPosition::of(table, first_of(key), route.is_backward)?)
            }
        };
        let section = next.section()?;
        if table.cache().peek(table.block_key(section.offset)).is_some() {
            return None;
        }
        let span = BlockSpan::of_block(next.at, section).widen(&next.partition, len, route);
        Some((span, WindowRead::begin_early(table, span.section, self.options)?))
    }
}
