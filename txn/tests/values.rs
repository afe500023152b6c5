//! Large values in records of their own: their bytes, the commands that need them, and their loss.

#![expect(clippy::unwrap_used, reason = "a test's helpers panic as the test does")]

use bytes::Bytes;
use pinion_txn::command::{
    AtomicWrite, BlockedReader, CheckTxnStatus, Command, CommitPath, ComputedPrewrite, Heartbeat,
    LockKeys, Prewrite, ResolveLock,
};
use pinion_txn::compute::Operation;
use pinion_txn::latches::Latches;
use pinion_txn::read::{self, Fate, KnownTransactions};
use pinion_txn::record::{Lock, RecordError, Version};
use pinion_txn::scan::{self, ScanRange};
use pinion_txn::testing::{MapRegion, Writes, WritesApart, now};
use pinion_txn::value::{LARGE_BYTES_MIN, ValueRef};
use pinion_txn::{Change, Clock, Condition, DamagedRecord, Key, Mutation, WriteSink as _};
use pinion_types::{ColumnFamily, Timestamp};
use proptest::prelude::*;
use std::ops::ControlFlow;

const ALL: ScanRange<'_> = ScanRange { start: b"x", end: b"y", is_reverse: false };

fn key() -> Key {
    Key::new(b"k")
}

fn large(byte: u8) -> Bytes {
    vec![byte; LARGE_BYTES_MIN].into()
}

fn clock() -> Clock {
    let mut clock = Clock::new(Timestamp::ZERO);
    clock.start(Timestamp(10), Timestamp::ZERO);
    clock.learn_issued(Timestamp(100));
    clock
}

fn write(byte: u8, condition: Option<Condition>) -> AtomicWrite {
    let mutations = vec![Mutation { key: key(), change: Change::Put(large(byte)), condition }];
    AtomicWrite { observed_ts: Timestamp::ZERO, mutations }
}

fn prewrite(start_ts: u64, byte: u8) -> Prewrite {
    Prewrite {
        start_ts: Timestamp(start_ts),
        read_ts: None,
        observed_ts: Timestamp::ZERO,
        primary: key(),
        ttl_ms: 1000,
        mutations: write(byte, None).mutations,
        path: CommitPath::TwoPhase,
    }
}

fn resolve(start_ts: u64, commit_ts: Option<u64>) -> ResolveLock {
    ResolveLock {
        start_ts: Timestamp(start_ts),
        commit_ts: commit_ts.map(Timestamp),
        keys: vec![key()],
    }
}

/// The key has `a` from 11 on and `b` from 21 on, and transaction 30 has locked it with `c`. A line
/// of the file has a family, a stored key, some bytes, and how often the record repeats them.
fn fixture() -> MapRegion {
    let bytes = |hex: &str| -> Vec<u8> {
        (0..hex.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap())
            .collect()
    };
    let (mut region, mut writes) = (MapRegion::default(), Writes::default());
    for line in include_str!("testdata/value-records-1.txt").lines() {
        let fields: Vec<_> = line.split(' ').collect();
        let family = ColumnFamily::ALL.into_iter().find(|it| format!("{it:?}") == fields[0]);
        let record = bytes(fields[2]).repeat(fields[3].parse().unwrap());
        writes.put(family.unwrap(), &bytes(fields[1]), [&record, &[]]);
    }
    region.apply(&writes);
    region.set_value_records(true);
    region
}

/// The first byte of each value record, sorted.
fn values(region: &MapRegion) -> Vec<u8> {
    let records = region.records().filter(|it| it.0 == ColumnFamily::Default);
    let mut values: Vec<_> =
        records.filter_map(|it| ValueRef::split(it.1).map(|_| it.2[0])).collect();
    values.sort_unstable();
    values
}

/// Reads the key in all ways, knowing that transaction 30 is committed at 31.
fn read_at(region: &MapRegion, at: u64) -> Result<Option<Bytes>, DamagedRecord> {
    let (mut known, mut scanned) = (KnownTransactions::default(), None);
    known.add(Timestamp(30), Fate::Committed(Timestamp(31)));
    let value = |found: Option<read::Found<Bytes>>| found?.value().map(Bytes::copy_from_slice);
    let got = now(read::get(region, &key(), Timestamp(at), &known)).map(|it| value(it.unwrap()));
    let ended = now(scan::scan(region, ALL, Timestamp(at), &known, |_, value, _| {
        scanned = Some(Bytes::copy_from_slice(value));
        ControlFlow::Continue(())
    }));
    assert_eq!(ended.map(|_| scanned), got);
    if at == 31 {
        let newest = now(read::get_newest(region, &[key()], Timestamp::ZERO, &known));
        assert_eq!(newest.map(|it| value(it.unwrap().1.remove(0))), got);
    }
    got
}

