//! Changes without a transaction, on conditions: all or nothing, in one round trip.

use super::{
    Command, Decided, Facts, OnePhase, Undecided, Writer, guard, has_change, replace_version,
};
use crate::record::NewVersion;
use crate::{Change, Clock, Key, Mutation, Reader, WriteSink};
use pinion_types::{Timestamp, TxnRefusal};
use std::ops::Deref;

/// Changes keys of one region if all conditions hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AtomicWrite {
    /// The largest timestamp that the client was told. The changes commit above it.
    pub observed_ts: Timestamp,
    /// The changes, [`normalized`](Mutation::normalized).
    pub mutations: Vec<Mutation>,
}

impl Command for AtomicWrite {
    /// When the changes were committed.
    type Answer = Timestamp;

    fn keys(&self) -> impl Iterator<Item = &Key> {
        self.mutations.iter().map(|mutation| &mutation.key)
    }

    fn latest_ts(&self) -> Timestamp {
        self.mutations.iter().filter_map(Mutation::condition_ts).fold(self.observed_ts, Ord::max)
    }

    fn only_deletes(&self) -> bool {
        self.mutations.iter().all(|mutation| mutation.change.value().is_none())
    }

    fn value_bytes(&self) -> usize {
        self.mutations.iter().filter_map(|it| it.change.value()).map(<[u8]>::len).sum()
    }

    fn changes(&self) -> &[Mutation] {
        &self.mutations
    }

    fn adds_data(&self) -> bool {
        true
    }

    fn one_phase(&self) -> Option<OnePhase<'_>> {
        OnePhase::new(OnePhase::NO_TRANSACTION, &self.mutations)
    }

    fn writer(&self) -> Option<Writer> {
        Some(Writer { start_ts: OnePhase::NO_TRANSACTION, may_wait: true })
    }

    async fn read<R: Reader>(&self, region: &R) -> Result<Vec<Facts<R::Value>>, R::Error> {
        let mut facts = Vec::with_capacity(self.mutations.len());
        for Mutation { key, condition, .. } in &self.mutations {
            let mut found = Facts::read_newest(region, key).await?;
            if found.lacks_value_for(condition.as_ref()) {
                Box::pin(found.read_value(region, key)).await?;
            }
            facts.push(found);
        }
        Ok(facts)
    }

    fn decide<V: Deref<Target = [u8]>>(
        &self,
        facts: &[Facts<V>],
        clock: &mut Clock,
        to: &mut impl WriteSink,
    ) -> Result<Decided<Timestamp>, Undecided> {
        let pairs = || self.mutations.iter().zip(facts);
        for (mutation, facts) in pairs() {
            if let Some(lock) = &facts.lock {
                return Err(Undecided::Blocked(lock.info(&mutation.key)));
            }
        }
        for (mutation, facts) in pairs() {
            let condition = mutation.condition.as_ref();
            let (newest, collected) = (facts.newest.as_ref(), clock.gc_safe_point());
            if condition.is_some_and(|condition| !condition.holds(newest, collected)) {
                return Err(TxnRefusal::ConditionFailed(mutation.key.caller_key()).into());
            }
        }
        let newest = facts.iter().filter_map(|there| there.newest.as_ref());
        let last = newest.map(|newest| newest.commit_ts).max().unwrap_or_default();
        let commit_ts = clock.min_commit_ts(last.max(self.observed_ts))?;
        let guards = has_change(&self.mutations);
        for (mutation, facts) in pairs() {
            if mutation.change == Change::Check {
                if guards {
                    guard(&mutation.key, commit_ts, to);
                }
                // The condition holds at `commit_ts`, and the key must not change below it.
                clock.raise_read(commit_ts);
                continue;
            }
            let value = mutation.change.value();
            let new = NewVersion { start_ts: OnePhase::NO_TRANSACTION, other_ts: commit_ts, value };
            replace_version(&mutation.key, facts.newest.as_ref(), new, to);
        }
        Ok(Decided { answer: commit_ts, visible_from: commit_ts })
    }
}
