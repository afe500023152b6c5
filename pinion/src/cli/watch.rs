//! Options of `pinion watch`.

use clap::Args;
use pinion_client::ColumnFamily;
use pinion_console::connection::ConnectArguments;
use pinion_console::keys::{Bytes, RangeArguments, family};
use std::path::PathBuf;

/// Options of `pinion watch`.
#[derive(Clone, Debug, Args)]
pub(crate) struct WatchArguments {
    /// The key. Without a key or a range, all keys are watched.
    #[arg(conflicts_with_all = ["start", "end", "prefix"])]
    pub(crate) key: Option<Bytes>,
    /// The range.
    #[command(flatten)]
    pub(crate) range: RangeArguments,
    /// Watches transactional keys, and prints whole transactions in the order of their commits.
    #[arg(long)]
    pub(crate) txn: bool,
    /// The column family of raw keys: default, lock or write.
    #[arg(long = "cf", env = "PINION_CF", default_value = "default")]
    #[arg(value_parser = family, value_name = "FAMILY")]
    pub(crate) family: ColumnFamily,
    /// Begins with the commits after this timestamp, which must be within the retention. With a
    /// position file that exists, it must be the timestamp with which that watch began.
    #[arg(long, requires = "txn", value_name = "TIMESTAMP")]
    pub(crate) after: Option<u64>,
    /// Also prints marks: all transactions up to a mark's timestamp were printed before it.
    #[arg(long, requires = "txn")]
    pub(crate) marks: bool,
    /// Keeps the position in this file, and goes on from it if the file is there.
    #[arg(long, value_name = "PATH")]
    pub(crate) position_file: Option<PathBuf>,
    /// Ends when at least so many changes are printed. A batch is printed whole.
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<usize>,
    /// Keys and values are written and printed in hexadecimal.
    #[arg(long, env = "PINION_HEX")]
    pub(crate) hex: bool,
    /// How to reach the cluster.
    #[command(flatten)]
    pub(crate) connection: ConnectArguments,
}
