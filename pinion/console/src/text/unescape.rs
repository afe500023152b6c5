//! Reads the text of [`pinion_types::key::Escaped`], by itself or within a JSON string.
//!
//! Random data has an escape every few bytes, and a branch for each byte would be mispredicted half
//! of the time. So the next backslash is looked for in a whole word, and then with `memchr`.

use super::has_byte;
use memchr::memchr;

/// A value in [`DIGITS`] that makes a pair of digits larger than any byte.
const NO_DIGIT: u32 = 0x100;
/// The value of each hexadecimal digit.
static DIGITS: [u32; 256] = {
    let mut digits = [NO_DIGIT; 256];
    let mut byte = 0_u8;
    while byte.is_ascii() {
        if let Some(digit) = (byte as char).to_digit(16) {
            digits[byte as usize] = digit;
        }
        byte += 1;
    }
    digits
};

/// Returns `None` if a backslash begins neither `\\` nor `\xNN`.
pub(super) fn unescape(text: &[u8]) -> Option<Vec<u8>> {
    decode(text, br"\x", |rest| Some((b'\\', rest.strip_prefix(br"\\")?)))
}

/// Reads the content of a JSON string whose text is escaped, and undoes both in one pass. Also says
/// whether that text has an escape. Returns `None` if an escape is wrong, and for any escape of
/// JSON but `\"` and `\\`.
pub fn unescape_in_json(content: &[u8]) -> Option<(Vec<u8>, bool)> {
    let mut quotes = 0;
    let bytes = decode(content, br"\\x", |rest| {
        let Some(rest) = rest.strip_prefix(b"\\\"") else {
            return Some((b'\\', rest.strip_prefix(br"\\\\")?));
        };
        quotes += 1;
        Some((b'"', rest))
    })?;
    let has_escape = bytes.len() + quotes < content.len();
    Some((bytes, has_escape))
}

/// Most escapes are `prefix` and two digits. `other` reads any other escape, and returns its byte
/// and the text after it.
fn decode<const PREFIX_BYTES: usize>(
    text: &[u8],
    prefix: &[u8; PREFIX_BYTES],
    mut other: impl FnMut(&[u8]) -> Option<(u8, &[u8])>,
) -> Option<Vec<u8>> {
    if !has_byte(text, |byte| byte == b'\\') {
        return Some(text.to_vec());
    }
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text;
    loop {
        if let Some(&word) = rest.first_chunk()
            && let Some(run) = first_backslash(word)
        {
            // A copy of a fixed length is one instruction.
            let length = bytes.len() + run;
            bytes.extend_from_slice(&word);
            bytes.truncate(length);
            rest = &rest[run..];
        } else if let Some(run) = memchr(b'\\', rest) {
            bytes.extend_from_slice(&rest[..run]);
            rest = &rest[run..];
        } else {
            bytes.extend_from_slice(rest);
            return Some(bytes);
        }
        let (byte, after) = match rest.split_first_chunk() {
            Some((start, [high, low, after @ ..])) if start == prefix => {
                let number = DIGITS[usize::from(*high)] << 4 | DIGITS[usize::from(*low)];
                (u8::try_from(number).ok()?, after)
            }
            _ => other(rest)?,
        };
        bytes.push(byte);
        rest = after;
    }
}

/// Mycroft's test for a zero byte. It may mark wrong bytes, but only after the first right one.
#[inline]
fn first_backslash(word: [u8; 8]) -> Option<usize> {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    let others = u64::from_le_bytes(word) ^ u64::from_le_bytes([b'\\'; 8]);
    let marks = others.wrapping_sub(ONES) & !others & (ONES << 7);
    (marks != 0).then(|| marks.trailing_zeros() as usize / 8)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::escape::tests::any_bytes;
    use pinion_types::key::Escaped;

    /// The definition, one byte at a time.
    fn plainly_unescaped(mut text: &[u8]) -> Option<Vec<u8>> {
        let digit = |byte: u8| u8::try_from(char::from(byte).to_digit(16)?).ok();
        let mut bytes = Vec::new();
        loop {
            let (byte, rest) = match text {
                [] => return Some(bytes),
                [b'\\', b'\\', rest @ ..] => (b'\\', rest),
                [b'\\', b'x', high, low, rest @ ..] => (digit(*high)? * 16 + digit(*low)?, rest),
                [b'\\', ..] => return None,
                [byte, rest @ ..] => (*byte, rest),
            };
            bytes.push(byte);
            text = rest;
        }
    }

    #[test]
    fn right_and_damaged_texts_are_read_as_the_plain_definition_reads_them() {
        let mut refused = 0;
        for seed in 0..5000 {
            let mut random = fastrand::Rng::with_seed(seed);
            let bytes = any_bytes(&mut random);
            let mut text = Escaped(&bytes).to_string();
            assert_eq!(unescape(text.as_bytes()), Some(bytes), "seed {seed}");
            for _ in 0..random.usize(..3) {
                let at = random.usize(..=text.len());
                let end = text.len().min(at + random.usize(..3));
                let piece = random.choice(["", "\\", "x", "X", "F", "g", "\"", "\\x"]).unwrap();
                text.replace_range(at..end, piece);
            }
            let expected = plainly_unescaped(text.as_bytes());
            refused += usize::from(expected.is_none());
            assert_eq!(unescape(text.as_bytes()), expected, "seed {seed}");
            let json = serde_json::Value::from(text.as_str()).to_string();
            let found = unescape_in_json(&json.as_bytes()[1..json.len() - 1]);
            assert_eq!(found, expected.map(|it| (it, text.contains('\\'))), "seed {seed}");
        }
        assert!(refused > 500, "{refused}");
    }

    #[test]
    fn other_escapes_of_json_are_left_to_its_parser() {
        for content in [r"a\nb", r"\u0041", r"\x41", r"\\\u0078", r"a\"] {
            assert_eq!(unescape_in_json(content.as_bytes()), None, "{content}");
        }
    }
}
