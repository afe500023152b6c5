//! Reads the CSV and TSV of `pinion import`.
//!
//! A first row with the titles `key` and `value` is the header. It settles the separator and the
//! order of the columns. Without it, the rows are read like those of `raw batch-put`.

use super::cuts::is_cut_header;
use super::escapes::is_marked_line;
use super::index::is_index;
use super::quotes::split_bare;
use super::{
    EXTRA_CELLS, Extras, INDEX, Mark, Pairs, Record, RecordSource, RowKind, Rows, Title,
    WHOLE_ROWS, check_dropped_expiry, is_expiry_title, quotes, separator_name,
};
use crate::options::file::{ExtraCells, FileArguments};
use anyhow::{Context as _, bail, ensure};
use pinion_console::lines::BYTE_ORDER_MARK;
use pinion_console::text::{Notation, excerpt};
use std::collections::BTreeSet;
use std::io::Read;

/// The separators that a header may have, unless `--separator` names one.
pub(super) const SEPARATORS: &[u8] = b"\t,;|";

/// The pairs of a CSV or TSV file with a header.
pub(crate) struct Table {
    rows: Rows,
    columns: Columns,
    /// Whether the latest key sorts before `key`, so that an export may have that key next.
    is_before_title: bool,
}

/// What a header says.
struct Columns {
    key: TableColumn,
    value: TableColumn,
    ttl: Option<TableColumn>,
    expiry: Option<TableColumn>,
    /// The index of the column in which an export marks its rows.
    mark: Option<usize>,
    /// The indexes of the unknown columns that look like an expiry.
    other_expiries: Vec<usize>,
    /// The header's cells.
    titles: Vec<Vec<u8>>,
}

#[derive(Clone, Copy)]
struct TableColumn {
    index: usize,
    is_hex: bool,
}

impl Table {
    /// Reads the file up to its first row, and returns the reader that fits it.
    pub(crate) fn open(
        input: impl Read + 'static,
        options: &FileArguments,
        is_csv: bool,
        notation: Notation,
    ) -> anyhow::Result<Box<dyn RecordSource>> {
        let mut format = options.clone();
        if is_csv {
            format.separator.get_or_insert(b',');
            format.quotes = !format.no_quotes;
        }
        let mut rows = Rows::at_start(input, &format, notation, RowKind::Import)?;
        rows.read_separator_line(options.separator, |next, separator| {
            !options.no_header
                && options.skip_lines == 0
                && Columns::of_line(next, separator).is_some()
        })?;
        let separator = options.separator.or(rows.named_separator);
        let options = &FileArguments { separator, ..options.clone() };
        if let Some(line) = rows.first_line()? {
            let location = rows.lines.location(rows.line);
            let is_marked = is_marked_line(&line, rows.separator);
            if !(options.no_header || is_marked)
                && let Some(columns) =
                    rows.read_header(&line, options.separator).context(location.clone())?
            {
                return Ok(Box::new(Self { rows, columns, is_before_title: true }));
            }
            let is_cut = rows.lines.lacks_end() && rows.unread.is_empty() && is_cut_header(&line);
            ensure!(
                options.no_header || !is_cut,
                "{location}: the file looks like an export that is cut within its header; get a \
                 complete copy, or pass --no-header if the line is a pair"
            );
            if is_csv && !is_marked {
                check_first_csv_row(&line, rows.line, options).context(location)?;
            }
            rows.unread.push_front((rows.line, line));
        }
        Ok(Box::new(Pairs::of_rows(rows)))
    }
}

