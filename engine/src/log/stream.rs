//! What the log holds of each stream, in memory: an index from positions to locations, and what is
//! still needed.

use super::archive::Runs;
use super::cache::Payloads;
use super::slots::Slots;
use super::{LogEntry, Record};
use bytes::Bytes;
use pinion_types::{LogIndex, RegionId, Term};
use std::collections::{BTreeMap, VecDeque};

/// [`Stream::needed_from`] until the owner has said what others need.
pub(super) const UNTOLD: LogIndex = LogIndex(0);

/// A record that is superseded by the next of its kind, and the group that holds it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Latest<T> {
    pub(super) value: T,
    pub(super) sequence: u64,
    /// 0 when there is none.
    pub(super) group: u64,
}

/// One stream.
#[derive(Debug, Default)]
pub(super) struct Stream {
    /// The sequence of the last record.
    pub(super) sequence: u64,
    pub(super) generation: Latest<u64>,
    pub(super) hard_state: Latest<(Term, u64, LogIndex)>,
    /// Whether `hard_state` has a later commit index than its record.
    pub(super) has_unwritten_commit: bool,
    pub(super) compacted: Latest<(LogIndex, Term)>,
    /// The entries in the archive, and those in the segments that follow them.
    pub(super) runs: Runs,
    pub(super) slots: Slots,
    /// The position and the term of the entry before the first slot, if it is known.
    pub(super) before_slots: Option<(LogIndex, Term)>,
    /// The group in which that was last written for a start to find.
    pub(super) anchor_group: u64,
    /// Released entries stay from here on, because other members lack them.
    pub(super) needed_from: LogIndex,
    /// Released entries up to here do not stay in any case.
    pub(super) given_up: LogIndex,
    pub(super) payloads: Payloads,
    /// The damaged entries that were given up, each with another member's copy if one has come.
    pub(super) substitutes: BTreeMap<LogIndex, Option<Box<LogEntry>>>,
    /// Edits that are not released: sequence, group, payload.
    pub(super) edits: VecDeque<(u64, u64, Bytes)>,
    /// The tree has the entries up to here.
    pub(super) flushed: LogIndex,
    /// Entries up to here may go.
    pub(super) entries_released: LogIndex,
}

impl Stream {
    /// The position of the first entry: the one after the compacted position.
    pub(super) fn first_index(&self) -> LogIndex {
        self.compacted.value.0.next()
    }

    /// The position of the last entry; the compacted position when there is none.
    pub(super) fn last_index(&self) -> LogIndex {
        self.slots.end().max(self.first_index()).previous()
    }

    /// The record for a commit index that was only noted.
    pub(super) fn unwritten_commit(&self, stream: RegionId) -> Option<Record<'static>> {
        let (term, vote, commit) = self.hard_state.value;
        self.has_unwritten_commit.then_some(Record::HardState { stream, term, vote, commit })
    }

    /// The term of the entry at a position, the compacted one included.
    pub(super) fn term(&self, index: LogIndex) -> Option<Term> {
        self.known_term(index).filter(|_| index >= self.compacted.value.0)
    }

    /// The same of older entries too.
    pub(super) fn known_term(&self, index: LogIndex) -> Option<Term> {
        if index == self.compacted.value.0 {
            return Some(self.compacted.value.1);
        }
        self.slots.get(index).map(|slot| slot.term).or_else(|| {
            let before = self.before_slots.filter(|(before, _)| *before == index);
            self.runs.term(index).or(before.map(|(_, term)| term))
        })
    }

    /// The generation and the sequence of the record with which the stream began.
    pub(super) fn adoption(&self) -> (u64, u64) {
        (self.generation.value, self.generation.sequence)
    }

    /// The position from which on all entries are there.
    pub(super) fn first_stored(&self) -> LogIndex {
        match self.slots.end() >= self.first_index() {
            true => self.runs.first().unwrap_or(self.slots.first()),
            false => self.first_index(),
        }
    }

    /// The first entry that another member can get. It needs the term of the one before.
    pub(super) fn first_retained(&self) -> LogIndex {
        let first = self.first_stored().max(self.given_up.next());
        if first >= self.first_index() || self.needed_from >= self.first_index() {
            return self.first_index();
        }
        if self.known_term(first.previous()).is_some() { first } else { first.next() }
    }

    /// The position and the term of the entry before the first that others need, if neither the
    /// compact record nor a run has them.
    pub(super) fn anchor(&self) -> Option<(LogIndex, Term)> {
        self.before_slots.filter(|(before, _)| {
            self.needed_from <= before.next()
                && *before < self.compacted.value.0
                && before.next() == self.first_stored()
        })
    }

    /// Takes in a compact record.
    pub(super) fn compact(&mut self, compacted: Latest<(LogIndex, Term)>) {
        let before = std::mem::replace(&mut self.compacted, compacted).value;
        if before.0.next() == self.slots.first() {
            self.before_slots = Some(before);
        }
    }

    /// Bytes of the payloads in `[low, high)`, compacted or not.
    pub(super) fn bytes(&self, low: LogIndex, high: LogIndex) -> u64 {
        self.runs.bytes(low, high) + self.slots.bytes(low, high)
    }

    /// Bytes of the payloads of the entries in `[low, high)`, as far as they are there.
    pub(super) fn entry_bytes(&self, low: LogIndex, high: LogIndex) -> u64 {
        self.bytes(low.max(self.first_index()), high)
    }

    /// Forgets entries that are released.
    pub(super) fn release(&mut self, entries_through: LogIndex, edits_through: u64) {
        self.flushed = entries_through;
        let through = entries_through.min(self.compacted.value.0);
        self.entries_released = self.entries_released.max(through);
        if !self.substitutes.is_empty() {
            self.substitutes = self.substitutes.split_off(&through.next());
        }
        self.trim();
        while self.edits.front().is_some_and(|(sequence, ..)| *sequence <= edits_through) {
            self.edits.pop_front();
        }
    }

    pub(super) fn give_up(&mut self, through: LogIndex) {
        self.given_up = self.given_up.max(through);
    }

    /// Forgets the released entries that nobody needs. Returns whether there were any.
    pub(super) fn trim(&mut self) -> bool {
        let needed = self.needed_from.max(self.given_up.next()).max(self.first_stored());
        let first = needed.min(self.entries_released.next());
        let before = self.runs.first().unwrap_or(self.slots.first());
        if first <= before {
            return false;
        }
        let term = self.known_term(first.previous());
        self.forget_slots_before(first);
        self.runs.forget_before(first);
        if first == self.slots.first() {
            (self.before_slots, self.anchor_group) = (term.map(|it| (first.previous(), it)), 0);
        }
        self.runs.first() != Some(before)
    }

    pub(super) fn forget_slots_before(&mut self, index: LogIndex) {
        self.slots.forget_before(index);
        self.payloads.forget_before(index);
    }

    /// The lowest group that holds an entry that is not released.
    pub(super) fn oldest_entry_group(&self) -> Option<u64> {
        self.slots.oldest_group(self.entries_released.next())
    }

    /// Bytes of memory, without the cached payloads.
    pub(super) fn memory_bytes(&self) -> usize {
        let edits = self.edits.iter().map(|edit| size_of_val(edit) + edit.2.len());
        size_of::<Self>()
            + self.slots.memory_bytes()
            + self.runs.memory_bytes()
            + edits.sum::<usize>()
    }
}
