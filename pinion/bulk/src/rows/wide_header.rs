//! The titles of a `--key-field` table, and the columns that they stand in.
//!
//! Joined files repeat their header, possibly in another order, letter case or quoting. The first
//! header decides the names and the order of the fields, so that equal rows give equal documents.

use super::first_row::is_number;
use super::table::unquoted;
use anyhow::{Context as _, bail, ensure};
use pinion_capnp::limits::ENTRY_BYTES_MAX;
use pinion_console::lines::BYTE_ORDER_MARK;
use pinion_console::text::excerpt;
use pinion_types::map::HashMap;

/// Titles that a message lists at most.
const LISTED_MAX: usize = 10;

/// The fields of a table's documents.
pub(super) struct WideHeader {
    /// Each field's title, and its column in the current part of the file.
    pub(super) fields: Vec<(String, usize)>,
    /// The columns of the current part that have no field.
    pub(super) left_out: Vec<usize>,
    key_field: usize,
    /// The field of each title, as it is written and folded.
    by_title: HashMap<String, usize>,
    ignores_extra_cells: bool,
    /// Whether the key of the latest row is a number.
    is_below_number: bool,
}

impl WideHeader {
    pub(super) fn new(
        cells: &[Vec<u8>],
        line: u64,
        key_title: &str,
        ignores_extra_cells: bool,
    ) -> anyhow::Result<Self> {
        let bytes: usize = cells.iter().map(Vec::len).sum();
        ensure!(bytes <= ENTRY_BYTES_MAX, "no store takes a row with titles of {bytes} bytes");
        let mut titles = Vec::new();
        for cell in cells {
            titles.push(text(cell)?.trim());
        }
        let Some(key_column) = titles.iter().position(|title| *title == key_title.trim()) else {
            bail!(no_key_column(&titles, key_title, line));
        };
        let mut fields = Vec::new();
        let mut left_out = Vec::new();
        let mut by_title = HashMap::default();
        let mut repeated = Vec::new();
        for (column, title) in titles.into_iter().enumerate() {
            if title.is_empty() && column != key_column {
                left_out.push(column);
            } else if by_title.contains_key(title) {
                repeated.push((title, column));
                left_out.push(column);
            } else {
                by_title.insert(title.to_owned(), fields.len());
                fields.push((title.to_owned(), column));
            }
        }
        if let Some((title, column)) = repeated.first().filter(|_| !ignores_extra_cells) {
            bail!(
                "the title {} is repeated in column {}; rename it, or {}",
                excerpt(title.as_bytes()),
                column + 1,
                ignore_advice(&left_out, cells.len())
            );
        }
        for (field, (title, _)) in fields.iter().enumerate() {
            let title: String = folded(title).collect();
            if !title.is_empty() {
                by_title.entry(title).or_insert(field);
            }
        }
        let key_field = fields.partition_point(|(_, column)| *column < key_column);
        Ok(Self {
            fields,
            left_out,
            key_field,
            by_title,
            ignores_extra_cells,
            is_below_number: false,
        })
    }

    pub(super) fn key_column(&self) -> usize {
        self.fields[self.key_field].1
    }

    /// The number of columns in the current part of the file.
    pub(super) fn width(&self) -> usize {
        self.fields.len() + self.left_out.len()
    }

