//! How many of a tree's bytes belong to deleted keys, estimated from a sample.
//!
//! The number of tombstones does not tell: one may delete a megabyte or nothing, and the deletion
//! of a versioned key is a put. So keys are drawn in proportion to their bytes, and looked up.
//!
//! Cost: at most [`STRATA`] lookups for the memtables, and as many for each family's tables.

use super::{TableHandle, Tree};
use crate::Error;
use crate::tombstones::table_bytes_within;
use pinion_runtime::fs::ALIGNMENT;
use pinion_types::ColumnFamily;
use std::cell::Cell;

/// The bytes are cut into so many equal parts, and each gives one key. The standard error of an
/// estimate is at most 6 % of the bytes.
const STRATA: u64 = 64;
/// A sample ends after so many keys, which are evenly spread, if all of them are gone or none is.
const UNANIMOUS: usize = 16;
/// A tree is examined soon when its owner has deleted one part in so many of its bytes.
const DELETED_SHARE: u64 = 16;
/// The mark of a key that stays.
const NEVER: u64 = u64::MAX;

/// Whether a tree's waste may differ from its last estimate.
#[derive(Default)]
pub(crate) struct Estimated {
    pub(crate) is_current: Cell<bool>,
    /// The mark at which enough more keys are gone to act on.
    pub(crate) until_mark: Cell<Option<u64>>,
    /// The waste may have grown much, whatever was written.
    pub(crate) is_far_off: Cell<bool>,
    /// Bytes of the values that the owner has deleted since that was last set for them.
    deleted_bytes: Cell<u64>,
    /// Whether it has deleted any since the tree was opened.
    has_deleted: Cell<bool>,
}

/// Keys that stand for equal shares of some bytes.
#[derive(Default)]
pub(crate) struct Sample {
    pub(crate) bytes: u64,
    /// For each key the mark from which on it is gone, and its file if it has one.
    keys: Vec<(u64, Option<u64>)>,
    /// Whether a key is a value record, in a tree that may have tombstones over such records.
    is_thorough: bool,
    /// How many of the keys are deleted value records.
    deleted_values: u64,
}

impl Sample {
    /// The bytes of the keys that are gone at a mark.
    pub(crate) fn gone_bytes(&self, mark: u64) -> u64 {
        self.bytes * self.gone(mark).count() as u64 / self.keys.len().max(1) as u64
    }

    /// The bytes of the value records that are deleted.
    pub(crate) fn deleted_value_bytes(&self) -> u64 {
        self.bytes * self.deleted_values / self.keys.len().max(1) as u64
    }

    /// The files of the keys that are gone at a mark.
    pub(crate) fn gone(&self, mark: u64) -> impl Iterator<Item = Option<u64>> {
        self.keys.iter().filter(move |(from, _)| *from <= mark).map(|(_, file)| *file)
    }

    /// The byte whose key is drawn next; `None` if the sample is complete.
    fn next_place(&self) -> Option<u64> {
        let count = self.keys.len() as u64;
        let are_all = |mark| self.keys.iter().all(|(from, _)| *from == mark);
        // So few keys would often miss the share of value records that is worth freeing.
        let is_plain =
            self.keys.len() == UNANIMOUS && (are_all(0) || (are_all(NEVER) && !self.is_thorough));
        (self.bytes > 0 && count < STRATA && !is_plain).then(|| {
            let stratum = count.reverse_bits() >> (u64::BITS - STRATA.ilog2());
            (stratum * self.bytes + pinion_runtime::random_u64() % self.bytes) / STRATA
        })
    }
}

/// The samples of a tree. They have no keys if nothing can be deleted in it.
#[derive(Default)]
pub(crate) struct Waste {
    pub(crate) memtables: Sample,
    pub(crate) families: Vec<(ColumnFamily, Sample)>,
    /// Bytes of tables below the range tombstones of the memtables.
    pub(crate) covered_bytes: u64,
}

impl Waste {
    /// Draws the samples. `None` if `should_stop` says so before they are complete.
    pub(crate) async fn of(
        tree: &Tree,
        should_stop: impl Fn() -> bool,
    ) -> Result<Option<Self>, Error> {
        let (view, has_deletions) = (tree.view(), tree.may_have_deletions());
        let mut waste = Self { covered_bytes: tree.covered_bytes(), ..Self::default() };
        let memtables = || view.memtables().map(|memtable| (memtable, memtable.entry_bytes()));
        waste.memtables.bytes = memtables().map(|(_, bytes)| bytes).sum();
        while has_deletions && let Some(place) = waste.memtables.next_place() {
            let (memtable, offset) = locate(memtables(), place);
            waste.memtables.keys.push((tree.gone_from(memtable.key_at(offset)).await?, None));
        }
        for family in ColumnFamily::ALL {
            let tables = || view.version.family(family).tables().map(|it| (it, room_of(it)));
            let bytes = tables().map(|(_, bytes)| bytes).sum();
            let has_tombstones = tree.0.estimated.has_deleted.get()
                || tables().any(|(table, _)| table.reference.meta.tombstones > 0);
            let mut sample = Sample { bytes, ..Sample::default() };
            while has_deletions && let Some(place) = sample.next_place() {
                if should_stop() {
                    return Ok(None);
                }
                let (handle, offset) = locate(tables(), place);
                let TableHandle { table, first, end, .. } = &**handle;
                // The index and the filter are shared out among the entries.
                let data_bytes = u128::from(table.approximate_size(first, Some(end)));
                let offset = u128::from(offset) * data_bytes / u128::from(room_of(handle));
                let key = table.sample_key(first, end, u64::try_from(offset).unwrap_or(0)).await?;
                let is_value = key.as_ref().is_some_and(|key| tree.is_value_record(family, key));
                let from = tree.gone_from(key).await?;
                sample.is_thorough |= is_value && has_tombstones;
                sample.deleted_values += u64::from(is_value && from == 0);
                sample.keys.push((from, Some(handle.file())));
            }
            waste.families.push((family, sample));
        }
        Ok(Some(waste))
    }

