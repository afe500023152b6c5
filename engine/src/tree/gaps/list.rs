//! An ordered list of gaps, and the rules for uniting and forgetting them.
//!
//! A united gap has the later watermark of its two parts, so readers between the two watermarks
//! lose the other part. Neighbours therefore stay apart while one of them is among the latest gaps.

use crate::tree::source::Direction;
use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;

/// The memory of a list: about a thousand gaps with short keys.
const BYTES_MAX: usize = 128 << 10;
/// A full list shrinks to this size, so that it need not shrink at every change.
const SHRUNK_BYTES_MAX: usize = BYTES_MAX / 8 * 7;
/// Borders between touching gaps that remain when the older ones are united.
const BORDERS_MAX: usize = 256;
/// New gaps after which the older ones are united.
const UNITE_EVERY: usize = BORDERS_MAX / 4;

/// Gaps in the order of their keys. They may touch, but do not overlap.
#[derive(Clone, Default)]
pub(super) struct GapList {
    gaps: Vec<Rc<KeyGap>>,
    bytes: usize,
    /// New gaps since the older ones were last united.
    added: usize,
    /// Readers below this watermark may have lost gaps that were united with later ones.
    united_through: u64,
}

/// The tree keys `[start, end)`.
pub(in crate::tree) struct KeyGap {
    pub(in crate::tree) start: Vec<u8>,
    pub(in crate::tree) end: Vec<u8>,
    /// The watermark from which on all values in the range are absent.
    pub(super) from: u64,
    /// Whether it was made or passed since the last flush.
    is_used: Cell<bool>,
}

impl GapList {
    pub(super) fn count(&self) -> usize {
        self.gaps.len()
    }

    /// Whether the list would unite the gaps of a reader at `watermark` with gaps that it cannot
    /// pass.
    pub(super) fn is_ahead_of(&self, watermark: u64) -> bool {
        self.united_through > watermark
    }

    /// The touching gaps that a reader at `watermark` can pass from a tree key on: at least one.
    pub(super) fn pass(
        &self,
        key: &[u8],
        watermark: u64,
        direction: Direction,
    ) -> Option<&[Rc<KeyGap>]> {
        let is_passable = |index: &usize| self.gaps[*index].from <= watermark;
        let first = self.find(key[0], &key[1..]).filter(is_passable)?;
        let passed = match direction {
            Direction::Forward => {
                let further = (first + 1..self.gaps.len()).take_while(is_passable);
                first..=first + further.take_while(|index| self.touches_next(index - 1)).count()
            }
            Direction::Backward => {
                let further = (0..first).rev().take_while(is_passable);
                first - further.take_while(|index| self.touches_next(*index)).count()..=first
            }
        };
        let passed = &self.gaps[passed];
        for gap in passed {
            gap.is_used.set(true);
        }
        Some(passed)
    }

    /// The index of the gap that has a stored key.
    pub(super) fn find(&self, family: u8, key: &[u8]) -> Option<usize> {
        let is_reached = |bound: &[u8]| (bound[0], &bound[1..]) <= (family, key);
        let index = self.gaps.partition_point(|gap| is_reached(&gap.end));
        self.gaps.get(index).is_some_and(|gap| is_reached(&gap.start)).then_some(index)
    }

    /// Adds a gap. Where it overlaps another, the lower watermark counts. No reader is below
    /// `tree_watermark`, so watermarks up to that one are equal.
    pub(super) fn add(&mut self, new: &KeyGap, tree_watermark: u64) {
        let old = self.gaps.partition_point(|gap| gap.end < new.start)
            ..self.gaps.partition_point(|gap| gap.start <= new.end);
        let (mut parts, mut rest, mut after) = (Vec::new(), &new.start, None);
        for gap in &self.gaps[old.clone()] {
            if gap.from <= new.from {
                parts.extend(KeyGap::new(rest, &gap.start, new.from));
                parts.push(gap.clone());
                rest = &gap.end;
            } else {
                parts.extend(KeyGap::new(&gap.start, &new.start, gap.from));
                after = KeyGap::new(&new.end, &gap.end, gap.from);
            }
        }
        parts.extend(KeyGap::new(rest, &new.end, new.from).into_iter().chain(after));
        unite(&mut parts, |one, other| one.max(tree_watermark) == other.max(tree_watermark));
        self.added += parts.len().saturating_sub(old.len());
        self.replace(old, parts);
        if self.added >= UNITE_EVERY {
            self.unite_oldest(|_| BORDERS_MAX);
        }
    }

