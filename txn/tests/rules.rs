//! Rules of transactions that matter only after a certain order of events, each with that order.

use pinion_txn::command::{
    BatchRollback, Commit, CommitPath, Prewrite, Prewritten, ResolveLock, Undecided,
};
use pinion_txn::read::{self, KnownTransactions};
use pinion_txn::reader::Entry;
use pinion_txn::scan::{self, ScanEnd, ScanRange};
use pinion_txn::testing::{MapRegion, now};
use pinion_txn::{Change, Clock, Key, LockTable, Mutation, Reader};
use pinion_types::{ColumnFamily, Refusal, Timestamp, TxnRefusal};
use std::cell::RefCell;
use std::future::ready;
use std::ops::{ControlFlow, Range};

const KEY: &[u8] = b"key";

/// A region of a leader that has heard of this timestamp.
fn region(issued: u64) -> (MapRegion, Clock) {
    let mut clock = Clock::new(Timestamp::ZERO);
    clock.start(Timestamp::ZERO, Timestamp::ZERO);
    clock.learn_issued(Timestamp(issued));
    (MapRegion::default(), clock)
}

/// A transaction that puts its start as the value of [`KEY`].
fn put(start_ts: u64, path: CommitPath) -> Prewrite {
    let change = Change::Put(start_ts.to_string().into());
    Prewrite {
        start_ts: Timestamp(start_ts),
        read_ts: Some(Timestamp(start_ts)),
        observed_ts: Timestamp::ZERO,
        primary: Key::new(KEY),
        ttl_ms: 3000,
        mutations: vec![Mutation::new(Key::new(KEY), change)],
        path,
    }
}

#[test]
fn a_commit_is_above_all_that_its_client_has_seen() {
    let (mut region, mut clock) = region(100);
    let observed_ts = Timestamp(50);
    let prewrite = Prewrite { observed_ts, ..put(10, CommitPath::OnePhase) };
    assert_eq!(region.run(&prewrite, &mut clock), Ok(Prewritten::Committed(Timestamp(51))));
}

#[test]
fn a_prewrite_from_before_the_txn_safe_point_is_refused() {
    let (mut region, mut clock) = region(100);
    clock.raise_safe_points(Timestamp(20), Timestamp(5));
    let refused = region.run(&put(19, CommitPath::TwoPhase), &mut clock);
    assert_eq!(refused, Err(Undecided::Refused(TxnRefusal::TooOld(Timestamp(20)))));
    assert!(region.run(&put(20, CommitPath::TwoPhase), &mut clock).is_ok());
}

#[test]
fn the_version_before_one_that_was_collected_is_not_taken_for_it() {
    let (mut region, mut clock) = region(100);
    for start_ts in [9, 19, 29] {
        let committed = region.run(&put(start_ts, CommitPath::OnePhase), &mut clock);
        assert_eq!(committed, Ok(Prewritten::Committed(Timestamp(start_ts + 1))));
    }
    assert_eq!(region.get(KEY, Timestamp(25)).unwrap().as_deref(), Some(&b"19"[..]));
    region.remove(ColumnFamily::Default, &Key::new(KEY).at(Timestamp(20)));
    assert_eq!(region.get(KEY, Timestamp(25)), Ok(None));
    assert_eq!(region.get(KEY, Timestamp(15)).unwrap().as_deref(), Some(&b"9"[..]));
}

#[test]
fn an_async_commit_blocks_who_reads_the_newest_version() {
    let newest = |path| {
        let (mut region, mut clock) = region(100);
        region.run(&put(9, path), &mut clock).unwrap();
        let known = KnownTransactions::default();
        now(read::get_newest(&region, &[Key::new(KEY)], Timestamp::ZERO, &known)).unwrap()
    };
    // It is committed if its other keys are locked, too.
    let path = CommitPath::Async { secondaries: vec![b"other".to_vec().into()] };
    assert_eq!(newest(path).unwrap_err().start_ts, Timestamp(9));
    // Its own commit is still to come, above the reader.
    assert!(newest(CommitPath::TwoPhase).is_ok_and(|(_, found)| found[0].is_none()));
}

#[test]
fn a_client_does_not_roll_back_what_may_be_committed() {
    let (mut region, mut clock) = region(100);
    let path = CommitPath::Async { secondaries: vec![b"other".to_vec().into()] };
    region.run(&put(9, path), &mut clock).unwrap();
    let rollback = BatchRollback { start_ts: Timestamp(9), keys: vec![Key::new(KEY)] };
    let refused = region.run(&rollback, &mut clock);
    assert!(matches!(refused, Err(Undecided::Blocked(_))), "{refused:?}");
}

