//! Compactions that only free space: of deleted keys, of replaced values, of the parts of shared
//! files that lie outside a tree's bounds, and of many tiny files.
//!
//! Each is chosen only if it frees one byte for every [`COST_OF_FREEING_MAX`] that it reads. A
//! quiet core spends more on value records and on replaced values.

use super::CompactionStep;
use super::pick::{COST_OF_FREEING_MAX, CompactionPlan, plan_anew, plan_level0, plan_table};
use crate::Error;
use crate::tree::{
    Activity, LAST_LEVEL, Levels, Occasion, TableHandle, Tree, TreeOptions, Version, Waste,
};
use pinion_runtime::fs::ALIGNMENT;
use pinion_types::ColumnFamily;
use std::collections::BTreeSet;
use std::ops::Range;

/// Each table of a small family beyond so many counts as waste, of one part in so many of a full
/// table. It takes a descriptor and memory. Merged regions have many.
const FEW_TABLES: u64 = 8;
const FILE_COST_SHARE: u64 = 1024;
/// A range that must shrink is compacted if one part in so many of it is waste. A sample finds no
/// smaller share.
const WITHIN_SHARE: u64 = 64;

/// The flush and the compactions that free enough space in a tree to pay.
#[derive(Default)]
pub(crate) struct Reclaim {
    /// The memtables have to be flushed first.
    pub(crate) needs_flush: bool,
    /// The families whose tables all go to the last level.
    families: Vec<ColumnFamily>,
    /// The tables that are rewritten even if nothing is merged into them.
    files: BTreeSet<u64>,
    /// About how many bytes are written.
    pub(crate) output_bytes: u64,
    /// Entries are dropped. A trim alone frees nothing while another tree has the file.
    pub(crate) drops_keys: bool,
    /// Work was left for a time when the core is at least so quiet.
    pub(crate) waits_for: Option<Activity>,
    /// The tree's sequence when it was examined.
    sequence: u64,
}

fn pays(freed: u64, read: u64) -> bool {
    freed >= ALIGNMENT as u64 && freed * COST_OF_FREEING_MAX >= read
}

/// Whether the tables make one table at most, and so are merged in one pass.
fn is_small(levels: &Levels, options: &TreeOptions) -> bool {
    levels.tables().map(|table| table.bytes).sum::<u64>() <= options.table_bytes
}

impl Reclaim {
    /// Decides by the values that are replaced, and by the keys that are gone at `watermark`.
    pub(crate) fn of(tree: &Tree, waste: &Waste, watermark: u64, occasion: Occasion) -> Self {
        let (version, options) = (tree.version(), &tree.0.env.options);
        let gone = waste.memtables.gone_bytes(watermark);
        let flushed = waste.memtables.bytes - gone;
        // Memtables take no space on the disk, so most of them must be gone.
        let is_spent = gone >= (ALIGNMENT as u64).max(flushed * COST_OF_FREEING_MAX);
        let needs_flush = occasion.has_ebbed && (is_spent || pays(waste.covered_bytes, flushed));
        let mut reclaim = Self { needs_flush, sequence: waste.sequence, ..Self::default() };
        for (family, sample) in &waste.families {
            let (levels, gone) = (version.family(*family), sample.gone_bytes(watermark));
            let idle_tables = || levels.tables().filter(|_| occasion.has_ebbed);
            let trimmed: u64 = idle_tables().map(|it| reclaim.trim(it, occasion.is_calm())).sum();
            let surplus = (idle_tables().count() as u64).saturating_sub(FEW_TABLES);
            let surplus = surplus * (options.table_bytes / FILE_COST_SHARE);
            // On a calm core, deleted value records count twice.
            let pays_if_calm = pays(gone + sample.deleted_value_bytes(), sample.bytes + flushed);
            let pays_now =
                pays(gone, sample.bytes + flushed) || (pays_if_calm && occasion.is_calm());
            let replaced = waste.replaced(sample, levels, watermark);
            let paying = replaced.filter(|it| it.pays(occasion.is_resting()));
            if pays_now || paying.is_some() {
                reclaim.needs_flush |= pays_now || paying.is_some_and(|it| it.needs_flush);
                reclaim.drops_keys = true;
                reclaim.files.extend(sample.wasteful_files(watermark));
                reclaim.families.push(*family);
                reclaim.output_bytes +=
                    paying.map_or(sample.live_bytes(watermark), |it| it.left_bytes);
                continue;
            }
            if pays_if_calm {
                reclaim.postpone(Activity::Calm);
            } else if !occasion.is_resting() && replaced.is_some_and(|it| it.may_pay(true)) {
                reclaim.postpone(Activity::Resting);
            }
            if is_small(levels, options) && pays(trimmed + surplus, sample.bytes) {
                reclaim.files.extend(levels.tables().map(|table| table.file()));
                reclaim.families.push(*family);
                reclaim.output_bytes += sample.bytes - gone;
            } else {
                reclaim.output_bytes += trimmed;
            }
        }
        reclaim
    }

