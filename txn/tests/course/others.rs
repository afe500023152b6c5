//! Project 4C: rollback, what others do about a transaction's locks, and scans.

use super::support::*;
use pinion_txn::command::TxnStatus;
use pinion_types::{Timestamp, TxnRefusal};

fn value(course: &Course, key: &[u8], version: u64) -> Option<u8> {
    course.get(key, version).unwrap().map(|value| value[0])
}

#[test]
fn test_empty_rollback_4c() {
    let mut course = Course::new();
    course.roll_back(100, &[]).unwrap();
    assert_eq!(course.records().len(), 0);
}

#[test]
fn test_rollback_4c() {
    let mut course = Course::new().locked(&[3], Timestamp(100), Some(&[42]));
    course.roll_back(100, &[&[3]]).unwrap();
    assert!(!course.is_locked(&[3]) && course.is_rolled_back(&[3], 100));
    assert_eq!(value(&course, &[3], 200), None);
}

#[test]
fn test_rollback_duplicate_keys_4c() {
    let ts = Timestamp(100);
    let mut course = Course::new().locked(&[3], ts, Some(&[42])).locked(&[15], ts, Some(&[44]));
    course.roll_back(100, &[&[3], &[15], &[3]]).unwrap();
    assert_eq!(course.lock_count(), 0);
    assert!(course.is_rolled_back(&[3], 100) && course.is_rolled_back(&[15], 100));
}

#[test]
fn test_rollback_missing_prewrite_4c() {
    let mut course = Course::new();
    course.roll_back(100, &[&[3]]).unwrap();
    assert!(course.is_rolled_back(&[3], 100));
    let late = refusal(course.prewrite(100, &[(&[3], Some(&[42]))]));
    assert_eq!(late, TxnRefusal::RolledBack);
}

#[test]
fn test_rollback_committed_4c() {
    let mut course = Course::with(&[(&[3], 100, 110, Some(&[42]))]);
    let before = course.records();
    let refused = refusal(course.roll_back(100, &[&[3]]));
    assert_eq!(refused, TxnRefusal::Committed(Timestamp(110)));
    assert_eq!(course.records(), before);
}

#[test]
fn test_rollback_duplicate_4c() {
    let mut course = Course::new().rolled_back(&[3], 100);
    let before = course.records();
    course.roll_back(100, &[&[3]]).unwrap();
    assert_eq!(course.records(), before);
}

#[test]
fn test_rollback_other_txn_4c() {
    let mut course = Course::new().locked(&[3], Timestamp(110), Some(&[42]));
    course.roll_back(100, &[&[3]]).unwrap();
    assert!(course.is_rolled_back(&[3], 100));
    assert_eq!(course.locked_value(&[3]).unwrap(), [42][..]);
}

/// A transaction that began in the fifth millisecond, and lives for a second.
const START: Timestamp = Timestamp::from_ms(5);

#[test]
fn test_check_txn_status_ttl_expired_4c() {
    let mut course = Course::new().locked(&[3], START, Some(&[42]));
    let status = course.check(&[3], START, Timestamp::from_ms(5 + TTL_MS));
    assert_eq!(status, TxnStatus::RolledBack);
    assert!(!course.is_locked(&[3]) && course.is_rolled_back(&[3], START.0));
}

#[test]
fn test_check_txn_status_ttl_not_expired_4c() {
    let mut course = Course::new().locked(&[3], START, Some(&[42]));
    let now = Timestamp::from_ms(4 + TTL_MS);
    let TxnStatus::Locked(lock) = course.check(&[3], START, now) else { panic!("it lives") };
    assert_eq!((lock.ttl_ms, lock.min_commit_ts), (TTL_MS, now.next()), "it commits above us");
    assert!(course.is_locked(&[3]));
}

#[test]
fn test_check_txn_status_rolled_back_4c() {
    let later = Timestamp::from_ms(6);
    let mut course = Course::new().rolled_back(&[3], START.0).locked(&[3], later, Some(&[42]));
    let before = course.records();
    let status = course.check(&[3], START, Timestamp::from_ms(5 + TTL_MS));
    assert_eq!(status, TxnStatus::RolledBack);
    assert_eq!(course.records(), before);
}

#[test]
fn test_check_txn_status_committed_4c() {
    let commit_ts = Timestamp::from_ms(6);
    let mut course = Course::with(&[(&[3], START.0, commit_ts.0, Some(&[42]))]);
    let before = course.records();
    let status = course.check(&[3], START, Timestamp::from_ms(5 + TTL_MS));
    assert_eq!(status, TxnStatus::Committed(commit_ts));
    assert_eq!(course.records(), before);
}

