//! Compaction: merging tables down the levels, so that reads ask few of them and what is deleted or
//! overwritten goes.
//!
//! One compaction of a tree at a time, beside flushes. It is a pass over its inputs that stops
//! after any entry: the caller gives it a budget of bytes a step and so decides the pace. Inputs
//! are pinned, outputs are unknown to the tree until the whole pass is done and one edit of the
//! manifest exchanges them, so that a pass can be given up at any time.
//!
//! - [`levels`]: how large levels should be; [`tiers`]: when level 0 goes down;
//! - [`pick`]: what to compact next; [`reclaim`]: what to compact only for its space;
//! - [`merge`]: the pass, for flushes too;
//! - [`survivors`]: what is dropped on the way;
//! - [`output`]: the tables that come out; [`density`]: which of them get zstd;
//! - [`handover`]: how they take the inputs' place in the cache.

mod density;
mod handover;
mod levels;
mod merge;
mod output;
mod pick;
mod reclaim;
mod survivors;
mod tiers;

pub(crate) use self::reclaim::Reclaim;
pub(crate) use self::tiers::CROWDED_SHARE;

use self::merge::Merge;
use self::output::LevelWriter;
use self::pick::{CompactionPlan, Conditions};
use self::survivors::{GarbageFilter, Older, Survivors};
use crate::Error;
use crate::manifest::TableRef;
use crate::memtable::{FlushCursor, Memtable};
use crate::table::{ReadOptions, ZstdUse};
use crate::tombstones::{Layer, TombstoneSet, TombstoneSpan};
use crate::tree::{
    LAST_LEVEL, Levels, Merging, Replacements, Source, TableHandle, Tables, TablesSource,
    TaskMutex, Tree, Version,
};
use pinion_runtime::compiled_once;
use pinion_types::ColumnFamily;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// What a step of compaction did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CompactionStep {
    /// There is nothing to compact.
    Idle,
    /// A part of a compaction was done: so many bytes of keys and values were read.
    Progress(u64),
    /// A compaction was ended: its last part read so many bytes.
    Done(u64),
}

/// A tree's compaction that is under way, if one is.
#[derive(Default)]
pub(crate) struct Compactor {
    /// The free bytes of the disk, while it is full.
    last_space: Cell<Option<u64>>,
    /// The last compaction failed because its output did not fit.
    pub(crate) found_no_space: Cell<bool>,
    mutex: Rc<TaskMutex>,
    job: RefCell<Option<Box<CompactionJob>>>,
    /// Tables that wait to replace damaged ones. Like a job's output, they end with it.
    pub(crate) replacements: RefCell<Option<Rc<Replacements>>>,
}

impl Compactor {
    /// Gives up the compaction that is under way; the tree is as if it had not begun.
    pub(crate) async fn abandon(&self) {
        let _guard = self.mutex.lock().await;
        self.job.take();
        self.replacements.take();
    }
}

/// A compaction that is under way.
struct CompactionJob {
    plan: CompactionPlan,
    merge: Merge,
}

impl Tree {
    /// Bytes that compaction has to read and write until every level has its size; 0 when nothing
    /// is due, or a table is damaged.
    pub fn compaction_debt(&self) -> u64 {
        if self.0.is_damaged.get() {
            return 0;
        }
        let version = self.version();
        let debt = version.debt.get().unwrap_or_else(|| pick::debt(&version, &self.conditions()));
        version.debt.set(Some(debt));
        debt
    }

    /// Drops the cached debt after one of its conditions has changed.
    pub(crate) fn forget_debt(&self) {
        self.version().debt.set(None);
        self.0.files.notifier.notify();
    }

    /// Does one compaction, the most urgent; `false` when none is due.
    ///
    /// # Errors
    /// When a table cannot be read or written. The tree is then as it was, and the compaction can
    /// be tried again.
    pub async fn compact_once(&self) -> Result<bool, Error> {
        loop {
            match self.compact_step(u64::MAX).await? {
                CompactionStep::Idle => return Ok(false),
                CompactionStep::Done(_) => return Ok(true),
                CompactionStep::Progress(_) => {}
            }
        }
    }