impl RecordSource for Table {
    fn record(&mut self) -> anyhow::Result<Option<(u64, Record)>> {
        let separator = self.rows.separator;
        loop {
            let is_comment = |line: &[u8]| super::is_comment(line, separator);
            let row = self.rows.read(is_comment, |rows, cells| {
                let Some(next) = self.columns.further_header(rows, cells, self.is_before_title)?
                else {
                    return self.columns.record(rows, cells).map(Some);
                };
                rows.take_as_header(cells, next.key.index);
                self.columns = next;
                Ok(None)
            })?;
            match row {
                None => return Ok(None),
                Some(None) => {}
                Some(Some(record)) => {
                    self.is_before_title = record.key.as_slice() < b"key".as_slice();
                    return Ok(Some((self.rows.line, record)));
                }
            }
        }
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
            let Some(columns) = Columns::of_line(line, separator) else { continue };
            columns.refuse_others(&self.format)?;
            let cells: Vec<_> = split_bare(line, separator).map(<[u8]>::to_vec).collect();
            let is_quoted = cells.iter().any(|cell| cell.starts_with(b"\""));
            self.format.quotes |= !self.format.no_quotes && (is_quoted || separator != b'\t');
            self.separator = separator;
            self.count = 1;
            self.take_as_header(&cells, columns.key.index);
            return Ok(Some(columns));
        }
        Ok(None)
    }
}

/// Whether a row has the titles of a key and a value.
pub(super) fn is_header(cells: &[Vec<u8>]) -> bool {
    Columns::of_cells(cells).is_some()
}

