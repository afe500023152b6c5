//! What compaction may remove. It judges each record by itself, by the GC safe point `S`: every
//! read is at `S` or later, and every transaction that began before `S` is over.
//!
//! | record | removed when | how |
//! | --- | --- | --- |
//! | past version | `end_ts <= S` | dropped: no read would use an older copy that came back |
//! | outcome record | `start_ts < S` | dropped; at `S`, a late prewrite is still accepted |
//! | that of the last check | `commit_ts <= S` | dropped |
//! | newest version, a delete | `commit_ts <= S` | a tombstone stays: older records may be below |
//! | lock, any other newest version | never | |
//! | value record, end record | never | the leader deletes them |

use crate::Key;
use crate::record::{OutcomeRecord, Version};
use pinion_types::{ColumnFamily, Timestamp};

/// What becomes of a record in a compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It stays.
    Keep,
    /// It goes, and an older record of the same stored key may show again.
    Drop,
    /// It goes like a deleted key: what is older stays hidden.
    Delete,
}

/// Judges the record of a stored key in the transactional zone. What cannot be decoded stays, for
/// readers to find.
pub fn judge(
    family: ColumnFamily,
    stored: &[u8],
    value: &[u8],
    gc_safe_point: Timestamp,
) -> Verdict {
    match end_of_life(family, stored, value) {
        Some((from, how)) if from <= gc_safe_point => how,
        _ => Verdict::Keep,
    }
}

/// The GC safe point from which on a record may be removed, and how it goes then. `None` if it
/// stays until it is changed.
pub fn end_of_life(
    family: ColumnFamily,
    stored: &[u8],
    value: &[u8],
) -> Option<(Timestamp, Verdict)> {
    match (family, Key::split(stored)?) {
        (ColumnFamily::Default, (_, Some(commit_ts))) => {
            Some((Version::past(commit_ts, value).ok()?.end_ts, Verdict::Drop))
        }
        (ColumnFamily::Lock, (_, Some(OutcomeRecord::LAST_CHECK))) => {
            let OutcomeRecord::Committed(commit_ts) = OutcomeRecord::decode(value).ok()? else {
                return None;
            };
            Some((commit_ts, Verdict::Drop))
        }
        (ColumnFamily::Lock, (_, Some(start_ts))) => Some((start_ts.next(), Verdict::Drop)),
        (ColumnFamily::Write, (_, None)) => {
            let newest = Version::newest(value).ok().filter(|newest| newest.is_delete)?;
            Some((newest.commit_ts, Verdict::Delete))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::NewVersion;

    fn version(value: Option<&[u8]>, other_ts: u64) -> Vec<u8> {
        let (start_ts, other_ts) = (Timestamp(1), Timestamp(other_ts));
        let head = NewVersion { start_ts, other_ts, value }.head();
        [&head, value.unwrap_or_default()].concat()
    }

    #[test]
    fn each_record_is_judged_as_the_table_says() {
        let key = Key::new(b"k");
        let at = |ts| key.at(Timestamp(ts));
        let judge =
            |family, stored: &[u8], value: &[u8]| judge(family, stored, value, Timestamp(10));
        for value in [None, Some(&b"v"[..])] {
            let (past, ts) = (ColumnFamily::Default, at(5));
            assert_eq!(judge(past, &ts, &version(value, 10)), Verdict::Drop);
            assert_eq!(judge(past, &ts, &version(value, 11)), Verdict::Keep);
        }
        let outcome = OutcomeRecord::RolledBack.encode();
        assert_eq!(judge(ColumnFamily::Lock, &at(9), &outcome), Verdict::Drop);
        assert_eq!(judge(ColumnFamily::Lock, &at(10), &outcome), Verdict::Keep);
        let checked = |ts| OutcomeRecord::Committed(Timestamp(ts)).encode();
        assert_eq!(judge(ColumnFamily::Lock, &at(0), &checked(10)), Verdict::Drop);
        assert_eq!(judge(ColumnFamily::Lock, &at(0), &checked(11)), Verdict::Keep);
        let newest = ColumnFamily::Write;
        assert_eq!(judge(newest, key.stored(), &version(None, 10)), Verdict::Delete);
        assert_eq!(judge(newest, key.stored(), &version(None, 11)), Verdict::Keep);
        assert_eq!(judge(newest, key.stored(), &version(Some(b"v"), 1)), Verdict::Keep);
        assert_eq!(judge(newest, key.stored(), b"?"), Verdict::Keep, "damaged");
        assert_eq!(judge(ColumnFamily::Lock, key.stored(), &version(None, 1)), Verdict::Keep);
    }
}