    /// Returns whether the row is a further header, and then takes its order of columns. A header
    /// with other columns is an error.
    pub(super) fn follow(&mut self, cells: &[Vec<u8>]) -> anyhow::Result<bool> {
        let key = cells.get(self.key_column()).map_or(&[][..], Vec::as_slice);
        let was_number = std::mem::replace(&mut self.is_below_number, is_number(key));
        let other_field = usize::from(self.key_field == 0);
        let has_title = |field: usize| cells.iter().any(|cell| self.may_be_title(field, cell));
        if !(has_title(self.key_field) || has_title(other_field)) {
            return Ok(false);
        }
        let mut columns = vec![None; self.fields.len()];
        let mut left_out = Vec::new();
        let mut has_other_title = false;
        for (column, cell) in cells.iter().enumerate() {
            let title = unquoted(cell);
            match self.field_of(&title) {
                Some(field) if columns[field].is_none() => columns[field] = Some(column),
                field => {
                    let is_ignored = field.is_some() && self.ignores_extra_cells;
                    has_other_title |= !(is_ignored || title.trim_ascii().is_empty());
                    left_out.push(column);
                }
            }
        }
        let found = columns.iter().flatten().count();
        if found < columns.len() || has_other_title {
            let is_header = match self.field_of(&unquoted(key)) {
                None if self.is_below_number => false,
                _ if was_number && 2 * found >= columns.len() => true,
                Some(field) if field == self.key_field && !self.has_new_number(cells) => true,
                // A single title may be a word of the data.
                _ if columns[self.key_field].is_some() => {
                    found > 2 || (found == 2 && columns.len() <= 4)
                }
                field => found + 1 == columns.len() && found > usize::from(field.is_some()),
            };
            ensure!(
                !is_header,
                "the row looks like a header, but its columns are not those of the first one; \
                 import each table from a file of its own, or pass --single-header if the row \
                 is data"
            );
            return Ok(false);
        }
        for ((_, column), found) in self.fields.iter_mut().zip(columns.into_iter().flatten()) {
            *column = found;
        }
        self.left_out = left_out;
        Ok(true)
    }

    /// Whether a row has a number below a title that is none.
    fn has_new_number(&self, cells: &[Vec<u8>]) -> bool {
        self.fields.iter().any(|(title, column)| {
            !is_number(title.as_bytes()) && cells.get(*column).is_some_and(|cell| is_number(cell))
        })
    }

    /// A test that allocates nothing, because it runs for every cell of the file.
    fn may_be_title(&self, field: usize, cell: &[u8]) -> bool {
        let cell = cell.strip_prefix(BYTE_ORDER_MARK).unwrap_or(cell);
        let Some((title, _)) = self.fields.get(field) else { return false };
        str::from_utf8(cell).is_ok_and(|cell| folded(cell).eq(folded(title)))
    }

    fn field_of(&self, title: &[u8]) -> Option<usize> {
        let title = str::from_utf8(title).ok()?.trim();
        self.by_title
            .get(title)
            .or_else(|| self.by_title.get(&folded(title).collect::<String>()))
            .copied()
    }
}

/// Advises `--extra-cells ignore`, and names all that it leaves out of a table of this width.
pub(super) fn ignore_advice(left_out: &[usize], width: usize) -> String {
    let numbers: Vec<_> = left_out.iter().map(|column| (column + 1).to_string()).collect();
    let columns = match &numbers[..] {
        [] => String::new(),
        [number] => format!("column {number}, and "),
        _ if numbers.len() > LISTED_MAX => {
            format!("the {} columns whose titles are empty or repeated, and ", numbers.len())
        }
        _ => format!("the columns {}, and ", numbers.join(", ")),
    };
    format!("pass --extra-cells ignore to leave out {columns}all cells after column {width}")
}

/// A title's characters in lower case, without spaces, underscores and quotes.
fn folded(title: &str) -> impl Iterator<Item = char> {
    title
        .chars()
        .filter(|it| !matches!(it, '"' | '_') && !it.is_whitespace())
        .flat_map(char::to_lowercase)
}

/// The message for a header without the key's title.
fn no_key_column(titles: &[&str], key_title: &str, line: u64) -> String {
    let start = format!("there is no column {}", excerpt(key_title.as_bytes()));
    if let Some(title) = titles.iter().find(|title| folded(title).eq(folded(key_title))) {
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

pub(super) fn text(cell: &[u8]) -> anyhow::Result<&str> {
    let refusal = || format!("{} is not UTF-8; save the file as UTF-8", excerpt(cell));
    str::from_utf8(cell).ok().with_context(refusal)
}
