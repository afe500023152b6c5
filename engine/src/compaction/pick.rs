//! What to compact next.

use super::levels::LevelSizes;
use super::survivors::GarbageFilter;
use super::tiers;
use crate::tombstones::table_bytes_within;
use crate::tree::{LAST_LEVEL, Levels, TableHandle, TreeOptions, Version};
use pinion_types::ColumnFamily;
use pinion_types::cold_sort::ColdSort as _;
use std::cmp::Ordering;
use std::rc::Rc;

/// Inputs of one compaction are widened up to so many times a table's size.
const WIDEN_TABLES_MAX: u64 = 16;
/// A tombstone-laden table is compacted when that frees at least one byte for so many that it
/// costs.
pub(super) const COST_OF_FREEING_MAX: u64 = 4;

/// A compaction that is to be done.
pub(super) struct CompactionPlan {
    pub(super) family: ColumnFamily,
    /// The tables of the upper levels, from the top. Of level 0 the newest come first.
    pub(super) upper: Vec<Rc<TableHandle>>,
    /// The tables of the output's level that they overlap.
    pub(super) lower: Vec<Rc<TableHandle>>,
    pub(super) output_level: usize,
    /// Whether the tables only change levels.
    pub(super) is_move: bool,
}

/// What decides, besides the tables, whether a compaction is due.
pub(super) struct Conditions<'a> {
    pub(super) options: &'a TreeOptions,
    /// Sequences of the snapshots, ascending.
    pub(super) snapshots: Vec<u64>,
    /// Knows what is garbage.
    pub(super) filter: Option<GarbageFilter>,
    /// The free bytes of the disk, while it is full.
    pub(super) last_space: Option<u64>,
    /// The last compaction failed because its output did not fit.
    pub(super) found_no_space: bool,
    /// The core's upper levels take too much space. That chooses among compactions, and is not
    /// part of the debt.
    pub(super) is_crowded: bool,
}

impl Conditions<'_> {
    /// Whether about half of the table's garbage can go.
    fn has_due_garbage(&self, table: &TableHandle) -> bool {
        let Some(from) = table.table.garbage_from() else { return false };
        self.filter
            .as_ref()
            .is_some_and(|it| !it.spares_snapshots && from <= it.watermark(&table.first))
    }
}

/// The most urgent compaction, if one is due.
pub(super) fn pick(version: &Version, conditions: &Conditions<'_>) -> Option<CompactionPlan> {
    let of_family = |family| most_urgent(family, version.family(family), conditions);
    let plans = ColumnFamily::ALL.into_iter().filter_map(of_family);
    plans.max_by(|(a, _), (b, _)| a.partial_cmp(b).unwrap_or(Ordering::Equal)).map(|(_, plan)| plan)
}

/// A compaction that frees space although none is due: level 0 and whatever is above the last
/// level, when that is a quarter of it.
pub(super) fn pick_tidying(version: &Version, options: &TreeOptions) -> Option<CompactionPlan> {
    ColumnFamily::ALL.into_iter().find_map(|family| {
        let levels = version.family(family);
        let shape = LevelSizes::of(levels, options);
        let is_due = !levels.level(0).is_empty() && levels.bytes(0) > levels.bytes(LAST_LEVEL) / 8;
        is_due.then(|| plan_down(family, levels, shape.base))
    })
}

/// Bytes that compaction has to write until nothing is due.
pub(super) fn debt(version: &Version, conditions: &Conditions<'_>) -> u64 {
    let options = conditions.options;
    let of_family = |family| {
        let levels = version.family(family);
        LevelSizes::of(levels, options).debt(levels, options)
    };
    let debt: u64 = ColumnFamily::ALL.into_iter().map(of_family).sum();
    match pick(version, conditions) {
        Some(plan) => debt.max(plan.input_bytes()).max(1),
        None => 0,
    }
}

impl CompactionPlan {
    pub(super) fn inputs(&self) -> impl Iterator<Item = &Rc<TableHandle>> {
        self.upper.iter().chain(&self.lower)
    }

    fn input_bytes(&self) -> u64 {
        self.inputs().map(|table| table.bytes).sum()
    }

    pub(super) fn lower_bytes(&self) -> u64 {
        self.lower.iter().map(|table| table.bytes).sum()
    }

    /// Bytes that it writes if each tombstone deletes a value of the mean size.
    fn output_bytes(&self) -> u64 {
        let metas = || self.inputs().map(|table| &table.reference.meta);
        let tombstones: u64 = metas().map(|meta| meta.tombstones).sum();
        let values = metas().map(|meta| meta.entries).sum::<u64>().saturating_sub(tombstones);
        self.input_bytes() / values.max(1) * values.saturating_sub(tombstones)
    }
}

