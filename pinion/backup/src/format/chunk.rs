//! Chunks: the pairs of a small range of keys, in ascending order. A chunk is the unit of
//! compression, of checksums, and of what an incremental backup shares with its base.
//!
//! | size | name | meaning |
//! | --- | --- | --- |
//! | 4 | key length | the highest bit is set if the pair expires |
//! | 4 | value length | |
//! | 8, if it expires | expiry | milliseconds since the Unix epoch |
//! | … | key, value | |
//!
//! A chunk is stored as it is, or as one LZ4 block that is shorter.

use super::index::Chunk;
use super::{Fields, FormatError, length};
use bytes::Bytes;
use pinion_types::ClusterTime;

const EXPIRES: u32 = 1 << 31;
/// The mean size of a chunk. Smaller: larger indexes and worse compression. Larger: an incremental
/// backup stores more for each changed key.
const MEAN_BYTES: u64 = 32 << 10;
/// A chunk of this size takes no further pair.
const FULL_BYTES: usize = 256 << 10;

/// A key with its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pair<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) value: &'a [u8],
    /// Milliseconds since the Unix epoch.
    pub(crate) expiry_ms: Option<u64>,
}

impl Pair<'_> {
    /// Bytes of the key and the value.
    pub(crate) fn size_bytes(&self) -> usize {
        self.key.len() + self.value.len()
    }

    pub(crate) fn is_expired(&self, now: ClusterTime) -> bool {
        self.expiry_ms.is_some_and(|expiry_ms| expiry_ms <= now.ms())
    }

    /// Whether the pair begins a new chunk after one of this size. That depends on the pair alone
    /// unless the chunk is full, so a change of other keys moves no border.
    pub(crate) fn begins_chunk(&self, after_bytes: usize) -> bool {
        // A crc of similar keys is too regular without the multiplication.
        let random = u64::from(crc32fast::hash(self.key)).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
        after_bytes >= FULL_BYTES || random % MEAN_BYTES < 8 + self.size_bytes() as u64
    }

    pub(crate) fn append_to(&self, chunk: &mut Vec<u8>) {
        let flag = if self.expiry_ms.is_some() { EXPIRES } else { 0 };
        chunk.extend_from_slice(&(length(self.key.len()) | flag).to_le_bytes());
        chunk.extend_from_slice(&length(self.value.len()).to_le_bytes());
        if let Some(expiry_ms) = self.expiry_ms {
            chunk.extend_from_slice(&expiry_ms.to_le_bytes());
        }
        chunk.extend_from_slice(self.key);
        chunk.extend_from_slice(self.value);
    }
}

/// Appends the pairs of a chunk's plain bytes. Their keys must ascend from `first_key`.
pub(crate) fn decode<'a>(
    plain: &'a [u8],
    first_key: &[u8],
    pairs: &mut Vec<Pair<'a>>,
) -> Result<(), FormatError> {
    let (mut fields, mut last) = (Fields(plain), None);
    while !fields.0.is_empty() {
        let (key_len, value_len) = (fields.u32()?, fields.u32()?);
        let expiry_ms = if key_len & EXPIRES == 0 { None } else { Some(fields.u64()?) };
        let (key, value) = (fields.bytes(key_len & !EXPIRES)?, fields.bytes(value_len)?);
        if !last.replace(key).map_or(key == first_key, |last| last < key) {
            return Err(FormatError::invalid("the keys of a chunk are out of order"));
        }
        pairs.push(Pair { key, value, expiry_ms });
    }
    Ok(())
}

/// The stored form of a chunk. `buffer` keeps its memory between calls.
pub(crate) fn pack<'a>(plain: &'a [u8], buffer: &'a mut Vec<u8>) -> &'a [u8] {
    let needed = lz4_flex::block::get_maximum_output_size(plain.len());
    buffer.resize(buffer.len().max(needed), 0);
    let len = lz4_flex::block::compress_into(plain, buffer).ok().filter(|len| *len < plain.len());
    len.and_then(|len| buffer.get(..len)).unwrap_or(plain)
}

/// Checks the stored form of a chunk, and returns its plain bytes.
pub(crate) fn unpack(stored: Bytes, chunk: &Chunk) -> Result<Bytes, FormatError> {
    if crc32fast::hash(&stored) != chunk.crc {
        return Err(FormatError::Chunk(chunk.offset));
    }
    if chunk.stored_len == chunk.plain_len {
        return Ok(stored);
    }
    let mut plain = vec![0; chunk.plain_len as usize];
    match lz4_flex::block::decompress_into(&stored, &mut plain) {
        Ok(len) if len == plain.len() => Ok(plain.into()),
        _ => Err(FormatError::Chunk(chunk.offset)),
    }
}
