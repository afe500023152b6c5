//! The warnings about a file. Each kind is printed once, with its first line.

use crate::options::file::FileArguments;
use pinion_common::failure::warn;
use pinion_common::lines::Lines;

const ESCAPES: &str = "a backslash is read as an escape, as `export` and `scan` write it; pass \
    --no-escapes to keep backslashes as they are, or --escapes if the file is from Pinion";

/// The warnings so far.
#[derive(Default)]
pub(crate) struct Warnings {
    noted: Vec<(String, u64)>,
    printed: usize,
}

impl Warnings {
    pub(crate) fn note(&mut self, warning: &str, line: u64) {
        if !self.has(warning) {
            self.noted.push((warning.to_owned(), line));
        }
    }

    /// Notes a text with escapes. Another program may have written the same text, and meant it
    /// as it is; only an option can tell.
    pub(crate) fn look_for_escapes(&mut self, text: &[u8], options: &FileArguments, line: u64) {
        if !options.escapes && text.contains(&b'\\') {
            self.note(ESCAPES, line);
        }
    }

    pub(crate) fn has(&self, warning: &str) -> bool {
        self.noted.iter().any(|(known, _)| *known == warning)
    }

    /// Prints the warnings that are new.
    pub(crate) fn print(&mut self, lines: &Lines) {
        for (warning, line) in &self.noted[self.printed..] {
            warn(format_args!("warning: {}: {warning}", lines.place(*line)));
        }
        self.printed = self.noted.len();
    }
}
