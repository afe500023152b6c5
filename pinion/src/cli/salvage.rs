//! Options of `pinion salvage`.

use clap::Args;
use pinion_console::printer::Output;
use std::path::PathBuf;

/// Options of `pinion salvage`.
#[derive(Clone, Debug, Args)]
pub(crate) struct SalvageArguments {
    /// The data directory of a stopped store. It is only read.
    #[arg(value_name = "DIR")]
    pub(crate) source: PathBuf,
    /// A new or empty directory. It becomes the only store of a new cluster.
    #[arg(value_name = "DEST")]
    pub(crate) destination: PathBuf,
    /// Writes a backup to DEST, for `pinion restore`, and no store.
    #[arg(long)]
    pub(crate) backup: bool,
    /// Makes the new store need certificates even if no file says that the old one did.
    #[arg(long, conflicts_with = "backup")]
    pub(crate) secure: bool,
    /// Encrypts the backup with the first key in this file, as `age-keygen` writes it.
    #[arg(long, requires = "backup", conflicts_with = "secure", value_name = "FILE")]
    pub(crate) key_file: Option<PathBuf>,
    /// The new store's settings. It needs them if keys or values are above the default limits.
    #[arg(long, env = "PINION_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// How to print. With `json`, every key and range in doubt is printed.
    #[arg(long, env = "PINION_OUTPUT", value_enum, default_value_t = Output::Plain)]
    pub(crate) output: Output,
}
