//! Reads the rows of `raw batch-put`, `txn run` and `import`, as docs/command-line.md describes.
//!
//! A malformed row is an error at once. A row that can mean two things is only noted, because
//! later rows may show that the file is a dump. Callers ask [`Rows::settled`] before they write.

mod batches;
mod cuts;
mod doubts;
mod escapes;
mod extras;
mod first_row;
mod index;
mod line_ends;
mod pairs;
mod preamble;
mod quotes;
mod quoting;
mod record;
mod separator_line;
mod spacing;
mod table;
#[cfg(test)]
mod tests;
mod warnings;
mod wide_header;
mod wide_table;

pub(super) use batches::{BatchOptions, Batches, RecordSource, progress_bar};
pub(super) use cuts::{INCOMPLETE, refuse_incomplete};
pub(super) use escapes::{Mark, needs_mark, unmarked_bytes};
pub(super) use extras::{Extras, check_dropped_expiry, is_expiry_title};
pub(super) use pairs::Pairs;
#[cfg(test)]
pub(super) use quotes::CELLS_MAX;
pub(super) use quotes::FirstCell;
pub(super) use record::{Record, Title};
pub(super) use table::Table;
pub(super) use warnings::Warnings;
pub(super) use wide_table::WideTable;

use crate::options::file::{ExtraCells, FileArguments};
use anyhow::{Context as _, bail, ensure};
use cuts::Cuts;
use doubts::Doubts;
use line_ends::LineEnds;
use memchr::memchr_iter;
use pinion_capnp::limits::KEY_BYTES_MAX;
use pinion_console::lines::{BYTE_ORDER_MARK, Lines};
use pinion_console::text::{Notation, excerpt};
use preamble::Preamble;
use quoting::Origin;
use spacing::Spacing;
use std::collections::VecDeque;
use std::io::Read;
use std::os::fd::AsFd as _;

const QUOTES: &str = "a cell begins with a quote, which is kept; pass --quotes if cells are \
    quoted, or --no-quotes if the quotes are data";
const MARK: &str = "the line begins with U+FEFF; pass --escapes to drop it as the byte order mark \
    of a joined file, or --no-escapes to keep it in the cell";
const INDEX: &str = "the first column has no title, like an index of pandas; if it is one, write \
    the file with `index=False`";
const SPACES: &str = "a cell begins or ends with a space, which is kept";
/// Bytes of a row that are copied for a message; more than an excerpt shows.
const SHOWN_BYTES_MAX: usize = 256;
/// Bytes of a row's cells that are kept for the next row at most.
const SPARE_BYTES_MAX: usize = 1 << 20;
const WHOLE_ROWS: &str = "--key-field TITLE stores each row as a JSON object, and reads no expiry";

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

    /// Whether the input is a regular file, whose end is sure to come.
    pub(crate) fn is_regular(&self) -> bool {
        if self.file.as_os_str() != "-" {
            return self.file.is_file();
        }
        self.open().is_ok_and(|input| input.metadata().is_ok_and(|it| it.is_file()))
    }

    /// Refuses the options about expiry for an input that has none.
    pub(crate) fn refuse_expiry_options(&self, why: &str) -> anyhow::Result<()> {
        ensure!(
            !self.drop_expiry && self.expiry_unit.is_none(),
            "{why}, so --drop-expiry and --expiry-unit change nothing"
        );
        Ok(())
    }

    /// The file's name for messages.
    pub fn name(&self) -> String {
        match self.file.as_os_str() == "-" {
            true => "standard input".to_owned(),
            false => pinion_console::text::name(&self.file.to_string_lossy()),
        }
    }
}

/// The meaning of a file's rows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RowKind {
    /// The pairs of `raw batch-put`, whose values may have tabs.
    Batch,
    /// The pairs of `import`. A third cell may be the time to live of a file without its header.
    Import,
    Documents,
    Steps,
}

