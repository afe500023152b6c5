//! The range tombstones of a table, or of all inputs of a flush or a compaction.
//!
//! Invariant: they are *fragments*: two of them have the same range, or no key in common. They are
//! ordered by range, then by sequence descending. Trees write their tables in that form, so a
//! table's own list is searched, and shared by all regions that have the table.

use super::{Cover, Layer, TombstoneSpan, count_visit, deleted_bytes, pace};
use crate::table::{RangeTombstone, Table};
use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;

/// Fragments of range tombstones.
#[derive(Default)]
pub(crate) struct TombstoneSet {
    /// The part of the list that counts.
    part: Range<usize>,
    list: Option<Rc<FragmentList>>,
    /// The mean of the bytes that a fragment takes in its table.
    mean_bytes: u64,
    /// Whether a compaction of the table pays, and the bytes below it when that was estimated.
    pub(crate) pays: Cell<Option<(bool, u64)>>,
}

enum FragmentList {
    Table(Table),
    Own(Vec<RangeTombstone>),
}

impl TombstoneSet {
    /// The tombstones of a table.
    pub(crate) fn of(table: &Table) -> Self {
        let all = table.range_tombstones();
        if all.is_empty() {
            return Self::default();
        }
        let are_fragments = all.is_sorted_by(|a, b| {
            a.end <= b.start || (a.start == b.start && a.end == b.end && a.sequence >= b.sequence)
        });
        let set = match are_fragments {
            true => Self::new(all.len(), FragmentList::Table(table.clone())),
            false => Self::own(fragment(all)),
        };
        let bytes: u64 = all.iter().map(RangeTombstone::encoded_len).sum();
        Self { mean_bytes: bytes.div_ceil(all.len() as u64), ..set }
    }

    /// Collects the tombstones that a snapshot or a new reader sees. `snapshots` must ascend.
    pub(crate) async fn collect(layers: &[Layer], snapshots: &[u64]) -> Self {
        let moments = std::iter::once(&u64::MAX).chain(snapshots.iter().rev());
        let mut covers: Vec<_> = moments.filter_map(|at| Cover::new(layers, *at)).collect();
        let mut list: Vec<RangeTombstone> = Vec::new();
        let (mut key, mut seen, mut seen_before) = (Vec::new(), Vec::new(), Vec::new());
        for count in 1.. {
            seen.clear();
            seen.extend(covers.iter_mut().map(|it| it.newest_over(&key)).filter(|it| *it > 0));
            seen.dedup();
            let end = covers.iter().map(Cover::holds_until).min();
            let Some(end) = end.filter(|end| *end < TombstoneSpan::ALL.end) else { break };
            if seen == seen_before {
                list.iter_mut().rev().take(seen.len()).for_each(|it| end.clone_into(&mut it.end));
            } else {
                list.extend(seen.iter().map(|sequence| tombstone(&key, end, *sequence)));
            }
            std::mem::swap(&mut seen, &mut seen_before);
            end.clone_into(&mut key);
            pace(count).await;
        }
        Self::own(list)
    }

    fn own(list: Vec<RangeTombstone>) -> Self {
        Self::new(list.len(), FragmentList::Own(list))
    }

    fn new(len: usize, list: FragmentList) -> Self {
        Self { part: 0..len, list: (len > 0).then(|| Rc::new(list)), ..Self::default() }
    }

    /// The fragments of the whole list that reach into `[start, end)`. They are not clipped.
    pub(crate) fn within(&self, start: &[u8], end: &[u8]) -> Self {
        let from = search(self.whole_list(), |it| *it.end <= *start);
        let to = if start < end { search(self.whole_list(), |it| *it.start < *end) } else { from };
        Self { part: from..to, list: self.list.clone(), pays: Cell::default(), ..*self }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.part.is_empty()
    }

    /// The newest tombstone over `key` that is visible at `at`; 0 for none.
    #[inline]
    pub(crate) fn newest_over(&self, key: &[u8], at: u64) -> u64 {
        if self.is_empty() { 0 } else { self.span(key, at).sequence }
    }

