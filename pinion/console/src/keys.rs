//! Options that name keys.

use crate::text::Notation;
use anyhow::ensure;
use clap::Args;
use pinion_types::ColumnFamily;

/// A key or a value as it was written, before `--hex` is known.
pub type Bytes = std::ffi::OsString;

/// The keys of a scan.
#[derive(Clone, Debug, Args)]
pub struct RangeArguments {
    /// First key of the range.
    #[arg(long, value_name = "KEY")]
    pub start: Option<Bytes>,
    /// First key after the range.
    #[arg(long, value_name = "KEY")]
    pub end: Option<Bytes>,
    /// Only keys that begin with this.
    #[arg(long, value_name = "KEY")]
    pub prefix: Option<Bytes>,
}

/// The keys of a range deletion.
#[derive(Clone, Debug, Args)]
pub struct DeletionArguments {
    /// First key to go; empty is the first of all.
    #[arg(required_unless_present_any = ["prefix", "all"])]
    start: Option<Bytes>,
    /// First key to stay; empty is no end.
    #[arg(required_unless_present_any = ["prefix", "all"])]
    end: Option<Bytes>,
    /// Removes the keys that begin with this, instead of a range.
    #[arg(long, value_name = "KEY", conflicts_with_all = ["start", "end"])]
    prefix: Option<Bytes>,
    /// Removes all keys, instead of a range.
    #[arg(long, conflicts_with_all = ["start", "end", "prefix"])]
    all: bool,
}

impl DeletionArguments {
    /// Returns the start and the end of the range. An empty end is no end.
    pub fn range(&self, notation: Notation) -> anyhow::Result<(Vec<u8>, Vec<u8>)> {
        if self.all {
            return Ok((Vec::new(), Vec::new()));
        }
        let Self { start, end, prefix, .. } = self.clone();
        if let Some(prefix) = &prefix {
            // A shell variable that is not set must not remove everything.
            ensure!(
                !notation.argument(prefix)?.is_empty(),
                "--prefix is empty; `delete-range --all` removes all keys"
            );
        }
        notation.range(&RangeArguments { start, end, prefix })
    }
}

/// Parses the name of a column family.
pub fn family(name: &str) -> Result<ColumnFamily, String> {
    ColumnFamily::from_name(&name.to_ascii_lowercase())
        .ok_or_else(|| format!("no such family: {name:?}; there are default, lock and write"))
}
