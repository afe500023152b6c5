//! What a command finds on one of its keys.

use super::Ended;
use crate::lock_table::KeptLock;
use crate::record::{
    InlineRecord, Lock, LockSummary, NewVersion, OutcomeRecord, RecordError, Version,
};
use crate::value::ValueRef;
use crate::{Condition, Key, Reader, read};
use pinion_types::{ColumnFamily, Timestamp};
use std::ops::Deref;

/// The facts about one key.
#[derive(Clone, Debug)]
pub struct Facts<V> {
    /// The newest version, unless the command does not need it.
    pub(super) newest: Option<Version<V>>,
    /// The lock.
    pub(super) lock: Option<KeptLock>,
    /// The lock with its value, if it is of the command's own transaction and the command needs it.
    pub(super) own_lock: Option<Box<Lock<V>>>,
    /// What became of the command's own transaction on the key.
    pub(super) outcome: Option<OutcomeRecord>,
    /// When the last check of the key was committed, if the command needs that.
    pub(super) checked_ts: Timestamp,
}

/// Which facts a command needs of a key that its own transaction has locked. Of other keys it needs
/// all but the lock's value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Needs {
    /// That there is a lock.
    Lock,
    /// The same, for a transaction that is known to have written no version.
    LockOfUncommitted,
    /// The lock's value too.
    LockValue,
    /// The lock's value, and the version that it would replace.
    LockValueAndNewest,
    /// The same, but the value only if the lock table does not have it.
    Cleanup,
}

impl<V: Deref<Target = [u8]>> Facts<V> {
    /// Collects them for the transaction that began at `start_ts`.
    pub(super) async fn read<R: Reader<Value = V>>(
        region: &R,
        key: &Key,
        start_ts: Timestamp,
        needs: Needs,
    ) -> Result<Self, R::Error> {
        let lock = region.locks(|locks| locks.kept(key).cloned());
        let mut facts =
            Self { newest: None, lock, own_lock: None, outcome: None, checked_ts: Timestamp::ZERO };
        if !facts.is_own(start_ts) {
            facts.newest = read::stored_newest(region, key).await?;
            let versions = facts
                .newest
                .as_ref()
                .filter(|newest| needs != Needs::LockOfUncommitted || newest.start_ts == start_ts);
            facts.outcome = read::outcome(region, key, start_ts, versions).await?;
            return Ok(facts);
        }
        if matches!(needs, Needs::LockValue | Needs::LockValueAndNewest)
            || (needs == Needs::Cleanup && facts.whole_lock(start_ts).is_none())
        {
            facts.own_lock = read::lock(region, key).await?.map(Box::new);
        }
        if matches!(needs, Needs::LockValueAndNewest | Needs::Cleanup) {
            facts.newest = read::stored_newest(region, key).await?;
        }
        Ok(facts)
    }

    /// Collects them for a change without a transaction: the newest version and the lock.
    pub(super) async fn read_newest<R: Reader<Value = V>>(
        region: &R,
        key: &Key,
    ) -> Result<Self, R::Error> {
        let lock = region.locks(|locks| locks.kept(key).cloned());
        let newest = read::stored_newest(region, key).await?;
        Ok(Self { newest, lock, own_lock: None, outcome: None, checked_ts: Timestamp::ZERO })
    }

    /// The value record of the newest version, unless it was read.
    pub(super) fn unread(&self) -> Option<ValueRef> {
        self.newest.as_ref()?.unread()
    }

    /// Whether a condition needs that record.
    pub(super) fn lacks_value_for(&self, condition: Option<&Condition>) -> bool {
        let Some(Condition::Equals(expected)) = condition else { return false };
        self.unread().is_some_and(|reference| reference.byte_len() == expected.len())
    }

    /// Reads that record.
    pub(super) async fn read_value<R: Reader<Value = V>>(
        &mut self,
        region: &R,
        key: &Key,
    ) -> Result<(), R::Error> {
        while let Some(newest) = &mut self.newest
            && let Some(reference) = newest.unread()
        {
            if let Some(value) = reference.find(region, key).await? {
                newest.load(value);
                break;
            }
            // A predecessor may have replaced the version, or a split may have taken the key.
            self.newest = read::stored_newest(region, key).await?;
            if self.unread() == Some(reference) {
                return Err(read::damaged(key.stored(), RecordError::ValueMissing));
            }
        }
        Ok(())
    }

