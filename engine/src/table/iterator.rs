//! Iterating over a table's point entries, forward and backward.
//!
//! Every movement is one function that either completes or says what it needs; the waiting form
//! reads that and asks again. So both forms do the same, and within cached blocks neither waits.
//!
//! Cost: a step within a block puts the key together (about 10 ns) and copies no value.
#![deny(clippy::indexing_slicing, clippy::expect_used)]

mod ahead;
mod fetch;
mod position;
mod whole;
mod window;

pub(crate) use self::ahead::Demand;
pub(super) use self::ahead::{WINDOW_MAX, bulk_len};
pub(crate) use self::fetch::Route;
pub(super) use self::position::values_after;
pub use self::whole::TableIterator;
pub(super) use self::window::{ReadaheadWindow, WindowRead};

use self::ahead::Readahead;
use self::fetch::Windows;
use super::block::{BlockLayout, Target};
use super::footer::Section;
use super::reader::{FramedValue, Partition, Table, ValueReader};
use super::{Block, EntryKind, EntryRef, VALUE_HEAD_LEN};
use crate::cache::FrameRef;
use crate::error::Result;
use std::ops::Range;
use std::rc::Rc;

/// How an iterator reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadOptions {
    /// For a caller's scan: blocks that are read stay in the cache as far as its policy wants them,
    /// and from the second block on more and more is read ahead.
    #[default]
    Scan,
    /// For compaction and other passes over a whole table: large reads from the start, and what is
    /// read does not enter the cache.
    Bulk,
}

/// A [`TableIterator`] whose entries have only the heads of [framed values](Self::framed).
pub(crate) struct TableCursor {
    table: Table,
    options: ReadOptions,
    /// The partition that was last read through the cache.
    partition: Option<(usize, Block, BlockLayout)>,
    /// The one before, until the movement ends. A step over their border needs both, and a full
    /// cache may keep neither.
    partition_before: Option<(usize, Block, BlockLayout)>,
    /// The block that was last read.
    fetched: Option<(u64, Block)>,
    pace: Readahead,
    windows: Windows,
    /// It is made at the first framed value.
    values: Option<Rc<ValueReader>>,
    at: BlockIndex,
    block: Option<Block>,
    /// Its position in the file.
    section: Section,
    layout: BlockLayout,
    entry: usize,
    valid: bool,
    key: Vec<u8>,
    /// Whether `key` is one of this block's.
    key_within: bool,
    sequence: u64,
    kind: EntryKind,
    value: Range<usize>,
}

/// A block's position in the index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct BlockIndex {
    child: usize,
    index: usize,
}

/// A movement.
#[derive(Clone, Copy)]
enum Movement<'a> {
    Seek(Target<'a>),
    SeekForPrev(Target<'a>),
    First,
    Last,
    Next,
    Prev,
}

impl Movement<'_> {
    fn is_backward(self) -> bool {
        matches!(self, Self::Prev | Self::SeekForPrev(_) | Self::Last)
    }
}

/// What a movement needs before it can be done.
enum Need {
    Partition(usize),
    Block(BlockIndex, Section),
    /// Nothing is missing, but it is time to begin the read of the next window.
    EarlyRead,
}

type CursorStep = std::result::Result<(), Need>;

impl TableCursor {
    pub(super) fn new(table: Table, options: ReadOptions) -> Self {
        Self {
            pace: Readahead::new(options, &table),
            table,
            options,
            partition: None,
            partition_before: None,
            fetched: None,
            windows: Windows::default(),
            values: None,
            at: BlockIndex::default(),
            block: None,
            section: Section::default(),
            layout: BlockLayout::default(),
            entry: 0,
            valid: false,
            key: Vec::new(),
            key_within: false,
            sequence: 0,
            kind: EntryKind::Put,
            value: 0..0,
        }
    }

    #[inline]
    pub(crate) fn valid(&self) -> bool {
        self.valid
    }

