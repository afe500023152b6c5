//! The range tombstones of several memtables and tables, as one reader sees them.
//!
//! Cost: two comparisons for a key in the same span as the last one. Otherwise one search in each
//! layer whose span the key has left.

use super::TombstoneSpan;
use crate::memtable::Memtable;
use crate::tree::{TableHandle, Tables};
use pinion_types::ColumnFamily;
use std::ops::Range;
use std::rc::Rc;

/// A source of range tombstones.
#[derive(Clone)]
pub(crate) enum Layer {
    Memtable(Rc<Memtable>, ColumnFamily),
    /// Tables in the order of their keys that do not overlap.
    Tables(Tables, Range<usize>),
}

/// Finds the newest tombstones over keys, in any order.
pub(crate) struct Cover {
    at: u64,
    cursors: Vec<LayerCursor>,
    /// The cursors with the highest sequence, with the last start and with the first end.
    newest: usize,
    last_start: usize,
    first_end: usize,
}

/// A layer, and its span around the last key. At first that is empty.
struct LayerCursor {
    layer: Layer,
    start: Vec<u8>,
    end: Vec<u8>,
    sequence: u64,
}

impl Layer {
    /// `None` if the memtable has no tombstones yet.
    #[inline]
    pub(crate) fn of_memtable(memtable: &Rc<Memtable>, family: ColumnFamily) -> Option<Self> {
        memtable.tombstones(family).map(|_| Self::Memtable(memtable.clone(), family))
    }

    /// `None` if these tables of a sorted run have no tombstones.
    #[inline]
    pub(crate) fn of_run(tables: &Tables, range: Range<usize>) -> Option<Self> {
        let has_any = tables[range.clone()].iter().any(|table| !table.tombstones.is_empty());
        has_any.then(|| Self::Tables(tables.clone(), range))
    }

    /// The layers of tables that are ordered as in a version.
    pub(crate) fn of_tables<'a>(tables: impl Iterator<Item = &'a Rc<TableHandle>>) -> Vec<Self> {
        let tables: Vec<_> = tables.filter(|table| !table.tombstones.is_empty()).cloned().collect();
        let runs = tables.chunk_by(|a, b| a.level() == b.level() && a.level() > 0);
        runs.map(|run| Self::Tables(run.into(), 0..run.len())).collect()
    }
}

impl Cover {
    /// For a reader at the sequence `at`; `None` without layers.
    #[inline]
    pub(crate) fn new(layers: &[Layer], at: u64) -> Option<Self> {
        (!layers.is_empty()).then(|| {
            let cursor =
                |layer| LayerCursor { layer, start: Vec::new(), end: Vec::new(), sequence: 0 };
            let cursors = layers.iter().cloned().map(cursor).collect();
            Self { at, cursors, newest: 0, last_start: 0, first_end: 0 }
        })
    }

    /// The newest visible tombstone over a tree key; 0 for none.
    pub(crate) fn newest_over(&mut self, key: &[u8]) -> u64 {
        if key >= self.holds_until() || *key < *self.cursors[self.last_start].start {
            for cursor in &mut self.cursors {
                cursor.seek(key, self.at);
            }
            let (cursors, all) = (&self.cursors, || 0..self.cursors.len());
            self.newest = all().max_by_key(|index| cursors[*index].sequence).unwrap_or(0);
            self.last_start = all().max_by_key(|index| &cursors[*index].start).unwrap_or(0);
            self.first_end = all().min_by_key(|index| &cursors[*index].end).unwrap_or(0);
        }
        self.cursors[self.newest].sequence
    }

    /// Keys that the last answer's tombstone deletes. Some of them may have newer ones too.
    pub(crate) fn deleted(&self) -> Range<&[u8]> {
        let LayerCursor { start, end, .. } = &self.cursors[self.newest];
        start.as_slice()..end.as_slice()
    }

    /// The next key for which the answer may be another.
    pub(crate) fn holds_until(&self) -> &[u8] {
        &self.cursors[self.first_end].end
    }
}

impl LayerCursor {
    fn seek(&mut self, key: &[u8], at: u64) {
        if *self.start <= *key && *key < *self.end {
            return;
        }
        let history;
        let span = match &self.layer {
            Layer::Memtable(memtable, family) => {
                history = memtable.tombstones(*family).expect("a layer has tombstones");
                history.span(key, at)
            }
            Layer::Tables(tables, range) => span_in_run(&tables[range.clone()], key, at),
        };
        span.start.clone_into(&mut self.start);
        span.end.clone_into(&mut self.end);
        self.sequence = span.sequence;
    }
}

/// The span around a key, clipped to the bounds of its table.
fn span_in_run<'a>(tables: &'a [Rc<TableHandle>], key: &[u8], at: u64) -> TombstoneSpan<'a> {
    let (before, behind) = tables.split_at(tables.partition_point(|table| *table.first <= *key));
    let span = match before.last() {
        Some(table) if table.contains(key) => {
            let span = table.tombstones.span(key, at);
            TombstoneSpan {
                start: span.start.max(&table.first),
                end: span.end.min(&table.end),
                ..span
            }
        }
        Some(table) => TombstoneSpan { start: &table.end, ..TombstoneSpan::ALL },
        None => TombstoneSpan::ALL,
    };
    // Where a tombstone was cut, a table's range has the first key of the next one.
    TombstoneSpan { end: behind.first().map_or(span.end, |next| span.end.min(&next.first)), ..span }
}
