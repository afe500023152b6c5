//! Appends bytes to a text with the escapes of [`Escaped`], in one pass.
//!
//! Text without special bytes is found with vector instructions, and is copied. Other bytes go
//! through a table, because a branch for each byte of random data is mispredicted half of the time.
//! The table also has the escapes of JSON or CSV, so those need no second pass.

use super::has_byte;
use pinion_types::key::Escaped;
use pinion_types::text::is_printable;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU8, Ordering};

/// Bytes that are either copied or looked up together. Their text has fewer than 256 bytes.
const WINDOW_BYTES: usize = 32;

/// The text of a byte or a character, and in the last position the length of that text.
type Spelling = [u8; 8];
/// The spelling of each byte.
type Spellings = [Spelling; 256];

/// The format in which an escaped text stands. The caller writes the quotes around it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
    /// No further escapes.
    Bare,
    /// A JSON string: a backslash precedes each quote and each backslash.
    Json,
    /// A cell of CSV: each quote is written twice.
    Csv,
}

impl Syntax {
    fn spellings(self) -> &'static Spellings {
        static BARE: LazyLock<Spellings> = LazyLock::new(|| spellings(str::to_owned));
        static JSON: LazyLock<Spellings> =
            LazyLock::new(|| spellings(|text| text.replace('\\', r"\\").replace('"', "\\\"")));
        static CSV: LazyLock<Spellings> =
            LazyLock::new(|| spellings(|text| text.replace('"', "\"\"")));
        match self {
            Self::Bare => &BARE,
            Self::Json => &JSON,
            Self::Csv => &CSV,
        }
    }

    /// Whether each byte stands for itself.
    #[inline]
    fn is_verbatim(self, bytes: &[u8]) -> bool {
        let quote = if self == Self::Bare { b'\\' } else { b'"' };
        !has_byte(bytes, |byte| !(0x20..=0x7e).contains(&byte) || byte == b'\\' || byte == quote)
    }
}

/// Appends the text of [`Escaped`], which is ASCII.
pub(super) fn append_escaped(bytes: &[u8], syntax: Syntax, text: &mut Vec<u8>) {
    append::<false>(bytes, syntax, text);
}

/// Appends the same text, but keeps printable characters beyond ASCII. The text is UTF-8.
pub fn append_readable(bytes: &[u8], syntax: Syntax, text: &mut Vec<u8>) {
    append::<true>(bytes, syntax, text);
}

fn spellings(quoted: fn(&str) -> String) -> Spellings {
    let mut table = [[0; 8]; 256];
    for (byte, entry) in (0..=u8::MAX).zip(&mut table) {
        let text = quoted(&Escaped(&[byte]).to_string());
        entry[..text.len()].copy_from_slice(text.as_bytes());
        entry[7] = u8::try_from(text.len()).expect("a byte's text is short");
    }
    table
}

fn append<const IS_READABLE: bool>(bytes: &[u8], syntax: Syntax, text: &mut Vec<u8>) {
    if syntax.is_verbatim(bytes) {
        text.extend_from_slice(bytes);
        return;
    }
    let spellings = syntax.spellings();
    // An entry fits at any offset of one byte, so the writes need no bounds check.
    let mut buffer = [0; 256 + 8];
    let mut at = 0;
    // The end of the last character beyond ASCII that was kept.
    let mut kept_end = None;
    while at < bytes.len() {
        if let Some(window) = bytes[at..].first_chunk::<WINDOW_BYTES>()
            && syntax.is_verbatim(window)
        {
            text.extend_from_slice(window);
            at += WINDOW_BYTES;
            continue;
        }
        let window_end = bytes.len().min(at + WINDOW_BYTES);
        let mut length = 0_u8;
        let mut put = |entry: &Spelling| {
            buffer[usize::from(length)..][..8].copy_from_slice(entry);
            length += entry[7];
        };
        while at < window_end {
            if IS_READABLE
                && let Some(&pair) = bytes[at..].first_chunk()
                && may_begin_character(pair)
                && let Some(kept) = kept_character(&bytes[at..], kept_end == Some(at))
            {
                let kept = kept.to_le_bytes();
                put(&kept);
                at += usize::from(kept[7]);
                kept_end = Some(at);
            } else {
                put(&spellings[usize::from(bytes[at])]);
                at += 1;
            }
        }
        text.extend_from_slice(&buffer[..usize::from(length)]);
    }
}

/// Whether a leading byte of UTF-8 precedes a continuation byte. One test for both is a branch
/// that random data seldom takes.
#[inline]
fn may_begin_character(pair: [u8; 2]) -> bool {
    u16::from_le_bytes(pair) & 0xc0c0 == 0x80c0
}

