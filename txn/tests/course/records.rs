//! Project 4A: the records of a transaction, and what a reader finds.

use super::support::*;
use bytes::Bytes;
use pinion_txn::command::{BatchRollback, Commit, CommitPath, Prewrite};
use pinion_txn::record::{Lock, LockKind, Version};
use pinion_txn::testing::Writes;
use pinion_txn::{Change, Key, Mutation};
use pinion_types::{ColumnFamily, Timestamp};

/// The writes of a prewrite that gives key 16 the value 1, 1, 0, 0, 1.
fn prewritten() -> (Course, Writes) {
    let mut course = Course::new();
    let start_ts = Timestamp(42);
    course.clock.learn_issued(start_ts);
    let prewrite = Prewrite {
        start_ts,
        read_ts: Some(start_ts),
        observed_ts: Timestamp::ZERO,
        primary: Key::new(&[16]),
        ttl_ms: 100,
        mutations: vec![Mutation::new(
            Key::new(&[16]),
            Change::Put(Bytes::from_static(&[1, 1, 0, 0, 1])),
        )],
        path: CommitPath::TwoPhase,
    };
    let (_, writes) = course.region.decide(&prewrite, &mut course.clock).unwrap();
    (course, writes)
}

#[test]
fn test_put_lock_4a() {
    let (_, Writes(writes)) = prewritten();
    let [write] = &writes[..] else { panic!("one write: {writes:?}") };
    assert_eq!((write.family, &write.key[..]), (ColumnFamily::Lock, Key::new(&[16]).stored()));
    let lock = Lock::decode(write.value.clone().unwrap()).unwrap().summary;
    assert_eq!((lock.kind, lock.start_ts, lock.ttl_ms), (LockKind::Put, Timestamp(42), 100));
    assert_eq!(&lock.primary[..], [16]);
}

#[test]
fn test_put_write_4a() {
    let (mut course, writes) = prewritten();
    course.region.apply(&writes);
    let commit =
        Commit { start_ts: Timestamp(42), commit_ts: Timestamp(50), keys: vec![Key::new(&[16])] };
    let (_, Writes(writes)) = course.region.decide(&commit, &mut course.clock).unwrap();
    let puts: Vec<_> = writes.iter().filter(|write| write.value.is_some()).collect();
    let [put] = &puts[..] else { panic!("one put: {writes:?}") };
    assert_eq!((put.family, &put.key[..]), (ColumnFamily::Write, Key::new(&[16]).stored()));
    let version = Version::newest(put.value.clone().unwrap()).unwrap();
    assert_eq!((version.start_ts, version.commit_ts), (Timestamp(42), Timestamp(50)));
}

#[test]
fn test_put_value_4a() {
    let (_, Writes(writes)) = prewritten();
    let lock = Lock::decode(writes[0].value.clone().unwrap()).unwrap();
    assert_eq!(lock.value(), Some(&[1, 1, 0, 0, 1][..]), "the value is in the lock's record");
}

#[test]
fn test_delete_lock_4a() {
    let (mut course, writes) = prewritten();
    course.region.apply(&writes);
    let rollback = BatchRollback { start_ts: Timestamp(42), keys: vec![Key::new(&[16])] };
    let (_, Writes(writes)) = course.region.decide(&rollback, &mut course.clock).unwrap();
    let deletes: Vec<_> = writes.iter().filter(|write| write.value.is_none()).collect();
    let [delete] = &deletes[..] else { panic!("one delete: {writes:?}") };
    assert_eq!((delete.family, &delete.key[..]), (ColumnFamily::Lock, Key::new(&[16]).stored()));
}

#[test]
fn test_delete_value_4a() {
    let (mut course, writes) = prewritten();
    course.region.apply(&writes);
    assert_eq!(course.locked_value(&[16]).unwrap(), [1, 1, 0, 0, 1][..]);
    course.roll_back(42, &[&[16]]).unwrap();
    assert_eq!(course.locked_value(&[16]), None);
    assert!(course.region.records().all(|(_, _, value)| !value.ends_with(&[1, 1, 0, 0, 1])));
}

#[test]
fn test_get_lock_4a() {
    let course = Course::new().locked(&[16], Timestamp(42), Some(&[1]));
    let locks = course.region.lock_table();
    assert_eq!(locks.get(&Key::new(&[16])).unwrap().start_ts, Timestamp(42));
    assert_eq!(locks.get(&Key::new(&[15])), None);
}

/// Key 16: a value that began at 40 and was committed at 42, and one from 50 to 52.
fn two_versions() -> Course {
    Course::with(&[(&[16], 40, 42, Some(&[1])), (&[16], 50, 52, Some(&[2]))])
}

fn value(course: &Course, version: u64) -> Option<u8> {
    course.get(&[16], version).unwrap().map(|value| value[0])
}

#[test]
fn test_get_value_simple_4a() {
    assert_eq!(value(&Course::with(&[(&[16], 40, 42, Some(&[1]))]), 43), Some(1));
}

#[test]
fn test_get_value_missing_4a() {
    let course = Course::with(&[(&[15], 40, 42, Some(&[1])), (&[16, 0], 40, 42, Some(&[2]))]);
    assert_eq!(value(&course, 43), None);
}

#[test]
fn test_get_value_too_early_4a() {
    assert_eq!(value(&Course::with(&[(&[16], 40, 42, Some(&[1]))]), 41), None);
}

#[test]
fn test_get_value_overwritten_4a() {
    assert_eq!(value(&two_versions(), 52), Some(2));
}

#[test]
fn test_get_value_not_overwritten_4a() {
    assert_eq!(value(&two_versions(), 50), Some(1));
}

#[test]
fn test_get_value_deleted_4a() {
    let course = Course::with(&[(&[16], 40, 42, Some(&[1])), (&[16], 50, 52, None)]);
    assert_eq!(value(&course, 60), None);
}

#[test]
fn test_get_value_not_deleted_4a() {
    let course = Course::with(&[(&[16], 40, 42, Some(&[1])), (&[16], 50, 52, None)]);
    assert_eq!(value(&course, 45), Some(1));
}

#[test]
fn test_current_write_4a() {
    let mut course = two_versions();
    // A commit finds what became of its transaction, whether its version is the newest or not.
    course.commit(50, 52, &[&[16]]).unwrap();
    course.commit(40, 42, &[&[16]]).unwrap();
    assert_eq!(
        refusal(course.commit(41, 43, &[&[16]])),
        pinion_types::TxnRefusal::LockNotFound(vec![16])
    );
}

#[test]
fn test_most_recent_write_4a() {
    let versions: &[CourseVersion<'_>] = &[
        (&[16], 40, 42, Some(&[1])),
        (&[16], 50, 52, Some(&[2])),
        (&[15], 60, 62, Some(&[3])),
        (&[16, 0], 70, 72, Some(&[4])),
    ];
    let mut course = Course::with(versions);
    // A prewrite is judged by the newest version of its own key, whenever it began.
    let conflict = refusal(course.prewrite(51, &[(&[16], None)]));
    let pinion_types::TxnRefusal::Conflict { commit_ts, .. } = conflict else {
        panic!("{conflict:?}");
    };
    assert_eq!(commit_ts, Timestamp(52));
    course.prewrite(53, &[(&[16], None)]).unwrap();
}
