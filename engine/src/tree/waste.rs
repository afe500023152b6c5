//! How many of a tree's bytes are deleted keys or replaced values, estimated from a sample.
//!
//! Counts do not tell: a tombstone or a small value may hide a megabyte or nothing, and the
//! deletion of a versioned key is a put. So entries are drawn in proportion to their bytes, and
//! their keys are looked up.
//!
//! Cost: 16 or 64 lookups for the memtables, and as many for each family's tables. A family takes
//! 256 if its replaced values are about enough for a compaction.

mod drawing;
mod replaced;
mod sample;
mod within;

use self::drawing::Drawing;
use self::replaced::{FREED_BYTES_MIN, Replaced};
use self::sample::{ENTRIES_MAX, FIRST_ENTRIES, NEVER, USUAL_ENTRIES, WasteSample};
use super::{Levels, TableHandle, Tree, Version};
use crate::Error;
use crate::tombstones::table_bytes_within;
use pinion_runtime::fs::ALIGNMENT;
use pinion_types::ColumnFamily;
use std::cell::Cell;

/// A tree is examined soon when its owner has deleted one part in so many of its bytes.
const DELETED_SHARE: u64 = 16;

/// How much is written on a core, from most to least. A quieter core spends more on freeing space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Activity {
    /// Writes cause flushes.
    Busy,
    /// They have caused none for a while.
    Calm,
    /// There are hardly any.
    Resting,
}

/// The circumstances of an examination.
#[derive(Clone, Copy)]
pub(crate) struct Occasion {
    pub(crate) activity: Activity,
    /// Whether the tree itself has few writes. Otherwise only its replaced values count.
    pub(crate) has_ebbed: bool,
}

impl Occasion {
    pub(crate) fn is_calm(self) -> bool {
        self.activity >= Activity::Calm
    }

    pub(crate) fn is_resting(self) -> bool {
        self.activity == Activity::Resting
    }
}

/// Whether a tree's waste may differ from its last estimate.
#[derive(Default)]
pub(crate) struct Estimated {
    pub(crate) is_current: Cell<bool>,
    /// The watermark at which enough more keys are gone to act on.
    pub(crate) until_watermark: Cell<Option<u64>>,
    /// The waste may have grown much, whatever was written.
    pub(crate) is_far_off: Cell<bool>,
    /// Bytes of the values that the owner has deleted since that was last set for them.
    deleted_bytes: Cell<u64>,
    /// Whether it has deleted any since the tree was opened.
    has_deleted: Cell<bool>,
}

/// The samples of a tree. They have no entries if there is nothing to find.
#[derive(Default)]
pub(crate) struct Waste {
    pub(crate) memtables: WasteSample,
    pub(crate) families: Vec<(ColumnFamily, WasteSample)>,
    /// Bytes of tables below the range tombstones of the memtables.
    pub(crate) covered_bytes: u64,
    /// The tree's sequence when the samples were begun.
    pub(crate) sequence: u64,
    /// The space of the tables' files, and the bytes of their keys and values before compression.
    file_bytes: u64,
    plain_bytes: u64,
}

impl Waste {
    /// Draws the samples. `None` if `should_stop` says so before they are complete.
    pub(crate) async fn of(
        tree: &Tree,
        occasion: Occasion,
        should_stop: &dyn Fn() -> bool,
    ) -> Result<Option<Self>, Error> {
        let finds_gone = occasion.has_ebbed && tree.may_have_deletions();
        let mut drawing = Drawing::new(tree, finds_gone, should_stop);
        let view = drawing.view();
        let mut waste = Self::without_samples(tree, &view.version);
        waste.memtables.bytes = view.memtables().map(|memtable| memtable.entry_bytes()).sum();
        if finds_gone || tree.may_have_replaced_values() {
            let sample = &mut waste.memtables;
            drawing.fill(sample, None, FIRST_ENTRIES).await?;
            if !sample.is_all_waste() && !sample.is_all_lasting() {
                drawing.fill(sample, None, USUAL_ENTRIES).await?;
            }
        }
        for family in ColumnFamily::ALL {
            let levels = view.version.family(family);
            let bytes = levels.tables().map(|table| space_of(table)).sum();
            let mut sample = WasteSample { bytes, ..WasteSample::default() };
            if finds_gone || bytes > FREED_BYTES_MIN {
                drawing.fill(&mut sample, Some(family), FIRST_ENTRIES).await?;
                if !is_plain(&sample, tree, levels, occasion) {
                    drawing.fill(&mut sample, Some(family), USUAL_ENTRIES).await?;
                }
                let replaced = waste.replaced(&sample, levels, tree.watermark());
                if replaced.is_some_and(|it| it.is_in_doubt(occasion.is_resting())) {
                    drawing.fill(&mut sample, Some(family), ENTRIES_MAX).await?;
                }
            }
            waste.families.push((family, sample));
        }
        Ok((!drawing.has_stopped()).then_some(waste))
    }