    /// Goes on with the compaction that is under way, or begins the most urgent one, until about
    /// `budget` bytes of keys and values were read.
    ///
    /// # Errors
    /// As [`compact_once`](Self::compact_once).
    pub(crate) async fn compact_step(&self, budget: u64) -> Result<CompactionStep, Error> {
        self.compact_step_of_core(budget, false).await
    }

    /// The same on a core whose upper levels may take too much space.
    pub(crate) async fn compact_step_of_core(
        &self,
        budget: u64,
        is_crowded: bool,
    ) -> Result<CompactionStep, Error> {
        let conditions = || Conditions { is_crowded, ..self.conditions() };
        self.step_by(budget, |version| pick::pick(version, &conditions())).await
    }

    /// The same with another choice of the next compaction.
    async fn step_by(
        &self,
        budget: u64,
        pick: impl FnOnce(&Version) -> Option<CompactionPlan>,
    ) -> Result<CompactionStep, Error> {
        let guard = self.0.compactor.mutex.lock().await;
        self.check_not_retired()?;
        let job = self.0.compactor.job.take();
        let version = self.version();
        let step = match job {
            Some(job) => self.go_on(job, budget).await,
            None => match pick(&version) {
                Some(plan) => self.begin(plan, &version, budget).await,
                None => Ok(CompactionStep::Idle),
            },
        };
        let found_no_space = &self.0.compactor.found_no_space;
        match &step {
            Ok(CompactionStep::Done(_)) => found_no_space.set(false),
            Err(error) if error.is_disk_full() => found_no_space.set(true),
            _ => {}
        }
        // The cached debt may be older than a snapshot or this failure. With a stale debt, the
        // engine would pick this tree again and again without yielding.
        if matches!(step, Ok(CompactionStep::Idle) | Err(_)) {
            self.forget_debt();
        }
        drop(version);
        drop(guard);
        self.purge_after_step().await;
        step
    }

    /// Compacts until nothing is due and little space is taken by what is deleted or overwritten.
    ///
    /// # Errors
    /// As [`compact_once`](Self::compact_once).
    pub async fn settle(&self) -> Result<(), Error> {
        while self.compact_once().await? {}
        let guard = self.0.compactor.mutex.lock().await;
        let version = self.version();
        if let Some(plan) = pick::pick_tidying(&version, &self.0.env.options) {
            self.begin(plan, &version, u64::MAX).await?;
        }
        drop(version);
        drop(guard);
        while self.compact_once().await? {}
        Ok(())
    }

    /// Notes how many bytes are left on a full disk; `None` if it is not full. On a full disk, any
    /// deletion makes a compaction due whose output fits.
    pub(crate) fn set_last_space(&self, bytes: Option<u64>) {
        self.0.compactor.last_space.set(bytes);
        self.forget_debt();
    }