    /// Takes a tree key out of the gap at `index`.
    pub(super) fn cut(&mut self, index: usize, key: &[u8]) {
        let gap = &self.gaps[index];
        let before = KeyGap::new(&gap.start, key, gap.from);
        let after = KeyGap::new(&[key, &[0]].concat(), &gap.end, gap.from);
        self.replace(index..index + 1, before.into_iter().chain(after).collect());
    }

    /// Forgets the gaps that no iterator has passed since the last call.
    pub(super) fn forget_unused(&mut self) {
        self.gaps.retain(|gap| gap.is_used.take());
        self.gaps.shrink_to_fit();
        self.bytes = bytes(&self.gaps);
    }

    fn touches_next(&self, index: usize) -> bool {
        self.gaps[index].end == self.gaps[index + 1].start
    }

    fn replace(&mut self, old: Range<usize>, new: Vec<Rc<KeyGap>>) {
        self.bytes = self.bytes + bytes(&new) - bytes(&self.gaps[old.clone()]);
        self.gaps.splice(old, new);
        if self.bytes <= BYTES_MAX {
            return;
        }
        while self.bytes > SHRUNK_BYTES_MAX && self.unite_oldest(|borders| borders / 2) {}
        // With any fixed order, queues that are read in turn would evict each other's gaps.
        while self.bytes > SHRUNK_BYTES_MAX {
            let index = pinion_runtime::random_u64() % self.gaps.len() as u64;
            self.bytes -= bytes(&[self.gaps.remove(usize::try_from(index).unwrap_or(0))]);
        }
    }

    /// Unites the touching gaps with the lowest watermarks, and returns whether there were any.
    /// `kept` gets the number of borders, and says how many may remain.
    fn unite_oldest(&mut self, kept: fn(usize) -> usize) -> bool {
        self.added = 0;
        let borders = self.gaps.windows(2).filter(|pair| pair[0].end == pair[1].start);
        let mut watermarks: Vec<_> = borders.map(|pair| pair[0].from.max(pair[1].from)).collect();
        let Some(last) = watermarks.len().checked_sub(kept(watermarks.len()) + 1) else {
            return false;
        };
        let through = *watermarks.select_nth_unstable(last).1;
        unite(&mut self.gaps, |one, other| one.max(other) <= through);
        self.united_through = self.united_through.max(through);
        self.bytes = bytes(&self.gaps);
        true
    }
}

impl KeyGap {
    /// `None` if the range is empty.
    pub(super) fn new(start: &[u8], end: &[u8], from: u64) -> Option<Rc<Self>> {
        let is_used = Cell::new(true);
        (start < end).then(|| Rc::new(Self { start: start.into(), end: end.into(), from, is_used }))
    }
}

/// Unites the touching gaps whose watermarks `may_unite` accepts.
fn unite(gaps: &mut Vec<Rc<KeyGap>>, may_unite: impl Fn(u64, u64) -> bool) {
    gaps.dedup_by(|next, gap| {
        let unites = may_unite(gap.from, next.from) && gap.end == next.start;
        if unites {
            let from = gap.from.max(next.from);
            *gap =
                KeyGap::new(&gap.start, &next.end, from).expect("gaps are in order and not empty");
        }
        unites
    });
}

fn bytes(gaps: &[Rc<KeyGap>]) -> usize {
    gaps.iter().map(|gap| size_of::<KeyGap>() + gap.start.len() + gap.end.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(48),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        /// The model has the lowest watermark that was reported for each key since its last put.
        #[test]
        fn a_key_is_passed_only_from_a_reported_watermark_on(
            steps in prop::collection::vec((0..8_u8, 0..32_u8, 1..8_u8, 0..16_u64), 1..32),
        ) {
            let (mut list, mut model) = (GapList::default(), [u64::MAX; 40]);
            for (choice, key, len, from) in steps {
                match (choice, list.find(0, &[key])) {
                    (0, _) => _ = list.unite_oldest(|borders| borders / 2),
                    (1 | 2, Some(index)) => {
                        list.cut(index, &[0, key]);
                        model[usize::from(key)] = u64::MAX;
                    }
                    _ => {
                        list.add(&KeyGap::new(&[0, key], &[0, key + len], from).unwrap(), 0);
                        for watermark in &mut model[key.into()..usize::from(key + len)] {
                            *watermark = from.min(*watermark);
                        }
                    }
                }
                prop_assert!(list.gaps.is_sorted_by(|gap, next| gap.end <= next.start));
                prop_assert_eq!(list.bytes, bytes(&list.gaps));
                for (key, watermark) in (0..).zip(model) {
                    let from = list.find(0, &[key]).map_or(u64::MAX, |it| list.gaps[it].from);
                    prop_assert!((watermark..=watermark.max(list.united_through)).contains(&from));
                }
            }
        }
    }
}
