//! Commands: what changes a region's transactional records. Each is checked, decided and written as
//! a whole: a refused command writes nothing.
//!
//! A driver runs a command like this:
//!
//! 1. It latches the command's keys.
//! 2. It calls `read`, which collects facts and may wait for the disk. If the command shares a
//!    latch with commands in flight, the driver adds what they write to the facts.
//! 3. In one step, without waiting in between: it checks that leader, term and range are still
//!    those of step 1, calls `decide`, marks the writes as in flight, and proposes them.
//! 4. It releases the latches when the writes are applied or refused.
//!
//! If `decide` has written nothing, the answer rests on the region's data alone, like that of a
//! read: the driver must make sure that it still leads before it gives the answer. A deposed leader
//! could otherwise report a lock that others have removed since.

mod atomic_write;
mod check_secondary_locks;
mod check_txn_status;
mod commit;
mod computed_prewrite;
mod facts;
mod heartbeat;
mod lock_keys;
mod prewrite;
mod resolve_lock;
mod rollback;

pub use atomic_write::AtomicWrite;
pub use check_secondary_locks::{CheckSecondaryLocks, SecondaryLocks};
pub use check_txn_status::{BlockedReader, CheckTxnStatus, TxnStatus};
pub use commit::Commit;
pub use computed_prewrite::ComputedPrewrite;
pub use facts::Facts;
pub use heartbeat::Heartbeat;
pub use lock_keys::{LockKeys, Newest};
pub use prewrite::{CommitPath, Prewrite, Prewritten};
pub use resolve_lock::ResolveLock;
pub use rollback::BatchRollback;

use crate::record::{Lock, LockKind, NewLock, NewVersion, OutcomeRecord, Version};
use crate::value::{Stored, ValueRef};
use crate::{Change, Clock, Key, Mutation, Reader, WriteSink};
use bytes::Bytes;
use pinion_types::{ColumnFamily, LockInfo, Timestamp, TxnRefusal};
use std::future::Future;
use std::ops::Deref;

/// A command on keys of one region.
pub trait Command {
    /// What the command answers when it is done.
    type Answer;

    /// The keys to latch, each once.
    fn keys(&self) -> impl Iterator<Item = &Key>;

    /// The largest timestamp that the caller names. The driver refuses the command if it cannot be
    /// issued yet: a region could not commit anything below it any more.
    fn latest_ts(&self) -> Timestamp;

    /// Whether the command changes keys and gives none a value. A store whose disk is nearly full
    /// still takes it for a while: that is how callers make space.
    fn only_deletes(&self) -> bool {
        false
    }

    /// Whether the command adds data for good. A store whose disk is nearly full refuses it, and
    /// still ends the transactions that have begun.
    fn adds_data(&self) -> bool {
        false
    }

    /// The changes that the command brings. A quota may refuse those that have values.
    fn changes(&self) -> &[Mutation] {
        &[]
    }

    /// The bytes of the values that the command brings. A store that is behind delays it by them.
    fn value_bytes(&self) -> usize {
        0
    }

    /// Whether the command only removes the locks of a transaction whose outcome is decided. A
    /// store may delay it a little, unless somebody waits for its keys.
    fn is_cleanup(&self) -> bool {
        false
    }

    /// The outcome that a cleanup writes, if others may rely on it before the writes are applied.
    fn ended<V: Deref<Target = [u8]>>(&self, facts: &[Facts<V>]) -> Option<Ended> {
        let _ = facts;
        None
    }

    /// The command's transaction, if it may share latches with the cleanups of other transactions.
    fn follows_cleanups_as(&self) -> Option<Timestamp> {
        self.writer().map(|writer| writer.start_ts)
    }

