//! Options of `pinion shell`, and the commands of its lines.

use super::lease::LeaseCommand;
use super::raw::RawCommand;
use super::txn::TxnCommand;
use clap::{Args, Parser, Subcommand};
use pinion_client::LeaseId;
use pinion_console::connection::ConnectArguments;
use pinion_console::keys::{Bytes, RangeArguments, family};
use pinion_types::ColumnFamily;
use std::path::PathBuf;

/// Options of `pinion shell`.
#[derive(Clone, Debug, Args)]
pub(crate) struct ShellArguments {
    /// A script to run; `-` is standard input. Without it, the shell asks at a terminal, and takes
    /// any other standard input as a script.
    pub(crate) script: Option<PathBuf>,
    /// How to reach the store.
    #[command(flatten)]
    pub(crate) connection: ConnectArguments,
    /// Keys and values are written and printed in hexadecimal.
    #[arg(long, env = "PINION_HEX")]
    pub(crate) hex: bool,
    /// The file that keeps typed lines; `none` for no file. The default is ~/.pinion_history.
    #[arg(long, env = "PINION_HISTORY", value_name = "FILE")]
    pub(crate) history: Option<PathBuf>,
}

const AFTER_HELP: &str = r#"Outside of a transaction, each command is a transaction of its own.
Raw keys are other keys than transactional ones: see `help raw`.

Put a word with spaces in quotes: "two words". Write any byte as \xNN, and a backslash as \\.
Tab completes commands and keys. Up and Ctrl-R find earlier lines."#;

/// A line of the shell.
#[derive(Debug, Parser)]
#[command(multicall = true, about = None, after_help = AFTER_HELP, max_term_width = 110)]
#[command(help_template = "{subcommands}{after-help}", subcommand_value_name = "COMMAND")]
pub(crate) struct Line {
    #[command(subcommand)]
    pub(crate) command: ShellCommand,
}

/// The options of a transaction.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct BeginArguments {
    /// The commit fails if others have changed anything that the transaction has read.
    #[arg(long)]
    pub(crate) serializable: bool,
    /// Each get locks its key.
    #[arg(long)]
    pub(crate) pessimistic: bool,
}

/// What a line of the shell can ask for.
#[derive(Debug, Subcommand)]
pub(crate) enum ShellCommand {
    /// Begins a transaction.
    Begin(BeginArguments),
    /// Commits the open transaction.
    Commit,
    /// Gives the open transaction up.
    Rollback,
    /// Makes the commit fail if another transaction changes this key meanwhile.
    Check {
        /// The key.
        key: Bytes,
    },
    /// Waits for the lock on a key, and prints its newest value. Other writers then wait.
    Lock {
        /// The key.
        key: Bytes,
    },
    /// Locks the first keys of a range that nobody has locked, and prints them with their values.
    LockFree {
        #[command(flatten)]
        range: RangeArguments,
        /// Keys at most, up to 256.
        #[arg(long, default_value_t = 1, value_name = "N")]
        #[arg(value_parser = clap::value_parser!(u16).range(1..=256))]
        limit: u16,
    },
    /// Makes the commit fail unless the holder with this fencing number still has the lock.
    DemandLock {
        /// The lock.
        key: Bytes,
        /// The fencing number.
        fence: u64,
    },
    /// Makes the commit fail unless this lease still lives.
    DemandLease {
        /// The lease.
        id: LeaseId,
    },
    /// Grants, prolongs, revokes and shows leases. That is never part of a transaction.
    Lease {
        #[command(subcommand)]
        command: LeaseCommand,
    },
    #[command(flatten)]
    Txn(TxnCommand),
    /// Reads and writes raw keys. They are never part of a transaction.
    Raw {
        /// The column family: default, lock or write.
        #[arg(long = "cf", global = true, default_value = "default", value_parser = family)]
        family: ColumnFamily,
        #[command(subcommand)]
        command: RawCommand,
    },
    /// Ends the shell, as Ctrl-D does.
    #[command(alias = "quit")]
    Exit,
}
