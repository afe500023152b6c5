//! Compresses an export if its file's name says so.

use anyhow::ensure;
use flate2::write::GzEncoder;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// The extensions of compressed files and archives that an export does not write.
const UNWRITTEN: &str = "7z br bz bz2 bzip2 lz lz4 lzma lzo rar snappy sz tar tbz tbz2 tgz txz \
    tzst xz z zip zz";

/// A compression that an export writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Compression {
    Gzip,
    Zstd,
}

impl Compression {
    /// Returns the compression that a file's name asks for, and the name without its extension.
    pub(super) fn of_name(file: &Path) -> anyhow::Result<(Option<Self>, PathBuf)> {
        let compression = Self::of_extension(&extension(file));
        let name = if compression.is_some() { file.with_extension("") } else { file.to_owned() };
        let inner = extension(&name);
        ensure!(
            Self::of_extension(&inner).is_none() && !UNWRITTEN.split(' ').any(|it| it == inner),
            "an export cannot be written as .{inner}; use a name such as keys.csv.gz or \
             keys.jsonl.zst, or pipe `-` to another program"
        );
        Ok((compression, name))
    }

    fn of_extension(extension: &str) -> Option<Self> {
        match extension {
            "gz" | "gzip" => Some(Self::Gzip),
            "zst" | "zstd" => Some(Self::Zstd),
            _ => None,
        }
    }
}

/// A file with its compression. Only [`Self::finish`] ends the compressed data.
pub(super) struct Compressor<W: Write>(Stream<W>);

enum Stream<W: Write> {
    Plain(W),
    Gzip(GzEncoder<Closable<W>>),
    Zstd(zstd::Encoder<'static, W>),
}

impl<W: Write> Compressor<W> {
    pub(super) fn new(file: W, compression: Option<Compression>) -> io::Result<Self> {
        Ok(Self(match compression {
            None => Stream::Plain(file),
            Some(Compression::Gzip) => {
                Stream::Gzip(GzEncoder::new(Closable(Some(file)), flate2::Compression::default()))
            }
            Some(Compression::Zstd) => {
                let mut encoder = zstd::Encoder::new(file, zstd::DEFAULT_COMPRESSION_LEVEL)?;
                encoder.include_checksum(true)?;
                Stream::Zstd(encoder)
            }
        }))
    }

    pub(super) fn writer(&mut self) -> &mut dyn Write {
        match &mut self.0 {
            Stream::Plain(file) => file,
            Stream::Gzip(encoder) => encoder,
            Stream::Zstd(encoder) => encoder,
        }
    }

    /// Writes the buffered data and the checksum.
    pub(super) fn finish(&mut self) -> io::Result<()> {
        match &mut self.0 {
            Stream::Plain(_) => Ok(()),
            Stream::Gzip(encoder) => encoder.try_finish(),
            Stream::Zstd(encoder) => encoder.do_finish(),
        }
    }
}

impl<W: Write> Drop for Compressor<W> {
    fn drop(&mut self) {
        // The library's encoder would write the checksum when it is dropped.
        if let Stream::Gzip(encoder) = &mut self.0 {
            encoder.get_mut().0 = None;
        }
    }
}

/// A file that can be closed while an encoder still has it.
struct Closable<W>(Option<W>);

impl<W: Write> Write for Closable<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.as_mut().ok_or(io::ErrorKind::BrokenPipe)?.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.as_mut().map_or(Ok(()), Write::flush)
    }
}

fn extension(file: &Path) -> String {
    file.extension().unwrap_or_default().to_string_lossy().to_ascii_lowercase()
}
