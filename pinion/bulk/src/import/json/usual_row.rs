//! Reads a line that has the fields of an export or a scan, in their order.
//!
//! The general reader passes three times over a string: it finds the end, undoes the escapes of
//! JSON, and then those of the notation. This one passes once over the escapes. It never refuses a
//! line; it leaves every doubt and every error to the general reader.

use crate::options::file::FileArguments;
use crate::rows::{Mark, Record, Title, checked_key};
use memchr::memchr_iter;
use pinion_console::text::{Notation, has_byte, unescape_in_json};

/// Returns the pair that the general reader would find, or `None`.
pub(super) fn read(line: &[u8], notation: Notation, options: &FileArguments) -> Option<Record> {
    let mut rest = Rest(line);
    let plain_key = rest.string(b'{', Title::Key.name(false));
    let has_hex_titles = plain_key.is_none();
    let key = plain_key.or_else(|| rest.string(b'{', Title::Key.name(true)))?;
    let value = rest.string(b',', Title::Value.name(has_hex_titles))?;
    let ttl = rest.number(Title::Ttl).unwrap_or_default();
    let mark = rest.string(b',', Mark::TITLE);
    let expiry = rest.number(Title::Expiry).unwrap_or_default();
    let is_marked = mark.is_some();
    if rest.0 != b"}"
        || mark.is_some_and(|mark| mark != Mark::Escaped.name().as_bytes())
        || is_marked && notation == Notation::Hex
        || has_byte(line, |byte| byte < b' ')
        || str::from_utf8(line).is_err()
    {
        return None;
    }
    let takes_escapes = if is_marked { !options.no_escapes } else { options.escapes };
    let bytes = |content| {
        if has_hex_titles || notation == Notation::Hex {
            return Notation::Hex.field(content).ok();
        }
        let (bytes, has_escape) = unescape_in_json(content)?;
        (takes_escapes || !has_escape).then_some(bytes)
    };
    Record::new(checked_key(bytes(key)?).ok()?, bytes(value)?).with_times(ttl, expiry, options).ok()
}

/// The part of a line that is not read yet. It advances only over a field that is found.
struct Rest<'a>(&'a [u8]);

impl<'a> Rest<'a> {
    /// The content of the string with this name, which follows the mark `before`.
    fn string(&mut self, before: u8, name: &str) -> Option<&'a [u8]> {
        let text = self.after_name(before, name)?.strip_prefix(b"\"")?;
        let end = memchr_iter(b'"', text).find(|&quote| {
            let backslashes = text[..quote].iter().rev().take_while(|byte| **byte == b'\\');
            backslashes.count().is_multiple_of(2)
        })?;
        self.0 = &text[end + 1..];
        Some(&text[..end])
    }

    /// The digits of a whole number above 0.
    fn number(&mut self, title: Title) -> Option<&'a [u8]> {
        let text = self.after_name(b',', title.name(false))?;
        let length = text.iter().position(|byte| !byte.is_ascii_digit())?;
        let (digits @ [b'1'..=b'9', ..], rest) = text.split_at(length) else { return None };
        self.0 = rest;
        Some(digits)
    }

    #[inline]
    fn after_name(&self, before: u8, name: &str) -> Option<&'a [u8]> {
        let text = after_space(self.0.strip_prefix(&[before])?).strip_prefix(b"\"")?;
        text.strip_prefix(name.as_bytes())?.strip_prefix(b"\":").map(after_space)
    }
}

/// Many writers of JSON put a space after each colon and comma.
fn after_space(text: &[u8]) -> &[u8] {
    text.strip_prefix(b" ").unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::super::JsonLines;
    use super::*;
    use crate::export::{Encoder, Lifetime};
    use crate::options::export::Format;
    use clap::Parser;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        options: FileArguments,
    }

    fn reader(option: Option<&str>, notation: Notation) -> JsonLines {
        let options = Command::parse_from(["import", "f"].into_iter().chain(option)).options;
        JsonLines::new(std::io::empty(), &options, notation).unwrap()
    }

    fn exported_line(random: &mut fastrand::Rng) -> Vec<u8> {
        let pieces = ["a", "61", "x41", "\"", "\\", "\n", "\0", "ü", "\u{202e}", "}"];
        let [key, value] = [1, 0].map(|least| {
            (0..random.usize(least..5)).map(|_| random.choice(pieces).unwrap()).collect::<String>()
        });
        let lifetime = random.choice([Lifetime::Endless, Lifetime::Expiry, Lifetime::Ttl]).unwrap();
        let is_hex = random.u8(..5) == 0;
        let encoder = Encoder { format: Format::Jsonl, is_hex, has_header: true, lifetime };
        let millis = random.bool().then(|| random.u64(1..) >> random.u32(..64) | 1);
        let mut line = Vec::new();
        encoder.row(key.as_bytes(), value.as_bytes(), millis, &mut line);
        line.pop();
        line
    }

    #[test]
    fn each_row_of_an_export_is_usual() {
        let reader = reader(Some("--expiry-unit=ms"), Notation::Plain);
        for seed in 0..1000 {
            let line = exported_line(&mut fastrand::Rng::with_seed(seed));
            let expected = reader.parse_any(&line).unwrap();
            assert_eq!(read(&line, reader.notation, &reader.options), Some(expected), "{seed}");
        }
    }

    #[test]
    fn a_line_that_it_reads_has_the_same_pair_for_the_general_reader() {
        let readers = [None, Some("--escapes"), Some("--no-escapes")]
            .map(|option| [Notation::Plain, Notation::Hex].map(|it| reader(option, it)));
        let pieces = b"/ /\t/\xff/\\/\\\\/\"/,/:/}/0/.0/e1/x/n/_hex/-hex".split(|it| *it == b'/');
        let pieces: Vec<_> = pieces.collect();
        let mut found = 0;
        for seed in 0..10_000 {
            let mut random = fastrand::Rng::with_seed(seed);
            let mut line = exported_line(&mut random);
            if random.bool() {
                line = str::from_utf8(&line).unwrap().replace(r#","notation":"pinion""#, "").into();
            }
            for _ in 0..random.usize(..3) {
                let at = random.usize(..=line.len());
                let end = line.len().min(at + random.usize(..2));
                line.splice(at..end, pieces[random.usize(..pieces.len())].iter().copied());
            }
            for reader in readers.as_flattened() {
                if let Some(record) = read(&line, reader.notation, &reader.options) {
                    assert_eq!(reader.parse_any(&line).ok(), Some(record), "seed {seed}");
                    found += 1;
                }
            }
        }
        assert!(found > 2000, "{found}");
    }
}
