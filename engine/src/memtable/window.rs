//! The next keys of a scan in a family that has a tail.
//!
//! One pass over the tail's [summary](super::summary) finds the first few keys from a target on.
//! As the window fills, its bound comes closer, and fewer ranks pass. The pass leaves other tasks
//! their turns. They may write and index meanwhile, so it ends with a look at the index.

use super::Memtable;
use super::arena::{Arena, Position};
use super::family::{Family, cost};
use super::sort::AHEAD;
use super::summary::Segment;
use super::work_of;
use crate::tree::Direction;
use pinion_runtime::{compiled_once, should_yield, yield_now};
use pinion_types::ColumnFamily;
use std::cmp::Ordering;

/// All keys from a target to a bound, each with its newest version that the reader sees.
///
/// Forward, a target is the lowest key that is wanted. Backward, it is the lowest that is not.
pub(super) struct Window {
    direction: Direction,
    target: Vec<u8>,
    at: u64,
    keys_max: usize,
    /// In the order of the scan.
    entries: Vec<Position>,
    /// An entry with the last key that the window covers; `None` if it covers all keys.
    bound: Option<Position>,
    /// The slot of the last entry that was taken.
    recent: usize,
    /// What the search has [cost].
    cost: usize,
}

impl Window {
    /// Finds up to `keys_max` keys for a reader at the sequence `at`.
    #[compiled_once(?Send)]
    pub(super) async fn find(
        (memtable, family): (&Memtable, ColumnFamily),
        (target, direction): (Vec<u8>, Direction),
        at: u64,
        keys_max: usize,
    ) -> Self {
        let (cell, entries) = (memtable.family(family), Vec::with_capacity(keys_max + 1));
        let mut window =
            Self { direction, target, at, keys_max, entries, bound: None, recent: 0, cost: 0 };
        window.take_unsummarized(&cell.borrow());
        let (numbers, mut selected) = (cell.borrow().summary.numbers(), Vec::new());
        for offset in scattered(numbers.len()) {
            if should_yield() {
                yield_now().await;
            }
            let Family { arena, summary, .. } = &*cell.borrow();
            if let Some(segment) = summary.segment(numbers.start + offset) {
                window.take_segment(arena, segment, &mut selected);
            }
        }
        window.take_indexed(&cell.borrow());
        memtable.pay_for_scan(family, window.cost).await;
        window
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
        let key = arena.key(self.bound?).0;
        Some(match self.direction {
            Direction::Forward => [key, &[0]].concat(),
            Direction::Backward => key.to_vec(),
        })
    }

    fn take_unsummarized(&mut self, Family { arena, summary, .. }: &Family) {
        let mut next = summary.end();
        while let Some(position) = arena.next(&mut next) {
            self.take(arena, position);
        }
    }

    fn take_segment(&mut self, arena: &Arena, segment: &Segment, selected: &mut Vec<Position>) {
        if !segment.is_visible(self.at) {
            return;
        }
        let start = segment.rank(&self.target);
        let bound = self.bound.map(|bound| segment.rank(arena.key(bound).0));
        let ranks = match self.direction {
            Direction::Forward => start..=bound.unwrap_or(u32::MAX),
            Direction::Backward => bound.unwrap_or(0)..=start,
        };
        selected.clear();
        segment.select(ranks).for_each(|position| selected.push(position));
        self.cost += cost::RANKS;
        // Keys are often written in order. The first ones of the scan then keep the others out.
        if let [first, .., last] = selected[..]
            && self.order(arena.key(first).0, arena.key(last).0).is_gt()
        {
            selected.reverse();
        }
        selected.iter().take(AHEAD).for_each(|position| arena.touch_key(*position));
        for (done, position) in selected.iter().enumerate() {
            if let Some(later) = selected.get(done + AHEAD) {
                arena.touch_key(*later);
            }
            self.take(arena, *position);
        }
    }

    fn take_indexed(&mut self, family: &Family) {
        let Family { arena, index, .. } = family;
        let mut place = match self.direction {
            Direction::Forward => index.seek(arena, &self.target, u64::MAX),
            Direction::Backward => index.seek_before(arena, &self.target, u64::MAX),
        };
        let mut keys = 0;
        while let Some(position) = place.map(|place| index.entry(place))
            && let (key, _) = arena.key(position)
            && self.is_within_bound(arena, key)
        {
            if let Some(version) = family.indexed_version(key, self.at) {
                self.take(arena, version);
            }
            self.cost += cost::INSERT;
            keys += 1;
            // The index may have many keys that the reader does not see.
            if keys == self.keys_max && self.is_within_bound(arena, key) {
                self.end_at(arena, position);
            }
            place = match self.direction {
                // No entry has the sequence 0.
                Direction::Forward => index.seek(arena, key, 0),
                Direction::Backward => index.seek_before(arena, key, u64::MAX),
            };
        }
    }

    /// Adds an entry, if it belongs in the window.
    fn take(&mut self, arena: &Arena, position: Position) {
        let (key, sequence) = arena.key(position);
        self.cost += work_of(key.len());
        if sequence > self.at
            || !self.is_within_bound(arena, key)
            || !self.is_reached(key, &self.target)
        {
            return;
        }
        // One key may have most of the entries.
        let found = match self.get(self.recent) {
            Some(recent) if arena.key(recent).0 == key => Ok(self.recent),
            _ => {
                self.cost += cost::INSERT;
                self.entries.binary_search_by(|entry| self.order(arena.key(*entry).0, key))
            }
        };
        let (Ok(slot) | Err(slot)) = found;
        self.recent = slot;
        if found.is_ok() {
            // A newer entry has a higher position.
            self.entries[slot].0 = self.entries[slot].0.max(position.0);
            return;
        }
        self.entries.insert(slot, position);
        if self.entries.len() > self.keys_max {
            self.entries.pop();
            self.bound = self.entries.last().copied();
        }
    }

    /// Makes the key of an entry the bound.
    fn end_at(&mut self, arena: &Arena, bound: Position) {
        let is_kept =
            |entry: &Position| self.order(arena.key(*entry).0, arena.key(bound).0).is_le();
        let kept = self.entries.partition_point(is_kept);
        self.entries.truncate(kept);
        self.bound = Some(bound);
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

/// The numbers below `count`, in the order of their reversed bits. If keys were written in order,
/// only about log2(`count`) segments then have better keys than all that came before.
fn scattered(count: usize) -> impl Iterator<Item = usize> {
    let span = count.next_power_of_two().max(2);
    let reversed = move |number: usize| number.reverse_bits() >> (usize::BITS - span.ilog2());
    (0..span).map(reversed).filter(move |number| *number < count)
}
