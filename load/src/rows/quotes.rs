//! Quoted cells, as in RFC 4180. A cell keeps its line ends as they are.
//!
//! The crate `csv` is not used, because it never refuses a row: it turns the rest of the file into
//! one value after a quote that is never closed, and joins text after a closing quote to the cell.

use super::Cells;
use anyhow::{Context as _, ensure};
use pinion_common::lines::{LINE_BYTES_MAX, Lines};

/// Splits a row into cells. A quoted cell may continue on further `lines`. Also returns how many
/// cells at the row's end have no quotes.
pub(super) fn split(
    mut line: Vec<u8>,
    separator: u8,
    lines: &mut Lines,
) -> anyhow::Result<(Cells, usize)> {
    let (mut cells, mut at) = (Vec::new(), 0);
    let mut bare_cells = 0;
    while at <= line.len() {
        let mut cell = Vec::new();
        if line.get(at) == Some(&b'"') {
            bare_cells = 0;
            at += 1;
            at += loop {
                if let Some(length) = unquote(&line[at..], &mut cell) {
                    break length;
                }
                let next = lines.read_within(&mut cell)?.filter(|_| cell.len() <= LINE_BYTES_MAX);
                (line, at) = (next.context("a quote is opened and never closed")?, 0);
            };
            ensure!(
                line.get(at).is_none_or(|&byte| byte == separator),
                "text follows a closing quote; write a quote inside a cell twice, or pass \
                 --separator if the file has another one"
            );
        } else {
            cell.extend(line[at..].iter().take_while(|&&byte| byte != separator));
            at += cell.len();
            bare_cells += 1;
        }
        cells.push(cell);
        at += 1;
    }
    Ok((cells, bare_cells))
}

/// The content of a text that is exactly one quoted cell.
pub(super) fn content(text: &[u8]) -> Option<Vec<u8>> {
    let (rest, mut cell) = (text.strip_prefix(b"\"")?, Vec::new());
    (unquote(rest, &mut cell)? == rest.len()).then_some(cell)
}

/// Appends `text` up to the closing quote to `cell`, and returns the position after that quote.
pub(crate) fn unquote(text: &[u8], cell: &mut Vec<u8>) -> Option<usize> {
    let mut bytes = text.iter().enumerate().peekable();
    while let Some((index, &byte)) = bytes.next() {
        if byte == b'"' && bytes.next_if(|(_, next)| **next == b'"').is_none() {
            return Some(index + 1);
        }
        cell.push(byte);
    }
    None
}