fn most_urgent(
    family: ColumnFamily,
    levels: &Levels,
    conditions: &Conditions<'_>,
) -> Option<(f64, CompactionPlan)> {
    levels.tables().next()?;
    let options = conditions.options;
    let shape = LevelSizes::of(levels, options);
    let newest = tiers::plan(family, levels, shape.base, conditions);
    let newest = newest.map(|plan| (LevelSizes::level0_score(levels, options), plan));
    let scores = (shape.base..LAST_LEVEL).map(|level| (shape.score(levels, level), level));
    let highest = scores.max_by(|a, b| a.partial_cmp(b).unwrap_or(Ordering::Equal));
    if let Some((score, level)) = highest
        && score >= newest.as_ref().map_or(1.0, |(score, _)| *score)
    {
        return Some((score, plan_level(family, levels, level, options)?));
    }
    if newest.is_some() {
        return newest;
    }
    // Tombstones free space where the data is, so they go down as far as they can.
    let plan = plan_deletion(family, levels, conditions);
    plan.or_else(|| plan_for_space(family, levels, conditions)).map(|plan| (1.0, plan))
}

pub(super) fn plan_level0(family: ColumnFamily, levels: &Levels, base: usize) -> CompactionPlan {
    // Newer entries must stay above older ones, so no level with tables is skipped.
    let output_level = (1..base).find(|level| !levels.level(*level).is_empty()).unwrap_or(base);
    plan_down(family, levels, output_level)
}

/// Merges level 0 and all other levels above `output_level` into it.
pub(super) fn plan_down(
    family: ColumnFamily,
    levels: &Levels,
    output_level: usize,
) -> CompactionPlan {
    let upper: Vec<_> =
        levels.tables().take_while(|table| table.level() < output_level).cloned().collect();
    let first = upper.iter().map(|table| &table.first).min().expect("level 0 has tables");
    let end = upper.iter().map(|table| &table.end).max().expect("level 0 has tables");
    let lower: Vec<_> = overlapping(levels, output_level, first, end);
    let mut by_key: Vec<_> = upper.iter().collect();
    by_key.cold_sort_by(|a, b| a.first.cmp(&b.first));
    let is_move = upper.iter().all(|table| may_move(table, levels, output_level))
        && by_key.windows(2).all(|pair| pair[0].end <= pair[1].first);
    CompactionPlan {
        family,
        lower: if is_move { Vec::new() } else { lower },
        upper,
        output_level,
        is_move,
    }
}

/// The table of a level whose way down costs least for its size.
fn plan_level(
    family: ColumnFamily,
    levels: &Levels,
    level: usize,
    options: &TreeOptions,
) -> Option<CompactionPlan> {
    let cheapest = levels.level(level).iter().min_by(|a, b| {
        let cost =
            |table: &TableHandle| overlapping_bytes(levels, level + 1, &table.first, &table.end);
        // Compares overlap / bytes without a division.
        let (left, right) =
            (u128::from(cost(a)) * u128::from(b.bytes), u128::from(cost(b)) * u128::from(a.bytes));
        left.cmp(&right)
    })?;
    Some(plan_table(family, levels, cheapest, options))
}

pub(super) fn plan_table(
    family: ColumnFamily,
    levels: &Levels,
    table: &Rc<TableHandle>,
    options: &TreeOptions,
) -> CompactionPlan {
    let level = table.level();
    let output_level = level + 1;
    if may_move(table, levels, output_level) {
        return CompactionPlan {
            family,
            upper: vec![table.clone()],
            lower: Vec::new(),
            output_level,
            is_move: true,
        };
    }
    let lower = overlapping(levels, output_level, &table.first, &table.end);
    let upper = widened(levels, table, &lower, options);
    CompactionPlan { family, upper, lower, output_level, is_move: false }
}

/// The neighbours of `table` that lie within the range of `lower` come along at no cost but their
/// own.
fn widened(
    levels: &Levels,
    table: &Rc<TableHandle>,
    lower: &[Rc<TableHandle>],
    options: &TreeOptions,
) -> Vec<Rc<TableHandle>> {
    let (Some(first), Some(last)) = (lower.first(), lower.last()) else {
        return vec![table.clone()];
    };
    let mut bytes: u64 = lower.iter().map(|table| table.bytes).sum();
    let within = levels.level(table.level()).iter().filter(|other| {
        if Rc::ptr_eq(other, table) {
            return true;
        }
        let overlapped = overlapping_part(levels, table.level() + 1, &other.first, &other.end);
        let is_within = overlapped.first().is_none_or(|table| table.first >= first.first)
            && overlapped.last().is_none_or(|table| table.first <= last.first)
            && !overlapped.is_empty();
        let fits = is_within && bytes < options.table_bytes * WIDEN_TABLES_MAX;
        bytes += if fits { other.bytes } else { 0 };
        fits
    });
    within.cloned().collect()
}

