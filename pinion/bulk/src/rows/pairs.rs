//! Reads rows whose first cell is a key and whose second is its value: those of `raw batch-put`,
//! and those of `import` without the header `key,value`.

use super::escapes::marked_row;
use super::index::is_index;
use super::table::{is_header, unquoted};
use super::{
    EXTRA_CELLS, Extras, INDEX, Record, RecordSource, RowKind, Rows, WHOLE_ROWS,
    check_dropped_expiry, is_comment, separator_name,
};
use crate::options::file::{ExtraCells, FileArguments};
use anyhow::{bail, ensure};
use pinion_console::text::Notation;
use std::collections::VecDeque;
use std::io::Read;

/// Bytes of pairs that are held back at most while later rows may put them in doubt.
const HELD_BYTES_MAX: usize = 1 << 20;
/// The last row that may be a header below a caption.
const HEADER_ROW_MAX: u64 = 20;
const INDEX_IS_KEY: &str = "the first column has no title, and is taken as the key; if it is an \
    index of pandas, write the file with `index=False`";
const TTL: &str = "a time to live needs the header `key,value,ttl_ms`";

/// The pairs of a file.
pub(crate) struct Pairs {
    pub(super) rows: Rows,
    /// Pairs that are read ahead, so that a pipe is refused before its first row is written.
    held: VecDeque<(u64, Record)>,
}

impl Pairs {
    /// The pairs of `raw batch-put`.
    pub(crate) fn new(
        input: impl Read + 'static,
        format: &FileArguments,
        notation: Notation,
    ) -> anyhow::Result<Self> {
        let mut rows = Rows::at_start(input, format, notation, RowKind::Batch)?;
        rows.read_separator_line(format.separator, |_, _| false)?;
        Ok(Self::of_rows(rows))
    }

    pub(super) fn of_rows(rows: Rows) -> Self {
        Self { rows, held: VecDeque::new() }
    }

    fn next_pair(&mut self) -> anyhow::Result<Option<Record>> {
        let separator = self.rows.separator;
        loop {
            let is_comment = |line: &[u8]| is_comment(line, separator);
            let row = self.rows.read(is_comment, |rows, cells| {
                if rows.repeats_header(cells)? {
                    return Ok(None);
                }
                rows.pair(cells).map(Some)
            })?;
            match row {
                None => return Ok(None),
                Some(None) => {}
                Some(pair) => return Ok(pair),
            }
        }
    }
}

impl RecordSource for Pairs {
    fn record(&mut self) -> anyhow::Result<Option<(u64, Record)>> {
        if self.held.is_empty() {
            let mut bytes = 0;
            while let Some(pair) = self.next_pair()? {
                bytes += pair.key.len() + pair.value.len() + size_of::<Record>();
                self.held.push_back((self.rows.line, pair));
                if bytes > HELD_BYTES_MAX || !self.rows.doubts.is_open() {
                    break;
                }
            }
        }
        Ok(self.held.pop_front())
    }

    fn settle(&mut self) -> anyhow::Result<()> {
        self.rows.settled()
    }
}

impl Rows {
    fn pair(&mut self, cells: &[Vec<u8>]) -> anyhow::Result<Record> {
        self.cuts.check_width(cells)?;
        if cells.len() < 2 {
            let separator = separator_name(self.separator);
            bail!("there is no {separator} between key and value{}", self.advice(cells));
        }
        if let Some(record) = marked_row(cells, self.notation, &self.format)? {
            self.doubts.rule_out_titles();
            self.cuts.take_marked_row();
            return self.check_end(cells).map(|()| record);
        }
        self.refuse_late_header(cells)?;
        let row = cells;
        let cells = self.without_index(row)?;
        self.check_titled_cells(row, row.len() - cells.len() + 2)?;
        let is_hex = self.notation == Notation::Hex && cells[0].iter().all(u8::is_ascii_hexdigit);
        if !(self.format.no_header || is_hex) {
            let pair = [cells[0].as_slice(), &cells[1]];
            self.doubts.look_below_caption(self.line, pair, self.count == 2);
            if self.may_have_titles() {
                self.doubts.look_for_titles(self.line, pair, self.is_plain());
            }
        }
        if self.format.extra_cells.is_none() {
            if cells.len() > 2 {
                ensure!(self.kind == RowKind::Batch, "{EXTRA_CELLS}; {TTL}; {WHOLE_ROWS}");
                ensure!(self.joins(cells), EXTRA_CELLS);
                self.note("the value includes further cells; --extra-cells ignore leaves them out");
            }
            self.doubts.count_cells(self.line, cells.len());
        }
        Ok(Record::new(self.key(&cells[0])?, self.value(&cells[1..])?))
    }

