//! Splits a row into cells, which may be quoted as in RFC 4180. A cell keeps its line ends.
//!
//! The crate `csv` is not used, because it never refuses a row: it turns the rest of the file into
//! one value after a quote that is never closed, and joins text after a closing quote to the cell.

use super::Cells;
use anyhow::{Context as _, ensure};
use pinion_capnp::limits::ENTRY_BYTES_MAX;
use pinion_console::lines::Lines;

/// Cells of a row at most. The last one has the rest of a longer row, because a cell takes far
/// more memory than its separator.
pub(crate) const CELLS_MAX: usize = 1 << 17;

/// Splits a line at each separator, also within quotes.
pub(super) fn split_bare(line: &[u8], separator: u8) -> impl Iterator<Item = &[u8]> {
    line.splitn(CELLS_MAX, move |byte| *byte == separator)
}

/// The start of a text, up to the end of its first cell.
pub(crate) enum FirstCell {
    /// A cell without quotes, which has so many bytes.
    Bare(usize),
    /// The content of a quoted cell, and the position after its closing quote.
    Quoted(Vec<u8>, usize),
    /// The content of a quoted cell that the text does not close.
    Open(Vec<u8>),
}

impl FirstCell {
    pub(crate) fn of(text: &[u8], is_separator: impl Fn(&u8) -> bool) -> Self {
        let Some(within) = text.strip_prefix(b"\"") else {
            return Self::Bare(text.iter().position(is_separator).unwrap_or(text.len()));
        };
        let mut cell = Vec::new();
        match unquote(within, &mut cell) {
            Some(length) => Self::Quoted(cell, 1 + length),
            None => Self::Open(cell),
        }
    }
}

/// Splits a row into cells. A quoted cell may continue on further `lines`. Also returns which
/// cells were quoted.
pub(super) fn split(
    mut line: Vec<u8>,
    separator: u8,
    lines: &mut Lines,
) -> anyhow::Result<(Cells, Vec<bool>)> {
    let mut cells = Vec::new();
    let mut quoted = Vec::new();
    let mut rest = Vec::new();
    let mut at = 0;
    let mut further_bytes = 0;
    while at <= line.len() {
        let first = FirstCell::of(&line[at..], |byte| *byte == separator);
        let is_quoted = !matches!(first, FirstCell::Bare(_));
        let (cell, end) = match first {
            FirstCell::Bare(length) => (line[at..at + length].to_vec(), at + length),
            FirstCell::Quoted(cell, length) => (cell, at + length),
            FirstCell::Open(mut cell) => loop {
                let next = lines.read_within(&mut cell)?;
                further_bytes += next.as_ref().map_or(0, Vec::len) + 1;
                let next = next.filter(|_| further_bytes <= ENTRY_BYTES_MAX);
                line = next.context("a quote is opened and never closed")?;
                if let Some(length) = unquote(&line, &mut cell) {
                    break (cell, length);
                }
            },
        };
        ensure!(
            line.get(end).is_none_or(|&byte| byte == separator),
            "text follows a closing quote; write a quote inside a cell twice, or pass \
             --separator if the file has another one"
        );
        if cells.len() + 1 < CELLS_MAX {
            cells.push(cell);
            quoted.push(is_quoted);
        } else {
            append(&cell, is_quoted, separator, &mut rest);
            rest.push(separator);
        }
        at = end + 1;
    }
    if rest.pop().is_some() {
        cells.push(rest);
        quoted.push(false);
    }
    Ok((cells, quoted))
}

/// Appends a cell to a text of several cells. The cell keeps its quotes if it needs them there.
pub(super) fn append(cell: &[u8], was_quoted: bool, separator: u8, text: &mut Vec<u8>) {
    let is_special = |byte: &u8| [separator, b'"', b'\r', b'\n'].contains(byte);
    if !(was_quoted && cell.iter().any(is_special)) {
        text.extend_from_slice(cell);
        return;
    }
    text.push(b'"');
    for &byte in cell {
        if byte == b'"' {
            text.push(byte);
        }
        text.push(byte);
    }
    text.push(b'"');
}

/// The content of a text that is exactly one quoted cell.
pub(super) fn content(text: &[u8]) -> Option<Vec<u8>> {
    let rest = text.strip_prefix(b"\"")?;
    let mut cell = Vec::new();
    (unquote(rest, &mut cell)? == rest.len()).then_some(cell)
}

/// The position after the closing quote, in a text that begins within a quoted cell.
pub(super) fn closing(text: &[u8]) -> Option<usize> {
    scan(text, |_| ())
}

/// Appends `text` up to the closing quote to `cell`, and returns the position after that quote.
fn unquote(text: &[u8], cell: &mut Vec<u8>) -> Option<usize> {
    scan(text, |byte| cell.push(byte))
}

fn scan(text: &[u8], mut take: impl FnMut(u8)) -> Option<usize> {
    let mut bytes = text.iter().enumerate().peekable();
    while let Some((index, &byte)) = bytes.next() {
        if byte == b'"' && bytes.next_if(|(_, next)| **next == b'"').is_none() {
            return Some(index + 1);
        }
        take(byte);
    }
    None
}
