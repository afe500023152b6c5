//! Reads the CSV and TSV of `import --key-field`. One column is the key, and the value is the
//! whole row as a JSON object.
//!
//! The first row has the names of the fields. Every cell becomes a string, so `007` and long
//! numbers stay as they are. As in a JSON document, a backslash is an ordinary character.

use super::table::{SEPARATORS, unquoted};
use super::{Record, Records, Rows, checked_key, counted, is_comment};
use crate::options::file::{ExtraCells, FileArguments};
use anyhow::{Context as _, bail, ensure};
use pinion_common::text::{Notation, excerpt};
use pinion_types::map::HashSet;
use std::io::Read;

/// Titles that a message lists at most.
const LISTED_MAX: usize = 10;
const IGNORE: &str = "pass --extra-cells ignore to leave";

/// The rows of a table as documents.
pub(crate) struct WideTable {
    rows: Rows,
    /// `None` if the file has no rows at all.
    header: Option<Header>,
}

struct Header {
    cells: Vec<Vec<u8>>,
    /// For each column, the start of its field: `"title":`. It is empty if the column is left out.
    fields: Vec<Vec<u8>>,
    key_column: usize,
    /// `None` if a key is its cell's text.
    notation: Option<Notation>,
}

impl WideTable {
    pub(crate) fn new(
        input: Box<dyn Read>,
        options: &FileArguments,
        is_csv: bool,
        key_title: &str,
        notation: Notation,
    ) -> anyhow::Result<Self> {
        ensure!(!options.no_header, "--key-field needs a header with the titles of the columns");
        let mut format = FileArguments { header: false, ..options.clone() };
        if is_csv {
            format.separator.get_or_insert(b',');
        }
        let mut rows = Rows::at_start(input, &format, notation)?;
        rows.read_separator_line(options.separator, |_, _| true)?;
        let Some(line) = rows.first_line()? else { return Ok(Self { rows, header: None }) };
        if options.separator.or(rows.named_separator).is_none() {
            rows.separator = separator_of(&line, key_title, rows.separator);
        }
        let is_quoted = line.split(|byte| *byte == rows.separator).any(|it| it.starts_with(b"\""));
        rows.format.quotes |=
            !options.no_quotes && (is_csv || is_quoted || rows.separator != b'\t');
        rows.unread.push_front((rows.line, line));
        let header = rows.read(|_| false, |rows, cells| Header::new(rows, cells, key_title))?;
        rows.key_column = header.as_ref().map_or(0, |header| header.key_column);
        Ok(Self { rows, header })
    }
}

impl Records for WideTable {
    fn record(&mut self) -> anyhow::Result<Option<(u64, Record)>> {
        let Some(header) = &self.header else { return Ok(None) };
        let separator = self.rows.separator;
        // No row of a single column has a separator, and its key may begin with `#`.
        let is_comment = |line: &[u8]| header.cells.len() > 1 && is_comment(line, separator);
        loop {
            match self.rows.read(is_comment, |rows, cells| header.record(rows, cells)) {
                Ok(None) => return Ok(None),
                Ok(Some(None)) => {}
                Ok(Some(Some(record))) => return Ok(Some((self.rows.line, record))),
                // A quoted cell of several lines shows as a malformed row, and is the real cause.
                Err(error) => return self.rows.refuse_doubt().and(Err(error)),
            }
        }
    }

    fn settle(&mut self) -> anyhow::Result<()> {
        self.rows.settled()
    }
}

impl Header {
    fn new(rows: &Rows, cells: &[Vec<u8>], key_title: &str) -> anyhow::Result<Self> {
        let mut titles = Vec::new();
        for cell in cells {
            titles.push(text(cell)?.trim());
        }
        let Some(key_column) = titles.iter().position(|title| *title == key_title.trim()) else {
            bail!(no_key_column(&titles, key_title, rows.line));
        };
        let mut seen = HashSet::default();
        let mut fields = Vec::new();
        for (column, title) in titles.into_iter().enumerate() {
            let mut field = Vec::new();
            let is_wanted = !title.is_empty() || column == key_column;
            if is_wanted && seen.insert(title.as_bytes()) {
                serde_json::to_writer(&mut field, title)?;
                field.push(b':');
            } else if is_wanted {
                ensure!(
                    ignores_extra_cells(rows),
                    "the title {} is repeated in column {}; rename it, or {IGNORE} that column out",
                    excerpt(title.as_bytes()),
                    column + 1
                );
            }
            fields.push(field);
        }
        let has_notation = rows.format.escapes || matches!(rows.notation, Notation::Hex);
        let notation = has_notation.then_some(rows.notation);
        Ok(Self { cells: cells.to_vec(), fields, key_column, notation })
    }