    /// The marks after `mark` at which more keys are gone, ascending.
    pub(crate) fn marks_after(&self, mark: u64) -> Vec<u64> {
        let samples = self.families.iter().map(|(_, sample)| sample).chain([&self.memtables]);
        let marks = samples.flat_map(|sample| &sample.keys).map(|(from, _)| *from);
        let mut marks: Vec<_> = marks.filter(|from| mark < *from && *from < NEVER).collect();
        marks.sort_unstable();
        marks
    }
}

/// A table takes whole blocks of the disk.
fn room_of(table: &TableHandle) -> u64 {
    table.bytes.next_multiple_of(ALIGNMENT as u64)
}

/// The part that has the byte `place` of parts with these lengths, and the offset in it.
fn locate<T>(parts: impl Iterator<Item = (T, u64)>, mut place: u64) -> (T, u64) {
    for (part, bytes) in parts {
        if place < bytes {
            return (part, place);
        }
        place -= bytes;
    }
    unreachable!("a place is below the sum of the lengths")
}

impl Tree {
    /// Notes that the tree has changed since its waste was estimated.
    #[inline]
    pub(crate) fn outdate_waste(&self) {
        if self.0.estimated.is_current.replace(false) {
            self.0.files.watch.notify();
        }
    }

    /// Notes that a tombstone was written over a value of so many bytes.
    #[doc(hidden)]
    pub fn note_deleted(&self, bytes: u64) {
        let estimated = &self.0.estimated;
        estimated.has_deleted.set(true);
        estimated.deleted_bytes.update(|sum| sum + bytes);
        if estimated.deleted_bytes.get() >= self.version().bytes / DELETED_SHARE {
            estimated.deleted_bytes.set(0);
            estimated.is_far_off.set(true);
        }
    }

    fn is_value_record(&self, family: ColumnFamily, tree_key: &[u8]) -> bool {
        let stored = tree_key.get(1..).unwrap_or_default();
        self.0.env.filter.as_ref().is_some_and(|filter| filter.is_value_record(family, stored))
    }

    /// The sequence of the last range deletion that is not flushed; 0 for none.
    pub(crate) fn last_range_deletion(&self) -> u64 {
        self.view().memtables().map(|memtable| memtable.last_range_deletion()).max().unwrap_or(0)
    }

    /// Whether a sample can find anything.
    pub(crate) fn may_have_deletions(&self) -> bool {
        let view = self.view();
        let is_versioned = |key: &[u8]| {
            self.0.env.filter.as_ref().is_some_and(|filter| filter.deletes_by_put(&key[1..]))
        };
        let mut keys =
            ColumnFamily::ALL.into_iter().filter_map(|family| view.active.oldest_key(family));
        self.has_unflushed_deletions()
            || keys.any(|key| is_versioned(&key))
            || view.version.tables().any(|table| {
                table.reference.meta.tombstones > 0
                    || !table.tombstones.is_empty()
                    || is_versioned(&table.first)
            })
    }

    /// The mark from which on a tree key has no value. Bytes without a key are gone already.
    async fn gone_from(&self, key: Option<Vec<u8>>) -> Result<u64, Error> {
        if pinion_runtime::should_yield() {
            pinion_runtime::yield_now().await;
        }
        let Some([family, key @ ..]) = key.as_deref() else { return Ok(0) };
        let Some(family) = ColumnFamily::from_byte(*family) else { return Ok(NEVER) };
        let Some(value) = self.get_at(family, key, self.last_sequence()).await? else {
            return Ok(0);
        };
        let filter = self.0.env.filter.as_ref();
        Ok(filter.and_then(|filter| filter.garbage_from(family, key, &value)).unwrap_or(NEVER))
    }

    fn covered_bytes(&self) -> u64 {
        let view = self.view();
        let covered = |family| {
            let (tombstones, levels) =
                (view.active.tombstones(family)?, view.version.family(family));
            Some(
                tombstones.deleted_bytes(&|from, to| table_bytes_within(levels.tables(), from, to)),
            )
        };
        ColumnFamily::ALL.into_iter().filter_map(covered).sum()
    }
}
