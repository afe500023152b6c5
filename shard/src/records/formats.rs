//! The formats that a store may hold. Their record is in the log of core 0, which every start
//! reads, so releases that do not know the record refuse the directory.
//!
//! | offset | bytes | what |
//! | --- | --- | --- |
//! | 0 | 4 | kind of the record, 3 |
//! | 4 | 8 | the set: see `NAMES` for its bits |
//!
//! Integers are little-endian. The sets of all records count together.

use crate::records::structures::MalformedStructure;
use bytes::Bytes;
use pinion_engine::formats::Format;
use std::fmt;
use std::ops::{BitAnd, BitOr, Sub};

/// The formats and their names, from bit 1 on. Bit 0 is no format, and the later bits are those
/// of [`CLUSTER_NAMES`].
const NAMES: [(Format, &str); Format::ALL.len()] = [
    (Format::ValueFrames, "value_frames"),
    (Format::Zstd, "zstd"),
    (Format::ValueRecords, "value_records"),
    (Format::ArchiveChecksums, "archive_checksums"),
];

/// The formats that are not the engine's, which a cluster adopts when it needs them.
const CLUSTER_NAMES: [(FormatSet, &str); 6] = [
    (FormatSet::LIMITS, "limits"),
    (FormatSet::LARGE_LEASES, "large_leases"),
    (FormatSet::BACKUP_ROLE, "backup_role"),
    (FormatSet::USER_GENERATIONS, "user_generations"),
    (FormatSet::LEASE_CHECKPOINTS, "lease_checkpoints"),
    (FormatSet::LOCK_MARKS, "lock_marks"),
];

/// A set of formats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FormatSet(pub(crate) u64);

impl FormatSet {
    /// No format.
    pub(crate) const NONE: Self = Self(0);
    /// The formats of the engine.
    pub const ALL: Self = Self(((1 << NAMES.len()) - 1) << 1);
    /// This bit is no format. With it, stores of 0.5.0 use zstd by default, as later ones do.
    const ZSTD_BY_DEFAULT: Self = Self(1);
    /// Every store records these at its start.
    pub(crate) const AT_START: Self = Self(Self::ALL.0 | Self::ZSTD_BY_DEFAULT.0);
    /// A store that lacks one of these gets no link and cannot join. Release 0.6.0 has them all.
    pub(crate) const OLDEST_PEER: Self = Self(0b1111_1111);
    /// Limits and quotas in the record of users. A cluster adopts it only with the first of them.
    pub(crate) const LIMITS: Self = Self(1 << 5);
    /// Leases with more keys than one transaction deletes.
    pub(crate) const LARGE_LEASES: Self = Self(1 << 6);
    /// Users with the built-in role for backups.
    pub(crate) const BACKUP_ROLE: Self = Self(1 << 7);
    /// Users who have the name of a removed user, and own their leases by name and generation.
    pub(crate) const USER_GENERATIONS: Self = Self(1 << 8);
    /// The saved ends of leases that have gone unrenewed.
    pub(crate) const LEASE_CHECKPOINTS: Self = Self(1 << 9);
    /// Members of leases that are marked as locks.
    pub(crate) const LOCK_MARKS: Self = Self(1 << 10);
    /// All formats of this release. Their bits have no gap.
    pub(crate) const KNOWN: Self = Self((1 << (1 + NAMES.len() + CLUSTER_NAMES.len())) - 1);
    /// The kind of the record.
    pub(crate) const KIND: u32 = 3;

    /// The formats for which `is_member` holds.
    pub fn matching(is_member: impl Fn(Format) -> bool) -> Self {
        let members = (1..).zip(NAMES).filter(|(_, (format, _))| is_member(*format));
        Self(members.map(|(bit, _)| 1u64 << bit).sum())
    }

    /// The formats that the structure records of a log name.
    ///
    /// # Errors
    /// If a record is damaged, or names a format of a later release.
    pub fn recorded(records: &[Bytes]) -> Result<Self, MalformedStructure> {
        let mut bodies = records.iter().filter_map(|it| it.strip_prefix(&Self::KIND.to_le_bytes()));
        bodies.try_fold(Self::NONE, |all, body| Ok(all | Self::decode(body)?))
    }

    /// Whether the set has no format.
    pub fn is_empty(self) -> bool {
        self - Self::ZSTD_BY_DEFAULT == Self::NONE
    }

    pub(crate) fn contains(self, other: Self) -> bool {
        other - self == Self::NONE
    }

    pub(crate) fn formats(self) -> impl Iterator<Item = Format> {
        Format::ALL.into_iter().filter(move |format| self.contains((*format).into()))
    }

    pub(crate) fn to_record(self) -> Vec<u8> {
        [&Self::KIND.to_le_bytes()[..], &self.encode()].concat()
    }

    pub(crate) fn encode(self) -> Bytes {
        Bytes::copy_from_slice(&self.0.to_le_bytes())
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, MalformedStructure> {
        let problem = match bytes.try_into().map(u64::from_le_bytes) {
            Ok(bits) if Self::KNOWN.contains(Self(bits)) => return Ok(Self(bits)),
            Ok(bits) => format!("the data has formats of a later release ({bits:#x})"),
            Err(_) => format!("a set of formats has {} bytes, not 8", bytes.len()),
        };
        Err(MalformedStructure(problem))
    }
}

impl From<Format> for FormatSet {
    fn from(format: Format) -> Self {
        Self::matching(|other| other == format)
    }
}

impl BitOr for FormatSet {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitAnd for FormatSet {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl Sub for FormatSet {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

impl fmt::Display for FormatSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members = NAMES.into_iter().filter(|(format, _)| self.contains((*format).into()));
        let later = CLUSTER_NAMES.into_iter().filter(|(format, _)| self.contains(*format));
        let names = members.map(|(_, name)| name).chain(later.map(|(_, name)| name));
        f.write_str(&names.collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::structures::Structures;

    static RECORD: Bytes = Bytes::from_static(b"\x03\0\0\0\x0d\0\0\0\0\0\0\0");

    #[test]
    fn records_add_up() {
        let later = FormatSet::from(Format::ValueFrames).to_record().into();
        let set = FormatSet::recorded(&[RECORD.clone(), later]).unwrap();
        assert_eq!(set.to_string(), "value_frames,zstd,value_records");
        assert!(set.contains(FormatSet::ZSTD_BY_DEFAULT));
    }

    #[test]
    fn a_cut_record_and_a_format_of_a_later_release_are_refused() {
        for len in 0..12 {
            assert!(Structures::decode(&[RECORD.slice(..len)]).is_err(), "{len} bytes");
        }
        for bit in 0..64 {
            let read = Structures::decode(&[FormatSet(1 << bit).to_record().into()]);
            assert_eq!(read.is_ok(), bit <= 10, "bit {bit}");
        }
    }
}