    /// The same with the fragment of the key, or with the keys between two fragments.
    pub(crate) fn span(&self, key: &[u8], at: u64) -> TombstoneSpan<'_> {
        let all = self.fragments();
        let (before, rest) = all.split_at(search(all, |it| *it.end <= *key));
        match rest.first() {
            Some(RangeTombstone { start, end, .. }) if **start <= *key => {
                let mut same = rest.iter().take_while(|it| it.start == *start);
                let sequence = same.find(|it| it.sequence <= at).map_or(0, |it| it.sequence);
                TombstoneSpan { start, end, sequence }
            }
            next => TombstoneSpan {
                start: before.last().map_or(TombstoneSpan::ALL.start, |it| &it.end),
                end: next.map_or(TombstoneSpan::ALL.end, |it| &it.start),
                sequence: 0,
            },
        }
    }

    /// About how many bytes the tombstones delete, given the bytes of any range.
    pub(crate) fn deleted_bytes(&self, bytes_of: &dyn Fn(&[u8], &[u8]) -> u64) -> u64 {
        let all = self.fragments();
        let span = |index: usize| {
            count_visit();
            let RangeTombstone { start, end, sequence } = &all[index];
            // A range counts once, however many sequences it has.
            let is_repeated = index > 0 && all[index - 1].start == *start;
            TombstoneSpan { start: if is_repeated { end } else { start }, end, sequence: *sequence }
        };
        deleted_bytes(all.len(), &span, bytes_of)
    }

    /// Copies of the fragments that are wanted.
    pub(crate) async fn select(
        &self,
        is_wanted: impl Fn(&RangeTombstone) -> bool,
    ) -> Vec<RangeTombstone> {
        let mut wanted = Vec::new();
        for (count, fragment) in (1..).zip(self.fragments()) {
            count_visit();
            if is_wanted(fragment) {
                wanted.push(fragment.clone());
            }
            pace(count).await;
        }
        wanted
    }

    /// About how many bytes the tombstones of a table take in it.
    pub(super) fn encoded_len(&self) -> u64 {
        self.mean_bytes * self.part.len() as u64
    }

    fn fragments(&self) -> &[RangeTombstone] {
        &self.whole_list()[self.part.clone()]
    }

    fn whole_list(&self) -> &[RangeTombstone] {
        match self.list.as_deref() {
            None => &[],
            Some(FragmentList::Table(table)) => table.range_tombstones(),
            Some(FragmentList::Own(list)) => list,
        }
    }
}

fn search(list: &[RangeTombstone], is_before: impl Fn(&RangeTombstone) -> bool) -> usize {
    list.partition_point(|it| {
        count_visit();
        is_before(it)
    })
}

fn tombstone(start: &[u8], end: &[u8], sequence: u64) -> RangeTombstone {
    RangeTombstone { start: start.to_vec(), end: end.to_vec(), sequence }
}

/// Cuts tombstones at each other's ends. The format of tables allows them to overlap.
fn fragment(tombstones: &[RangeTombstone]) -> Vec<RangeTombstone> {
    let mut borders: Vec<_> = tombstones.iter().flat_map(|it| [&it.start, &it.end]).collect();
    borders.sort_unstable();
    borders.dedup();
    let mut fragments = Vec::new();
    for RangeTombstone { start, end, sequence } in tombstones {
        let from_start = borders[borders.partition_point(|it| *it < start)..].windows(2);
        let pairs = from_start.take_while(|pair| pair[0] < end);
        fragments.extend(pairs.map(|pair| tombstone(pair[0], pair[1], *sequence)));
    }
    fragments.sort_by(|a, b| a.start.cmp(&b.start).then(b.sequence.cmp(&a.sequence)));
    fragments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_visible_tombstone_is_found_among_overlapping_ones() {
        let all = [(b"d", b"e", 6), (b"b", b"k", 5), (b"f", b"m", 4), (b"p", b"r", 3)]
            .map(|(start, end, sequence)| tombstone(start, end, sequence));
        let set = TombstoneSet::own(fragment(&all));
        for key in (b'a'..=b'z').map(|byte| vec![byte]) {
            for at in 0..8 {
                let over = all.iter().filter(|it| it.start <= key && key < it.end);
                let newest = over.map(|it| it.sequence).filter(|it| *it <= at).max();
                let span = set.span(&key, at);
                assert_eq!(span.sequence, newest.unwrap_or(0), "{key:?} at {at}");
                assert!(*span.start <= *key && *key < *span.end);
            }
        }
        assert_eq!(set.within(b"m", b"q").fragments(), [tombstone(b"p", b"r", 3)]);
        for (start, end) in [(b"m", b"p"), (b"a", b"b"), (b"z", b"a"), (b"c", b"c")] {
            assert!(set.within(start, end).is_empty(), "nothing overlaps {start:?}..{end:?}");
        }
    }
}