#[test]
fn commands_write_the_records_of_the_fixture_and_reads_find_their_values() {
    let (mut region, clock) = (MapRegion::default(), &mut clock());
    region.set_value_records(true);
    region.run(&write(b'a', None), clock).unwrap();
    region.run(&prewrite(20, b'b'), clock).unwrap();
    region.run(&resolve(20, Some(21)), clock).unwrap();
    region.run(&prewrite(30, b'c'), clock).unwrap();
    assert_eq!(region, fixture());
    for (at, byte) in [(10, None), (20, Some(b'a')), (21, Some(b'b')), (31, Some(b'c'))] {
        assert_eq!(read_at(&region, at), Ok(byte.map(large)));
    }
}

#[test]
fn the_functions_that_return_a_version_read_its_value() {
    let region = fixture();
    let newest = now(read::newest(&region, &key())).unwrap().unwrap();
    assert_eq!(newest.value(), Some(&large(b'b')[..]));
    let past = now(read::version_at(&region, &key(), Timestamp(20))).unwrap().unwrap();
    assert_eq!(past.value(), Some(&large(b'a')[..]));
}

#[test]
fn a_lock_is_repeated_prolonged_pushed_and_ended_without_its_value() {
    fn run(region: &mut MapRegion, command: &impl Command) {
        let (_, writes) = region.decide(command, &mut clock()).unwrap();
        assert!(writes.0.iter().filter_map(|it| it.value.as_ref()).all(|it| it.len() < 100));
        region.apply(&writes);
    }
    let (mut region, start_ts) = (fixture(), Timestamp(30));
    let reader = Some(BlockedReader { read_ts: Timestamp(40), ttl_ms: 1000 });
    let check = CheckTxnStatus { start_ts, primary: key(), reader };
    run(&mut region, &prewrite(30, b'x'));
    run(&mut region, &Heartbeat { start_ts, primary: key(), ttl_ms: 2000 });
    run(&mut region, &check);
    let (mut resolved, mut expired, mut later) = (region.clone(), region.clone(), clock());
    run(&mut resolved, &resolve(30, None));
    later.learn_issued(Timestamp::from_ms(9000));
    expired.run(&check, &mut later).unwrap();
    assert_eq!([values(&resolved), values(&expired)], [b"ab"; 2]);
    run(&mut region, &resolve(30, Some(41)));
    assert_eq!(region.get(b"k", Timestamp(41)), Ok(Some(large(b'c'))));
}

#[test]
fn conditions_computations_and_pessimistic_locks_see_the_value() {
    let (mut region, clock) = (fixture(), &mut clock());
    region.run(&resolve(30, None), clock).unwrap();
    let lock = LockKeys::new(Timestamp(40), Timestamp(40), vec![key()]);
    assert_eq!(region.run(&lock, clock).unwrap().versions, [(Some(large(b'b')), Timestamp(21))]);
    for (expected, holds) in [(large(b'b'), true), (large(b'a'), false), (Bytes::new(), false)] {
        let write = write(b'd', Some(Condition::Equals(expected)));
        assert_eq!(region.decide(&write, clock).is_ok(), holds);
        let prewrite = Prewrite { mutations: write.mutations, ..prewrite(40, 0) };
        assert_eq!(region.decide(&prewrite, clock).is_ok(), holds);
    }
    let append = [(key(), vec![Operation::append(b"!")])].into();
    region.run(&ComputedPrewrite::new(prewrite(40, 0), &append), clock).unwrap().unwrap();
    region.run(&resolve(40, Some(50)), clock).unwrap();
    assert_eq!(read_at(&region, 50).unwrap().unwrap(), [&large(b'b')[..], b"!"].concat());
}

