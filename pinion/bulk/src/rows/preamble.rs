//! The skipped lines above a table. Joined files repeat them above each further header.

use super::separator_line::separator_in;

const LINES_MAX: usize = 64;
const LINE_BYTES_MAX: usize = 4096;

/// The first skipped lines.
#[derive(Default)]
pub(super) struct Preamble {
    lines: Vec<Vec<u8>>,
    /// The line of a repetition that no header has followed yet.
    repeated: Option<u64>,
}

impl Preamble {
    pub(super) fn add(&mut self, line: &[u8]) {
        let has_text = line.iter().any(|it| it.is_ascii_alphanumeric() || !it.is_ascii());
        if has_text && self.lines.len() < LINES_MAX && line.len() <= LINE_BYTES_MAX {
            self.lines.push(line.to_vec());
        }
    }

    /// Whether a later line is skipped too. Without a header, the skipped lines may be pairs that
    /// an earlier run has written.
    pub(super) fn repeats(&mut self, number: u64, line: &[u8], has_header: bool) -> bool {
        if !self.lines.iter().any(|skipped| skipped == line) {
            return false;
        }
        if separator_in(line).is_some() {
            return true;
        }
        if has_header {
            self.repeated.get_or_insert(number);
        }
        has_header
    }

    /// Takes a header.
    pub(super) fn end(&mut self) {
        self.repeated = None;
    }

    /// The line and the message for a repetition above a row of data.
    pub(super) fn doubt(&self) -> Option<(u64, &'static str)> {
        let doubt = "the line repeats a skipped one, but no header follows; remove it if it is a \
                     caption, or remove the first lines in place of --skip-lines if it is data";
        self.repeated.map(|line| (line, doubt))
    }
}
