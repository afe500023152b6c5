//! Options of the commands that read rows of keys and values from a file.

use clap::{Args, ValueEnum};
use pinion_console::size::Size;
use pinion_console::units;
use std::path::PathBuf;
use std::time::Duration;

/// A file of rows, and how it is written.
#[derive(Clone, Debug, Default, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub struct FileArguments {
    /// The file; `-` is standard input.
    pub file: PathBuf,
    /// The character between cells, or `tab` or `space`. The default is a tab, or a comma in CSV.
    #[arg(long, value_parser = separator, value_name = "CHARACTER", help_heading = HEADING)]
    pub separator: Option<u8>,
    /// Backslashes begin the escapes `\\` and `\xNN`, as `scan` and exports up to 0.5.0 write them.
    /// A file with these needs --escapes or --no-escapes, unless it is a newer export.
    #[arg(long, conflicts_with = "no_escapes", help_heading = HEADING)]
    pub escapes: bool,
    /// Backslashes are ordinary characters: cells are stored as other programs wrote them.
    #[arg(long, help_heading = HEADING)]
    pub no_escapes: bool,
    /// Cells may stand in double quotes, as spreadsheets write them.
    #[arg(long, help_heading = HEADING)]
    pub quotes: bool,
    /// Double quotes are ordinary characters.
    #[arg(long, conflicts_with = "quotes", help_heading = HEADING)]
    pub no_quotes: bool,
    /// The first row has the titles of the columns. It is skipped, and so are its repetitions.
    #[arg(long, help_heading = HEADING)]
    pub header: bool,
    /// The first row is data, even if it looks like titles.
    #[arg(long, conflicts_with = "header", help_heading = HEADING)]
    pub no_header: bool,
    /// Skips this many lines at the start of the file.
    #[arg(long, default_value_t = 0, value_name = "N", help_heading = HEADING)]
    pub skip_lines: u64,
    /// The meaning of cells after the value.
    #[arg(long, value_enum, value_name = "MEANING", help_heading = HEADING)]
    pub extra_cells: Option<ExtraCells>,
    /// Leaves out every time to live and time of expiry in the file, also those that have passed,
    /// and columns such as `ttl` that look like one.
    #[arg(long, help_heading = HEADING)]
    pub drop_expiry: bool,
    /// The unit of the numbers in `expires_unix_ms`. Without it they are milliseconds, and a time
    /// that is plainly in another unit is refused.
    #[arg(long, value_enum, value_name = "UNIT", help_heading = HEADING)]
    #[arg(conflicts_with = "drop_expiry")]
    pub expiry_unit: Option<ExpiryUnit>,
}

/// Options of `pinion raw batch-put`.
#[derive(Clone, Debug, Args)]
pub struct BatchPutArguments {
    /// Takes a file of any length and keys of several regions, and writes them in batches. Each
    /// region's part of a batch is atomic by itself.
    #[arg(long)]
    pub per_region: bool,
    /// The size of a batch of --per-region.
    #[arg(long, default_value = "8M", value_name = "SIZE", requires = "per_region")]
    pub batch_size: Size,
    /// How long the keys live; for ever without it.
    #[arg(long, value_parser = units::duration, value_name = "TIME")]
    pub ttl: Option<Duration>,
    /// The file and its format.
    #[command(flatten)]
    pub input: FileArguments,
}

const HEADING: &str = "Format of the file";

/// The meaning of cells after the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ExtraCells {
    /// They are part of the value, with their separators and the quotes that they need.
    Keep,
    /// They are left out. An expiry also needs --drop-expiry.
    Ignore,
}

/// The unit of a file's times of expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ExpiryUnit {
    /// Seconds.
    S,
    /// Milliseconds, however far the time is from now.
    Ms,
    /// Microseconds.
    Us,
    /// Nanoseconds.
    Ns,
}

fn separator(text: &str) -> Result<u8, &'static str> {
    match text.to_ascii_lowercase().as_bytes() {
        b"tab" | b"\t" | b"\\t" => Ok(b'\t'),
        b"space" | b" " => Ok(b' '),
        &[byte] if byte.is_ascii_punctuation() && !b"\"\\#".contains(&byte) => Ok(byte),
        _ => Err("a separator is `tab`, `space`, or one punctuation mark other than \", \\ and #"),
    }
}
