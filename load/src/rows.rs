//! Reads the rows of `raw batch-put`, `txn run` and `import`, as docs/command-line.md describes.
//!
//! A malformed row is an error at once. A row that can mean two things is only noted, because
//! later rows may show that the file is a dump. Callers ask [`Rows::settled`] before they write.

mod batches;
mod doubts;
mod escapes;
mod first_row;
mod quotes;
mod record;
mod separator_line;
mod table;
#[cfg(test)]
mod tests;
mod warnings;
mod wide_table;

pub(super) use batches::{BatchOptions, Batches, Records, progress_bar};
pub(super) use escapes::{Mark, unmarked_bytes};
pub(super) use quotes::unquote;
pub(super) use record::{Record, Title};
pub(super) use table::Table;
pub(super) use warnings::Warnings;
pub(super) use wide_table::WideTable;

use crate::options::file::{ExtraCells, FileArguments};
use anyhow::{Context as _, bail, ensure};
use doubts::Doubts;
use pinion_capnp::limits::KEY_BYTES_MAX;
use pinion_common::lines::{BYTE_ORDER_MARK, Lines};
use pinion_common::text::{Notation, excerpt};
use std::collections::VecDeque;
use std::io::Read;
use std::os::fd::AsFd as _;

const QUOTES: &str = "a cell begins with a quote, which is kept; pass --quotes if cells are \
    quoted and may span lines, or --no-quotes if the quotes are data";
const ODD_END: &str = "the line ends otherwise than the one before; if a CR or LF there is part \
    of a cell, put that cell in quotes and pass --quotes";
const INDEX: &str = "the first column has no title, like an index of pandas; if it is one, write \
    the file with `index=False`";
const INDEX_IS_KEY: &str = "the first column has no title, and is taken as the key; if it is an \
    index of pandas, write the file with `index=False`";
const SPACES: &str = "a cell begins or ends with a space, which is kept";
const LOST_QUOTES: &str = "the value's cells are joined without their quotes, so a separator \
    within a cell looks like one between cells; `import --key-field TITLE` keeps them apart";
const WHOLE_ROWS: &str = "--key-field TITLE stores each row as a JSON object";

/// The cells of a row, without their quotes but still escaped.
pub(super) type Cells = Vec<Vec<u8>>;

impl FileArguments {
    /// Opens the file, or standard input.
    #[expect(clippy::disallowed_types, reason = "the command line reads its input; no core runs")]
    pub fn open(&self) -> anyhow::Result<std::fs::File> {
        match self.file.as_os_str() == "-" {
            true => std::io::stdin().as_fd().try_clone_to_owned().map(Into::into),
            false => std::fs::File::open(&self.file),
        }
        .with_context(|| format!("cannot read {}", self.name()))
    }

    /// The file's name for messages.
    pub fn name(&self) -> String {
        match self.file.as_os_str() == "-" {
            true => "standard input".to_owned(),
            false => pinion_common::text::name(&self.file.to_string_lossy()),
        }
    }
}

/// The rows of a file.
pub struct Rows {
    lines: Lines,
    /// Up to two lines that are to be read again, with their numbers.
    unread: VecDeque<(u64, Vec<u8>)>,
    format: FileArguments,
    separator: u8,
    /// The separator that the file's first line has named.
    named_separator: Option<u8>,
    /// Whether the first row has titles for all columns but the first.
    has_index: bool,
    notation: Notation,
    /// Whether cells after the value may be part of it without `--extra-cells keep`.
    may_join_cells: bool,
    /// The index of the key's cell.
    key_column: usize,
    /// The line on which the current row begins.
    pub line: u64,
    /// How many cells at the end of the current row had no quotes to remove.
    bare_cells: usize,
    /// Rows read so far, the header included.
    count: u64,
    doubts: Doubts,
    warnings: Warnings,
}

impl Rows {
    /// The rows of a file of pairs.
    pub(super) fn new(
        input: impl Read + 'static,
        format: &FileArguments,
        notation: Notation,
    ) -> anyhow::Result<Self> {
        let mut rows = Self::at_start(input, format, notation)?;
        rows.read_separator_line(format.separator, |_, _| false).map(|()| rows)
    }

