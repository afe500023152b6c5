//! Finds out whether the quotes of a file may be syntax, if no option says so.
//!
//! `scan` prints quotes as they are, so a file that looks like its output needs strong signs to be
//! doubted: a quote written twice, a row of quoted cells, or a quoted cell of several lines.

use super::quotes::closing;
use pinion_console::text::{excerpt, has_byte};

/// A cell's line, and its beginning for a message.
type Sign = (u64, String);

/// The programs that may have written a row.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// `scan` or a script: tabs, LF, two cells and no header.
    Dump,
    /// Tabs and LF below a header, which `scan` does not print.
    PlainTable,
    Spreadsheet,
}

/// The signs that the rows so far have given.
#[derive(Default)]
pub(super) struct Quoting {
    /// The first cell that is quoted in a way that data rarely is.
    quoted: Option<Sign>,
    /// The first quoted key. It counts only if all keys are quoted.
    quoted_key: Option<Sign>,
    has_bare_key: bool,
    /// A cell whose quote has not been closed yet.
    open: Option<Sign>,
    /// A cell has a quote that no spreadsheet would write.
    has_bare_quote: bool,
}

impl Quoting {
    pub(super) fn look_at(&mut self, line: u64, cells: &[Vec<u8>], origin: Origin) {
        match cells.first() {
            Some(key) if is_quoted(key) => {
                self.quoted_key.get_or_insert_with(|| (line, excerpt(key)));
            }
            _ => self.has_bare_key = true,
        }
        let is_all_quoted = cells.iter().all(|cell| is_quoted(cell));
        for cell in cells.iter().filter(|cell| has_byte(cell, |byte| byte == b'"')) {
            if self.open.is_some() {
                self.continue_open_cell(line, cell, origin);
                continue;
            }
            let is_open = cell.strip_prefix(b"\"").is_some_and(|rest| closing(rest).is_none());
            let is_valid = is_open || is_quoted(cell);
            let has_inner_quote = || cell[1..cell.len() - 1].contains(&b'"');
            let is_suspect = match origin {
                Origin::Dump => is_quoted(cell) && (is_all_quoted || has_inner_quote()),
                Origin::PlainTable => is_valid,
                Origin::Spreadsheet => cell.starts_with(b"\""),
            };
            if is_suspect {
                self.quoted.get_or_insert_with(|| (line, excerpt(cell)));
            }
            self.open = is_open.then(|| (line, excerpt(cell)));
            self.has_bare_quote |= !is_valid && origin != Origin::Spreadsheet;
        }
    }

    /// Whether a later line may still close a quoted cell.
    pub(super) fn is_open(&self) -> bool {
        self.open.is_some()
    }

    pub(super) fn has_bare_quote(&self) -> bool {
        self.has_bare_quote
    }

    /// The line of a cell that may be quoted, and a message with the options that settle it.
    pub(super) fn doubt(&self) -> Option<(u64, String)> {
        let quoted_key = self.quoted_key.as_ref().filter(|_| !self.has_bare_key);
        let (line, cell) = quoted_key.or(self.quoted.as_ref())?;
        let advice = "pass --quotes to remove the quotes, or --no-quotes if they are data";
        Some((*line, format!("{cell} looks like a quoted cell; {advice}")))
    }

    fn continue_open_cell(&mut self, line: u64, cell: &[u8], origin: Origin) {
        let Some(end) = closing(cell) else { return };
        let Some(open) = self.open.take() else { return };
        // Quotes around both cells of one line would leave the key without a value.
        let is_valid = end == cell.len() && (open.0 < line || origin != Origin::Dump);
        if is_valid || origin == Origin::Spreadsheet {
            self.quoted.get_or_insert(open);
        } else {
            self.has_bare_quote = true;
        }
    }
}

fn is_quoted(cell: &[u8]) -> bool {
    cell.strip_prefix(b"\"").is_some_and(|rest| closing(rest) == Some(rest.len()))
}
