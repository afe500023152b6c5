//! The names of backups and of their files. Every path is made from these types, which accept only
//! digits and a few letters. So no file can name a path outside of its destination.

use super::FormatError;
use pinion_types::{ClusterTime, Timestamp};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// `9` stands for a digit, and `f` for a hexadecimal one.
const ID_PATTERN: &[u8; 24] = b"99999999T999999Z-fffffff";

pub(crate) const START: &str = "start";
pub(crate) const MANIFEST: &str = "manifest";
pub(crate) const DATA_SUFFIX: &str = ".data";
pub(crate) const INDEX_SUFFIX: &str = ".index";
pub(crate) const PART_SUFFIX: &str = ".part";
/// A directory writes each file under such a name first.
pub(crate) const TEMPORARY_SUFFIX: &str = ".tmp";

/// The name of a backup and of its folder, such as `20261229T014506Z-0a40001`: its time in UTC,
/// and a number that orders the names of one second. Later backups have greater names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct BackupId([u8; 24]);

impl BackupId {
    /// The name of a backup of this timestamp and time. It is greater than `newest` even if that
    /// was named by a clock that was ahead.
    pub(crate) fn new(timestamp: Timestamp, time: ClusterTime, newest: Option<Self>) -> Self {
        let is_right = time.agrees_with(timestamp.nominal_time());
        let dated = Timestamp(time.nominal_timestamp().0 | timestamp.logical());
        let id = Self::at(if is_right { timestamp } else { dated });
        match newest {
            Some(newest) if id <= newest => newest.successor(),
            _ => id,
        }
    }

    /// The first name of a time.
    pub(crate) fn first_of(time: ClusterTime) -> Self {
        Self::at(time.nominal_timestamp())
    }

    fn successor(mut self) -> Self {
        for digit in self.0.iter_mut().rev().take_while(|byte| **byte != b'-') {
            *digit = match *digit {
                b'9' => b'a',
                b'f' => b'0',
                other => other + 1,
            };
            if *digit != b'0' {
                break;
            }
        }
        self
    }

    /// The name of the backup at a timestamp that does not lag.
    pub(crate) fn at(timestamp: Timestamp) -> Self {
        let time = timestamp.nominal_time();
        let within_second = (time.ms() % 1000) << Timestamp::LOGICAL_BITS | timestamp.logical();
        let time = pinion_security::utc(time.since_epoch());
        let name = format!("{}-{within_second:07x}", time.replace(['-', ':'], ""));
        let mut bytes = [0; 24];
        bytes.copy_from_slice(name.as_bytes());
        Self(bytes)
    }

    pub(super) fn from_bytes(name: &[u8]) -> Result<Self, FormatError> {
        let bytes = name.try_into().ok().filter(|_| fits(name, ID_PATTERN));
        bytes.map(Self).ok_or_else(|| foreign_name(name, "a backup"))
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The path of one of the backup's files.
    pub(crate) fn path(self, file: impl fmt::Display) -> String {
        format!("{self}/{file}")
    }
}

impl FromStr for BackupId {
    type Err = FormatError;

    fn from_str(name: &str) -> Result<Self, FormatError> {
        Self::from_bytes(name.as_bytes())
    }
}

impl TryFrom<String> for BackupId {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        name.parse().map_err(|_| not_a_name(name.as_bytes(), "a backup"))
    }
}

impl From<BackupId> for String {
    fn from(id: BackupId) -> Self {
        id.to_string()
    }
}

impl fmt::Display for BackupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.0))
    }
}

impl fmt::Debug for BackupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A data file of any backup of the destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DataFile {
    pub(crate) backup: BackupId,
    pub(crate) number: u64,
}

impl DataFile {
    pub(crate) fn name(self) -> String {
        format!("{:016x}{DATA_SUFFIX}", self.number)
    }

    pub(crate) fn path(self) -> String {
        self.backup.path(self.name())
    }
}

/// The name of an index in its backup's folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct IndexName(pub(crate) u64);

impl TryFrom<String> for IndexName {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        let digits = name.strip_suffix(INDEX_SUFFIX).filter(|it| fits(it.as_bytes(), &[b'f'; 16]));
        let number = digits.and_then(|digits| u64::from_str_radix(digits, 16).ok());
        number.map(Self).ok_or_else(|| not_a_name(name.as_bytes(), "an index in its own folder"))
    }
}

impl From<IndexName> for String {
    fn from(name: IndexName) -> Self {
        name.to_string()
    }
}

impl fmt::Display for IndexName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{INDEX_SUFFIX}", self.0)
    }
}

/// Whether a backup's name is a part of this one, in capitals or not.
pub(crate) fn has_backup_name(name: &str) -> bool {
    let (name, pattern) = (name.to_ascii_lowercase(), ID_PATTERN.to_ascii_lowercase());
    name.as_bytes().windows(pattern.len()).any(|part| fits(part, &pattern))
}

fn fits(name: &[u8], pattern: &[u8]) -> bool {
    let is_allowed = |(byte, wanted): (&u8, &u8)| match wanted {
        b'9' => byte.is_ascii_digit(),
        b'f' => matches!(byte, b'0'..=b'9' | b'a'..=b'f'),
        _ => byte == wanted,
    };
    name.len() == pattern.len() && name.iter().zip(pattern).all(is_allowed)
}

fn foreign_name(name: &[u8], wanted: &str) -> FormatError {
    FormatError::Invalid(not_a_name(name, wanted))
}

fn not_a_name(name: &[u8], wanted: &str) -> String {
    let shown = pinion_types::key::Escaped(name.get(..100).unwrap_or(name));
    format!("{shown:?} is not the name of {wanted}")
}
