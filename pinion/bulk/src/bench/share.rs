//! How the threads of a run divide connections, records and planned calls.

use super::random::mix;
use std::ops::Range;

/// The share of thread `index` among `count` threads. Items are dealt to the threads in turn, so
/// two shares differ by one item at most.
#[derive(Clone, Copy)]
pub(super) struct Share {
    pub(super) index: u64,
    pub(super) count: u64,
}

impl Share {
    /// The share of the only thread.
    pub(super) const WHOLE: Self = Self { index: 0, count: 1 };

    /// How many of `total` items this thread gets.
    pub(super) fn of(self, total: u64) -> u64 {
        total.saturating_sub(self.index).div_ceil(self.count)
    }

    /// The number among all items of this thread's item `own`.
    pub(super) fn item(self, own: u64) -> u64 {
        own * self.count + self.index
    }

    /// A contiguous part of `all`, with as many items as [`Self::of`] gives.
    pub(super) fn range(self, all: Range<u64>) -> Range<u64> {
        let total = all.end.saturating_sub(all.start);
        let before = total / self.count * self.index + self.index.min(total % self.count);
        all.start + before..all.start + before + self.of(total)
    }

    /// The seed of this thread. The first thread has the seed of the run.
    pub(super) fn seed(self, seed: u64) -> u64 {
        if self.index == 0 { seed } else { mix(seed ^ mix(self.index)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_item_is_in_one_share() {
        for (count, total) in (1..8).flat_map(|count| (0..20).map(move |total| (count, total))) {
            let shares = || (0..count).map(|index| Share { index, count });
            assert!(shares().flat_map(|share| share.range(5..5 + total)).eq(5..5 + total));
            let dealt = |share: Share| (0..share.of(total)).map(move |own| share.item(own));
            let mut items: Vec<_> = shares().flat_map(dealt).collect();
            items.sort_unstable();
            assert!(items.into_iter().eq(0..total), "{total} items, {count} threads");
        }
    }
}
