//! Decompresses the files of imports and traces. The first bytes of a file tell its format.
//!
//! A file may have several gzip members or zstd frames, and zeros after each. Their checksums
//! follow the data, so a reader may get wrong bytes before it gets the error. Archives and other
//! compressors are refused by name.

use flate2::bufread::GzDecoder;
use std::io::{self, BufRead, BufReader, Cursor, ErrorKind, Read};

/// The extensions that compressors append to a file's name.
pub(crate) const EXTENSIONS: [&str; 7] = ["gz", "gzip", "zst", "zstd", "bz2", "lz4", "xz"];
/// Bytes from which the format is detected. The signature of tar is the last to end.
const HEAD_BYTES: u64 = 265;
const TAR_SIGNATURE_OFFSET: usize = 257;
/// The largest window that `zstd --long` can choose: 2 GiB. A frame takes only the window that it
/// declares.
const WINDOW_LOG_MAX: u32 = 31;

/// The content of a file or a pipe.
pub(crate) struct Decompressed {
    input: Box<dyn Read>,
    is_compressed: bool,
}

impl Decompressed {
    pub(crate) fn new(input: Box<dyn Read>) -> io::Result<Self> {
        let (mut head, mut input) = peek(input)?;
        // pzstd begins with a skippable frame.
        let is_compressed = matches!(
            head[..],
            [0x1f, 0x8b, 8, ..]
                | [0x28, 0xb5, 0x2f, 0xfd, ..]
                | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..]
        );
        if is_compressed {
            let first = Member::open(Box::new(BufReader::with_capacity(64 << 10, input)))?;
            (head, input) = peek(Box::new(Members { current: first }))?;
        }
        match refusal(&head) {
            Some(refusal) => Err(io::Error::other(refusal)),
            None => Ok(Self { input, is_compressed }),
        }
    }

    pub(crate) fn is_compressed(&self) -> bool {
        self.is_compressed
    }

    /// Reads to the end, and returns the error if the data is damaged. Cut data does not count.
    pub(crate) fn damage(mut self) -> Option<io::Error> {
        let mut buffer = vec![0; 64 << 10];
        while self.is_compressed() {
            match self.read(&mut buffer) {
                Ok(0) => break,
                Ok(_) => {}
                Err(error) => return (error.kind() == ErrorKind::InvalidData).then_some(error),
            }
        }
        None
    }
}

impl Read for Decompressed {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.input.read(buffer)
    }
}

/// Returns the first bytes of the input, and the whole input.
fn peek(mut input: Box<dyn Read>) -> io::Result<(Vec<u8>, Box<dyn Read>)> {
    let mut head = Vec::new();
    let length = input.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
    // A terminal reports the end of its input only once.
    let rest = input.take(if (length as u64) < HEAD_BYTES { 0 } else { u64::MAX });
    Ok((head.clone(), Box::new(Cursor::new(head).chain(rest))))
}

/// The error message for content that begins with the signature of an archive or a compressor.
fn refusal(head: &[u8]) -> Option<String> {
    let tar = head.get(TAR_SIGNATURE_OFFSET..).unwrap_or_default();
    if tar.starts_with(b"ustar\0") || tar.starts_with(b"ustar  \0") {
        return Some("it is a tar archive; unpack it first".to_owned());
    }
    let compressed =
        |name| format!("it is compressed with {name}; unpack it first, or use gzip or zstd");
    Some(match head {
        [0x1f, 0x8b, 8, ..] | [0x28, 0xb5, 0x2f, 0xfd, ..] => {
            "it is compressed twice; unpack it first".to_owned()
        }
        [b'B', b'Z', b'h', _, b'1', b'A', b'Y', b'&', b'S', b'Y', ..] => compressed("bzip2"),
        [0x04, 0x22, 0x4d, 0x18, ..] => compressed("lz4"),
        [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => compressed("xz"),
        [0x1f, 0x9d, 0x89..=0x90, ..] => compressed("`compress`"),
        [b'P', b'K', 3, 4, ..] | [b'P', b'K', 5, 6, ..] | [0xd0, 0xcf, 0x11, 0xe0, ..] => {
            "it is a workbook or an archive; save it as text, or unpack it first".to_owned()
        }
        [b'7', b'z', 0xbc, 0xaf, 0x27, 0x1c, ..]
        | [b'R', b'a', b'r', b'!', 0x1a, 7, ..]
        | [b'!', b'<', b'a', b'r', b'c', b'h', b'>', b'\n', ..] => {
            "it is an archive; unpack it first".to_owned()
        }
        _ => return None,
    })
}

/// The content of all members. The libraries' own readers of several members refuse padding.
struct Members {
    /// `None` at the end of the input.
    current: Option<Member>,
}

impl Members {
    fn read_current(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = match &mut self.current {
            Some(Member::Gzip(decoder)) => decoder.read(buffer)?,
            Some(Member::Zstd(decoder)) => decoder.read(buffer)?,
            None => 0,
        };
        if count == 0 {
            self.current = match self.current.take() {
                Some(Member::Gzip(decoder)) => Member::open(decoder.into_inner())?,
                Some(Member::Zstd(decoder)) => Member::open(decoder.finish())?,
                None => None,
            };
        }
        Ok(count)
    }
}

impl Read for Members {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = self.current.as_ref().filter(|_| !buffer.is_empty()) {
            let format = if matches!(member, Member::Gzip(_)) { "gzip" } else { "zstd" };
            match self.read_current(buffer) {
                Ok(0) => {}
                // An error of the disk or the pipe says nothing about the data.
                Err(error) if error.raw_os_error().is_none() => {
                    let is_cut = error.kind() == ErrorKind::UnexpectedEof;
                    let kind = if is_cut { error.kind() } else { ErrorKind::InvalidData };
                    let message = format!("the {format} data is cut or damaged: {error}");
                    return Err(io::Error::new(kind, message));
                }
                done => return done,
            }
        }
        Ok(0)
    }
}

/// A member of gzip, or a frame of zstd.
enum Member {
    Gzip(Box<GzDecoder<Box<dyn BufRead>>>),
    Zstd(zstd::Decoder<'static, Box<dyn BufRead>>),
}

impl Member {
    /// Skips zeros, and begins the next member. Its decoder checks the rest of the signature.
    fn open(mut input: Box<dyn BufRead>) -> io::Result<Option<Self>> {
        loop {
            let buffer = match input.fill_buf() {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                buffer => buffer?,
            };
            match buffer {
                [] => return Ok(None),
                [0, ..] => {
                    let zeros = buffer.iter().take_while(|byte| **byte == 0).count();
                    input.consume(zeros);
                }
                [0x1f, ..] => return Ok(Some(Self::Gzip(Box::new(GzDecoder::new(input))))),
                [0x28 | 0x50..=0x5f, ..] => {
                    let mut decoder = zstd::Decoder::with_buffer(input)?.single_frame();
                    decoder.window_log_max(WINDOW_LOG_MAX)?;
                    return Ok(Some(Self::Zstd(decoder)));
                }
                _ => return Err(io::Error::other("other data follows its end")),
            }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
