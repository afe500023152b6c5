//! Writes pairs as JSON Lines, CSV or TSV.
//!
//! All formats have the escapes of `scan`, but keep printable characters beyond ASCII. So a pair is
//! always one line. A cell also escapes each character that a spreadsheet would act on. An import
//! needs no rule for those, because any byte may be written as `\xNN`.
//!
//! A row names its notation with a [`Mark`], so that each part of a file can be imported by itself.
//! Below a header, all rows have all columns. Elsewhere a row has only the fields that it needs.

use crate::options::export::Format;
use crate::rows::{Mark, Record, Title, needs_mark};
use pinion_console::text::{Notation, readable};
use serde_json::Value;
use std::fmt::Write as _;

/// Spreadsheets take a cell that begins with one of these for a formula.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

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
pub(crate) enum Lifetime {
    /// Transactional keys never expire.
    Endless,
    /// The time of expiry.
    Expiry,
    /// The remaining time to live.
    Ttl,
}

impl Encoder {
    /// The text before the first row.
    pub(crate) fn head(self, has_bom: bool) -> String {
        let mut head = String::from(if has_bom { "\u{feff}" } else { "" });
        if self.has_header && self.format != Format::Jsonl {
            let [key, value, ttl, expiry] =
                [Title::Key, Title::Value, Title::Ttl, Title::Expiry].map(|it| self.title(it));
            self.cells([key, value, ttl, Mark::TITLE, expiry], &mut head);
        }
        head
    }

    /// Appends a pair's line to `text`, which may be the start of a file.
    pub(crate) fn row(self, record: &Record, text: &mut String) {
        let key = self.field(&record.key);
        let value = self.field(&record.value);
        let ttl = record.ttl.map(|ttl| ttl.as_millis().max(1).to_string()).unwrap_or_default();
        let expiry = record.expires_ms.map(|ms| ms.to_string()).unwrap_or_default();
        let mark = if self.is_hex { Mark::Hex } else { Mark::Escaped }.name();
        let has_escapes = key.contains('\\') || value.contains('\\');
        if self.format == Format::Jsonl {
            let json = |text: String| Value::from(text).to_string();
            let fields = [
                (self.title(Title::Key), json(key)),
                (self.title(Title::Value), json(value)),
                (self.title(Title::Ttl), ttl),
                (Mark::TITLE, if has_escapes { json(mark.to_owned()) } else { String::new() }),
                (self.title(Title::Expiry), expiry),
            ];
            let mut before = '{';
            for (name, json) in fields.into_iter().filter(|(_, json)| !json.is_empty()) {
                text.push(std::mem::replace(&mut before, ','));
                text.extend(["\"", name, "\":", &json]);
            }
            text.push_str("}\n");
        } else if self.has_header
            || self.is_hex
            || has_escapes
            || !(ttl.is_empty() && expiry.is_empty())
            || needs_mark([key.as_bytes(), value.as_bytes()], !text.ends_with('\n'))
        {
            self.cells([&key, &value, &ttl, mark, &expiry], text);
        } else {
            text.extend([&key, self.separator(), &value, "\n"]);
        }
    }

    fn title(self, title: Title) -> &'static str {
        title.name(self.is_hex)
    }

    fn separator(self) -> &'static str {
        if self.format == Format::Csv { "," } else { "\t" }
    }

    /// Without a header, the mark's position tells a time to live from a time of expiry.
    fn cells(self, [key, value, ttl, mark, expiry]: [&str; 5], text: &mut String) {
        let cells: &[&str] = match self.lifetime {
            Lifetime::Endless => &[value, mark],
            Lifetime::Expiry => &[value, mark, expiry],
            Lifetime::Ttl => &[value, ttl, mark],
        };
        text.push_str(key);
        text.extend(cells.iter().flat_map(|cell| [self.separator(), cell]));
        text.push('\n');
    }

    fn field(self, bytes: &[u8]) -> String {
        match self.format {
            _ if self.is_hex => Notation::Hex.show(bytes),
            Format::Jsonl => readable(bytes),
            Format::Tsv => {
                let cell = defuse(readable(bytes));
                cell.strip_prefix('"').map(|rest| format!("\\x22{rest}")).unwrap_or(cell)
            }
            Format::Csv => match defuse(readable(bytes)) {
                cell if cell.contains(['"', ',', ';']) => {
                    format!("\"{}\"", cell.replace('"', "\"\""))
                }
                cell => cell,
            },
        }
    }
}

/// Escapes the start of a formula, and spaces that a reader may trim.
fn defuse(cell: String) -> String {
    let is_harmless =
        !cell.starts_with(FORMULA_STARTS) && !cell.contains(';') && cell.trim_matches(' ') == cell;
    if is_harmless || is_negative_number(&cell) {
        return cell;
    }
    let (mut text, mut may_begin_cell) = (String::with_capacity(cell.len()), true);
    for (at, character) in cell.char_indices() {
        let is_outer_space = character == ' ' && (at == 0 || at + 1 == cell.len());
        if is_outer_space || (may_begin_cell && FORMULA_STARTS.contains(&character)) {
            for byte in character.encode_utf8(&mut [0; 4]).bytes() {
                write!(text, "\\x{byte:02x}").expect("a string takes any text");
            }
        } else {
            text.push(character);
        }
        // In many languages, a spreadsheet cuts each line at its semicolons.
        may_begin_cell = character == ';' || (may_begin_cell && matches!(character, ' ' | '"'));
    }
    text
}

fn is_negative_number(cell: &str) -> bool {
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    cell.strip_prefix('-').is_some_and(|number| number.splitn(2, '.').all(is_digits))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn field(format: Format, text: &str) -> String {
        Encoder { format, is_hex: false, has_header: true, lifetime: Lifetime::Endless }
            .field(text.as_bytes())
    }

    #[test]
    fn no_cell_is_a_formula() {
        for (value, csv, tsv) in [
            ("=1+1", r"\x3d1+1", r"\x3d1+1"),
            ("@SUM(A1)", r"\x40SUM(A1)", r"\x40SUM(A1)"),
            ("-2+3", r"\x2d2+3", r"\x2d2+3"),
            ("＋1", r"\xef\xbc\x8b1", r"\xef\xbc\x8b1"),
            (" =A1 ", r"\x20\x3dA1\x20", r"\x20\x3dA1\x20"),
            ("\t=A1", r"\x09=A1", r"\x09=A1"),
            ("a; =A1", r#""a; \x3dA1""#, r"a; \x3dA1"),
            ("\"=A1\"", r#""""=A1""""#, r#"\x22=A1""#),
        ] {
            assert_eq!([field(Format::Csv, value), field(Format::Tsv, value)], [csv, tsv]);
        }
    }

    #[test]
    fn text_and_numbers_stay_as_they_are() {
        for format in [Format::Jsonl, Format::Csv, Format::Tsv] {
            for text in ["-5", "-0.25", "a=b", "a@b.example", "Köln 東京 🦀", ""] {
                assert_eq!(field(format, text), text);
            }
        }
    }
}
