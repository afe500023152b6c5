//! What a region's tree stores of transactions, as bytes. Timestamps in values are little-endian.
//!
//! The kinds are those of the TinyKV course, and one more: 1 put, 2 delete, 3 rolled back, 4 locked
//! without a change.

#![cfg_attr(not(test), deny(clippy::indexing_slicing, clippy::expect_used))]

mod lock;
mod outcome;
mod version;

pub(crate) use lock::InlineRecord;
pub use lock::{Lock, LockKind, LockSummary, NewLock};
pub use outcome::OutcomeRecord;
pub use version::{NewVersion, Version};

use crate::value::ValueRef;
use pinion_types::Timestamp;

const PUT: u8 = 1;
const DELETE: u8 = 2;
const ROLLED_BACK: u8 = 3;
const CHECK: u8 = 4;

/// The value follows.
const FORM_INLINE: u8 = 0;
/// A reference to the value's own record follows.
const FORM_APART: u8 = 1;

/// Stored bytes that are no record of this version of the program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecordError {
    /// It ends too early, or goes on behind its end.
    #[error("a {0} has the wrong length")]
    Length(&'static str),
    /// A kind that this record cannot have.
    #[error("a {record} has the unknown kind {kind}")]
    Kind {
        /// Which record.
        record: &'static str,
        /// Its first byte.
        kind: u8,
    },
    /// A form of content, or flags, of a later version of the program.
    #[error("a {record} has the unknown form or flags {byte:#04x}")]
    Form {
        /// Which record.
        record: &'static str,
        /// The byte.
        byte: u8,
    },
    /// A lock or a version refers to a value record that is not there.
    #[error("its value is missing")]
    ValueMissing,
}

/// Takes bytes from the front of a record.
struct Parts<'a> {
    record: &'static str,
    rest: &'a [u8],
}

impl<'a> Parts<'a> {
    fn new(record: &'static str, bytes: &'a [u8]) -> Self {
        Self { record, rest: bytes }
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], RecordError> {
        let (taken, rest) =
            self.rest.split_first_chunk::<N>().ok_or(RecordError::Length(self.record))?;
        self.rest = rest;
        Ok(*taken)
    }

    fn byte(&mut self) -> Result<u8, RecordError> {
        self.array::<1>().map(|[byte]| byte)
    }

    fn timestamp(&mut self) -> Result<Timestamp, RecordError> {
        self.array().map(u64::from_le_bytes).map(Timestamp)
    }

    /// A length in two bytes, and so many bytes.
    fn key(&mut self) -> Result<&'a [u8], RecordError> {
        let len = usize::from(u16::from_le_bytes(self.array()?));
        let (taken, rest) =
            self.rest.split_at_checked(len).ok_or(RecordError::Length(self.record))?;
        self.rest = rest;
        Ok(taken)
    }

    /// The form of a value that follows, and the reference if it is one.
    #[inline]
    fn form(&mut self) -> Result<Option<ValueRef>, RecordError> {
        match self.byte()? {
            FORM_INLINE => Ok(None),
            FORM_APART if let Some(reference) = ValueRef::decode(self.rest) => Ok(Some(reference)),
            byte => Err(RecordError::Form { record: self.record, byte }),
        }
    }

    fn end(self) -> Result<(), RecordError> {
        if self.rest.is_empty() { Ok(()) } else { Err(RecordError::Length(self.record)) }
    }

    fn unknown_kind(&self, kind: u8) -> RecordError {
        RecordError::Kind { record: self.record, kind }
    }
}
