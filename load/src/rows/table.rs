//! Reads the CSV and TSV of `pinion import`.
//!
//! A first row with the titles `key` and `value` is the header. It settles the separator and the
//! order of the columns. Without it, the rows are read like those of `raw batch-put`.

use super::escapes::is_marked_line;
use super::{EXTRA_CELLS, Mark, Record, Records, Rows, Title, WHOLE_ROWS, quotes, separator_name};
use crate::options::file::{ExtraCells, FileArguments};
use anyhow::{Context as _, bail, ensure};
use pinion_common::lines::BYTE_ORDER_MARK;
use pinion_common::text::{Notation, excerpt};
use std::io::Read;

/// The separators that a header may have, unless `--separator` names one.
pub(super) const SEPARATORS: &[u8] = b"\t,;|";

/// The pairs of a CSV or TSV file.
pub(crate) struct Table {
    rows: Rows,
    columns: Option<Columns>,
    /// There was no header, and no row with a value yet: the rows so far may be a caption.
    awaits_header: bool,
    /// The header's line if it is an export's. Exports that were joined repeat it.
    export_header: Option<Vec<u8>>,
}

/// What a header says.
struct Columns {
    key: Column,
    value: Column,
    ttl: Option<Column>,
    expiry: Option<Column>,
    /// The index of the column in which an export marks its rows.
    mark: Option<usize>,
    /// The header's cells.
    titles: Vec<Vec<u8>>,
    /// The header's line.
    line: u64,
    /// The columns with a space before their title, until a row has text in them.
    spaced: Vec<usize>,
}

#[derive(Clone, Copy)]
struct Column {
    index: usize,
    is_hex: bool,
}

impl Table {
    pub(crate) fn new(
        input: impl Read + 'static,
        options: &FileArguments,
        is_csv: bool,
        notation: Notation,
    ) -> anyhow::Result<Self> {
        let mut format = options.clone();
        if is_csv {
            format.separator.get_or_insert(b',');
            format.quotes = !format.no_quotes;
        }
        let mut rows = Rows::at_start(input, &format, notation)?;
        rows.read_separator_line(options.separator, |next, separator| {
            !options.no_header
                && options.skip_lines == 0
                && Columns::of_line(next, separator).is_some()
        })?;
        let separator = options.separator.or(rows.named_separator);
        let options = &FileArguments { separator, ..options.clone() };
        // A third cell may be the time to live of a file that has lost its header.
        rows.may_join_cells = false;
        let mut columns = None;
        let mut export_header = None;
        if let Some(line) = rows.first_line()? {
            let place = rows.lines.place(rows.line);
            if !options.no_header {
                columns = rows.read_header(&line, options.separator).context(place.clone())?;
            }
            if columns.is_none() {
                if is_csv && !is_marked_line(&line, rows.separator) {
                    check_first_csv_row(&line, rows.line, options).context(place)?;
                }
                rows.unread.push_front((rows.line, line));
            } else if columns.as_ref().is_some_and(|columns| columns.mark.is_some()) {
                export_header = Some(line);
            }
        }
        Ok(Self { rows, columns, awaits_header: !options.no_header, export_header })
    }

    /// Refuses a header below a caption. As data, it would not say how its columns are read.
    fn record_without_header(&mut self) -> anyhow::Result<Option<(u64, Record)>> {
        let row = self.rows.record()?;
        if let Some((line, record)) = row.as_ref().filter(|_| self.awaits_header) {
            self.awaits_header = record.value.is_empty();
            let titles = [&record.key, &record.value].map(|cell| unquoted(cell));
            ensure!(
                Columns::new(titles.into()).is_none(),
                "{}: this looks like the header; pass --skip-lines {} to skip the text above it, \
                 or --no-header if it is data",
                self.rows.lines.place(*line),
                line - 1
            );
        }
        Ok(row)
    }
}

