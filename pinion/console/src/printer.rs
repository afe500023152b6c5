//! How keys, values and outcomes are printed: as text for people, or as a JSON object a line.

use crate::exit;
use crate::failure::warn;
use crate::text::{Notation, Syntax, is_terminal};
use anyhow::Context as _;
use clap::ValueEnum;
use pinion_client::Remaining;
use serde_json::json;
use std::io::Write as _;
use std::process::ExitCode;

/// Pairs, locks or versions that a terminal gets without `--limit`.
pub const TERMINAL_ROWS: usize = 100;
/// Bytes of lines that are collected for one write. It is the capacity of a pipe.
const WRITE_BYTES: usize = 64 << 10;

/// How to print.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// For people and for `cut`: fields separated by a tab.
    Plain,
    /// One JSON object a line.
    Json,
}

/// Prints answers to standard output and says what the process exits with.
#[derive(Clone)]
pub struct Printer {
    /// How keys and values are written.
    pub notation: Notation,
    /// The format of the answers.
    pub output: Output,
}

impl Printer {
    /// A value and a line's end; a terminal gets it escaped. With `exact`, the bytes alone.
    pub fn value(&self, key: &[u8], value: Option<&[u8]>, exact: bool) -> anyhow::Result<ExitCode> {
        let Some(value) = value else {
            let output = if exact { Output::Plain } else { self.output };
            return Self { output, ..*self }.not_found(key);
        };
        match (self.output, self.notation) {
            _ if exact => print(value)?,
            (Output::Json, _) => {
                json_line(&json!({"key": self.show(key), "value": self.show(value)}))?;
            }
            (Output::Plain, Notation::Plain) if !is_terminal() => line(value)?,
            (Output::Plain, _) => line(self.show(value).as_bytes())?,
        }
        Ok(ExitCode::SUCCESS)
    }

    /// Says that a key has no value.
    pub fn not_found(&self, key: &[u8]) -> anyhow::Result<ExitCode> {
        if self.output == Output::Json {
            json_line(&json!({"key": self.show(key), "value": null}))?;
        } else {
            warn(format_args!("no such key: {}", self.show(key)));
        }
        Ok(ExitCode::from(exit::NOT_FOUND))
    }

    /// Says that a change is done.
    pub fn done(&self) -> anyhow::Result<ExitCode> {
        if self.output == Output::Json {
            json_line(&json!({"done": true}))?;
        }
        Ok(ExitCode::SUCCESS)
    }

    /// Keys with their values, or alone. All lines are written when it returns.
    pub fn pairs<'a>(
        &self,
        pairs: impl Iterator<Item = (&'a [u8], &'a [u8])>,
        keys_only: bool,
    ) -> anyhow::Result<()> {
        let mut text = Vec::new();
        for (key, value) in pairs {
            self.append_pair(key, (!keys_only).then_some(value), &mut text);
            if text.len() >= WRITE_BYTES {
                print(&text)?;
                text.clear();
            }
        }
        print(&text)
    }

    fn append_pair(&self, key: &[u8], value: Option<&[u8]>, text: &mut Vec<u8>) {
        if self.output == Output::Json {
            text.extend_from_slice(b"{\"key\":\"");
            self.notation.append(key, Syntax::Json, text);
            if let Some(value) = value {
                text.extend_from_slice(b"\",\"value\":\"");
                self.notation.append(value, Syntax::Json, text);
            }
            text.extend_from_slice(b"\"}");
        } else {
            self.notation.append_displayed(key, text);
            if let Some(value) = value {
                text.push(b'\t');
                self.notation.append_displayed(value, text);
            }
        }
        text.push(b'\n');
    }

    /// What a compare-and-swap came to.
    pub fn swap(&self, swapped: bool, previous: Option<&[u8]>) -> anyhow::Result<ExitCode> {
        let previous = previous.map(|value| self.show(value));
        match self.output {
            Output::Json => json_line(&json!({"swapped": swapped, "previous": previous}))?,
            Output::Plain => {
                if let Some(previous) = previous {
                    line(previous.as_bytes())?;
                }
                if !swapped {
                    warn("not swapped");
                }
            }
        }
        Ok(if swapped { ExitCode::SUCCESS } else { ExitCode::from(exit::NOT_FOUND) })
    }

    /// How long a key has still to live.
    pub fn remaining(&self, key: &[u8], remaining: Remaining) -> anyhow::Result<ExitCode> {
        let millis = match remaining {
            Remaining::NotFound => return self.not_found(key),
            Remaining::Forever => None,
            Remaining::For(time) => Some(u64::try_from(time.as_millis())?),
        };
        match self.output {
            Output::Json => json_line(&json!({"key": self.show(key), "ttl_ms": millis}))?,
            Output::Plain => {
                line(
                    millis.map_or_else(|| "forever".into(), |millis| millis.to_string()).as_bytes(),
                )?;
            }
        }
        Ok(ExitCode::SUCCESS)
    }

    /// Bytes as text.
    pub fn show(&self, bytes: &[u8]) -> String {
        match self.output {
            Output::Plain => self.notation.display(bytes),
            Output::Json => self.notation.show(bytes),
        }
    }
}

/// Prints a JSON value as one line.
pub fn json_line(value: &serde_json::Value) -> anyhow::Result<()> {
    line(value.to_string().as_bytes())
}

/// Prints the bytes and a newline.
pub fn line(bytes: &[u8]) -> anyhow::Result<()> {
    print(&[bytes, b"\n"].concat())
}

/// Writes to standard output. It flushes, because an error at the exit would go unnoticed.
pub fn print(bytes: &[u8]) -> anyhow::Result<()> {
    let mut stdout = std::io::stdout().lock();
    stdout.write_all(bytes).and_then(|()| stdout.flush()).context("cannot write to standard output")
}

/// Returns how many rows of a list to print. Unless the user has `given` a limit, a terminal gets
/// `on_terminal` rows, and a pipe or a file gets all.
pub fn row_limit(given: Option<usize>, on_terminal: usize) -> usize {
    given.unwrap_or_else(|| if is_terminal() { on_terminal } else { usize::MAX })
}

/// Says that a list was cut short.
pub fn warn_of_limit(limit: usize, name: &str) {
    warn(format_args!("there are more than {limit} {name}; raise --limit for the rest"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pair_is_the_line_that_its_shown_texts_make() {
        for seed in 0..200 {
            let mut random = fastrand::Rng::with_seed(seed);
            let mut bytes = || (0..random.usize(..40)).map(|_| random.u8(..)).collect::<Vec<_>>();
            let (key, value) = (bytes(), bytes());
            let notation = Notation::new(seed % 4 == 0);
            for output in [Output::Plain, Output::Json] {
                let printer = Printer { notation, output };
                let mut text = Vec::new();
                printer.append_pair(&key, Some(&value), &mut text);
                printer.append_pair(&key, None, &mut text);
                let (key, value) = (printer.show(&key), printer.show(&value));
                let expected = match output {
                    Output::Plain => format!("{key}\t{value}\n{key}\n"),
                    Output::Json => {
                        let pair = json!({"key": key, "value": value});
                        format!("{pair}\n{}\n", json!({"key": key}))
                    }
                };
                assert_eq!(String::from_utf8(text).unwrap(), expected, "seed {seed}");
            }
        }
    }
}
