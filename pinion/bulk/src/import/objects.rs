//! Cuts a stream of JSON into its objects, which follow each other or stand in arrays.
//!
//! `serde_json` can neither pause within an array nor bound the size of an element. So this module
//! finds the end of each object, and the caller has that library check the object's text.

use anyhow::{bail, ensure};
use memchr::{memchr2, memchr2_iter};
use pinion_console::lines::{BYTE_ORDER_MARK, LINE_BYTES_MAX, ZERO_BYTE};
use pinion_console::text::excerpt;
use std::io::{self, BufRead};

/// The largest value that a store can allow.
pub(super) const OBJECT_BYTES_MAX: usize = LINE_BYTES_MAX / 4;
/// The `copy` command of Windows appends this byte.
const CTRL_Z: u8 = 0x1a;

/// The objects of a file. It holds one at a time.
pub(super) struct Objects {
    input: Box<dyn BufRead>,
    name: String,
    state: State,
    /// The line of the next byte.
    line: u64,
    after_cr: bool,
    /// A terminal reports the end of its input only once.
    has_ended: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    OutsideArray,
    AfterBracket,
    AfterElement,
    AfterComma,
}

impl Objects {
    pub(super) fn new(input: Box<dyn BufRead>, name: String) -> Self {
        Self { input, name, state: State::OutsideArray, line: 1, after_cr: false, has_ended: false }
    }

    /// Stops at a zero byte, which [`Self::read`] then refuses.
    pub(super) fn skip_lines(&mut self, count: u64) -> io::Result<()> {
        self.consume_while(|byte, line| byte != 0 && line <= count).map(drop)
    }

    /// The next object and its first line. It is incomplete if the file ends within it, or if it
    /// is longer than [`OBJECT_BYTES_MAX`].
    pub(super) fn read(&mut self) -> anyhow::Result<Option<(u64, Vec<u8>)>> {
        use State::{AfterBracket, AfterComma, AfterElement, OutsideArray};
        loop {
            let is_outside = self.state == OutsideArray;
            // Files that were joined have byte order marks between them.
            let is_padding = |byte| byte == CTRL_Z || BYTE_ORDER_MARK.contains(&byte);
            let is_space =
                |byte: u8, _| byte.is_ascii_whitespace() || is_outside && is_padding(byte);
            let last_line = self.line;
            let Some(byte) = self.consume_while(is_space)? else {
                ensure!(
                    is_outside,
                    "{}: the file is cut: the array has no `]`",
                    self.location(last_line)
                );
                return Ok(None);
            };
            self.state = match (self.state, byte) {
                (OutsideArray, b'[') => AfterBracket,
                (AfterElement, b',') => AfterComma,
                (AfterBracket | AfterElement, b']') => OutsideArray,
                (OutsideArray | AfterBracket | AfterComma, b'{') => {
                    self.state = if is_outside { OutsideArray } else { AfterElement };
                    return Ok(Some((self.line, self.object()?)));
                }
                _ => bail!(self.unexpected()?),
            };
            self.input.consume(1);
            self.after_cr = false;
        }
    }

    pub(super) fn location(&self, line: u64) -> String {
        format!("line {line} of {}", self.name)
    }

    fn object(&mut self) -> io::Result<Vec<u8>> {
        let mut text = Vec::new();
        let mut nesting = Nesting::default();
        let mut end = None;
        while end.is_none() && !self.has_ended && text.len() <= OBJECT_BYTES_MAX {
            let buffer = self.input.fill_buf()?;
            self.has_ended = buffer.is_empty();
            let part = &buffer[..buffer.len().min(OBJECT_BYTES_MAX + 1 - text.len())];
            end = nesting.end_in(part);
            let length = end.unwrap_or(part.len());
            text.extend_from_slice(&part[..length]);
            self.input.consume(length);
        }
        let ends = memchr2_iter(b'\r', b'\n', &text);
        self.line += ends.filter(|&at| !text[..=at].ends_with(b"\r\n")).count() as u64;
        self.after_cr = text.ends_with(b"\r");
        Ok(text)
    }

    /// The message for text that cannot stand at the current position.
    fn unexpected(&mut self) -> io::Result<String> {
        const SHOWN_BYTES_MAX: usize = 100;
        let mut text = Vec::new();
        self.consume_while(|byte, _| {
            let is_shown = text.len() < SHOWN_BYTES_MAX && !matches!(byte, b'\r' | b'\n');
            text.extend(is_shown.then_some(byte));
            is_shown
        })?;
        if text.contains(&0) {
            return Ok(format!("{}: {ZERO_BYTE}", self.location(self.line)));
        }
        let expected = match self.state {
            State::OutsideArray => "a JSON object or an array of objects",
            State::AfterBracket => "a JSON object in the array",
            State::AfterElement => "`,` or `]` after a document",
            State::AfterComma => "a JSON object after the comma",
        };
        let is_outside = self.state == State::OutsideArray;
        let advice = if is_outside { "; for a table, pass --format csv or tsv" } else { "" };
        let location = self.location(self.line);
        Ok(format!("{location}: expected {expected}, but found {}{advice}", excerpt(&text)))
    }

    /// Gives each byte and its line to `takes`. Returns the first byte that it does not take.
    fn consume_while(&mut self, mut takes: impl FnMut(u8, u64) -> bool) -> io::Result<Option<u8>> {
        while !self.has_ended {
            let buffer = self.input.fill_buf()?;
            self.has_ended = buffer.is_empty();
            for (index, &byte) in buffer.iter().enumerate() {
                if !takes(byte, self.line) {
                    self.input.consume(index);
                    return Ok(Some(byte));
                }
                self.line += u64::from(byte == b'\r' || byte == b'\n' && !self.after_cr);
                self.after_cr = byte == b'\r';
            }
            let length = buffer.len();
            self.input.consume(length);
        }
        Ok(None)
    }
}

/// The position within an object whose text arrives in parts.
#[derive(Default)]
struct Nesting {
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl Nesting {
    /// Takes the next part. Returns the position after the object, if it ends there.
    fn end_in(&mut self, part: &[u8]) -> Option<usize> {
        let mut at = 0;
        loop {
            if self.is_in_string && !self.is_escaped {
                at += memchr2(b'"', b'\\', &part[at..])?;
            }
            match *part.get(at)? {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' => self.is_escaped = self.is_in_string,
                b'"' => self.is_in_string = !self.is_in_string,
                b'{' => self.depth += 1,
                b'}' if self.depth == 1 => return Some(at + 1),
                b'}' => self.depth -= 1,
                _ => {}
            }
            at += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufReader, Cursor};

    #[test]
    fn objects_and_their_lines_are_found_wherever_a_read_ends() {
        for seed in 0..300 {
            let mut random = fastrand::Rng::with_seed(seed);
            let mut text = String::new();
            let mut expected = Vec::new();
            for line in [1, 3, 5] {
                let pieces = ["a", "{", "}", r"\\", "\\\""];
                let string: String =
                    (0..random.usize(..6)).map(|_| random.choice(pieces).unwrap()).collect();
                let end = random.choice(["\n", "\r", "\r\n"]).unwrap();
                let object = format!("{{\"{string}\":{end}{{\"a\":\"{string}\"}}}}");
                text.extend([&object, end]);
                expected.push((line, object.into_bytes()));
            }
            let input = BufReader::with_capacity(random.usize(1..20), Cursor::new(text));
            let mut objects = Objects::new(Box::new(input), "f".to_owned());
            let found: Vec<_> = std::iter::from_fn(|| objects.read().unwrap()).collect();
            assert_eq!(found, expected, "seed {seed}");
        }
    }
}