/// The rows of a file.
pub struct Rows {
    lines: Lines,
    /// Up to two lines that are to be read again, with their numbers.
    unread: VecDeque<(u64, Vec<u8>)>,
    format: FileArguments,
    kind: RowKind,
    separator: u8,
    /// The separator that the file's first line has named.
    named_separator: Option<u8>,
    /// The row that `--header` has skipped.
    skipped_header: Option<Cells>,
    /// Its columns that look like an expiry.
    expiry_columns: Vec<usize>,
    has_header: bool,
    /// Whether the first row has titles for all columns but the first.
    has_index: bool,
    /// Whether that column is left out of the pairs. The first pair decides.
    drops_index: Option<bool>,
    preamble: Preamble,
    notation: Notation,
    /// The index of the key's cell.
    key_column: usize,
    /// The line on which the current row begins.
    pub line: u64,
    /// Which cells of the current row were in quotes. It is empty if quotes are data.
    quoted: Vec<bool>,
    /// The cells of the last row. The next row reuses their memory.
    spare_cells: Cells,
    /// The latest line that begins with a U+FEFF that may be data.
    marked_line: Option<u64>,
    /// Rows read so far, the header included.
    count: u64,
    line_ends: LineEnds,
    cuts: Cuts,
    spacing: Spacing,
    doubts: Doubts,
    warnings: Warnings,
}

impl Rows {
    /// The rows of a transaction's file. None of them can begin with `sep=`.
    pub fn of_steps(
        input: impl Read + 'static,
        format: &FileArguments,
        notation: Notation,
    ) -> anyhow::Result<Self> {
        format.refuse_expiry_options("no step has an expiry")?;
        let mut rows = Self::at_start(input, format, notation, RowKind::Steps)?;
        let is_step = !format.header && format.skip_lines == 0;
        rows.read_separator_line(format.separator, |_, _| is_step).map(|()| rows)
    }

