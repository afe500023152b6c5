//! The lines that say why a test has failed. A run repeats them at its end, because that may be
//! all that a CI service shows.

use std::collections::{BTreeMap, VecDeque};

/// The most lines of one test, and the most characters of a line.
const LINES_MAX: usize = 12;
const CHARACTERS_MAX: usize = 300;

/// The excerpts of one step's output, by the names of the tests.
#[derive(Default)]
pub(super) struct Excerpts {
    by_test: BTreeMap<String, VecDeque<String>>,
    /// The test whose report is being read.
    current: Option<String>,
}

impl Excerpts {
    /// Takes a line of libtest. The panic's message is at the end of a test's output, but for a
    /// backtrace.
    pub(super) fn add_cargo(&mut self, line: &str) {
        let heading = line.strip_prefix("---- ").and_then(|it| it.strip_suffix(" stdout ----"));
        if heading.is_some() || ["failures:", "stack backtrace:"].contains(&line) {
            self.current = heading.map(str::to_owned);
        } else if let Some(lines) = self.add(line)
            && lines.len() > LINES_MAX
        {
            lines.pop_front();
        }
    }

    /// Takes a line of pytest, which marks the lines of an error with `E`.
    pub(super) fn add_pytest(&mut self, line: &str) {
        if line.starts_with('_') && line.ends_with('_') {
            let name = line.trim_matches(['_', ' ']).trim_start_matches("ERROR at setup of ");
            // A row of separate underscores only divides a traceback.
            if !name.is_empty() {
                self.current = Some(name.to_owned());
            }
        } else if let Some(lines) = line.strip_prefix("E ").and_then(|text| self.add(text)) {
            lines.truncate(LINES_MAX);
        }
    }

    /// Removes and returns the excerpt of a test.
    pub(super) fn take(&mut self, test: &str) -> Vec<String> {
        self.by_test.remove(test).unwrap_or_default().into()
    }

    fn add(&mut self, line: &str) -> Option<&mut VecDeque<String>> {
        let test = self.current.as_ref().filter(|_| !line.trim().is_empty())?;
        let lines = self.by_test.entry(test.clone()).or_default();
        lines.push_back(line.trim().chars().take(CHARACTERS_MAX).collect());
        Some(lines)
    }
}
