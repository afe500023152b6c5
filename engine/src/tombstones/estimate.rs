//! How many bytes range tombstones delete, without a look at each of them.
//!
//! The spans are halved until a group lies over a small share of the bytes. Two of its spans then
//! stand for all. So a large deletion among many small ones is always measured by itself.

use super::TombstoneSpan;
use crate::tree::TableHandle;
use std::rc::Rc;

/// A group is sampled if it lies over at most one part in so many of the bytes.
const GROUP_SHARE: u64 = 32;

/// Estimates the bytes below those of `count` ascending spans that have a tombstone.
pub(crate) fn deleted_bytes<'a>(
    count: usize,
    span: &dyn Fn(usize) -> TombstoneSpan<'a>,
    bytes_of: &dyn Fn(&[u8], &[u8]) -> u64,
) -> u64 {
    let deleted = |index| match span(index) {
        TombstoneSpan { sequence: 0, .. } => 0,
        TombstoneSpan { start, end, .. } => bytes_of(start, end),
    };
    let (mut sum, mut all_bytes, mut groups) = (0, None, vec![(0, count)]);
    while let Some((from, to)) = groups.pop() {
        if to - from <= 2 {
            sum += (from..to).map(deleted).sum::<u64>();
            continue;
        }
        let (bytes, middle) = (bytes_of(span(from).start, span(to - 1).end), from.midpoint(to));
        if bytes > *all_bytes.get_or_insert(bytes) / GROUP_SHARE {
            groups.extend([(from, middle), (middle, to)]);
        } else {
            // Spans with and without a tombstone often alternate.
            let pair = deleted(middle - 1) + deleted(middle);
            sum += bytes.min(pair.saturating_mul((to - from) as u64) / 2);
        }
    }
    sum
}

/// About how many bytes these tables have in the tree keys `[start, end)`.
pub(crate) fn table_bytes_within<'a>(
    tables: impl IntoIterator<Item = &'a Rc<TableHandle>>,
    start: &[u8],
    end: &[u8],
) -> u64 {
    let tables = tables.into_iter().filter(|it| it.overlaps(start, end));
    tables.map(|it| it.table.approximate_size(start.max(&it.first), Some(end.min(&it.end)))).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each number is a key of one byte, and every second span is deleted.
    fn estimate(borders: impl Iterator<Item = u64>) -> u64 {
        let keys: Vec<_> = borders.map(u64::to_be_bytes).collect();
        let span = |it: usize| TombstoneSpan {
            start: &keys[it],
            end: &keys[it + 1],
            sequence: it as u64 % 2,
        };
        let number = |key: &[u8]| u64::from_be_bytes(key.try_into().unwrap());
        deleted_bytes(keys.len() - 1, &span, &|start, end| number(end) - number(start))
    }

    #[test]
    fn many_small_deletions_add_up_and_a_large_one_among_them_is_found() {
        let with_step = |at| (0..=10_000).map(move |it| if it > at { it + 1_000_000 } else { it });
        assert!(estimate(0..=10_000).abs_diff(5000) < 100);
        assert!(estimate(with_step(1234)).abs_diff(5000) < 100);
        assert!(estimate(with_step(1235)).abs_diff(1_005_000) < 100);
    }
}
