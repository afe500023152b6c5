//! The next keys of a scan in a family that has a tail.
//!
//! One pass over the tail's [summary](super::summary) finds the first few keys from a target on.
//! As the window fills, its bound comes closer, and fewer ranks pass. The pass leaves other tasks
//! their turns. They may write and index meanwhile, so it ends with a walk in the index,
//! which by then has every entry that the pass has missed.

use super::Memtable;
use super::arena::{Arena, Position};
use super::family::{Family, cost};
use super::index::LeafSlot;
use super::sort::AHEAD;
use super::summary::{TailSegment, hash};
use super::work_of;
use crate::tree::Direction;
use pinion_runtime::{compiled_once, is_overdue, should_yield, yield_now};
use pinion_types::ColumnFamily;
use std::cmp::Ordering;

/// Keys of a scan's first window. Each window costs a pass over the tail's ranks.
pub(super) const KEYS_MIN: usize = 16;
/// Keys of its longest window. An insert into a window moves half of them.
pub(super) const KEYS_MAX: usize = 1024;
/// The [cost] of a walk in the index after which it looks whether other tasks wait.
const WALK_COST_MAX: usize = 1024;
/// Slots of [`WindowSearch::taken`] for a key of the window. Too few: hot keys displace each other.
const TAKEN_PER_KEY: usize = 8;

/// All keys from a target to a bound, each with its newest version that the reader sees.
///
/// Forward, a target is the lowest key that is wanted. Backward, it is the lowest that is not.
pub(super) struct KeyWindow {
    direction: Direction,
    target: Vec<u8>,
    /// In the order of the scan.
    entries: Vec<Position>,
    /// An entry with the last key that the window covers; `None` if it covers the scan's rest.
    bound: Option<Position>,
}

/// A window that is being filled.
struct WindowSearch<'a> {
    window: KeyWindow,
    /// The target of the first key behind the scan's end.
    end: Option<&'a [u8]>,
    at: u64,
    keys_max: usize,
    /// If a range tombstone covers the target: the target behind its range, and its sequence.
    deleted: Option<(Vec<u8>, u64)>,
    /// Entries that were taken, by the hashes of their keys. A few keys may have most of the
    /// entries, and their older versions then need no search in the window.
    taken: Vec<Option<Position>>,
    /// The entry of `taken` that has hidden the last entry.
    hot: Option<Position>,
    selected: Vec<Position>,
    /// What the search has [cost].
    cost: usize,
}

impl KeyWindow {
    /// Finds up to `keys_max` keys for a reader at the sequence `at`, and none from the target
    /// `end` on. The window is empty only if it is the last.
    #[compiled_once(?Send)]
    pub(super) async fn find(
        (memtable, family): (&Memtable, ColumnFamily),
        (target, direction): (Vec<u8>, Direction),
        end: Option<&[u8]>,
        at: u64,
        keys_max: usize,
    ) -> Self {
        let cell = memtable.family(family);
        let mut search = WindowSearch::new(&cell.borrow(), (target, direction), end, at, keys_max);
        search.take_unsummarized(&cell.borrow());
        let numbers = cell.borrow().summary.numbers();
        // An iteration of a busy core's loop may take longer than the whole search for a short
        // scan.
        let must_yield = if keys_max == KEYS_MIN { is_overdue } else { should_yield };
        for offset in scattered(numbers.len()) {
            if must_yield() {
                yield_now().await;
            }
            let Family { arena, summary, .. } = &*cell.borrow();
            if let Some(segment) = summary.segment(numbers.start + offset) {
                search.take_segment(arena, segment);
            }
        }
        // The walk may cost as much as the pass, which the next window would repeat.
        let cost_max = 2 * search.cost + 2 * cost::INSERT * keys_max;
        let mut from = Some(search.target_of(|| cell.borrow().index.newest_sequence()).to_vec());
        while let Some(target) = from {
            from = search.take_indexed(&cell.borrow(), &target, cost_max);
            if from.is_some() && must_yield() {
                yield_now().await;
            }
        }
        memtable.pay_for_scan(family, search.cost).await;
        search.window
    }

    /// Whether the window has the first key from `target` on, or tells where to look for it.
    pub(super) fn covers(&self, arena: &Arena, target: &[u8], direction: Direction) -> bool {
        direction == self.direction
            && self.order(&self.target, target).is_le()
            && self.bound.is_none_or(|bound| self.is_reached(arena.key(bound).0, target))
    }

    /// The slot of the first key from a target on.
    pub(super) fn slot_of(&self, arena: &Arena, target: &[u8]) -> usize {
        self.entries.partition_point(|entry| !self.is_reached(arena.key(*entry).0, target))
    }

