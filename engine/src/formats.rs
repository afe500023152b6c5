//! The optional formats that a core may write.
//!
//! A writer asks before each use, and falls back on the older format. The engine's owner allows a
//! format once its store has recorded it. Every format is always read.

use std::cell::Cell;

/// A stored format that has replaced an older one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Format {
    /// Tables in which a large value has a frame of its own.
    ValueFrames,
    /// Tables that are compressed with zstd.
    Zstd,
    /// Large transactional values in records of their own.
    ValueRecords,
    /// Files of the log's archive with a checksum for each entry.
    ArchiveChecksums,
}

/// Which formats a core may write. At first it may write none.
#[derive(Debug, Default)]
pub struct Formats {
    allowed: Cell<u8>,
}

impl Format {
    /// Every format.
    pub const ALL: [Self; 4] =
        [Self::ValueFrames, Self::Zstd, Self::ValueRecords, Self::ArchiveChecksums];

    fn bit(self) -> u8 {
        1 << self as u8
    }
}

impl Formats {
    /// Whether `format` may be written now.
    pub fn is_allowed(&self, format: Format) -> bool {
        self.allowed.get() & format.bit() != 0
    }

    /// Lets writers use `format` from now on.
    pub fn allow(&self, format: Format) {
        self.allowed.update(|allowed| allowed | format.bit());
    }
}
