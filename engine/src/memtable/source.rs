//! A memtable as the source of a scan.
//!
//! The source follows the index if that has all entries that the reader sees. Otherwise it follows
//! [windows](super::window) of growing length, until the index is there.

use super::iterator::MemtableIterator;
use super::window::{self, KeyWindow};
use super::{Memtable, count_search};
use crate::table::EntryRef;
use crate::tree::Direction;
use pinion_runtime::{compiled_once, should_yield, yield_now};
use pinion_types::ColumnFamily;
use std::ops::Range;
use std::rc::Rc;

/// Each window of a scan has so many times the keys of the one before.
const WINDOW_GROWTH: usize = 8;
/// Later entries in a row after which a search passes the other later versions of the key, and
/// other tasks may get their turns.
const LATER_STEPS_MAX: usize = 16;

/// A memtable's entries that were there at a moment; later ones are stepped over, so that they
/// never come before the first or behind the last key that the memtable had then. It may leave out
/// the entries that a newer version or a range tombstone hides.
///
/// A function with `try_` returns `false` if it needs a new window, or has passed later entries
/// until its slice ended. It may be called again, and the form without `try_` completes it.
pub(crate) struct MemtableSource {
    iterator: MemtableIterator,
    at: u64,
    /// `None` while the source follows the index.
    window: Option<Box<KeyWindow>>,
    slot: usize,
    window_keys: usize,
    /// Windows leave out the keys that are not in this range.
    bounds: Option<Box<Range<Vec<u8>>>>,
}

impl MemtableSource {
    /// The source of a reader at the sequence `at`.
    pub(crate) fn new(memtable: Rc<Memtable>, family: ColumnFamily, at: u64) -> Self {
        let at = at.min(memtable.last_sequence());
        let iterator = MemtableIterator::new(memtable, family);
        Self { iterator, at, window: None, slot: 0, window_keys: window::KEYS_MIN, bounds: None }
    }

    /// Lets the source leave out the tree keys that are not in a range.
    pub(crate) fn keep_within(&mut self, bounds: Range<Vec<u8>>) {
        self.bounds = Some(Box::new(bounds));
    }

    /// The highest sequence that the source may hold.
    pub(crate) fn at(&self) -> u64 {
        self.at
    }

    #[inline]
    pub(crate) fn is_valid(&self) -> bool {
        self.iterator.is_valid()
    }

