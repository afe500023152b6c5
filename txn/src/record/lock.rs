//! A lock: a change that a transaction has prewritten, neither committed nor rolled back.
//!
//! | offset | bytes | what |
//! | --- | --- | --- |
//! | 0 | 1 | kind: 1 put, 2 delete, 4 locked without a change |
//! | 1 | 8 | start_ts |
//! | 9 | 8 | ttl_ms |
//! | 17 | 8 | min_commit_ts |
//! | 25 | 1 | flags: bit 0, the transaction commits by async commit |
//! | 26 | 2 + n | the primary key: length u16, bytes. Here and below: callers' keys |
//! | … | 4 + … | with bit 0: the number u32 of secondary keys, and each like the primary key |
//! | … | 1 | of a put: the form, 0 or 1 |
//! | … | rest | of a put: the value; in form 1 a reference to its record |
//!
//! The lock of the primary key lists all secondary keys; the others list none.

use super::{CHECK, DELETE, FORM_APART, FORM_INLINE, PUT, Parts, RecordError};
use crate::Key;
use crate::value::{Stored, ValueRef};
use bytes::Bytes;
use pinion_types::{LockInfo, Timestamp};
use smallvec::SmallVec;
use std::ops::{Deref, Range};

const RECORD: &str = "lock";
const ASYNC: u8 = 1;

/// A record or its beginning. A short one needs no allocation.
pub(crate) type InlineRecord = SmallVec<u8, 256>;

/// What a lock's transaction does to the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LockKind {
    /// It gives the key a value.
    Put,
    /// It deletes the key.
    Delete,
    /// It leaves the key as it is, and demands that nobody else changes it until it commits.
    Check,
}

/// A lock without its value: what is kept in memory of each.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LockSummary {
    /// What the transaction does to the key.
    pub kind: LockKind,
    /// The transaction.
    pub start_ts: Timestamp,
    /// For how long it lives after its start without a sign of its client, in milliseconds. The
    /// primary key's lock counts.
    pub ttl_ms: u64,
    /// The transaction commits at this timestamp or later.
    pub min_commit_ts: Timestamp,
    /// Whether the transaction is committed as soon as all its keys are locked.
    pub is_async: bool,
    /// The caller's key at which to ask what became of the transaction.
    pub primary: Bytes,
}

impl LockSummary {
    /// The lock as callers are told of it.
    pub fn info(&self, key: &Key) -> LockInfo {
        LockInfo {
            key: key.caller_key(),
            primary: self.primary.to_vec(),
            start_ts: self.start_ts,
            ttl_ms: self.ttl_ms,
            min_commit_ts: self.min_commit_ts,
            is_async: self.is_async,
        }
    }

    /// Whether the transaction changes the key, so that readers may have to wait for it.
    pub(crate) fn is_change(&self) -> bool {
        self.kind != LockKind::Check
    }
}

/// A lock, with the bytes that it was read from.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Lock<V> {
    /// All but the value.
    pub summary: LockSummary,
    secondaries: Range<usize>,
    value: Range<usize>,
    reference: Option<ValueRef>,
    record: V,
}

impl<V: Deref<Target = [u8]>> Lock<V> {
    /// Decodes a lock.
    pub fn decode(record: V) -> Result<Self, RecordError> {
        Self::decode_with(record, Bytes::copy_from_slice)
    }

    /// Whether [`Self::decode`] would succeed. It allocates nothing.
    pub fn is_valid(record: V) -> bool {
        Self::decode_with(record, |_| Bytes::new()).is_ok()
    }

    /// The lock with its own copy of the record.
    pub(crate) fn into_owned(self) -> Lock<InlineRecord> {
        let Self { summary, secondaries, value, reference, record } = self;
        Lock { summary, secondaries, value, reference, record: InlineRecord::from(&*record) }
    }

    pub(crate) fn record(&self) -> &[u8] {
        &self.record
    }

