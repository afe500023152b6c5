//! What became of a transaction that has left a lock, by the records of its other keys.

use crate::ranges::{in_family, only};
use crate::replay::tree_key;
use bytes::Bytes;
use pinion_engine::salvage::Sources;
use pinion_txn::Key;
use pinion_txn::record::{Lock, OutcomeRecord, Version};
use pinion_types::{ColumnFamily, Timestamp};
use std::collections::BTreeMap;

/// Outcomes that are remembered at most.
const KNOWN_MAX: usize = 1 << 16;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TxnOutcome {
    Committed,
    RolledBack,
    /// It had not ended, or the record of its end is lost.
    Unknown,
}

pub(super) struct TxnOutcomes<'a> {
    sources: &'a Sources,
    known: BTreeMap<Timestamp, TxnOutcome>,
}

impl<'a> TxnOutcomes<'a> {
    pub(super) fn new(sources: &'a Sources) -> Self {
        Self { sources, known: BTreeMap::new() }
    }

    pub(super) fn of(&mut self, start_ts: Timestamp, primary: &[u8]) -> anyhow::Result<TxnOutcome> {
        if let Some(outcome) = self.known.get(&start_ts) {
            return Ok(*outcome);
        }
        let outcome = self.find(start_ts, &Key::new(primary))?;
        if self.known.len() >= KNOWN_MAX {
            self.known.clear();
        }
        self.known.insert(start_ts, outcome);
        Ok(outcome)
    }

    fn find(&self, start_ts: Timestamp, primary: &Key) -> anyhow::Result<TxnOutcome> {
        if let Some(outcome) = self.recorded(start_ts, primary)? {
            return Ok(outcome);
        }
        let Some(lock) = self.lock(start_ts, primary)?.filter(|lock| lock.summary.is_async) else {
            return Ok(TxnOutcome::Unknown);
        };
        // An async commit is committed as soon as all its keys are locked.
        let mut are_all_locked = true;
        for key in lock.secondaries().map(Key::new) {
            if let Some(outcome) = self.recorded(start_ts, &key)? {
                return Ok(outcome);
            }
            are_all_locked &= self.lock(start_ts, &key)?.is_some();
        }
        Ok(if are_all_locked { TxnOutcome::Committed } else { TxnOutcome::Unknown })
    }

    /// The outcome, if a key has a version or an outcome record of the transaction.
    fn recorded(&self, start_ts: Timestamp, key: &Key) -> anyhow::Result<Option<TxnOutcome>> {
        match self.get(ColumnFamily::Lock, &key.at(start_ts))?.map(|it| OutcomeRecord::decode(&it))
        {
            Some(Ok(OutcomeRecord::RolledBack)) => return Ok(Some(TxnOutcome::RolledBack)),
            Some(Ok(OutcomeRecord::Committed(_))) => return Ok(Some(TxnOutcome::Committed)),
            _ => {}
        }
        // Both kinds of versions begin alike.
        let is_own = |record: Option<Bytes>| {
            record.is_some_and(|it| Version::newest(it).is_ok_and(|it| it.start_ts == start_ts))
        };
        let mut is_committed = is_own(self.get(ColumnFamily::Write, key.stored())?);
        let later = in_family(ColumnFamily::Default.as_byte(), key.stored(), &key.at(start_ts));
        let mut past = self.sources.read(later);
        while !is_committed && let Some(version) = past.next_key()? {
            is_committed = is_own(version.value);
        }
        Ok(is_committed.then_some(TxnOutcome::Committed))
    }

    fn lock(&self, start_ts: Timestamp, key: &Key) -> anyhow::Result<Option<Lock<Bytes>>> {
        let lock = self.get(ColumnFamily::Lock, key.stored())?.and_then(|it| Lock::decode(it).ok());
        Ok(lock.filter(|lock| lock.summary.start_ts == start_ts))
    }

    fn get(&self, family: ColumnFamily, stored: &[u8]) -> anyhow::Result<Option<Bytes>> {
        let newest = self.sources.read(only(&tree_key(family, stored))).next_key()?;
        Ok(newest.and_then(|newest| newest.value))
    }
}