    /// The current entry.
    #[inline]
    pub(crate) fn entry(&self) -> EntryRef<'_> {
        self.iterator.entry()
    }

    /// Goes on in the direction of the last seek.
    #[inline]
    pub(crate) fn try_step(&mut self, direction: Direction) -> bool {
        if let Some(window) = &self.window {
            let next = window.get(self.slot + 1);
            if next.is_none() && !window.is_last() {
                return false;
            }
            self.slot += 1;
            self.iterator.show(next);
            return true;
        }
        if !self.is_at_later_entry() {
            match direction {
                Direction::Forward => self.iterator.next_key(),
                Direction::Backward => self.iterator.previous(),
            }
        }
        self.try_reach_visible(direction)
    }

    /// Goes on in the direction of the last seek.
    pub(crate) async fn step(&mut self, direction: Direction) {
        if self.try_step(direction) {
            return;
        }
        match self.window {
            Some(_) => self.leave_window(direction).await,
            None => self.reach_visible(direction).await,
        }
    }

    /// Goes to the first entry that does not come before (`key`, `sequence`).
    pub(crate) fn try_seek(&mut self, key: &[u8], sequence: u64) -> bool {
        self.try_index(key, sequence, Direction::Forward)
            && self.try_reach_visible(Direction::Forward)
    }

    /// Goes to the last entry of a key before `key`.
    pub(crate) fn try_seek_before(&mut self, key: &[u8]) -> bool {
        self.try_index(key, u64::MAX, Direction::Backward)
            && self.try_reach_visible(Direction::Backward)
    }

    /// Goes to the first entry that does not come before (`key`, `sequence`).
    pub(crate) async fn seek(&mut self, key: &[u8], sequence: u64) {
        if self.try_index(key, sequence, Direction::Forward) {
            return self.reach_visible(Direction::Forward).await;
        }
        self.seek_in_windows(key.to_vec(), Direction::Forward).await;
        if self.is_valid() && self.entry().key == key && self.entry().sequence > sequence {
            self.step(Direction::Forward).await;
        }
    }

    /// Goes to the last entry of a key before `key`.
    pub(crate) async fn seek_before(&mut self, key: &[u8]) {
        if self.try_index(key, u64::MAX, Direction::Backward) {
            return self.reach_visible(Direction::Backward).await;
        }
        self.seek_in_windows(key.to_vec(), Direction::Backward).await;
    }

    /// Seeks in the index, if that has what the reader sees. It may lead to a later entry.
    fn try_index(&mut self, key: &[u8], sequence: u64, direction: Direction) -> bool {
        let (memtable, family) = self.iterator.family();
        if !memtable.try_catch_up(family, self.at) {
            return false;
        }
        self.window = None;
        match direction {
            Direction::Forward => self.iterator.seek(key, sequence),
            Direction::Backward => self.iterator.seek_before(key, sequence),
        }
        true
    }

    #[compiled_once(?Send)]
    async fn leave_window(&mut self, direction: Direction) {
        let Some(target) = self.next_target() else { return self.iterator.show(None) };
        self.window_keys = (self.window_keys * WINDOW_GROWTH).min(window::KEYS_MAX);
        if self.try_index(&target, u64::MAX, direction) {
            return self.reach_visible(direction).await;
        }
        self.seek_in_windows(target, direction).await;
    }

    /// Goes to the first key from a [target](KeyWindow) on.
    #[compiled_once(?Send)]
    async fn seek_in_windows(&mut self, mut target: Vec<u8>, direction: Direction) {
        loop {
            let Some((window, slot)) = self.slot_of(&target, direction) else {
                let (family, from) = (self.iterator.family(), (target.clone(), direction));
                let end = self.bounds.as_deref().map(|bounds| match direction {
                    Direction::Forward => bounds.end.as_slice(),
                    Direction::Backward => bounds.start.as_slice(),
                });
                let window = KeyWindow::find(family, from, end, self.at, self.window_keys).await;
                self.window = Some(Box::new(window));
                continue;
            };
            if let Some(entry) = window.get(slot) {
                self.slot = slot;
                return self.iterator.show(Some(entry));
            }
            let Some(next) = self.next_target() else { return self.iterator.show(None) };
            target = next;
            if self.try_index(&target, u64::MAX, direction) {
                return self.reach_visible(direction).await;
            }
        }
    }

    /// The index of a target in the window, if that covers it.
    fn slot_of(&self, target: &[u8], direction: Direction) -> Option<(&KeyWindow, usize)> {
        let (memtable, family) = self.iterator.family();
        let arena = &memtable.family(family).borrow().arena;
        let window = self.window.as_deref().filter(|it| it.covers(arena, target, direction))?;
        Some((window, window.slot_of(arena, target)))
    }

    fn next_target(&self) -> Option<Vec<u8>> {
        let (memtable, family) = self.iterator.family();
        self.window.as_ref()?.next_target(&memtable.family(family).borrow().arena)
    }

    #[compiled_once(?Send)]
    async fn reach_visible(&mut self, direction: Direction) {
        while !self.try_reach_visible(direction) {
            yield_now().await;
        }
    }

    #[inline]
    fn try_reach_visible(&mut self, direction: Direction) -> bool {
        !self.is_at_later_entry() || self.try_pass_later_entries(direction)
    }

    #[inline]
    fn is_at_later_entry(&self) -> bool {
        self.iterator.is_valid() && self.iterator.entry().sequence > self.at
    }

    #[cold]
    fn try_pass_later_entries(&mut self, direction: Direction) -> bool {
        let mut steps = 0;
        while self.is_at_later_entry() {
            steps += 1;
            let key = (steps % LATER_STEPS_MAX == 0).then(|| self.entry().key.to_vec());
            match (direction, key) {
                (Direction::Forward, None) => self.iterator.next(),
                (Direction::Backward, None) => self.iterator.previous(),
                (Direction::Forward, Some(key)) => self.iterator.seek(&key, self.at),
                (Direction::Backward, Some(key)) => self.iterator.seek_before(&key, u64::MAX),
            }
            if steps % LATER_STEPS_MAX == 0 && should_yield() {
                break;
            }
        }
        count_search(steps);
        !self.is_at_later_entry()
    }
}