    fn conditions(&self) -> Conditions<'_> {
        let snapshots = self.snapshot_sequences();
        let last_space = self.0.compactor.last_space.get();
        let found_no_space = self.0.compactor.found_no_space.get();
        Conditions {
            options: &self.0.env.options,
            snapshots,
            filter: self.filter(),
            last_space,
            found_no_space,
            is_crowded: false,
        }
    }

    #[compiled_once(?Send)]
    async fn begin(
        &self,
        plan: CompactionPlan,
        version: &Version,
        budget: u64,
    ) -> Result<CompactionStep, Error> {
        if plan.is_move {
            self.move_tables(&plan).await?;
            return Ok(CompactionStep::Done(0));
        }
        let merge = self.merge_of(&plan, version).await;
        self.go_on(Box::new(CompactionJob { plan, merge }), budget).await
    }

    #[compiled_once(?Send)]
    async fn go_on(
        &self,
        mut job: Box<CompactionJob>,
        budget: u64,
    ) -> Result<CompactionStep, Error> {
        let before = job.merge.read_bytes();
        let is_done = job.merge.run(budget).await?;
        let read = job.merge.read_bytes() - before;
        if !is_done {
            *self.0.compactor.job.borrow_mut() = Some(job);
            return Ok(CompactionStep::Progress(read));
        }
        let added = job.merge.finish().await?;
        let removed: Vec<u64> = job.plan.inputs().map(|table| table.file()).collect();
        let committed = self.commit(&removed, &added, None).await;
        if job.merge.has_filtered() {
            self.0.row_owners.invalidate_family(job.plan.family);
        }
        self.keep_unless_refused(&mut job.merge, &committed);
        committed?;
        handover::start(&self.0.env.cache, job.plan.inputs(), job.merge.take_refills());
        Ok(CompactionStep::Done(read))
    }

    /// Files stay when the tree has them now, and when it may have them after the next start.
    fn keep_unless_refused(&self, merge: &mut Merge, committed: &Result<(), Error>) {
        if committed.is_ok() || self.is_uncertain() {
            merge.keep();
        }
    }

    /// Lets tables change levels as they are.
    async fn move_tables(&self, plan: &CompactionPlan) -> Result<(), Error> {
        let level = u8::try_from(plan.output_level).expect("levels are few");
        let moved: Vec<_> = plan
            .upper
            .iter()
            .map(|table| {
                let reference = TableRef { level, ..table.reference.clone() };
                table.changed(reference)
            })
            .collect();
        let files: Vec<u64> = plan.upper.iter().map(|table| table.file()).collect();
        self.commit(&files, &moved, None).await
    }

    /// The pass of a compaction.
    async fn merge_of(&self, plan: &CompactionPlan, version: &Version) -> Merge {
        let levels = version.family(plan.family);
        // No pause between the two: later watermarks could remove what a later snapshot still sees.
        let (snapshots, filter) = (self.snapshot_sequences(), self.filter());
        let tombstones = TombstoneSet::collect(&Layer::of_tables(plan.inputs()), &snapshots).await;
        let is_read = |table: &&Rc<TableHandle>| !is_deleted_whole(table, &tombstones, &snapshots);
        let read: Vec<_> = plan.inputs().filter(is_read).cloned().collect();
        let runs = read.chunk_by(|a, b| a.level() == b.level() && a.level() > 0);
        let sources = runs.map(|tables| source(tables.to_vec())).collect();
        let smallest = plan.inputs().map(|table| &table.first).min().cloned().unwrap_or_default();
        let largest = plan.inputs().map(|table| &table.end).max().cloned().unwrap_or_default();
        let mut older = Older::default();
        if plan.output_level == 0 {
            let tables = levels.level(0);
            let is_input = |index: &usize| plan.inputs().any(|it| Rc::ptr_eq(it, &tables[*index]));
            for index in (0..tables.len()).filter(|index| !is_input(index)) {
                older.add(tables.clone(), index..index + 1);
            }
        }
        for level in plan.output_level + 1..=LAST_LEVEL {
            let tables = levels.level(level);
            older.add(tables.clone(), 0..tables.len());
        }
        let below = if plan.output_level < LAST_LEVEL {
            levels.level(plan.output_level + 1).clone()
        } else {
            no_tables()
        };
        let survivors = Survivors::new(plan.family, filter, snapshots, tombstones, older);
        let is_last = plan.output_level == LAST_LEVEL;
        let zstd = density::for_compaction(levels, &read);
        let limit = if plan.output_level == 0 { u64::MAX } else { self.0.env.options.table_bytes };
        let output = LevelWriter::new(
            self.clone(),
            plan.family,
            plan.output_level,
            limit,
            below,
            survivors.tombstones().await,
            is_last,
        )
        .with_zstd(if is_last { ZstdUse::Always } else { zstd })
        .with_warming(self.is_read(plan.family).then(|| handover::predecessors(&read)));
        Merge::new(Merging::new(sources, &smallest, &largest), survivors, output)
    }

    /// The filter, at the present watermarks.
    fn filter(&self) -> Option<GarbageFilter> {
        let filter = self.0.env.filter.clone()?;
        Some(GarbageFilter {
            rules: filter,
            watermarks: self.watermarks(),
            spares_snapshots: self.has_garbage_readers(),
        })
    }

    /// Writes one family of `memtables` to level 0; the tables, and the pass that still owns their
    /// files.
    #[compiled_once(?Send)]
    pub(crate) async fn write_level0(
        &self,
        family: ColumnFamily,
        memtables: &[Rc<Memtable>],
    ) -> Result<(Vec<Rc<TableHandle>>, FlushedFiles), Error> {
        let snapshots = self.snapshot_sequences();
        let layers: Vec<_> =
            memtables.iter().filter_map(|it| Layer::of_memtable(it, family)).collect();
        let tombstones = TombstoneSet::collect(&layers, &snapshots).await;
        let mut range: Option<(Vec<u8>, Vec<u8>)> = None;
        let (mut sources, mut bytes) = (Vec::new(), 0);
        for memtable in memtables {
            if let Some((cursor, last)) = FlushCursor::new(memtable, family).await {
                let first = cursor.entry().key.to_vec();
                bytes += cursor.entry_bytes();
                sources.push(Source::Flush(Box::new(cursor)));
                range = Some(match range {
                    None => (first, last),
                    Some((smallest, largest)) => (smallest.min(first), largest.max(last)),
                });
            }
        }
        let version = self.version();
        let levels = version.family(family);
        let mut older = Older::default();
        for (level, tables) in levels.iter().enumerate() {
            match level {
                0 => {
                    (0..tables.len()).for_each(|index| older.add(tables.clone(), index..index + 1));
                }
                _ => older.add(tables.clone(), 0..tables.len()),
            }
        }
        let zstd = density::for_flush(levels, bytes, &self.0.env.options);
        let predecessors = self.is_read(family).then(|| handover::older(levels));
        drop(version);
        let (smallest, largest) = range.unwrap_or_default();
        // A table that overlaps nothing will move to the last level as it is.
        let is_last = !older.overlaps(&smallest, &largest);
        let survivors = Survivors::new(family, None, snapshots, tombstones, older);
        let output = LevelWriter::new(
            self.clone(),
            family,
            0,
            u64::MAX,
            no_tables(),
            survivors.tombstones().await,
            is_last,
        )
        .with_zstd(if is_last { ZstdUse::Always } else { zstd })
        .with_warming(predecessors);
        let mut merge = Merge::new(Merging::new(sources, &smallest, &largest), survivors, output);
        merge.run(u64::MAX).await?;
        let tables = merge.finish().await?;
        Ok((tables, FlushedFiles(merge)))
    }
}

