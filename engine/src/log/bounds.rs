//! The log's bounds on what a start replays and on its index, and the streams that exceed them.
//!
//! The sums over all streams are made anew when something is released, and after every few
//! thousand records. So an append does not pay for them.

use super::Log;
use super::stream::{Stream, UNTOLD};
use pinion_types::RegionId;
use pinion_types::cold_sort::ColdSort as _;
use std::cmp::Reverse;

/// The sums are made anew after one record for so many bytes of the index's bound. Meanwhile the
/// index grows by a fortieth of it.
const INDEX_BYTES_PER_RECORD: u64 = 1024;
const RECORDS_MIN: u64 = 64;
/// Holders are chosen to free one part in so many of a bound beyond the excess.
const MARGIN_PART: u64 = 32;
/// At least so many thirds of the archive's files with unreleased entries count against the bound.
const COUNTED_THIRDS: u64 = 2;

/// The bounds, and what counts against them.
#[derive(Clone, Copy)]
pub(super) struct Bounds {
    pub(super) replay_bytes_max: u64,
    pub(super) index_bytes_max: u64,
    pub(super) sums: Sums,
}

/// Sums over all streams, in bytes.
#[derive(Clone, Copy, Default)]
pub(super) struct Sums {
    /// The memory of the slots that are not released, of the others, and of the runs.
    slots: u64,
    pub(super) retained_slots: u64,
    pub(super) runs: u64,
    /// What is kept only for others.
    pub(super) retained: u64,
    /// What the archive adds to a replay.
    archived: u64,
    /// No lower group has an entry that is not released.
    pub(super) oldest_group: u64,
    /// Records that were appended since the sums were made.
    records: u64,
}

impl Default for Bounds {
    fn default() -> Self {
        Self { replay_bytes_max: u64::MAX, index_bytes_max: u64::MAX, sums: Sums::default() }
    }
}

impl Bounds {
    fn index_excess(&self) -> u64 {
        self.sums.slots.saturating_sub(self.index_bytes_max)
    }
}

impl Log {
    pub(crate) fn set_bounds(&self, replay_bytes_max: u64, index_bytes_max: u64) {
        self.0.bounds.replace(Bounds { replay_bytes_max, index_bytes_max, sums: Sums::default() });
    }

    /// Bytes of memory that the index takes. It visits all streams.
    pub fn index_bytes(&self) -> usize {
        let streams: usize = self.0.state.borrow().streams.values().map(Stream::memory_bytes).sum();
        streams + self.0.segments.borrow().memory_bytes()
    }

    /// About the same as of a moment ago, without that visit.
    pub fn recent_index_bytes(&self) -> usize {
        let Sums { slots, retained_slots, runs, .. } = self.0.bounds.borrow().sums;
        let streams = usize::try_from(slots + retained_slots + runs).unwrap_or(usize::MAX);
        streams.saturating_add(self.0.segments.borrow().memory_bytes())
    }

    /// Bytes of memory of what is being collected or written. Large payloads count only as cached.
    pub fn buffer_bytes(&self) -> usize {
        self.0.writer.borrow().memory_bytes() + self.0.archive.borrow().buffer_bytes
    }

    /// By how many bytes the log or its index exceeds its bound.
    pub fn excess_bytes(&self) -> u64 {
        self.replay_excess().max(self.0.bounds.borrow().index_excess())
    }

    pub(super) fn replay_excess(&self) -> u64 {
        let Bounds { replay_bytes_max, sums, .. } = *self.0.bounds.borrow();
        if self.live_bytes() + sums.archived <= replay_bytes_max {
            return 0;
        }
        (self.held_bytes() + sums.archived).saturating_sub(replay_bytes_max)
    }

    /// Bytes of the segments, without those that will go without a flush.
    fn held_bytes(&self) -> u64 {
        let archiving = self.0.archive.borrow().job.as_ref().map_or(0, |job| job.end);
        let oldest = self.0.bounds.borrow().sums.oldest_group.max(archiving);
        self.live_bytes() - self.0.segments.borrow().bytes_below(oldest)
    }

    /// Bytes of log that a start would read.
    pub fn replay_bytes(&self) -> u64 {
        self.live_bytes() + self.0.bounds.borrow().sums.archived
    }

