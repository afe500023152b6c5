//! Options of the modes that talk to a running store.

use clap::{Args, Subcommand};
use pinion_bulk::options::file::BatchPutArguments;
use pinion_console::connection::ConnectArguments;
use pinion_console::keys::{Bytes, DeletionArguments, RangeArguments, family};
use pinion_console::units;
use pinion_types::ColumnFamily;
use std::time::Duration;

/// Options of `pinion raw`.
#[derive(Clone, Debug, Args)]
pub(crate) struct RawArguments {
    /// How to reach the store.
    #[command(flatten)]
    pub(crate) connection: ConnectArguments,
    /// The column family: default, lock or write.
    #[arg(
        long = "cf",
        global = true,
        env = "PINION_CF",
        default_value = "default",
        value_parser = family,
        value_name = "FAMILY"
    )]
    pub(crate) family: ColumnFamily,
    /// Keys and values are written and printed in hexadecimal.
    #[arg(long, global = true, env = "PINION_HEX")]
    pub(crate) hex: bool,
    /// What to do.
    #[command(subcommand)]
    pub(crate) command: RawCommand,
}

/// What `pinion raw` can be asked to do.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum RawCommand {
    /// Prints a key's value.
    Get {
        /// The key.
        key: Bytes,
        /// Prints the value's bytes alone: no line end, no escapes, no hexadecimal, no JSON.
        #[arg(long)]
        exact: bool,
    },
    /// Writes a key.
    Put {
        /// The key.
        key: Bytes,
        /// The value; `-` reads it from standard input.
        #[arg(allow_negative_numbers = true)]
        value: Bytes,
        /// How long the key lives; for ever without it.
        #[arg(long, value_parser = units::duration, value_name = "TIME")]
        ttl: Option<Duration>,
    },
    /// Removes a key.
    Delete {
        /// The key.
        key: Bytes,
    },
    /// Prints keys and values of a range.
    Scan {
        /// The keys to print.
        #[command(flatten)]
        range: RangeArguments,
        /// Pairs at most. The default is all, or 100 on a terminal.
        #[arg(long, value_name = "N")]
        limit: Option<usize>,
        /// From the last key backwards.
        #[arg(long)]
        reverse: bool,
        /// Without values.
        #[arg(long)]
        keys_only: bool,
    },
    /// Writes every pair of a file, all together.
    ///
    /// One pair a line: key, tab, value, escaped as `scan` prints them.
    BatchPut(BatchPutArguments),
    /// Removes every key of a range.
    DeleteRange(DeletionArguments),
    /// Writes a key if its value is the expected one, and prints the value that was there.
    Cas {
        /// The key.
        key: Bytes,
        /// The new value; `-` reads it from standard input.
        #[arg(allow_negative_numbers = true)]
        value: Bytes,
        /// The value that must be there.
        #[arg(long, value_name = "VALUE", required_unless_present = "absent")]
        #[arg(allow_negative_numbers = true)]
        expect: Option<Bytes>,
        /// The key must not be there.
        #[arg(long, conflicts_with = "expect")]
        absent: bool,
        /// How long the new value lives; for ever without it.
        #[arg(long, value_parser = units::duration, value_name = "TIME")]
        ttl: Option<Duration>,
    },
    /// Prints how many milliseconds a key has still to live; `forever` when it does not expire.
    Ttl {
        /// The key.
        key: Bytes,
    },
}
