//! Cuts a stream of JSON into its objects, which follow each other or stand in arrays.
//!
//! `serde_json` can neither pause within an array nor bound the size of an element. So this module
//! finds the end of each object, and the caller has that library check the object's text.

use anyhow::{bail, ensure};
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
        let mut depth = 0_usize;
        let (mut is_in_string, mut is_escaped) = (false, false);
        self.consume_while(|byte, _| {
            if depth == 0 && !text.is_empty() || text.len() > OBJECT_BYTES_MAX {
                return false;
            }
            match byte {
                _ if is_escaped => is_escaped = false,
                b'\\' if is_in_string => is_escaped = true,
                b'"' => is_in_string = !is_in_string,
                b'{' if !is_in_string => depth += 1,
                b'}' if !is_in_string => depth -= 1,
                _ => {}
            }
            text.push(byte);
            true
        })?;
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
