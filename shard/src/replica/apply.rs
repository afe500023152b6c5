//! Applying committed entries: the tree changes, and then the callers get their answers.
//!
//! The effect of an entry depends only on the entry and on the state before it, so it is the same
//! on every replica. All writes of an entry except the last carry the position of the entry before.
//! If a flush happens in between, the whole entry is applied again after a restart. This does no
//! harm, because an entry contains either unconditional writes only or a single condition.

use super::locks::is_transactional;
use super::propose::ProposalWaiter;
use super::{MemberChange, Peer, ReadValue};
use crate::error::ShardError;
use crate::records::command::{self, Body, Command, CompareAndSwap, Header, NewRegion};
use crate::records::merge::MergeEntry;
use bytes::Bytes;
use pinion_engine::ShortageWaits;
use pinion_engine::batch::WriteBatch;

use pinion_raft::Entry;
use pinion_runtime::Instant;
use pinion_types::{EpochCheck, LogIndex, Outcome, Refusal, RegionStamp, Term};
use std::rc::Rc;
use std::time::Duration;

/// Bytes of an answer that a call may hold without space for them in its connection.
pub(crate) const SMALL_ANSWER_BYTES_MAX: usize = 16 << 10;
/// The outcome of a compare-and-swap that has found a large value other than the expected one.
/// Nothing was changed. The caller reads the value when its connection has space for it.
pub(crate) const LARGE_MISMATCH: Refusal =
    Refusal::ServerBusy { retry_after: Duration::from_millis(1) };

/// When a caller whose change of members met another change should come back.
const CHANGE_WAIT: Duration = Duration::from_millis(100);
/// An entry that cannot be applied to the memtable alone. A separate task, which may wait, applies
/// it.
pub(crate) enum SlowEntry {
    /// The present value of the key has to be read from disk first.
    CompareAndSwap(Applying, CompareAndSwap),
    /// The region is to be split.
    Split(Applying, Vec<NewRegion>),
    /// The region takes a step of a merge.
    Merge(Applying, MergeEntry),
    /// The log is to be compacted through a position.
    Compact(Applying, LogIndex, Term),
    /// The region's members are to change.
    Change(Applying, MemberChange),
}

/// An entry that is being applied.
pub(crate) struct Applying {
    /// Its index and term.
    pub(crate) position: (LogIndex, Term),
    header: Header,
    waiters: Vec<ProposalWaiter>,
}

impl Applying {
    pub(super) fn new(
        position: (LogIndex, Term),
        header: Header,
        waiters: Vec<ProposalWaiter>,
    ) -> Self {
        Self { position, header, waiters }
    }

    pub(super) fn header(&self) -> Header {
        self.header
    }
}

impl Peer {
    /// Queues committed entries.
    pub(super) fn queue_committed(&self, entries: impl IntoIterator<Item = Entry>) {
        self.to_apply.borrow_mut().extend(entries);
    }

    /// Whether the next queued entry may be applied now.
    pub(crate) fn can_apply(&self) -> bool {
        !self.is_applying() && !self.to_apply.borrow().is_empty()
    }

    /// Applies queued entries until their size reaches `bytes_max` or one of them needs a task.
    /// That entry is returned. The caller applies it, calls [`Peer::finish_slow`], and calls this
    /// again. The core turned to it at `now`.
    pub(crate) fn apply_queued(
        &self,
        bytes_max: usize,
        now: Instant,
    ) -> Result<Option<SlowEntry>, ShardError> {
        let mut bytes = 0;
        while bytes < bytes_max && !self.is_applying() {
            if let Some(applied) = self.apply_together(bytes_max - bytes)? {
                bytes += applied;
                continue;
            }
            let Some(entry) = self.to_apply.borrow_mut().pop_front() else { break };
            bytes += entry.data.len();
            self.growth.add_entry(entry.data.len());
            if let Some(slow) = self.apply(&entry, now)? {
                self.begin_slow();
                return Ok(Some(slow));
            }
        }
        self.count_applied(bytes);
        Ok(None)
    }

