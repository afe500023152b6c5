//! The files of a backup. Each begins with this header:
//!
//! | offset | size | name | meaning |
//! | --- | --- | --- | --- |
//! | 0 | 8 | magic | `PINIBACK` |
//! | 8 | 4 | version | 1 |
//! | 12 | 4 | kind | a number of [`Kind`] |
//!
//! A data file then has chunks, which their index protects. Every other file has a body, and ends
//! with the crc of all bytes before it.
#![deny(clippy::indexing_slicing, clippy::expect_used)]

pub(crate) mod access;
pub(crate) mod changes;
pub(crate) mod chunk;
pub(crate) mod dates;
pub(crate) mod index;
pub(crate) mod manifest;
pub(crate) mod names;
pub(crate) mod revocations;
#[cfg(test)]
mod tests;

pub use names::BackupId;

use pinion_types::ColumnFamily;
use pinion_types::key::Zone;
use serde::{Deserialize, Serialize};

pub(crate) const MAGIC: &[u8; 8] = b"PINIBACK";
const VERSION: u32 = 1;
pub(crate) const HEADER_BYTES: u64 = 16;

/// What is wrong with a file. The message follows the file's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FormatError {
    /// The file has another magic, or is of another kind than its name says.
    #[error("is not such a file of a Pinion backup")]
    Foreign,
    /// The file has this version, which is unknown.
    #[error("has format {0}, and this release reads format {VERSION}: use a newer release")]
    Version(u32),
    /// The file ends too early.
    #[error("is cut short")]
    CutShort,
    /// The file does not match its checksum.
    #[error("is damaged or cut short: its checksum is wrong")]
    Checksum,
    /// The chunk at this offset does not match its index.
    #[error("is damaged: the chunk at byte {0} does not match its checksum")]
    Chunk(u32),
    /// The checksum is right, but the content is impossible.
    #[error("is invalid: {0}")]
    Invalid(String),
    /// An encrypted file has a malformed header, or does not match its authentication tags.
    #[error("is damaged or cut short: it fails the checks of its encryption")]
    Authentication,
}

impl FormatError {
    pub(crate) fn invalid(why: &str) -> Self {
        Self::Invalid(why.to_owned())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Start = 1,
    Data = 2,
    Index = 3,
    Part = 4,
    Manifest = 5,
    Changes = 6,
    Revocations = 7,
    Access = 8,
    Dates = 9,
}

impl Kind {
    pub(crate) fn header(self) -> Vec<u8> {
        [&MAGIC[..], &VERSION.to_le_bytes(), &(self as u32).to_le_bytes()].concat()
    }

    /// Checks the header, and returns the bytes after it.
    pub(crate) fn after_header(self, file: &[u8]) -> Result<&[u8], FormatError> {
        let mut fields = Fields(file);
        if fields.array()? != *MAGIC {
            return Err(FormatError::Foreign);
        }
        match fields.u32()? {
            VERSION if fields.u32()? == self as u32 => Ok(fields.0),
            VERSION => Err(FormatError::Foreign),
            version => Err(FormatError::Version(version)),
        }
    }

    /// A file with this body.
    pub(crate) fn seal(self, body: &[u8]) -> Vec<u8> {
        let mut file = [&self.header(), body].concat();
        file.extend(crc32fast::hash(&file).to_le_bytes());
        file
    }

    /// The body of a file.
    pub(crate) fn open(self, file: &[u8]) -> Result<&[u8], FormatError> {
        let rest = self.after_header(file)?;
        let (body, crc) = rest.split_last_chunk::<4>().ok_or(FormatError::CutShort)?;
        let covered = file.strip_suffix(crc).unwrap_or_default();
        match crc32fast::hash(covered) == u32::from_le_bytes(*crc) {
            true => Ok(body),
            false => Err(FormatError::Checksum),
        }
    }
}

/// One of the four sets of keys that a cluster has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Keyspace {
    RawDefault,
    RawLock,
    RawWrite,
    Transactional,
}

impl Keyspace {
    pub(crate) const ALL: [Self; 4] =
        [Self::RawDefault, Self::RawLock, Self::RawWrite, Self::Transactional];

    pub(crate) fn raw(family: ColumnFamily) -> Self {
        match family {
            ColumnFamily::Default => Self::RawDefault,
            ColumnFamily::Lock => Self::RawLock,
            ColumnFamily::Write => Self::RawWrite,
        }
    }

    /// `None` for the transactional keys.
    pub(crate) fn family(self) -> Option<ColumnFamily> {
        ColumnFamily::ALL.into_iter().find(|family| Self::raw(*family) == self)
    }

    pub(crate) fn zone(self) -> Zone {
        if self == Self::Transactional { Zone::Transactional } else { Zone::Raw }
    }

    /// The name of its keys in messages.
    pub(crate) fn keys(self) -> &'static str {
        match self {
            Self::RawDefault => "raw keys",
            Self::RawLock => "raw keys of the family lock",
            Self::RawWrite => "raw keys of the family write",
            Self::Transactional => "transactional keys",
        }
    }
}

/// Bytes that are read field by field.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn bytes(&mut self, len: u32) -> Result<&'a [u8], FormatError> {
        self.0.split_off(..len as usize).ok_or(FormatError::CutShort)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], FormatError> {
        let (first, rest) = self.0.split_first_chunk().ok_or(FormatError::CutShort)?;
        self.0 = rest;
        Ok(*first)
    }

    fn u32(&mut self) -> Result<u32, FormatError> {
        self.array().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Result<u64, FormatError> {
        self.array().map(u64::from_le_bytes)
    }
}

/// A length as it is stored.
#[expect(clippy::expect_used, reason = "no message of a store comes near 2 GiB")]
pub(crate) fn length(len: usize) -> u32 {
    i32::try_from(len).expect("keys, values and chunks are below 2 GiB").cast_unsigned()
}

/// Bytes as a JSON string.
pub(crate) mod base64_bytes {
    use base64::Engine as _;
    use base64::prelude::BASE64_STANDARD;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&BASE64_STANDARD.encode(bytes))
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<Vec<u8>, D::Error> {
        BASE64_STANDARD.decode(String::deserialize(from)?).map_err(serde::de::Error::custom)
    }
}
