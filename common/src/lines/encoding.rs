//! Detects UTF-16 and UTF-32, and converts them to UTF-8. Broken text is an error: a replacement
//! character would silently change a key.

use anyhow::bail;
use std::io::{self, BufRead, BufReader, Cursor, Read};

/// Bytes from which the encoding is detected.
const HEAD_BYTES: u64 = 4096;

/// Returns the input as UTF-8 or as its own bytes, and whether it is converted.
pub(super) fn decode(mut input: impl Read + 'static) -> anyhow::Result<(Box<dyn BufRead>, bool)> {
    let mut head = Vec::new();
    let length = input.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
    let encoding = detect(&head)?;
    // A terminal reports the end of its input only once.
    let rest = input.take(if (length as u64) < HEAD_BYTES { 0 } else { u64::MAX });
    let input = BufReader::new(Cursor::new(head).chain(rest));
    Ok(match encoding {
        None => (Box::new(input), false),
        Some(encoding) => (Box::new(BufReader::new(Decoder { input, encoding })), true),
    })
}

#[derive(Clone, Copy)]
struct Encoding {
    unit_bytes: usize,
    big_endian: bool,
}

fn detect(head: &[u8]) -> anyhow::Result<Option<Encoding>> {
    let wide = |unit_bytes, big_endian| Encoding { unit_bytes, big_endian };
    Ok(match head {
        [0xff, 0xfe, 0, 0, ..] => Some(wide(4, false)),
        [0, 0, 0xfe, 0xff, ..] => Some(wide(4, true)),
        [0xff, 0xfe, ..] => Some(wide(2, false)),
        [0xfe, 0xff, ..] => Some(wide(2, true)),
        [0x1f, 0x8b, 8, ..] => bail!("it is compressed with gzip; unpack it first"),
        [b'P', b'K', 3, 4, ..] | [0xd0, 0xcf, 0x11, 0xe0, ..] => {
            bail!("it is a workbook or an archive; save it as text")
        }
        _ => [wide(2, false), wide(2, true)].into_iter().find(|encoding| encoding.fits(head)),
    })
}

impl Encoding {
    fn unit(self, bytes: &[u8]) -> u32 {
        let append = |unit: u32, byte: &u8| unit << 8 | u32::from(*byte);
        match self.big_endian {
            true => bytes.iter().fold(0, append),
            false => bytes.iter().rev().fold(0, append),
        }
    }

    /// Whether text without a byte order mark has this encoding: most of the bytes that look like
    /// tabs and line ends are whole code units, and there are no other control characters.
    fn fits(self, head: &[u8]) -> bool {
        let is_break = |unit: &u32| matches!(unit, 0x09 | 0x0a | 0x0d);
        let units = || head.chunks_exact(self.unit_bytes).map(|bytes| self.unit(bytes));
        let breaks = head.iter().copied().map(u32::from).filter(is_break).count();
        2 * units().filter(is_break).count() > breaks
            && units().all(|unit| unit >= 0x20 || is_break(&unit))
    }
}

/// Gives one character for each read, so that an error is reported in the line that has it.
struct Decoder<R> {
    input: R,
    encoding: Encoding,
}

impl<R: BufRead> Decoder<R> {
    fn unit(&mut self) -> io::Result<u32> {
        let bytes = &mut [0; 4][..self.encoding.unit_bytes];
        match self.input.read_exact(bytes) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(self.broken()),
            read => read.map(|()| self.encoding.unit(bytes)),
        }
    }

    fn broken(&self) -> io::Error {
        let bits = 8 * self.encoding.unit_bytes;
        io::Error::other(format!("the text is UTF-{bits}, and a character is broken or cut off"))
    }
}

impl<R: BufRead> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.input.fill_buf()?.is_empty() {
            return Ok(0);
        }
        let character = match self.unit()? {
            high @ 0xd800..0xdc00 => match self.unit()? {
                low @ 0xdc00..0xe000 => {
                    char::from_u32(0x1_0000 + ((high - 0xd800) << 10) + (low - 0xdc00))
                }
                _ => None,
            },
            unit => char::from_u32(unit),
        };
        // The caller is a `BufReader`, whose buffer has room for any character.
        Ok(character.ok_or_else(|| self.broken())?.encode_utf8(buffer).len())
    }
}
