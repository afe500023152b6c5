//! What the log holds of each stream, in memory: an index from positions to places, and what is
//! still needed.

use super::Record;
use super::cache::Payloads;
use super::slots::Slots;
use bytes::Bytes;
use pinion_types::{LogIndex, RegionId, Term};
use std::collections::VecDeque;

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
    pub(super) slots: Slots,
    pub(super) payloads: Payloads,
    /// Edits that are not released: sequence, group, payload.
    pub(super) edits: VecDeque<(u64, u64, Bytes)>,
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
        if index == self.compacted.value.0 {
            return Some(self.compacted.value.1);
        }
        if index < self.compacted.value.0 {
            return None;
        }
        self.slots.get(index).map(|slot| slot.term)
    }

    /// Bytes of the payloads of the entries in `[low, high)`, as far as they are there.
    pub(super) fn entry_bytes(&self, low: LogIndex, high: LogIndex) -> u64 {
        self.slots.bytes(low.max(self.first_index()), high)
    }

    /// Forgets entries that are released.
    pub(super) fn release(&mut self, entries_through: LogIndex, edits_through: u64) {
        let through = entries_through.min(self.compacted.value.0);
        self.entries_released = self.entries_released.max(through);
        self.slots.forget_before(through.next());
        self.payloads.forget_before(through.next());
        while self.edits.front().is_some_and(|(sequence, ..)| *sequence <= edits_through) {
            self.edits.pop_front();
        }
    }

    /// The lowest group that holds an entry that is not released.
    pub(super) fn oldest_entry_group(&self) -> Option<u64> {
        self.slots.oldest_group(self.entries_released.next())
    }

    /// Bytes of memory, without the cached payloads.
    pub(super) fn memory_bytes(&self) -> usize {
        let edits = self.edits.iter().map(|edit| size_of_val(edit) + edit.2.len());
        size_of::<Self>() + self.slots.memory_bytes() + edits.sum::<usize>()
    }
}