    /// Returns `None` for a repetition of the header, which joined files have.
    fn record(&self, rows: &mut Rows, cells: &[Vec<u8>]) -> anyhow::Result<Option<Record>> {
        if cells == self.cells {
            rows.note("the row is the same as the header, and is skipped");
            return Ok(None);
        }
        if !rows.format.quotes && cells.iter().any(|cell| cell.starts_with(b"\"")) {
            rows.look_for_quotes(cells, false);
        }
        self.check_width(rows, cells)?;
        let mut document = vec![b'{'];
        for (column, (field, cell)) in self.fields.iter().zip(cells).enumerate() {
            if field.is_empty() {
                leave_out(rows, column, cell)?;
                continue;
            }
            let text = text(cell)?;
            if text.trim() != text {
                rows.note(super::SPACES);
            }
            if document.len() > 1 {
                document.push(b',');
            }
            document.extend_from_slice(field);
            serde_json::to_writer(&mut document, text)?;
        }
        document.push(b'}');
        let key = &cells[self.key_column];
        let key = match self.notation {
            Some(notation) => notation.field(key)?,
            None => key.clone(),
        };
        Ok(Some(Record::new(checked_key(key)?, document)))
    }

    /// Even an empty cell too many is refused: a separator within a cell may have shifted it.
    fn check_width(&self, rows: &Rows, cells: &[Vec<u8>]) -> anyhow::Result<()> {
        let advice = match self.fields.get(cells.len()..) {
            Some(missing) if missing.iter().all(Vec::is_empty) => return Ok(()),
            Some(_) => rows.advice(cells),
            None if ignores_extra_cells(rows) => return Ok(()),
            None => format!("; quote a cell that has the separator, or {IGNORE} the last ones out"),
        };
        let found = counted(cells.len() as u64, "cell");
        bail!("the row has {found}, but the header has {}{advice}", self.cells.len())
    }
}

/// The separator that gives the key's title. Otherwise it is the one that gives the most cells.
fn separator_of(line: &[u8], key_title: &str, usual: u8) -> u8 {
    let rank = |separator: u8| {
        let cells = || line.split(move |byte| *byte == separator);
        let has_key = cells().any(|cell| unquoted(cell) == key_title.as_bytes());
        (has_key, has_key && separator == usual, cells().count())
    };
    SEPARATORS
        .iter()
        .fold(usual, |best, &other| if rank(other) > rank(best) { other } else { best })
}

/// The message for a header without the key's title.
fn no_key_column(titles: &[&str], key_title: &str, line: u64) -> String {
    let start = format!("there is no column {}", excerpt(key_title.as_bytes()));
    if let Some(title) = titles.iter().find(|title| title.eq_ignore_ascii_case(key_title)) {
        return format!("{start}, but there is {}", excerpt(title.as_bytes()));
    }
    let listed: Vec<_> = titles.iter().take(LISTED_MAX).map(|it| excerpt(it.as_bytes())).collect();
    let more = if titles.len() > LISTED_MAX { " and more" } else { "" };
    format!(
        "{start}; the header has {}{more}; pass --skip-lines {line} if this is text above the \
         table, or --separator if the cells have another one",
        listed.join(", ")
    )
}

/// Checks the cell of a column that has no field.
fn leave_out(rows: &mut Rows, column: usize, cell: &[u8]) -> anyhow::Result<()> {
    let cell = cell.trim_ascii();
    if cell.is_empty() || ignores_extra_cells(rows) {
        return Ok(());
    }
    ensure!(
        column == 0 && cell.iter().all(u8::is_ascii_digit),
        "column {} has {}, but no title; give it one, or {IGNORE} it out",
        column + 1,
        excerpt(cell)
    );
    rows.skip_index(cell)
}

fn ignores_extra_cells(rows: &Rows) -> bool {
    rows.format.extra_cells == Some(ExtraCells::Ignore)
}

fn text(cell: &[u8]) -> anyhow::Result<&str> {
    let refusal = || format!("{} is not UTF-8; save the file as UTF-8", excerpt(cell));
    str::from_utf8(cell).ok().with_context(refusal)
}