/// The files of a flush, which are removed unless they are kept.
pub(crate) struct FlushedFiles(Merge);

impl FlushedFiles {
    /// The files are the tree's now.
    pub(crate) fn keep(&mut self) {
        self.0.keep();
    }

    /// Lets the tables take the cached space of what they hide, now that they are among `levels`.
    pub(crate) fn hand_over(&mut self, levels: &Levels) {
        for refill in self.0.take_refills() {
            handover::start_after_flush(levels, refill);
        }
    }
}

fn source(tables: Vec<Rc<TableHandle>>) -> Source {
    let tables: Tables = tables.into();
    let all = 0..tables.len();
    Source::Tables(Box::new(TablesSource::new(tables, all, ReadOptions::Bulk)))
}

fn no_tables() -> Tables {
    Rc::from([])
}

/// Whether one range tombstone deletes all of a table for everyone, so that it need not be read.
fn is_deleted_whole(table: &TableHandle, tombstones: &TombstoneSet, snapshots: &[u64]) -> bool {
    let TombstoneSpan { sequence, end, .. } = tombstones.span(&table.first, u64::MAX);
    let meta = &table.reference.meta;
    sequence > meta.largest_sequence
        && table.end.as_slice() <= end
        && !snapshots.iter().any(|snapshot| (meta.smallest_sequence..sequence).contains(snapshot))
}
