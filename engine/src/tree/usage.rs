//! How many bytes and keys a tree has in some ranges, without a scan.
//!
//! Tables count as they are stored, with the entries that newer ones hide. Only what lies under a
//! newer range tombstone is left out. Memtables count with their keys and values.

use super::version::Levels;
use super::{TableHandle, Tree};
use crate::Error;
use crate::memtable::add_usage;
use crate::table::{Extent, Table};
use crate::tombstones::{Cover, Layer};
use pinion_runtime::{compiled_once, should_yield, yield_now};
use pinion_types::ColumnFamily;
use std::ops::{AddAssign, Range};

/// Spans with and without a range tombstone that are told apart in one table and range. The rest
/// counts as if nothing were deleted.
const DELETED_SPANS_MAX: usize = 16 << 10;
const LIVE_SPANS_MAX: usize = 64;
/// Bytes of a sample, and of all samples with their vectors.
const SAMPLE_BYTES_MAX: usize = 512;
const SAMPLES_BYTES_MAX: usize = 1 << 20;

/// About how much a range holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    /// Bytes of tables and memtables.
    pub bytes: u64,
    /// Entries other than tombstones.
    pub keys: u64,
}

impl AddAssign for Amount {
    fn add_assign(&mut self, other: Self) {
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.keys = self.keys.saturating_add(other.keys);
    }
}

/// Collects a stored key, or the beginning of one, for each so many bytes of any number of trees.
pub struct Samples {
    spacing: u64,
    /// Bytes before the next sample.
    ahead: u64,
    keys: Vec<Vec<u8>>,
    /// How many more may be taken, and their bytes.
    count_left: usize,
    bytes_left: usize,
}

impl Samples {
    /// Takes up to `count_max` samples, and none if `spacing` is 0.
    pub fn new(spacing: u64, count_max: usize) -> Self {
        let count_left = if spacing == 0 { 0 } else { count_max };
        let (ahead, bytes_left) = (spacing / 2, SAMPLES_BYTES_MAX);
        Self { spacing, ahead, keys: Vec::new(), count_left, bytes_left }
    }

    /// The samples, in no order.
    pub fn into_keys(self) -> Vec<Vec<u8>> {
        self.keys
    }

    /// Whether further samples are wanted.
    pub(crate) fn is_collecting(&self) -> bool {
        self.count_left > 0
    }

    /// Passes over the bytes of one tree key.
    #[inline]
    pub(crate) fn pass(&mut self, bytes: u64, key: &[u8]) {
        let mut rest = 0..bytes;
        while self.next_in(&mut rest).is_some() {
            self.add(key);
        }
    }

    /// Passes over `rest` as far as the next sample, and returns its offset.
    #[inline]
    fn next_in(&mut self, rest: &mut Range<u64>) -> Option<u64> {
        let len = rest.end.saturating_sub(rest.start);
        if self.count_left == 0 || self.bytes_left == 0 || self.ahead >= len {
            self.ahead = self.ahead.saturating_sub(len);
            return None;
        }
        rest.start += std::mem::replace(&mut self.ahead, self.spacing);
        self.count_left -= 1;
        Some(rest.start)
    }

    fn add(&mut self, tree_key: &[u8]) {
        let key = tree_key.get(1..).unwrap_or_default();
        let key = key.get(..SAMPLE_BYTES_MAX).unwrap_or(key);
        self.bytes_left = self.bytes_left.saturating_sub(key.len() + size_of::<Vec<u8>>());
        self.keys.push(key.to_vec());
    }
}