    /// The command's changes, if it only writes a new version of each key. Such commands share
    /// their [latches](crate::latches).
    fn one_phase(&self) -> Option<OnePhase<'_>> {
        None
    }

    /// The command's transaction, if the command only finds out its outcome or rolls it back. Such
    /// an *inquiry* must not depend on the versions and outcomes of other transactions, because it
    /// shares its [latches](crate::latches) with their writes.
    fn inquires_about(&self) -> Option<Timestamp> {
        None
    }

    /// Who changes the keys, if the command has to respect [pessimistic locks](crate::lock_queue).
    fn writer(&self) -> Option<Writer> {
        None
    }

    /// The values that the command computes from these facts, each with the index of its key. They
    /// replace those of [`Self::one_phase`].
    fn computed_values<V: Deref<Target = [u8]>>(&self, facts: &[Facts<V>]) -> Vec<(usize, Bytes)> {
        let _ = facts;
        Vec::new()
    }

    /// Collects what is known about the command's keys, in their order.
    ///
    /// # Errors
    /// Those of the region.
    fn read<R: Reader>(
        &self,
        region: &R,
    ) -> impl Future<Output = Result<Vec<Facts<R::Value>>, R::Error>>;

    /// Chooses timestamps and makes the writes. Called again with the same facts after
    /// [`Undecided::NeedsTimestamp`].
    ///
    /// # Errors
    /// If nothing is decided; then nothing is written.
    fn decide<V: Deref<Target = [u8]>>(
        &self,
        facts: &[Facts<V>],
        clock: &mut Clock,
        to: &mut impl WriteSink,
    ) -> Result<Decided<Self::Answer>, Undecided>;
}

/// The outcome of a transaction. It was durable before its cleanup began, and holds even if the
/// cleanup is never applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Ended {
    /// The transaction.
    pub start_ts: Timestamp,
    /// `None` if it is rolled back.
    pub commit_ts: Option<Timestamp>,
}

/// A command that locks or changes keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Writer {
    /// Its transaction; 0 for none.
    pub start_ts: Timestamp,
    /// Whether it may wait for a pessimistic lock. A prewrite that rests on reads would most likely
    /// end in a conflict, and its locks in other regions would hold up others until then.
    pub may_wait: bool,
}

/// A commit that gives each of its keys a new version, and neither writes nor removes a lock.
#[derive(Clone, Copy, Debug)]
pub struct OnePhase<'a> {
    pub(crate) start_ts: Timestamp,
    mutations: &'a [Mutation],
}

impl<'a> OnePhase<'a> {
    /// The `start_ts` of versions that were written without a transaction.
    pub(crate) const NO_TRANSACTION: Timestamp = Timestamp::ZERO;

    /// `None` if a key is only checked.
    fn new(start_ts: Timestamp, mutations: &'a [Mutation]) -> Option<Self> {
        let has_check = mutations.iter().any(|mutation| matches!(mutation.change, Change::Check));
        (!has_check).then_some(Self { start_ts, mutations })
    }

    /// The new value of each key; `None` for a delete.
    pub(crate) fn values(self) -> impl Iterator<Item = Option<Bytes>> {
        self.mutations.iter().map(|mutation| match &mutation.change {
            Change::Put(value) => Some(value.clone()),
            Change::Delete | Change::Check => None,
        })
    }
}

/// What a command comes to as soon as its writes are applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decided<A> {
    /// The answer.
    pub answer: A,
    /// Readers at this timestamp and above have to wait for the writes. `MAX` if they change
    /// nothing that readers see.
    pub visible_from: Timestamp,
}

impl<A> Decided<A> {
    /// An answer whose writes no reader has to wait for.
    fn invisible(answer: A) -> Self {
        Self { answer, visible_from: Timestamp::MAX }
    }
}

/// Why a command was not decided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Undecided {
    /// The clock has no timestamp left for a commit: the driver asks the oracle for a timestamp,
    /// tells the clock of it, and decides again.
    NeedsTimestamp,
    /// Another transaction's lock is in the way: the driver releases the latches and waits for that
    /// lock, or tells the caller of it.
    Blocked(LockInfo),
    /// The command is refused.
    Refused(TxnRefusal),
}

impl From<TxnRefusal> for Undecided {
    fn from(refusal: TxnRefusal) -> Self {
        Self::Refused(refusal)
    }
}

/// Writes a key's new newest version, and keeps the one that it replaces as a past version.
fn replace_version<V: Deref<Target = [u8]>>(
    key: &Key,
    old: Option<&Version<V>>,
    new: NewVersion<'_>,
    to: &mut impl WriteSink,
) {
    let mut stored = new.value.map(Stored::Inline);
    if let Some(value) = new.value
        && let Some(reference) = ValueRef::of_commit(new.other_ts, value)
        && to.takes_value_records()
    {
        reference.put(key, value, to);
        stored = Some(Stored::Apart(reference));
    }
    replace_by_stored(key, old, (new.start_ts, new.other_ts), stored, to);
}

