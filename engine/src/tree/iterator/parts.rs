//! Chooses the memtables and tables that an iterator merges.

use crate::table::ReadOptions;
use crate::tombstones::Layer;
use crate::tree::View;
use crate::tree::source::{MemtableSource, Source, TablesSource};
use pinion_types::ColumnFamily;

/// The sources of an iterator, and between which keys they lie.
#[derive(Default)]
pub(super) struct Parts {
    pub(super) sources: Vec<Source>,
    /// Their range tombstones.
    pub(super) layers: Vec<Layer>,
    pub(super) smallest: Vec<u8>,
    pub(super) largest: Vec<u8>,
    /// Whether a memtable has entries outside its index, whose keys may lie anywhere.
    has_tail: bool,
}

impl Parts {
    /// The sources that may have tree keys in `[lower, upper)` with a sequence up to `at`.
    pub(super) fn of(
        view: &View,
        family: ColumnFamily,
        (lower, upper): (&[u8], &[u8]),
        at: u64,
        read: ReadOptions,
    ) -> Self {
        let mut parts = Self::default();
        for memtable in view.memtables() {
            parts.layers.extend(Layer::of_memtable(memtable, family));
            if let Some((first, last)) = memtable.key_range(family, at) {
                let mut source = MemtableSource::new(memtable.clone(), family, at);
                if !memtable.is_indexed(family, at) {
                    source.keep_within(lower.to_vec()..upper.to_vec());
                    parts.has_tail = true;
                }
                parts.add(Source::Memtable(source), &first, &last);
            }
        }
        for (level, tables) in view.version.family(family).iter().enumerate() {
            let overlapping = match level {
                0 => 0..tables.len(),
                _ => {
                    let start = tables.partition_point(|table| table.end.as_slice() <= lower);
                    let end = tables.partition_point(|table| table.first.as_slice() < upper);
                    start..end.max(start)
                }
            };
            let sources: Vec<_> = match level {
                0 => overlapping
                    .filter(|index| tables[*index].overlaps(lower, upper))
                    .map(|index| index..index + 1)
                    .collect(),
                _ => vec![overlapping],
            };
            for range in sources.into_iter().filter(|range| !range.is_empty()) {
                parts.layers.extend(Layer::of_run(tables, range.clone()));
                let (first, last) = (&tables[range.start].first, &tables[range.end - 1].end);
                let source = TablesSource::new(tables.clone(), range.clone(), read);
                parts.add(Source::Tables(Box::new(source)), first, last);
            }
        }
        parts
    }

    pub(super) fn reach_into(&self, lower: &[u8], upper: &[u8]) -> bool {
        let is_known = !self.sources.is_empty() && !self.has_tail;
        is_known && *self.smallest < *upper && *lower <= *self.largest
    }

    fn add(&mut self, source: Source, smallest: &[u8], largest: &[u8]) {
        if self.sources.is_empty() || smallest < self.smallest.as_slice() {
            self.smallest = smallest.to_vec();
        }
        if self.sources.is_empty() || largest > self.largest.as_slice() {
            self.largest = largest.to_vec();
        }
        self.sources.push(source);
    }
}