    fn without_samples(tree: &Tree, version: &Version) -> Self {
        let metas = || version.tables().map(|table| &table.reference.meta);
        Self {
            covered_bytes: tree.covered_bytes(),
            sequence: tree.last_sequence(),
            file_bytes: metas().map(|meta| meta.file_len.next_multiple_of(ALIGNMENT as u64)).sum(),
            plain_bytes: metas().map(|meta| meta.raw_key_bytes + meta.raw_value_bytes).sum(),
            ..Self::default()
        }
    }

    /// What a compaction at a watermark would leave of a family, if it has replaced values.
    pub(crate) fn replaced(
        &self,
        sample: &WasteSample,
        levels: &Levels,
        watermark: u64,
    ) -> Option<Replaced> {
        // The memtables probably compress as the tables do.
        let live = u128::from(self.memtables.live_bytes(watermark));
        let flush_bytes = live * u128::from(self.file_bytes) / u128::from(self.plain_bytes.max(1));
        Replaced::of(sample, levels, u64::try_from(flush_bytes).ok()?, watermark)
    }

    /// The watermarks after `watermark` at which more keys are gone, ascending.
    pub(crate) fn watermarks_after(&self, watermark: u64) -> Vec<u64> {
        let samples = self.families.iter().map(|(_, sample)| sample).chain([&self.memtables]);
        let watermarks = samples.flat_map(|sample| &sample.fates).map(|fate| fate.gone_from);
        let mut watermarks: Vec<_> =
            watermarks.filter(|from| watermark < *from && *from < NEVER).collect();
        watermarks.sort_unstable();
        watermarks
    }
}

/// Whether the first entries of a family's sample are enough.
fn is_plain(sample: &WasteSample, tree: &Tree, levels: &Levels, occasion: Occasion) -> bool {
    let has_tombstones = tree.0.estimated.has_deleted.get()
        || levels.tables().any(|table| table.reference.meta.tombstones > 0);
    let has_values = sample.fates.iter().any(|fate| fate.is_value_record);
    // So few entries would often miss the small shares that a quiet core frees.
    let is_thorough = (has_values && has_tombstones)
        || (occasion.has_ebbed && !levels.level(0).is_empty() && levels.tables().nth(1).is_some());
    sample.is_all_waste() || (sample.is_all_lasting() && !is_thorough)
}

/// A table takes whole blocks of the disk.
fn space_of(table: &TableHandle) -> u64 {
    table.bytes.next_multiple_of(ALIGNMENT as u64)
}

impl Tree {
    /// Notes that the tree has changed since its waste was estimated.
    #[inline]
    pub(crate) fn outdate_waste(&self) {
        if self.0.estimated.is_current.replace(false) {
            self.0.files.notifier.notify();
        }
    }

    /// Notes that a tombstone was written over a value of so many bytes.
    pub fn note_deleted(&self, bytes: u64) {
        let estimated = &self.0.estimated;
        estimated.has_deleted.set(true);
        estimated.deleted_bytes.update(|sum| sum + bytes);
        if estimated.deleted_bytes.get() >= self.version().bytes / DELETED_SHARE {
            estimated.deleted_bytes.set(0);
            estimated.is_far_off.set(true);
        }
    }

    /// The sequence of the last range deletion that is not flushed; 0 for none.
    pub(crate) fn last_range_deletion(&self) -> u64 {
        self.view().memtables().map(|memtable| memtable.last_range_deletion()).max().unwrap_or(0)
    }

    /// Whether a sample can find keys that are gone.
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

    /// Whether the tables are large enough for a sample of replaced values. Even a single one may
    /// have them, if it was written while there was a snapshot.
    pub(crate) fn may_have_replaced_values(&self) -> bool {
        self.version().bytes > FREED_BYTES_MIN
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