/// The same for a value whose form is chosen.
fn replace_by_stored<V: Deref<Target = [u8]>>(
    key: &Key,
    old: Option<&Version<V>>,
    (start_ts, commit_ts): (Timestamp, Timestamp),
    value: Option<Stored<'_>>,
    to: &mut impl WriteSink,
) {
    if let Some(old) = old {
        assert!(
            old.commit_ts < commit_ts,
            "key {key:?}: a commit at {commit_ts} after one at {}",
            old.commit_ts
        );
        let past = old.stored();
        let head = NewVersion::head_of(old.start_ts, commit_ts, past);
        to.put(ColumnFamily::Default, &key.at_inline(old.commit_ts), [&head, inline(past)]);
        if let Some(Stored::Apart(reference)) = past {
            reference.put_end(key, commit_ts, to);
        }
    }
    let head = NewVersion::head_of(start_ts, commit_ts, value);
    to.put(ColumnFamily::Write, key.stored(), [&head, inline(value)]);
}

/// Replaces a transaction's lock on a key by what it stands for.
fn commit_lock<V: Deref<Target = [u8]>>(
    key: &Key,
    (lock, newest): (&Lock<impl Deref<Target = [u8]>>, Option<&Version<V>>),
    commit_ts: Timestamp,
    clock: &mut Clock,
    to: &mut impl WriteSink,
) {
    let start_ts = lock.summary.start_ts;
    to.delete(ColumnFamily::Lock, key.stored());
    if lock.summary.kind == LockKind::Check {
        guard(key, commit_ts, to);
        return commit_check(key, start_ts, commit_ts, clock, to);
    }
    replace_by_stored(key, newest, (start_ts, commit_ts), lock.stored(), to);
}

/// Records the commit of a transaction on a key that it does not change.
fn commit_check(
    key: &Key,
    start_ts: Timestamp,
    commit_ts: Timestamp,
    clock: &mut Clock,
    to: &mut impl WriteSink,
) {
    put_outcome(key, start_ts, OutcomeRecord::Committed(commit_ts), to);
    // The key was as it is at `commit_ts`, and must not change below it.
    clock.raise_read(commit_ts);
}

/// Records that changes rest on a check of the key. Its writers with an older snapshot have not
/// seen these changes, and get a conflict.
fn guard(key: &Key, commit_ts: Timestamp, to: &mut impl WriteSink) {
    put_outcome(key, OutcomeRecord::LAST_CHECK, OutcomeRecord::Committed(commit_ts), to);
}

/// Whether any key is put or deleted.
fn has_change(mutations: &[Mutation]) -> bool {
    mutations.iter().any(|mutation| mutation.change != Change::Check)
}

/// Leaves a rollback record on a key, in the place of the transaction's lock if there is one.
fn roll_back_lock<V>(key: &Key, start_ts: Timestamp, facts: &Facts<V>, to: &mut impl WriteSink) {
    if let Some(lock) = facts.lock.as_ref().filter(|lock| lock.start_ts == start_ts) {
        to.delete(ColumnFamily::Lock, key.stored());
        if let Some(reference) = lock.reference() {
            to.delete(ColumnFamily::Default, &reference.stored_key(key));
        }
    }
    put_outcome(key, start_ts, OutcomeRecord::RolledBack, to);
}

fn put_outcome(key: &Key, start_ts: Timestamp, outcome: OutcomeRecord, to: &mut impl WriteSink) {
    to.put(ColumnFamily::Lock, &key.at_inline(start_ts), [&outcome.encode(), &[]]);
}

/// Writes a lock, with its value if it has one.
fn put_lock(key: &Key, lock: NewLock<'_>, value: Option<Stored<'_>>, to: &mut impl WriteSink) {
    let head = lock.head_with(&lock.summary.primary, value);
    to.put(ColumnFamily::Lock, key.stored(), [&head, inline(value)]);
}

/// The bytes that follow the head of a lock or a version.
#[inline]
fn inline(value: Option<Stored<'_>>) -> &[u8] {
    if let Some(Stored::Inline(value)) = value { value } else { &[] }
}

/// The refusal of a call whose transaction has ended.
fn ended(outcome: OutcomeRecord) -> TxnRefusal {
    match outcome {
        OutcomeRecord::RolledBack => TxnRefusal::RolledBack,
        OutcomeRecord::Committed(commit_ts) => TxnRefusal::Committed(commit_ts),
    }
}
