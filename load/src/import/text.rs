//! Gives the text of a JSON file as a stream of UTF-8, with its line ends as they are.

use anyhow::Context as _;
use pinion_common::lines::Lines;
use std::io::{self, BufRead, BufReader, Cursor, Read};

/// A line of UTF-8 may have any length. Other encodings are converted a line at a time.
pub(super) fn open(mut input: impl Read + 'static, name: &str) -> anyhow::Result<Box<dyn BufRead>> {
    let mut head = Vec::new();
    input.by_ref().take(4).read_to_end(&mut head).with_context(|| format!("cannot read {name}"))?;
    // JSON begins with ASCII, so wide text has a zero here. Archives have control characters too.
    let is_utf8 = head.iter().all(|byte| *byte >= b'\t');
    let input = Cursor::new(head).chain(input);
    if is_utf8 {
        return Ok(Box::new(BufReader::new(input)));
    }
    let lines = Lines::new(input, name)?;
    Ok(Box::new(BufReader::new(Converted { lines, line: Cursor::default() })))
}

struct Converted {
    lines: Lines,
    /// The current line, after the end of the line before it.
    line: Cursor<Vec<u8>>,
}

impl Read for Converted {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.line.fill_buf()?.is_empty() {
            let mut text = Vec::new();
            let Some(line) = self.lines.read_within(&mut text).map_err(io::Error::other)? else {
                break;
            };
            text.extend(line);
            self.line = Cursor::new(text);
        }
        self.line.read(buffer)
    }
}
