//! How many bytes and keys a memtable has in some ranges.
//!
//! One pass over the entries adds them to their ranges, and needs no index. Now and then an entry
//! is looked up. If it was overwritten or deleted, the range's entries since the last lookup do not
//! count. So the result is exact for keys that were written once, and for small memtables.

use super::Memtable;
use super::arena::{Position, WritePosition};
use crate::table::EntryKind;
use crate::tree::{Amount, Samples};
use pinion_runtime::{should_yield, yield_now};
use pinion_types::ColumnFamily;
use std::ops::Range;
use std::rc::Rc;

/// Entries between two looks at the clock.
const ENTRIES_PER_LOOK: usize = 256;
/// A lookup stands for one part in so many of the range's bytes so far, or of the family's bytes if
/// that is more.
const RANGE_SHARE: u64 = 16;
const FAMILY_SHARE: u64 = 1024;

/// A range's entries since its last lookup.
#[derive(Clone, Copy, Default)]
struct Unchecked {
    amount: Amount,
    last: Position,
    /// The bytes of its earlier entries, whether they count or not.
    earlier_bytes: u64,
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
    let Some(memtable) = memtables.last() else { return };
    let (cell, at) = (memtable.family(family), memtable.last_sequence());
    let family_bytes = cell.borrow().arena.used_bytes() as u64;
    let check = |unchecked: &mut Unchecked, amount: &mut Amount| {
        let own = cell.borrow();
        let (key, sequence) = own.arena.key(unchecked.last);
        let hides = |memtable: &Rc<Memtable>| {
            let (found, deleted) = memtable.get_head(family, key, memtable.last_sequence(), 0);
            deleted > sequence || found.is_some_and(|found| found.sequence > sequence)
        };
        let part = std::mem::take(&mut unchecked.amount);
        unchecked.earlier_bytes += part.bytes;
        if !memtables.iter().any(hides) {
            *amount += part;
        }
    };
    let (mut all, mut next) = (vec![Unchecked::default(); ranges.len()], WritePosition::default());
    let mut step = || {
        let own = cell.borrow();
        for _ in 0..ENTRIES_PER_LOOK {
            let position = own.arena.next(&mut next)?;
            let entry = Some(own.arena.entry(position)).filter(|entry| entry.sequence <= at)?;
            let index = ranges.partition_point(|range| *range.end <= *entry.key);
            let is_within = ranges.get(index).is_some_and(|range| *range.start <= *entry.key);
            if !is_within || entry.kind == EntryKind::Delete {
                continue;
            }
            let (unchecked, bytes) =
                (&mut all[index], (entry.key.len() + entry.value.len()) as u64);
            samples.pass(bytes, entry.key);
            unchecked.amount += Amount { bytes, keys: 1 };
            unchecked.last = position;
            let due = (unchecked.earlier_bytes / RANGE_SHARE).max(family_bytes / FAMILY_SHARE);
            if unchecked.amount.bytes > due {
                check(unchecked, &mut amounts[index]);
                break;
            }
        }
        Some(())
    };
    while step().is_some() {
        if should_yield() {
            yield_now().await;
        }
    }
    for (unchecked, amount) in all.iter_mut().zip(amounts) {
        if unchecked.amount.keys > 0 {
            check(unchecked, amount);
            if should_yield() {
                yield_now().await;
            }
        }
    }
}
