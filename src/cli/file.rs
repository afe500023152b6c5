//! Options of the commands that read rows of keys and values from a file.

use clap::{Args, ValueEnum};
use std::path::PathBuf;

/// A file of rows, and how it is written.
#[derive(Clone, Debug, Default, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub(crate) struct FileArguments {
    /// The file; `-` is standard input.
    pub(crate) file: PathBuf,
    /// The character between cells, or `tab` or `space`. The default is a tab, or a comma in CSV.
    #[arg(long, value_parser = separator, value_name = "CHARACTER", help_heading = HEADING)]
    pub(crate) separator: Option<u8>,
    /// Backslashes begin the escapes that `export` and `scan` write. This is the default, with a
    /// warning.
    #[arg(long, conflicts_with = "no_escapes", help_heading = HEADING)]
    pub(crate) escapes: bool,
    /// Backslashes are ordinary characters: cells are stored as other programs wrote them.
    #[arg(long, help_heading = HEADING)]
    pub(crate) no_escapes: bool,
    /// Cells may stand in double quotes, as spreadsheets write them.
    #[arg(long, help_heading = HEADING)]
    pub(crate) quotes: bool,
    /// Double quotes are ordinary characters.
    #[arg(long, conflicts_with = "quotes", help_heading = HEADING)]
    pub(crate) no_quotes: bool,
    /// The first row has the titles of the columns, and is skipped.
    #[arg(long, help_heading = HEADING)]
    pub(crate) header: bool,
    /// The first row is data, even if it looks like titles.
    #[arg(long, conflicts_with = "header", help_heading = HEADING)]
    pub(crate) no_header: bool,
    /// Skips this many lines at the start of the file.
    #[arg(long, default_value_t = 0, value_name = "N", help_heading = HEADING)]
    pub(crate) skip_lines: u64,
    /// The meaning of cells after the value.
    #[arg(long, value_enum, value_name = "MEANING", help_heading = HEADING)]
    pub(crate) extra_cells: Option<ExtraCells>,
}

const HEADING: &str = "Format of the file";

/// The meaning of cells after the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ExtraCells {
    /// They are part of the value, with their separators.
    Keep,
    /// They are left out.
    Ignore,
}

fn separator(text: &str) -> Result<u8, &'static str> {
    match text.to_ascii_lowercase().as_bytes() {
        b"tab" | b"\t" | b"\\t" => Ok(b'\t'),
        b"space" | b" " => Ok(b' '),
        &[byte] if byte.is_ascii_punctuation() && !b"\"\\#".contains(&byte) => Ok(byte),
        _ => Err("a separator is `tab`, `space`, or one punctuation mark other than \", \\ and #"),
    }
}
