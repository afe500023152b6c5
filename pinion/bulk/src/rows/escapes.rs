//! Decides what the backslashes of a cell or a JSON string mean.
//!
//! `scan` and `export` write `\\` and `\xNN`, and other programs write the same characters as
//! data. So an export marks its rows with their notation. Text without a mark is stored as it is,
//! and is refused if it has `\\` or `\xNN` and no option says what they mean.

use super::first_row::FirstRow;
use super::{Record, Title};
use crate::options::file::{ExtraCells, FileArguments};
use anyhow::{anyhow, bail, ensure};
use memchr::memchr_iter;
use pinion_console::text::{Notation, excerpt};

/// The notation that a row of an export names for its key and value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mark {
    Escaped,
    Hex,
}

impl Mark {
    /// The title of the mark's column, and the name of its JSON field.
    pub(crate) const TITLE: &str = "notation";

    pub(crate) fn is_title(name: &[u8]) -> bool {
        name.trim_ascii().eq_ignore_ascii_case(Self::TITLE.as_bytes())
    }

    /// Reads the text of that column. Another program's column is an extra cell.
    pub(crate) fn of_column(text: &[u8], options: &FileArguments) -> anyhow::Result<Option<Self>> {
        let mark = Self::parse(text);
        ensure!(
            mark.is_some() || text.is_empty() || options.extra_cells == Some(ExtraCells::Ignore),
            "the notation {} is unknown; pass --extra-cells ignore to leave out all unknown \
             notations, and all cells that have no title",
            excerpt(text)
        );
        Ok(mark)
    }

    /// Whether a text is a mark, or the start of one.
    pub(super) fn is_cut(text: &[u8]) -> bool {
        !text.is_empty() && Self::Hex.name().as_bytes().starts_with(text)
    }

    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        [Self::Escaped, Self::Hex].into_iter().find(|mark| mark.name().as_bytes() == text)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Escaped => "pinion",
            Self::Hex => "pinion-hex",
        }
    }

    /// The bytes of a marked key or value. An option that contradicts the mark is refused.
    pub(crate) fn bytes(
        self,
        text: &[u8],
        notation: Notation,
        options: &FileArguments,
    ) -> anyhow::Result<Vec<u8>> {
        if self == Self::Hex {
            return Notation::Hex.field(text);
        }
        ensure!(notation != Notation::Hex, "the row is from an export without --hex; omit --hex");
        ensure!(
            !(options.no_escapes && text.contains(&b'\\')),
            "the row is from an export, whose backslashes are escapes; omit --no-escapes"
        );
        Notation::Escaped.field(text)
    }
}

/// The bytes of a key or a value that has no mark.
pub(crate) fn unmarked_bytes(
    text: &[u8],
    notation: Notation,
    options: &FileArguments,
) -> anyhow::Result<Vec<u8>> {
    match notation {
        Notation::Hex | Notation::Escaped => notation.field(text),
        Notation::Plain if options.escapes => notation
            .field(text)
            .map_err(|error| anyhow!("{error}; write a backslash as `\\\\`, or pass --no-escapes")),
        Notation::Plain if !options.no_escapes && has_escape(text) => bail!(
            "{} has backslashes that may be escapes or data; pass --escapes if the file is from \
             `scan` or an older `export`, or --no-escapes to store them as they are",
            excerpt(text)
        ),
        Notation::Plain => Ok(text.to_vec()),
    }
}

/// The same for a transaction's step. Steps are written for Pinion, so `\xNN` is an escape. A
/// double backslash stays in doubt, because a value in JSON has it too.
pub(super) fn step_bytes(
    text: &[u8],
    notation: Notation,
    options: &FileArguments,
) -> anyhow::Result<Vec<u8>> {
    let has_double = text.windows(2).any(|pair| pair == br"\\");
    if !has_double
        && !options.no_escapes
        && let Ok(bytes) = notation.field(text)
    {
        return Ok(bytes);
    }
    unmarked_bytes(text, notation, options)
}

/// Reads a row of an export that has no header. Returns `None` for any other row.
pub(super) fn marked_row(
    cells: &[Vec<u8>],
    notation: Notation,
    options: &FileArguments,
) -> anyhow::Result<Option<Record>> {
    let ignores = options.extra_cells == Some(ExtraCells::Ignore);
    let cells = if ignores { &cells[..cells.len().min(4)] } else { cells };
    let (key, value, mark, ttl, expiry): (_, _, _, &[u8], &[u8]) = match cells {
        [key, value, mark] => (key, value, mark, b"", b""),
        [key, value, ttl, mark] if Mark::parse(mark).is_some() => (key, value, mark, ttl, b""),
        [key, value, mark, expiry] => (key, value, mark, b"", expiry),
        _ => return Ok(None),
    };
    let Some(mark) = Mark::parse(mark) else { return Ok(None) };
    let key = super::checked_key(mark.bytes(key, notation, options)?)?;
    Record::new(key, mark.bytes(value, notation, options)?)
        .with_times(ttl, expiry, options)
        .map(Some)
}

/// Whether an import could take a pair without a mark for titles, a caption or a comment.
pub(crate) fn needs_mark(pair: [&[u8]; 2], is_first: bool) -> bool {
    let [key, value] = pair;
    key.starts_with(b"# ")
        || pair.iter().all(|cell| Title::parse(cell).is_some())
        || FirstRow::are_usual_titles(pair)
        || is_first && (value.is_empty() || FirstRow::new(1, pair).is_some())
}

/// Whether a line has a mark among its last two cells.
pub(super) fn is_marked_line(line: &[u8], separator: u8) -> bool {
    let cells = || line.rsplit(|byte| *byte == separator);
    cells().nth(2).is_some() && cells().take(2).any(|cell| Mark::parse(cell).is_some())
}

fn has_escape(text: &[u8]) -> bool {
    memchr_iter(b'\\', text).any(|start| match text[start..] {
        [b'\\', b'\\', ..] => true,
        [b'\\', b'x', high, low, ..] => high.is_ascii_hexdigit() && low.is_ascii_hexdigit(),
        _ => false,
    })
}
