//! Options of `pinion cluster usage`.

use clap::{Args, value_parser};
use pinion_console::keys::Bytes;

/// Options of `pinion cluster usage`.
#[derive(Clone, Debug, Args)]
pub(crate) struct UsageArguments {
    /// Only keys that begin with this. A user needs the right to read all of them.
    pub(crate) prefix: Option<Bytes>,
    /// What ends a prefix. Without this option it is `/` or `:` in text, and the end of an element
    /// in a tuple. Keys that have no delimiter are grouped by their common beginnings.
    #[arg(long, value_name = "TEXT")]
    pub(crate) delimiter: Option<Bytes>,
    /// How many levels of prefixes to print.
    #[arg(long, short, default_value = "1", value_name = "N")]
    #[arg(value_parser = value_parser!(u8).range(1..=16))]
    pub(crate) depth: u8,
    /// How many prefixes to print at most.
    #[arg(long, default_value = "20", value_name = "N")]
    #[arg(value_parser = value_parser!(u16).range(1..=1000))]
    pub(crate) limit: u16,
    /// Prefixes and the delimiter are written in hexadecimal.
    #[arg(long)]
    pub(crate) hex: bool,
}