    fn apply(&self, entry: &Entry, now: Instant) -> Result<Option<SlowEntry>, ShardError> {
        let position = (entry.index, entry.term);
        assert!(
            entry.index == self.applied.get().0.next(),
            "entries are applied one after the other"
        );
        debug_assert!(entry.term >= self.applied.get().1, "terms in a log never decrease");
        self.show_to_witness([entry]);
        let waiters = self.waiters_of(entry, now);
        if entry.kind.is_conf_change() {
            return self.begin_change(entry, waiters);
        }
        if entry.data.is_empty() {
            self.wrote(position);
            // Raft replaces a change of members that does not fit the configuration by an empty
            // entry.
            for waiter in waiters {
                waiter.send(Outcome::Refused(Refusal::ServerBusy { retry_after: CHANGE_WAIT }));
            }
            return Ok(None);
        }
        if let Some((header, batches)) = command::decode_writes(&entry.data) {
            if let Some(applying) =
                self.admit(Applying { position, header, waiters }, EpochCheck::Version)
            {
                self.apply_writes(applying, batches)?;
            }
            return Ok(None);
        }
        let malformed =
            |source| ShardError::MalformedEntry { region: self.id, index: entry.index, source };
        if let Some((header, step)) = MergeEntry::decode(&entry.data).map_err(malformed)? {
            let applying = self.admit(Applying { position, header, waiters }, EpochCheck::Both);
            return Ok(applying.map(|applying| SlowEntry::Merge(applying, step)));
        }
        let (header, body) = command::decode(&entry.data).map_err(malformed)?;
        let applying = Applying { position, header, waiters };
        let Some(applying) = self.admit(applying, body.epoch_check()) else { return Ok(None) };
        match body {
            Body::Commands(commands) => match &commands[..] {
                [Command::CompareAndSwap(command)] => {
                    self.apply_condition(applying, command.clone())
                }
                _ => unreachable!("a condition is alone in its entry"),
            },
            Body::Split(new) => Ok(Some(SlowEntry::Split(applying, new))),
            Body::Compact(index, term) => Ok(Some(SlowEntry::Compact(applying, index, term))),
        }
    }

    /// Takes over an entry's stamp. Skips the entry if it was proposed in another epoch.
    fn admit(&self, applying: Applying, check: EpochCheck) -> Option<Applying> {
        let header = applying.header;
        self.take_stamp(header.stamp);
        if !header.epoch.matches(self.region.borrow().epoch, check) {
            self.refuse(applying);
            return None;
        }
        Some(applying)
    }

    /// Takes over the stamp of an entry that is being applied.
    pub(super) fn take_stamp(&self, stamp: RegionStamp) {
        self.stamp.raise(stamp);
        // The watermark of a transactional region is the GC safe point, which its core sets.
        if !is_transactional(&self.region()) {
            self.tree.borrow().set_watermark(stamp.ms());
        }
    }

