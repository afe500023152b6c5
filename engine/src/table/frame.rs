//! Frames: how any part of a table stands in its file.
//!
//! ```text
//! offset   bytes   what
//! 0        n       the part, as the next byte says
//! n        1       compression: 0 none, 1 LZ4, 2 zstd
//! n + 1    4       CRC-32 of the n + 1 bytes before, begun with the file's salt and the
//!                  frame's offset
//! ```
//! The CRC's initial value depends on salt and offset, so that a frame of another file or from
//! another offset never passes.
#![deny(clippy::indexing_slicing, clippy::expect_used)]

use super::codec::{Codec, Stored};
use crate::error::{Error, Result};
use std::borrow::Cow;
use std::path::Path;

/// Bytes behind the part.
pub(super) const TRAILER_LEN: usize = 5;
/// No part is longer than this, compressed or not.
pub(super) const FRAME_LEN_MAX: usize = super::VALUE_LEN_MAX + (1 << 20);

/// How a table's data blocks are compressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compression {
    /// Not at all: no time spent, and blocks keep to the pages of the file.
    #[default]
    None,
    /// LZ4 blocks: about half the bytes of text, for some microseconds a block.
    Lz4,
}

/// What the checksums of a file's frames begin with.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Salt(pub(super) u32);

impl Salt {
    /// Begins the checksum of the frame at `offset`.
    fn hasher(self, offset: u64) -> crc32fast::Hasher {
        let mixed = offset.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        crc32fast::Hasher::new_with_initial(self.0 ^ u32::try_from(mixed).unwrap_or(0))
    }
}

/// Finds the end of a frame by its checksum.
pub(super) struct EndSearch {
    hasher: crc32fast::Hasher,
    position: u64,
}

impl EndSearch {
    /// The search for the end of the frame at `offset`.
    pub(super) fn new(salt: Salt, offset: u64) -> Self {
        Self { hasher: salt.hasher(offset), position: offset }
    }

    /// Where the next bytes begin.
    pub(super) fn position(&self) -> u64 {
        self.position
    }

    /// Returns the frame's end if its whole trailer is in these bytes.
    pub(super) fn feed(&mut self, bytes: &[u8]) -> Option<u64> {
        for &[codec, a, b, c, d] in bytes.array_windows() {
            self.hasher.update(&[codec]);
            self.position += 1;
            if codec <= Codec::Zstd as u8
                && self.hasher.clone().finalize() == u32::from_le_bytes([a, b, c, d])
            {
                return Some(self.position + 4);
            }
        }
        None
    }
}

/// The bytes that follow a part in its frame at `offset`.
pub(super) fn trailer(part: Stored<'_>, salt: Salt, offset: u64) -> [u8; TRAILER_LEN] {
    let (mut hasher, codec) = (salt.hasher(offset), part.codec as u8);
    hasher.update(part.bytes);
    hasher.update(&[codec]);
    let [a, b, c, d] = hasher.finalize().to_le_bytes();
    [codec, a, b, c, d]
}

/// The part in a frame that was read from `offset` of `file`.
///
/// # Errors
/// When it is not what was written there.
pub(super) fn unseal<'a>(
    frame: &'a [u8],
    salt: Salt,
    offset: u64,
    file: &Path,
) -> Result<Cow<'a, [u8]>> {
    check(frame, salt, offset, file)?.open().map_err(|what| Error::corrupt(file, offset, what))
}

/// The same without decompression.
pub(super) fn check<'a>(
    frame: &'a [u8],
    salt: Salt,
    offset: u64,
    file: &Path,
) -> Result<Stored<'a>> {
    let corrupt = |what| Error::corrupt(file, offset, what);
    let (covered, expected) = frame
        .split_last_chunk::<4>()
        .ok_or_else(|| corrupt("a block is shorter than its trailer"))?;
    let mut hasher = salt.hasher(offset);
    hasher.update(covered);
    let (expected, got) = (u32::from_le_bytes(*expected), hasher.finalize());
    if got != expected {
        return Err(Error::ChecksumMismatch { file: file.to_owned(), offset, expected, got });
    }
    stored(frame)
        .ok_or_else(|| corrupt("a block has a compression that this version does not know"))
}

/// The length that a frame claims for its part. Nothing is checked.
pub(super) fn claimed_len(frame: &[u8]) -> usize {
    stored(frame).map_or(frame.len(), Stored::claimed_len)
}

fn stored(frame: &[u8]) -> Option<Stored<'_>> {
    let (bytes, [number, ..]) = frame.split_last_chunk::<TRAILER_LEN>()?;
    let codec =
        [Codec::None, Codec::Lz4, Codec::Zstd].into_iter().find(|it| *it as u8 == *number)?;
    Some(Stored { codec, bytes })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::codec::Compressor;

    fn sealed(part: &[u8], compression: Compression) -> Vec<u8> {
        let mut compressor = Compressor::new(compression, None);
        let stored = compressor.compress(part);
        [stored.bytes, &trailer(stored, Salt(7), 4096)].concat()
    }

    #[test]
    fn parts_come_back_compressed_or_not() {
        let text = b"the same words, ".repeat(100);
        for compression in [Compression::None, Compression::Lz4] {
            let frame = sealed(&text, compression);
            assert_eq!(unseal(&frame, Salt(7), 4096, Path::new("t")).unwrap(), text);
        }
        assert!(sealed(&text, Compression::Lz4).len() < 200);
        assert_eq!(sealed(b"incompressible", Compression::Lz4).len(), 14 + TRAILER_LEN);
    }

    #[test]
    fn a_frame_of_another_offset_or_file_does_not_pass() {
        let frame = sealed(b"part", Compression::None);
        for (salt, offset) in [(Salt(8), 4096), (Salt(7), 8192)] {
            let error = unseal(&frame, salt, offset, Path::new("t")).unwrap_err();
            assert!(matches!(error, Error::ChecksumMismatch { .. }), "{error}");
        }
    }
}
