//! Options of `pinion txn`.

use clap::{Args, Subcommand};
use pinion_bulk::options::file::FileArguments;
use pinion_client::LeaseId;
use pinion_console::connection::ConnectArguments;
use pinion_console::keys::{Bytes, DeletionArguments, RangeArguments};
use pinion_console::snapshot::AtArguments;
use pinion_console::units;
use std::time::Duration;

/// Options of `pinion txn`.
#[derive(Clone, Debug, Args)]
pub(crate) struct TxnArguments {
    /// How to reach the store.
    #[command(flatten)]
    pub(crate) connection: ConnectArguments,
    /// Keys and values are written and printed in hexadecimal.
    #[arg(long, global = true, env = "PINION_HEX")]
    pub(crate) hex: bool,
    /// What to do.
    #[command(subcommand)]
    pub(crate) command: TxnCommand,
}

/// A key and a number.
#[derive(Clone, Debug, Args)]
pub(crate) struct NumberArguments {
    /// The key.
    pub(crate) key: Bytes,
    /// The number. A key without a value gets it.
    #[arg(allow_negative_numbers = true)]
    pub(crate) number: i64,
}

/// What `pinion txn` can be asked to do.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum TxnCommand {
    /// Prints a key's value.
    Get {
        /// The key.
        key: Bytes,
        /// Prints the value's bytes alone: no line end, no escapes, no hexadecimal, no JSON.
        #[arg(long)]
        exact: bool,
        /// Which state is read; the present one without it.
        #[command(flatten)]
        at: AtArguments,
    },
    /// Writes a key.
    Put {
        /// The key.
        key: Bytes,
        /// The value; `-` reads it from standard input.
        #[arg(allow_negative_numbers = true)]
        value: Bytes,
        /// The key is deleted when this lease ends, unless it is written again before.
        #[arg(long, value_name = "ID")]
        lease: Option<LeaseId>,
    },
    /// Removes a key.
    Delete {
        /// The key.
        key: Bytes,
    },
    /// Removes every key of a range, and prints their number. This is not atomic.
    ///
    /// Each page of keys is one transaction. After an error, earlier pages stay removed.
    DeleteRange(DeletionArguments),
    /// Adds to a key's decimal number. A key without a value counts as 0.
    #[command(allow_negative_numbers = true)]
    Add {
        /// The key.
        key: Bytes,
        /// What to add; it may be negative.
        amount: i64,
        /// Changes nothing if the sum would be less than this.
        #[arg(long, value_name = "N")]
        min: Option<i64>,
        /// Changes nothing if the sum would be more than this.
        #[arg(long, value_name = "N")]
        max: Option<i64>,
    },
    /// Appends to a key's value.
    Append {
        /// The key.
        key: Bytes,
        /// What to append; `-` reads it from standard input.
        #[arg(allow_negative_numbers = true)]
        value: Bytes,
    },
    /// Raises a key's decimal number to at least this one.
    Max(NumberArguments),
    /// Lowers a key's decimal number to at most this one.
    Min(NumberArguments),
    /// Prints keys and values of a range, all of one moment.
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
        /// Which state is read; the present one without it.
        #[command(flatten)]
        at: AtArguments,
    },
    /// Writes a key if its value is the expected one.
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
    },
    /// Runs the lines of a file as one transaction: all of them, or none.
    ///
    /// A line is a word and its arguments, separated by tabs, escaped as `scan` prints them: `put
    /// KEY VALUE`, `delete KEY`; changes that the store computes: `add KEY NUMBER`, `max KEY
    /// NUMBER`, `min KEY NUMBER`, `append KEY VALUE`; and conditions: `exists KEY`, `absent KEY`,
    /// `equals KEY VALUE`.
    /// Blank lines and lines that begin with `#` are skipped.
    Run(FileArguments),
    /// Prints the locks of transactions under way: key, transaction, primary key, age.
    Locks {
        /// Only locks of transactions that began at least this long ago.
        #[arg(long, value_parser = units::duration, value_name = "TIME")]
        older: Option<Duration>,
        /// Locks at most. The default is all, or 100 on a terminal.
        #[arg(long, value_name = "N")]
        limit: Option<usize>,
    },
    /// Prints the versions of a key that are still there, the newest first: when it was written,
    /// and its value.
    History {
        /// The key.
        key: Bytes,
        /// Versions at most. The default is all, or 100 on a terminal.
        #[arg(long, value_name = "N")]
        #[arg(value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..))]
        limit: Option<usize>,
    },
    /// Removes the locks of transactions whose clients are gone. Prints what became of each.
    ///
    /// The stores do this by themselves when somebody meets such a lock, and after the retention.
    Resolve {
        /// Only transactions that began at least this long ago.
        #[arg(long, value_parser = units::duration, value_name = "TIME")]
        older: Option<Duration>,
        /// Locks at most. The default is all.
        #[arg(long, value_name = "N")]
        limit: Option<usize>,
    },
    /// Prints which transactions and snapshots are still served, and who holds old versions.
    SafePoint {
        /// Keeps the present state readable under this name, for the time of `--for`. Given again
        /// with the same name, it keeps the same state for longer.
        #[arg(long, value_name = "NAME", requires = "lasts", conflicts_with = "release")]
        hold: Option<String>,
        /// For how long.
        #[arg(long = "for", id = "lasts", value_parser = units::duration, value_name = "TIME")]
        lasts: Option<Duration>,
        /// Keeps the state at this timestamp, instead of the present one.
        #[arg(long, value_name = "TIMESTAMP", requires = "hold")]
        at: Option<u64>,
        /// Removes the barrier of this name.
        #[arg(long, value_name = "NAME", conflicts_with_all = ["lasts", "at"])]
        release: Option<String>,
    },
    /// Settles a transaction whose outcome is unknown, and says whether it was committed.
    ///
    /// An error of an unknown outcome names both arguments. A transaction that has not begun to
    /// commit is rolled back by this. A wrong timestamp or key also gives `rolled back`.
    Outcome {
        /// When the transaction began.
        start_ts: u64,
        /// Its primary key.
        primary: Bytes,
    },
    /// Prints a new timestamp.
    Timestamp,
}
