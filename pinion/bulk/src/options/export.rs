//! Options of `pinion export` and `pinion import`.

use super::file::FileArguments;
use crate::compression;
use anyhow::bail;
use clap::{Args, Subcommand, ValueEnum};
use pinion_console::connection::{ConnectArguments, Priority};
use pinion_console::keys::{RangeArguments, family};
use pinion_console::size::Size;
use pinion_console::snapshot::AtArguments;
use pinion_console::units;
use pinion_types::ColumnFamily;
use std::path::{Path, PathBuf};
pub use std::time::Duration;

/// Options of `pinion export`.
#[derive(Clone, Debug, Args)]
pub struct ExportArguments {
    /// How to reach the cluster.
    #[command(flatten)]
    pub(crate) connection: ConnectArguments,
    /// Whether other clients go first.
    #[command(flatten)]
    pub(crate) priority: Priority,
    /// Which keys to export.
    #[command(subcommand)]
    pub(crate) command: ExportCommand,
}

/// The keys of an export.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum ExportCommand {
    /// Exports raw keys. This is no snapshot: later keys may show later writes.
    Raw {
        #[command(flatten)]
        options: ExportOptions,
        /// The column family: default, lock or write. Without it, the export has the family
        /// `default`, and is refused if another one has keys in the range.
        #[arg(long, env = "PINION_CF", value_parser = family, value_name = "FAMILY")]
        cf: Option<ColumnFamily>,
        /// Writes each key's remaining time to live, as `ttl_ms`, in place of its time of expiry.
        /// That time then counts from the import.
        #[arg(long)]
        with_ttl: bool,
    },
    /// Exports transactional keys, all from one snapshot.
    Txn {
        #[command(flatten)]
        options: ExportOptions,
        #[command(flatten)]
        at: AtArguments,
    },
}

/// The options that both kinds of export have.
#[derive(Clone, Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub(crate) struct ExportOptions {
    /// The file to write; `-` is standard output. A name that ends with .gz or .zst compresses it.
    pub(crate) file: PathBuf,
    /// The keys to export.
    #[command(flatten)]
    pub(crate) range: RangeArguments,
    /// The format. By default the file's extension chooses it, and `-` has JSON Lines.
    #[arg(long, value_enum)]
    pub(crate) format: Option<Format>,
    /// Replaces the file if it exists.
    #[arg(long)]
    pub(crate) force: bool,
    /// Keys and values are hexadecimal, in the range and in the file.
    #[arg(long, env = "PINION_HEX")]
    pub(crate) hex: bool,
    /// Leaves out the header row of CSV and TSV.
    #[arg(long)]
    pub(crate) no_header: bool,
    /// Begins CSV and TSV with a byte order mark. Excel needs it to recognize UTF-8.
    #[arg(long)]
    pub(crate) bom: bool,
}

/// Options of `pinion import`.
#[derive(Clone, Debug, Args)]
pub struct ImportArguments {
    /// How to reach the cluster.
    #[command(flatten)]
    pub(crate) connection: ConnectArguments,
    /// Whether other clients go first.
    #[command(flatten)]
    pub(crate) priority: Priority,
    /// Which keys to write.
    #[command(subcommand)]
    pub(crate) command: ImportCommand,
}

/// The keys of an import.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum ImportCommand {
    /// Imports raw keys. Each region's part of a batch is atomic.
    Raw {
        #[command(flatten)]
        family: FamilyArgument,
        /// How long the keys live that do not expire according to the file; for ever without it.
        #[arg(long, value_parser = units::duration, value_name = "TIME")]
        ttl: Option<Duration>,
        #[command(flatten)]
        options: ImportOptions,
    },
    /// Imports transactional keys. Each batch is one transaction.
    Txn {
        /// Commits each region's part of a batch by itself. That loads an unsorted file faster,
        /// but a batch is then not atomic.
        #[arg(long)]
        per_region: bool,
        #[command(flatten)]
        options: ImportOptions,
    },
}