    /// The streams that should be flushed and compacted, in that order. Within the bounds that is
    /// a small one that would let the log grow to them.
    pub(crate) fn holders(&self) -> Vec<RegionId> {
        if self.replay_excess() > 0 && self.may_archive() {
            // The archive may spare them that.
            self.reclaim();
        }
        let bounds = *self.0.bounds.borrow();
        if self.excess_bytes() == 0 {
            return self.small_holder().into_iter().collect();
        }
        let mut holders = Vec::new();
        if self.replay_excess() > 0 {
            holders = self.archive_holders(&bounds);
        }
        if self.held_bytes() > bounds.replay_bytes_max {
            holders.extend(self.oldest_holders());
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
        holders.cold_sort();
        let oldest = holders.first().map_or(0, |(group, _)| *group);
        if let Some(next) = segments.live.iter().find(|segment| segment.first_group > oldest) {
            holders.retain(|(group, _)| *group < next.first_group);
        }
        holders.into_iter().map(|(_, id)| id).collect()
    }

    /// A few of the streams with the oldest archived entries that are not released. Each flush
    /// lowers the replay at once, so the others can go on filling their memtables.
    fn archive_holders(&self, bounds: &Bounds) -> Vec<RegionId> {
        let state = self.0.state.borrow();
        let streams = state.streams.iter();
        let mut holders: Vec<_> =
            streams.filter_map(|(id, stream)| Some((unreleased_runs(stream)?, *id))).collect();
        holders.cold_sort_by_key(|((file, bytes), id)| (*file, Reverse(*bytes), *id));
        let sizes = holders.into_iter().map(|((_, bytes), id)| (bytes, id));
        enough(sizes, self.replay_excess() + bounds.replay_bytes_max / MARGIN_PART)
    }

    /// Taking the largest first staggers the flushes, which doubles their size.
    fn largest_indexes(&self, bounds: &Bounds) -> Vec<RegionId> {
        let state = self.0.state.borrow();
        let streams = state.streams.iter().filter(|(_, it)| it.oldest_entry_group().is_some());
        let mut sizes: Vec<_> =
            streams.map(|(id, stream)| (unreleased_slots(stream), *id)).collect();
        sizes.cold_sort_by_key(|size| Reverse(*size));
        enough(sizes, bounds.index_excess() + bounds.index_bytes_max / MARGIN_PART)
    }

    /// Counts appended records.
    pub(super) fn count_records(&self, count: usize) {
        let mut bounds = self.0.bounds.borrow_mut();
        bounds.sums.records += count as u64;
        if bounds.sums.records >= (bounds.index_bytes_max / INDEX_BYTES_PER_RECORD).max(RECORDS_MIN)
        {
            drop(bounds);
            self.make_sums();
        }
    }

    pub(super) fn make_sums(&self) {
        let mut sums = Sums { oldest_group: self.durable_through(), ..Sums::default() };
        let mut oldest_file = u64::MAX;
        for stream in self.0.state.borrow().streams.values() {
            let slots = unreleased_slots(stream);
            sums.slots += slots;
            sums.retained_slots += stream.slots.memory_bytes() as u64 - slots;
            sums.runs += stream.runs.memory_bytes() as u64;
            if stream.needed_from != UNTOLD && stream.needed_from <= stream.entries_released {
                sums.retained +=
                    stream.bytes(stream.first_retained(), stream.entries_released.next());
            }
            sums.oldest_group =
                sums.oldest_group.min(stream.oldest_entry_group().unwrap_or(u64::MAX));
            if let Some((file, bytes)) = unreleased_runs(stream) {
                oldest_file = oldest_file.min(file);
                sums.archived += bytes;
            }
        }
        // A few entries keep their whole file on the disk.
        let archive = self.0.archive.borrow();
        let own_files = archive.bytes_from(oldest_file);
        sums.archived = sums.archived.max(own_files / 3 * COUNTED_THIRDS);
        sums.retained = sums.retained.max(archive.bytes_from(0) - own_files);
        self.0.bounds.borrow_mut().sums = sums;
    }
}

/// The memory of a stream's slots that are not released.
fn unreleased_slots(stream: &Stream) -> u64 {
    let (first, end) = (stream.slots.first(), stream.slots.end());
    let bytes = stream.slots.memory_bytes() as u64;
    if first > stream.entries_released || first == end {
        return bytes;
    }
    bytes * end.0.saturating_sub(stream.entries_released.next().0) / (end.0 - first.0)
}

/// The oldest file, and the bytes, of a stream's archived entries that are not released.
fn unreleased_runs(stream: &Stream) -> Option<(u64, u64)> {
    let from = stream.entries_released.next();
    let file = stream.runs.first_from(from)?.file.as_ref().map_or(u64::MAX, |file| file.number);
    Some((file, stream.runs.bytes(from, stream.slots.first())))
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