#[test]
fn nobody_knows_whether_a_transaction_committed_whose_version_may_be_removed() {
    let (mut region, mut clock) = region(100);
    clock.raise_safe_points(Timestamp(30), Timestamp(20));
    let rollback = |start_ts| BatchRollback { start_ts, keys: vec![Key::new(KEY)] };
    let refused = region.run(&rollback(Timestamp(19)), &mut clock);
    assert_eq!(refused, Err(Undecided::Refused(TxnRefusal::TooOld(Timestamp(20)))));
    assert_eq!(region.run(&rollback(Timestamp(20)), &mut clock), Ok(()));
}

#[test]
fn who_has_read_nothing_commits_above_the_changes_of_others() {
    let (mut region, mut clock) = region(100);
    let committed = region.run(&put(30, CommitPath::OnePhase), &mut clock);
    assert_eq!(committed, Ok(Prewritten::Committed(Timestamp(31))));
    let refused = region.run(&put(10, CommitPath::OnePhase), &mut clock);
    assert!(matches!(refused, Err(Undecided::Refused(TxnRefusal::Conflict { .. }))), "{refused:?}");
    let blind = Prewrite { read_ts: None, ..put(10, CommitPath::OnePhase) };
    assert_eq!(region.run(&blind, &mut clock), Ok(Prewritten::Committed(Timestamp(32))));
    // A late copy changes nothing, though others have changed the key since.
    let later = Prewrite { read_ts: None, ..put(20, CommitPath::TwoPhase) };
    assert_eq!(region.run(&later, &mut clock), Ok(Prewritten::Locked(Timestamp(33))));
    let ended = region.run(&blind, &mut clock);
    assert_eq!(ended, Err(Undecided::Refused(TxnRefusal::Committed(Timestamp(32)))));
    assert_eq!(region.get(KEY, Timestamp(32)).unwrap().as_deref(), Some(&b"10"[..]));
}

#[test]
fn a_scan_over_many_deleted_keys_pauses_and_goes_on() {
    let (mut region, mut clock) = region(100);
    let keys: Vec<Key> = (0..25_000_u32).map(|number| Key::new(&number.to_be_bytes())).collect();
    let mut mutations: Vec<_> =
        keys.iter().map(|key| Mutation::new(key.clone(), Change::Delete)).collect();
    mutations.push(Mutation::new(Key::new(KEY), Change::Put("value".into())));
    let deletes = Prewrite { mutations, ..put(10, CommitPath::OnePhase) };
    region.run(&deletes, &mut clock).unwrap();
    let end = Key::new(KEY).end();
    let scan = |start: &[u8]| {
        let range = ScanRange { start, end: &end, is_reverse: false };
        region.scan_at(range, Timestamp(50), 10)
    };
    let (pairs, paused) = scan(&[]);
    assert_eq!((pairs, &paused), (Vec::new(), &ScanEnd::Paused(keys[19_999].clone())));
    let pair = (KEY.to_vec(), "value".into());
    assert_eq!(scan(&keys[19_999].end()), (vec![pair], ScanEnd::Complete));
}

/// A one-phase commit of these keys, by a transaction that has read nothing.
fn blind_puts(start_ts: u64, keys: &[&[u8]]) -> Prewrite {
    let mutation = |key: &&[u8]| Mutation::new(Key::new(key), Change::Put("value".into()));
    let (primary, mutations) = (Key::new(keys[0]), keys.iter().map(mutation).collect());
    Prewrite { read_ts: None, primary, mutations, ..put(start_ts, CommitPath::OnePhase) }
}

#[test]
fn a_repeated_one_phase_commit_is_recognized_whichever_of_its_versions_were_replaced() {
    let keys: [&[u8]; 2] = [b"a", b"b"];
    for replaced in [&keys[..1], &keys[1..], &keys] {
        let (mut region, mut clock) = region(100);
        region.run(&blind_puts(5, &keys), &mut clock).unwrap();
        region.run(&blind_puts(10, &keys), &mut clock).unwrap();
        region.run(&blind_puts(20, replaced), &mut clock).unwrap();
        let again = region.run(&blind_puts(10, &keys), &mut clock);
        assert_eq!(again, Err(Undecided::Refused(TxnRefusal::Committed(Timestamp(11)))));
    }
}

