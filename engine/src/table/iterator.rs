//! Iterating over a table's point entries, forward and backward.
//!
//! Every movement is one function that either completes or says what it needs; the waiting form
//! reads that and asks again. So both forms do the same, and within cached blocks neither waits.
//!
//! Cost: a step within a block puts the key together (about 10 ns) and copies no value.
#![deny(clippy::indexing_slicing, clippy::expect_used)]

mod ahead;
mod whole;

pub(crate) use self::ahead::Demand;
pub(super) use self::ahead::{WINDOW_MAX, Window, bulk_len};
pub use self::whole::TableIterator;

use self::ahead::Ahead;
use super::block::{Layout, Target};
use super::footer::Section;
use super::reader::{FramedValue, Partition, Table, ValueReader};
use super::{Block, EntryKind, EntryRef, VALUE_HEAD_LEN};
use crate::cache::Home;
use crate::error::Result;
use pinion_runtime::fs::ALIGNMENT;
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
    partition: Option<(usize, Block, Layout)>,
    /// The block that was last read.
    fetched: Option<(u64, Block)>,
    ahead: Ahead,
    window: Window,
    /// It is made at the first framed value.
    values: Option<Rc<ValueReader>>,
    at: At,
    block: Option<Block>,
    /// Its length in the file.
    block_len: usize,
    layout: Layout,
    entry: usize,
    valid: bool,
    key: Vec<u8>,
    /// Whether `key` is one of this block's.
    key_within: bool,
    sequence: u64,
    kind: EntryKind,
    value: Range<usize>,
}

/// A block's place in the index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct At {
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

/// What a movement needs before it can be done.
enum Need {
    Partition(usize),
    Block(At, Section),
}

type Step = std::result::Result<(), Need>;

