//! A small optimistic transaction that runs without a task. Its steps run in
//! [batches](super).
//!
//! A draft refuses nothing. It only says that it does not take a step, and then becomes the
//! [`Transaction`] that would have done all steps so far.
//!
//! A draft counts a key as read when its read begins, so a read that fails can cause a conflict.

use super::{Commit, Read, UnfinishedCommit};
use crate::call::{Admitted, Beginning, Retry};
use crate::txn::write::version_after;
use crate::txn::{Transaction, TxnClient, TxnOptions, value_len};
use crate::{Error, Timestamp};
use pinion_capnp::client::scope::Scope;
use pinion_capnp::txn::Found;
use pinion_runtime::{Instant, now};
use pinion_txn::lease::record::is_near;
use pinion_txn::{Change, Key, Mutation};

/// A transaction that has no locks, and has only read, put, deleted and checked a few keys. Any
/// thread may have it.
pub struct Draft {
    start_ts: Timestamp,
    begun: Instant,
    options: TxnOptions,
    /// Without one, each step has the timeout.
    deadline: Option<Instant>,
    is_serializable: bool,
    /// Whether a leader has worked for it.
    has_begun: bool,
    /// Whether a leader has given it a place.
    has_place: bool,
    seen: Vec<Key>,
    /// In the order of their keys.
    writes: Vec<Mutation>,
    /// Bytes of all keys and values that it has taken.
    bytes: usize,
}

impl Draft {
    /// Keys that it reads at most, and keys that it writes.
    pub const KEYS_MAX: usize = Commit::KEYS_MAX;

    /// The timestamp that identifies the transaction, and that of its snapshot.
    pub fn start_ts(&self) -> Timestamp {
        self.start_ts
    }

    pub(crate) fn options(&self) -> &TxnOptions {
        &self.options
    }

    /// See [`Transaction::set_serializable`].
    pub fn set_serializable(&mut self, is_serializable: bool) {
        self.is_serializable = is_serializable;
    }

    /// See [`TxnOptions::strict`].
    pub fn make_strict(&mut self) {
        self.options.strict = true;
    }

    /// Whether it has capacity for so many more keys, of so many bytes.
    pub(crate) fn has_capacity(&self, keys: usize, bytes: usize) -> bool {
        self.seen.len().max(self.writes.len()) + keys <= Commit::KEYS_MAX
            && self.bytes + bytes <= Commit::BYTES_MAX
    }

    /// Counts keys as read, if it has capacity for them. Their read has the draft's own writes
    /// already.
    pub fn read(&mut self, keys: impl ExactSizeIterator<Item = Key>) -> Option<Read> {
        if keys.len() > Read::KEYS_MAX {
            return None;
        }
        let own = |key: Key| {
            let found = self.own_version(&key);
            (key, found)
        };
        let slots: Vec<(Key, Option<Found>)> = keys.map(own).collect();
        let bytes: usize = slots.iter().map(|(key, _)| key.stored().len()).sum();
        if !self.has_capacity(slots.len(), bytes) {
            return None;
        }
        for (key, _) in slots.iter().filter(|(_, found)| found.is_none()) {
            self.note_read(key);
        }
        let mut read = Read::of(slots, self.start_ts, &self.options);
        read.deadline = self.deadline;
        read.beginning = (!self.has_begun).then_some(Beginning::Transaction);
        Some(read)
    }

    /// See [`Transaction::mark_admitted`].
    pub fn mark_admitted(&mut self) {
        self.has_begun = true;
    }

    /// Whether it has read nothing, and nobody has admitted it.
    pub(in crate::txn) fn is_new(&self) -> bool {
        !self.has_begun && !self.has_place && self.seen.is_empty()
    }

    /// Notes that a leader has given it a place. If that `is_paced`, it waits in no window.
    pub(in crate::txn) fn note_place(&mut self, is_paced: bool) {
        self.has_place = true;
        self.has_begun |= is_paced;
    }

