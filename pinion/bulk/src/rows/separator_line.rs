//! The first line `sep=;`, by which a file names its separator for Excel.
//!
//! Such a line can also be a pair with the key `sep=`, or the row that `--header` skips. It names
//! the separator only if the file cannot be read in those ways. Otherwise the options must tell.

use super::{Rows, quotes};
use anyhow::ensure;

/// Bytes of that line at most. A spreadsheet pads it with a separator for each column.
const LINE_BYTES_MAX: usize = quotes::CELLS_MAX;

impl Rows {
    /// Reads that line, if the file has one. `is_sure` gets the next line and the separator, and
    /// says whether the first line cannot be a row.
    pub(super) fn read_separator_line(
        &mut self,
        given: Option<u8>,
        is_sure: impl Fn(&[u8], u8) -> bool,
    ) -> anyhow::Result<()> {
        let Some(first) = self.read_line()? else { return Ok(()) };
        let named = separator_in(&first).filter(|named| given.is_none_or(|it| it == *named));
        self.unread.push_back((self.lines.number, first));
        let Some(named) = named else { return Ok(()) };
        while let Some(line) = self.read_line()? {
            if line.iter().any(|byte| *byte != self.separator) {
                self.unread.push_back((self.lines.number, line));
                break;
            }
        }
        let next = self.unread.get(1).map_or(&[][..], |(_, line)| line);
        let is_skipped = self.format.header || self.format.skip_lines > 0;
        let has_only_named = next.contains(&named) && !next.contains(&self.separator);
        if is_sure(next, named) || named != self.separator && (!is_skipped || has_only_named) {
            if let Some((_, line)) = self.unread.pop_front() {
                self.preamble.add(&line);
            }
            (self.separator, self.named_separator) = (named, Some(named));
            return Ok(());
        }
        // Only Pinion writes escapes, and it writes no such line.
        let is_pair = self.format.no_header && self.format.escapes;
        ensure!(
            is_pair || self.format.skip_lines > 0,
            "{}: the line may name the separator for Excel; pass --skip-lines 1 if it does, or \
             --no-header --escapes if it is a pair",
            self.lines.location(1)
        );
        Ok(())
    }
}

pub(super) fn separator_in(line: &[u8]) -> Option<u8> {
    if line.len() > LINE_BYTES_MAX {
        return None;
    }
    let unquoted = quotes::content(line);
    let (word, rest) = unquoted.as_deref().unwrap_or(line).split_at_checked(4)?;
    let (&named, padding) = rest.split_first().filter(|_| word.eq_ignore_ascii_case(b"sep="))?;
    let is_separator =
        matches!(named, b'\t' | b' ') || named.is_ascii_punctuation() && !b"\"\\#".contains(&named);
    (is_separator && padding.iter().all(|byte| [named, b' '].contains(byte))).then_some(named)
}
