//! Writes pairs as JSON Lines, CSV or TSV.
//!
//! All formats have the escapes of `scan`, but keep printable characters beyond ASCII. So a pair is
//! always one line. A cell also escapes each character that a spreadsheet would act on. An import
//! needs no rule for those, because any byte may be written as `\xNN`.
//!
//! A row names its notation with a [`Mark`], so that each part of a file can be imported by itself.
//! Below a header, all rows have all columns. Elsewhere a row has only the fields that it needs.

use crate::options::export::Format;
use crate::rows::{Mark, Title, needs_mark};
use memchr::memchr_iter;
use pinion_console::text::{Notation, Syntax, append_readable, has_byte};
use std::fmt::Display;
use std::io::Write as _;
use std::iter;
use std::ops::Range;

/// Spreadsheets take a cell that begins with one of these for a formula.
const FORMULA_STARTS: [&str; 8] = ["=", "+", "-", "@", "＝", "＋", "－", "＠"];

/// How an export is written.
#[derive(Clone, Copy)]
pub(crate) struct Encoder {
    pub(crate) format: Format,
    pub(crate) is_hex: bool,
    /// Whether a table has a header row.
    pub(crate) has_header: bool,
    pub(crate) lifetime: Lifetime,
}

/// How an export says when its keys expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// Transactional keys never expire.
    Endless,
    /// The time of expiry.
    Expiry,
    /// The remaining time to live.
    Ttl,
}

impl Encoder {
    /// The text before the first row.
    pub(crate) fn head(self, has_bom: bool) -> Vec<u8> {
        let mut head = Vec::from(if has_bom { "\u{feff}" } else { "" });
        if self.has_header && self.format != Format::Jsonl {
            head.extend_from_slice(self.title(Title::Key).as_bytes());
            head.push(self.separator());
            head.extend_from_slice(self.title(Title::Value).as_bytes());
            let time = if self.lifetime == Lifetime::Ttl { Title::Ttl } else { Title::Expiry };
            self.further_cells(Mark::TITLE, Some(self.title(time)), &mut head);
            head.push(b'\n');
        }
        head
    }

    /// Appends a pair's line to `text`, which may be the start of a file. `millis` is the time that
    /// [`Self::lifetime`] names, if the key expires.
    pub(crate) fn row(self, key: &[u8], value: &[u8], millis: Option<u64>, text: &mut Vec<u8>) {
        if self.format == Format::Jsonl {
            self.object(key, value, millis, text);
        } else {
            self.cells(key, value, millis, text);
        }
        text.push(b'\n');
    }

    fn object(self, key: &[u8], value: &[u8], millis: Option<u64>, text: &mut Vec<u8>) {
        text.push(b'{');
        let mut has_escapes = self.string_field(Title::Key, key, text);
        text.push(b',');
        has_escapes |= self.string_field(Title::Value, value, text);
        let number_field = |lifetime, title, text: &mut Vec<u8>| {
            if let Some(millis) = millis.filter(|_| self.lifetime == lifetime) {
                text.push(b',');
                append_name(self.title(title), text);
                append_shown(millis, text);
            }
        };
        number_field(Lifetime::Ttl, Title::Ttl, text);
        if has_escapes {
            text.push(b',');
            append_name(Mark::TITLE, text);
            text.push(b'"');
            text.extend_from_slice(Mark::Escaped.name().as_bytes());
            text.push(b'"');
        }
        number_field(Lifetime::Expiry, Title::Expiry, text);
        text.push(b'}');
    }

    /// Returns whether the string's text has escapes, beyond those of JSON.
    fn string_field(self, title: Title, bytes: &[u8], text: &mut Vec<u8>) -> bool {
        append_name(self.title(title), text);
        text.push(b'"');
        let start = text.len();
        self.field(bytes, text);
        let added = text.len() - start - bytes.len();
        text.push(b'"');
        // JSON adds one byte for each quote.
        !self.is_hex && added > 0 && added > memchr_iter(b'"', bytes).count()
    }

    fn cells(self, key: &[u8], value: &[u8], millis: Option<u64>, text: &mut Vec<u8>) {
        let is_first = !text.ends_with(b"\n");
        let start = text.len();
        self.field(key, text);
        let key_end = text.len();
        text.push(self.separator());
        self.field(value, text);
        if self.has_header
            || self.is_hex
            || millis.is_some()
            || has_byte(&text[start..], |byte| byte == b'\\')
            || needs_mark([&text[start..key_end], &text[key_end + 1..]], is_first)
        {
            let mark = if self.is_hex { Mark::Hex } else { Mark::Escaped };
            self.further_cells(mark.name(), millis, text);
        }
    }