    /// Whether enough of a range that must shrink is waste at `watermark`.
    pub(crate) fn pays_within(waste: &Waste, watermark: u64) -> bool {
        let (mut all, mut live) = (waste.memtables.bytes, waste.memtables.live_bytes(watermark));
        for (_, sample) in &waste.families {
            all += sample.bytes;
            live += sample.live_bytes(watermark);
        }
        all - live > all / WITHIN_SHARE
    }

    /// Rewrites all tables of such a range in the families that have waste, whatever that costs.
    pub(crate) fn within(
        tree: &Tree,
        waste: &Waste,
        range: &Range<Vec<u8>>,
        watermark: u64,
    ) -> Self {
        let version = tree.version();
        let mut reclaim = Self { drops_keys: true, sequence: waste.sequence, ..Self::default() };
        for (family, sample) in &waste.families {
            if sample.live_bytes(watermark) == sample.bytes {
                continue;
            }
            reclaim.families.push(*family);
            let mut bytes = 0;
            for part in version.parts_within(*family, range) {
                reclaim.files.insert(part.handle.file());
                bytes += part.handle.bytes;
            }
            reclaim.output_bytes +=
                bytes.saturating_sub(sample.bytes - sample.live_bytes(watermark));
        }
        reclaim
    }

    fn postpone(&mut self, until: Activity) {
        self.waits_for = Some(self.waits_for.map_or(until, |other| other.min(until)));
    }

    /// Chooses a table whose file is much larger than its bounds. Returns the bytes to copy.
    fn trim(&mut self, table: &TableHandle, is_calm: bool) -> u64 {
        let file_len = table.reference.meta.file_len;
        if !pays(file_len.saturating_sub(table.bytes), file_len) {
            return 0;
        }
        if !is_calm && table.bytes * COST_OF_FREEING_MAX > file_len {
            self.postpone(Activity::Calm);
            return 0;
        }
        self.files.insert(table.file());
        table.bytes
    }

    /// Whether tables are to be rewritten.
    pub(crate) fn has_compactions(&self) -> bool {
        !self.files.is_empty()
    }

    /// Whether a reader's snapshot would keep what the compactions are to drop.
    pub(crate) fn is_held_up(&self, tree: &Tree) -> bool {
        let is_older = tree.snapshot_sequences().first().is_some_and(|it| *it < self.sequence);
        self.has_compactions() && (is_older || tree.has_garbage_readers())
    }

    /// The next compaction. Levels are emptied from the top, so the last is rewritten once.
    fn plan(&self, version: &Version, options: &TreeOptions) -> Option<CompactionPlan> {
        ColumnFamily::ALL.into_iter().find_map(|family| {
            let levels = version.family(family);
            let chosen = levels.tables().find(|table| self.files.contains(&table.file()));
            if !self.families.contains(&family) {
                return chosen.map(|table| plan_anew(family, table));
            }
            let table = levels.tables().find(|table| table.level() < LAST_LEVEL).or(chosen)?;
            Some(match table.level() {
                _ if is_small(levels, options) => plan_whole(family, levels),
                0 => plan_level0(family, levels, LAST_LEVEL),
                LAST_LEVEL => plan_anew(family, table),
                _ => plan_table(family, levels, table, options),
            })
        })
    }

    /// As [`Tree::compact_step`], for these compactions. One that is under way ends first.
    pub(crate) async fn step(&self, tree: &Tree, budget: u64) -> Result<CompactionStep, Error> {
        tree.step_by(budget, |version| self.plan(version, &tree.0.env.options)).await
    }
}

fn plan_whole(family: ColumnFamily, levels: &Levels) -> CompactionPlan {
    let (upper, lower) = levels.tables().cloned().partition(|table| table.level() < LAST_LEVEL);
    CompactionPlan { family, upper, lower, output_level: LAST_LEVEL, is_move: false }
}
