//! Iterates over a memtable's entries of one family while others are written.

use super::Memtable;
use super::arena::Position;
use super::index::LeafSlot;
use crate::table::{EntryKind, EntryRef};
use crate::tree::Direction;
use pinion_types::ColumnFamily;
use std::rc::Rc;

/// A cursor over a memtable's index. The current entry is a copy, in buffers that are used again:
/// the memtable may be written to at any time.
pub(super) struct MemtableIterator {
    memtable: Rc<Memtable>,
    family: ColumnFamily,
    leaf_slot: Option<LeafSlot>,
    is_valid: bool,
    /// Whether it has stepped since the last seek.
    is_walking: bool,
    key: Vec<u8>,
    value: Vec<u8>,
    sequence: u64,
    kind: EntryKind,
}

impl MemtableIterator {
    pub(super) fn new(memtable: Rc<Memtable>, family: ColumnFamily) -> Self {
        Self {
            memtable,
            family,
            leaf_slot: None,
            is_valid: false,
            is_walking: false,
            key: Vec::new(),
            value: Vec::new(),
            sequence: 0,
            kind: EntryKind::Delete,
        }
    }

    /// The memtable and the family that it reads.
    pub(super) fn family(&self) -> (&Memtable, ColumnFamily) {
        (&self.memtable, self.family)
    }

    pub(super) fn is_valid(&self) -> bool {
        self.is_valid
    }

    /// The current entry.
    #[inline]
    pub(super) fn entry(&self) -> EntryRef<'_> {
        debug_assert!(self.is_valid());
        EntryRef { key: &self.key, sequence: self.sequence, kind: self.kind, value: &self.value }
    }

    /// Goes to the first entry that does not come before (`key`, `sequence`).
    pub(super) fn seek(&mut self, key: &[u8], sequence: u64) {
        self.is_walking = false;
        self.leaf_slot = {
            let content = self.memtable.family(self.family).borrow();
            content.index.seek(&content.arena, key, sequence)
        };
        self.load();
    }

    /// Goes to the last entry that comes before (`key`, `sequence`).
    pub(super) fn seek_before(&mut self, key: &[u8], sequence: u64) {
        self.is_walking = false;
        self.leaf_slot = {
            let content = self.memtable.family(self.family).borrow();
            content.index.seek_before(&content.arena, key, sequence)
        };
        self.load();
    }

    /// Goes to the entry after the current one.
    #[inline]
    pub(super) fn next(&mut self) {
        self.leaf_slot = {
            let content = self.memtable.family(self.family).borrow();
            let index = &content.index;
            self.leaf_slot.and_then(|leaf_slot| match index.is_current(leaf_slot) {
                true => index.next(leaf_slot),
                false => index
                    .seek(&content.arena, &self.key, self.sequence)
                    .and_then(|leaf_slot| index.next(leaf_slot)),
            })
        };
        self.load_step(Direction::Forward);
    }

    /// Goes to the first entry of the next key, without reading the current key's older versions.
    #[inline]
    pub(super) fn next_key(&mut self) {
        self.leaf_slot = self.leaf_slot.and_then(|leaf_slot| {
            let content = self.memtable.family(self.family).borrow();
            let (index, arena) = (&content.index, &content.arena);
            if index.is_current(leaf_slot) {
                let next = index.next(index.last_version(arena, leaf_slot, &self.key))?;
                // The versions may go on in the next leaf.
                if !next.begins_leaf() || arena.key(index.entry(next)).0 != self.key {
                    return Some(next);
                }
            }
            // No entry has the sequence 0.
            index.seek(arena, &self.key, 0)
        });
        self.load_step(Direction::Forward);
    }

    /// Goes to the entry before the current one.
    #[inline]
    pub(super) fn previous(&mut self) {
        self.leaf_slot = {
            let content = self.memtable.family(self.family).borrow();
            let index = &content.index;
            self.leaf_slot.and_then(|leaf_slot| match index.is_current(leaf_slot) {
                true => index.previous(leaf_slot),
                false => index.seek_before(&content.arena, &self.key, self.sequence),
            })
        };
        self.load_step(Direction::Backward);
    }

    /// Makes any entry the current one, or none. Only a seek leads back to the index.
    pub(super) fn show(&mut self, position: Option<Position>) {
        self.leaf_slot = None;
        self.copy(position);
    }

    /// Loads the entry that a step has led to, and prefetches for the next steps.
    #[inline]
    fn load_step(&mut self, direction: Direction) {
        if let Some(leaf_slot) = self.leaf_slot {
            let content = self.memtable.family(self.family).borrow();
            match std::mem::replace(&mut self.is_walking, true) {
                true => content.index.touch_ahead(&content.arena, leaf_slot, direction),
                false => content.index.touch_start(&content.arena, leaf_slot, direction),
            }
        }
        self.load();
    }

    #[inline]
    fn load(&mut self) {
        let family = self.memtable.family(self.family);
        let position = self.leaf_slot.map(|leaf_slot| family.borrow().index.entry(leaf_slot));
        self.copy(position);
    }

    #[inline]
    fn copy(&mut self, position: Option<Position>) {
        self.is_valid = position.is_some();
        let Some(position) = position else { return };
        let content = self.memtable.family(self.family).borrow();
        let entry = content.arena.entry(position);
        self.key.clear();
        self.key.extend_from_slice(entry.key);
        self.value.clear();
        self.value.extend_from_slice(entry.value);
        self.sequence = entry.sequence;
        self.kind = entry.kind;
    }
}
