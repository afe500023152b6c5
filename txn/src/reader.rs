//! A region as transactions see it, and where their writes go. A store implements both on its
//! engine, tests on a map.

use crate::LockTable;
use crate::recent_commits::RegionCommits;
use crate::record::RecordError;
use pinion_types::key::Escaped;
use pinion_types::{ColumnFamily, Timestamp};
use std::future::Future;
use std::ops::{Deref, Range};

/// A record that cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the record at stored key {:?} is damaged: {error}", Escaped(.key))]
pub struct DamagedRecord {
    /// Its stored key.
    pub key: Vec<u8>,
    /// What is wrong.
    pub error: RecordError,
}

/// A stored key with its value.
pub type Entry<V> = (Vec<u8>, V);

/// A region's records. All keys are stored keys.
///
/// Each lookup sees the state of the moment in which its future is polled first, or a later one.
pub trait Reader {
    /// Why a lookup failed.
    type Error: From<DamagedRecord>;
    /// A stored value, without a copy where that is possible.
    type Value: Deref<Target = [u8]>;
    /// What [`Self::scan`] returns.
    type Cursor: Cursor<Error = Self::Error>;

    /// Looks at the region's locks.
    fn locks<T>(&self, look: impl FnOnce(&LockTable) -> T) -> T;

    /// The cache that shortens a transaction's search for its own commit, if there is one.
    fn recent_commits(&self) -> Option<RegionCommits<'_>> {
        None
    }

    /// The value of a stored key.
    fn get(
        &self,
        family: ColumnFamily,
        key: &[u8],
    ) -> impl Future<Output = Result<Option<Self::Value>, Self::Error>>;

    /// The first entry of a range.
    fn first(
        &self,
        family: ColumnFamily,
        range: Range<&[u8]>,
    ) -> impl Future<Output = Result<Option<Entry<Self::Value>>, Self::Error>>;

    /// The entries of a range, in ascending or descending order, as of now.
    fn scan(&self, family: ColumnFamily, range: Range<&[u8]>, is_reverse: bool) -> Self::Cursor;
}

/// A walk over the entries of a range.
pub trait Cursor {
    /// Why it ended early.
    type Error;

    /// Goes to the next entry, at first to the first one; false if there is none.
    fn advance(&mut self) -> impl Future<Output = Result<bool, Self::Error>>;

    /// The present entry's stored key.
    fn key(&self) -> &[u8];

    /// The present entry's value.
    fn value(&self) -> &[u8];

    /// Both of them.
    fn pair(&self) -> (&[u8], &[u8]) {
        (self.key(), self.value())
    }

    /// Allows a walk over newest versions to leave out the deletes committed at or before `ts`.
    fn skip_deletes_through(&mut self, ts: Timestamp) {
        let _ = ts;
    }
}

/// Where a command's writes go. They are applied together or not at all.
pub trait WriteSink {
    /// Gives a stored key a value, in two parts.
    fn put(&mut self, family: ColumnFamily, key: &[u8], value: [&[u8]; 2]);

    /// Removes a stored key.
    fn delete(&mut self, family: ColumnFamily, key: &[u8]);

    /// Whether large values get records of their own. A command asks when it writes one, and must
    /// get the same answer each time.
    fn takes_value_records(&self) -> bool {
        false
    }
}
