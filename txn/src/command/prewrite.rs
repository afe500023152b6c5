//! Prewrite: the first phase of a commit, or all of it.

use super::facts::Needs;
use super::{
    Command, Decided, Facts, OnePhase, Undecided, Writer, commit_check, ended, guard, has_change,
    inline, replace_version,
};
use crate::record::{LockSummary, NewLock, NewVersion, OutcomeRecord};
use crate::value::{Stored, ValueRef};
use crate::{Change, Clock, Key, Mutation, Reader, WriteSink};
use bytes::Bytes;
use pinion_types::{ColumnFamily, Refusal, Timestamp, TxnRefusal};
use std::ops::Deref;

/// How a transaction commits. Its client chooses that before the first prewrite, and all calls say
/// the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommitPath {
    /// It is committed when its primary key is, by a [`Commit`](super::Commit).
    TwoPhase,
    /// It is committed as soon as all its keys are locked, at the largest `min_commit_ts` of its
    /// locks.
    Async {
        /// The callers' keys of the transaction, without the primary key. The primary key's lock
        /// lists them; calls without the primary key may leave the list empty.
        secondaries: Vec<Bytes>,
    },
    /// It is committed by the prewrite itself, which names all its keys.
    OnePhase,
}

/// Locks keys for a transaction, or changes them at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prewrite {
    /// The transaction.
    pub start_ts: Timestamp,
    /// The timestamp of its snapshot. After it, nobody else may have changed the keys, or have
    /// checked those that it changes. `None` if it has read nothing: then it has no conflicts.
    pub read_ts: Option<Timestamp>,
    /// The largest timestamp that the client was told. The transaction commits above it.
    pub observed_ts: Timestamp,
    /// The key at which others ask what became of the transaction.
    pub primary: Key,
    /// For how long the transaction lives after its start without a sign of its client, in
    /// milliseconds.
    pub ttl_ms: u64,
    /// The changes, [`normalized`](Mutation::normalized).
    pub mutations: Vec<Mutation>,
    /// How the transaction commits.
    pub path: CommitPath,
}

/// What a prewrite has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Prewritten {
    /// The keys are locked, and the transaction commits at this timestamp or later.
    Locked(Timestamp),
    /// The transaction is committed at this timestamp.
    Committed(Timestamp),
}

impl Command for Prewrite {
    type Answer = Prewritten;

    fn keys(&self) -> impl Iterator<Item = &Key> {
        self.mutations.iter().map(|mutation| &mutation.key)
    }

    fn latest_ts(&self) -> Timestamp {
        let conditions = self.mutations.iter().filter_map(Mutation::condition_ts);
        conditions.fold(self.snapshot_ts().max(self.observed_ts), Ord::max)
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
        OnePhase::new(self.start_ts, &self.mutations).filter(|_| self.path == CommitPath::OnePhase)
    }

    fn writer(&self) -> Option<Writer> {
        let may_wait = self.path == CommitPath::OnePhase || self.read_ts.is_none();
        Some(Writer { start_ts: self.start_ts, may_wait })
    }