    /// The rows of a transaction's file. None of them can begin with `sep=`.
    pub fn of_steps(
        input: impl Read + 'static,
        format: &FileArguments,
        notation: Notation,
    ) -> anyhow::Result<Self> {
        let mut rows = Self::at_start(input, format, notation)?;
        let is_step = !format.header && format.skip_lines == 0;
        rows.read_separator_line(format.separator, |_, _| is_step).map(|()| rows)
    }

    fn at_start(
        input: impl Read + 'static,
        format: &FileArguments,
        notation: Notation,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            lines: Lines::new(input, &format.name())?,
            unread: VecDeque::new(),
            format: format.clone(),
            separator: format.separator.unwrap_or(b'\t'),
            named_separator: None,
            has_index: false,
            notation,
            may_join_cells: true,
            key_column: 0,
            line: 0,
            bare_cells: usize::MAX,
            count: 0,
            doubts: Doubts::default(),
            warnings: Warnings::default(),
        })
    }

    /// Reads the next row as a key and its value.
    pub(super) fn pair(&mut self) -> anyhow::Result<Option<Record>> {
        let separator = self.separator;
        let is_comment = |line: &[u8]| is_comment(line, separator);
        let pair = self.read(is_comment, |rows, cells| {
            if cells.len() < 2 {
                let separator = separator_name(separator);
                bail!("there is no {separator} between key and value{}", rows.advice(cells));
            }
            if let Some(record) = escapes::marked_row(cells, rows.notation, &rows.format)? {
                rows.look_for_quotes(&cells[..2], true);
                return Ok(record);
            }
            let cells = rows.without_index(cells)?;
            if !(rows.format.header || rows.format.no_header) {
                rows.doubts.look_for_titles(rows.line, &cells[0], &cells[1], rows.is_plain());
                if let Some(warning) = rows.doubts.stored_titles(&cells[0], &cells[1]) {
                    rows.note(&warning);
                } else if !matches!(rows.notation, Notation::Hex) {
                    rows.doubts.compare_with_first_row(rows.line, [&cells[0], &cells[1]]);
                }
            }
            rows.look_for_quotes(cells, true);
            if cells[0] == b"#" || cells[0].starts_with(b"# ") {
                rows.note("the line has a separator, so it is a pair and no comment");
            }
            if cells.len() > 2 && rows.format.extra_cells.is_none() {
                ensure!(rows.may_join_cells, "{EXTRA_CELLS}; {WHOLE_ROWS}");
                ensure!(rows.joins(cells), EXTRA_CELLS);
                rows.note("the value includes further cells; --extra-cells ignore leaves them out");
            }
            Ok(Record::new(rows.key(&cells[0])?, rows.value(&cells[1..])?))
        });
        // A quoted cell of several lines shows as a malformed row, and is the real cause.
        pair.or_else(|error| self.refuse_doubt().and(Err(error)))
    }

    /// Gives the next row to `parse`, and adds the line to its errors. Skips blank rows, comments
    /// and the header.
    pub fn read<T>(
        &mut self,
        is_comment: impl Fn(&[u8]) -> bool,
        parse: impl FnOnce(&mut Self, &[Vec<u8>]) -> anyhow::Result<T>,
    ) -> anyhow::Result<Option<T>> {
        while let Some(line) = self.next_line()? {
            if self.line <= self.format.skip_lines || is_comment(&line) {
                continue;
            }
            let cells: Cells;
            if self.format.quotes {
                (cells, self.bare_cells) = quotes::split(line, self.separator, &mut self.lines)
                    .with_context(|| self.lines.place(self.line))?;
            } else {
                cells = line.split(|&byte| byte == self.separator).map(<[u8]>::to_vec).collect();
            }
            if self.is_blank(&cells) {
                continue;
            }
            // Also a cell that is left out may go on in the next line, which looks like a row then.
            let is_decided = self.format.quotes || self.format.no_quotes;
            if !is_decided && cells.iter().any(|cell| cell.starts_with(b"\"")) {
                self.note(QUOTES);
            }
            self.count += 1;
            if self.count == 1
                && let [index, key, value, ..] = cells.as_slice()
            {
                self.has_index = index.is_empty() && !(key.is_empty() || value.is_empty());
            }
            if !(self.format.header && self.count == 1) {
                return parse(self, &cells).map(Some).with_context(|| self.lines.place(self.line));
            }
        }
        Ok(None)
    }

    /// Fails if the rows so far can mean two things. Otherwise it prints the new warnings.
    pub fn settled(&mut self) -> anyhow::Result<()> {
        self.refuse_doubt()?;
        if let Some(line) = self.lines.odd_end {
            self.warnings.note(ODD_END, line);
        }
        if let Some((line, warning)) = self.doubts.unusual_titles() {
            self.warnings.note(&warning, line);
        }
        self.warnings.print(&self.lines);
        Ok(())
    }

    /// Notes cells, the first of which is a key, that a spreadsheet may have quoted.
    pub fn look_for_quotes(&mut self, cells: &[Vec<u8>], may_be_dump: bool) {
        if !(self.format.quotes || self.format.no_quotes) {
            self.doubts.look_for_quotes(self.line, cells, self.is_plain());
            self.doubts.is_dump &= may_be_dump;
        }
    }

    /// The bytes of a key's cell.
    pub fn key(&mut self, cell: &[u8]) -> anyhow::Result<Vec<u8>> {
        checked_key(self.field(cell)?)
    }

    /// The bytes of a value's cell, and of those after it unless they are to be ignored.
    pub fn value(&mut self, cells: &[Vec<u8>]) -> anyhow::Result<Vec<u8>> {
        match self.format.extra_cells {
            Some(ExtraCells::Ignore) => self.field(&cells[0]),
            _ => {
                let joined = self.joined(cells);
                self.field(&joined)
            }
        }
    }

    /// The end of the message for a row of the wrong shape: the options that may make it readable.
    pub fn advice(&self, cells: &[Vec<u8>]) -> String {
        let mut advice = vec![format!(": the line is {}", excerpt(&cells.join(&self.separator)))];
        let other = b"\t;,|= :".iter().find(|&byte| cells.len() == 1 && cells[0].contains(byte));
        if let Some(&other) = other {
            let name = separator_name(other);
            advice.push(format!("if the cells are separated by {name}, pass --separator {name}"));
        }
        let has_quotes = cells.iter().any(|cell| cell.starts_with(b"\"") || cell.ends_with(b"\""));
        if (has_quotes || self.warnings.has(QUOTES)) && !self.format.quotes {
            advice.push("if cells are quoted, pass --quotes".to_owned());
        }
        if self.count == 1 {
            advice.push(format!("if it is a title, pass --header or --skip-lines {}", self.line));
        }
        advice.extend(self.has_index.then(|| INDEX.to_owned()));
        advice.join("; ")
    }

    /// Whether further cells are part of the value without an option. Scripts write tabs into
    /// values, but further cells of a spreadsheet are columns.
    fn joins(&self, cells: &[Vec<u8>]) -> bool {
        self.may_join_cells && self.is_plain() && !cells.last().is_some_and(Vec::is_empty)
    }

    /// The last cells of the current row as one text.
    fn joined(&mut self, cells: &[Vec<u8>]) -> Vec<u8> {
        if cells.len() > self.bare_cells.max(1) {
            self.note(LOST_QUOTES);
        }
        cells.join(&self.separator)
    }

    /// The cells of a pair. An index is left out only if the row cannot be read with it.
    fn without_index<'a>(&mut self, cells: &'a [Vec<u8>]) -> anyhow::Result<&'a [Vec<u8>]> {
        if !self.has_index {
            return Ok(cells);
        }
        ensure!(self.format.header, "the key is empty; {INDEX}");
        if cells.len() == 2 || self.format.extra_cells.is_some() || self.joins(cells) {
            self.note(INDEX_IS_KEY);
            return Ok(cells);
        }
        ensure!(!self.may_join_cells && cells.len() == 3, "{INDEX}; otherwise {EXTRA_CELLS}");
        self.skip_index(&cells[0]).map(|()| &cells[1..])
    }

    /// Checks the cell of a first column without a title. Only numbers are left out.
    fn skip_index(&mut self, cell: &[u8]) -> anyhow::Result<()> {
        ensure!(
            cell.trim_ascii().iter().all(u8::is_ascii_digit),
            "{INDEX}; otherwise {EXTRA_CELLS}"
        );
        self.note("the first column has numbers and no title; it is left out as an index");
        Ok(())
    }

    /// Reads a line, and makes it the current one.
    fn next_line(&mut self) -> anyhow::Result<Option<Vec<u8>>> {
        let next = match self.unread.pop_front() {
            None => self.read_line()?.map(|line| (self.lines.number, line)),
            unread => unread,
        };
        let Some((number, line)) = next else { return Ok(None) };
        self.line = number;
        Ok(Some(line))
    }

    /// Reads a line. A byte order mark before it is from a joined file, or is part of a key.
    fn read_line(&mut self) -> anyhow::Result<Option<Vec<u8>>> {
        let Some(line) = self.lines.read_with_marks()? else { return Ok(None) };
        let Some(rest) = line.strip_prefix(BYTE_ORDER_MARK) else { return Ok(Some(line)) };
        let is_quoted = self.format.quotes && rest.starts_with(b"\"");
        let may_be_data = !is_quoted && rest.contains(&self.separator);
        if may_be_data && self.format.no_escapes {
            self.warnings.note("the line begins with U+FEFF, which is kept", self.lines.number);
            return Ok(Some(line));
        }
        if may_be_data && !self.format.escapes {
            let warning = "a byte order mark before the line is dropped; --no-escapes keeps it";
            self.warnings.note(warning, self.lines.number);
        }
        Ok(Some(self.lines.without_marks(line)))
    }

    /// Whether a row is skipped. A key may consist of spaces in a dump, and in a file that has no
    /// escapes to write it otherwise.
    fn is_blank(&mut self, cells: &[Vec<u8>]) -> bool {
        if cells.iter().any(|cell| !cell.trim_ascii().is_empty()) {
            return false;
        }
        if cells.len() < 2 || cells.get(self.key_column).is_none_or(Vec::is_empty) {
            return true;
        }
        let is_pair = self.format.no_escapes || self.is_plain() && cells.len() == 2;
        if !is_pair {
            self.note("a row of spaces is skipped; with --no-escapes they are a key");
        }
        !is_pair
    }

    fn field(&mut self, cell: &[u8]) -> anyhow::Result<Vec<u8>> {
        match str::from_utf8(cell) {
            Ok(text) if text.trim() == text => {}
            Ok(_) => self.note(SPACES),
            Err(_) => self.note("the text is not UTF-8; its bytes are kept as they are"),
        }
        unmarked_bytes(cell, self.notation, &self.format)
    }

    /// Whether the file has the line ends, the encoding and the separator that `scan` prints.
    fn is_plain(&self) -> bool {
        self.lines.is_plain && self.separator == b'\t' && !self.format.quotes
    }

    fn refuse_doubt(&self) -> anyhow::Result<()> {
        match self.doubts.first(self.is_plain()) {
            Some((line, doubt)) => bail!("{}: {doubt}", self.lines.place(line)),
            None => Ok(()),
        }
    }

    fn note(&mut self, warning: &str) {
        self.warnings.note(warning, self.line);
    }
}

