//! Reads the text files of users, as editors and spreadsheets save them.
//!
//! A line ends with LF, CRLF or CR. UTF-16 with a byte order mark becomes UTF-8, and such marks
//! are dropped. A zero byte is refused. Other bytes stay as they are, because keys and values need
//! not be text. The reader holds one line at a time.

use anyhow::{Context as _, ensure};
use encoding_rs_io::DecodeReaderBytesBuilder;
use memchr::memchr3;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

/// Bytes of a line at most: the largest value that a store can allow, with every byte escaped.
pub const LINE_BYTES_MAX: usize = 256 << 20;
/// The byte order mark of UTF-8.
pub const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();
/// The refusal of a binary file, of UTF-32, and of UTF-16 without a byte order mark.
pub const ZERO_BYTE: &str = "the line has a zero byte; save the file as UTF-8 text";
/// Bytes of one read at most.
const BUFFER_BYTES: usize = 64 << 10;

/// Converts UTF-16 with a byte order mark to UTF-8. Any other input stays as it is.
pub fn decoded(input: impl Read + 'static) -> Box<dyn BufRead> {
    let input = DecodeReaderBytesBuilder::new().utf8_passthru(true).build(input);
    Box::new(BufReader::with_capacity(BUFFER_BYTES, input))
}

/// Reads a whole file as text, with an LF after every line.
#[expect(clippy::disallowed_types, reason = "the command line reads its input; no core runs")]
pub fn read_text(path: &Path) -> anyhow::Result<String> {
    let name = path.display().to_string();
    let file = std::fs::File::open(path).with_context(|| format!("cannot read {name}"))?;
    let mut lines = Lines::new(file, &name)?;
    let mut text = String::new();
    while let Some(line) = lines.read()? {
        let line = str::from_utf8(&line).ok().with_context(|| {
            format!(
                "{}: the text is not UTF-8; save the file as UTF-8",
                lines.location(lines.number)
            )
        })?;
        text.extend([line, "\n"]);
    }
    Ok(text)
}

/// The lines of a file or a pipe.
pub struct Lines {
    input: Box<dyn BufRead>,
    name: String,
    /// The number of the line that was read last. The first line is 1.
    pub number: u64,
    /// Whether the input so far had only LF, and no byte order mark of UTF-8.
    pub is_plain: bool,
    /// Whether the input begins with the byte order mark of UTF-8.
    pub begins_with_mark: bool,
    /// The end of the line before the last one.
    previous_end: &'static [u8],
    /// Bytes in the buffer after the last line end.
    buffered: usize,
    /// The CR or LF that has ended the last line, until the next byte is seen.
    last_end: Option<u8>,
    ended: bool,
    /// The number of the line that the end of the input has ended.
    unended: Option<u64>,
}

impl Lines {
    /// Begins to read `input`. Errors refer to the input as `name`.
    pub fn new(input: impl Read + 'static, name: &str) -> anyhow::Result<Self> {
        let mut input = decoded(input);
        let ended = input.fill_buf().with_context(|| format!("cannot read {name}"))?.is_empty();
        let name = name.to_owned();
        Ok(Self {
            input,
            name,
            number: 0,
            is_plain: true,
            begins_with_mark: false,
            previous_end: b"",
            buffered: 0,
            last_end: None,
            ended,
            unended: None,
        })
    }

    /// Returns the next line without its end, also if it is blank.
    pub fn read(&mut self) -> anyhow::Result<Option<Vec<u8>>> {
        let line = self.read_with_marks()?;
        let line = line.map(|line| self.without_marks(line));
        Ok(line.filter(|line| !self.is_padding(line)))
    }

    /// Drops the byte order marks that begin the last line. Files that were joined with `cat` have
    /// them in the middle too.
    pub fn without_marks(&mut self, mut line: Vec<u8>) -> Vec<u8> {
        let marks = line.chunks(BYTE_ORDER_MARK.len()).take_while(|it| *it == BYTE_ORDER_MARK);
        let length = marks.count() * BYTE_ORDER_MARK.len();
        line.drain(..length);
        self.is_plain &= length == 0;
        line
    }

    /// Returns the next line of a quoted cell as it is. Appends the line end before it to `cell`.
    pub fn read_within(&mut self, cell: &mut Vec<u8>) -> anyhow::Result<Option<Vec<u8>>> {
        let line = self.read_to_line_end().with_context(|| self.location(self.number + 1))?;
        cell.extend_from_slice(self.previous_end);
        if self.ended && line.is_empty() {
            return Ok(None);
        }
        self.number += 1;
        self.unended = self.ended.then_some(self.number);
        Ok(Some(line))
    }

    /// Like [`Self::read`], but drops only the byte order mark that begins the file.
    pub fn read_with_marks(&mut self) -> anyhow::Result<Option<Vec<u8>>> {
        let mut line = self.read_to_line_end().with_context(|| self.location(self.number + 1))?;
        if self.number == 0 && line.starts_with(BYTE_ORDER_MARK) {
            line.drain(..BYTE_ORDER_MARK.len());
            self.is_plain = false;
            self.begins_with_mark = true;
        }
        if self.is_padding(&line) {
            return Ok(None);
        }
        self.number += 1;
        self.unended = self.ended.then_some(self.number);
        Ok(Some(line))
    }

