//! A region beside the simplest thing that could be right: a list of committed versions. Random
//! transactions run one step at a time, in turn with reads, scans and the removal of versions.

#![expect(clippy::unwrap_used, reason = "a test's helpers panic as the test does")]

use bytes::Bytes;
use pinion_txn::command::{
    AtomicWrite, BatchRollback, Commit, CommitPath, Prewrite, Prewritten, Undecided,
};
use pinion_txn::garbage::{Verdict, judge};
use pinion_txn::record::{Lock, Version};
use pinion_txn::scan::ScanRange;
use pinion_txn::testing::MapRegion;
use pinion_txn::value::{LARGE_BYTES_MIN, ValueRef};
use pinion_txn::{Change, Clock, Condition, Key, Mutation};
use pinion_types::{ColumnFamily, Timestamp, TxnRefusal};
use proptest::prelude::*;
use std::collections::BTreeMap;

/// Callers' keys: among them the empty one, and such as begin another.
const KEYS: [&[u8]; 5] = [b"", b"a", b"a\0", b"b", b"longer than eight bytes"];

#[derive(Clone, Debug)]
enum Step {
    /// Prewrites in one phase or two; `None` deletes. The age is that of what was read, if anything
    /// was.
    Prewrite {
        changes: Vec<(usize, Option<u8>)>,
        age: Option<u64>,
        is_one_phase: bool,
    },
    /// Commits or rolls back an open transaction.
    End {
        which: usize,
        commits: bool,
    },
    /// Without a transaction, if the key has no value or has one.
    Write {
        key: usize,
        value: Option<u8>,
        if_absent: bool,
    },
    Read {
        age: u64,
    },
    /// Whether large values get records of their own from now on.
    ValueRecords(bool),
    /// Versions that no read from now less `age` on needs are removed.
    Collect {
        age: u64,
    },
}

fn step() -> impl Strategy<Value = Step> {
    let key = 0..KEYS.len();
    let change = (key.clone(), proptest::option::of(any::<u8>()));
    let changes = proptest::collection::vec(change, 1..4);
    let age = proptest::option::of(0..4_u64);
    prop_oneof![
        3 => (changes, age, any::<bool>()).prop_map(|(changes, age, is_one_phase)| {
            Step::Prewrite { changes, age, is_one_phase }
        }),
        3 => (any::<usize>(), any::<bool>())
            .prop_map(|(which, commits)| Step::End { which, commits }),
        2 => (key, proptest::option::of(any::<u8>()), any::<bool>())
            .prop_map(|(key, value, if_absent)| Step::Write { key, value, if_absent }),
        3 => (0..20u64).prop_map(|age| Step::Read { age }),
        1 => proptest::bool::weighted(0.8).prop_map(Step::ValueRecords),
        1 => (0..20u64).prop_map(|age| Step::Collect { age }),
    ]
}

/// The values that a key had, by the timestamps of the commits.
type Versions = BTreeMap<Timestamp, Option<Vec<u8>>>;

/// A transaction that has locked keys.
struct OpenTxn {
    start_ts: Timestamp,
    min_commit_ts: Timestamp,
    changes: Vec<Mutation>,
}

struct World {
    region: MapRegion,
    clock: Clock,
    issued: Timestamp,
    open: Vec<OpenTxn>,
    model: BTreeMap<&'static [u8], Versions>,
}

fn change(value: Option<u8>) -> Change {
    let len = |value: u8| [1, LARGE_BYTES_MIN - 1, LARGE_BYTES_MIN, 5000][usize::from(value % 4)];
    value.map_or(Change::Delete, |value| Change::Put(vec![value; len(value)].into()))
}

impl World {
    fn new() -> Self {
        let mut clock = Clock::new(Timestamp::ZERO);
        clock.start(Timestamp(100), Timestamp::ZERO);
        let model = KEYS.iter().map(|key| (*key, Versions::new())).collect();
        let (region, issued) = (MapRegion::default(), Timestamp(100));
        Self { region, clock, issued, open: Vec::new(), model }
    }

    fn issue(&mut self) -> Timestamp {
        self.issued = self.issued.next();
        self.clock.learn_issued(self.issued);
        self.issued
    }

