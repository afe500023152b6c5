//! Finds rows that can mean two things: titles or data, quoted cells or data with quotes.
//!
//! A doubt only ever refuses a file; it never changes how the file is read. `scan` prints quotes
//! and words such as `key` as they are, so a plain file needs strong signs to be doubted.

use super::Title;
use super::first_row::{self, FirstRow};
use super::quotes::content;
use pinion_common::text::excerpt;

/// The last words of usual titles of the two columns.
const KEY_TITLES: &str = "key keys id name user username account code sku item setting column1";
const VALUE_TITLES: &str = "value values val name amount balance price count quantity score age \
    city email description column2";

/// The signs that the rows so far have given.
#[derive(Default)]
pub(super) struct Doubts {
    /// The line and the first cell of a row of titles.
    titles: Option<(u64, Vec<u8>)>,
    first_row: Option<FirstRow>,
    /// The line of some words without a value above the table, and whether they are a caption.
    caption: Option<u64>,
    has_caption: bool,
    /// Rows from the first one with a value on. A caption above the titles has no value.
    table_rows: u64,
    /// The first cell that is quoted in a way that data rarely is.
    quoted: Option<(u64, String)>,
    /// The first quoted key. It counts only if all keys are quoted.
    quoted_key: Option<(u64, String)>,
    has_bare_key: bool,
    /// A cell has an escape or a quote that no spreadsheet would write.
    pub(super) is_dump: bool,
}

impl Doubts {
    pub(super) fn look_for_titles(&mut self, line: u64, key: &[u8], value: &[u8], is_plain: bool) {
        self.table_rows += u64::from(self.table_rows > 0 || !value.is_empty());
        match self.table_rows {
            0 if key.trim_ascii().contains(&b' ') => self.caption = Some(line),
            1 if key != value && is_title(key, KEY_TITLES) && is_title(value, VALUE_TITLES) => {
                self.titles = Some((line, key.to_vec()));
            }
            // A dump has no blank row between a key without a value and the next key.
            1 => self.has_caption = self.caption.is_some_and(|above| !is_plain || line > above + 1),
            // `key`, followed by `key2` with `value2`, is sample data.
            2 if value.starts_with(b"val") => {
                self.titles.take_if(|(_, title)| key.starts_with(title));
            }
            _ => {}
        }
    }

    /// A warning, if the row that was looked at last is the first, and has a title of an export.
    pub(super) fn stored_titles(&self, key: &[u8], value: &[u8]) -> Option<String> {
        // `a` or `k1` with `value` is sample data.
        let is_word =
            || key.len() > 1 && key.iter().all(|it| it.is_ascii_alphabetic() || b" _".contains(it));
        let has_title = self.table_rows == 1
            && (Title::parse(key).is_some() || Title::parse(value).is_some() && is_word());
        has_title.then(|| first_row::stored_titles(key, value))
    }

    /// Takes the key and the value of the row that was looked at last.
    pub(super) fn compare_with_first_row(&mut self, line: u64, cells: [&[u8]; 2]) {
        if self.table_rows == 1 {
            self.first_row = FirstRow::new(line, cells);
        } else if let Some(first_row) = &mut self.first_row {
            first_row.compare(cells);
        }
    }

    /// The line of the first row and a warning, if the later rows make it look like a header.
    pub(super) fn unusual_titles(&self) -> Option<(u64, String)> {
        self.first_row.as_ref()?.warning()
    }

    pub(super) fn look_for_quotes(&mut self, line: u64, cells: &[Vec<u8>], is_plain: bool) {
        let is_quoted = |cell: &Vec<u8>| content(cell).is_some();
        if is_quoted(&cells[0]) {
            self.quoted_key.get_or_insert_with(|| (line, excerpt(&cells[0])));
        } else {
            self.has_bare_key = true;
        }
        // `scan` prints no third cell, so a quote there may enclose a separator.
        let is_plain = is_plain && cells.len() <= 2;
        for cell in cells {
            let content = content(cell);
            let is_suspect = match &content {
                _ if !is_plain => cell.starts_with(b"\""),
                Some(content) => content.contains(&b'"') || cells.iter().all(is_quoted),
                None => false,
            };
            if is_suspect {
                self.quoted.get_or_insert_with(|| (line, excerpt(cell)));
            }
            self.is_dump = self.is_dump
                || cell.windows(2).any(|pair| pair == b"\\x")
                || (is_plain && content.is_none() && cell.contains(&b'"'));
        }
    }

    /// The line of a doubt that remains, and a message with the options that settle it.
    pub(super) fn first(&self, is_plain: bool) -> Option<(u64, String)> {
        if is_plain && self.is_dump {
            return None;
        }
        let quoted_key = self.quoted_key.as_ref().filter(|_| !self.has_bare_key);
        if let Some((line, cell)) = quoted_key.or(self.quoted.as_ref()) {
            let advice = "pass --quotes to remove the quotes, or --no-quotes if they are data";
            return Some((*line, format!("{cell} looks like a quoted cell; {advice}")));
        }
        let titles = self.titles.as_ref().filter(|_| self.table_rows > 1).map(|(line, _)| line);
        let line = titles.or(self.caption.as_ref().filter(|_| self.has_caption))?;
        let skip = if *line == 1 { "--header".to_owned() } else { format!("--skip-lines {line}") };
        let advice = format!("pass {skip} to skip it, or --no-header if it is data");
        Some((*line, format!("this looks like a title row; {advice}")))
    }
}

pub(super) fn is_usual_title(cell: &[u8]) -> bool {
    is_title(cell, KEY_TITLES) || is_title(cell, VALUE_TITLES)
}

fn is_title(cell: &[u8], titles: &str) -> bool {
    let cell = String::from_utf8_lossy(cell);
    let last_word = cell.trim().rsplit([' ', '_', '#']).next().unwrap_or_default();
    titles.split(' ').any(|title| title.eq_ignore_ascii_case(last_word))
}
