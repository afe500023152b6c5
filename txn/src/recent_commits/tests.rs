//! The cache saves reads, changes no answer, and keeps its bounds.

use super::*;
use crate::command::{Command as _, CommitPath, Prewrite, Undecided};
use crate::reader::Entry;
use crate::testing::{MapRegion, Writes, now};
use crate::{Change, Clock, LockTable, Mutation, Reader};
use bytes::Bytes;
use pinion_types::{ColumnFamily, TxnRefusal};
use proptest::prelude::*;
use std::ops::Range;

const SCOPE: Scope =
    Scope { region: RegionId(1), term: Term(1), version: 1, lost_at: Timestamp::ZERO };

/// A leader with the cache. Each commit takes the next timestamp.
struct Leader {
    region: MapRegion,
    cache: RecentCommits,
    scope: Scope,
    latest_ts: Timestamp,
}

impl Reader for Leader {
    type Error = <MapRegion as Reader>::Error;
    type Value = Bytes;
    type Cursor = <MapRegion as Reader>::Cursor;

    fn locks<T>(&self, look: impl FnOnce(&LockTable) -> T) -> T {
        self.region.locks(look)
    }

    fn recent_commits(&self) -> Option<RegionCommits<'_>> {
        Some(self.cache.of(self.scope))
    }

    fn get(
        &self,
        family: ColumnFamily,
        key: &[u8],
    ) -> impl Future<Output = Result<Option<Bytes>, Self::Error>> {
        Reader::get(&self.region, family, key)
    }

    fn first(
        &self,
        family: ColumnFamily,
        range: Range<&[u8]>,
    ) -> impl Future<Output = Result<Option<Entry<Bytes>>, Self::Error>> {
        self.region.first(family, range)
    }

    fn scan(&self, family: ColumnFamily, range: Range<&[u8]>, is_reverse: bool) -> Self::Cursor {
        self.region.scan(family, range, is_reverse)
    }
}

impl Leader {
    fn new() -> Self {
        let (region, cache) = Default::default();
        Self { region, cache, scope: SCOPE, latest_ts: Timestamp::ZERO }
    }

    fn begin(&mut self) -> Timestamp {
        self.latest_ts = self.latest_ts.next();
        self.latest_ts
    }

    /// Commits a blind put. The error is the timestamp of the transaction's earlier commit.
    fn commit(&mut self, start_ts: Timestamp) -> Result<Timestamp, Timestamp> {
        let prewrite = Prewrite {
            start_ts,
            read_ts: None,
            observed_ts: Timestamp::ZERO,
            primary: Key::new(b"a"),
            ttl_ms: 1,
            mutations: vec![Mutation::new(Key::new(b"a"), Change::Put(Bytes::new()))],
            path: CommitPath::OnePhase,
        };
        let (mut clock, mut writes) = (Clock::new(Timestamp::ZERO), Writes::default());
        clock.start(self.latest_ts, Timestamp::ZERO);
        let facts = now(prewrite.read(self)).unwrap();
        match prewrite.decide(&facts, &mut clock, &mut writes) {
            Ok(_) => self.region.apply(&writes),
            Err(Undecided::Refused(TxnRefusal::Committed(commit_ts))) => return Err(commit_ts),
            Err(other) => panic!("{other:?}"),
        }
        Ok(self.begin())
    }
}

#[test]
fn a_commit_reads_few_versions_with_any_number_of_callers() {
    for callers in [64, 1000] {
        let mut leader = Leader::new();
        let mut open: Vec<_> = (0..callers).map(|_| leader.begin()).collect();
        for turn in 0..3 * callers {
            let caller = turn * 7 % callers;
            leader.commit(open[caller]).unwrap();
            open[caller] = leader.begin();
        }
        let read = leader.cache.versions_read();
        assert!(read <= 3 * callers as u64 + 200, "{callers} callers have read {read} versions");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    #[test]
    fn every_transaction_commits_once(
        steps in proptest::collection::vec((0..100_u8, any::<prop::sample::Index>()), 400),
    ) {
        let mut leader = Leader::new();
        let mut begun = vec![(leader.begin(), None)];
        for (kind, index) in steps {
            match kind {
                0 => leader.scope.term.0 += 1,
                // These commits search nothing, so the cache does not hear of them.
                1 | 2 => {
                    for _ in 0..index.index(2 * OLDER_VERSIONS_MAX) {
                        let start_ts = leader.begin();
                        begun.push((start_ts, leader.commit(start_ts).ok()));
                    }
                }
                3..40 => begun.push((leader.begin(), None)),
                _ => {
                    let among = if kind < 60 { begun.len() } else { begun.len().min(8) };
                    let at = begun.len() - 1 - index.index(among);
                    let (start_ts, committed) = &mut begun[at];
                    let outcome = leader.commit(*start_ts);
                    prop_assert_eq!(outcome.err(), *committed);
                    *committed = committed.or(outcome.ok());
                }
            }
        }
    }
}

/// A search of the transactions with these even starts, each of which has committed one later.
fn search(starts: Range<u64>) -> Search {
    let mut versions = starts.clone().rev().filter(|ts| ts % 2 == 0).map(Timestamp);
    let (after, newest) = (Timestamp(starts.start), versions.next().unwrap());
    let mut search = Search::new(after, after, (newest, newest.next()));
    assert!(versions.all(|start_ts| search.add(start_ts, start_ts.next())));
    search
}

#[test]
fn a_full_cache_does_not_vouch_for_what_it_has_dropped() {
    let (cache, key) = (RecentCommits::default(), Key::new(b"a"));
    let (commits, step) = (cache.of(SCOPE), STARTS_MAX as u64 / 2);
    // The first search is too long to be kept whole.
    commits.add(&key, &search(0..4 * step));
    for number in 4..10 {
        for start_ts in (0..number * step).step_by(2).map(Timestamp) {
            let cached = commits.get(&key, start_ts);
            assert!(cached.is_none_or(|it| it == Cached::Committed(start_ts.next())));
        }
        commits.add(&key, &search(number * step - 1..(number + 1) * step));
        assert!(cache.0.borrow().starts <= STARTS_MAX);
    }
    assert_eq!(commits.get(&key, Timestamp(1)), None);
    let (recent, through) = (Timestamp(8 * step + 1), Timestamp(10 * step - 1));
    assert_eq!(commits.get(&key, recent), Some(Cached::AbsentThrough(through)));
    assert_eq!(cache.of(Scope { version: 2, ..SCOPE }).get(&key, recent), None);

    for number in 0..2 * KEYS_MAX {
        commits.add(&Key::new(&number.to_be_bytes()), &search(0..1000));
    }
    let table = cache.0.borrow();
    assert_eq!(table.keys.len(), KEYS_MAX);
    assert_eq!(table.keys.values().map(|known| known.starts.len()).sum::<usize>(), table.starts);
    assert!(table.starts <= STARTS_MAX);
}