impl Records for Table {
    fn record(&mut self) -> anyhow::Result<Option<(u64, Record)>> {
        let Some(columns) = &mut self.columns else { return self.record_without_header() };
        let (separator, mut is_spaced) = (self.rows.separator, false);
        let record = self.rows.read(
            |line| {
                super::is_comment(line, separator) || self.export_header.as_deref() == Some(line)
            },
            |rows, cells| {
                is_spaced = columns.is_spaced_too(cells);
                Ok((rows.line, columns.record(rows, cells)?))
            },
        );
        // `a, b` may or may not have a value that begins with a space.
        ensure!(
            !is_spaced,
            "{}: the header and line {} have spaces after their separators; remove them from the \
             whole file, or from the header alone if they belong to the values",
            self.rows.lines.place(columns.line),
            self.rows.line
        );
        // A quoted cell of several lines shows as a malformed row, and is the real cause.
        record.or_else(|error| self.rows.refuse_doubt().and(Err(error)))
    }

    fn settle(&mut self) -> anyhow::Result<()> {
        self.rows.settled()
    }
}

impl Rows {
    /// The first line that is neither skipped, blank nor a comment.
    pub(super) fn first_line(&mut self) -> anyhow::Result<Option<Vec<u8>>> {
        while let Some(line) = self.next_line()? {
            let is_blank = line.trim_ascii().is_empty() && !line.contains(&b'\t')
                || line.iter().all(|byte| *byte == self.separator);
            let is_skipped = self.line <= self.format.skip_lines;
            if !(is_skipped || is_blank || super::is_comment(&line, self.separator)) {
                return Ok(Some(line));
            }
        }
        Ok(None)
    }

    /// Takes the line as the header, if it has the titles of a key and a value.
    fn read_header(&mut self, line: &[u8], given: Option<u8>) -> anyhow::Result<Option<Columns>> {
        for &separator in given.as_ref().map_or(SEPARATORS, std::slice::from_ref) {
            let cells = || line.split(|byte| *byte == separator);
            let Some(mut columns) = Columns::of_line(line, separator) else { continue };
            if self.format.extra_cells != Some(ExtraCells::Ignore) {
                columns.refuse_others()?;
            }
            let spaced = cells().enumerate().skip(1).filter(|(_, cell)| cell.starts_with(b" "));
            (columns.line, columns.spaced) = (self.line, spaced.map(|(index, _)| index).collect());
            let is_quoted = cells().any(|cell| cell.starts_with(b"\""));
            self.format.quotes |= !self.format.no_quotes && (is_quoted || separator != b'\t');
            (self.separator, self.count, self.key_column) = (separator, 1, columns.key.index);
            return Ok(Some(columns));
        }
        Ok(None)
    }
}

pub(super) fn unquoted(cell: &[u8]) -> Vec<u8> {
    let cell = cell.strip_prefix(BYTE_ORDER_MARK).unwrap_or(cell);
    quotes::content(cell.trim_ascii()).unwrap_or(cell.into())
}

/// Refuses a first row that is not the usual header, unless the options say what it is.
fn check_first_csv_row(line: &[u8], number: u64, options: &FileArguments) -> anyhow::Result<()> {
    // With decimal commas, `a;1,5` would be read as the key `a;1`.
    let first_cell = line.split(|byte| matches!(byte, b',' | b'"')).next().unwrap_or_default();
    if options.separator.is_none()
        && let Some(&other) = first_cell.iter().find(|byte| matches!(byte, b';' | b'\t'))
    {
        let name = separator_name(other);
        bail!("{} has a {name}; pass --separator {name} or --separator ','", excerpt(line));
    }
    ensure!(
        options.header || options.no_header,
        "{} is not the header `key,value`; pass --header if it has the titles of a key and a \
         value, --no-header if it is data, or --skip-lines {number} if it is text above the table; \
         {WHOLE_ROWS}",
        excerpt(line)
    );
    Ok(())
}

