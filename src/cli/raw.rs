//! Options of the modes that talk to a running store.

use super::file::FileArguments;
use super::security::IdentityArguments;
use crate::config::size::Size;
use clap::{Args, Subcommand, ValueEnum};
use pinion_types::ColumnFamily;
use std::time::Duration;

/// The heading of the options that say where a command connects, and as whom.
pub(super) const CONNECTION: &str = "Connection";

/// Which cluster must answer.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct ClusterId {
    /// The cluster's id, as `pinion init` printed it. A store of another cluster is refused.
    #[arg(
        id = "cluster_id",
        long = "cluster-id",
        global = true,
        env = "PINION_CLUSTER_ID",
        value_parser = super::cluster_id,
        value_name = "ID",
        help_heading = CONNECTION
    )]
    pub(crate) id: Option<u64>,
}

/// How to reach a store.
#[derive(Clone, Debug, Args)]
pub(crate) struct ConnectArguments {
    /// Addresses of stores of the cluster, with commas between them. The first that can be reached
    /// is asked.
    #[arg(
        long,
        global = true,
        env = "PINION_CONNECT",
        default_value = "127.0.0.1:20160",
        value_name = "ADDRESS,...",
        help_heading = CONNECTION
    )]
    pub(crate) connect: String,
    /// How long to wait for an answer.
    #[arg(
        long,
        global = true,
        env = "PINION_TIMEOUT",
        default_value = "10s",
        value_parser = super::duration,
        value_name = "TIME",
        help_heading = CONNECTION
    )]
    pub(crate) timeout: Duration,
    /// How to print.
    #[arg(long, global = true, env = "PINION_OUTPUT", default_value = "plain", value_enum)]
    pub(crate) output: Output,
    /// Which cluster must answer.
    #[command(flatten)]
    pub(crate) cluster: ClusterId,
    /// Who connects.
    #[command(flatten)]
    pub(crate) identity: IdentityArguments,
}

/// How to print.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// For people and for `cut`: fields separated by a tab.
    Plain,
    /// One JSON object a line.
    Json,
}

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

/// A key or a value as it was written, before `--hex` is known.
pub(crate) type Bytes = std::ffi::OsString;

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
        #[arg(long, value_parser = super::duration, value_name = "TIME")]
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
        /// Pairs at most.
        #[arg(long, default_value_t = 100, value_name = "N")]
        limit: u64,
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
    DeleteRange {
        /// First key to go; empty is the first of all.
        #[arg(required_unless_present = "prefix")]
        start: Option<Bytes>,
        /// First key to stay; empty is no end.
        #[arg(required_unless_present = "prefix")]
        end: Option<Bytes>,
        /// Removes the keys that begin with this, instead of a range.
        #[arg(long, value_name = "KEY", conflicts_with_all = ["start", "end"])]
        prefix: Option<Bytes>,
    },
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
        #[arg(long, value_parser = super::duration, value_name = "TIME")]
        ttl: Option<Duration>,
    },
    /// Prints how many milliseconds a key has still to live; `forever` when it does not expire.
    Ttl {
        /// The key.
        key: Bytes,
    },
}

/// The keys of a scan.
#[derive(Clone, Debug, Args)]
pub(crate) struct RangeArguments {
    /// First key of the range.
    #[arg(long, value_name = "KEY")]
    pub(crate) start: Option<Bytes>,
    /// First key after the range.
    #[arg(long, value_name = "KEY")]
    pub(crate) end: Option<Bytes>,
    /// Only keys that begin with this.
    #[arg(long, value_name = "KEY")]
    pub(crate) prefix: Option<Bytes>,
}

/// Options of `pinion raw batch-put`.
#[derive(Clone, Debug, Args)]
pub(crate) struct BatchPutArguments {
    /// Takes a file of any length and keys of several regions, and writes them in batches. Each
    /// region's part of a batch is atomic by itself.
    #[arg(long)]
    pub(crate) per_region: bool,
    /// The size of a batch of --per-region.
    #[arg(long, default_value = "8M", value_name = "SIZE", requires = "per_region")]
    pub(crate) batch_size: Size,
    /// How long the keys live; for ever without it.
    #[arg(long, value_parser = super::duration, value_name = "TIME")]
    pub(crate) ttl: Option<Duration>,
    /// The file and its format.
    #[command(flatten)]
    pub(crate) input: FileArguments,
}

/// Options of `pinion region`.
#[derive(Clone, Debug, Args)]
pub(crate) struct RegionArguments {
    /// How to reach the store.
    #[command(flatten)]
    pub(crate) connection: ConnectArguments,
    /// What to do.
    #[command(subcommand)]
    pub(crate) command: RegionCommand,
}

/// What `pinion region` can be asked to do.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum RegionCommand {
    /// Prints the regions: id, range, epoch, core, size, keys.
    List,
    /// Splits regions at raw keys.
    Split {
        /// Where to split.
        #[arg(required = true)]
        keys: Vec<Bytes>,
        /// The keys are written in hexadecimal.
        #[arg(long)]
        hex: bool,
    },
}

pub(crate) fn family(name: &str) -> Result<ColumnFamily, String> {
    ColumnFamily::from_name(&name.to_ascii_lowercase())
        .ok_or_else(|| format!("no such family: {name:?}; there are default, lock and write"))
}
