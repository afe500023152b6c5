//! Header, properties and footer: how a file says that it is a table, of which version, and where
//! its parts are.
//!
//! Header, the file's first bytes:
//! ```text
//! offset   bytes   what
//! 0        8       magic "PINTABLE"
//! 8        4       version
//! 12       4       salt, the same as in the footer
//! ```
//! Footer, the file's last bytes:
//! ```text
//! offset   bytes   what
//! 0        8       magic "PINTABLE"
//! 8        4       version
//! 12       4       salt: a random number that begins this file's checksums
//! 16       8       length of the whole file
//! 24       8       where the frame of the properties begins
//! 32       4       length of that frame
//! 36       8       the watermark from which on the table is mostly garbage; 0 for never
//! 44       4       CRC-32 of the 44 bytes before
//! ```
//! In version 1 the bytes at 36 are 0. Only a table with zstd or framed values has version 3.
//! Every version keeps the footer's length, magic, version and checksum, so that a damaged version
//! cannot pass for a later one.
//!
//! The properties are an archive of rkyv, validated before it is read.
#![deny(clippy::indexing_slicing, clippy::expect_used)]

use super::TableMeta;
use super::frame::Salt;
use crate::error::{Error, Result};
use std::path::Path;

/// What a table begins and ends with.
const MAGIC: [u8; 8] = *b"PINTABLE";
/// The newest version. All versions from 1 on are read.
pub(super) const VERSION: u32 = 3;
/// The version of a table that has neither zstd nor framed values.
pub(super) const PLAIN_VERSION: u32 = 2;
/// Bytes before the first block.
pub(super) const HEADER_LEN: usize = 16;
/// Bytes of the footer.
pub(super) const FOOTER_LEN: usize = 48;

/// Where a frame is.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub(super) struct Section {
    /// Where it begins in the file.
    pub(super) offset: u64,
    /// Its length with trailer; 0 when there is none.
    pub(super) len: u32,
}

impl Section {
    /// The bytes from `start` up to `end`.
    pub(super) fn between(start: u64, end: u64) -> Self {
        Self { offset: start, len: u32::try_from(end - start).unwrap_or(u32::MAX) }
    }

    /// The offset of the first byte behind it.
    pub(super) fn end(self) -> u64 {
        self.offset.saturating_add(self.len.into())
    }

    /// The least section that contains both.
    pub(super) fn with(self, other: Self) -> Self {
        Self::between(self.offset.min(other.offset), self.end().max(other.end()))
    }

    /// Whether all of `other` lies in it.
    pub(super) fn contains(self, other: Self) -> bool {
        self.offset <= other.offset && other.end() <= self.end()
    }

    /// How many bytes lie between both.
    pub(super) fn gap_to(self, other: Self) -> u64 {
        self.offset.max(other.offset).saturating_sub(self.end().min(other.end()))
    }
}

/// What is known of the file beside its entries.
#[derive(Clone, Debug, PartialEq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub(super) struct Properties {
    /// What the manifest knows, too.
    pub(super) meta: TableMeta,
    /// Where the data blocks end.
    pub(super) data_end: u64,
    /// The index partitions, one after the other; `len` is that of all of them.
    pub(super) partitions: Section,
    /// The top index.
    pub(super) top: Section,
    /// The filter.
    pub(super) filter: Section,
    /// Range tombstones.
    pub(super) tombstones: Section,
}

impl Properties {
    /// The archive's bytes.
    pub(super) fn encode(&self) -> Result<Vec<u8>> {
        let bytes = rkyv::to_bytes::<rkyv::rancor::Error>(self)
            .map_err(|_| Error::Internal { what: "a table's properties could not be archived" })?;
        Ok(bytes.to_vec())
    }

    /// The properties in an archive; `None` when it is not valid.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut aligned = rkyv::util::AlignedVec::<16>::with_capacity(bytes.len());
        aligned.extend_from_slice(bytes);
        rkyv::from_bytes::<Self, rkyv::rancor::Failure>(&aligned).ok()
    }
}

