//! How keys, values and outcomes are printed: as text for people, or as a JSON object a line.

use crate::exit;
use crate::failure::warn;
use crate::text::{Notation, is_terminal};
use anyhow::Context as _;
use clap::ValueEnum;
use pinion_client::Remaining;
use serde_json::json;
use std::io::Write as _;
use std::process::ExitCode;

/// Pairs, locks or versions that a terminal gets without `--limit`.
pub const TERMINAL_ROWS: usize = 100;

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

    /// A key with its value, or alone.
    pub fn pair(&self, key: &[u8], value: &[u8], key_only: bool) -> anyhow::Result<()> {
        match (self.output, key_only) {
            (Output::Json, false) => {
                json_line(&json!({"key": self.show(key), "value": self.show(value)}))
            }
            (Output::Json, true) => json_line(&json!({"key": self.show(key)})),
            (Output::Plain, false) => {
                line(format!("{}\t{}", self.show(key), self.show(value)).as_bytes())
            }
            (Output::Plain, true) => line(self.show(key).as_bytes()),
        }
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
