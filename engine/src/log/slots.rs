//! The index of one stream's entries in the segments, at 24 bytes an entry.
//!
//! An entry's sequence and the bytes before it are stored as distances from a base, which also has
//! the term. Groups ascend with the positions, except in a short prefix that was written again.

use pinion_types::{LogIndex, Term};
use std::collections::VecDeque;

/// The index grows by one part in so many, and shrinks when twice as much is unused.
const GROWTH_PART: usize = 8;
const GROWTH_MIN: usize = 4;
/// A shorter index doubles.
const DOUBLING_MAX: usize = 32;

/// Where a record is: its group, and where in the group's body its payload begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecordLocation {
    pub(super) group: u64,
    pub(super) offset: u32,
    pub(super) len: u32,
}

/// One entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Slot {
    pub(super) term: Term,
    pub(super) kind: u8,
    pub(super) sequence: u64,
    pub(super) location: RecordLocation,
    /// Whether the payload is undamaged, as far as the last start has seen.
    pub(super) is_whole: bool,
}

#[derive(Clone, Copy, Debug)]
struct PackedSlot {
    group: u64,
    offset: u32,
    len: u32,
    bytes_before: u32,
    sequence: u16,
    kind: u8,
    is_whole: bool,
}

/// What the entries from `first` to the next base have in common.
#[derive(Clone, Copy, Debug)]
struct SlotBase {
    first: LogIndex,
    term: Term,
    sequence: u64,
    bytes_before: u64,
}

/// The slots of consecutive positions.
#[derive(Clone, Debug, Default)]
pub(super) struct Slots {
    first: LogIndex,
    packed: VecDeque<PackedSlot>,
    bases: VecDeque<SlotBase>,
    /// Bytes of all payloads, counted from some slot on.
    bytes: u64,
    /// From this position on the groups ascend.
    ordered_from: LogIndex,
}

impl Slots {
    pub(super) fn first(&self) -> LogIndex {
        self.first
    }

    /// The position after the last slot.
    pub(super) fn end(&self) -> LogIndex {
        LogIndex(self.first.0 + self.packed.len() as u64)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.packed.is_empty()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.packed.capacity() * size_of::<PackedSlot>()
            + self.bases.capacity() * size_of::<SlotBase>()
    }