    /// Whether the line that was read last has no line end, as in a file that is cut.
    pub fn lacks_end(&self) -> bool {
        self.unended.is_some()
    }

    /// The line end before the last line, or before the end of the input if that was read.
    pub fn previous_end(&self) -> &'static [u8] {
        self.previous_end
    }

    /// Whether a further line with text can be read without waiting for the input.
    pub fn has_line(&mut self) -> bool {
        let has_end = |rest: &[u8]| rest.trim_ascii_start().iter().any(|it| b"\n\r".contains(it));
        !self.ended && self.buffered > 0 && self.input.fill_buf().is_ok_and(has_end)
    }

    /// Names a line for a message: `line 7 of pairs.tsv`.
    pub fn location(&self, number: u64) -> String {
        format!("line {number} of {}", self.name)
    }

    /// Whether nothing follows the last line. The `copy` command of Windows appends a Ctrl-Z.
    fn is_padding(&self, line: &[u8]) -> bool {
        self.ended && matches!(line, [] | [0x1a])
    }

    fn read_to_line_end(&mut self) -> anyhow::Result<Vec<u8>> {
        self.previous_end = match self.last_end {
            _ if self.number == 0 || self.ended => b"",
            Some(b'\r') => b"\r",
            _ => b"\n",
        };
        let mut line = Vec::new();
        while !self.ended {
            let buffer = self.input.fill_buf()?;
            self.ended = buffer.is_empty();
            if self.last_end.take() == Some(b'\r') && buffer.starts_with(b"\n") {
                self.previous_end = b"\r\n";
                self.input.consume(1);
                continue;
            }
            let end = memchr3(b'\n', b'\r', 0, buffer);
            let length = end.unwrap_or(buffer.len());
            ensure!(
                line.len() + length <= LINE_BYTES_MAX,
                "the line is longer than {LINE_BYTES_MAX} bytes"
            );
            ensure!(buffer.get(length) != Some(&0), ZERO_BYTE);
            line.extend_from_slice(&buffer[..length]);
            if let Some(end) = end {
                self.last_end = Some(buffer[end]);
                self.is_plain &= buffer[end] == b'\n';
                self.buffered = buffer.len() - end - 1;
                self.input.consume(end + 1);
                break;
            }
            self.input.consume(length);
        }
        Ok(line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Cursor;

    /// Gives one byte at a time, so that every CRLF and every character is cut in two.
    struct Trickle(Cursor<Vec<u8>>);

    impl Read for Trickle {
        fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
            self.0.by_ref().take(1).read(buffer)
        }
    }

    fn read(bytes: &[u8]) -> Result<Vec<Vec<u8>>, String> {
        Lines::new(Trickle(Cursor::new(bytes.to_vec())), "f")
            .and_then(|mut lines| std::iter::from_fn(|| lines.read().transpose()).collect())
            .map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn encodings_and_line_ends_do_not_change_the_lines() {
        let lines = ["a\t1", "", "Köln\t上海 🦀"].repeat(300);
        let expected: Vec<_> = lines.iter().map(|line| line.as_bytes()).collect();
        for end in ["\n", "\r\n", "\r"] {
            for (mark, last) in [("", ""), ("", end), ("\u{feff}", ""), ("\u{feff}", end)] {
                let text = [mark, &lines.join(end), last].concat();
                let marked = format!("\u{feff}{text}");
                for bytes in [
                    text.as_bytes().to_vec(),
                    marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                    marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
                ] {
                    assert_eq!(read(&bytes).unwrap(), expected, "{:?}", &bytes[..16]);
                }
            }
        }
    }

    #[test]
    fn bytes_that_are_no_text_stay_as_they_are() {
        for line in [&b"K\xf6ln\t\xff"[..], b"\xff\t\xfe\x01"] {
            assert_eq!(read(&[line, b"\n"].concat()).unwrap(), [line]);
            assert_eq!(read(&[BYTE_ORDER_MARK, line].concat()).unwrap(), [line]);
        }
    }

    #[test]
    fn a_zero_byte_is_refused_with_its_line() {
        let text = "a\t1\nb\t2\n";
        let marked = || "\u{feff}".chars().chain(text.chars()).map(u32::from);
        for (bytes, line) in [
            (b"a\t1\r\nb\t\0\n".to_vec(), 2),
            (text.encode_utf16().flat_map(u16::to_le_bytes).collect(), 1),
            (text.encode_utf16().flat_map(u16::to_be_bytes).collect(), 1),
            (marked().flat_map(u32::to_le_bytes).collect(), 1),
            (marked().flat_map(u32::to_be_bytes).collect(), 1),
        ] {
            assert_eq!(read(&bytes), Err(format!("line {line} of f: {ZERO_BYTE}")));
        }
    }
}