    fn commit(&mut self, changes: &[Mutation], commit_ts: Timestamp) {
        for mutation in changes {
            let caller_key = mutation.key.caller_key();
            let versions = self.model.get_mut(&caller_key[..]).unwrap();
            let last = versions.last_key_value().map(|(last, _)| *last);
            assert!(last.is_none_or(|last| last < commit_ts), "commits are in order");
            versions.insert(commit_ts, mutation.change.value().map(<[u8]>::to_vec));
        }
    }

    fn play(&mut self, step: Step) {
        match step {
            Step::Prewrite { changes, age, is_one_phase } => {
                self.prewrite(changes, age, is_one_phase);
            }
            Step::End { which, commits } if !self.open.is_empty() => {
                let OpenTxn { start_ts, min_commit_ts, changes } =
                    self.open.swap_remove(which % self.open.len());
                let keys = changes.iter().map(|mutation| mutation.key.clone()).collect();
                if commits {
                    let commit = Commit { start_ts, commit_ts: min_commit_ts, keys };
                    self.region.run(&commit, &mut self.clock).unwrap();
                    self.commit(&changes, min_commit_ts);
                } else {
                    let rollback = BatchRollback { start_ts, keys };
                    self.region.run(&rollback, &mut self.clock).unwrap();
                }
            }
            Step::End { .. } => {}
            Step::ValueRecords(are_written) => self.region.set_value_records(are_written),
            Step::Write { key, value, if_absent } => self.write(KEYS[key], value, if_absent),
            Step::Read { age } => self.read(age),
            Step::Collect { age } => self.collect(age),
        }
    }

    fn prewrite(
        &mut self,
        changes: Vec<(usize, Option<u8>)>,
        age: Option<u64>,
        is_one_phase: bool,
    ) {
        let start_ts = self.issue();
        let read_ts = age.map(|age| Timestamp(start_ts.0 - age));
        let mutations = changes.into_iter();
        let mutations =
            mutations.map(|(key, value)| Mutation::new(Key::new(KEYS[key]), change(value)));
        let mutations = Mutation::normalized(mutations.collect()).unwrap();
        let prewrite = Prewrite {
            start_ts,
            read_ts,
            observed_ts: Timestamp::ZERO,
            primary: mutations[0].key.clone(),
            ttl_ms: 1,
            mutations: mutations.clone(),
            path: if is_one_phase { CommitPath::OnePhase } else { CommitPath::TwoPhase },
        };
        let is_locked = |there: &Mutation| self.region.lock_table().get(&there.key).is_some();
        let has_lock = mutations.iter().any(is_locked);
        let has_conflict = mutations.iter().any(|there| {
            let versions = &self.model[&there.key.caller_key()[..]];
            let last = versions.last_key_value().map(|(last, _)| *last);
            read_ts.is_some_and(|read_ts| last > Some(read_ts))
        });
        match self.region.run(&prewrite, &mut self.clock) {
            Err(Undecided::Refused(TxnRefusal::TooOld(safe_point))) => {
                assert!(read_ts.is_some_and(|read_ts| read_ts < safe_point));
            }
            Ok(_) if has_lock || has_conflict => panic!("{mutations:?} should be refused"),
            Ok(Prewritten::Committed(commit_ts)) => self.commit(&mutations, commit_ts),
            Ok(Prewritten::Locked(min_commit_ts)) => {
                self.open.push(OpenTxn { start_ts, min_commit_ts, changes: mutations });
            }
            Err(Undecided::Blocked(_)) => assert!(has_lock),
            Err(Undecided::Refused(TxnRefusal::Conflict { .. })) => assert!(has_conflict),
            Err(error) => panic!("{error:?}"),
        }
    }

