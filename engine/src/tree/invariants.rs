//! Checks of the invariants of a tree: its memtables, its levels and its manifest.

use super::{Levels, Tree, View};
use crate::manifest::TreeState;
use pinion_types::ColumnFamily;
use std::rc::Rc;

impl Tree {
    #[inline]
    pub(crate) fn check_invariants(&self) {
        let view = self.0.view.borrow();
        let state = self.0.state.borrow();
        assert!(Rc::ptr_eq(&self.0.active.borrow(), &view.active), "readers see the writes");
        check_memtables(&view, &state);
        check_tables(&view, &state);
        for family in ColumnFamily::ALL {
            check_levels(view.version.family(family));
        }
        let snapshots = self.0.snapshots.borrow();
        assert!(
            snapshots.keys().all(|sequence| *sequence <= self.last_sequence()),
            "no snapshot is ahead of the tree"
        );
        assert!(
            self.0.garbage_readers.get() <= snapshots.values().sum(),
            "only snapshots keep garbage"
        );
    }
}

#[inline]
fn check_memtables(view: &View, state: &TreeState) {
    let sequences = view.memtables().map(|memtable| memtable.last_sequence());
    assert!(
        sequences.chain([state.last_sequence]).is_sorted_by(|newer, older| newer >= older),
        "a memtable is newer than the memtables and tables behind it"
    );
    assert!(
        state.applied().0 <= view.active.applied().0,
        "a tree has flushed only entries that it has applied"
    );
}

#[inline]
fn check_tables(view: &View, state: &TreeState) {
    let tables = || view.version.tables();
    assert_eq!(tables().count(), state.tables.len(), "readers see each table of the manifest");
    for table in tables() {
        assert!(state.tables.contains(&table.reference), "the manifest has each table in use");
        assert!(
            table.reference.meta.largest_sequence <= state.last_sequence,
            "no table is ahead of the manifest's sequence"
        );
    }
    assert_eq!(
        tables().map(|table| table.bytes).sum::<u64>(),
        view.version.bytes,
        "a version counts the bytes of its tables"
    );
}

#[inline]
fn check_levels(levels: &Levels) {
    let sequences = levels.level(0).iter().map(|table| table.reference.meta.largest_sequence);
    assert!(sequences.rev().is_sorted(), "level 0 has the newest table first");
    for tables in levels.iter().skip(1) {
        // A range deletion may make a table end with the first key of the next one.
        assert!(
            tables.is_sorted_by(|left, right| {
                left.first <= right.first
                    && (left.end <= right.first || left.reference.meta.largest <= right.first)
            }),
            "the tables of a level below 0 are in order, and do not overlap"
        );
    }
}
