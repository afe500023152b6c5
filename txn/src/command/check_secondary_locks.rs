//! Whether an async commit is complete, asked at its secondary keys.

use super::check_txn_status::is_over;
use super::facts::Needs;
use super::{BlockedReader, Command, Decided, Facts, Undecided, roll_back_lock};
use crate::record::OutcomeRecord;
use crate::{Clock, Key, Reader, WriteSink};
use pinion_types::{Timestamp, TxnRefusal};
use std::ops::Deref;

/// Asks whether keys of a transaction with async commit are locked. If one is not, the transaction
/// is rolled back if it has expired, and otherwise commits above the blocked reader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckSecondaryLocks {
    /// The transaction.
    pub start_ts: Timestamp,
    /// Keys that its primary key's lock lists, each once.
    pub keys: Vec<Key>,
    /// Who asks, with the `ttl_ms` of the primary key's lock; `None` for the transaction's own
    /// client, whose question changes nothing.
    pub reader: Option<BlockedReader>,
}

/// What is known of a transaction with async commit on some of its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecondaryLocks {
    /// The transaction is committed at this timestamp.
    Committed(Timestamp),
    /// It is rolled back.
    RolledBack,
    /// All the keys are locked, and this is their largest `min_commit_ts`.
    AllLocked(Timestamp),
    /// A key is not locked yet. If it will be, the transaction commits above the blocked reader.
    NotLocked,
}

impl Command for CheckSecondaryLocks {
    type Answer = SecondaryLocks;

    fn keys(&self) -> impl Iterator<Item = &Key> {
        self.keys.iter()
    }

    fn latest_ts(&self) -> Timestamp {
        self.reader.map_or(self.start_ts, |reader| reader.read_ts.max(self.start_ts))
    }

    fn inquires_about(&self) -> Option<Timestamp> {
        Some(self.start_ts)
    }

    async fn read<R: Reader>(&self, region: &R) -> Result<Vec<Facts<R::Value>>, R::Error> {
        let mut facts = Vec::with_capacity(self.keys.len());
        for key in &self.keys {
            facts.push(Facts::read(region, key, self.start_ts, Needs::Lock).await?);
        }
        Ok(facts)
    }

    fn decide<V: Deref<Target = [u8]>>(
        &self,
        facts: &[Facts<V>],
        clock: &mut Clock,
        to: &mut impl WriteSink,
    ) -> Result<Decided<SecondaryLocks>, Undecided> {
        let status = match facts.iter().find_map(|there| there.outcome) {
            Some(OutcomeRecord::Committed(commit_ts)) => SecondaryLocks::Committed(commit_ts),
            Some(OutcomeRecord::RolledBack) => SecondaryLocks::RolledBack,
            None => self.decide_open(facts, clock, to)?,
        };
        Ok(Decided::invisible(status))
    }
}

impl CheckSecondaryLocks {
    /// Decides where no key says what became of the transaction.
    fn decide_open<V: Deref<Target = [u8]>>(
        &self,
        facts: &[Facts<V>],
        clock: &mut Clock,
        to: &mut impl WriteSink,
    ) -> Result<SecondaryLocks, Undecided> {
        let mut pairs = self.keys.iter().zip(facts);
        let Some((missing, there)) = pairs.find(|(_, facts)| !facts.is_own(self.start_ts)) else {
            let locks = facts.iter().filter_map(|there| there.lock.as_ref());
            let min_commit_ts = locks.map(|lock| lock.min_commit_ts).max().unwrap_or_default();
            return Ok(SecondaryLocks::AllLocked(min_commit_ts));
        };
        if self.start_ts < clock.gc_safe_point() {
            return Err(TxnRefusal::TooOld(clock.gc_safe_point()).into());
        }
        match self.reader {
            // One key that can never be locked is enough: the transaction cannot complete.
            Some(reader) if is_over(self.start_ts, reader.ttl_ms, clock) => {
                roll_back_lock(missing, self.start_ts, there, to);
                Ok(SecondaryLocks::RolledBack)
            }
            Some(reader) => {
                clock.admit_blocked(reader.read_ts)?;
                Ok(SecondaryLocks::NotLocked)
            }
            None => Ok(SecondaryLocks::NotLocked),
        }
    }
}