/// The course rolls the transaction back at once. Here it may still lock its primary key, until the
/// lock that was met has expired.
#[test]
fn test_check_txn_status_no_lock_no_write_4c() {
    let mut course = Course::new();
    assert_eq!(course.check(&[3], START, Timestamp::from_ms(6)), TxnStatus::NotLocked);
    assert_eq!(course.records().len(), 0);
    let status = course.check(&[3], START, Timestamp::from_ms(5 + TTL_MS));
    assert_eq!(status, TxnStatus::RolledBack);
    assert!(course.is_rolled_back(&[3], START.0));
}

#[test]
fn test_empty_resolve_4c() {
    let mut course = Course::new();
    assert_eq!((course.resolve(100, 0), course.resolve(100, 120)), (0, 0));
    assert_eq!(course.records().len(), 0);
}

/// Two keys that transaction 100 has locked, and one that another has.
fn locked() -> Course {
    let ts = Timestamp(100);
    Course::new().locked(&[3], ts, Some(&[42])).locked(&[7], ts, Some(&[43])).locked(
        &[200],
        Timestamp(110),
        Some(&[44]),
    )
}

#[test]
fn test_resolve_commit_4c() {
    let mut course = locked();
    assert_eq!(course.resolve(100, 120), 2);
    assert_eq!((value(&course, &[3], 120), value(&course, &[7], 120)), (Some(42), Some(43)));
    assert!(course.is_locked(&[200]));
}

#[test]
fn test_resolve_rollback_4c() {
    let mut course = locked();
    assert_eq!(course.resolve(100, 0), 2);
    assert_eq!((value(&course, &[3], 120), value(&course, &[7], 120)), (None, None));
    assert!(course.is_rolled_back(&[3], 100) && course.is_rolled_back(&[7], 100));
    assert!(course.is_locked(&[200]));
}

#[test]
fn test_resolve_commit_written_4c() {
    let mut course = Course::with(&[(&[3], 100, 120, Some(&[42]))]);
    let before = course.records();
    assert_eq!(course.resolve(100, 120), 0);
    assert_eq!(course.records(), before);
}

#[test]
fn test_resolve_rollback_written_4c() {
    let mut course = Course::new().rolled_back(&[3], 100);
    let before = course.records();
    assert_eq!(course.resolve(100, 0), 0);
    assert_eq!(course.records(), before);
}

/// Eleven keys that have a value at 100, one whose value came later, and one that was deleted and
/// has a value again.
fn scanned() -> Course {
    Course::with(&[
        (&[1], 80, 84, Some(&[50])),
        (&[1], 110, 115, None),
        (&[1], 116, 119, Some(&[90])),
        (&[2], 80, 84, Some(&[50])),
        (&[3], 80, 84, Some(&[51])),
        (&[4], 80, 84, Some(&[52])),
        (&[5], 80, 84, Some(&[53])),
        (&[6], 80, 84, Some(&[54])),
        (&[7], 80, 84, Some(&[55])),
        (&[8], 80, 84, Some(&[56])),
        (&[9], 80, 84, Some(&[57])),
        (&[10], 80, 84, Some(&[58])),
        (&[11], 80, 84, Some(&[59])),
        (&[12], 101, 105, Some(&[60])),
    ])
}

#[test]
fn test_scan_empty_4c() {
    assert_eq!(Course::new().scan(&[], 10_000, 100), []);
}

#[test]
fn test_scan_limit_zero_4c() {
    assert_eq!(scanned().scan(&[], 0, 100), []);
}

#[test]
fn test_scan_all_4c() {
    let pairs = scanned().scan(&[], 10_000, 100);
    assert_eq!(pairs.len(), 11);
    assert!(pairs.iter().zip(1..).all(|((key, _), number)| *key == [number]));
    assert_eq!(pairs[10].1, [59][..]);
}

#[test]
fn test_scan_limit_4c() {
    let pairs = scanned().scan(&[3], 6, 100);
    assert_eq!(pairs.len(), 6);
    assert_eq!((&pairs[0].0[..], &pairs[0].1[..]), (&[3][..], &[51][..]));
    assert_eq!((&pairs[5].0[..], &pairs[5].1[..]), (&[8][..], &[56][..]));
}

#[test]
fn test_scan_deleted_4c() {
    let keys = |version| scanned().scan(&[], 10_000, version).into_iter().map(|pair| pair.0);
    assert!(keys(100).any(|key| key == [1]));
    assert!(!keys(115).any(|key| key == [1]));
    assert!(keys(120).any(|key| key == [1]));
    assert_eq!((keys(100).count(), keys(105).count(), keys(115).count()), (11, 12, 11));
}