#[test]
fn a_repeated_one_phase_commit_is_recognized_without_the_record_of_its_check() {
    let (mut region, mut clock) = region(100);
    let mut commit = blind_puts(10, &[b"a", b"b"]);
    commit.mutations[0].change = Change::Check;
    for prewrite in [&blind_puts(5, &[b"a"]), &commit, &blind_puts(20, &[b"b"])] {
        region.run(prewrite, &mut clock).unwrap();
    }
    clock.raise_safe_points(Timestamp(15), Timestamp(15));
    region.remove(ColumnFamily::Lock, &Key::new(b"a").at(Timestamp(10)));
    let again = region.run(&commit, &mut clock);
    assert_eq!(again, Err(Undecided::Refused(TxnRefusal::Committed(Timestamp(11)))));
}

#[test]
fn a_transaction_keeps_to_its_commit_path() {
    let asynchronous = || CommitPath::Async { secondaries: vec![b"other".to_vec().into()] };
    for (first, second) in [
        (asynchronous(), CommitPath::TwoPhase),
        (asynchronous(), CommitPath::OnePhase),
        (CommitPath::TwoPhase, asynchronous()),
        (CommitPath::TwoPhase, CommitPath::OnePhase),
    ] {
        let (mut region, mut clock) = region(100);
        region.run(&put(9, first), &mut clock).unwrap();
        let before = region.clone();
        let refusal = Refusal::invalid("the transaction has begun to commit in another way");
        assert_eq!(region.run(&put(9, second), &mut clock), Err(TxnRefusal::from(refusal).into()));
        assert_eq!(region, before);
    }
}

#[test]
fn a_commit_before_its_start_or_below_its_lock_is_refused() {
    let (mut region, mut clock) = region(100);
    clock.admit_read(Timestamp(50)).unwrap();
    region.run(&put(9, CommitPath::TwoPhase), &mut clock).unwrap();
    let (before, start_ts) = (region.clone(), Timestamp(9));
    let too_low = Undecided::Refused(TxnRefusal::CommitTsTooLow(Timestamp(51)));
    for commit_ts in [5, 9, 50].map(Timestamp) {
        let keys = vec![Key::new(KEY)];
        let commit = Commit { start_ts, commit_ts, keys: keys.clone() };
        assert_eq!(region.run(&commit, &mut clock).unwrap_err(), too_low);
        let resolve = ResolveLock { start_ts, commit_ts: Some(commit_ts), keys };
        assert_eq!(region.run(&resolve, &mut clock).unwrap_err(), too_low);
        assert_eq!(region, before);
    }
}

/// A region that changes while it is read.
struct ChangingRegion(RefCell<MapRegion>);

impl Reader for ChangingRegion {
    type Error = <MapRegion as Reader>::Error;
    type Value = <MapRegion as Reader>::Value;
    type Cursor = <MapRegion as Reader>::Cursor;

    fn locks<T>(&self, look: impl FnOnce(&LockTable) -> T) -> T {
        self.0.borrow().locks(look)
    }

    fn get(
        &self,
        family: ColumnFamily,
        key: &[u8],
    ) -> impl Future<Output = Result<Option<Self::Value>, Self::Error>> {
        ready(now(Reader::get(&*self.0.borrow(), family, key)))
    }

    fn first(
        &self,
        family: ColumnFamily,
        range: Range<&[u8]>,
    ) -> impl Future<Output = Result<Option<Entry<Self::Value>>, Self::Error>> {
        ready(now(self.0.borrow().first(family, range)))
    }

    fn scan(&self, family: ColumnFamily, range: Range<&[u8]>, is_reverse: bool) -> Self::Cursor {
        Reader::scan(&*self.0.borrow(), family, range, is_reverse)
    }
}

#[test]
fn a_scan_does_not_miss_a_lock_that_is_committed_while_it_reads() {
    let (mut region, mut clock) = region(100);
    region.run(&blind_puts(5, &[b"a"]), &mut clock).unwrap();
    region.run(&put(9, CommitPath::TwoPhase), &mut clock).unwrap();
    let region = ChangingRegion(RefCell::new(region));
    let commit =
        Commit { start_ts: Timestamp(9), commit_ts: Timestamp(10), keys: vec![Key::new(KEY)] };
    let take = |_: &Key, _: &[u8], _| {
        region.0.borrow_mut().run(&commit, &mut clock).unwrap();
        ControlFlow::Continue(())
    };
    let range = ScanRange { start: b"x", end: b"y", is_reverse: false };
    let known = KnownTransactions::default();
    let ended = now(scan::scan(&region, range, Timestamp(20), &known, take)).unwrap();
    // Its view of the versions is from before the commit, so it must come again for this key.
    assert!(matches!(&ended, ScanEnd::Blocked(lock) if lock.key == KEY), "{ended:?}");
    assert!(region.locks(LockTable::is_empty));
}
