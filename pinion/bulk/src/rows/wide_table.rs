//! Reads the CSV and TSV of `import --key-field`. One column is the key, and the value is the
//! whole row as a JSON object.
//!
//! The first row has the names of the fields. Every cell becomes a string, so `007` and long
//! numbers stay as they are. As in a JSON document, a backslash is an ordinary character.

use super::index::is_index;
use super::quotes::{CELLS_MAX, split_bare};
use super::table::{SEPARATORS, unquoted};
use super::wide_header::{WideHeader, ignore_advice, text};
use super::{Record, RecordSource, RowKind, Rows, checked_key, counted, is_comment};
use crate::options::file::{ExtraCells, FileArguments};
use anyhow::{bail, ensure};
use pinion_capnp::limits::ENTRY_BYTES_MAX;
use pinion_console::text::{Notation, excerpt};
use std::io::{self, Read, Write};

/// The rows of a table as documents.
pub(crate) struct WideTable {
    rows: Rows,
    /// `None` if the file has no rows at all.
    header: Option<WideHeader>,
    /// Whether `--header` is given.
    is_header_known: bool,
    /// Whether all rows below the first are data.
    has_single_header: bool,
}

impl WideTable {
    pub(crate) fn new(
        input: Box<dyn Read>,
        options: &FileArguments,
        is_csv: bool,
        key_title: &str,
        has_single_header: bool,
        notation: Notation,
    ) -> anyhow::Result<Self> {
        ensure!(!options.no_header, "--key-field needs a header with the titles of the columns");
        let mut format = FileArguments { header: false, ..options.clone() };
        if is_csv {
            format.separator.get_or_insert(b',');
        }
        let mut rows = Rows::at_start(input, &format, notation, RowKind::Documents)?;
        rows.read_separator_line(options.separator, |_, _| true)?;
        let is_header_known = options.header;
        let Some(line) = rows.first_line()? else {
            return Ok(Self { rows, header: None, is_header_known, has_single_header });
        };
        if options.separator.or(rows.named_separator).is_none() {
            rows.separator = separator_of(&line, key_title, rows.separator);
        }
        let is_quoted = split_bare(&line, rows.separator).any(|it| it.starts_with(b"\""));
        rows.format.quotes |=
            !options.no_quotes && (is_csv || is_quoted || rows.separator != b'\t');
        rows.unread.push_front((rows.line, line));
        let header = rows.read(
            |_| false,
            |rows, cells| {
                ensure!(cells.len() < CELLS_MAX, "the header has {CELLS_MAX} or more columns");
                let header =
                    WideHeader::new(cells, rows.line, key_title, ignores_extra_cells(rows))?;
                rows.take_as_header(cells, header.key_column());
                Ok(header)
            },
        )?;
        Ok(Self { rows, header, is_header_known, has_single_header })
    }
}

impl RecordSource for WideTable {
    fn record(&mut self) -> anyhow::Result<Option<(u64, Record)>> {
        let Some(header) = &mut self.header else { return Ok(None) };
        let separator = self.rows.separator;
        loop {
            // No row of a single column has a separator, and its key may begin with `#`.
            let has_comments = header.width() > 1;
            let is_comment = |line: &[u8]| has_comments && is_comment(line, separator);
            let row = self.rows.read(is_comment, |rows, cells| {
                if self.has_single_header || !header.follow(cells)? {
                    return record(header, rows, cells).map(Some);
                }
                ensure!(
                    header.fields.len() > 1 || self.is_header_known,
                    "the row repeats the only title; pass --header to skip it, or --single-header \
                     if the row is data"
                );
                rows.take_as_header(cells, header.key_column());
                Ok(None)
            })?;
            match row {
                None => return Ok(None),
                Some(None) => {}
                Some(Some(record)) => return Ok(Some((self.rows.line, record))),
            }
        }
    }

    fn settle(&mut self) -> anyhow::Result<()> {
        self.rows.settled()
    }
}

fn record(header: &WideHeader, rows: &mut Rows, cells: &[Vec<u8>]) -> anyhow::Result<Record> {
    check_width(header, rows, cells)?;
    for &column in &header.left_out {
        leave_out(header, rows, column, cells.get(column).map_or(&[], Vec::as_slice))?;
    }
    let mut document = Document(Vec::new());
    for (title, column) in &header.fields {
        let text = text(&cells[*column])?;
        if text.trim() != text {
            rows.note(super::SPACES);
        }
        document.add(title, text)?;
    }
    document.0.push(b'}');
    let key = &cells[header.key_column()];
    let has_notation = rows.format.escapes || matches!(rows.notation, Notation::Hex);
    let key = if has_notation { rows.notation.field(key)? } else { key.clone() };
    Ok(Record::new(checked_key(key)?, document.0))
}

/// A JSON object that stops growing at the largest value. An escape is up to six times as long as
/// its character.
struct Document(Vec<u8>);

impl Document {
    fn add(&mut self, title: &str, text: &str) -> anyhow::Result<()> {
        self.0.push(if self.0.is_empty() { b'{' } else { b',' });
        serde_json::to_writer(&mut *self, title)?;
        self.0.push(b':');
        Ok(serde_json::to_writer(self, text)?)
    }
}

impl Write for Document {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > ENTRY_BYTES_MAX {
            let limit = format!("the row is over every store's limit of {ENTRY_BYTES_MAX} bytes");
            return Err(io::Error::other(limit));
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Even an empty cell too many is refused: a separator within a cell may have shifted it.
fn check_width(header: &WideHeader, rows: &Rows, cells: &[Vec<u8>]) -> anyhow::Result<()> {
    let advice = if header.fields.iter().any(|(_, column)| *column >= cells.len()) {
        rows.advice(cells)
    } else if cells.len() > header.width() && !ignores_extra_cells(rows) {
        let ignore = ignore_advice(&header.left_out, header.width());
        format!("; quote a cell that has the separator, or {ignore}")
    } else {
        return Ok(());
    };
    let found = counted(cells.len() as u64, "cell");
    let more = if cells.len() == CELLS_MAX { " or more" } else { "" };
    bail!("the row has {found}{more}, but the header has {}{advice}", header.width())
}

/// The separator that gives the key's title. Otherwise it is the one that gives the most cells.
fn separator_of(line: &[u8], key_title: &str, usual: u8) -> u8 {
    let rank = |separator: u8| {
        let cells = || split_bare(line, separator);
        let has_key = cells().any(|cell| unquoted(cell).trim_ascii() == key_title.as_bytes());
        (has_key, has_key && separator == usual, cells().count())
    };
    SEPARATORS
        .iter()
        .fold(usual, |best, &other| if rank(other) > rank(best) { other } else { best })
}

/// Checks the cell of a column that has no field.
fn leave_out(header: &WideHeader, rows: &Rows, column: usize, cell: &[u8]) -> anyhow::Result<()> {
    let cell = cell.trim_ascii();
    ensure!(
        cell.is_empty() || ignores_extra_cells(rows) || (column == 0 && is_index(cell)),
        "column {} has {}, but no title; give it one, or {}",
        column + 1,
        excerpt(cell),
        ignore_advice(&header.left_out, header.width())
    );
    Ok(())
}

fn ignores_extra_cells(rows: &Rows) -> bool {
    rows.format.extra_cells == Some(ExtraCells::Ignore)
}
