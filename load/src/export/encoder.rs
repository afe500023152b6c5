//! Writes pairs as JSON Lines, CSV or TSV.
//!
//! All formats have the escapes of `scan`, but keep printable characters beyond ASCII. So a pair is
//! always one line. A cell also escapes each character that a spreadsheet would act on. An import
//! needs no rule for those, because any byte may be written as `\xNN`.

use crate::options::export::Format;
use crate::rows::{Record, Title};
use pinion_common::text::{Notation, readable};
use serde_json::Value;
use std::fmt::Write as _;

/// Spreadsheets take a cell that begins with one of these for a formula.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

/// How an export is written.
#[derive(Clone, Copy)]
pub(crate) struct Encoder {
    pub(crate) format: Format,
    pub(crate) is_hex: bool,
    pub(crate) has_ttl: bool,
}

impl Encoder {
    /// The text before the first row.
    pub(crate) fn head(self, has_bom: bool, has_header: bool) -> String {
        let mut head = String::from(if has_bom { "\u{feff}" } else { "" });
        if has_header && self.format != Format::Jsonl {
            let ttl = self.has_ttl.then(|| self.title(Title::Ttl));
            let [key, value] = [Title::Key, Title::Value].map(|title| self.title(title));
            self.cells(key, value, ttl, &mut head);
        }
        head
    }

    /// Appends a pair's line to `text`.
    pub(crate) fn row(self, record: &Record, text: &mut String) {
        let (key, value) = (self.field(&record.key), self.field(&record.value));
        let ttl_ms = record.ttl.map(|ttl| ttl.as_millis().max(1).to_string());
        if self.format != Format::Jsonl {
            return self.cells(
                &key,
                &value,
                self.has_ttl.then(|| ttl_ms.as_deref().unwrap_or_default()),
                text,
            );
        }
        let fields = [(Title::Key, key), (Title::Value, value)];
        let fields = fields.map(|(title, field)| (title, Value::from(field).to_string()));
        let mut before = '{';
        for (title, json) in fields.into_iter().chain(ttl_ms.map(|ttl_ms| (Title::Ttl, ttl_ms))) {
            text.push(std::mem::replace(&mut before, ','));
            text.extend(["\"", self.title(title), "\":", &json]);
        }
        text.push_str("}\n");
    }

    fn title(self, title: Title) -> &'static str {
        title.name(self.is_hex)
    }

    fn cells(self, key: &str, value: &str, ttl: Option<&str>, text: &mut String) {
        let separator = if self.format == Format::Csv { "," } else { "\t" };
        text.extend([key, separator, value]);
        text.extend(ttl.into_iter().flat_map(|ttl| [separator, ttl]));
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
        Encoder { format, is_hex: false, has_ttl: false }.field(text.as_bytes())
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