    /// Adds what [`Self::last_commit_ts`] needs.
    pub(super) async fn read_last_check<R: Reader<Value = V>>(
        &mut self,
        region: &R,
        key: &Key,
    ) -> Result<(), R::Error> {
        let stored = key.at_inline(OutcomeRecord::LAST_CHECK);
        let Some(record) = region.get(ColumnFamily::Lock, &stored).await? else { return Ok(()) };
        match OutcomeRecord::decode(&record) {
            Ok(OutcomeRecord::Committed(commit_ts)) => self.checked_ts = commit_ts,
            Ok(OutcomeRecord::RolledBack) => {}
            Err(error) => return Err(read::damaged(&stored, error)),
        }
        Ok(())
    }

    /// When a change or a check of the key was last committed.
    pub(super) fn last_commit_ts(&self) -> Timestamp {
        self.newest.as_ref().map_or(Timestamp::ZERO, |it| it.commit_ts).max(self.checked_ts)
    }

    /// Treats a version that is not applied yet as the newest one. The key has no lock after it.
    pub(crate) fn set_newest(&mut self, version: NewVersion<'_>)
    where
        V: From<Vec<u8>>,
    {
        let record = [&version.head(), version.value.unwrap_or_default()].concat();
        self.newest = Some(Version::newest(record.into()).expect("it was just encoded"));
        self.lock = None;
    }

    /// The same for a commit without a lock that gives large values records of their own.
    pub(crate) fn set_newest_apart(&mut self, version: NewVersion<'_>)
    where
        V: From<Vec<u8>>,
    {
        let (commit_ts, value) = (version.other_ts, version.value.unwrap_or_default());
        let Some(reference) = ValueRef::of_commit(commit_ts, value) else {
            return self.set_newest(version);
        };
        let value = value.to_vec().into();
        self.newest = Some(Version::loaded(version.start_ts, commit_ts, reference, value));
        self.lock = None;
    }

    /// Treats a cleanup as applied. If it is, the lock is gone and nothing changes.
    pub(crate) fn clean_up(&mut self, Ended { start_ts, commit_ts }: Ended)
    where
        V: From<Vec<u8>>,
    {
        if self.whole_lock(start_ts).is_some()
            && let Some(KeptLock::Whole(lock)) = self.lock.take()
            && let Some(commit_ts) = commit_ts
        {
            self.set_newest(NewVersion { start_ts, other_ts: commit_ts, value: lock.value() });
        }
    }

    /// The transaction's lock, if the lock table has it with its value.
    pub(super) fn whole_lock(&self, start_ts: Timestamp) -> Option<&Lock<InlineRecord>> {
        self.lock.as_ref()?.whole().filter(|lock| lock.summary.start_ts == start_ts)
    }

    /// Bytes of the key's newest value, if it was read.
    pub fn value_bytes(&self) -> usize {
        let read = self.newest.as_ref().filter(|newest| newest.unread().is_none());
        read.and_then(Version::value_len).unwrap_or(0)
    }

    /// Whether the transaction that began at `start_ts` has locked the key.
    pub(crate) fn is_own(&self, start_ts: Timestamp) -> bool {
        self.lock.as_ref().is_some_and(|lock| lock.start_ts == start_ts)
    }

    /// Whether the transaction has neither locked nor changed the key. The key's value is older
    /// than the transaction, so garbage collection cannot have removed a version that it wrote.
    pub(super) fn has_no_trace_of(&self, start_ts: Timestamp) -> bool {
        let is_older = self.newest.as_ref().is_some_and(|newest| newest.commit_ts <= start_ts);
        is_older && self.outcome.is_none()
    }

    /// The lock of another transaction than this one.
    pub(super) fn other_lock(&self, start_ts: Timestamp) -> Option<&LockSummary> {
        self.lock.as_deref().filter(|lock| lock.start_ts != start_ts)
    }
}
