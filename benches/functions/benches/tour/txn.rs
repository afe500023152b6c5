//! The rules of a two-phase commit: a prewrite and a commit that overwrite keys.
//!
//! The records are in a map in memory. `cluster/transfer-two-regions` runs the rules on stores.

use crate::shared::{ProcessorTime, key, value};
use bytes::Bytes;
use criterion::{BatchSize, Criterion, Throughput};
use pinion_txn::command::{Commit, CommitPath, Prewrite, Prewritten};
use pinion_txn::testing::MapRegion;
use pinion_txn::{Change, Clock, Key, Mutation};
use pinion_types::Timestamp;

pub(crate) fn benches(criterion: &mut Criterion<ProcessorTime>) {
    let mut group = criterion.benchmark_group("txn/prewrite-commit");
    for keys in [1, 16] {
        group.throughput(Throughput::Elements(keys));
        group.bench_function(format!("keys={keys}"), |bencher| {
            let (first, second) = (Transaction::new(10, keys), Transaction::new(20, keys));
            let mut region = MapRegion::default();
            first.run(&mut region);
            // Each iteration has its own copy of the region, so that versions do not pile up.
            let batch = BatchSize::NumIterations(64);
            bencher.iter_batched_ref(|| region.clone(), |region| second.run(region), batch);

            second.run(&mut region);
            first.check(&region);
            second.check(&region);
        });
    }
}

/// The commands of a transaction. Its values follow from its start timestamp.
struct Transaction {
    prewrite: Prewrite,
    commit: Commit,
}

impl Transaction {
    fn new(start: u64, keys: u64) -> Self {
        let start_ts = Timestamp(start);
        let keys: Vec<_> = (0..keys).map(|number| Key::new(&key(number))).collect();
        let put = Change::Put(Bytes::copy_from_slice(&value(start)));
        let prewrite = Prewrite {
            start_ts,
            read_ts: Some(start_ts),
            observed_ts: start_ts,
            primary: keys[0].clone(),
            ttl_ms: 3000,
            mutations: keys.iter().map(|key| Mutation::new(key.clone(), put.clone())).collect(),
            path: CommitPath::TwoPhase,
        };
        Self { prewrite, commit: Commit { start_ts, commit_ts: Timestamp(start + 1), keys } }
    }

    fn run(&self, region: &mut MapRegion) {
        let mut clock = Clock::new(Timestamp::ZERO);
        clock.start(Timestamp::ZERO, Timestamp::ZERO);
        clock.learn_issued(self.commit.start_ts);
        let prewritten = region.run(&self.prewrite, &mut clock).unwrap();
        assert_eq!(prewritten, Prewritten::Locked(self.commit.commit_ts));
        region.run(&self.commit, &mut clock).unwrap();
    }

    /// Checks that a reader at the commit timestamp sees the values.
    fn check(&self, region: &MapRegion) {
        for key in &self.commit.keys {
            let found = region.get(&key.caller_key(), self.commit.commit_ts).unwrap();
            assert_eq!(found.unwrap(), value(self.commit.start_ts.0)[..]);
        }
    }
}