pub(super) fn unquoted(cell: &[u8]) -> Vec<u8> {
    let cell = cell.strip_prefix(BYTE_ORDER_MARK).unwrap_or(cell);
    quotes::content(cell.trim_ascii()).unwrap_or_else(|| cell.into())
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
                (title, is_hex) if title == wanted => Some(TableColumn { index, is_hex }),
                _ => None,
            })
        };
        let (ttl, expiry) = (find(Title::Ttl), find(Title::Expiry));
        let is_read = |index| ttl.iter().chain(&expiry).any(|column| column.index == index);
        let is_other_expiry = |index: &usize| !is_read(*index) && is_expiry_title(&titles[*index]);
        Some(Self {
            key: find(Title::Key)?,
            value: find(Title::Value)?,
            ttl,
            expiry,
            other_expiries: (0..titles.len()).filter(is_other_expiry).collect(),
            mark: titles.iter().position(|title| Mark::is_title(title)),
            titles,
        })
    }

    fn of_line(line: &[u8], separator: u8) -> Option<Self> {
        Self::new(split_bare(line, separator).map(unquoted).collect())
    }

    fn of_cells(cells: &[Vec<u8>]) -> Option<Self> {
        // This test copies nothing, because it runs for every row.
        let is_key_title = |cell: &[u8]| {
            let cell = cell.strip_prefix(BYTE_ORDER_MARK).unwrap_or(cell).trim_ascii();
            let inner = cell.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\""));
            matches!(Title::parse(inner.unwrap_or(cell)), Some((Title::Key, _)))
        };
        if !cells.iter().any(|cell| is_key_title(cell)) {
            return None;
        }
        Self::new(cells.iter().map(|cell| unquoted(cell)).collect())
    }

    /// The columns of a joined file, if the row is its header. The row `key,value` may also be a
    /// pair, which an export has after the keys that sort before it.
    fn further_header(
        &self,
        rows: &Rows,
        cells: &[Vec<u8>],
        is_before_title: bool,
    ) -> anyhow::Result<Option<Self>> {
        let Some(next) = Self::of_cells(cells) else { return Ok(None) };
        let has_others = next.others(&next.titles).next().is_some();
        let is_same = has_others && next.folded_titles() == self.folded_titles();
        let has_empty_times = self.has_more_than_pairs()
            && !next.has_more_than_pairs()
            && cells.len() > 2
            && (!has_others || cells.len() == self.titles.len());
        let is_data = |cell: &Vec<u8>| cell[0].is_ascii_digit() || Mark::parse(cell).is_some();
        let may_be_titles = rows.format.extra_cells == Some(ExtraCells::Ignore)
            && !next.others(&next.titles).any(is_data);
        if (has_others && !is_same && !may_be_titles) || has_empty_times {
            return Ok(None);
        }
        if is_same || next.has_more_than_pairs() || self.key.is_hex || rows.format.header {
            return Ok(Some(next));
        }
        ensure!(
            rows.format.escapes && is_before_title && cells == [&b"key"[..], b"value"],
            "the row looks like the header of a joined file; pass --header to skip it, or \
             --no-header with --skip-lines for the first header if it is a pair"
        );
        Ok(None)
    }

    fn folded_titles(&self) -> BTreeSet<Vec<u8>> {
        self.titles.iter().map(|title| title.trim_ascii().to_ascii_lowercase()).collect()
    }

    fn has_more_than_pairs(&self) -> bool {
        self.ttl.is_some() || self.expiry.is_some() || self.mark.is_some()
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

    /// Refuses the unknown columns that no option leaves out.
    fn refuse_others(&self, options: &FileArguments) -> anyhow::Result<()> {
        let mut extras = Extras::default();
        for title in self.others(&self.titles) {
            if !(options.drop_expiry && is_expiry_title(title)) {
                extras.add(title);
            }
        }
        ensure!(
            extras.is_empty() || options.extra_cells == Some(ExtraCells::Ignore),
            "{} unknown or repeated; {}; {WHOLE_ROWS}",
            extras.subject("column"),
            extras.advice(", with all cells that have no title")
        );
        Ok(())
    }

    /// Refuses text in an unknown column, unless it is an index.
    fn check_others(&self, cells: &[Vec<u8>]) -> anyhow::Result<()> {
        let index = cells.first().filter(|_| self.titles[0].is_empty());
        let index = index.filter(|cell| !cell.trim_ascii().is_empty());
        ensure!(
            index.is_none_or(|cell| is_index(cell)),
            "{INDEX}, or pass --extra-cells ignore to leave out all cells that have no title"
        );
        let expiries = self.other_expiries.iter().filter_map(|index| cells.get(*index));
        let expiries = expiries.filter(|cell| !cell.trim_ascii().is_empty()).count();
        ensure!(self.others(cells).count() == usize::from(index.is_some()) + expiries, EXTRA_CELLS);
        Ok(())
    }

    fn record(&self, rows: &mut Rows, cells: &[Vec<u8>]) -> anyhow::Result<Record> {
        rows.cuts.check_width(cells)?;
        let (Some(key), Some(value)) = (cells.get(self.key.index), cells.get(self.value.index))
        else {
            bail!("the row has fewer cells than the header{}", rows.advice(cells));
        };
        let is_value_last = self.value.index + 1 == self.titles.len();
        let joined;
        let value = match rows.format.extra_cells {
            Some(ExtraCells::Ignore) => value,
            Some(ExtraCells::Keep) if is_value_last => {
                self.check_others(&cells[..self.value.index])?;
                joined = rows.joined(&cells[self.value.index..]);
                &joined
            }
            _ => self.check_others(cells).map(|()| value)?,
        };
        let cell = |index: Option<usize>| {
            index.and_then(|index| cells.get(index)).map_or_default(Vec::as_slice)
        };
        for &index in &self.other_expiries {
            check_dropped_expiry(&self.titles[index], cell(Some(index)), &rows.format)?;
        }
        let mark = Mark::of_column(cell(self.mark), &rows.format)?;
        let mut field = |column: TableColumn, cell: &[u8]| match mark {
            _ if column.is_hex => Notation::Hex.field(cell),
            Some(mark) => mark.bytes(cell, rows.notation, &rows.format),
            None => rows.field(cell),
        };
        let key = super::checked_key(field(self.key, key)?)?;
        let value = field(self.value, value)?;
        let [ttl, expiry] = [self.ttl, self.expiry].map(|column| cell(column.map(|it| it.index)));
        Record::new(key, value).with_times(ttl, expiry, &rows.format)
    }
}
