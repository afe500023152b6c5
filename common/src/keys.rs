//! Options that name keys.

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

/// Parses the name of a column family.
pub fn family(name: &str) -> Result<ColumnFamily, String> {
    ColumnFamily::from_name(&name.to_ascii_lowercase())
        .ok_or_else(|| format!("no such family: {name:?}; there are default, lock and write"))
}