impl Records for Rows {
    fn record(&mut self) -> anyhow::Result<Option<(u64, Record)>> {
        Ok(self.pair()?.map(|record| (self.line, record)))
    }

    fn settle(&mut self) -> anyhow::Result<()> {
        self.settled()
    }
}

/// Refuses a key that no store takes.
pub(super) fn checked_key(key: Vec<u8>) -> anyhow::Result<Vec<u8>> {
    ensure!(!key.is_empty(), "the key is empty");
    ensure!(key.len() <= KEY_BYTES_MAX, "no store takes a key of {} bytes", key.len());
    Ok(key)
}

/// A number with its noun: `1 pair`, `2 pairs`.
pub fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Whether a line among pairs is a comment. A key may begin with `#` too.
fn is_comment(line: &[u8], separator: u8) -> bool {
    line.trim_ascii_start().starts_with(b"#") && !line.contains(&separator)
}

/// The refusal of a row with too many cells.
pub const EXTRA_CELLS: &str = "the row has too many cells; pass --extra-cells ignore to \
    leave the others out, or --extra-cells keep if they are part of a value";

/// A separator as `--separator` takes it in a shell.
fn separator_name(separator: u8) -> String {
    match separator {
        b'\t' => "tab".to_owned(),
        b' ' => "space".to_owned(),
        other => format!("'{}'", char::from(other)),
    }
}
