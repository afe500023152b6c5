//! Finds rows that can mean two things, such as titles or data.
//!
//! A doubt only ever refuses a file; it never changes how the file is read.

use super::EXTRA_CELLS;
use super::first_row::FirstRow;
use super::quoting::Quoting;

/// The signs that the rows so far have given.
#[derive(Default)]
pub(super) struct Doubts {
    pub(super) quoting: Quoting,
    first_row: Option<FirstRow>,
    /// The second row, if it has usual titles. The first one may be a caption with a value.
    second_row: Option<FirstRow>,
    /// The line of some words without a value above the table, and whether they are a caption.
    caption: Option<u64>,
    has_caption: bool,
    /// Whether there was a row with a value. A caption above the titles has none.
    has_table: bool,
    /// The first line that may be a comment, although it has a separator.
    comment: Option<u64>,
    width: Width,
    /// A cell has an escape, as `scan` prints it.
    pub(super) has_escape: bool,
}

/// Whether further cells are columns. They are if all rows have the same number of them.
#[derive(Default)]
enum Width {
    #[default]
    Unknown,
    Same {
        first_line: u64,
        cells: usize,
        rows: u64,
    },
    Varying,
}

impl Doubts {
    /// Takes a pair of a file that is not known to have a header or to lack one.
    pub(super) fn look_for_titles(&mut self, line: u64, pair: [&[u8]; 2], is_plain: bool) {
        let [key, value] = pair;
        if key.starts_with(b"# ") && key.len() > 2 {
            self.comment.get_or_insert(line);
        }
        if self.has_table {
            if let Some(first_row) = &mut self.first_row {
                first_row.compare(pair);
            }
        } else if !value.is_empty() {
            self.has_table = true;
            self.first_row = FirstRow::new(line, pair);
            // A dump has no blank row between a key without a value and the next key.
            self.has_caption = self.caption.is_some_and(|above| !is_plain || line > above + 1);
        } else if key.trim_ascii().contains(&b' ') {
            self.caption = Some(line);
        }
    }

    /// Takes a pair of a file that is not known to lack a header.
    pub(super) fn look_below_caption(&mut self, line: u64, pair: [&[u8]; 2], is_second: bool) {
        if let Some(second_row) = &mut self.second_row {
            second_row.compare(pair);
        } else if is_second && !self.first_row.as_ref().is_some_and(FirstRow::has_usual_titles) {
            self.second_row = FirstRow::new(line, pair).filter(FirstRow::has_usual_titles);
        }
    }

    /// Takes a row that is surely data. If it is the first, the file has no header.
    pub(super) fn rule_out_titles(&mut self) {
        self.has_table = true;
    }

    /// Takes the number of cells of a row whose further cells would be part of its value.
    pub(super) fn count_cells(&mut self, line: u64, count: usize) {
        match &mut self.width {
            Width::Unknown => self.width = Width::Same { first_line: line, cells: count, rows: 1 },
            Width::Same { cells, rows, .. } if *cells == count => *rows += 1,
            _ => self.width = Width::Varying,
        }
    }

    /// Whether the next rows may raise a doubt about an earlier one.
    pub(super) fn is_open(&self) -> bool {
        self.quoting.is_open()
            || self.first_row.iter().chain(&self.second_row).any(FirstRow::is_open)
            || (self.caption.is_some() && !self.has_table)
            || matches!(self.width, Width::Same { cells: 3.., rows: 1, .. })
    }

    /// The line of a doubt that remains, and a message with the options that settle it.
    /// `may_be_dump` says whether the file has the form of the output of `scan`.
    pub(super) fn first(&self, may_be_dump: bool, has_header: bool) -> Option<(u64, String)> {
        let is_dump = may_be_dump && (self.has_escape || self.quoting.has_bare_quote());
        if let Some(doubt) = self.quoting.doubt().filter(|_| !is_dump) {
            return Some(doubt);
        }
        let second_row = self.second_row.iter().filter(|row| row.is_above_numbers());
        let titles =
            second_row.chain(&self.first_row).find_map(|row| Some((row.line, row.doubt()?)));
        let caption = self.caption.filter(|_| self.has_caption && !is_dump);
        let caption = caption.map(|line| (line, "this looks like a title row".to_owned()));
        if let Some((line, doubt)) = titles.or(caption) {
            let advice = match (line, has_header) {
                (1, _) => "--header to skip it, or --no-header".to_owned(),
                (_, false) => {
                    format!("--skip-lines {line} to skip it and all lines above, or --no-header")
                }
                (_, true) => format!(
                    "--skip-lines {} too to skip it and all lines above, or that with --no-header \
                     in place of --header",
                    line - 1
                ),
            };
            return Some((line, format!("{doubt}; pass {advice} if the row is data")));
        }
        if let Some(line) = self.comment.filter(|_| !is_dump && !has_header) {
            let doubt = "the line looks like a comment, but has a separator; if it is one, remove \
                         it, or pass --skip-lines to skip it and all lines above; pass \
                         --no-header if it is a pair";
            return Some((line, doubt.to_owned()));
        }
        match self.width {
            Width::Same { first_line, cells: 3.., rows: 2.. } => {
                Some((first_line, EXTRA_CELLS.to_owned()))
            }
            _ => None,
        }
    }
}
