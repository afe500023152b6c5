//! A command's keys, new values and progress, as the latches keep them.

use crate::Key;
use crate::command::{Ended, OnePhase};
use crate::record::NewVersion;
use bytes::Bytes;
use pinion_types::Timestamp;
use smallvec::SmallVec;
use std::cell::{Cell, OnceCell, RefCell};
use std::future::poll_fn;
use std::ops::Range;
use std::rc::Rc;
use std::task::{Poll, Waker};

/// A command that has latches or wants them.
#[derive(Default)]
pub(super) struct Claim {
    /// Its keys, sorted.
    pub(super) keys: SmallVec<Key, 1>,
    /// Of a one-phase commit: its `start_ts`, and the new value of each key.
    one_phase: Option<(Timestamp, SmallVec<Option<Bytes>, 1>)>,
    /// The values that replace some of those, by their index, once the command is decided.
    pub(super) computed: OnceCell<Vec<(usize, Bytes)>>,
    /// Whether its large values have records of their own, once the command is decided.
    pub(super) has_value_records: Cell<bool>,
    /// Its transaction, if it may follow the cleanups of others.
    pub(super) follows_cleanups_as: Cell<Option<Timestamp>>,
    /// Of a cleanup in flight that others may follow: the outcome that it writes.
    pub(super) ended: Cell<Option<Ended>>,
    /// Of an inquiry: its transaction.
    pub(super) inquires_about: Cell<Option<Timestamp>>,
    /// Whether it is an inquiry that has found no lock of its transaction, and so changes no lock.
    pub(super) keeps_locks: Cell<bool>,
    /// Commands are numbered in the order in which they come, so each queue is sorted by this.
    pub(super) number: Cell<u64>,
    /// How many of its latches it does not have yet. Its task is woken when it has all.
    pub(super) missing: Cell<usize>,
    pub(super) task: Cell<Option<Waker>>,
    /// The command is in flight, and may commit at this timestamp.
    pub(super) commit_ts: Cell<Option<Timestamp>>,
    /// Its index among the commands in flight.
    pub(super) index: Cell<usize>,
    pub(super) progress: Cell<Progress>,
    /// Readers and successors that wait for its end.
    pub(super) waiting: RefCell<Vec<Waker>>,
}

/// How far a command is.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Progress {
    #[default]
    Open,
    Applied,
    /// It was refused or given up, or its outcome is unknown.
    Failed,
}

impl Claim {
    pub(super) fn new(
        keys: impl Iterator<Item = Key>,
        one_phase: Option<OnePhase<'_>>,
    ) -> Rc<Self> {
        let mut keys: SmallVec<Key, 1> = keys.collect();
        if !keys.is_sorted() {
            assert!(one_phase.is_none(), "the changes of a command are normalized");
            keys.sort_unstable();
        }
        let one_phase = one_phase.map(|commit| (commit.start_ts, commit.values().collect()));
        Rc::new(Self { keys, one_phase, ..Self::default() })
    }

    /// Gives it one more latch. Returns its task if it has all of them now.
    pub(super) fn grant(&self) -> Option<Waker> {
        self.missing.update(|missing| missing - 1);
        (self.missing.get() == 0).then(|| self.task.take()).flatten()
    }

    /// Its transaction, if it is a one-phase commit or an inquiry.
    fn shares_as(&self) -> Option<Timestamp> {
        self.one_phase.as_ref().map(|(start_ts, _)| *start_ts).or(self.inquires_about.get())
    }

    /// Whether it may share a latch with an earlier command. Two commands of one transaction may
    /// not: each looks for the other's writes only among the records that are applied.
    pub(super) fn may_follow(&self, other: &Self) -> bool {
        let (Some(own), Some(others)) = (self.shares_as(), other.shares_as()) else {
            return false;
        };
        let keeps_locks = other.one_phase.is_some() || other.keeps_locks.get();
        let is_other = own != others || own == OnePhase::NO_TRANSACTION;
        other.commit_ts.get().is_some() && keeps_locks && is_other
    }

    /// The version that it gives a key, if it is a one-phase commit in flight.
    pub(super) fn version(&self, key: &Key) -> Option<NewVersion<'_>> {
        let (start_ts, values) = self.one_phase.as_ref()?;
        let index = self.keys.binary_search(key).ok()?;
        let computed = self.computed.get().map_or(&[][..], Vec::as_slice);
        let value = match computed.binary_search_by_key(&index, |(index, _)| *index) {
            Ok(position) => Some(&computed[position].1[..]),
            Err(_) => values[index].as_deref(),
        };
        Some(NewVersion { start_ts: *start_ts, other_ts: self.commit_ts.get()?, value })
    }

    /// Whether an earlier command is a cleanup in flight with which it may share a latch.
    pub(super) fn may_follow_cleanup(&self, other: &Self) -> bool {
        let both = self.follows_cleanups_as.get().zip(other.ended.get());
        both.is_some_and(|(own, ended)| own != ended.start_ts)
    }

    /// The outcome that it writes on a key, if it is such a cleanup.
    pub(super) fn ended_on(&self, key: &Key) -> Option<Ended> {
        self.ended.get().filter(|_| self.keys.binary_search(key).is_ok())
    }

    /// Waits for its end. Returns `false` if it has failed.
    pub(super) fn wait_until_applied(&self) -> impl Future<Output = bool> {
        poll_fn(|context| match self.progress.get() {
            Progress::Open => {
                self.waiting.borrow_mut().push(context.waker().clone());
                Poll::Pending
            }
            ended => Poll::Ready(ended == Progress::Applied),
        })
    }

    pub(super) fn may_commit_by(&self, at: Timestamp) -> bool {
        self.commit_ts.get().is_some_and(|commit_ts| commit_ts <= at)
    }

    pub(super) fn has_key_in(&self, range: &Range<&[u8]>) -> bool {
        let first = self.keys.partition_point(|key| key.stored() < range.start);
        self.keys.get(first).is_some_and(|key| key.stored() < range.end)
    }
}