/// The last bytes of a file.
#[derive(Clone, Copy, Debug)]
pub(super) struct Footer {
    /// The file's version.
    pub(super) version: u32,
    /// Begins the file's checksums.
    pub(super) salt: Salt,
    /// Length of the whole file.
    pub(super) file_len: u64,
    /// The frame of the properties.
    pub(super) properties: Section,
    /// The watermark from which on the table is mostly garbage.
    pub(super) garbage_from: Option<u64>,
}

impl Footer {
    /// The footer's bytes.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = header(self.version, self.salt);
        out.extend_from_slice(&self.file_len.to_le_bytes());
        out.extend_from_slice(&self.properties.offset.to_le_bytes());
        out.extend_from_slice(&self.properties.len.to_le_bytes());
        out.extend_from_slice(&self.garbage_from.unwrap_or(0).to_le_bytes());
        out.extend_from_slice(&crc32fast::hash(&out).to_le_bytes());
        out
    }

    /// The footer in the last bytes of a file of `file_len` bytes.
    ///
    /// # Errors
    /// When they are no footer, or one of another version, or not this file's.
    pub(super) fn decode(bytes: &[u8], file_len: u64, file: &Path) -> Result<Self> {
        let offset = file_len.saturating_sub(FOOTER_LEN as u64);
        let corrupt = |what| Error::Corrupt { file: file.to_owned(), offset, what };
        let bytes: &[u8; FOOTER_LEN] =
            bytes.try_into().map_err(|_| corrupt("the file is too short for a table"))?;
        let mut fields = Fields(bytes);
        if fields.take() != MAGIC {
            return Err(corrupt("the file does not end as a table does"));
        }
        let version = u32::from_le_bytes(fields.take());
        let salt = Salt(u32::from_le_bytes(fields.take()));
        let len_written = u64::from_le_bytes(fields.take());
        let properties = Section {
            offset: u64::from_le_bytes(fields.take()),
            len: u32::from_le_bytes(fields.take()),
        };
        let garbage_from = u64::from_le_bytes(fields.take());
        let expected = u32::from_le_bytes(fields.take());
        let got =
            bytes.first_chunk::<{ FOOTER_LEN - 4 }>().map_or(0, |covered| crc32fast::hash(covered));
        if got != expected {
            return Err(Error::ChecksumMismatch { file: file.to_owned(), offset, expected, got });
        }
        if !(1..=VERSION).contains(&version) {
            return Err(Error::UnknownVersion {
                file: file.to_owned(),
                offset,
                got: version,
                known: VERSION,
            });
        }
        if len_written != file_len {
            return Err(corrupt("the file does not have the length that its footer says"));
        }
        let garbage_from = (garbage_from > 0).then_some(garbage_from);
        if version == 1 && garbage_from.is_some() {
            return Err(corrupt("the footer says more than its version knows"));
        }
        Ok(Self { version, salt, file_len, properties, garbage_from })
    }
}

/// The file's first bytes.
pub(super) fn header(version: u32, salt: Salt) -> Vec<u8> {
    let mut out = MAGIC.to_vec();
    out.extend_from_slice(&version.to_le_bytes());
    out.extend_from_slice(&salt.0.to_le_bytes());
    out
}

/// The version and the salt in a file's first bytes, if these are a header.
pub(super) fn decode_header(bytes: &[u8]) -> Option<(u32, Salt)> {
    let mut fields = Fields(bytes.strip_prefix(&MAGIC)?);
    let version = u32::from_le_bytes(fields.take());
    (1..=VERSION).contains(&version).then(|| (version, Salt(u32::from_le_bytes(fields.take()))))
}

/// Fields of fixed width, one after the other; zeros after the last.
struct Fields<'a>(&'a [u8]);

impl Fields<'_> {
    fn take<const N: usize>(&mut self) -> [u8; N] {
        match self.0.split_first_chunk::<N>() {
            Some((field, rest)) => {
                self.0 = rest;
                *field
            }
            None => [0; N],
        }
    }
}