    fn at_start(
        input: impl Read + 'static,
        format: &FileArguments,
        notation: Notation,
        kind: RowKind,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            lines: Lines::new(input, &format.name())?,
            unread: VecDeque::new(),
            format: format.clone(),
            kind,
            separator: format.separator.unwrap_or(b'\t'),
            named_separator: None,
            skipped_header: None,
            expiry_columns: Vec::new(),
            has_header: false,
            has_index: false,
            drops_index: None,
            preamble: Preamble::default(),
            notation,
            key_column: 0,
            line: 0,
            quoted: Vec::new(),
            spare_cells: Cells::new(),
            marked_line: None,
            count: 0,
            line_ends: LineEnds::default(),
            cuts: Cuts::default(),
            spacing: Spacing::default(),
            doubts: Doubts::default(),
            warnings: Warnings::default(),
        })
    }

    /// Gives the next row to `parse`, and adds the line to its errors. Skips blank rows, comments
    /// and the header.
    pub fn read<T>(
        &mut self,
        is_comment: impl Fn(&[u8]) -> bool,
        parse: impl FnOnce(&mut Self, &[Vec<u8>]) -> anyhow::Result<T>,
    ) -> anyhow::Result<Option<T>> {
        let cells = self.next_row(is_comment)?;
        self.check_end(cells.as_deref().unwrap_or_default())
            .with_context(|| self.lines.location(self.line))?;
        let Some(cells) = cells else { return Ok(None) };
        self.look_for_quotes(&cells);
        if let Some((line, doubt)) = self.spacing.doubt(self.line, &cells, &self.quoted) {
            bail!("{}: {doubt}", self.lines.location(line));
        }
        let parsed = parse(self, &cells).and_then(|parsed| self.check_mark().map(|()| parsed));
        if cells.iter().map(Vec::capacity).sum::<usize>() <= SPARE_BYTES_MAX {
            self.spare_cells = cells;
        }
        if let Some((line, doubt)) = self.preamble.doubt() {
            bail!("{}: {doubt}", self.lines.location(line));
        }
        // A quoted cell of several lines shows as a malformed row, and is the real cause.
        parsed
            .map(Some)
            .with_context(|| self.lines.location(self.line))
            .or_else(|error| self.refuse_doubt().and(Err(error)))
    }

    /// Fails if the rows so far can mean two things. Otherwise it prints the new warnings.
    pub fn settled(&mut self) -> anyhow::Result<()> {
        self.refuse_doubt()?;
        self.warnings.print(&self.lines);
        Ok(())
    }

    /// The bytes of a key's cell.
    pub fn key(&mut self, cell: &[u8]) -> anyhow::Result<Vec<u8>> {
        checked_key(self.field(cell)?)
    }

    /// The bytes of a value's cell, and of those after it unless they are to be ignored.
    pub fn value(&mut self, cells: &[Vec<u8>]) -> anyhow::Result<Vec<u8>> {
        if cells.len() == 1 || self.format.extra_cells == Some(ExtraCells::Ignore) {
            return self.field(&cells[0]);
        }
        let joined = self.joined(cells);
        self.field(&joined)
    }

    /// The end of the message for a row of the wrong shape: the options that may make it readable.
    pub fn advice(&self, cells: &[Vec<u8>]) -> String {
        let separator = [self.separator];
        let line = cells.iter().flat_map(|cell| separator.iter().chain(cell)).skip(1);
        let start: Vec<_> = line.take(SHOWN_BYTES_MAX).copied().collect();
        let mut advice = vec![format!(": the line is {}", excerpt(&start))];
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

    /// The cells of the next row that is no blank row, comment or header.
    fn next_row(&mut self, is_comment: impl Fn(&[u8]) -> bool) -> anyhow::Result<Option<Cells>> {
        while let Some(line) = self.next_line()? {
            if self.line <= self.format.skip_lines {
                continue;
            }
            if !is_comment(&line) && self.preamble.repeats(self.line, &line, self.has_header) {
                continue;
            }
            if is_comment(&line) {
                if self.doubts.quoting.is_open() {
                    self.doubts.quoting.look_at(self.line, &[line], Origin::Dump);
                }
                continue;
            }
            let mut cells = std::mem::take(&mut self.spare_cells);
            if self.format.quotes {
                quotes::split(line, self.separator, &mut self.lines, &mut cells, &mut self.quoted)
                    .with_context(|| self.lines.location(self.line))?;
            } else {
                quotes::split_bare_into(&line, self.separator, &mut cells);
            }
            if self.is_blank(&cells)? {
                self.check_mark().with_context(|| self.lines.location(self.line))?;
                continue;
            }
            self.count += 1;
            if self.count == 1
                && let [index, key, value, ..] = cells.as_slice()
            {
                self.has_index = index.is_empty() && !(key.is_empty() || value.is_empty());
            }
            if !(self.format.header && self.count == 1) {
                return Ok(Some(cells));
            }
            self.has_header = true;
            self.cuts.take_header(&cells);
            self.expiry_columns =
                (0..cells.len()).filter(|&it| is_expiry_title(&cells[it])).collect();
            self.skipped_header = Some(cells);
        }
        Ok(None)
    }

    /// Takes the current row as the header of the rows below it.
    fn take_as_header(&mut self, cells: &[Vec<u8>], key_column: usize) {
        self.spacing = Spacing::new(self.line, cells, &self.quoted);
        self.cuts.take_header(cells);
        self.has_header = true;
        self.key_column = key_column;
        self.preamble.end();
        self.marked_line = None;
    }

    /// Refuses the last line of an export if it is cut.
    fn check_end(&mut self, cells: &[Vec<u8>]) -> anyhow::Result<()> {
        let is_last = self.unread.is_empty() && self.kind != RowKind::Steps;
        self.cuts.check_end(cells, is_last && self.lines.lacks_end())
    }

    /// Notes cells that a spreadsheet may have quoted. A cell that is left out counts too: it may
    /// go on in the next line, which looks like a row then.
    fn look_for_quotes(&mut self, mut cells: &[Vec<u8>]) {
        if self.format.escapes && !self.has_header && !self.doubts.has_escape {
            self.doubts.has_escape = cells
                .iter()
                .any(|cell| memchr_iter(b'\\', cell).any(|at| cell.get(at + 1) == Some(&b'x')));
        }
        if self.format.quotes || self.format.no_quotes {
            return;
        }
        if cells.iter().any(|cell| cell.starts_with(b"\"")) {
            self.note(QUOTES);
        }
        if self.kind == RowKind::Steps {
            let last = cells.iter().rposition(|cell| !cell.trim_ascii().is_empty());
            cells = cells.get(1..=last.unwrap_or(0)).unwrap_or_default();
        }
        let origin = match cells.len() {
            _ if !self.is_plain() => Origin::Spreadsheet,
            _ if self.has_header => Origin::PlainTable,
            // `scan` prints no third cell, so a quote there may enclose a separator.
            3.. => Origin::Spreadsheet,
            _ => Origin::Dump,
        };
        self.doubts.quoting.look_at(self.line, cells, origin);
    }

    /// The last cells of the current row as one text. Several cells keep the quotes that they need.
    fn joined(&self, cells: &[Vec<u8>]) -> Vec<u8> {
        let quoted = self.quoted.len().checked_sub(cells.len()).map(|first| &self.quoted[first..]);
        let Some(quoted) = quoted.filter(|_| cells.len() > 1) else {
            return cells.join(&self.separator);
        };
        let mut text = Vec::new();
        for (cell, &was_quoted) in cells.iter().zip(quoted) {
            quotes::append(cell, was_quoted, self.separator, &mut text);
            text.push(self.separator);
        }
        text.pop();
        text
    }

    /// Reads a line, and makes it the current one.
    fn next_line(&mut self) -> anyhow::Result<Option<Vec<u8>>> {
        let next = match self.unread.pop_front() {
            None => self.read_line()?.map(|line| (self.lines.number, line)),
            unread => unread,
        };
        let Some((number, line)) = next else { return Ok(None) };
        self.line = number;
        if number <= self.format.skip_lines {
            self.preamble.add(&line);
        }
        Ok(Some(line))
    }

    /// Reads a line. A byte order mark before it is from a joined file, or is part of a cell. It
    /// is surely the former in a file that begins with one.
    fn read_line(&mut self) -> anyhow::Result<Option<Vec<u8>>> {
        let line = self.lines.read_with_marks()?;
        let text = line.as_deref().unwrap_or_default();
        self.line_ends.look_at(self.lines.previous_end(), text, self.lines.number);
        let Some(line) = line else { return Ok(None) };
        refuse_incomplete(&line).with_context(|| self.lines.location(self.lines.number))?;
        let Some(rest) = line.strip_prefix(BYTE_ORDER_MARK) else { return Ok(Some(line)) };
        let is_mark = self.kind == RowKind::Steps
            || self.format.escapes
            || self.lines.begins_with_mark
            || (self.format.quotes && rest.starts_with(b"\""))
            || rest.is_empty();
        if !is_mark {
            self.marked_line = Some(self.lines.number);
            if self.format.no_escapes && !is_comment(rest, self.separator) {
                return Ok(Some(line));
            }
        }
        Ok(Some(self.lines.without_marks(line)))
    }

    /// Refuses a row of data that begins with U+FEFF, unless an option says what that is.
    fn check_mark(&mut self) -> anyhow::Result<()> {
        if self.marked_line == Some(self.line) {
            ensure!(self.format.no_escapes, MARK);
            self.note("the line begins with U+FEFF, which is kept");
        }
        Ok(())
    }

    /// Whether a row is skipped. A key may consist of spaces in a dump, and in a file that has no
    /// escapes to write it otherwise.
    fn is_blank(&self, cells: &[Vec<u8>]) -> anyhow::Result<bool> {
        if cells.iter().any(|cell| !cell.trim_ascii().is_empty()) {
            return Ok(false);
        }
        if cells.len() < 2 || cells.get(self.key_column).is_none_or(Vec::is_empty) {
            return Ok(true);
        }
        if matches!(self.kind, RowKind::Documents | RowKind::Steps) {
            return Ok(self.kind == RowKind::Steps || !self.format.no_escapes);
        }
        let is_dump = self.is_plain() && !self.has_header && cells.len() == 2;
        ensure!(
            is_dump || self.format.no_escapes || self.quoted.get(self.key_column) == Some(&true),
            "{}: the row has only spaces; remove them if it is empty, or pass --no-escapes if \
             they are a key",
            self.lines.location(self.line)
        );
        Ok(false)
    }

    fn field(&mut self, cell: &[u8]) -> anyhow::Result<Vec<u8>> {
        match str::from_utf8(cell) {
            Ok(text) if text.trim() == text => {}
            Ok(_) => self.note(SPACES),
            Err(_) => self.note("the text is not UTF-8; its bytes are kept as they are"),
        }
        let read = if self.kind == RowKind::Steps { escapes::step_bytes } else { unmarked_bytes };
        read(cell, self.notation, &self.format)
    }

    /// Whether the file has the line ends, the encoding and the separator that `scan` prints.
    fn is_plain(&self) -> bool {
        self.lines.is_plain && self.separator == b'\t' && !self.format.quotes
    }

    fn refuse_doubt(&self) -> anyhow::Result<()> {
        let may_be_dump = self.is_plain() && matches!(self.kind, RowKind::Batch | RowKind::Import);
        let doubt = self.doubts.first(may_be_dump, self.has_header);
        match doubt.or_else(|| self.line_ends.doubt()) {
            Some((line, doubt)) => bail!("{}: {doubt}", self.lines.location(line)),
            None => Ok(()),
        }
    }

    fn note(&mut self, warning: &str) {
        self.warnings.note(warning, self.line);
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
    leave out the further cells of all rows, or --extra-cells keep if they are part of a value";

/// A separator as `--separator` takes it in a shell.
fn separator_name(separator: u8) -> String {
    match separator {
        b'\t' => "tab".to_owned(),
        b' ' => "space".to_owned(),
        other => format!("'{}'", char::from(other)),
    }
}
