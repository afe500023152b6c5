//! Splits a row into cells, which may be quoted as in RFC 4180. A cell keeps its line ends.
//!
//! The crate `csv` is not used, because it never refuses a row: it turns the rest of the file into
//! one value after a quote that is never closed, and joins text after a closing quote to the cell.

use super::Cells;
use anyhow::{Context as _, ensure};
use memchr::{memchr, memchr_iter};
use pinion_capnp::limits::ENTRY_BYTES_MAX;
use pinion_console::lines::Lines;

/// Cells of a row at most. The last one has the rest of a longer row, because a cell takes far
/// more memory than its separator.
pub(crate) const CELLS_MAX: usize = 1 << 17;

/// Splits a line at each separator, also within quotes.
pub(super) fn split_bare(line: &[u8], separator: u8) -> impl Iterator<Item = &[u8]> {
    let mut start = 0;
    let ends = memchr_iter(separator, line).take(CELLS_MAX - 1).chain([line.len()]);
    ends.map(move |end| &line[std::mem::replace(&mut start, end + 1)..end])
}

/// The same into the cells of an earlier row, whose memory it reuses.
pub(super) fn split_bare_into(line: &[u8], separator: u8, cells: &mut Cells) {
    let mut count = 0;
    for cell in split_bare(line, separator) {
        cleared(cells, count).extend_from_slice(cell);
        count += 1;
    }
    cells.truncate(count);
}

/// Empties a cell, or adds it if it is the one after the last.
fn cleared(cells: &mut Cells, index: usize) -> &mut Vec<u8> {
    if index == cells.len() {
        cells.push(Vec::new());
    }
    cells[index].clear();
    &mut cells[index]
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
        Self::quoted(text)
            .unwrap_or_else(|| Self::Bare(text.iter().position(is_separator).unwrap_or(text.len())))
    }

    /// The same for a single separator, which is faster to find.
    fn before(separator: u8, text: &[u8]) -> Self {
        Self::quoted(text)
            .unwrap_or_else(|| Self::Bare(memchr(separator, text).unwrap_or(text.len())))
    }

    fn quoted(text: &[u8]) -> Option<Self> {
        let within = text.strip_prefix(b"\"")?;
        let mut cell = Vec::new();
        Some(match unquote(within, &mut cell) {
            Some(length) => Self::Quoted(cell, 1 + length),
            None => Self::Open(cell),
        })
    }
}

/// Splits a row into cells. A quoted cell may continue on further `lines`. It replaces `cells`,
/// and `quoted`, which says which of them were in quotes.
pub(super) fn split(
    mut line: Vec<u8>,
    separator: u8,
    lines: &mut Lines,
    cells: &mut Cells,
    quoted: &mut Vec<bool>,
) -> anyhow::Result<()> {
    quoted.clear();
    let mut rest = Vec::new();
    let mut at = 0;
    let mut further_bytes = 0;
    while at <= line.len() {
        let cell = cleared(cells, quoted.len());
        let first = FirstCell::before(separator, &line[at..]);
        let is_quoted = !matches!(first, FirstCell::Bare(_));
        let end = match first {
            FirstCell::Bare(length) => {
                cell.extend_from_slice(&line[at..at + length]);
                at + length
            }
            FirstCell::Quoted(content, length) => {
                *cell = content;
                at + length
            }
            FirstCell::Open(mut content) => loop {
                let next = lines.read_within(&mut content)?;
                further_bytes += next.as_ref().map_or(0, Vec::len) + 1;
                let next = next.filter(|_| further_bytes <= ENTRY_BYTES_MAX);
                line = next.context("a quote is opened and never closed")?;
                if let Some(length) = unquote(&line, &mut content) {
                    *cell = content;
                    break length;
                }
            },
        };
        ensure!(
            line.get(end).is_none_or(|&byte| byte == separator),
            "text follows a closing quote; write a quote inside a cell twice, or pass \
             --separator if the file has another one"
        );
        if quoted.len() + 1 < CELLS_MAX {
            quoted.push(is_quoted);
        } else {
            append(cell, is_quoted, separator, &mut rest);
            rest.push(separator);
        }
        at = end + 1;
    }
    cells.truncate(quoted.len());
    if rest.pop().is_some() {
        cells.push(rest);
        quoted.push(false);
    }
    Ok(())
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
    scan(text, |part| cell.extend_from_slice(part))
}

fn scan(text: &[u8], mut take: impl FnMut(&[u8])) -> Option<usize> {
    let mut start = 0;
    while let Some(length) = memchr(b'"', &text[start..]) {
        let quote = start + length;
        if text.get(quote + 1) != Some(&b'"') {
            take(&text[start..quote]);
            return Some(quote + 1);
        }
        take(&text[start..=quote]);
        start = quote + 2;
    }
    take(&text[start..]);
    None
}
