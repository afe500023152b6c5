//! Decides whether the first pair of a file looks like a header.
//!
//! It does if both cells are usual titles. It also does if both are short words, and either one of
//! them is a usual title, or all the next cells of one column have another form, such as numbers.
//! Beside a usual title, any text that begins with a letter is a title if numbers follow it.

use super::Title;
use pinion_console::text::excerpt;
use std::ops::RangeInclusive;

/// How many further rows the first one is compared with.
const COMPARED_ROWS_MAX: u64 = 20;
const WORDS_BYTES: RangeInclusive<usize> = 2..=40;
const TITLE_BYTES_MAX: usize = 200;
/// The last words of usual titles of the two columns.
const KEY_TITLES: &[&str] = &[
    "key", "keys", "id", "name", "user", "username", "account", "code", "sku", "item", "setting",
    "column1",
];
const VALUE_TITLES: &[&str] = &[
    "value",
    "values",
    "val",
    "name",
    "amount",
    "balance",
    "price",
    "count",
    "quantity",
    "score",
    "age",
    "city",
    "email",
    "description",
    "column2",
];

/// The first row, while it may be a header.
pub(super) struct FirstRow {
    pub(super) line: u64,
    cells: [Vec<u8>; 2],
    /// For the key and the value, whether all further cells had another form.
    stands_out: [bool; 2],
    /// For the key and the value, whether all further cells were numbers.
    has_numbers: [bool; 2],
    /// The next row is the same with suffixes, as `key2` and `value2` are.
    is_sample: bool,
    /// A further row has the same value, or a key that is a usual title, as in a list of settings.
    has_peer: bool,
    compared: u64,
}

impl FirstRow {
    /// Returns `None` if the cells cannot be titles.
    pub(super) fn new(line: u64, cells: [&[u8]; 2]) -> Option<Self> {
        if cells[0] == cells[1] || cells.iter().any(|cell| cell.len() > TITLE_BYTES_MAX) {
            return None;
        }
        let row = Self {
            line,
            cells: cells.map(|cell| cell.trim_ascii().to_vec()),
            stands_out: [true; 2],
            has_numbers: [true; 2],
            is_sample: false,
            has_peer: false,
            compared: 0,
        };
        (row.has_usual_titles() || row.has_words() || row.free_title().is_some()).then_some(row)
    }

    pub(super) fn are_usual_titles([key, value]: [&[u8]; 2]) -> bool {
        is_title(key.trim_ascii(), KEY_TITLES) && is_title(value.trim_ascii(), VALUE_TITLES)
    }

    pub(super) fn is_above_numbers(&self) -> bool {
        self.compared > 0 && self.has_numbers.contains(&true)
    }

    pub(super) fn compare(&mut self, cells: [&[u8]; 2]) {
        let [key, value] = cells.map(<[u8]>::trim_ascii);
        // Joined files repeat their header.
        if !self.is_open() || self.cells == [key, value] {
            return;
        }
        self.compared += 1;
        self.is_sample |=
            self.compared == 1 && key.starts_with(&self.cells[0]) && value.starts_with(b"val");
        self.has_peer |= value == self.cells[1] || is_usual_title(key);
        for (column, cell) in [key, value].into_iter().enumerate() {
            let is_lowercase = self.cells[column].first().is_some_and(u8::is_ascii_lowercase);
            let is_capitalized = cell.first().is_some_and(u8::is_ascii_uppercase);
            self.has_numbers[column] &= is_number(cell) || cell.is_empty();
            self.stands_out[column] &= !is_words(cell) || (is_lowercase && is_capitalized);
        }
    }

    /// Whether further rows can still change the decision.
    pub(super) fn is_open(&self) -> bool {
        self.compared < COMPARED_ROWS_MAX
    }

    /// The start of a message, if the rows so far make this one look like a header.
    pub(super) fn doubt(&self) -> Option<String> {
        let [key, value] = &self.cells;
        self.is_header()
            .then(|| format!("{} and {} look like titles", excerpt(key), excerpt(value)))
    }

    fn is_header(&self) -> bool {
        let of_export = self.cells.iter().filter(|cell| Title::parse(cell).is_some()).count();
        let has_usual = self.cells.iter().any(|cell| is_usual_title(cell));
        let stands_out = self.stands_out.contains(&true);
        match self.compared {
            0 => of_export == 2,
            _ if self.is_sample => false,
            _ if self.has_usual_titles() || of_export == 2 => true,
            _ if self.has_peer => false,
            _ if !self.has_words() => self.free_title().is_some_and(|it| self.has_numbers[it]),
            1 => of_export == 1 || (has_usual && stands_out),
            _ => of_export == 1 || has_usual || stands_out,
        }
    }

    pub(super) fn has_usual_titles(&self) -> bool {
        Self::are_usual_titles([&self.cells[0], &self.cells[1]])
    }

    /// The column of a text such as `price ($)` beside a usual title.
    fn free_title(&self) -> Option<usize> {
        (0..2).find(|&column| {
            let cell = &self.cells[column];
            WORDS_BYTES.contains(&cell.len())
                && is_words(&cell[..1])
                && is_usual_title(&self.cells[1 - column])
        })
    }

    /// Some programs write their header as a comment.
    fn has_words(&self) -> bool {
        let [key, value] = &self.cells;
        let key = key.strip_prefix(b"#").unwrap_or(key);
        [key, value].iter().all(|cell| WORDS_BYTES.contains(&cell.len()) && is_words(cell))
    }
}

/// Whether a cell begins with a letter, and has no digit and no unusual punctuation.
fn is_words(cell: &[u8]) -> bool {
    let is_letter = |byte: &u8| byte.is_ascii_alphabetic() || !byte.is_ascii();
    cell.first().is_some_and(is_letter)
        && cell.iter().all(|byte| is_letter(byte) || b" _-.()".contains(byte))
}

/// Whether a cell is a number, possibly with a sign or separators.
pub(super) fn is_number(cell: &[u8]) -> bool {
    cell.iter().all(|byte| byte.is_ascii_digit() || b" +-.,$%".contains(byte))
        && cell.iter().any(u8::is_ascii_digit)
}

fn is_usual_title(cell: &[u8]) -> bool {
    is_title(cell, KEY_TITLES) || is_title(cell, VALUE_TITLES)
}

fn is_title(cell: &[u8], titles: &[&str]) -> bool {
    let last_word =
        cell.rsplit(|byte| matches!(byte, b' ' | b'_' | b'#')).next().unwrap_or_default();
    titles.iter().any(|title| title.as_bytes().eq_ignore_ascii_case(last_word))
}