    #[expect(clippy::inline_always, reason = "a scan calls it for each entry")]
    #[inline(always)]
    pub(crate) fn entry(&self) -> EntryRef<'_> {
        assert!(self.valid, "the iterator stands at an entry");
        EntryRef { key: &self.key, sequence: self.sequence, kind: self.kind, value: self.value() }
    }

    #[inline]
    pub(crate) fn key(&self) -> &[u8] {
        &self.key
    }

    /// The entry's value, if the entry has only its head.
    pub(crate) fn framed(&self) -> Option<FramedValue> {
        let (reader, block, entry) = (self.values.as_ref()?, self.block.as_ref()?, self.entry);
        let reference = self.table.reference(&self.layout.record(block.bytes(), entry))?;
        Some(FramedValue { reader: reader.clone(), reference, block: block.clone(), entry })
    }

    #[inline]
    fn value(&self) -> &[u8] {
        let bytes = self.block.as_ref().map_or(&[][..], Block::bytes);
        bytes.get(self.value.clone()).unwrap_or_default()
    }

    /// See [`TableIterator::seek`]. A `route` says that a scan comes here from the table before.
    pub(crate) async fn seek(
        &mut self,
        key: &[u8],
        sequence: u64,
        route: Option<&Route<'_>>,
    ) -> Result<()> {
        self.run(Movement::Seek(Target { key, sequence }), route).await
    }

    /// The same for the last entry of a key before `key`.
    pub(crate) async fn seek_before(
        &mut self,
        key: &[u8],
        route: Option<&Route<'_>>,
    ) -> Result<()> {
        self.run(Movement::SeekForPrev(Target { key, sequence: u64::MAX }), route).await
    }

    /// Goes on by one entry.
    pub(crate) async fn advance(&mut self, route: &Route<'_>) -> Result<()> {
        let movement = if route.is_backward { Movement::Prev } else { Movement::Next };
        self.run(movement, Some(route)).await
    }

    #[inline]
    pub(crate) fn try_next(&mut self) -> bool {
        if self.valid && self.entry + 1 < self.layout.len() {
            self.stand_at(self.entry + 1);
            return true;
        }
        self.step(Movement::Next).is_ok()
    }

    #[inline]
    pub(crate) fn try_prev(&mut self) -> bool {
        if self.valid && self.entry > 0 {
            self.stand_at(self.entry - 1);
            return true;
        }
        self.step(Movement::Prev).is_ok()
    }

    pub(crate) fn try_seek(&mut self, key: &[u8], sequence: u64) -> bool {
        self.valid = false;
        self.step(Movement::Seek(Target { key, sequence })).is_ok()
    }

    pub(crate) fn try_seek_for_prev(&mut self, key: &[u8], sequence: u64) -> bool {
        self.valid = false;
        self.step(Movement::SeekForPrev(Target { key, sequence })).is_ok()
    }

    /// Notes that a scan begins at the present entry.
    pub(crate) fn note_seek(&mut self, is_backward: bool) {
        self.pace.note_seek(self.rest_of_block(is_backward));
    }

    /// About how many bytes of the block's frame belong to the present entry and those to come.
    fn rest_of_block(&self, is_backward: bool) -> usize {
        if !self.valid {
            return 0;
        }
        let entries = if is_backward { self.entry + 1 } else { self.layout.len() - self.entry };
        self.section.len as usize * entries / self.layout.len()
    }

    async fn run(&mut self, movement: Movement<'_>, route: Option<&Route<'_>>) -> Result<()> {
        while let Err(need) = self.step(movement) {
            // Each iteration brings what the movement asked for, so it asks for something else the
            // next time.
            if let Err(error) = self.fetch(need, movement.is_backward(), route).await {
                self.valid = false;
                return Err(error);
            }
        }
        self.partition_before = None;
        Ok(())
    }

    fn step(&mut self, movement: Movement<'_>) -> CursorStep {
        match movement {
            Movement::Seek(target) => self.step_seek(target),
            Movement::SeekForPrev(target) => self.step_seek_for_prev(target),
            Movement::First => self.enter_first(0),
            Movement::Last => self.enter_last(self.table.children()),
            Movement::Next => {
                assert!(self.valid, "the iterator stands at an entry");
                self.step_next(self.entry)
            }
            Movement::Prev => {
                assert!(self.valid, "the iterator stands at an entry");
                self.step_prev(self.entry)
            }
        }
    }

    fn step_seek(&mut self, target: Target<'_>) -> CursorStep {
        match self.enter(target)? {
            None => self.stand_nowhere(),
            Some(entry) if entry < self.layout.len() => self.stand_at(entry),
            // Between the block's last entry and its separator.
            Some(entry) => return self.step_next(entry),
        }
        Ok(())
    }

    fn step_seek_for_prev(&mut self, target: Target<'_>) -> CursorStep {
        let Some(entry) = self.enter(target)? else {
            return self.enter_last(self.table.children());
        };
        if entry < self.layout.len() {
            self.stand_at(entry);
            if self.key == target.key && self.sequence == target.sequence {
                return Ok(());
            }
        }
        self.step_prev(entry)
    }

    fn step_next(&mut self, entry: usize) -> CursorStep {
        if entry + 1 < self.layout.len() {
            self.stand_at(entry + 1);
            return Ok(());
        }
        let BlockIndex { child, index } = self.at;
        if index + 1 < self.blocks_in(child)? {
            self.load(BlockIndex { child, index: index + 1 })?;
            self.prefetch(index + 2);
            self.stand_at(0);
            return Ok(());
        }
        self.enter_first(child + 1)
    }

    fn step_prev(&mut self, entry: usize) -> CursorStep {
        if entry > 0 {
            self.stand_at(entry - 1);
            return Ok(());
        }
        let BlockIndex { child, index } = self.at;
        if index > 0 {
            self.load(BlockIndex { child, index: index - 1 })?;
            self.prefetch(index.wrapping_sub(2));
            self.stand_at(self.layout.len() - 1);
            return Ok(());
        }
        self.enter_last(child)
    }

    /// Goes to the first entry of a partition, or nowhere when there is no such partition.
    fn enter_first(&mut self, child: usize) -> CursorStep {
        if child >= self.table.children() {
            self.stand_nowhere();
            return Ok(());
        }
        self.load(BlockIndex { child, index: 0 })?;
        self.stand_at(0);
        Ok(())
    }

    /// Goes to the last entry of the partition before `child`, or nowhere when there is none.
    fn enter_last(&mut self, child: usize) -> CursorStep {
        let Some(child) = child.checked_sub(1) else {
            self.stand_nowhere();
            return Ok(());
        };
        let blocks = self.blocks_in(child)?;
        self.load(BlockIndex { child, index: blocks - 1 })?;
        self.stand_at(self.layout.len() - 1);
        Ok(())
    }

    /// Loads the block that may hold `target`, and finds the first entry at or behind it; `None`
    /// when all entries are before it.
    fn enter(&mut self, target: Target<'_>) -> std::result::Result<Option<usize>, Need> {
        let Some(child) = self.table.child_of(target) else { return Ok(None) };
        let Some(index) = self.with_partition(child, |partition| partition.search(target))? else {
            return Ok(None);
        };
        self.load(BlockIndex { child, index })?;
        let bytes = self.block.as_ref().map_or(&[][..], Block::bytes);
        Ok(Some(self.layout.search(bytes, target).0))
    }

    fn blocks_in(&mut self, child: usize) -> std::result::Result<usize, Need> {
        self.with_partition(child, Partition::len)
    }

    fn with_partition<T>(
        &mut self,
        child: usize,
        look: impl FnOnce(&Partition) -> T,
    ) -> std::result::Result<T, Need> {
        if let Some((held, block, layout)) = &self.partition
            && *held == child
        {
            return Ok(look(&Partition::Read(block.clone(), *layout)));
        }
        if let Some((held, block, layout)) = &self.partition_before
            && *held == child
        {
            return Ok(look(&Partition::Read(block.clone(), *layout)));
        }
        let partition = self.table.cached_partition(child).ok_or(Need::Partition(child))?;
        let seen = look(&partition);
        if let Partition::Read(block, layout) = partition {
            self.partition = Some((child, block, layout));
        }
        Ok(seen)
    }

    /// Makes the block at `at` the current one.
    fn load(&mut self, at: BlockIndex) -> CursorStep {
        if self.block.is_some() && self.at == at {
            return Ok(());
        }
        if self.windows.is_early_read_due(&self.pace) {
            return Err(Need::EarlyRead);
        }
        let section = self.with_partition(at.child, |partition| partition.section(at.index))?;
        let section = section.unwrap_or_default();
        let block = match &self.fetched {
            Some((offset, block)) if *offset == section.offset => Some(block.clone()),
            _ => self.cached(at, section),
        };
        let Some(block) = block else { return Err(Need::Block(at, section)) };
        let Some(layout) = BlockLayout::read(block.bytes()) else {
            return Err(Need::Block(at, section));
        };
        self.fetched = None;
        self.layout = layout;
        self.block = Some(block);
        self.section = section;
        self.pace.used += section.len as usize;
        self.at = at;
        self.key_within = false;
        Ok(())
    }

    /// Prefetches the start of a block of the current partition, if it is cached.
    fn prefetch(&self, index: usize) {
        if let Some(home) = FrameRef::of(self.table.frames(self.at.child).as_ref(), index) {
            home.touch_block();
        }
    }

    /// A block from what was read ahead, or from the cache.
    fn cached(&mut self, at: BlockIndex, section: Section) -> Option<Block> {
        // A damaged block is read again by itself, and that read tells.
        if let Ok(Some(block)) = self.block_ahead(at, section) {
            return Some(block);
        }
        match self.options {
            ReadOptions::Bulk => self.table.cache().peek(self.table.block_key(section.offset)),
            ReadOptions::Scan => {
                let frames = self.table.frames(at.child);
                let home = FrameRef::of(frames.as_ref(), at.index);
                self.table.cache().get(self.table.block_key(section.offset), home)
            }
        }
    }

    /// A block from what was read ahead; a scan's enters the cache when it is used.
    fn block_ahead(&self, at: BlockIndex, section: Section) -> Result<Option<Block>> {
        let Some(frame) = self.windows.get(section) else { return Ok(None) };
        let block = self.table.unseal_block(frame, section.offset)?;
        if self.options == ReadOptions::Scan {
            let frames = self.table.frames(at.child);
            let home = FrameRef::of(frames.as_ref(), at.index);
            self.table.cache().count_miss();
            self.table.cache().insert(self.table.block_key(section.offset), &block, home);
        }
        Ok(Some(block))
    }

    fn stand_nowhere(&mut self) {
        self.valid = false;
    }

    /// Takes apart the entry at `entry` of the current block.
    #[inline]
    fn stand_at(&mut self, entry: usize) {
        let bytes = self.block.as_ref().map_or(&[][..], Block::bytes);
        let (record, value) = self.layout.entry_into(bytes, entry, self.key_within, &mut self.key);
        self.sequence = self.layout.sequence(&record);
        self.kind = record.kind();
        self.value = value;
        self.key_within = true;
        self.entry = entry;
        self.valid = true;
        if self.kind == EntryKind::Delete && self.table.reference(&record).is_some() {
            self.stand_at_framed();
        }
    }

    #[cold]
    fn stand_at_framed(&mut self) {
        self.kind = EntryKind::Put;
        self.value.end = self.value.start + VALUE_HEAD_LEN;
        self.values.get_or_insert_with(|| ValueReader::new(&self.table, self.options));
    }
}
