//! Rollback by the transaction's own client.

use super::facts::Needs;
use super::{Command, Decided, Facts, Undecided, ended, roll_back_lock};
use crate::record::OutcomeRecord;
use crate::{Clock, Key, Reader, WriteSink};
use pinion_types::{Timestamp, TxnRefusal};
use std::ops::Deref;

/// Rolls a transaction back on keys. A rollback record stays on each, so that a prewrite that comes
/// late is refused.
///
/// A key that is locked for an async commit is refused with [`Undecided::Blocked`]: if all keys are
/// locked, the transaction is committed. Its client rolls back a key without a lock first. Then
/// [`ResolveLock`](super::ResolveLock) removes the locks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchRollback {
    /// The transaction.
    pub start_ts: Timestamp,
    /// The keys, each once.
    pub keys: Vec<Key>,
}

impl Command for BatchRollback {
    type Answer = ();

    fn keys(&self) -> impl Iterator<Item = &Key> {
        self.keys.iter()
    }

    fn latest_ts(&self) -> Timestamp {
        self.start_ts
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
    ) -> Result<Decided<()>, Undecided> {
        for (key, facts) in self.keys.iter().zip(facts) {
            if let Some(outcome @ OutcomeRecord::Committed(_)) = facts.outcome {
                return Err(ended(outcome).into());
            }
            let is_own = facts.is_own(self.start_ts);
            if let Some(lock) = facts.lock.as_ref().filter(|lock| is_own && lock.is_async) {
                return Err(Undecided::Blocked(lock.info(key)));
            }
            // Its commit may have been replaced and removed.
            let is_forgotten = self.start_ts < clock.gc_safe_point();
            if !is_own && facts.outcome.is_none() && is_forgotten {
                return Err(TxnRefusal::TooOld(clock.gc_safe_point()).into());
            }
        }
        for (key, facts) in self.keys.iter().zip(facts) {
            if facts.outcome.is_none() {
                roll_back_lock(key, self.start_ts, facts, to);
            }
        }
        Ok(Decided::invisible(()))
    }
}