    fn decode_with(record: V, copy: impl FnOnce(&[u8]) -> Bytes) -> Result<Self, RecordError> {
        let len = record.len();
        let mut parts = Parts::new(RECORD, &record);
        let kind = match parts.byte()? {
            PUT => LockKind::Put,
            DELETE => LockKind::Delete,
            CHECK => LockKind::Check,
            kind => return Err(parts.unknown_kind(kind)),
        };
        let start_ts = parts.timestamp()?;
        let ttl_ms = u64::from_le_bytes(parts.array()?);
        let min_commit_ts = parts.timestamp()?;
        let is_async = match parts.byte()? {
            0 => false,
            ASYNC => true,
            byte => return Err(RecordError::Form { record: RECORD, byte }),
        };
        let primary = copy(parts.key()?);
        let count = if is_async { u32::from_le_bytes(parts.array()?) } else { 0 };
        let secondaries_from = len - parts.rest.len();
        for _ in 0..count {
            parts.key()?;
        }
        let secondaries = secondaries_from..len - parts.rest.len();
        let reference = if kind == LockKind::Put { parts.form()? } else { None };
        if kind != LockKind::Put && !parts.rest.is_empty() {
            return Err(RecordError::Length(RECORD));
        }
        let value = len - parts.rest.len()..len;
        let summary = LockSummary { kind, start_ts, ttl_ms, min_commit_ts, is_async, primary };
        Ok(Self { summary, secondaries, value, reference, record })
    }

    /// The value that the transaction gives the key; `None` if it gives none.
    ///
    /// # Panics
    /// If the value has a record of its own. Reads return such a value as a version.
    pub fn value(&self) -> Option<&[u8]> {
        assert!(self.reference.is_none(), "the lock's value has a record of its own");
        match self.summary.kind {
            LockKind::Put => self.record.get(self.value.clone()),
            LockKind::Delete | LockKind::Check => None,
        }
    }

    /// The value as the lock's record has it.
    pub(crate) fn stored(&self) -> Option<Stored<'_>> {
        self.reference.map(Stored::Apart).or_else(|| self.value().map(Stored::Inline))
    }

    /// The value's own record, if it has one.
    pub fn reference(&self) -> Option<ValueRef> {
        self.reference
    }

    /// The transaction's other keys, in the lock of the primary key of an async commit.
    pub fn secondaries(&self) -> impl Iterator<Item = &[u8]> {
        let listed = self.record.get(self.secondaries.clone()).unwrap_or_default();
        let mut parts = Parts::new(RECORD, listed);
        // `decode` has gone through the list: it ends where its bytes do.
        std::iter::from_fn(move || parts.key().ok())
    }
}

/// A lock that is to be written.
#[derive(Clone, Copy, Debug)]
pub struct NewLock<'a> {
    /// All but the value.
    pub summary: &'a LockSummary,
    /// The other keys of an async commit, in the primary key's lock.
    pub secondaries: &'a [Bytes],
}

impl NewLock<'_> {
    /// What stands before the value, or is the whole record where there is none.
    ///
    /// # Panics
    /// If a key is longer than 65,535 bytes. Callers' keys are shorter.
    pub fn head(&self) -> Vec<u8> {
        self.head_with(&self.summary.primary, None).into_vec()
    }

    /// The same with `primary` in the place of the summary's primary key. If `value` is a
    /// reference, it is the whole record.
    pub(crate) fn head_with(&self, primary: &[u8], value: Option<Stored<'_>>) -> InlineRecord {
        let (summary, mut head) = (self.summary, InlineRecord::new());
        head.push(match summary.kind {
            LockKind::Put => PUT,
            LockKind::Delete => DELETE,
            LockKind::Check => CHECK,
        });
        head.extend_from_slice_copy(&summary.start_ts.0.to_le_bytes());
        head.extend_from_slice_copy(&summary.ttl_ms.to_le_bytes());
        head.extend_from_slice_copy(&summary.min_commit_ts.0.to_le_bytes());
        head.push(if summary.is_async { ASYNC } else { 0 });
        push_key(&mut head, primary);
        if summary.is_async {
            let count = u32::try_from(self.secondaries.len()).unwrap_or(u32::MAX);
            head.extend_from_slice_copy(&count.to_le_bytes());
            self.secondaries.iter().for_each(|key| push_key(&mut head, key));
        }
        if let Some(Stored::Apart(reference)) = value {
            head.push(FORM_APART);
            head.extend_from_slice_copy(reference.as_bytes());
        } else if summary.kind == LockKind::Put {
            head.push(FORM_INLINE);
        }
        head
    }
}

