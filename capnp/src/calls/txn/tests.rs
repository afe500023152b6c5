//! Every call and every answer is read as it was written.

use super::*;
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;
use bytes::Bytes;
use capnp::message::Builder;
use capnp::traits::Owned;
use pinion_txn::command::{self, BlockedReader, CommitPath, Prewritten, SecondaryLocks, TxnStatus};
use pinion_txn::read::{Fate, KnownTransactions};
use pinion_txn::{Change, Condition, Key, Mutation};
use pinion_types::{LockInfo, Oversized, RegionId, Timestamp};
use std::fmt::Debug;
use std::time::Duration;

fn header() -> Header {
    let mut known = KnownTransactions::default();
    known.add(Timestamp(3), Fate::Committed(Timestamp(4)));
    known.add(Timestamp(5), Fate::NotUntil(Timestamp::MAX));
    Header {
        context: Some(Box::new(crate::Context { region: RegionId(7), ..Default::default() })),
        observed_ts: Timestamp(9),
        issued_ts: Timestamp(8),
        timeout: Some(Duration::from_secs(1)),
        lock_wait: Duration::from_millis(10),
        known,
        shrunk_prefixes: Vec::new(),
        report: super::TxnReport::default(),
    }
}

fn read_back<C: TxnCommand + Clone + Debug>(command: &C)
where
    InRegion<C>: Call<Params = C::Params>,
{
    let call = InRegion { header: header(), command: command.clone() };
    let mut message = Builder::new_default();
    call.write(message.init_root::<<C::Params as Owned>::Builder<'_>>());
    let params = message.get_root_as_reader::<<C::Params as Owned>::Reader<'_>>().unwrap();
    let read = InRegion::<C>::read(params, &RequestLimits::default()).unwrap();
    assert_eq!(format!("{read:?}"), format!("{call:?}"));
}

fn key(key: &str) -> Key {
    Key::new(key.as_bytes())
}

#[test]
fn calls_read_back() {
    let start_ts = Timestamp(11);
    let keys = vec![key("a"), key("b")];
    read_back(&GetKeys { keys: keys.clone(), read_ts: None });
    read_back(&GetKeys { keys: keys.clone(), read_ts: Some(start_ts) });
    read_back(&KeysAt(vec![(key("a"), start_ts), (key("a"), start_ts.next())]));
    read_back(&ScanKeys {
        start: b"a".to_vec(),
        end: Vec::new(),
        read_ts: start_ts,
        limit: 7,
        bytes_max: 100,
        is_reverse: true,
        keys_only: true,
    });
    let mutation =
        |key: &str, change, condition| Mutation { key: self::key(key), change, condition };
    let value = || Bytes::from_static(b"value");
    let mutations = vec![
        mutation("a", Change::Put(value()), Some(Condition::Absent)),
        mutation("b", Change::Delete, Some(Condition::Equals(value()))),
        mutation("c", Change::Check, Some(Condition::UnchangedSince(Timestamp(2)))),
        mutation("d", Change::Put(Bytes::new()), Some(Condition::Exists)),
        mutation("e", Change::Check, None),
    ];
    let secondaries = [b"b", b"c", b"d", b"e"].map(|key| Bytes::from_static(key)).to_vec();
    for path in [CommitPath::TwoPhase, CommitPath::OnePhase, CommitPath::Async { secondaries }] {
        read_back(&command::Prewrite {
            start_ts,
            read_ts: Some(Timestamp(12)),
            observed_ts: header().observed_ts,
            primary: key("a"),
            ttl_ms: 3000,
            mutations: mutations.clone(),
            path,
        });
    }
    read_back(&command::Commit { start_ts, commit_ts: Timestamp(13), keys: keys.clone() });
    read_back(&command::BatchRollback { start_ts, keys: keys.clone() });
    for reader in [None, Some(BlockedReader { read_ts: Timestamp(14), ttl_ms: 3000 })] {
        read_back(&command::CheckTxnStatus { start_ts, primary: key("a"), reader });
        read_back(&command::CheckSecondaryLocks { start_ts, keys: keys.clone(), reader });
    }
    read_back(&ResolveLocks { start_ts, commit_ts: None });
    read_back(&ResolveLocks { start_ts, commit_ts: Some(Timestamp(15)) });
    read_back(&command::Heartbeat { start_ts, primary: key("a"), ttl_ms: 9 });
    let ranges = vec![(b"a".to_vec(), Vec::new())];
    let (from_ts, to_ts) = (Timestamp(11), Timestamp(16));
    read_back(&RefreshKeys { start_ts, from_ts, to_ts, keys, ranges });
    read_back(&command::AtomicWrite { observed_ts: header().observed_ts, mutations });
    let (start, end) = (b"a".to_vec(), b"b".to_vec());
    read_back(&ScanLocks { start, end, started_before: start_ts, limit: 3 });
}

#[test]
fn a_prewrite_that_others_could_end_in_part_is_refused() {
    let keys = ["a", "b", "c"].map(|key| Mutation::new(self::key(key), Change::Delete)).to_vec();
    let read = |primary: &str, path| {
        let command = command::Prewrite {
            start_ts: Timestamp(11),
            read_ts: Some(Timestamp(11)),
            observed_ts: Timestamp::ZERO,
            primary: key(primary),
            ttl_ms: 3000,
            mutations: keys.clone(),
            path,
        };
        let call = InRegion { header: header(), command };
        let mut message = Builder::new_default();
        call.write(message.init_root());
        let params = message.get_root_as_reader().unwrap();
        InRegion::<command::Prewrite>::read(params, &RequestLimits::default()).map(drop)
    };
    let listed = |keys: &[&'static str]| CommitPath::Async {
        secondaries: keys.iter().map(|key| Bytes::from_static(key.as_bytes())).collect(),
    };
    assert!(read("a", CommitPath::OnePhase).is_ok());
    assert!(read("d", CommitPath::OnePhase).is_err());
    assert!(read("d", CommitPath::TwoPhase).is_ok());
    assert!(read("a", listed(&["b", "c", "d"])).is_ok());
    assert!(read("a", listed(&["b", "d"])).is_err(), "c is not listed");
    assert!(read("d", listed(&[])).is_ok(), "the call with the primary key has the list");
}

fn answer_back<T: Debug>(answer: Result<T, TxnRefusal>)
where
    Result<T, TxnRefusal>: Answer,
{
    type Results<T> = <Result<T, TxnRefusal> as Answer>::Results;
    let mut message = Builder::new_default();
    answer.write(message.init_root::<<Results<T> as Owned>::Builder<'_>>());
    let results = message.get_root_as_reader::<<Results<T> as Owned>::Reader<'_>>().unwrap();
    let read = <Result<T, TxnRefusal> as Answer>::read(results).unwrap();
    assert_eq!(format!("{read:?}"), format!("{:?}", answer_of(answer)));
}

#[test]
fn answers_and_refusals_read_back() {
    let ts = Timestamp(11);
    let lock = LockInfo {
        key: b"a".to_vec(),
        primary: b"b".to_vec(),
        start_ts: ts,
        ttl_ms: 3000,
        min_commit_ts: ts.next(),
        is_async: true,
    };
    let found = Found { value: Some(Bytes::from_static(b"v")), commit_ts: ts };
    answer_back(Ok(vec![Some(found.clone()), None, Some(Found::default())]));
    answer_back(Ok(vec![found, Found::default()]));
    let pair = TxnPair { key: b"a".to_vec(), value: Bytes::from_static(b"v"), commit_ts: ts };
    answer_back(Ok(TxnPage { pairs: vec![pair], resume: Some(b"b".to_vec()) }));
    answer_back(Ok(Prewritten::Locked(ts)));
    answer_back(Ok(Prewritten::Committed(ts)));
    answer_back(Ok(TxnStatus::Committed(ts)));
    answer_back(Ok(TxnStatus::RolledBack));
    answer_back(Ok(TxnStatus::NotLocked));
    answer_back(Ok(TxnStatus::Locked(lock.clone())));
    answer_back(Ok(TxnStatus::LockedAsync(lock.clone(), vec![b"c".to_vec()])));
    answer_back(Ok(SecondaryLocks::Committed(ts)));
    answer_back(Ok(SecondaryLocks::RolledBack));
    answer_back(Ok(SecondaryLocks::AllLocked(ts)));
    answer_back(Ok(SecondaryLocks::NotLocked));
    answer_back(Ok(Resolved { locks: 7, has_more: true }));
    answer_back(Ok(7u64));
    answer_back(Ok(ts));
    answer_back(Ok(LockPage { locks: vec![lock.clone()], resume: None }));
    answer_back(Ok(()));
    let key = || b"k".to_vec();
    let refusals = [
        TxnRefusal::Store(Refusal::StaleCommand),
        TxnRefusal::Locked(lock),
        TxnRefusal::Conflict { key: key(), start_ts: ts, commit_ts: ts.next() },
        TxnRefusal::Committed(ts),
        TxnRefusal::RolledBack,
        TxnRefusal::LockNotFound(key()),
        TxnRefusal::CommitTsTooLow(ts),
        TxnRefusal::ConditionFailed(key()),
        TxnRefusal::RefreshFailed(key()),
        TxnRefusal::TooOld(ts),
        TxnRefusal::FromFuture(ts),
        TxnRefusal::TooLarge { what: Oversized::other("keys"), limit: 1, got: 2 },
    ];
    for refusal in refusals {
        answer_back::<()>(Err(refusal));
    }
}

#[test]
fn what_makes_no_sense_is_refused() {
    let refused = |call: &Prewrite| {
        let mut message = Builder::new_default();
        call.write(message.init_root());
        let params = message.get_root_as_reader().unwrap();
        match Prewrite::read(params, &RequestLimits::default()) {
            Err(DecodeError::Refused(refusal)) => refusal.to_string(),
            other => panic!("{other:?}"),
        }
    };
    let mutation = Mutation::new(key("a"), Change::Put(Bytes::from(vec![0; 64 << 10])));
    let command = command::Prewrite {
        start_ts: Timestamp(11),
        read_ts: Some(Timestamp(11)),
        observed_ts: Timestamp(0),
        primary: key("a"),
        ttl_ms: 3000,
        mutations: vec![mutation.clone()],
        path: CommitPath::TwoPhase,
    };
    let call = |command| InRegion { header: header(), command };
    let early = command::Prewrite { read_ts: Some(Timestamp(10)), ..command.clone() };
    assert!(refused(&call(early)).contains("before the transaction began"));
    let no_start = command::Prewrite { start_ts: Timestamp(0), ..command.clone() };
    assert!(refused(&call(no_start)).contains("no transaction"));
    let large = Mutation::new(key("a"), Change::Put(Bytes::from(vec![0; (8 << 20) + 1])));
    let too_large = command::Prewrite { mutations: vec![large], ..command.clone() };
    assert!(refused(&call(too_large)).contains("; the limit is "));
    let check = Mutation::new(key("a"), Change::Check);
    let twice = command::Prewrite { mutations: vec![mutation, check], ..command.clone() };
    assert!(refused(&call(twice)).contains("named twice"));
    let no_key = command::Prewrite { primary: key(""), ..command };
    assert!(refused(&call(no_key)).contains("the key is empty"));
}