    fn apply_writes<'a>(
        &self,
        mut applying: Applying,
        batches: impl Iterator<Item = &'a [u8]>,
    ) -> Result<(), ShardError> {
        let before = self.applied.get();
        let mut batches = batches.peekable();
        while let Some(batch) = batches.next() {
            let batch = WriteBatch::decode(batch)?;
            let at = if batches.peek().is_none() { applying.position } else { before };
            self.tree.borrow().write(batch, at);
            self.follow_locks(batch)?;
            self.tell_readers(batch, applying.position.0);
        }
        self.wrote(applying.position);
        if !applying.waiters.is_empty() {
            for waiter in applying.waiters.drain(..) {
                waiter.send(Outcome::Done);
            }
            self.pending.borrow_mut().spare_waiters = applying.waiters;
        }
        Ok(())
    }

    fn apply_condition(
        &self,
        applying: Applying,
        command: CompareAndSwap,
    ) -> Result<Option<SlowEntry>, ShardError> {
        match self.tree.borrow().get_cached(command.family, &command.key) {
            Some(stored) => {
                let present = stored.map(ReadValue::new).transpose()?;
                self.decide(applying, &command, present.as_ref());
                Ok(None)
            }
            None => Ok(Some(SlowEntry::CompareAndSwap(applying, command))),
        }
    }

    /// Executes a compare-and-swap for which the present value of the key is known.
    fn decide(&self, applying: Applying, command: &CompareAndSwap, present: Option<&ReadValue>) {
        let present = present.filter(|present| !present.is_expired(applying.header.stamp));
        let present = present.map(|present| &**present);
        let swapped = present == command.expected.as_deref();
        let mut batch = WriteBatch::default();
        match &command.new {
            Some(new) if swapped => batch.put(command.family, &command.key, new),
            None if swapped => batch.delete(command.family, &command.key),
            _ => self.feed.note_void(applying.position.0),
        }
        self.tree.borrow().write(batch.view(), applying.position);
        self.tell_readers(batch.view(), applying.position.0);
        self.wrote(applying.position);
        Self::answer(applying, || match present {
            _ if swapped => Outcome::Swapped { swapped, previous: command.expected.clone() },
            Some(large) if large.len() > SMALL_ANSWER_BYTES_MAX => Outcome::Refused(LARGE_MISMATCH),
            _ => Outcome::Swapped { swapped, previous: present.map(Bytes::copy_from_slice) },
        });
    }

    /// Reads the key of a compare-and-swap from disk and executes it.
    pub(crate) async fn apply_condition_slowly(
        self: &Rc<Self>,
        applying: Applying,
        command: CompareAndSwap,
        patience: &ShortageWaits,
    ) -> Result<(), ShardError> {
        let read = async || self.tree().get(command.family, &command.key).await;
        let what = format_args!("region {}: reading the key of a condition", self.id);
        let stored = match patience.wait_for(what, || self.is_gone(), read).await {
            // No other replica could come to another result.
            Err(error) if error.damage().is_some() && self.is_alone() => {
                self.feed.note_void(applying.position.0);
                self.wrote(applying.position);
                log::error!("region {}: a condition was not judged: {error}", self.id);
                // The next start may find the key readable, and apply the entry again.
                Self::answer(applying, || Outcome::Refused(Refusal::Undetermined));
                self.finish_slow();
                return Ok(());
            }
            stored => stored?,
        };
        let present = stored.map(ReadValue::new).transpose()?;
        self.decide(applying, &command, present.as_ref());
        self.finish_slow();
        Ok(())
    }

    /// Applies no more entries.
    pub(super) fn stop_applying(&self) {
        self.to_apply.borrow_mut().clear();
    }

    /// Whether committed entries wait to be applied.
    pub(crate) fn has_unapplied(&self) -> bool {
        self.applied.get().0 < self.node.borrow().hard_state().commit
    }

    /// Records that the tree contains everything up to `position`.
    pub(crate) fn wrote(&self, position: (LogIndex, Term)) {
        if self.tree.borrow().applied() < position {
            self.tree.borrow().write(WriteBatch::default().view(), position);
        }
        self.applied.set(position);
        self.release_reads();
    }

    /// Skips an entry that was proposed in another epoch. Its callers get the present region.
    pub(crate) fn refuse(&self, applying: Applying) {
        if applying.header.is_notice() {
            self.tell_all_readers(applying.position.0);
        }
        self.feed.note_void(applying.position.0);
        self.wrote(applying.position);
        for waiter in applying.waiters {
            waiter.send(Outcome::Refused(self.epoch_not_match()));
        }
    }

    /// Answers all callers that wait for this entry.
    pub(crate) fn answer(applying: Applying, outcome: impl Fn() -> Outcome) {
        for waiter in applying.waiters {
            waiter.send(outcome());
        }
    }

    /// The callers that wait for this entry. Callers whose entry was replaced at this index by
    /// another leader's get `staleCommand`.
    fn waiters_of(&self, entry: &Entry, now: Instant) -> Vec<ProposalWaiter> {
        let waiters = self.proposed.borrow_mut().take(entry.index, entry.term, now);
        let raw = waiters.iter().filter(|waiter| !waiter.is_transaction()).count();
        self.answered.update(|answered| answered + raw);
        waiters
    }

    /// The number of callers, without transactions, whose entries were applied since the last call.
    pub(crate) fn take_answered(&self) -> usize {
        self.answered.take()
    }
}