fn push_key(to: &mut InlineRecord, key: &[u8]) {
    let len = u16::try_from(key.len());
    assert!(len.is_ok(), "a key of {} bytes does not fit a lock", key.len());
    to.extend_from_slice_copy(&len.unwrap_or_default().to_le_bytes());
    to.extend_from_slice_copy(key);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(kind: LockKind, is_async: bool) -> LockSummary {
        LockSummary {
            kind,
            start_ts: Timestamp(7),
            ttl_ms: 3,
            min_commit_ts: Timestamp(9),
            is_async,
            primary: Bytes::from_static(b"pk"),
        }
    }

    fn record(summary: &LockSummary, secondaries: &[Bytes], value: &[u8]) -> Vec<u8> {
        [&NewLock { summary, secondaries }.head(), value].concat()
    }

    #[test]
    fn locks_are_as_their_table_says() {
        let plain = summary(LockKind::Put, false);
        let bytes = record(&plain, &[], b"v");
        let mut expected = vec![1, 7, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0];
        expected.extend([9, 0, 0, 0, 0, 0, 0, 0, 0, 2, 0, b'p', b'k', 0, b'v']);
        assert_eq!(bytes, expected);
        let lock = Lock::decode(bytes).unwrap();
        assert_eq!((&lock.summary, lock.value()), (&plain, Some(&b"v"[..])));
        assert_eq!(lock.secondaries().count(), 0);
    }

    #[test]
    fn the_primary_keys_lock_lists_the_other_keys_of_an_async_commit() {
        let others = [Bytes::from_static(b"one"), Bytes::new()];
        for kind in [LockKind::Put, LockKind::Delete, LockKind::Check] {
            let summary = summary(kind, true);
            let lock = Lock::decode(record(&summary, &others, b"")).unwrap();
            assert_eq!(lock.secondaries().collect::<Vec<_>>(), [&b"one"[..], b""]);
            assert_eq!(lock.value(), (kind == LockKind::Put).then_some(&b""[..]));
            assert_eq!(lock.summary, summary);
        }
    }

    #[test]
    fn what_is_no_lock_is_refused() {
        let others = [Bytes::from_static(b"one")];
        let bytes = record(&summary(LockKind::Put, true), &others, b"");
        for len in 0..bytes.len() {
            let short = Lock::decode(bytes[..len].to_vec()).unwrap_err();
            assert_eq!(short, RecordError::Length(RECORD), "{len}");
            assert!(!Lock::is_valid(&bytes[..len]), "{len}");
        }
        assert!(Lock::is_valid(&bytes[..]));
        let changed = |at: usize, byte| {
            let mut changed = bytes.clone();
            changed[at] = byte;
            Lock::decode(changed).unwrap_err()
        };
        assert_eq!(changed(0, 3), RecordError::Kind { record: RECORD, kind: 3 });
        assert_eq!(changed(25, 2), RecordError::Form { record: RECORD, byte: 2 });
        assert_eq!(changed(bytes.len() - 1, 1), RecordError::Form { record: RECORD, byte: 1 });
        assert_eq!(changed(30, 255), RecordError::Length(RECORD), "too many secondary keys");
        let long = record(&summary(LockKind::Delete, false), &[], b"v");
        assert_eq!(Lock::decode(long).unwrap_err(), RecordError::Length(RECORD));
    }
}