    /// Gives a [new](Self::is_new) draft another timestamp, with the time when that was asked for.
    pub(in crate::txn) fn begin_at(&mut self, start: (Timestamp, Instant)) {
        (self.start_ts, self.begun) = start;
    }

    /// The tries of its next step.
    pub(in crate::txn) fn retry(&self) -> Retry {
        let timeout = self.options.timeout;
        Retry::until(timeout, self.deadline.unwrap_or(now() + timeout))
    }

    /// Notes that a leader has answered a read.
    pub fn note_answer(&mut self) {
        self.has_begun |= !self.seen.is_empty();
    }

    /// Counts a key as read.
    pub fn note_read(&mut self, key: &Key) {
        if !self.seen.contains(key) {
            self.bytes += key.stored().len();
            self.seen.push(key.clone());
        }
    }

    /// Whether it takes all of these changes.
    pub fn takes(&self, mutations: &[Mutation]) -> bool {
        self.has_capacity(mutations.len(), Commit::bytes_of(mutations))
            && mutations.iter().all(|it| it.condition.is_none() && !is_near(&it.key))
    }

    /// Keeps a change that it [takes](Self::takes). A check replaces nothing.
    pub fn write(&mut self, mutation: Mutation) {
        self.bytes += Commit::bytes_of(std::slice::from_ref(&mutation));
        if mutation.change == Change::Check {
            self.note_read(&mutation.key);
        }
        match self.index_of(&mutation.key) {
            Ok(_) if mutation.change == Change::Check => {}
            Ok(index) => self.writes[index] = mutation,
            Err(index) => self.writes.insert(index, mutation),
        }
    }

    /// See [`Transaction::written_bytes`].
    pub fn written_bytes(&self, key: &Key) -> Option<usize> {
        Some(value_len(&self.writes[self.index_of(key).ok()?].change))
    }

    pub(crate) fn take_writes(&mut self) -> Vec<Mutation> {
        std::mem::take(&mut self.writes)
    }

    fn index_of(&self, key: &Key) -> Result<usize, usize> {
        self.writes.binary_search_by(|written| written.key.cmp(key))
    }

    fn own_version(&self, key: &Key) -> Option<Found> {
        version_after(&self.writes[self.index_of(key).ok()?].change)
    }

    /// Whether prewrites do not check all that its commit must.
    fn needs_validation(&self) -> bool {
        self.is_serializable && self.seen.iter().any(|key| self.own_version(key).is_none())
    }
}

impl TxnClient {
    /// The draft of a transaction whose timestamp was asked for at `begun`, and is issued.
    pub(crate) fn draft(
        &self,
        (start_ts, begun): (Timestamp, Instant),
        options: TxnOptions,
        deadline: Option<Instant>,
    ) -> Draft {
        self.inner.clocks.note_issued(start_ts);
        self.inner.clocks.observe(start_ts);
        Draft {
            start_ts,
            begun,
            options,
            deadline,
            is_serializable: false,
            has_begun: false,
            has_place: false,
            seen: Vec::new(),
            writes: Vec::new(),
            bytes: 0,
        }
    }

    /// The transaction that has done the steps of a draft.
    pub(crate) fn transaction_of(&self, draft: Draft) -> Box<Transaction> {
        let is_new = draft.is_new();
        let mut transaction = self.transaction_at(draft.start_ts, draft.options);
        if !is_new {
            transaction.note_entered();
        }
        transaction.begun.set(draft.begun);
        transaction.arrived = draft.begun;
        transaction.snapshot.deadline = draft.deadline;
        transaction.snapshot.has_begun.set(draft.has_begun);
        transaction.set_serializable(draft.is_serializable);
        transaction.seen.get_mut().add_keys(draft.seen);
        transaction.take_over(draft.writes.into_iter().map(|it| (it.key, it.change)).collect());
        Box::new(transaction)
    }

