//! The waste of one range of a tree's keys, however small a part of the tree that is.
//!
//! Cost: two passes over the keys of the memtables, and a lookup for each entry of the sample.

use super::Waste;
use super::drawing::{Drawing, locate};
use super::sample::{ENTRIES_MAX, Fate, WasteSample};
use crate::Error;
use crate::memtable::WritePosition;
use crate::table::Sampler;
use crate::tree::{TableHandle, Tree, Version, View};
use pinion_runtime::fs::ALIGNMENT;
use pinion_runtime::{compiled_once, should_yield, yield_now};
use pinion_types::ColumnFamily;
use std::ops::Range;

/// Entries of a memtable that are passed between two looks at the clock.
const ENTRIES_AT_ONCE: usize = 1024;

/// Entries that an estimate of live bytes draws at most: from the memtables, where a lookup reads
/// no disk, and from the tables of one family.
const MEMTABLE_ENTRIES_MAX: u64 = 32 * ENTRIES_MAX as u64;
const TABLE_ENTRIES_MAX: u64 = 4 * ENTRIES_MAX as u64;

/// The tree keys of a table that lie in the range.
pub(crate) struct TablePart<'a> {
    pub(crate) handle: &'a TableHandle,
    keys: Range<Vec<u8>>,
    bytes: u64,
}

impl Version {
    /// The parts of a family's tables that lie in a range of stored keys.
    pub(crate) fn parts_within(
        &self,
        family: ColumnFamily,
        range: &Range<Vec<u8>>,
    ) -> Vec<TablePart<'_>> {
        let [start, end] =
            [&range.start, &range.end].map(|it| [&[family.as_byte()], &it[..]].concat());
        let mut parts = Vec::new();
        for handle in self.family(family).tables().filter(|table| table.overlaps(&start, &end)) {
            let keys = (&handle.first).max(&start).clone()..(&handle.end).min(&end).clone();
            let bytes = handle.table.approximate_size(&keys.start, Some(&keys.end));
            // A part that lies within one block has no size.
            parts.push(TablePart { handle, keys, bytes: bytes.max(ALIGNMENT as u64) });
        }
        parts
    }
}

impl Tree {
    /// About how many bytes of a range of stored keys a compaction would keep now. It looks up one
    /// entry for each `spacing` bytes.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub async fn live_bytes(&self, range: &Range<Vec<u8>>, spacing: u64) -> Result<u64, Error> {
        let watermark = self.watermark();
        let waste = Waste::within(self, range, Some(spacing), &|| false).await?.unwrap_or_default();
        let in_tables: u64 = waste.families.iter().map(|(_, it)| it.live_bytes(watermark)).sum();
        Ok(waste.memtables.live_bytes(watermark) + in_tables)
    }
}

impl Waste {
    /// Draws samples from a range of stored keys: an entry for each `spacing` bytes, or else about
    /// [`ENTRIES_MAX`] in all. `None` if `should_stop` says so before they are complete.
    #[compiled_once(?Send)]
    pub(crate) async fn within(
        tree: &Tree,
        range: &Range<Vec<u8>>,
        spacing: Option<u64>,
        should_stop: &dyn Fn() -> bool,
    ) -> Result<Option<Self>, Error> {
        let mut drawing = Drawing::new(tree, true, should_stop);
        let view = drawing.view();
        let mut waste = Self { sequence: tree.last_sequence(), ..Self::default() };
        walk(&view, range, &mut |_, _, bytes| waste.memtables.bytes += bytes).await;
        let families = ColumnFamily::ALL.map(|it| (it, view.version.parts_within(it, range)));
        let bytes_of = |parts: &[TablePart<'_>]| parts.iter().map(|part| part.bytes).sum::<u64>();
        let all = waste.memtables.bytes + families.iter().map(|it| bytes_of(&it.1)).sum::<u64>();
        let offsets = |sample: &WasteSample, entries_max: u64| {
            let entries = match spacing {
                Some(spacing) => sample.bytes.div_ceil(spacing.max(1)).min(entries_max),
                None => (sample.bytes * ENTRIES_MAX as u64).div_ceil(all.max(1)),
            };
            sample.offsets_up_to(usize::try_from(entries).unwrap_or(ENTRIES_MAX))
        };
        let in_memtables = offsets(&waste.memtables, MEMTABLE_ENTRIES_MAX).collect();
        let drawn = draw_from_memtables(&view, range, in_memtables).await;
        for (key, sequence) in drawn {
            waste.memtables.fates.push(drawing.fate(&key, sequence, false).await?);
            yield_if_due().await;
        }
        let mut sampler = Sampler::default();
        for (family, parts) in &families {
            let mut sample = WasteSample { bytes: bytes_of(parts), ..WasteSample::default() };
            for position in offsets(&sample, TABLE_ENTRIES_MAX) {
                if should_stop() {
                    return Ok(None);
                }
                let (part, offset) = locate(parts.iter().map(|part| (part, part.bytes)), position);
                let TablePart { handle, keys, .. } = part;
                let entry = sampler.draw(&handle.table, (&keys.start, &keys.end), offset).await?;
                if let Some((key, sequence)) = entry {
                    let fate = drawing.fate(&key, sequence, true).await?;
                    sample.fates.push(Fate { file: handle.file(), ..fate });
                }
                yield_if_due().await;
            }
            waste.families.push((*family, sample));
        }
        Ok(Some(waste))
    }
}

/// The tree keys and sequences of the entries that have these bytes of the range, in their order.
async fn draw_from_memtables(
    view: &View,
    range: &Range<Vec<u8>>,
    offsets: Vec<u64>,
) -> Vec<(Vec<u8>, u64)> {
    let (mut drawn, mut passed) = (Vec::new(), 0);
    let mut draw = |key: &[u8], sequence, bytes| {
        passed += bytes;
        while offsets.get(drawn.len()).is_some_and(|offset| *offset < passed) {
            drawn.push((key.to_vec(), sequence));
        }
    };
    if !offsets.is_empty() {
        walk(view, range, &mut draw).await;
    }
    drawn
}

/// Gives `visit` the tree key, the sequence and the bytes of the memtables' entries in a range.
#[compiled_once(?Send)]
async fn walk(view: &View, range: &Range<Vec<u8>>, visit: &mut dyn FnMut(&[u8], u64, u64)) {
    let range = range.start.as_slice()..range.end.as_slice();
    let mut visit = |key: &[u8], sequence, bytes| {
        if range.contains(&&key[1..]) {
            visit(key, sequence, bytes);
        }
    };
    for memtable in view.memtables() {
        for family in ColumnFamily::ALL {
            let (mut position, end) = (WritePosition::default(), memtable.write_position(family));
            while position < end
                && memtable.visit_entries(family, &mut position, ENTRIES_AT_ONCE, &mut visit)
            {
                yield_if_due().await;
            }
        }
    }
}

async fn yield_if_due() {
    if should_yield() {
        yield_now().await;
    }
}