    /// The entry in a slot.
    #[inline]
    pub(super) fn get(&self, slot: usize) -> Option<Position> {
        self.entries.get(slot).copied()
    }

    /// Whether the scan has no key behind the window.
    pub(super) fn is_last(&self) -> bool {
        self.bound.is_none()
    }

    /// The target of the next window; `None` if no key is left.
    pub(super) fn next_target(&self, arena: &Arena) -> Option<Vec<u8>> {
        Some(self.target_behind(arena.key(self.bound?).0))
    }

    fn target_behind(&self, key: &[u8]) -> Vec<u8> {
        match self.direction {
            Direction::Forward => [key, &[0]].concat(),
            Direction::Backward => key.to_vec(),
        }
    }

    /// Adds an entry within the bound. Returns the newest version of its key so far.
    fn insert(&mut self, arena: &Arena, position: Position, keys_max: usize) -> Position {
        let key = arena.key(position).0;
        match self.entries.binary_search_by(|entry| self.order(arena.key(*entry).0, key)) {
            Ok(slot) => {
                self.entries[slot] = self.entries[slot].max(position);
                return self.entries[slot];
            }
            Err(slot) => self.entries.insert(slot, position),
        }
        if self.entries.len() > keys_max {
            self.entries.pop();
            self.bound = self.entries.last().copied();
        }
        position
    }

    /// Makes the key of an entry the bound, unless that leaves the window empty.
    fn try_end_at(&mut self, arena: &Arena, bound: Position) -> bool {
        let is_kept =
            |entry: &Position| self.order(arena.key(*entry).0, arena.key(bound).0).is_le();
        if !self.entries.first().is_some_and(is_kept) {
            return false;
        }
        self.entries.truncate(self.entries.partition_point(is_kept));
        self.bound = Some(bound);
        true
    }

    #[inline]
    fn is_within_bound(&self, arena: &Arena, key: &[u8]) -> bool {
        self.bound.is_none_or(|bound| self.order(key, arena.key(bound).0).is_le())
    }

    /// Whether a scan from `target` on meets `key`.
    #[inline]
    fn is_reached(&self, key: &[u8], target: &[u8]) -> bool {
        (key >= target) == (self.direction == Direction::Forward)
    }

    /// Compares keys in the order of the scan.
    #[inline]
    fn order(&self, left: &[u8], right: &[u8]) -> Ordering {
        match self.direction {
            Direction::Forward => left.cmp(right),
            Direction::Backward => right.cmp(left),
        }
    }
}

impl<'a> WindowSearch<'a> {
    fn new(
        family: &Family,
        (target, direction): (Vec<u8>, Direction),
        end: Option<&'a [u8]>,
        at: u64,
        keys_max: usize,
    ) -> Self {
        let span = family.tombstones.as_ref().map(|history| history.span(&target, at));
        let deleted = span.filter(|span| span.sequence > 0).map(|span| match direction {
            Direction::Forward => (span.end.to_vec(), span.sequence),
            Direction::Backward => (span.start.to_vec(), span.sequence),
        });
        let entries = Vec::with_capacity(keys_max + 1);
        let window = KeyWindow { direction, target, entries, bound: None };
        let taken = vec![None; (TAKEN_PER_KEY * keys_max).next_power_of_two()];
        Self { window, end, at, keys_max, deleted, taken, hot: None, selected: Vec::new(), cost: 0 }
    }

    fn take_unsummarized(&mut self, Family { arena, summary, .. }: &Family) {
        let mut next = summary.end();
        while let Some(position) = arena.next(&mut next) {
            self.take(arena, position);
        }
    }

    fn take_segment(&mut self, arena: &Arena, segment: &TailSegment) {
        if !segment.is_visible(self.at) {
            return;
        }
        let start = segment.rank(self.target_of(|| arena.key(segment.last()).1));
        let bound = self.window.bound.map(|bound| arena.key(bound).0).or(self.end);
        let bound = bound.map(|key| segment.rank(key));
        let ranks = match self.window.direction {
            Direction::Forward => start..=bound.unwrap_or(u32::MAX),
            Direction::Backward => bound.unwrap_or(0)..=start,
        };
        if ranks.is_empty() {
            return;
        }
        let mut selected = std::mem::take(&mut self.selected);
        selected.clear();
        segment.select(ranks).for_each(|position| selected.push(position));
        self.cost += cost::RANKS;
        selected.iter().take(AHEAD).for_each(|position| arena.touch_key(*position));
        // Keys are often written in order. The first ones of the scan then keep the others out.
        if let [oldest, .., newest] = selected[..]
            && self.window.order(arena.key(newest).0, arena.key(oldest).0).is_le()
        {
            selected.reverse();
        }
        for (done, position) in selected.iter().enumerate() {
            if let Some(later) = selected.get(done + AHEAD) {
                arena.touch_key(*later);
            }
            self.take(arena, *position);
        }
        self.selected = selected;
    }