    async fn read<R: Reader>(&self, region: &R) -> Result<Vec<Facts<R::Value>>, R::Error> {
        let mut facts = Vec::with_capacity(self.mutations.len());
        // A transaction commits all its keys or none. One key without a trace of it saves the
        // search among the past versions of the others, which are mostly on disk.
        let mut needs = Needs::Lock;
        let may_be_guarded =
            self.read_ts.is_some_and(|ts| region.locks(|locks| locks.may_have_check_after(ts)));
        for Mutation { key, change, condition } in &self.mutations {
            let mut found = Facts::read(region, key, self.start_ts, needs).await?;
            if found.lacks_value_for(condition.as_ref()) {
                Box::pin(found.read_value(region, key)).await?;
            }
            if may_be_guarded && *change != Change::Check {
                Box::pin(found.read_last_check(region, key)).await?;
            }
            // A check leaves only an outcome record, which may be removed before the versions.
            let leaves_version = self.path == CommitPath::OnePhase && *change != Change::Check;
            if leaves_version && found.has_no_trace_of(self.start_ts) {
                needs = Needs::LockOfUncommitted;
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
    ) -> Result<Decided<Prewritten>, Undecided> {
        self.decide_with(facts, clock, to, |_| false)
    }
}

impl Prewrite {
    /// Decides. A change whose index `is_computed` accepts rests on the key's newest version, and
    /// not on the snapshot.
    pub(super) fn decide_with<V: Deref<Target = [u8]>>(
        &self,
        facts: &[Facts<V>],
        clock: &mut Clock,
        to: &mut impl WriteSink,
        is_computed: impl Fn(usize) -> bool,
    ) -> Result<Decided<Prewritten>, Undecided> {
        self.check_own(facts)?;
        // An earlier copy of this call may have locked some keys, or all.
        let locked = facts.iter().filter(|there| there.is_own(self.start_ts));
        let locked_from = locked.filter_map(|there| Some(there.lock.as_ref()?.min_commit_ts)).max();
        if facts.iter().all(|there| there.is_own(self.start_ts)) {
            let min_commit_ts = locked_from.unwrap_or_default();
            return Ok(Decided::invisible(Prewritten::Locked(min_commit_ts)));
        }
        self.check_others(facts, clock, is_computed)?;
        // A transaction that has read nothing may replace versions that are newer than its start.
        let newest = facts.iter().filter_map(|there| there.newest.as_ref());
        let last = newest.map(|newest| newest.commit_ts).max().unwrap_or_default();
        let commit_ts = clock.min_commit_ts(last.max(self.snapshot_ts()).max(self.observed_ts))?;
        if self.path == CommitPath::OnePhase {
            self.commit(facts, commit_ts, clock, to);
            let answer = Prewritten::Committed(commit_ts);
            return Ok(Decided { answer, visible_from: commit_ts });
        }
        for (mutation, facts) in self.mutations.iter().zip(facts) {
            if !facts.is_own(self.start_ts) {
                self.lock(mutation, commit_ts, to);
            }
        }
        let answer = Prewritten::Locked(commit_ts.max(locked_from.unwrap_or_default()));
        Ok(Decided { answer, visible_from: commit_ts })
    }

    /// The timestamp of its snapshot, or that of its start if it has read nothing.
    fn snapshot_ts(&self) -> Timestamp {
        self.read_ts.unwrap_or(self.start_ts)
    }

    /// Refuses a call whose transaction has ended, or has locked keys on another commit path. This
    /// comes before anything that others have done: the call may be a late copy.
    fn check_own<V: Deref<Target = [u8]>>(&self, facts: &[Facts<V>]) -> Result<(), TxnRefusal> {
        let outcomes = || facts.iter().filter_map(|there| there.outcome);
        let is_committed = |there: &OutcomeRecord| *there != OutcomeRecord::RolledBack;
        if let Some(outcome) = outcomes().find(is_committed).or_else(|| outcomes().next()) {
            return Err(ended(outcome));
        }
        let is_async = matches!(self.path, CommitPath::Async { .. });
        let is_other_path = |there: &Facts<V>| {
            there.is_own(self.start_ts)
                && (self.path == CommitPath::OnePhase
                    || there.lock.as_ref().is_some_and(|lock| lock.is_async != is_async))
        };
        match facts.iter().any(is_other_path) {
            true => {
                Err(Refusal::invalid("the transaction has begun to commit in another way").into())
            }
            false => Ok(()),
        }
    }

    /// Refuses a call that comes too late, or whose keys others have locked or changed.
    fn check_others<V: Deref<Target = [u8]>>(
        &self,
        facts: &[Facts<V>],
        clock: &Clock,
        is_computed: impl Fn(usize) -> bool,
    ) -> Result<(), Undecided> {
        // A delete that was committed after an older snapshot may have been removed.
        if self.start_ts.min(self.snapshot_ts()) < clock.txn_safe_point() {
            return Err(TxnRefusal::TooOld(clock.txn_safe_point()).into());
        }
        for (mutation, facts) in self.mutations.iter().zip(facts) {
            if let Some(lock) = facts.other_lock(self.start_ts) {
                return Err(Undecided::Blocked(lock.info(&mutation.key)));
            }
        }
        for (index, (mutation, facts)) in self.mutations.iter().zip(facts).enumerate() {
            if facts.is_own(self.start_ts) {
                continue;
            }
            let newest = facts.newest.as_ref();
            if let Some((start_ts, commit_ts)) = self.conflict(mutation, facts)
                && !is_computed(index)
            {
                let key = mutation.key.caller_key();
                return Err(TxnRefusal::Conflict { key, start_ts, commit_ts }.into());
            }
            let condition = mutation.condition.as_ref();
            if condition.is_some_and(|there| !there.holds(newest, clock.gc_safe_point())) {
                return Err(TxnRefusal::ConditionFailed(mutation.key.caller_key()).into());
            }
        }
        Ok(())
    }

    /// The start and the commit of what others have done to a key since the snapshot. The start of
    /// a check is not recorded. Two checks of a key do not conflict.
    fn conflict<V: Deref<Target = [u8]>>(
        &self,
        mutation: &Mutation,
        facts: &Facts<V>,
    ) -> Option<(Timestamp, Timestamp)> {
        let read_ts = self.read_ts?;
        if let Some(newest) = facts.newest.as_ref().filter(|newest| newest.commit_ts > read_ts) {
            return Some((newest.start_ts, newest.commit_ts));
        }
        let is_guarded = facts.checked_ts > read_ts && mutation.change != Change::Check;
        is_guarded.then_some((OutcomeRecord::LAST_CHECK, facts.checked_ts))
    }

    fn lock(&self, mutation: &Mutation, min_commit_ts: Timestamp, to: &mut impl WriteSink) {
        let secondaries: &[_] = match &self.path {
            CommitPath::Async { secondaries } if mutation.key == self.primary => secondaries,
            _ => &[],
        };
        let summary = LockSummary {
            kind: mutation.change.lock_kind(),
            start_ts: self.start_ts,
            ttl_ms: self.ttl_ms,
            min_commit_ts,
            is_async: matches!(self.path, CommitPath::Async { .. }),
            primary: Bytes::new(),
        };
        let lock = NewLock { summary: &summary, secondaries };
        let value = mutation.change.value().unwrap_or_default();
        let apart = ValueRef::of_lock(self.start_ts, value).filter(|_| to.takes_value_records());
        let stored = Some(apart.map_or(Stored::Inline(value), Stored::Apart));
        let head = lock.head_with(&self.primary.caller_key_inline(), stored);
        // The lock comes first: the driver knows a prewrite by that.
        to.put(ColumnFamily::Lock, mutation.key.stored(), [&head, inline(stored)]);
        if let Some(reference) = apart {
            reference.put(&mutation.key, value, to);
        }
    }

    /// Changes the keys at once.
    fn commit<V: Deref<Target = [u8]>>(
        &self,
        facts: &[Facts<V>],
        commit_ts: Timestamp,
        clock: &mut Clock,
        to: &mut impl WriteSink,
    ) {
        let guards = has_change(&self.mutations);
        for (mutation, facts) in self.mutations.iter().zip(facts) {
            let key = &mutation.key;
            if mutation.change == Change::Check {
                if guards {
                    guard(key, commit_ts, to);
                }
                commit_check(key, self.start_ts, commit_ts, clock, to);
                continue;
            }
            let value = mutation.change.value();
            let new = NewVersion { start_ts: self.start_ts, other_ts: commit_ts, value };
            replace_version(key, facts.newest.as_ref(), new, to);
        }
    }
}
