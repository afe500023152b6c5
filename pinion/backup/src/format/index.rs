//! An index lists consecutive chunks of one keyspace. Its body has this for each chunk:
//!
//! | size | name | meaning |
//! | --- | --- | --- |
//! | 24 | backup | the name of the backup whose folder has the data file |
//! | 8 | file | the number of the data file |
//! | 4 | offset | where the chunk begins in that file |
//! | 4 | stored length | |
//! | 4 | plain length | equal to the stored length if the chunk is not compressed |
//! | 4 | crc | of the stored bytes |
//! | 32 | hash | BLAKE3 of the plain bytes |
//! | 4, … | first key | its length, then the key |

use super::names::DataFile;
use super::{BackupId, Fields, FormatError, HEADER_BYTES, Kind, length};
use std::ops::Range;

/// Plain bytes of a chunk at most: no store accepts a value of half this size.
const PLAIN_BYTES_MAX: u32 = 256 << 20;
/// LZ4 makes nothing shorter by more than this factor.
const RATIO_MAX: u64 = 256;

/// Where a chunk is, and what it must contain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Chunk {
    pub(crate) file: DataFile,
    pub(crate) offset: u32,
    pub(crate) stored_len: u32,
    pub(crate) plain_len: u32,
    pub(crate) crc: u32,
    pub(crate) hash: [u8; 32],
    pub(crate) first_key: Vec<u8>,
}

impl Chunk {
    /// Its offset in the data file.
    pub(crate) fn span(&self) -> Range<u64> {
        u64::from(self.offset)..u64::from(self.offset) + u64::from(self.stored_len)
    }

    pub(crate) fn append_to(&self, body: &mut Vec<u8>) {
        body.extend_from_slice(self.file.backup.as_bytes());
        body.extend_from_slice(&self.file.number.to_le_bytes());
        for field in [self.offset, self.stored_len, self.plain_len, self.crc] {
            body.extend_from_slice(&field.to_le_bytes());
        }
        body.extend_from_slice(&self.hash);
        body.extend_from_slice(&length(self.first_key.len()).to_le_bytes());
        body.extend_from_slice(&self.first_key);
    }

    fn read(fields: &mut Fields<'_>) -> Result<Self, FormatError> {
        let backup = BackupId::from_bytes(&fields.array::<24>()?)?;
        let chunk = Self {
            file: DataFile { backup, number: fields.u64()? },
            offset: fields.u32()?,
            stored_len: fields.u32()?,
            plain_len: fields.u32()?,
            crc: fields.u32()?,
            hash: fields.array()?,
            first_key: fields.u32().and_then(|len| fields.bytes(len))?.to_vec(),
        };
        let is_possible = u64::from(chunk.offset) >= HEADER_BYTES
            && (1..=chunk.plain_len).contains(&chunk.stored_len)
            && chunk.plain_len <= PLAIN_BYTES_MAX
            && u64::from(chunk.plain_len) <= u64::from(chunk.stored_len) * RATIO_MAX;
        is_possible.then_some(chunk).ok_or_else(|| FormatError::invalid("a chunk's size is wrong"))
    }
}

/// The chunks of an index file, whose first keys ascend.
pub(crate) fn decode(file: &[u8]) -> Result<Vec<Chunk>, FormatError> {
    let (mut fields, mut chunks) = (Fields(Kind::Index.open(file)?), Vec::<Chunk>::new());
    while !fields.0.is_empty() {
        chunks.push(Chunk::read(&mut fields)?);
    }
    match chunks.is_sorted_by(|a, b| a.first_key < b.first_key) {
        true => Ok(chunks),
        false => Err(FormatError::invalid("the chunks are out of order")),
    }
}