    /// Without a header, the mark's position tells a time to live from a time of expiry.
    fn further_cells(self, mark: &str, time: Option<impl Display + Copy>, text: &mut Vec<u8>) {
        let time_cell = |lifetime, text: &mut Vec<u8>| {
            if self.lifetime == lifetime {
                text.push(self.separator());
                if let Some(time) = time {
                    append_shown(time, text);
                }
            }
        };
        time_cell(Lifetime::Ttl, text);
        text.push(self.separator());
        text.extend_from_slice(mark.as_bytes());
        time_cell(Lifetime::Expiry, text);
    }

    fn title(self, title: Title) -> &'static str {
        title.name(self.is_hex)
    }

    fn separator(self) -> u8 {
        if self.format == Format::Csv { b',' } else { b'\t' }
    }

    /// Appends a cell, or the content of a JSON string.
    fn field(self, bytes: &[u8], text: &mut Vec<u8>) {
        match self.format {
            _ if self.is_hex => Notation::Hex.append(bytes, Syntax::Bare, text),
            Format::Jsonl => append_readable(bytes, Syntax::Json, text),
            Format::Tsv => {
                let start = text.len();
                append_defused(bytes, Syntax::Bare, text);
                if bytes.starts_with(b"\"") {
                    text.splice(start..=start, *br"\x22");
                }
            }
            Format::Csv if has_byte(bytes, |byte| byte == b'"' || byte == b',' || byte == b';') => {
                text.push(b'"');
                append_defused(bytes, Syntax::Csv, text);
                text.push(b'"');
            }
            Format::Csv => append_defused(bytes, Syntax::Bare, text),
        }
    }
}

fn append_name(name: &str, text: &mut Vec<u8>) {
    text.push(b'"');
    text.extend_from_slice(name.as_bytes());
    text.extend_from_slice(b"\":");
}

fn append_shown(shown: impl Display, text: &mut Vec<u8>) {
    write!(text, "{shown}").expect("a vector takes any text");
}

/// Also escapes the start of a formula, and spaces that a reader may trim.
fn append_defused(bytes: &[u8], syntax: Syntax, text: &mut Vec<u8>) {
    let start = text.len();
    append_readable(bytes, syntax, text);
    let is_harmless = formula_start(bytes).is_none()
        && !(bytes.starts_with(b" ") || bytes.ends_with(b" "))
        && !has_byte(bytes, |byte| byte == b';');
    if is_harmless || is_negative_number(bytes) || harmful(bytes).next().is_none() {
        return;
    }
    let cell = text.split_off(start);
    let mut copied = 0;
    for character in harmful(&cell) {
        text.extend_from_slice(&cell[copied..character.start]);
        copied = character.end;
        for byte in &cell[character] {
            append_shown(format_args!("\\x{byte:02x}"), text);
        }
    }
    text.extend_from_slice(&cell[copied..]);
}

/// The positions of a cell's outer spaces and starts of formulas, in order. Escapes and doubled
/// quotes neither add nor remove any.
fn harmful(cell: &[u8]) -> impl Iterator<Item = Range<usize>> {
    // In many languages, a spreadsheet cuts each line at its semicolons.
    let parts = iter::once(0).chain(memchr_iter(b';', cell).map(|at| at + 1));
    let formulas = parts.filter_map(move |part| {
        let start = part + cell[part..].iter().position(|byte| !matches!(byte, b' ' | b'"'))?;
        Some(start..start + formula_start(&cell[start..])?.len())
    });
    let first = cell.starts_with(b" ").then_some(0..1);
    let last = matches!(cell, [_, .., b' ']).then(|| cell.len() - 1..cell.len());
    first.into_iter().chain(formulas).chain(last)
}

fn formula_start(cell: &[u8]) -> Option<&'static str> {
    FORMULA_STARTS.iter().copied().find(|start| cell.starts_with(start.as_bytes()))
}

fn is_negative_number(cell: &[u8]) -> bool {
    let is_digits = |part: &[u8]| !part.is_empty() && part.iter().all(u8::is_ascii_digit);
    cell.strip_prefix(b"-").is_some_and(|rest| rest.splitn(2, |it| *it == b'.').all(is_digits))
}

#[cfg(test)]
mod tests;