    /// Commits a draft in batches. If that fails, `end` gets a transaction to commit instead. If
    /// that [is committing](Transaction::is_committing), nothing may come before its commit.
    pub(crate) fn commit_draft(
        &self,
        mut draft: Draft,
        end: impl FnOnce(Result<Timestamp, Box<Transaction>>) + 'static,
    ) {
        let sent = now();
        let deadline = draft.deadline.unwrap_or(sent + draft.options.timeout);
        if sent < deadline && draft.writes.is_empty() {
            return end(Ok(draft.start_ts));
        }
        let Some(admitted) = self.admit_commit(&draft).filter(|_| sent < deadline) else {
            return end(Err(self.transaction_of(draft)));
        };
        let is_strict = draft.options.strict;
        let mut commit = Commit {
            start_ts: draft.start_ts,
            read_ts: (!draft.seen.is_empty()).then_some(draft.start_ts),
            observed_ts: self.inner.clocks.observed(),
            begun: draft.begun,
            arrived: draft.begun,
            deadline,
            lock_wait: draft.options.lock_wait,
            mutations: draft.take_writes(),
        };
        let txns = self.clone();
        let end = move |outcome: Result<Timestamp, Box<UnfinishedCommit>>| {
            if outcome.is_ok() {
                admitted.answer(deadline.since(sent));
            } else {
                drop(admitted);
            }
            end(outcome.map_err(|unfinished| txns.resume(draft, unfinished)));
        };
        // A strict commit first takes a fresh timestamp, to follow all earlier commits.
        if !is_strict {
            return self.commit_in_batches(commit, end);
        }
        // The batch of timestamps has its own traffic class, so the commit must restore this one.
        let lane = Scope::traffic_class();
        let txns = self.clone();
        self.timestamp_in_batch(deadline, move |issued: Option<Result<Timestamp, Error>>| {
            let Some(Ok(issued)) = issued else {
                return end(Err(UnfinishedCommit::unsent(commit)));
            };
            commit.observed_ts = issued;
            Scope::new(lane).enter(|| txns.commit_in_batches(commit, end));
        });
    }

    /// `None` if the commit has to wait for something, or to validate its reads.
    fn admit_commit(&self, draft: &Draft) -> Option<Admitted> {
        let key_queues = &self.inner.key_queues;
        let has_waiters =
            !key_queues.is_empty() && draft.writes.iter().any(|it| key_queues.has(&it.key));
        match draft.writes.first() {
            _ if has_waiters || draft.needs_validation() => None,
            Some(first) if self.must_ask(draft, &first.key) => None,
            Some(first) if !draft.has_begun => {
                self.calls.admit_key_at_once(&first.key, Beginning::Commit)
            }
            _ => Some(Admitted::default()),
        }
    }

    fn resume(&self, mut draft: Draft, unfinished: Box<UnfinishedCommit>) -> Box<Transaction> {
        draft.writes.clone_from(&unfinished.commit.mutations);
        let transaction = self.transaction_of(draft);
        if !unfinished.answers.is_empty() {
            transaction.unfinished.replace(Some(unfinished));
        }
        transaction
    }
}

#[doc(hidden)]
impl Transaction {
    /// Whether a batch has sent its prewrites. Only its commit can tell what they came to.
    pub fn is_committing(&self) -> bool {
        self.unfinished.borrow().is_some()
    }

    /// Lets its next read make calls of its own, because a batch has skipped that read.
    pub fn read_next_alone(&self) {
        self.snapshot.read_next_alone();
    }

    /// Counts keys as read that its caller has read from the same snapshot.
    pub fn note_read(&self, keys: Vec<Key>) {
        self.seen.borrow_mut().add_keys(keys);
    }

    /// Lets its commit follow one that its caller names.
    pub fn follow_commit(&mut self, commit_ts: Timestamp) {
        self.options.strict |= !self.snapshot.txns().try_observe(commit_ts);
    }
}