    /// Walks a part of the index from a target on. Returns the target of the rest, if the window
    /// needs it. From `cost_max` on, one key is enough for the window.
    fn take_indexed(&mut self, family: &Family, from: &[u8], cost_max: usize) -> Option<Vec<u8>> {
        let Family { arena, index, .. } = family;
        let pause = self.cost + WALK_COST_MAX;
        let mut leaf_slot = match self.window.direction {
            Direction::Forward => index.seek(arena, from, u64::MAX),
            Direction::Backward => index.seek_before(arena, from, u64::MAX),
        }?;
        loop {
            let position = index.entry(leaf_slot);
            let key = Some(arena.key(position).0).filter(|key| self.is_wanted(arena, key))?;
            leaf_slot = self.take_versions(family, leaf_slot)?;
            if self.cost >= cost_max
                && self.window.is_within_bound(arena, key)
                && self.window.try_end_at(arena, position)
            {
                return None;
            }
            if self.cost >= pause {
                return Some(self.window.target_behind(key));
            }
        }
    }

    /// Takes the visible version of the key that begins at a slot. Returns that of the next key.
    fn take_versions(&mut self, family: &Family, leaf_slot: LeafSlot) -> Option<LeafSlot> {
        let (Family { arena, index, .. }, direction) = (family, self.window.direction);
        let key_at = |leaf_slot| arena.key(index.entry(leaf_slot)).0;
        index.touch_ahead(arena, leaf_slot, direction);
        let next = match direction {
            Direction::Forward => index.next(leaf_slot),
            Direction::Backward => index.previous(leaf_slot),
        };
        let key = key_at(leaf_slot);
        if next.is_none_or(|next| key_at(next) != key) {
            self.cost += cost::STEP;
            self.take(arena, index.entry(leaf_slot));
            return next;
        }
        self.cost += cost::INSERT;
        if let Some(version) = family.indexed_version(key, self.at) {
            self.take(arena, version);
        }
        match direction {
            // No entry has the sequence 0.
            Direction::Forward => index.seek(arena, key, 0),
            Direction::Backward => index.seek_before(arena, key, u64::MAX),
        }
    }

    /// Whether a key is within the window's bound and before the scan's end.
    #[inline]
    fn is_wanted(&self, arena: &Arena, key: &[u8]) -> bool {
        match self.window.bound {
            Some(_) => self.window.is_within_bound(arena, key),
            None => self.end.is_none_or(|end| !self.window.is_reached(key, end)),
        }
    }

    /// The target for entries up to a sequence.
    #[inline]
    fn target_of(&self, sequence: impl FnOnce() -> u64) -> &[u8] {
        match &self.deleted {
            Some((behind, deleted)) if sequence() < *deleted => behind,
            _ => &self.window.target,
        }
    }

    /// Adds an entry, if it belongs in the window.
    fn take(&mut self, arena: &Arena, position: Position) {
        let (key, sequence) = arena.key(position);
        self.cost += work_of(key.len());
        let hides = |newer: &Position| *newer > position && arena.key(*newer).0 == key;
        self.hot = self.hot.filter(hides);
        if self.hot.is_some()
            || sequence > self.at
            || !self.is_wanted(arena, key)
            || !self.window.is_reached(key, self.target_of(|| sequence))
        {
            return;
        }
        let [low, high, ..] = hash(key, self.at).to_le_bytes();
        let slot = usize::from(u16::from_le_bytes([low, high])) & (self.taken.len() - 1);
        self.hot = self.taken[slot].filter(hides);
        if self.hot.is_none() {
            self.cost += cost::INSERT * work_of(key.len());
            self.taken[slot] = Some(self.window.insert(arena, position, self.keys_max));
        }
    }
}

/// The numbers below `count`, in the order of their reversed bits. If keys were written in order,
/// only about log2(`count`) segments then have better keys than all that came before.
fn scattered(count: usize) -> impl Iterator<Item = usize> {
    let span = count.next_power_of_two().max(2);
    let reversed = move |number: usize| number.reverse_bits() >> (usize::BITS - span.ilog2());
    (0..span).map(reversed).filter(move |number| *number < count)
}