/// The spelling of the character that begins `bytes`, if it is valid and stays as it is. It is a
/// number, so that it is returned in a register.
#[inline(never)]
fn kept_character(bytes: &[u8], follows_kept: bool) -> Option<u64> {
    let bits = |byte: u8| u32::from(byte & 0x3f);
    // `str::from_utf8` is slow for one character. The ranges and guards exclude overlong forms.
    let (code, entry) = match *bytes {
        [a @ 0xc2..=0xdf, b @ 0x80..=0xbf, ..] => {
            (bits(a) << 6 | bits(b), [a, b, 0, 0, 0, 0, 0, 2])
        }
        [a @ 0xe0..=0xef, b @ 0x80..=0xbf, c @ 0x80..=0xbf, ..] if a > 0xe0 || b >= 0xa0 => {
            (bits(a & 0xf) << 12 | bits(b) << 6 | bits(c), [a, b, c, 0, 0, 0, 0, 3])
        }
        [a @ 0xf0..=0xf4, b @ 0x80..=0xbf, c @ 0x80..=0xbf, d @ 0x80..=0xbf, ..]
            if a > 0xf0 || b >= 0x90 =>
        {
            let code = bits(a & 0x7) << 18 | bits(b) << 12 | bits(c) << 6 | bits(d);
            (code, [a, b, c, d, 0, 0, 0, 4])
        }
        _ => return None,
    };
    let character = char::from_u32(code)?;
    // Emoji and several scripts need the zero-width joiners between their characters.
    let joins = follows_kept && matches!(character, '\u{200c}' | '\u{200d}');
    (joins || is_known_printable(character)).then_some(u64::from_le_bytes(entry))
}

/// Remembers the answers for the first two planes of Unicode, whose tables are slow to search.
fn is_known_printable(character: char) -> bool {
    const UNKNOWN: u8 = 0;
    const PRINTABLE: u8 = 1;
    const UNPRINTABLE: u8 = 2;
    static ANSWERS: [AtomicU8; 0x2_0000] = [const { AtomicU8::new(UNKNOWN) }; 0x2_0000];
    let Some(answer) = ANSWERS.get(character as usize) else { return is_printable(character) };
    if answer.load(Ordering::Relaxed) == UNKNOWN {
        let found = if is_printable(character) { PRINTABLE } else { UNPRINTABLE };
        answer.store(found, Ordering::Relaxed);
    }
    answer.load(Ordering::Relaxed) == PRINTABLE
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Random bytes, runs of text, and characters that are valid, invisible, cut or overlong.
    pub(in crate::text) fn any_bytes(random: &mut fastrand::Rng) -> Vec<u8> {
        let characters = ['"', '\\', 'x', '\u{7f}', 'ü', '東', '🦀', '\u{200c}', '\u{200d}'];
        let invalid = [
            &b"\xc0\xaf"[..],
            b"\xe0\x80\xaf",
            b"\xed\xa0\x80",
            b"\xf0\x8f\x80\x80",
            b"\xf4\x90\x80\x80",
        ];
        let mut bytes = Vec::new();
        for _ in 0..random.usize(..12) {
            let count = random.usize(..70);
            match random.u8(..8) {
                0 => bytes.extend((0..count).map(|_| random.u8(..))),
                1 => bytes.extend((0..count).map(|_| random.u8(b'a'..=b'z'))),
                2 => bytes.extend(vec![random.u8(..); count]),
                3 => bytes.extend(random.char(..).to_string().bytes()),
                4 => bytes.extend(random.choice(invalid).unwrap()),
                5 => bytes.truncate(bytes.len().saturating_sub(1)),
                _ => bytes.extend(random.choice(characters).unwrap().to_string().bytes()),
            }
        }
        bytes
    }

    /// The definition, one character at a time.
    fn plainly_readable(bytes: &[u8]) -> String {
        let mut text = String::new();
        for chunk in bytes.utf8_chunks() {
            for character in chunk.valid().chars() {
                let joins = matches!(character, '\u{200c}' | '\u{200d}')
                    && text.ends_with(|last: char| !last.is_ascii());
                if !character.is_ascii() && (joins || is_printable(character)) {
                    text.push(character);
                } else {
                    text += &Escaped(character.to_string().as_bytes()).to_string();
                }
            }
            text += &Escaped(chunk.invalid()).to_string();
        }
        text
    }

    fn quoted(text: &str, syntax: Syntax) -> String {
        match syntax {
            Syntax::Bare => format!("\"{text}\""),
            Syntax::Json => serde_json::Value::from(text).to_string(),
            Syntax::Csv => format!("\"{}\"", text.replace('"', "\"\"")),
        }
    }

    #[test]
    fn any_bytes_get_the_text_of_the_plain_definition() {
        for seed in 0..3000 {
            let bytes = any_bytes(&mut fastrand::Rng::with_seed(seed));
            for syntax in [Syntax::Bare, Syntax::Json, Syntax::Csv] {
                // A character before the text must not count as part of it.
                let written = |append: fn(&[u8], Syntax, &mut Vec<u8>)| {
                    let mut text = Vec::from("ü");
                    append(&bytes, syntax, &mut text);
                    format!("\"{}\"", String::from_utf8(text).unwrap().strip_prefix('ü').unwrap())
                };
                let escaped = quoted(&Escaped(&bytes).to_string(), syntax);
                assert_eq!(written(append_escaped), escaped, "seed {seed}");
                let readable = quoted(&plainly_readable(&bytes), syntax);
                assert_eq!(written(append_readable), readable, "seed {seed}");
            }
        }
    }
}
