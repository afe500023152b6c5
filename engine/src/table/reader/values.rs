//! Reading framed values. The cache keeps a whole value like a block.
//!
//! A window has values of one block, or a part of a large value. The next window is read while one
//! is used: the value's next part, the block's next values, or the values of the next block.
#![deny(clippy::indexing_slicing, clippy::expect_used)]

use super::Table;
use crate::error::Result;
use crate::table::block::{BlockLayout, Target};
use crate::table::footer::Section;
use crate::table::framed::{Piece, Pieces, READ_LEN_MAX, Reference};
use crate::table::iterator::{ReadaheadWindow, WINDOW_MAX, WindowRead, bulk_len, values_after};
use crate::table::{Block, Demand, FRAMED_LEN_MIN, ReadOptions, Route};
use pinion_runtime::fs::ALIGNMENT;
use pinion_runtime::{SharedCopy, after_ready_tasks, compiled_once, should_yield, yield_now};
use std::borrow::Cow;
use std::cell::Cell;
use std::rc::Rc;

/// The values of a block are read at once up to so many bytes. A block with more has one value.
const BLOCK_VALUES_MAX: u32 = 1 << 20;

/// A value that was not read yet. It can still be read after its cursor has moved on.
pub(crate) struct FramedValue {
    pub(in crate::table) reader: Rc<ValueReader>,
    pub(in crate::table) reference: Reference,
    /// The block with its entry, and the entry's index there.
    pub(in crate::table) block: Block,
    pub(in crate::table) entry: usize,
}

/// Reads the framed values of one cursor or one lookup.
pub(in crate::table) struct ValueReader {
    table: Table,
    options: ReadOptions,
    window: Cell<ReadaheadWindow>,
    early: Cell<Option<WindowRead>>,
    /// The latest window that could not be read. Its values are read one by one.
    failed: Cell<Section>,
    /// The latest values that were read without leaving one out.
    run: Cell<Option<Section>>,
    /// How full the page was before the first of them.
    filled: Cell<u64>,
}

/// Reads the pieces of one value.
pub(in crate::table) struct PieceReader<'a> {
    value: &'a FramedValue,
    window: ReadaheadWindow,
    pieces: Pieces,
    reach: Reach,
}

/// How far the neighbours of a value are read ahead.
#[derive(Clone, Copy)]
struct Reach {
    is_backward: bool,
    /// Bytes of the value's window, and of that and the next one together.
    window: usize,
    both: usize,
    /// The first window of the next block's values, if it may be within reach.
    next_block: Option<Section>,
}

impl FramedValue {
    /// The value's length.
    pub(crate) fn len(&self) -> usize {
        self.reference.value_len as usize
    }

    /// The whole value.
    #[compiled_once(?Send)]
    pub(crate) async fn read(&self, demand: &Demand<'_>) -> Result<Block> {
        let (cache, offset) = (self.table().cache(), self.reference.section.offset);
        let key = self.table().block_key(offset);
        let read = || self.read_uncached(demand);
        match self.reader.options {
            ReadOptions::Scan => cache.get_or_read(key, None, read).await,
            ReadOptions::Bulk => match cache.peek(key) {
                Some(value) => Ok(value),
                None => read().await,
            },
        }
    }

    async fn read_uncached(&self, demand: &Demand<'_>) -> Result<Block> {
        let mut pieces = self.pieces(demand)?;
        let mut value = SharedCopy::new(self.len());
        while let Some(piece) = pieces.next().await? {
            value.append(&self.table().open_piece(&piece)?);
            if should_yield() {
                yield_now().await;
            }
        }
        Ok(Block::new(value.finish()))
    }

    pub(in crate::table) fn table(&self) -> &Table {
        &self.reader.table
    }