impl TableCursor {
    pub(super) fn new(table: Table, options: ReadOptions) -> Self {
        Self {
            ahead: Ahead::new(options, &table),
            table,
            options,
            partition: None,
            fetched: None,
            window: Window::default(),
            values: None,
            at: At::default(),
            block: None,
            block_len: 0,
            layout: Layout::default(),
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

    #[inline]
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

    fn value(&self) -> &[u8] {
        let bytes = self.block.as_ref().map_or(&[][..], Block::bytes);
        bytes.get(self.value.clone()).unwrap_or_default()
    }

    pub(crate) async fn seek(&mut self, key: &[u8], sequence: u64) -> Result<()> {
        self.run(Movement::Seek(Target { key, sequence }), None).await
    }

    pub(crate) async fn seek_for_prev(&mut self, key: &[u8], sequence: u64) -> Result<()> {
        self.run(Movement::SeekForPrev(Target { key, sequence }), None).await
    }

    pub(crate) async fn next(&mut self, demand: &Demand<'_>) -> Result<()> {
        if self.try_next() { Ok(()) } else { self.run(Movement::Next, Some(demand)).await }
    }

    pub(crate) async fn prev(&mut self, demand: &Demand<'_>) -> Result<()> {
        if self.try_prev() { Ok(()) } else { self.run(Movement::Prev, Some(demand)).await }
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

    async fn run(&mut self, movement: Movement<'_>, demand: Option<&Demand<'_>>) -> Result<()> {
        while let Err(need) = self.step(movement) {
            // Each turn brings what the movement asked for, so it asks for something else the next
            // time.
            if let Err(error) = self.fetch(need, movement, demand).await {
                self.valid = false;
                return Err(error);
            }
        }
        Ok(())
    }

    fn step(&mut self, movement: Movement<'_>) -> Step {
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

    fn step_seek(&mut self, target: Target<'_>) -> Step {
        match self.enter(target)? {
            None => self.stand_nowhere(),
            Some(entry) if entry < self.layout.len() => {
                self.note_seek(self.layout.len() - entry);
                self.stand_at(entry);
            }
            // Between the block's last entry and its separator.
            Some(entry) => return self.step_next(entry),
        }
        Ok(())
    }

    fn step_seek_for_prev(&mut self, target: Target<'_>) -> Step {
        let Some(entry) = self.enter(target)? else {
            return self.enter_last(self.table.children());
        };
        self.note_seek(entry);
        if entry < self.layout.len() {
            self.stand_at(entry);
            if self.key == target.key && self.sequence == target.sequence {
                return Ok(());
            }
        }
        self.step_prev(entry)
    }

    /// Notes that a scan begins here, and will use so many entries of this block.
    fn note_seek(&mut self, entries: usize) {
        self.ahead.used = self.block_len * entries / self.layout.len();
    }

    fn step_next(&mut self, entry: usize) -> Step {
        if entry + 1 < self.layout.len() {
            self.stand_at(entry + 1);
            return Ok(());
        }
        let At { child, index } = self.at;
        if index + 1 < self.blocks_in(child)? {
            self.load(At { child, index: index + 1 })?;
            self.stand_at(0);
            return Ok(());
        }
        self.enter_first(child + 1)
    }

    fn step_prev(&mut self, entry: usize) -> Step {
        if entry > 0 {
            self.stand_at(entry - 1);
            return Ok(());
        }
        let At { child, index } = self.at;
        if index > 0 {
            self.load(At { child, index: index - 1 })?;
            self.stand_at(self.layout.len() - 1);
            return Ok(());
        }
        self.enter_last(child)
    }

    /// Goes to the first entry of a partition, or nowhere when there is no such partition.
    fn enter_first(&mut self, child: usize) -> Step {
        if child >= self.table.children() {
            self.stand_nowhere();
            return Ok(());
        }
        self.load(At { child, index: 0 })?;
        self.stand_at(0);
        Ok(())
    }

    /// Goes to the last entry of the partition before `child`, or nowhere when there is none.
    fn enter_last(&mut self, child: usize) -> Step {
        let Some(child) = child.checked_sub(1) else {
            self.stand_nowhere();
            return Ok(());
        };
        let blocks = self.blocks_in(child)?;
        self.load(At { child, index: blocks - 1 })?;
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
        self.load(At { child, index })?;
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
        let partition = self.table.cached_partition(child).ok_or(Need::Partition(child))?;
        let seen = look(&partition);
        if let Partition::Read(block, layout) = partition {
            self.partition = Some((child, block, layout));
        }
        Ok(seen)
    }

    /// Makes the block at `at` the current one.
    fn load(&mut self, at: At) -> Step {
        if self.block.is_some() && self.at == at {
            return Ok(());
        }
        let section = self.with_partition(at.child, |partition| partition.section(at.index))?;
        let section = section.unwrap_or_default();
        let block = match &self.fetched {
            Some((offset, block)) if *offset == section.offset => Some(block.clone()),
            _ => self.cached(at, section),
        };
        let Some(block) = block else { return Err(Need::Block(at, section)) };
        let Some(layout) = Layout::read(block.bytes()) else {
            return Err(Need::Block(at, section));
        };
        self.fetched = None;
        self.layout = layout;
        self.block = Some(block);
        self.block_len = section.len as usize;
        self.ahead.used += self.block_len;
        self.at = at;
        self.key_within = false;
        Ok(())
    }

    /// A block from what was read ahead, or from the cache.
    fn cached(&mut self, at: At, section: Section) -> Option<Block> {
        // A damaged block is read again by itself, and that read tells.
        if let Ok(Some(block)) = self.block_ahead(at, section) {
            return Some(block);
        }
        match self.options {
            ReadOptions::Bulk => self.table.cache().peek(self.table.block_key(section.offset)),
            ReadOptions::Scan => {
                let frames = self.table.frames(at.child);
                let home = Home::of(frames.as_ref(), at.index);
                self.table.cache().get(self.table.block_key(section.offset), home)
            }
        }
    }

    /// A block from what was read ahead; a scan's enters the cache when it is used.
    fn block_ahead(&self, at: At, section: Section) -> Result<Option<Block>> {
        let Some(frame) = self.window.get(section) else { return Ok(None) };
        let block = self.table.unseal_block(frame, section.offset)?;
        if self.options == ReadOptions::Scan {
            let frames = self.table.frames(at.child);
            let home = Home::of(frames.as_ref(), at.index);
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
        let record = self.layout.record(bytes, entry);
        self.layout.key_into(bytes, entry, &record, self.key_within, &mut self.key);
        self.sequence = self.layout.sequence(&record);
        self.kind = record.kind();
        self.value = self.layout.value_range(bytes, entry, &record);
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

    async fn fetch(
        &mut self,
        need: Need,
        movement: Movement<'_>,
        demand: Option<&Demand<'_>>,
    ) -> Result<()> {
        let (at, section) = match need {
            Need::Partition(child) => {
                if let Partition::Read(block, layout) = self.table.partition(child).await? {
                    self.partition = Some((child, block, layout));
                }
                return Ok(());
            }
            Need::Block(at, section) => (at, section),
        };
        let backward =
            matches!(movement, Movement::Prev | Movement::SeekForPrev(_) | Movement::Last);
        let wanted = self.ahead.window_len(section, demand);
        if wanted > section.len as usize {
            let window = self.span(at, section, wanted, backward, demand.and_then(|it| it.bound));
            self.window.fill(&self.table, window, self.options).await?;
            if let Some(block) = self.block_ahead(at, section)? {
                self.fetched = Some((section.offset, block));
                return Ok(());
            }
        }
        let read = || self.table.read_block(section);
        let block = match self.options {
            ReadOptions::Bulk => read().await?,
            ReadOptions::Scan => {
                let key = self.table.block_key(section.offset);
                let frames = self.table.frames(at.child);
                self.table
                    .cache()
                    .get_or_read(key, Home::of(frames.as_ref(), at.index), read)
                    .await?
            }
        };
        self.fetched = Some((section.offset, block));
        Ok(())
    }

    /// The whole blocks of the partition that lie within `wanted` bytes of the block at `at`, in
    /// the direction of the movement. They end at framed values, and one block behind `bound`.
    fn span(
        &mut self,
        at: At,
        section: Section,
        wanted: usize,
        backward: bool,
        bound: Option<&[u8]>,
    ) -> Section {
        let widen = |partition: &Partition| {
            let last = bound.and_then(|key| partition.search(Target { key, sequence: u64::MAX }));
            let count = match backward {
                true => (at.index + 1).saturating_sub(last.unwrap_or(0)).min(at.index),
                false => (last.unwrap_or(partition.len()) + 1).saturating_sub(at.index),
            };
            let indexes =
                (1..=count).map(|step| if backward { at.index - step } else { at.index + step });
            let mut span = section;
            for next in indexes.map_while(|index| partition.section(index)) {
                if span.gap_to(next) >= ALIGNMENT as u64 || span.with(next).len as usize > wanted {
                    break;
                }
                span = span.with(next);
            }
            span
        };
        self.with_partition(at.child, widen).unwrap_or(section)
    }
}
