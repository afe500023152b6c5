//! What others do with the locks of a transaction once they know what became of it.

use super::facts::Needs;
use super::{Command, Decided, Ended, Facts, Undecided, commit_lock, roll_back_lock};
use crate::{Clock, Key, Reader, WriteSink};
use pinion_types::{Timestamp, TxnRefusal};
use std::ops::Deref;

/// Commits or rolls back what is left of a transaction on keys. Keys without a lock of the
/// transaction stay as they are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolveLock {
    /// The transaction.
    pub start_ts: Timestamp,
    /// When it was committed; `None` if it was rolled back. The caller has learned it from the
    /// primary key, or for an async commit from all keys.
    pub commit_ts: Option<Timestamp>,
    /// The keys, each once.
    pub keys: Vec<Key>,
}

impl Command for ResolveLock {
    /// How many locks were there.
    type Answer = usize;

    fn keys(&self) -> impl Iterator<Item = &Key> {
        self.keys.iter()
    }

    fn latest_ts(&self) -> Timestamp {
        self.commit_ts.unwrap_or(self.start_ts)
    }

    fn is_cleanup(&self) -> bool {
        true
    }

    fn ended<V: Deref<Target = [u8]>>(&self, facts: &[Facts<V>]) -> Option<Ended> {
        let Self { start_ts, commit_ts, .. } = *self;
        // No cleanup decides an async commit. That of a check writes records that successors read.
        let is_plain = |facts: &Facts<V>| {
            facts
                .whole_lock(start_ts)
                .is_some_and(|it| it.summary.is_async && it.summary.is_change())
        };
        facts.iter().all(is_plain).then_some(Ended { start_ts, commit_ts })
    }

    async fn read<R: Reader>(&self, region: &R) -> Result<Vec<Facts<R::Value>>, R::Error> {
        let needs = match self.commit_ts {
            Some(_) => Needs::Cleanup,
            None => Needs::Lock,
        };
        let mut facts = Vec::with_capacity(self.keys.len());
        for key in &self.keys {
            facts.push(Facts::read(region, key, self.start_ts, needs).await?);
        }
        Ok(facts)
    }

    fn decide<V: Deref<Target = [u8]>>(
        &self,
        facts: &[Facts<V>],
        clock: &mut Clock,
        to: &mut impl WriteSink,
    ) -> Result<Decided<usize>, Undecided> {
        let locks = || {
            facts
                .iter()
                .filter_map(|there| there.lock.as_deref())
                .filter(|it| it.start_ts == self.start_ts)
        };
        let min_commit_ts = locks().map(|lock| lock.min_commit_ts).max().unwrap_or_default();
        if self.commit_ts.is_some_and(|commit_ts| commit_ts < min_commit_ts) {
            return Err(TxnRefusal::CommitTsTooLow(min_commit_ts).into());
        }
        for (key, facts) in self.keys.iter().zip(facts) {
            let newest = facts.newest.as_ref();
            match (self.commit_ts, facts.whole_lock(self.start_ts), facts.own_lock.as_deref()) {
                (None, ..) if facts.is_own(self.start_ts) => {
                    roll_back_lock(key, self.start_ts, facts, to);
                }
                (Some(ts), Some(lock), _) => commit_lock(key, (lock, newest), ts, clock, to),
                (Some(ts), _, Some(lock)) => commit_lock(key, (lock, newest), ts, clock, to),
                _ => {}
            }
        }
        let visible_from = self.commit_ts.unwrap_or(Timestamp::MAX);
        Ok(Decided { answer: locks().count(), visible_from })
    }
}
