//! How many bytes and keys a memtable has in some ranges.
//!
//! One pass over the entries adds them to their ranges, and needs no index. Now and then an entry
//! is looked up. If it was overwritten or deleted, the range's entries since the last lookup do not
//! count. So the result is exact for keys that were written once, and for small memtables.
//!
//! Quotas ask for the same ranges each second, so a memtable keeps its last result.

use super::Memtable;
use super::arena::{Position, WritePosition};
use crate::table::{EntryKind, EntryRef};
use crate::tree::{Amount, Samples};
use pinion_runtime::{compiled_once, should_yield, yield_now};
use pinion_types::ColumnFamily;
use std::ops::Range;
use std::rc::Rc;

/// Entries between two looks at the clock.
const ENTRIES_PER_LOOK: usize = 256;
/// A lookup stands for one part in so many of the range's bytes so far, or of the family's bytes if
/// that is more.
const RANGE_SHARE: u64 = 16;
const FAMILY_SHARE: u64 = 1024;
/// A result is kept if its family has so many times the bytes of the ranges. Otherwise it would
/// take memory that nothing counts, and a pass is short anyway.
const KEPT_SHARE: usize = 64;

/// The result of a family's last pass without samples.
pub(super) struct LastUsage {
    ranges: Vec<Range<Vec<u8>>>,
    /// The last write of the tree. A later one may replace entries of this memtable.
    sequence: u64,
    amounts: Vec<Amount>,
}

/// A range's entries since its last lookup.
#[derive(Clone, Copy, Default)]
struct Unchecked {
    amount: Amount,
    first: Position,
    last: Position,
    /// The bytes of its earlier entries, whether they count or not.
    earlier_bytes: u64,
}

/// A pass over one family of a memtable.
struct UsagePass<'a> {
    own: &'a Memtable,
    /// That memtable, and the newer ones of its tree.
    memtables: &'a [Rc<Memtable>],
    family: ColumnFamily,
    family_bytes: u64,
    ranges: &'a [Range<Vec<u8>>],
    unchecked: Vec<Unchecked>,
    next: WritePosition,
    /// Entries that are written during the pass do not count, so that it ends.
    last_sequence: u64,
}

/// Adds the last of `memtables` to the amounts of sorted ranges of tree keys. The others are the
/// newer memtables of its tree.
pub(crate) async fn add_usage(
    memtables: &[Rc<Memtable>],
    family: ColumnFamily,
    ranges: &[Range<Vec<u8>>],
    amounts: &mut [Amount],
    samples: &mut Samples,
) {
    let (Some(newest), Some(own)) = (memtables.first(), memtables.last()) else { return };
    let ranges_bytes: usize =
        ranges.iter().map(|it| size_of_val(it) + it.start.len() + it.end.len()).sum();
    let family_bytes = own.family(family).borrow().arena.used_bytes();
    if samples.is_collecting() || family_bytes < KEPT_SHARE * ranges_bytes {
        return pass_over(memtables, family, ranges, amounts, samples).await;
    }
    let kept = &own.last_usage[super::index_of(family)];
    let sequence = newest.last_sequence();
    let usage = match kept.take().filter(|it| it.sequence == sequence && it.ranges == ranges) {
        Some(usage) => usage,
        None => {
            let mut amounts = vec![Amount::default(); ranges.len()];
            pass_over(memtables, family, ranges, &mut amounts, samples).await;
            Box::new(LastUsage { ranges: ranges.to_vec(), sequence, amounts })
        }
    };
    for (sum, amount) in amounts.iter_mut().zip(&usage.amounts) {
        *sum += *amount;
    }
    kept.set(Some(usage));
}

#[compiled_once(?Send)]
async fn pass_over(
    memtables: &[Rc<Memtable>],
    family: ColumnFamily,
    ranges: &[Range<Vec<u8>>],
    amounts: &mut [Amount],
    samples: &mut Samples,
) {
    let Some(own) = memtables.last() else { return };
    let mut pass = UsagePass {
        own,
        memtables,
        family,
        family_bytes: own.family(family).borrow().arena.used_bytes() as u64,
        ranges,
        unchecked: vec![Unchecked::default(); ranges.len()],
        next: WritePosition::default(),
        last_sequence: own.last_sequence(),
    };
    while pass.step(amounts, samples).is_some() {
        if should_yield() {
            yield_now().await;
        }
    }
    for (unchecked, amount) in pass.unchecked.iter().zip(amounts) {
        pass.finish(unchecked, amount);
        if should_yield() {
            yield_now().await;
        }
    }
}

impl UsagePass<'_> {
    /// Goes on up to the next lookup, or for a few entries. `None` at the end.
    fn step(&mut self, amounts: &mut [Amount], samples: &mut Samples) -> Option<()> {
        let arena = &self.own.family(self.family).borrow().arena;
        let histories = self.memtables.iter().filter_map(|it| it.tombstones(self.family));
        let histories: Vec<_> = histories.collect();
        for _ in 0..ENTRIES_PER_LOOK {
            let position = arena.next(&mut self.next)?;
            let entry =
                Some(arena.entry(position)).filter(|it| it.sequence <= self.last_sequence)?;
            let index = self.ranges.partition_point(|range| *range.end <= *entry.key);
            if self.ranges.get(index).is_none_or(|range| *entry.key < *range.start)
                || entry.kind == EntryKind::Delete
                || histories.iter().any(|it| it.span(entry.key, u64::MAX).sequence > entry.sequence)
            {
                continue;
            }
            samples.pass(amount_of(entry).bytes, entry.key);
            let unchecked = &mut self.unchecked[index];
            if unchecked.amount.keys == 0 {
                unchecked.first = position;
            }
            unchecked.last = position;
            unchecked.amount += amount_of(entry);
            let due = (unchecked.earlier_bytes / RANGE_SHARE).max(self.family_bytes / FAMILY_SHARE);
            if unchecked.amount.bytes > due {
                let part = std::mem::take(&mut unchecked.amount);
                unchecked.earlier_bytes += part.bytes;
                if self.is_newest(entry) {
                    amounts[index] += part;
                }
                break;
            }
        }
        Some(())
    }

    /// Adds a range's last entries. The very last stands only for itself: of a key that is written
    /// over and over, it is always the newest.
    fn finish(&self, unchecked: &Unchecked, amount: &mut Amount) {
        let Unchecked { amount: all, first, last, .. } = *unchecked;
        if all.keys == 0 {
            return;
        }
        let arena = &self.own.family(self.family).borrow().arena;
        let of_last = amount_of(arena.entry(last));
        let others = Amount { bytes: all.bytes - of_last.bytes, keys: all.keys - 1 };
        for (position, part) in [(first, others), (last, of_last)] {
            if part.keys > 0 && self.is_newest(arena.entry(position)) {
                *amount += part;
            }
        }
    }

    fn is_newest(&self, entry: EntryRef<'_>) -> bool {
        self.memtables.iter().all(|memtable| {
            let (found, _) = memtable.get_head(self.family, entry.key, memtable.last_sequence(), 0);
            found.is_none_or(|found| found.sequence <= entry.sequence)
        })
    }
}

fn amount_of(entry: EntryRef<'_>) -> Amount {
    Amount { bytes: (entry.key.len() + entry.value.len()) as u64, keys: 1 }
}
