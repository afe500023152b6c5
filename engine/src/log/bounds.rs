//! The log's bounds on what a start replays and on its index, and the streams that exceed them.
//!
//! The sums over all streams are made anew when something is released, and after every few
//! thousand records. So an append does not pay for them.

use super::Log;
use super::stream::Stream;
use pinion_types::RegionId;
use std::cmp::Reverse;

/// The sums are made anew after one record for so many bytes of the index's bound. Meanwhile the
/// index grows by a fortieth of it.
const INDEX_BYTES_PER_RECORD: u64 = 1024;
const RECORDS_MIN: u64 = 64;
/// Holders are chosen to free one part in so many of a bound beyond the excess.
const MARGIN_PART: u64 = 32;

/// The bounds, and what counts against them.
#[derive(Clone, Copy)]
pub(super) struct Bounds {
    pub(super) replay_bytes_max: u64,
    pub(super) index_bytes_max: u64,
    slots_bytes: u64,
    /// Records that were appended since the sums were made.
    records: u64,
}

impl Bounds {
    pub(super) const NONE: Self =
        Self { replay_bytes_max: u64::MAX, index_bytes_max: u64::MAX, slots_bytes: 0, records: 0 };

    pub(super) fn index_excess(&self) -> u64 {
        self.slots_bytes.saturating_sub(self.index_bytes_max)
    }
}

impl Log {
    pub(crate) fn set_bounds(&self, replay_bytes_max: u64, index_bytes_max: u64) {
        self.0.bounds.replace(Bounds { replay_bytes_max, index_bytes_max, ..Bounds::NONE });
    }

    /// Bytes of memory that the index takes. It visits all streams.
    #[doc(hidden)]
    pub fn index_bytes(&self) -> usize {
        let streams: usize = self.0.state.borrow().streams.values().map(Stream::memory_bytes).sum();
        streams + self.0.segments.borrow().memory_bytes()
    }

    /// Bytes of memory of what is being collected or written.
    #[doc(hidden)]
    pub fn buffer_bytes(&self) -> usize {
        self.0.writer.borrow().memory_bytes()
    }

    /// By how many bytes the log or its index exceeds its bound.
    #[doc(hidden)]
    pub fn excess_bytes(&self) -> u64 {
        self.replay_excess().max(self.0.bounds.borrow().index_excess())
    }

    pub(super) fn replay_excess(&self) -> u64 {
        self.live_bytes().saturating_sub(self.0.bounds.borrow().replay_bytes_max)
    }

    /// The streams that should be flushed and compacted, in that order. Within the bounds that is
    /// a small one that would let the log grow to them.
    pub(crate) fn holders(&self) -> Vec<RegionId> {
        let bounds = *self.0.bounds.borrow();
        if self.excess_bytes() == 0 {
            return self.small_holder().into_iter().collect();
        }
        let mut holders = Vec::new();
        if self.replay_excess() > 0 {
            holders = self.oldest_holders();
        }
        if bounds.index_excess() > 0 {
            holders.extend(self.largest_indexes(&bounds));
        }
        holders
    }

    /// The streams with entries in the oldest segment that has any, by their oldest groups.
    fn oldest_holders(&self) -> Vec<RegionId> {
        let (state, segments) = (self.0.state.borrow(), self.0.segments.borrow());
        let streams = state.streams.iter();
        let mut holders: Vec<_> =
            streams.filter_map(|(id, stream)| Some((stream.oldest_entry_group()?, *id))).collect();
        holders.sort_unstable();
        let oldest = holders.first().map_or(0, |(group, _)| *group);
        if let Some(next) = segments.live.iter().find(|segment| segment.first_group > oldest) {
            holders.retain(|(group, _)| *group < next.first_group);
        }
        holders.into_iter().map(|(_, id)| id).collect()
    }

    /// Taking the largest first staggers the flushes, which doubles their size.
    fn largest_indexes(&self, bounds: &Bounds) -> Vec<RegionId> {
        let state = self.0.state.borrow();
        let streams = state.streams.iter().filter(|(_, it)| it.oldest_entry_group().is_some());
        let mut sizes: Vec<_> =
            streams.map(|(id, stream)| (stream.slots.memory_bytes() as u64, *id)).collect();
        sizes.sort_unstable_by_key(|size| Reverse(*size));
        enough(sizes, bounds.index_excess() + bounds.index_bytes_max / MARGIN_PART)
    }

    /// Counts appended records.
    pub(super) fn count_records(&self, count: usize) {
        let mut bounds = self.0.bounds.borrow_mut();
        bounds.records += count as u64;
        if bounds.records >= (bounds.index_bytes_max / INDEX_BYTES_PER_RECORD).max(RECORDS_MIN) {
            drop(bounds);
            self.make_sums();
        }
    }

    pub(super) fn make_sums(&self) {
        let (state, mut bounds) = (self.0.state.borrow(), self.0.bounds.borrow_mut());
        bounds.slots_bytes = state.streams.values().map(|it| it.slots.memory_bytes() as u64).sum();
        bounds.records = 0;
    }
}

/// The first streams whose sizes reach `bytes` together.
fn enough(sizes: impl IntoIterator<Item = (u64, RegionId)>, bytes: u64) -> Vec<RegionId> {
    let mut sum = 0;
    let is_needed = |(size, _): &(u64, RegionId)| {
        sum += size;
        sum - size < bytes
    };
    sizes.into_iter().take_while(is_needed).map(|(_, id)| id).collect()
}