    pub(in crate::table) fn pieces(&self, demand: &Demand<'_>) -> Result<PieceReader<'_>> {
        let (reader, table) = (&*self.reader, self.table());
        let pieces = Pieces::new(self.reference, &table.0.data())
            .map_err(|what| table.corrupt(self.reference.section.offset, what))?;
        Ok(PieceReader {
            value: self,
            window: reader.window.take(),
            pieces,
            reach: self.reach(demand),
        })
    }

    /// Decides what is read ahead. Newer tables may hide any value, so a scan reads ahead only half
    /// as much as it has used in a row.
    fn reach(&self, demand: &Demand<'_>) -> Reach {
        let (ValueReader { table, options, run, filled, .. }, own) =
            (&*self.reader, self.reference.section);
        let is_backward = run.get().is_some_and(|run| own.offset < run.offset);
        let before = run.get().filter(|run| run.gap_to(own) < FRAMED_LEN_MIN as u64);
        run.set(Some(before.map_or(own, |before| before.with(own))));
        let used = before.map_or(0, |before| before.len as usize);
        if before.is_none() {
            filled.set(demand.filled);
        }
        let needed = demand.bytes_left(used, filled.get()).unwrap_or(usize::MAX);
        let both = (own.len as usize + used / 2).min(needed);
        let window = match options {
            ReadOptions::Bulk => bulk_len(table),
            ReadOptions::Scan => both.min(WINDOW_MAX),
        };
        let route = Route { is_backward, demand: *demand, following: None };
        let next_block = (both > own.len as usize).then(|| self.next_block(&route)).flatten();
        Reach { is_backward, window, both, next_block }
    }

    /// The first window of the values of the block that a scan uses next.
    fn next_block(&self, route: &Route<'_>) -> Option<Section> {
        let (bytes, mut key) = (self.block.bytes(), Vec::new());
        let layout = BlockLayout::read(bytes)?;
        let record = layout.record(bytes, self.entry);
        layout.key_into(bytes, self.entry, &record, false, &mut key);
        let entry = Target { key: &key, sequence: layout.sequence(&record) };
        // Less than a page may be the padding after a block.
        let all =
            values_after(self.table(), entry, route).filter(|it| it.len as usize >= ALIGNMENT)?;
        Some(match all.len <= BLOCK_VALUES_MAX {
            true => all,
            false => Section::between(all.offset, all.offset + READ_LEN_MAX + ALIGNMENT as u64),
        })
    }

    /// The longest row of the block's values that has at most `len` bytes. It begins with this
    /// value, or with the first one after it that is not in `held`.
    fn row(&self, held: Section, len: usize, is_backward: bool) -> Option<Section> {
        let (bytes, mut entry) = (self.block.bytes(), self.entry);
        let (layout, mut row) = (BlockLayout::read(bytes)?, None::<Section>);
        while entry < layout.len() {
            let next = self.table().reference(&layout.record(bytes, entry));
            if let Some(next) = next.map(|it| it.section).filter(|it| !held.contains(*it)) {
                let wider = row.map_or(next, |row| row.with(next));
                if wider.len as usize > len {
                    break;
                }
                row = Some(wider);
            }
            entry = if is_backward { entry.wrapping_sub(1) } else { entry + 1 };
        }
        row
    }
}

impl ValueReader {
    pub(in crate::table) fn new(table: &Table, options: ReadOptions) -> Rc<Self> {
        Rc::new(Self {
            table: table.clone(),
            options,
            window: Cell::default(),
            early: Cell::default(),
            failed: Cell::default(),
            run: Cell::new(None),
            filled: Cell::new(0),
        })
    }
}

impl PieceReader<'_> {
    pub(in crate::table) async fn next(&mut self) -> Result<Option<Piece<'_>>> {
        if self.pieces.is_empty() {
            return Ok(None);
        }
        if let Some(wanted) = self.pieces.lacks(&self.window) {
            self.fill(wanted).await?;
        }
        let table = self.value.table();
        let piece = self.pieces.take(&self.window, table.0.salt, table.path());
        piece.map(Some).inspect_err(|_| table.set_damaged())
    }

    /// Gets a window that has the bytes that are `wanted`, and begins to read the next one.
    #[compiled_once(?Send)]
    async fn fill(&mut self, wanted: Section) -> Result<()> {
        let ValueReader { table, options, early, failed, .. } = &*self.value.reader;
        self.window = ReadaheadWindow::default();
        let early = early.take().filter(|read| read.has(table, wanted));
        if !failed.get().contains(wanted) {
            let read =
                early.unwrap_or_else(|| WindowRead::begin(table, self.span(wanted), *options));
            let part = read.part();
            self.read_early(self.neighbours_after(part)).await;
            match read.finish().await {
                // A neighbour's damage must not fail this value.
                Err(_) if part != wanted => failed.set(part),
                window => self.window = window?,
            }
        }
        if self.window.get(wanted).is_none() {
            self.window = WindowRead::begin(table, wanted, *options).finish().await?;
        }
        self.read_early(self.pieces.lacks_later(&self.window)).await;
        Ok(())
    }

    /// The bytes that are `wanted`, with the neighbours that are read together with them.
    fn span(&self, wanted: Section) -> Section {
        let Reach { is_backward, window, .. } = self.reach;
        let row = self.value.row(Section::default(), window, is_backward);
        row.filter(|row| row.contains(wanted)).unwrap_or(wanted)
    }

    /// The neighbours that are read early, while the window `part` is used.
    fn neighbours_after(&self, part: Section) -> Option<Section> {
        let Reach { is_backward, window, both, next_block } = self.reach;
        let (value, table) = (self.value, self.value.table());
        let own = value.reference.section;
        let held = (part.end() >= own.end()).then_some(part.with(own))?;
        let space = both.checked_sub(held.len as usize)?;
        let next = match value.row(held, usize::MAX, is_backward) {
            Some(_) => value.row(held, space.min(window), is_backward)?,
            None => next_block.filter(|next| next.len as usize <= space)?,
        };
        let is_cached = table.cache().peek(table.block_key(next.offset)).is_some();
        (!is_cached).then_some(next)
    }

    async fn read_early(&self, part: Option<Section>) {
        let begin = |it| WindowRead::begin_early(self.value.table(), it, self.value.reader.options);
        if let Some(read) = part.and_then(begin) {
            self.value.reader.early.set(Some(read));
            // The core submits reads between two tasks.
            after_ready_tasks().await;
        }
    }
}

impl Drop for PieceReader<'_> {
    fn drop(&mut self) {
        self.value.reader.window.set(std::mem::take(&mut self.window));
    }
}

impl Table {
    /// The plain bytes of one of this table's pieces.
    pub(in crate::table) fn open_piece<'a>(&self, piece: &Piece<'a>) -> Result<Cow<'a, [u8]>> {
        piece.stored.open().map_err(|what| self.corrupt(piece.offset, what))
    }
}
