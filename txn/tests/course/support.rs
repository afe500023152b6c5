//! A region that is filled with the course's records, and the course's calls.

use super::loader;
pub(crate) use super::loader::CourseVersion;
use bytes::Bytes;
use pinion_txn::command::{
    BatchRollback, BlockedReader, CheckTxnStatus, Command, Commit, CommitPath, Prewrite,
    ResolveLock, TxnStatus, Undecided,
};
use pinion_txn::record::{Lock, OutcomeRecord};
use pinion_txn::scan::ScanRange;
use pinion_txn::testing::MapRegion;
use pinion_txn::{Change, Clock, Key, Mutation};
use pinion_types::{ColumnFamily, LockInfo, Timestamp, TxnRefusal};

/// For how long the transactions of the course live, in milliseconds.
pub(crate) const TTL_MS: u64 = 1000;

pub(crate) struct Course {
    pub(crate) region: MapRegion,
    pub(crate) clock: Clock,
}

impl Course {
    pub(crate) fn new() -> Self {
        let mut clock = Clock::new(Timestamp::ZERO);
        clock.start(Timestamp::ZERO, Timestamp::ZERO);
        Self { region: MapRegion::default(), clock }
    }

    /// A region with these versions.
    pub(crate) fn with(versions: &[CourseVersion<'_>]) -> Self {
        let mut course = Self::new();
        course.region.apply(&loader::versions(versions));
        course
    }

    /// Adds a lock, with a value or for a delete. Its key is its primary key.
    pub(crate) fn locked(mut self, key: &[u8], start_ts: Timestamp, value: Option<&[u8]>) -> Self {
        self.region.apply(&loader::lock(key, start_ts, value));
        self
    }

    /// Adds a rollback record.
    pub(crate) fn rolled_back(mut self, key: &[u8], start_ts: u64) -> Self {
        self.region.apply(&loader::rollback(key, start_ts));
        self
    }

    fn run<C: Command>(&mut self, command: &C) -> Result<C::Answer, Undecided> {
        self.region.run(command, &mut self.clock)
    }

    pub(crate) fn get(&self, key: &[u8], version: u64) -> Result<Option<Bytes>, LockInfo> {
        self.region.get(key, Timestamp(version))
    }

    /// Prewrites puts and, where there is no value, deletes. The first key is the primary key.
    pub(crate) fn prewrite(
        &mut self,
        start_ts: u64,
        changes: &[(&[u8], Option<&[u8]>)],
    ) -> Result<(), Undecided> {
        let change = |value: Option<&[u8]>| match value {
            Some(value) => Change::Put(Bytes::copy_from_slice(value)),
            None => Change::Delete,
        };
        let mutations =
            changes.iter().map(|(key, value)| Mutation::new(Key::new(key), change(*value)));
        let start_ts = Timestamp(start_ts);
        self.clock.learn_issued(start_ts);
        self.run(&Prewrite {
            start_ts,
            read_ts: Some(start_ts),
            observed_ts: Timestamp::ZERO,
            primary: Key::new(changes.first().map_or(&[], |(key, _)| key)),
            ttl_ms: TTL_MS,
            mutations: Mutation::normalized(mutations.collect()).unwrap(),
            path: CommitPath::TwoPhase,
        })
        .map(drop)
    }

    pub(crate) fn commit(
        &mut self,
        start_ts: u64,
        commit_ts: u64,
        keys: &[&[u8]],
    ) -> Result<(), Undecided> {
        let (start_ts, commit_ts) = (Timestamp(start_ts), Timestamp(commit_ts));
        self.run(&Commit { start_ts, commit_ts, keys: unique(keys) })
    }

    pub(crate) fn roll_back(&mut self, start_ts: u64, keys: &[&[u8]]) -> Result<(), Undecided> {
        self.run(&BatchRollback { start_ts: Timestamp(start_ts), keys: unique(keys) })
    }

    /// Asks as somebody who met a lock of the transaction, at `now`.
    pub(crate) fn check(
        &mut self,
        primary: &[u8],
        start_ts: Timestamp,
        now: Timestamp,
    ) -> TxnStatus {
        self.clock.learn_issued(now);
        let reader = Some(BlockedReader { read_ts: now, ttl_ms: TTL_MS });
        self.run(&CheckTxnStatus { start_ts, primary: Key::new(primary), reader }).unwrap()
    }

    /// Handles all locks of a transaction; a commit timestamp of 0 means that it was rolled back.
    pub(crate) fn resolve(&mut self, start_ts: u64, commit_ts: u64) -> usize {
        let start_ts = Timestamp(start_ts);
        let commit_ts = (commit_ts > 0).then_some(Timestamp(commit_ts));
        let locks = self.region.lock_table();
        let keys = locks.of_transaction(start_ts, &Key::new(b"")).cloned().collect();
        self.run(&ResolveLock { start_ts, commit_ts, keys }).unwrap()
    }

    pub(crate) fn scan(&self, start: &[u8], limit: usize, version: u64) -> Vec<(Vec<u8>, Bytes)> {
        let start = Key::new(start);
        let range = ScanRange { start: start.stored(), end: b"y", is_reverse: false };
        self.region.scan_at(range, Timestamp(version), limit).0
    }

    /// The value that a transaction wants to give a key; `None` if the key is not locked, or for a
    /// delete.
    pub(crate) fn locked_value(&self, key: &[u8]) -> Option<Bytes> {
        let stored = Key::new(key);
        let mut records = self.region.records();
        let record = records
            .find(|(family, key, _)| *family == ColumnFamily::Lock && *key == stored.stored())?;
        Lock::decode(record.2.clone()).unwrap().value().map(Bytes::copy_from_slice)
    }

    pub(crate) fn is_locked(&self, key: &[u8]) -> bool {
        self.lock(key).is_some()
    }

    pub(crate) fn lock(&self, key: &[u8]) -> Option<LockInfo> {
        let key = Key::new(key);
        self.region.lock_table().get(&key).map(|lock| lock.info(&key))
    }

    pub(crate) fn lock_count(&self) -> usize {
        self.region.lock_table().len()
    }

    /// Every record: family, stored key, value.
    pub(crate) fn records(&self) -> Vec<(ColumnFamily, Bytes, Bytes)> {
        let records = self.region.records();
        records.map(|(family, key, value)| (family, key.clone(), value.clone())).collect()
    }

    pub(crate) fn is_rolled_back(&self, key: &[u8], start_ts: u64) -> bool {
        let stored = Key::new(key).at(Timestamp(start_ts));
        self.region.records().any(|(family, key, record)| {
            family == ColumnFamily::Lock
                && *key == stored
                && OutcomeRecord::decode(record) == Ok(OutcomeRecord::RolledBack)
        })
    }
}

/// What a call was refused for.
pub(crate) fn refusal<T: std::fmt::Debug>(result: Result<T, Undecided>) -> TxnRefusal {
    match result.unwrap_err() {
        Undecided::Refused(refusal) => refusal,
        Undecided::Blocked(lock) => TxnRefusal::Locked(lock),
        Undecided::NeedsTimestamp => panic!("the clock should have room"),
    }
}

fn unique(keys: &[&[u8]]) -> Vec<Key> {
    let mut keys: Vec<_> = keys.iter().map(|key| Key::new(key)).collect();
    keys.sort();
    keys.dedup();
    keys
}