impl Tree {
    /// About how much a family has in each range of stored keys. The ranges must ascend, have ends,
    /// and not overlap.
    ///
    /// # Errors
    /// When a bound lies within a table that cannot be read.
    #[compiled_once(?Send)]
    pub async fn usage(
        &self,
        family: ColumnFamily,
        ranges: &[Range<Vec<u8>>],
        samples: &mut Samples,
    ) -> Result<Vec<Amount>, Error> {
        let tree_key = |key: &[u8]| [&[family.as_byte()], key].concat();
        let ranges: Vec<_> =
            ranges.iter().map(|it| tree_key(&it.start)..tree_key(&it.end)).collect();
        let (view, mut amounts) = (self.view(), vec![Amount::default(); ranges.len()]);
        let (mut memtables, mut newer) = (Vec::new(), Vec::new());
        for memtable in view.memtables() {
            memtables.push(memtable.clone());
            add_usage(&memtables, family, &ranges, &mut amounts, samples).await;
            newer.extend(Layer::of_memtable(memtable, family));
        }
        let add = async |index: usize, part: LivePart| {
            amounts[index] += Amount { bytes: part.extent.bytes, keys: part.extent.puts };
            part.sample(samples).await;
        };
        visit_live_parts(view.version.family(family), newer, &ranges, add).await?;
        Ok(amounts)
    }
}

/// A part of a table that no newer range tombstone hides.
pub(super) struct LivePart {
    pub(super) table: Table,
    /// Tree keys.
    pub(super) keys: Range<Vec<u8>>,
    pub(super) extent: Extent,
}

impl LivePart {
    async fn sample(&self, samples: &mut Samples) {
        let mut rest = self.extent.offsets.clone();
        while let Some(offset) = samples.next_in(&mut rest) {
            // The amounts hold without the samples of a damaged table.
            let Ok(key) = self.table.key_at(&self.extent, offset).await else { break };
            if self.keys.contains(&key) {
                samples.add(&key);
            }
            if should_yield() {
                yield_now().await;
            }
        }
    }
}

/// Visits the live parts of a family's tables in sorted ranges of tree keys, each with the index of
/// its range. `newer` has the range tombstones of the memtables.
pub(super) async fn visit_live_parts(
    levels: &Levels,
    mut newer: Vec<Layer>,
    ranges: &[Range<Vec<u8>>],
    mut visit: impl AsyncFnMut(usize, LivePart),
) -> Result<(), Error> {
    for (level, tables) in levels.iter().enumerate() {
        // Each table of level 0 is a sorted run of its own.
        let run_len = if level == 0 { 1 } else { tables.len().max(1) };
        for (number, run) in tables.chunks(run_len).enumerate() {
            let mut cover = Cover::new(&newer, u64::MAX);
            for table in run {
                let first = ranges.partition_point(|range| range.end <= table.first);
                let count = ranges[first..].partition_point(|range| range.start < table.end);
                for (index, range) in ranges.iter().enumerate().skip(first).take(count) {
                    visit_table(table, range, &mut cover, async |part| visit(index, part).await)
                        .await?;
                }
            }
            newer.extend(Layer::of_run(tables, number..number + run.len()));
        }
    }
    Ok(())
}

/// Visits what a table has in a range of tree keys, and not under the tombstones of `cover`.
async fn visit_table(
    handle: &TableHandle,
    range: &Range<Vec<u8>>,
    cover: &mut Option<Cover>,
    mut visit: impl AsyncFnMut(LivePart),
) -> Result<(), Error> {
    let (mut start, end) =
        ((&range.start).max(&handle.first).clone(), (&range.end).min(&handle.end));
    let (mut deleted_spans, mut live_spans) = (0, 0);
    while start < *end {
        if should_yield() {
            yield_now().await;
        }
        let may_look = deleted_spans < DELETED_SPANS_MAX && live_spans < LIVE_SPANS_MAX;
        let (is_deleted, until) = match cover.as_mut().filter(|_| may_look) {
            Some(cover) => (cover.newest_over(&start) > 0, cover.holds_until().min(end).to_vec()),
            None => (false, end.clone()),
        };
        if is_deleted {
            deleted_spans += 1;
        } else {
            live_spans += 1;
            let extent = handle.table.extent(&start, &until).await?;
            visit(LivePart { table: handle.table.clone(), keys: start..until.clone(), extent })
                .await;
        }
        start = until;
    }
    Ok(())
}
