//! Finds a first row that looks like a header although its titles are not the usual ones.
//!
//! Its key and value must be short words. Either one of them is a usual title, or all the next
//! cells of one column have another form, such as numbers. This is a guess, so it only warns.

use super::doubts::is_usual_title;
use pinion_common::text::excerpt;
use std::ops::RangeInclusive;

/// How many further rows the first one is compared with.
const COMPARED_ROWS: RangeInclusive<u64> = 2..=20;
const TITLE_BYTES: RangeInclusive<usize> = 2..=40;

/// The first row, while it may be a header.
pub(super) struct FirstRow {
    line: u64,
    cells: [Vec<u8>; 2],
    /// For the key and the value, whether all further cells had another form.
    stands_out: [bool; 2],
    compared: u64,
}

impl FirstRow {
    /// Returns `None` if the cells cannot be titles.
    pub(super) fn new(line: u64, cells: [&[u8]; 2]) -> Option<Self> {
        let is_title = |cell: &&[u8]| TITLE_BYTES.contains(&cell.len()) && is_words(cell);
        (cells[0] != cells[1] && cells.iter().all(is_title)).then(|| Self {
            line,
            cells: cells.map(<[u8]>::to_vec),
            stands_out: [true; 2],
            compared: 0,
        })
    }

    pub(super) fn compare(&mut self, cells: [&[u8]; 2]) {
        if self.compared == *COMPARED_ROWS.end() {
            return;
        }
        self.compared += 1;
        for (column, cell) in cells.into_iter().enumerate() {
            self.stands_out[column] &= !is_words(cell)
                || self.cells[column][0].is_ascii_lowercase() && cell[0].is_ascii_uppercase();
        }
    }

    /// The row's line and a warning, if the rows so far make it look like a header.
    pub(super) fn warning(&self) -> Option<(u64, String)> {
        let is_header =
            self.stands_out.contains(&true) || self.cells.iter().any(|cell| is_usual_title(cell));
        (is_header && COMPARED_ROWS.contains(&self.compared))
            .then(|| (self.line, stored_titles(&self.cells[0], &self.cells[1])))
    }
}

/// The warning for a pair that looks like a header.
pub(super) fn stored_titles(key: &[u8], value: &[u8]) -> String {
    format!(
        "{} and {} look like titles, but are stored as a pair; pass --header to skip them, or \
         --no-header if they are data",
        excerpt(key),
        excerpt(value)
    )
}

/// Whether a cell begins with a letter, and has no digit and no unusual punctuation.
fn is_words(cell: &[u8]) -> bool {
    let is_letter = |byte: &u8| byte.is_ascii_alphabetic() || !byte.is_ascii();
    cell.first().is_some_and(is_letter)
        && cell.iter().all(|byte| is_letter(byte) || b" _-.()".contains(byte))
}