    pub(super) fn get(&self, index: LogIndex) -> Option<Slot> {
        let (base, &PackedSlot { group, offset, len, sequence, kind, is_whole, .. }) =
            self.find(index)?;
        let (sequence, location) =
            (base.sequence + u64::from(sequence), RecordLocation { group, offset, len });
        Some(Slot { term: base.term, kind, sequence, location, is_whole })
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (LogIndex, Slot)> {
        (self.first.0..).map(LogIndex).map_while(|index| Some((index, self.get(index)?)))
    }

    /// Bytes of the payloads in `[low, high)`, as far as they are there.
    pub(super) fn bytes(&self, low: LogIndex, high: LogIndex) -> u64 {
        self.bytes_before(high).saturating_sub(self.bytes_before(low))
    }

    /// The lowest group of the slots from a position on.
    pub(super) fn oldest_group(&self, from: LogIndex) -> Option<u64> {
        let (from, ordered) = (self.count_before(from), self.count_before(self.ordered_from));
        let candidates = self.packed.range(from..).take(ordered.saturating_sub(from) + 1);
        candidates.map(|packed| packed.group).min()
    }

    /// The position after the last slot that is in a group below `group`.
    pub(super) fn end_below(&self, group: u64) -> LogIndex {
        let (mut low, mut high) = (self.count_before(self.ordered_from), self.packed.len());
        while low < high {
            let middle = low.midpoint(high);
            match self.packed[middle].group < group {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        let last = self.packed.range(..low).rposition(|packed| packed.group < group);
        LogIndex(self.first.0 + last.map_or(0, |last| last as u64 + 1))
    }

    #[inline]
    pub(super) fn check_invariants(&self) {
        let bases = || self.bases.iter();
        assert!(bases().is_sorted_by(|a, b| a.first < b.first), "the bases are in order");
        assert!(
            self.is_empty() || bases().next().is_some_and(|base| base.first <= self.first),
            "each slot has a base"
        );
        assert!(
            bases().map(|base| base.bytes_before).chain([self.bytes]).is_sorted(),
            "the count of the entries' bytes only grows along the log"
        );
    }

    /// Puts an entry at a position; whatever was there and behind it is gone.
    ///
    /// # Panics
    /// When the entry would leave a hole behind the last.
    pub(super) fn put(&mut self, index: LogIndex, slot: Slot) {
        if self.is_empty() {
            self.first = index;
        }
        assert!(
            index >= self.first && index <= self.end(),
            "an entry at {index} leaves a hole: the log reaches from {} for {} entries",
            self.first,
            self.packed.len()
        );
        if index < self.end() {
            self.bytes = self.bytes_before(index);
            self.packed.truncate(self.count_before(index));
            self.bases.retain(|base| base.first < index);
        }
        let Slot {
            term,
            kind,
            sequence,
            location: RecordLocation { group, offset, len },
            is_whole,
        } = slot;
        if self.packed.back().is_some_and(|before| before.group > group) {
            self.ordered_from = index;
        }
        let distances = self.bases.back().filter(|base| base.term == term).and_then(|base| {
            let sequence = u16::try_from(sequence.checked_sub(base.sequence)?).ok()?;
            Some((sequence, u32::try_from(self.bytes - base.bytes_before).ok()?))
        });
        if distances.is_none() {
            self.bases.reserve_exact(1);
            self.bases.push_back(SlotBase {
                first: index,
                term,
                sequence,
                bytes_before: self.bytes,
            });
        }
        if self.packed.len() == self.packed.capacity() {
            let len = self.packed.len();
            self.packed.reserve_exact((len / GROWTH_PART).max(len.clamp(GROWTH_MIN, DOUBLING_MAX)));
        }
        let (sequence, bytes_before) = distances.unwrap_or_default();
        self.packed.push_back(PackedSlot {
            group,
            offset,
            len,
            bytes_before,
            sequence,
            kind,
            is_whole,
        });
        self.bytes += u64::from(len);
    }

    /// Adds damaged slots up to `end` for entries whose records are lost, if there is a slot before
    /// them. They take its term and its group.
    pub(super) fn fill_to(&mut self, end: LogIndex) {
        while self.end() < end
            && !self.is_empty()
            && let Some(last) = self.get(self.end().previous())
        {
            let (sequence, location) =
                (last.sequence + 1, RecordLocation { len: 0, ..last.location });
            self.put(self.end(), Slot { kind: 0, sequence, location, is_whole: false, ..last });
        }
    }

    /// Changes a slot that is there. Its term and its sequence stay.
    pub(super) fn update(&mut self, index: LogIndex, change: impl FnOnce(&mut Slot)) {
        let Some(mut slot) = self.get(index) else { return };
        change(&mut slot);
        let Slot { kind, location: RecordLocation { group, offset, len }, is_whole, .. } = slot;
        let at = self.count_before(index);
        if group != self.packed[at].group {
            self.ordered_from = self.ordered_from.max(index.next());
        }
        self.packed[at] = PackedSlot { group, offset, len, kind, is_whole, ..self.packed[at] };
    }

    pub(super) fn set_all_whole(&mut self) {
        self.packed.iter_mut().for_each(|packed| packed.is_whole = true);
    }

    /// Forgets the slots before a position.
    pub(super) fn forget_before(&mut self, index: LogIndex) {
        if index >= self.end() {
            *self = Self { first: index, ..Self::default() };
        } else if index > self.first {
            self.packed.drain(..self.count_before(index));
            self.bases.drain(..self.bases.partition_point(|base| base.first <= index) - 1);
            self.first = index;
            let spare = self.packed.len() / GROWTH_PART;
            if self.packed.capacity() > self.packed.len() + 2 * spare {
                self.packed.shrink_to(self.packed.len() + spare);
            }
        }
    }

    fn count_before(&self, index: LogIndex) -> usize {
        let count = usize::try_from(index.0.saturating_sub(self.first.0));
        count.unwrap_or(usize::MAX).min(self.packed.len())
    }

    fn bytes_before(&self, index: LogIndex) -> u64 {
        let found = self.find(index.max(self.first));
        found.map_or(self.bytes, |(base, slot)| base.bytes_before + u64::from(slot.bytes_before))
    }

    fn find(&self, index: LogIndex) -> Option<(&SlotBase, &PackedSlot)> {
        let packed = self.packed.get(usize::try_from(index.0.checked_sub(self.first.0)?).ok()?)?;
        let base = match self.bases.back()? {
            last if last.first <= index => last,
            _ => &self.bases[self.bases.partition_point(|base| base.first <= index) - 1],
        };
        Some((base, packed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_runtime::{random_u64, sim};
    use std::collections::BTreeMap;

    #[test]
    fn packed_slots_answer_as_a_plain_map_does() {
        let test = async || {
            let (mut slots, mut model) = (Slots::default(), BTreeMap::<LogIndex, Slot>::new());
            let mut sequence = 0;
            for group in 1..5000 {
                let (first, end) = (slots.first(), slots.end());
                let any = || LogIndex(first.0 + random_u64() % (end.0 - first.0 + 1));
                let index = any();
                match random_u64() % 32 {
                    0 => {
                        slots.forget_before(index);
                        model = model.split_off(&index);
                    }
                    1 => {
                        slots.update(index, |slot| slot.location.group = group);
                        model.entry(index).and_modify(|slot| slot.location.group = group);
                    }
                    step => {
                        let index = if step == 2 { index } else { end };
                        sequence += 1 + random_u64() % 20_000;
                        let location =
                            RecordLocation { group, offset: 7, len: (random_u64() >> 34) as u32 };
                        let term = Term(group / 50);
                        let slot = Slot { term, kind: 1, sequence, location, is_whole: true };
                        slots.put(index, slot);
                        model.split_off(&index);
                        model.insert(index, slot);
                    }
                }
                assert!(slots.iter().eq(model.clone()));
                let (from, below) = (any(), group.saturating_sub(random_u64() % 30));
                let locations = || model.range(from..).map(|(_, slot)| slot.location);
                let bytes: u64 = locations().map(|location| u64::from(location.len)).sum();
                assert_eq!(slots.bytes(from, slots.end()), bytes);
                assert_eq!(
                    slots.oldest_group(from),
                    locations().map(|location| location.group).min()
                );
                let last = model.iter().rfind(|(_, slot)| slot.location.group < below);
                assert_eq!(slots.end_below(below), last.map_or(slots.first(), |it| it.0.next()));
            }
        };
        sim::run(sim::Config::new(1), |simulation| simulation.block_on(test()));
    }
}