    fn write(&mut self, key: &'static [u8], value: Option<u8>, if_absent: bool) {
        let condition = match self.model[key].last_key_value() {
            _ if if_absent => Condition::Absent,
            Some((_, Some(last))) if value > Some(127) => Condition::Equals(last.clone().into()),
            _ => Condition::Exists,
        };
        let mutation =
            Mutation { key: Key::new(key), change: change(value), condition: Some(condition) };
        let mutations = vec![mutation];
        let write = AtomicWrite { observed_ts: Timestamp::ZERO, mutations: mutations.clone() };
        let last = self.model[key].last_key_value();
        let has_value = last.is_some_and(|(_, value)| value.is_some());
        let mut result = self.region.run(&write, &mut self.clock);
        if result == Err(Undecided::NeedsTimestamp) {
            self.issue();
            result = self.region.run(&write, &mut self.clock);
        }
        match result {
            Ok(commit_ts) => {
                assert_ne!(has_value, if_absent);
                self.commit(&mutations, commit_ts);
            }
            Err(Undecided::Blocked(_)) => {
                assert!(self.region.lock_table().get(&Key::new(key)).is_some());
            }
            Err(Undecided::Refused(TxnRefusal::ConditionFailed(_))) => {
                assert_eq!(has_value, if_absent);
            }
            Err(error) => panic!("{error:?}"),
        }
    }

    /// Reads and scans everything at a timestamp, whatever of it is not locked.
    fn read(&mut self, age: u64) {
        let at = Timestamp(self.issued.0 - age).max(self.clock.gc_safe_point());
        self.clock.admit_read(at).unwrap();
        let mut expected = Vec::new();
        let mut first_lock = None;
        for (key, versions) in &self.model {
            let value = versions.range(..=at).next_back().and_then(|(_, value)| value.as_deref());
            match self.region.get(key, at) {
                Ok(found) => assert_eq!(found.as_deref(), value, "{key:?} at {at}"),
                Err(lock) => {
                    assert!(lock.min_commit_ts <= at);
                    first_lock = first_lock.or(Some(lock.key));
                }
            }
            if let Some(value) = value.filter(|_| first_lock.is_none()) {
                expected.push((key.to_vec(), Bytes::copy_from_slice(value)));
            }
        }
        let range = ScanRange { start: b"x", end: b"y", is_reverse: false };
        let (pairs, _) = self.region.scan_at(range, at, usize::MAX);
        assert_eq!(pairs, expected, "a scan at {at}");
        if first_lock.is_none() {
            let range = ScanRange { is_reverse: true, ..range };
            expected.reverse();
            assert_eq!(self.region.scan_at(range, at, usize::MAX).0, expected);
        }
    }

    fn collect(&mut self, age: u64) {
        let oldest = self.open.iter().map(|open| open.start_ts).min();
        let safe_point = Timestamp(self.issued.0 - age).min(oldest.unwrap_or(Timestamp::MAX));
        self.clock.raise_safe_points(safe_point, safe_point);
        let safe_point = self.clock.gc_safe_point();
        let records = self.region.records();
        let dead: Vec<_> = records
            .filter(|(family, key, value)| judge(*family, key, value, safe_point) != Verdict::Keep)
            .map(|(family, key, _)| (family, key.clone()))
            .collect();
        for (family, key) in dead {
            self.region.remove(family, &key);
        }
        self.region.sweep(safe_point);
        self.check_value_records();
    }

    /// After a collection, the value records are exactly those of the locks and versions.
    fn check_value_records(&self) {
        let (mut present, mut named) = (Vec::new(), Vec::new());
        for (family, stored, record) in self.region.records() {
            let Some((key, ts)) = Key::parse(stored) else {
                assert!(ValueRef::split(stored).is_some(), "{stored:?}");
                present.extend((family == ColumnFamily::Default).then(|| stored.to_vec()));
                continue;
            };
            let reference = match (family, ts) {
                (ColumnFamily::Lock, Some(_)) => None,
                (ColumnFamily::Lock, None) => Lock::decode(&record[..]).unwrap().reference(),
                (_, Some(ts)) => Version::past(ts, &record[..]).unwrap().unread(),
                (_, None) => Version::newest(&record[..]).unwrap().unread(),
            };
            named.extend(reference.map(|reference| reference.stored_key(&key).to_vec()));
        }
        named.sort();
        assert_eq!(present, named);
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 2000,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_region_is_a_list_of_versions(steps in proptest::collection::vec(step(), 1..60)) {
        let mut world = World::new();
        for step in steps {
            world.play(step);
        }
        world.collect(0);
        world.read(0);
    }
}