#[test]
fn a_successor_replaces_a_version_in_flight_in_the_form_that_it_has() {
    for is_apart in [false, true] {
        let (mut region, latches) = (MapRegion::default(), Latches::default());
        region.set_value_records(is_apart);
        let (first, second) =
            (write(b'a', None), write(b'b', Some(Condition::Equals(large(b'a')))));
        let predecessor = now(latches.acquire(&first));
        let (decided, writes) = region.decide(&first, &mut clock()).unwrap();
        predecessor.set_value_records(is_apart);
        predecessor.set_in_flight(decided.visible_from, None);
        let (mut facts, mut writes) = (now(second.read(&region)).unwrap(), WritesApart(writes));
        now(latches.acquire(&second)).add_versions_in_flight(&mut facts);
        second.decide(&facts, &mut clock(), &mut writes).unwrap();
        region.apply(&writes.0);
        region.sweep(Timestamp(11));
        assert_eq!(read_at(&region, 11), Ok(Some(large(b'a'))));
        region.sweep(Timestamp(12));
        assert_eq!(values(&region), b"b");
    }
}

#[test]
fn a_value_that_is_missing_or_cut_is_an_error_and_can_be_overwritten() {
    for is_cut in [false, true] {
        let (mut region, mut damage) = (fixture(), Writes::default());
        for (family, stored, _) in region.records().filter(|it| it.2.len() == LARGE_BYTES_MIN) {
            match is_cut {
                true => damage.put(family, stored, [&[], &[]]),
                false => damage.delete(family, stored),
            }
        }
        region.apply(&damage);
        for at in [11, 21, 31] {
            let error = read_at(&region, at).unwrap_err().error;
            assert_eq!(error == RecordError::ValueMissing, !is_cut, "{error}");
        }
        assert!(now(read::newest(&region, &key())).is_err());
        assert_eq!(now(read::exists(&region, &key())), Ok(true));
        region.run(&resolve(30, Some(31)), &mut clock()).unwrap();
        assert!(now(write(0, Some(Condition::Equals(large(b'c')))).read(&region)).is_err());
        region.run(&write(b'd', Some(Condition::Exists)), &mut clock()).unwrap();
        assert_eq!(read_at(&region, 50), Ok(Some(large(b'd'))));
    }
}

/// In TiKV a value stayed for ever if compaction had removed its version first (tikv/tikv#9719).
#[test]
fn a_value_goes_after_a_split_although_its_version_has_gone_first() {
    let mut left = fixture();
    left.remove(ColumnFamily::Default, &key().at(Timestamp(11)));
    let mut right = left.split_off(key().stored());
    for region in [&mut left, &mut right] {
        region.sweep(Timestamp(20));
    }
    assert_eq!([&left, &right].map(|it| it.lock_table().replaced_values().bytes), [0, 4096]);
    right.sweep(Timestamp(21));
    assert_eq!(values(&right), b"bc");
    assert!(!right.lock_table().replaced_values().is_due(Timestamp::MAX));
}

#[test]
fn a_value_that_is_replaced_during_a_sweep_is_due_for_the_next() {
    let region = fixture();
    let mut locks = region.lock_table().clone();
    let sweep = locks.begin_sweep(Timestamp(21));
    let (_, writes) = region.decide(&resolve(30, Some(31)), &mut clock()).unwrap();
    let end = writes.0.iter().find(|it| ValueRef::split(&it.key).is_some()).unwrap();
    locks.apply_put(false, &end.key, end.value.as_ref().unwrap()).unwrap();
    locks.complete_sweep(&sweep);
    assert_eq!(locks.replaced_values().due_from, Some(Timestamp(31)));
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn only_whole_references_are_decoded(tail in proptest::collection::vec(0..4_u8, 11..16)) {
        let is_whole = tail.len() == 13 && matches!(tail[0], 1 | 2);
        let with_tail = |bytes: &[u8]| [&bytes[..bytes.len() - 13], &tail].concat();
        for (family, stored, record) in fixture().records() {
            let is_decoded = match family {
                _ if Key::split(stored).is_none() => ValueRef::split(&with_tail(stored)).is_some(),
                ColumnFamily::Lock => Lock::is_valid(with_tail(record)),
                _ => Version::newest(with_tail(record)).is_ok(),
            };
            prop_assert_eq!(is_decoded, is_whole);
        }
    }
}