/// A table with so many tombstones, or so much garbage, that to compact it pays by itself.
fn plan_deletion(
    family: ColumnFamily,
    levels: &Levels,
    conditions: &Conditions<'_>,
) -> Option<CompactionPlan> {
    let options = conditions.options;
    let frees_much = |table: &&Rc<TableHandle>| {
        let meta = &table.reference.meta;
        let seen =
            conditions.snapshots.first().is_some_and(|oldest| *oldest <= meta.largest_sequence);
        let many = meta.tombstones * 100 > meta.entries * u64::from(options.tombstones_percent_max);
        !seen && (many || covers_much(table, levels))
    };
    let newest = levels.level(0);
    if newest.iter().any(|table| !table.tombstones.is_empty() && frees_much(&table)) {
        return Some(plan_level0(family, levels, LAST_LEVEL));
    }
    if let Some(table) = newest.iter().find(|table| conditions.has_due_garbage(table)) {
        let down = plan_level0(family, levels, LAST_LEVEL);
        let pays = down.lower_bytes() <= levels.bytes(0) * COST_OF_FREEING_MAX;
        return Some(if pays { down } else { plan_anew(family, table) });
    }
    let below = |wanted: &dyn Fn(&&Rc<TableHandle>) -> bool| {
        (1..=LAST_LEVEL).find_map(|level| levels.level(level).iter().find(wanted))
    };
    if let Some(table) = below(&|table| conditions.has_due_garbage(table)) {
        return Some(plan_anew(family, table));
    }
    let table = below(&frees_much)?;
    match table.level() < LAST_LEVEL {
        true => Some(plan_table(family, levels, table, options)),
        false => Some(plan_anew(family, table)),
    }
}

/// On a full disk: a compaction that brings tombstones nearer to what they delete, however few they
/// are. Its output must fit on the disk.
fn plan_for_space(
    family: ColumnFamily,
    levels: &Levels,
    conditions: &Conditions<'_>,
) -> Option<CompactionPlan> {
    let space = conditions.last_space.filter(|_| conditions.snapshots.is_empty())?;
    let has_tombstones = |table: &&Rc<TableHandle>| table.reference.meta.tombstones > 0;
    let newest = levels
        .level(0)
        .iter()
        .find(has_tombstones)
        .map(|_| plan_level0(family, levels, LAST_LEVEL));
    let below = (1..LAST_LEVEL).flat_map(|level| levels.level(level).iter()).filter(has_tombstones);
    let below = below.map(|table| plan_table(family, levels, table, conditions.options));
    // Tombstones may delete less than it seems. After a failure, nothing counts as deleted.
    let bytes = if conditions.found_no_space {
        CompactionPlan::input_bytes
    } else {
        CompactionPlan::output_bytes
    };
    newest.into_iter().chain(below).find(|plan| plan.is_move || bytes(plan) <= space)
}

/// Writes a table anew in its level.
pub(super) fn plan_anew(family: ColumnFamily, table: &Rc<TableHandle>) -> CompactionPlan {
    CompactionPlan {
        family,
        upper: vec![table.clone()],
        lower: Vec::new(),
        output_level: table.level(),
        is_move: false,
    }
}

/// Whether the table's range tombstones free enough below it for what it costs to compact it; in
/// the last level they always do.
fn covers_much(table: &TableHandle, levels: &Levels) -> bool {
    if table.tombstones.is_empty() {
        return false;
    }
    let mut below = (table.level() + 1..=LAST_LEVEL)
        .filter(|level| !levels.level(*level).is_empty())
        .peekable();
    // The end of each snapshot brings the question up again.
    let bytes = below.clone().map(|level| levels.bytes(level)).sum();
    let pays = match table.tombstones.pays.get() {
        Some((pays, bytes_then)) if bytes_then == bytes => pays,
        _ => below.peek().is_none() || below.any(|level| covers_much_of(table, levels, level)),
    };
    table.tombstones.pays.set(Some((pays, bytes)));
    pays
}

fn covers_much_of(table: &TableHandle, levels: &Levels, level: usize) -> bool {
    let cost = table.bytes + overlapping_bytes(levels, level, &table.first, &table.end);
    let freed = table.tombstones.deleted_bytes(&|start, end| {
        let (start, end) = (start.max(&table.first), end.min(&table.end));
        table_bytes_within(overlapping_part(levels, level, start, end), start, end)
    });
    freed * COST_OF_FREEING_MAX >= cost
}

/// Whether the table may change to the output's level as it is: nothing there overlaps it, and it
/// has no tombstones that to write it anew in the last level would drop.
fn may_move(table: &TableHandle, levels: &Levels, output_level: usize) -> bool {
    let has_tombstones = table.reference.meta.tombstones > 0 || !table.tombstones.is_empty();
    !(has_tombstones && output_level == LAST_LEVEL)
        && overlapping(levels, output_level, &table.first, &table.end).is_empty()
}

fn overlapping(levels: &Levels, level: usize, first: &[u8], end: &[u8]) -> Vec<Rc<TableHandle>> {
    overlapping_part(levels, level, first, end).to_vec()
}

fn overlapping_bytes(levels: &Levels, level: usize, first: &[u8], end: &[u8]) -> u64 {
    overlapping_part(levels, level, first, end).iter().map(|table| table.bytes).sum()
}

fn overlapping_part<'a>(
    levels: &'a Levels,
    level: usize,
    first: &[u8],
    end: &[u8],
) -> &'a [Rc<TableHandle>] {
    let tables = levels.level(level);
    let from = tables.partition_point(|table| table.end.as_slice() <= first);
    let to = tables.partition_point(|table| table.first.as_slice() < end);
    tables.get(from..to).unwrap_or_default()
}
