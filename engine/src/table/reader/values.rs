//! Reading framed values. The cache keeps a whole value like a block.
#![deny(clippy::indexing_slicing, clippy::expect_used)]

use super::Table;
use crate::error::Result;
use crate::table::block::Layout;
use crate::table::footer::Section;
use crate::table::framed::{Piece, Pieces, Reference};
use crate::table::iterator::{WINDOW_MAX, Window, bulk_len};
use crate::table::{Block, Demand, FRAMED_LEN_MIN, ReadOptions};
use pinion_runtime::{SharedCopy, compiled_once, should_yield, yield_now};
use std::borrow::Cow;
use std::cell::Cell;
use std::rc::Rc;

/// A value that was not read yet. It can still be read after its cursor has moved on.
pub(crate) struct FramedValue {
    pub(in crate::table) reader: Rc<ValueReader>,
    pub(in crate::table) reference: Reference,
    /// The block with its entry, and the entry's place there.
    pub(in crate::table) block: Block,
    pub(in crate::table) entry: usize,
}

/// Reads the framed values of one cursor or one lookup.
pub(in crate::table) struct ValueReader {
    table: Table,
    options: ReadOptions,
    window: Cell<Window>,
    /// The latest values that were read without leaving one out.
    run: Cell<Option<Section>>,
}

/// Reads the pieces of one value.
pub(in crate::table) struct PieceReader<'a> {
    reader: &'a ValueReader,
    window: Window,
    pieces: Pieces,
    /// The value with the neighbours that are read ahead, if there are any.
    span: Option<Section>,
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
        Ok(PieceReader { reader, window: reader.window.take(), pieces, span: self.span(demand) })
    }

    /// Decides what is read ahead. Newer tables may hide any value, so a scan reads ahead only half
    /// as much as it has used in a row.
    fn span(&self, demand: &Demand<'_>) -> Option<Section> {
        let (ValueReader { table, options, run, .. }, own) =
            (&*self.reader, self.reference.section);
        let is_backward = run.get().is_some_and(|run| own.offset < run.offset);
        let before = run.get().filter(|run| run.gap_to(own) < FRAMED_LEN_MIN as u64);
        run.set(Some(before.map_or(own, |before| before.with(own))));
        let wanted = match options {
            ReadOptions::Bulk => bulk_len(table),
            ReadOptions::Scan => {
                let used = before?.len as usize;
                let needed = demand.bytes_left(used, 0).unwrap_or(WINDOW_MAX);
                (own.len as usize + used / 2).min(needed).min(WINDOW_MAX)
            }
        };
        let (bytes, mut span, mut entry) = (self.block.bytes(), own, self.entry);
        let layout = Layout::read(bytes)?;
        loop {
            entry = if is_backward { entry.wrapping_sub(1) } else { entry + 1 };
            if entry >= layout.len() {
                break;
            }
            let next = table.reference(&layout.record(bytes, entry));
            match next.map_or(span, |next| span.with(next.section)) {
                wider if wider.len as usize <= wanted => span = wider,
                _ => break,
            }
        }
        (span != own).then_some(span)
    }
}

impl ValueReader {
    pub(in crate::table) fn new(table: &Table, options: ReadOptions) -> Rc<Self> {
        Rc::new(Self {
            table: table.clone(),
            options,
            window: Cell::default(),
            run: Cell::new(None),
        })
    }
}

impl PieceReader<'_> {
    pub(in crate::table) async fn next(&mut self) -> Result<Option<Piece<'_>>> {
        if self.pieces.is_empty() {
            return Ok(None);
        }
        let ValueReader { table, options, .. } = self.reader;
        if let Some(wanted) = self.pieces.lacks(&self.window) {
            self.window.fill(table, self.span.unwrap_or(wanted), *options).await?;
        }
        let piece = self.pieces.take(&self.window, table.0.salt, table.path());
        piece.map(Some).inspect_err(|_| table.set_damaged())
    }
}

impl Drop for PieceReader<'_> {
    fn drop(&mut self) {
        self.reader.window.set(std::mem::take(&mut self.window));
    }
}

impl Table {
    /// The plain bytes of one of this table's pieces.
    pub(in crate::table) fn open_piece<'a>(&self, piece: &Piece<'a>) -> Result<Cow<'a, [u8]>> {
        piece.stored.open().map_err(|what| self.corrupt(piece.offset, what))
    }
}
