//! The warnings about a file. Each kind is printed once, with its first line.

use pinion_console::failure::warn;
use pinion_console::lines::Lines;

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

    pub(crate) fn has(&self, warning: &str) -> bool {
        self.noted.iter().any(|(known, _)| *known == warning)
    }

    /// Prints the warnings that are new.
    pub(crate) fn print(&mut self, lines: &Lines) {
        for (warning, line) in &self.noted[self.printed..] {
            warn(format_args!("warning: {}: {warning}", lines.location(*line)));
        }
        self.printed = self.noted.len();
    }
}