/// The options that both kinds of import have.
#[derive(Clone, Debug, Args)]
pub(crate) struct ImportOptions {
    /// The format. By default the file's extension chooses it, and `-` has JSON Lines.
    #[arg(long, value_enum)]
    pub(crate) format: Option<Format>,
    /// Reads JSON documents, which follow each other or stand in an array. This field is the key,
    /// and the whole document is the value. `user.id` names a field of an inner object. In CSV and
    /// TSV, this column is the key, and the value is the row as a JSON object.
    #[arg(long, value_name = "NAME")]
    pub(crate) key_field: Option<String>,
    /// All rows below a table's first one are data, even if they look like a further header.
    #[arg(long, requires = "key_field")]
    pub(crate) single_header: bool,
    /// Which of several different rows or documents with one key is stored. Without it, they are
    /// refused.
    #[arg(long, value_enum, requires = "key_field", value_name = "WINNER")]
    pub(crate) repeated_keys: Option<Winner>,
    /// What happens to keys that exist in the cluster.
    #[arg(long, value_enum, default_value = "replace", value_name = "ACTION")]
    pub(crate) existing: Existing,
    /// Continues an import at this line. The header row is still read.
    #[arg(long, default_value_t = 1, value_name = "N")]
    pub(crate) from_line: u64,
    /// The size of a batch.
    #[arg(long, default_value = "4M", value_name = "SIZE")]
    pub(crate) batch_size: Size,
    /// Keys and values are hexadecimal. A file of `export --hex` says so itself.
    #[arg(long, env = "PINION_HEX")]
    pub(crate) hex: bool,
    /// The file, and how it is written.
    #[command(flatten)]
    pub(crate) input: FileArguments,
}

impl ImportOptions {
    /// The file's format. Documents are JSON unless the file's name is that of a table.
    pub(crate) fn chosen_format(&self) -> anyhow::Result<Format> {
        let has_extension = |file: &Path, wanted| {
            file.extension().is_some_and(|it| it.eq_ignore_ascii_case(wanted))
        };
        let mut file = self.input.file.clone();
        if compression::EXTENSIONS.into_iter().any(|wanted| has_extension(&file, wanted)) {
            file.set_extension("");
        }
        match Format::choose(self.format, &file) {
            Err(_) if has_extension(&file, "json") || self.key_field.is_some() => Ok(Format::Jsonl),
            chosen => chosen,
        }
    }
}

/// The column family of raw keys.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct FamilyArgument {
    /// The column family: default, lock or write.
    #[arg(long, env = "PINION_CF", default_value = "default", value_parser = family)]
    #[arg(value_name = "FAMILY")]
    pub(crate) cf: ColumnFamily,
}

/// What an import does with a key that exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Existing {
    /// The key gets the file's value.
    Replace,
    /// The key stays as it is.
    Keep,
}

/// The row that is stored if several have one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Winner {
    /// The first in the file.
    First,
    /// The last in the file.
    Last,
}

/// The format of an exported file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// JSON Lines: one object a line.
    #[value(alias = "ndjson")]
    Jsonl,
    /// Cells separated by commas, and quoted as in RFC 4180.
    Csv,
    /// Cells separated by tabs.
    Tsv,
}

impl Format {
    /// The format that `--format` has chosen, or else that of the file's extension.
    pub(crate) fn choose(given: Option<Self>, file: &Path) -> anyhow::Result<Self> {
        let named = || Self::from_str(file.extension()?.to_str()?, true).ok();
        match given.or_else(named) {
            Some(format) => Ok(format),
            None if file.as_os_str() == "-" => Ok(Self::Jsonl),
            None => bail!(
                "the file's name does not end with .jsonl, .csv or .tsv; pass --format jsonl, csv \
                 or tsv"
            ),
        }
    }
}
