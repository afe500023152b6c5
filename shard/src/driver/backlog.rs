//! The followers of a core that have put off applying their committed entries.
//!
//! No caller waits for a follower's tree. With many regions an entry holds one or two keys, and
//! most of the time to apply it goes to loading the region's state into the processor's cache. So
//! a follower collects small entries, and applies them together (`replica/batched_apply.rs`).

use pinion_types::RegionId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

/// Bytes of entries that are applied together. Too small: few entries share the loading, and few
/// locks are left out. Too large: calls wait while the core applies them.
const BATCH_BYTES: usize = 64 << 10;
/// Bytes that a core collects. They stay in memory, and a new leader applies its share first.
const BYTES_MAX: usize = 2 << 20;
/// Periods for which a region waits while it keeps getting entries.
const PERIODS_MAX: u64 = 20;

/// The regions whose entries wait.
#[derive(Default)]
pub(crate) struct Backlog {
    regions: RefCell<BTreeMap<RegionId, BacklogEntry>>,
    bytes: Cell<usize>,
    period: Cell<u64>,
    has_timer: Cell<bool>,
}

struct BacklogEntry {
    bytes: usize,
    /// The periods of the first entry and of the last one.
    first: u64,
    last: u64,
}

impl Backlog {
    /// A region is applied after a whole period without an entry. Too short: as for too few bytes.
    /// Too long: a follower is late to accept that its region hibernates.
    pub(crate) const PERIOD: Duration = Duration::from_millis(25);

    /// Notes that a region has so many more bytes to apply. Returns whether they may wait, on a
    /// core that has `budget` bytes for all.
    pub(crate) fn add(&self, region: RegionId, bytes: usize, budget: usize) -> bool {
        let (mut regions, now) = (self.regions.borrow_mut(), self.period.get());
        let waiting =
            regions.entry(region).or_insert(BacklogEntry { bytes: 0, first: now, last: now });
        if bytes > 0 {
            (waiting.bytes, waiting.last) = (waiting.bytes + bytes, now);
        }
        self.bytes.update(|before| before + bytes);
        waiting.bytes < BATCH_BYTES && self.bytes.get() < budget.min(BYTES_MAX)
    }

    /// Notes that a region applies its entries now.
    pub(crate) fn remove(&self, region: RegionId) {
        if let Some(waiting) = self.regions.borrow_mut().remove(&region) {
            self.bytes.update(|before| before - waiting.bytes);
        }
    }

    /// Whether the caller has to start the timer: entries wait, and no timer runs.
    pub(crate) fn begin_timer(&self) -> bool {
        !self.regions.borrow().is_empty() && !self.has_timer.replace(true)
    }

    pub(crate) fn end_period(&self) {
        self.has_timer.set(false);
        self.period.update(|period| period + 1);
    }

    /// Removes and returns a batch of the regions that have waited long enough.
    pub(crate) fn take_due(&self) -> Option<Vec<RegionId>> {
        let (mut regions, now, mut bytes) = (self.regions.borrow_mut(), self.period.get(), 0);
        let due = regions.extract_if(.., |_, it| {
            let goes = bytes < BATCH_BYTES && (now > it.last + 1 || now >= it.first + PERIODS_MAX);
            bytes += if goes { it.bytes } else { 0 };
            goes
        });
        let due: Vec<_> = due.map(|(region, _)| region).collect();
        self.bytes.update(|before| before - bytes);
        (!due.is_empty()).then_some(due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_region_waits_while_it_gets_entries_but_not_for_ever() {
        let (backlog, [idle, busy]) = (Backlog::default(), [1, 2].map(RegionId));
        assert!(backlog.add(idle, 1, usize::MAX));
        let applied = (1..=PERIODS_MAX).filter_map(|period| {
            assert!(backlog.add(busy, 1, usize::MAX));
            backlog.end_period();
            Some((period, backlog.take_due()?))
        });
        assert_eq!(applied.collect::<Vec<_>>(), [(2, vec![idle]), (PERIODS_MAX, vec![busy])]);
        assert_eq!(backlog.bytes.get(), 0);
    }

    #[test]
    fn a_region_a_core_and_a_batch_have_their_bounds() {
        let backlog = Backlog::default();
        assert!(!backlog.add(RegionId(0), BATCH_BYTES, usize::MAX));
        backlog.remove(RegionId(0));
        let waits = |id: &u64| backlog.add(RegionId(*id), BATCH_BYTES / 2, 3 * BATCH_BYTES);
        assert_eq!((0..10).take_while(waits).count(), 5);
        backlog.end_period();
        backlog.end_period();
        assert_eq!(std::iter::from_fn(|| backlog.take_due()).count(), 3);
    }
}
