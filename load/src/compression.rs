//! Decompresses the files of imports and traces. The first bytes of a file tell its format.
//!
//! A gzip file may have several members, and a zstd file several frames. Their checksums follow
//! the data, so a reader may get wrong bytes before it gets the error.

use std::io::{self, Cursor, ErrorKind, Read};

/// The extensions that compressors append to a file's name.
pub(crate) const EXTENSIONS: [&str; 7] = ["gz", "gzip", "zst", "zstd", "bz2", "lz4", "xz"];
/// Bytes from which the format is detected. The signature of bzip2 is the longest.
const HEAD_BYTES: u64 = 10;
/// The largest window that `zstd --long` can choose: 2 GiB. A frame takes only the window that it
/// declares.
const WINDOW_LOG_MAX: u32 = 31;

/// The content of a file or a pipe.
pub(crate) struct Decompressed {
    input: Box<dyn Read>,
    /// `None` if the input is not compressed.
    format: Option<&'static str>,
}

impl Decompressed {
    pub(crate) fn new(mut input: Box<dyn Read>) -> io::Result<Self> {
        let mut head = Vec::new();
        let length = input.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
        // A terminal reports the end of its input only once.
        let rest = input.take(if (length as u64) < HEAD_BYTES { 0 } else { u64::MAX });
        let input: Box<dyn Read> = Box::new(Cursor::new(head.clone()).chain(rest));
        let unknown = match head[..] {
            [0x1f, 0x8b, 8, ..] => {
                let decoder = flate2::read::MultiGzDecoder::new(input);
                return Ok(Self { input: Box::new(decoder), format: Some("gzip") });
            }
            // pzstd begins with a skippable frame.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
                let mut decoder = zstd::Decoder::new(input)?;
                decoder.window_log_max(WINDOW_LOG_MAX)?;
                return Ok(Self { input: Box::new(decoder), format: Some("zstd") });
            }
            [b'B', b'Z', b'h', _, b'1', b'A', b'Y', b'&', b'S', b'Y'] => "bzip2",
            [0x04, 0x22, 0x4d, 0x18, ..] => "lz4",
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => "xz",
            _ => return Ok(Self { input, format: None }),
        };
        Err(io::Error::other(format!(
            "it is compressed with {unknown}; unpack it first, or use gzip or zstd"
        )))
    }

    pub(crate) fn is_compressed(&self) -> bool {
        self.format.is_some()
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
        self.input.read(buffer).map_err(|error| match self.format {
            // An error of the disk or the pipe says nothing about the data.
            Some(format) if error.raw_os_error().is_none() => {
                let is_cut = error.kind() == ErrorKind::UnexpectedEof;
                let kind = if is_cut { error.kind() } else { ErrorKind::InvalidData };
                io::Error::new(kind, format!("the {format} data is cut or damaged: {error}"))
            }
            _ => error,
        })
    }
}

#[cfg(test)]
pub(crate) mod tests;
