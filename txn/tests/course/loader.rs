//! The course's records, as writes to a region.

use super::support::TTL_MS;
use bytes::Bytes;
use pinion_txn::record::{LockKind, LockSummary, NewLock, NewVersion, OutcomeRecord};
use pinion_txn::testing::Writes;
use pinion_txn::{Key, WriteSink};
use pinion_types::{ColumnFamily, Timestamp};

/// A version as the course's tests write it: key, start and commit timestamp, and the value or
/// `None` for a delete.
pub(crate) type CourseVersion<'a> = (&'a [u8], u64, u64, Option<&'a [u8]>);

/// Versions of keys.
pub(crate) fn versions(versions: &[CourseVersion<'_>]) -> Writes {
    let mut versions = versions.to_vec();
    versions.sort_by_key(|(key, _, commit_ts, _)| (*key, *commit_ts));
    let mut writes = Writes::default();
    for (index, (caller_key, start_ts, commit_ts, value)) in versions.iter().enumerate() {
        let key = Key::new(caller_key);
        let next = versions.get(index + 1).filter(|next| next.0 == *caller_key);
        let other_ts = Timestamp(next.map_or(*commit_ts, |next| next.2));
        let start_ts = Timestamp(*start_ts);
        let head = NewVersion { start_ts, other_ts, value: *value }.head();
        let record = [&head[..], value.unwrap_or_default()];
        let stored = key.at(Timestamp(*commit_ts));
        match next {
            None => writes.put(ColumnFamily::Write, key.stored(), record),
            Some(_) => writes.put(ColumnFamily::Default, &stored, record),
        }
    }
    writes
}

/// A lock, with a value or for a delete. Its key is its primary key.
pub(crate) fn lock(key: &[u8], start_ts: Timestamp, value: Option<&[u8]>) -> Writes {
    let summary = LockSummary {
        kind: if value.is_some() { LockKind::Put } else { LockKind::Delete },
        start_ts,
        ttl_ms: TTL_MS,
        min_commit_ts: start_ts.next(),
        is_async: false,
        primary: Bytes::copy_from_slice(key),
    };
    let head = NewLock { summary: &summary, secondaries: &[] }.head();
    let mut writes = Writes::default();
    let record = [&head[..], value.unwrap_or_default()];
    writes.put(ColumnFamily::Lock, Key::new(key).stored(), record);
    writes
}

/// A rollback record.
pub(crate) fn rollback(key: &[u8], start_ts: u64) -> Writes {
    let mut writes = Writes::default();
    let record = OutcomeRecord::RolledBack.encode();
    let stored = Key::new(key).at(Timestamp(start_ts));
    writes.put(ColumnFamily::Lock, &stored, [&record, &[]]);
    writes
}