    /// Checks the cells from `first_extra` on by the titles that `--header` has skipped.
    fn check_titled_cells(&self, row: &[Vec<u8>], first_extra: usize) -> anyhow::Result<()> {
        let Some(titles) = self.skipped_header.as_ref().filter(|it| it.len() > first_extra) else {
            return Ok(());
        };
        let extra = first_extra..row.len();
        let mut expiries = self.expiry_columns.iter().filter(|column| extra.contains(column));
        match self.format.extra_cells {
            Some(ExtraCells::Keep) => Ok(()),
            Some(ExtraCells::Ignore) => expiries.try_for_each(|&column| {
                check_dropped_expiry(&titles[column], &row[column], &self.format)
            }),
            None if extra.is_empty() || (self.joins(row) && expiries.next().is_none()) => Ok(()),
            None => {
                let mut extras = Extras::default();
                for title in &titles[first_extra..] {
                    extras.add(title);
                }
                bail!("{} beyond the value; {EXTRA_CELLS}; {WHOLE_ROWS}", extras.subject("column"))
            }
        }
    }

    /// Refuses the header `key,value` below other text. `import` reads its columns, so only the
    /// lines above it are to be skipped there.
    fn refuse_late_header(&self, cells: &[Vec<u8>]) -> anyhow::Result<()> {
        let is_import = self.kind == RowKind::Import;
        let is_late = (is_import || self.count > 1) && self.count <= HEADER_ROW_MAX;
        ensure!(
            self.format.no_header || !(is_late && is_header(cells)),
            "this looks like the header; pass --skip-lines {} to skip all lines above its pairs, \
             or --no-header if it is data",
            self.line - u64::from(is_import)
        );
        Ok(())
    }

    /// Whether the first pair may be titles. `--header` may have skipped only a caption.
    fn may_have_titles(&self) -> bool {
        let is_caption = |cells: &[Vec<u8>]| cells[1..].iter().all(Vec::is_empty);
        self.skipped_header.as_deref().is_none_or(is_caption)
    }

    /// Whether the row is the one that `--header` has skipped, as in joined files.
    fn repeats_header(&mut self, cells: &[Vec<u8>]) -> anyhow::Result<bool> {
        let Some(header) = self.skipped_header.as_ref().filter(|it| it.len() == cells.len()) else {
            return Ok(false);
        };
        let is_same = |(title, cell): (&Vec<u8>, &Vec<u8>)| {
            unquoted(title).trim_ascii().eq_ignore_ascii_case(unquoted(cell).trim_ascii())
        };
        if header.iter().zip(cells).all(is_same) {
            self.marked_line = None;
            self.preamble.end();
            return Ok(true);
        }
        ensure!(
            !header.iter().rev().zip(cells).all(is_same),
            "the row is the header with its columns in reverse order; load each table from a file \
             of its own"
        );
        Ok(false)
    }

    /// Whether further cells are part of the value without an option. Scripts write tabs into
    /// values, but further cells of a spreadsheet are columns.
    fn joins(&self, cells: &[Vec<u8>]) -> bool {
        self.kind == RowKind::Batch && self.is_plain() && !cells.last().is_some_and(Vec::is_empty)
    }

    /// The cells of a pair. An index is left out if a key and a value follow it.
    fn without_index<'a>(&mut self, cells: &'a [Vec<u8>]) -> anyhow::Result<&'a [Vec<u8>]> {
        if !self.has_index {
            return Ok(cells);
        }
        ensure!(self.format.header, "the key is empty; {INDEX}");
        let ignores = self.format.extra_cells == Some(ExtraCells::Ignore);
        let has_index = cells.len() > 2 && is_index(&cells[0]);
        let is_key = match self.format.extra_cells {
            _ if ignores => !*self.drops_index.get_or_insert(has_index),
            Some(_) => true,
            None => cells.len() == 2 || self.joins(cells),
        };
        if is_key {
            self.note(INDEX_IS_KEY);
            return Ok(cells);
        }
        ensure!(
            has_index && (ignores || self.kind == RowKind::Import && cells.len() == 3),
            "{INDEX}; otherwise {EXTRA_CELLS}"
        );
        Ok(&cells[1..])
    }
}