impl Columns {
    fn new(titles: Vec<Vec<u8>>) -> Option<Self> {
        let find = |wanted| {
            titles.iter().enumerate().find_map(|(index, name)| match Title::parse(name)? {
                (title, is_hex) if title == wanted => Some(Column { index, is_hex }),
                _ => None,
            })
        };
        Some(Self {
            key: find(Title::Key)?,
            value: find(Title::Value)?,
            ttl: find(Title::Ttl),
            expiry: find(Title::Expiry),
            mark: titles.iter().position(|title| Mark::is_title(title)),
            titles,
            line: 0,
            spaced: Vec::new(),
        })
    }

    fn of_line(line: &[u8], separator: u8) -> Option<Self> {
        Self::new(line.split(|byte| *byte == separator).map(unquoted).collect())
    }

    /// Whether this row has a column's first text, and a space before it as the title has.
    fn is_spaced_too(&mut self, cells: &[Vec<u8>]) -> bool {
        let first_byte = |index: &usize| cells.get(*index)?.first();
        let is_spaced = self.spaced.iter().any(|index| first_byte(index) == Some(&b' '));
        self.spaced.retain(|index| first_byte(index).is_none());
        is_spaced
    }

    /// The cells with text that are in none of the known columns.
    fn others<'a>(&self, cells: &'a [Vec<u8>]) -> impl Iterator<Item = &'a Vec<u8>> {
        let known = [Some(self.key), Some(self.value), self.ttl, self.expiry]
            .map(|it| it.map(|it| it.index));
        let other = cells
            .iter()
            .enumerate()
            .filter(move |(index, _)| !known.contains(&Some(*index)) && self.mark != Some(*index));
        other.map(|(_, cell)| cell).filter(|cell| !cell.trim_ascii().is_empty())
    }

    fn refuse_others(&self) -> anyhow::Result<()> {
        match self.others(&self.titles).next() {
            Some(title) => bail!(
                "the column {} is unknown or repeated; pass --extra-cells ignore to leave it out; \
                 {WHOLE_ROWS}",
                excerpt(title)
            ),
            None => Ok(()),
        }
    }

    fn record(&self, rows: &mut Rows, cells: &[Vec<u8>]) -> anyhow::Result<Record> {
        let (Some(key), Some(value)) = (cells.get(self.key.index), cells.get(self.value.index))
        else {
            bail!("the row has fewer cells than the header{}", rows.advice(cells));
        };
        let is_value_last = self.value.index + 1 == self.titles.len();
        let value = match rows.format.extra_cells {
            Some(ExtraCells::Ignore) => value.clone(),
            Some(ExtraCells::Keep) if is_value_last => rows.joined(&cells[self.value.index..]),
            _ => {
                let has_index = self.titles[0].is_empty() && !cells[0].trim_ascii().is_empty();
                if has_index {
                    rows.skip_index(&cells[0])?;
                }
                ensure!(self.others(cells).count() == usize::from(has_index), EXTRA_CELLS);
                value.clone()
            }
        };
        if cells == self.titles {
            rows.note("the row is the same as the header, and is taken as a pair");
        }
        let pair = [key.clone(), value];
        rows.look_for_quotes(&pair, true);
        let cell = |index: Option<usize>| {
            index.and_then(|index| cells.get(index)).map(Vec::as_slice).unwrap_or_default()
        };
        let mark = Mark::of_column(cell(self.mark), &rows.format)?;
        let mut field = |column: Column, cell: &[u8]| match mark {
            _ if column.is_hex => Notation::Hex.field(cell),
            Some(mark) => mark.bytes(cell, rows.notation, &rows.format),
            None => rows.field(cell),
        };
        let key = super::checked_key(field(self.key, &pair[0])?)?;
        let value = field(self.value, &pair[1])?;
        let [ttl, expiry] = [self.ttl, self.expiry].map(|column| cell(column.map(|it| it.index)));
        Record::new(key, value).with_times(ttl, expiry)
    }
}
