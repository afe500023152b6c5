//! Gaps: ranges of keys in which iterators found only deleted keys. Later iterators pass a gap with
//! one search, whether its entries are in memtables or in tables. So the head of a queue is found
//! equally fast after any number of deletions. See docs/decisions/0040-gaps.md.
//!
//! Invariant: no key in a gap has a value that a scan would return now. A put cuts its key out of
//! a gap, and a structural step forgets all gaps. Flushes and compactions bring no key back.
//!
//! Cost: nothing for the writes of a tree without gaps; otherwise a binary search for each put.

mod finder;

pub(super) use self::finder::Finder;

use super::Tree;
use crate::batch::{BatchView, Operation};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// The memory of a tree's gaps: about a thousand with short keys.
const GAPS_BYTES_MAX: usize = 128 << 10;

/// The gaps of a tree.
#[derive(Default)]
pub(crate) struct Gaps {
    /// Whether the list may have gaps. It spares other writes a cache miss.
    has_any: Cell<bool>,
    /// An iterator keeps the list that it began with, so a change may have to copy it.
    list: RefCell<Rc<List>>,
    /// See [`Tree::take_awaited_mark`].
    awaited_mark: Cell<Option<u64>>,
}

/// Gaps in the order of their keys. They do not overlap.
#[derive(Clone, Default)]
struct List {
    gaps: Vec<Rc<Gap>>,
    bytes: usize,
}

/// The tree keys `[start, end)`.
pub(super) struct Gap {
    pub(super) start: Vec<u8>,
    pub(super) end: Vec<u8>,
    /// Whether it was made or passed since the last flush.
    is_used: Cell<bool>,
}

impl Gaps {
    /// Cuts the keys that a batch puts out of the gaps.
    #[inline]
    pub(super) fn note_batch(&self, batch: BatchView<'_>) {
        if !self.has_any.get() {
            return;
        }
        for operation in &batch {
            if let Operation::Put { family, key, .. } = operation {
                self.cut(family.as_byte(), key);
            }
        }
    }

    #[cfg(test)]
    pub(super) fn count(&self) -> usize {
        self.list.borrow().gaps.len()
    }

    /// Forgets all gaps.
    pub(super) fn clear(&self) {
        self.list.take();
        self.has_any.set(false);
    }

    /// Forgets the gaps that no iterator has passed since the last call.
    pub(super) fn forget_unused(&self) {
        let old = self.list.take();
        let gaps: Vec<_> = old.gaps.iter().filter(|gap| gap.is_used.take()).cloned().collect();
        let bytes = gaps.iter().map(|gap| gap.bytes()).sum();
        self.has_any.set(!gaps.is_empty());
        self.list.replace(Rc::new(List { gaps, bytes }));
    }

    /// Adds a gap, and unites it with those that it touches.
    fn add(&self, mut start: Vec<u8>, mut end: Vec<u8>) {
        self.has_any.set(true);
        let mut list = self.list.borrow_mut();
        let from = list.gaps.partition_point(|gap| gap.end < start);
        let to = list.gaps.partition_point(|gap| gap.start <= end);
        if from < to {
            start = start.min(list.gaps[from].start.clone());
            end = end.max(list.gaps[to - 1].end.clone());
        }
        Rc::make_mut(&mut list).replace(from..to, [(start, end)]);
    }

    /// Takes a stored key out of the gap that has it, if one does.
    fn cut(&self, family: u8, key: &[u8]) {
        let mut list = self.list.borrow_mut();
        let Some(index) = list.find(family, key) else { return };
        let (gap, key) = (&list.gaps[index], [&[family], key].concat());
        let after = (successor(&key), gap.end.clone());
        let before = (gap.start.clone(), key);
        Rc::make_mut(&mut list).replace(index..index + 1, [before, after]);
    }
}

impl List {
    /// The index of the gap that has a stored key.
    fn find(&self, family: u8, key: &[u8]) -> Option<usize> {
        let is_reached = |bound: &[u8]| (bound[0], &bound[1..]) <= (family, key);
        let index = self.gaps.partition_point(|gap| is_reached(&gap.end));
        self.gaps.get(index).is_some_and(|gap| is_reached(&gap.start)).then_some(index)
    }

    /// Replaces some gaps with those of the ranges that are not empty.
    fn replace<const N: usize>(
        &mut self,
        old: std::ops::Range<usize>,
        ranges: [(Vec<u8>, Vec<u8>); N],
    ) {
        let new = ranges.into_iter().filter(|(start, end)| start < end);
        let new = new.map(|(start, end)| Rc::new(Gap { start, end, is_used: Cell::new(true) }));
        let new: Vec<_> = new.collect();
        self.bytes += new.iter().map(|gap| gap.bytes()).sum::<usize>();
        self.bytes -= self.gaps.splice(old, new).map(|gap| gap.bytes()).sum::<usize>();
        // With any fixed order, queues that are read in turn would evict each other's gaps.
        while self.bytes > GAPS_BYTES_MAX {
            let index = pinion_runtime::random_u64() % self.gaps.len() as u64;
            self.bytes -= self.gaps.remove(usize::try_from(index).unwrap_or(0)).bytes();
        }
    }
}

impl Gap {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.start.len() + self.end.len()
    }
}

/// The first key after `key`.
fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

impl Tree {
    /// The lowest mark from which on iterators could pass values that long scans have met since the
    /// last call. The owner of an idle tree learns from it when to raise the mark.
    pub fn take_awaited_mark(&self) -> Option<u64> {
        self.0.gaps.awaited_mark.take().filter(|awaited| *awaited > self.mark())
    }
}
