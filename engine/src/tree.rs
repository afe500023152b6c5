//! The LSM tree of a region.
//!
//! Writes go to the active memtable, without waiting and without a log: the core's log holds them
//! already. A full memtable is rotated, and flushed to a table of level 0; compaction merges tables
//! down the levels. All three column families share the memtable, its sequences and one
//! applied position, so that flushing is atomic across them; below that each family has its own
//! tables.
//!
//! Invariants:
//! - every operation has a sequence, one more than the one before; a reader sees what is at or
//!   below its own;
//! - for each key, what a reader asks earlier (active memtable, older memtables, level 0, level 1
//!   …) is newer than what it asks later;
//! - what readers see is one immutable [`View`]; rotating, flushing and compacting put another in
//!   its place;
//! - `flushed` moves only when tables, their names and the manifest's edit are durable.
//!
//! Cost: a lookup that ends in the memtable copies the value, and never waits; one that ends in a
//! cached block copies nothing.
//!
//! Paper: O'Neil et al., "The Log-Structured Merge-Tree", 1996.

mod cold;
mod commit;
mod files;
mod flush;
mod gaps;
mod garbage;
mod invariants;
mod iterator;
mod lookup;
mod many;
mod merge;
mod merging;
mod mutex;
mod notifier;
mod options;
mod reads;
mod repair;
mod row_owners;
mod run;
mod snapshot;
mod source;
mod space;
mod stopped;
mod usage;
mod version;
mod waste;
mod weights;

pub use self::cold::{HeldBlocks, Miss, Probe, SmallRead};
pub use self::garbage::{CompactionFilter, Verdict, Watermarks};
pub use self::iterator::{IterOptions, TreeIterator};
pub use self::many::{Cached, Get, get_many, touch_gets};
pub use self::options::TreeOptions;
pub use self::repair::RepairedView;
pub use self::snapshot::TreeSnapshot;
pub use self::space::TreeSize;
pub use self::usage::{Amount, Samples};
pub use self::weights::Measure;

pub(crate) use self::files::Files;
use self::gaps::{GapFinder, KeyGaps};
pub(crate) use self::merging::Merging;
pub(crate) use self::mutex::TaskMutex;
pub(crate) use self::notifier::{ChangeNotifier, Changed};
use self::reads::Reads;
pub(crate) use self::repair::Replacements;
use self::row_owners::RowOwners;
pub(crate) use self::source::{Direction, Source, TablesSource};
pub(crate) use self::version::{LAST_LEVEL, Levels, TableHandle, Tables, Version};
pub(crate) use self::waste::{Activity, Occasion, Waste};
use pinion_runtime::compiled_once;

use crate::Error;
use crate::batch::BatchView;
use crate::cache::BlockCache;
use crate::compaction::Compactor;
use crate::formats::Formats;
use crate::manifest::{ManifestEdit, TreeState};
use crate::memtable::{MEMTABLE_BYTES_MAX, Memtable};
use futures_util::future::LocalBoxFuture;
use pinion_types::{ColumnFamily, LogIndex, Term};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;

/// How a tree makes a step of its manifest durable.
pub trait EditSink {
    /// Makes the edit durable. Edits come one at a time, in the order of their numbers.
    ///
    /// # Errors
    /// When that failed, or when it is not known whether it did. The tree then takes no more edits.
    fn commit(&self, edit: ManifestEdit) -> LocalBoxFuture<'_, Result<(), Error>>;
}

/// What the trees of a core share.
pub struct TreeEnv {
    /// Settings.
    pub options: TreeOptions,
    /// The core's cache.
    pub cache: Rc<BlockCache>,
    /// Drops expired data in compaction.
    pub filter: Option<Rc<dyn CompactionFilter>>,
    /// Whether flushes and compactions remove the files that nobody reads any more before they
    /// return. Otherwise the owner of the trees does it, with [`Tree::purge_next`].
    pub(crate) removes_files: bool,
    pub(crate) formats: Rc<Formats>,
    /// The memory for the tree keys of a group of lookups.
    pub(crate) tree_keys: Cell<Vec<u8>>,
}

impl TreeEnv {
    /// An environment without a compaction filter.
    pub fn new(options: TreeOptions, cache: Rc<BlockCache>) -> Self {
        let (formats, tree_keys) = Default::default();
        Self { options, cache, filter: None, removes_files: true, formats, tree_keys }
    }

    /// The same with a compaction filter.
    #[must_use]
    pub fn with_filter(self, filter: Rc<dyn CompactionFilter>) -> Self {
        Self { filter: Some(filter), ..self }
    }
}

/// A region's tree. Clones share it.
#[derive(Clone)]
pub struct Tree(pub(crate) Rc<Inner>);

/// The fields that each applied entry needs come first, so that they share cache lines.
#[repr(C)]
pub(crate) struct Inner {
    /// These two repeat parts of the view, to spare a write the cache misses on the way there.
    active: RefCell<Rc<Memtable>>,
    next_garbage: Cell<u64>,
    /// The owner's watermark now.
    watermark: Cell<u64>,
    pub(crate) estimated: waste::Estimated,
    pub(crate) row_owners: RowOwners,
    pub(crate) env: Rc<TreeEnv>,
    gaps: KeyGaps,
    reads: Reads,
    view: RefCell<Rc<View>>,
    sink: Rc<dyn EditSink>,
    pub(crate) files: Rc<Files>,
    /// What the manifest says.
    state: RefCell<TreeState>,
    /// How many snapshots there are at each sequence.
    snapshots: RefCell<BTreeMap<u64, usize>>,
    /// How many of them need what the compaction filter would remove.
    garbage_readers: Cell<usize>,
    committing: Rc<TaskMutex>,
    flushing: Rc<TaskMutex>,
    pub(crate) compactor: Compactor,
    /// The owner's watermark when what is flushed was applied.
    pub(crate) flushed_watermark: Cell<u64>,
    /// Whether damage was found in a table.
    pub(crate) is_damaged: Cell<bool>,
    /// Whether it is unknown what the manifest says.
    uncertain: Cell<bool>,
    /// The region has another tree now, or none.
    retired: Cell<bool>,
    /// The tree key of the lookup at hand.
    key: RefCell<Vec<u8>>,
}

/// What readers see.
pub(crate) struct View {
    active: Rc<Memtable>,
    /// Rotated and not flushed yet, the newest first.
    rotated: Vec<Rc<Memtable>>,
    pub(crate) version: Rc<Version>,
}

impl View {
    /// All memtables, the newest first.
    fn memtables(&self) -> impl Iterator<Item = &Rc<Memtable>> {
        std::iter::once(&self.active).chain(&self.rotated)
    }
}

impl Tree {
    /// Opens the tree in `directory` as `state` says. Tables there that the state does not name are
    /// removed. If a table is missing, damaged, or not the one that the state means, reads of keys
    /// in its range are errors.
    ///
    /// # Errors
    /// When a table cannot be read for another reason.
    pub async fn open(
        env: Rc<TreeEnv>,
        sink: Rc<dyn EditSink>,
        directory: PathBuf,
        state: TreeState,
    ) -> Result<Self, Error> {
        let files = Rc::new(Files::new(directory, state.next_file));
        files.remove_strays(&state).await?;
        Self::open_with(env, sink, files, state).await
    }

    /// Opens a tree that was sent in a directory that has tables of another tree too, which stay.
    ///
    /// # Errors
    /// When a table cannot be opened.
    pub(crate) async fn open_beside(
        env: Rc<TreeEnv>,
        sink: Rc<dyn EditSink>,
        directory: PathBuf,
        state: TreeState,
    ) -> Result<Self, Error> {
        let files = Rc::new(Files::new(directory, state.next_file));
        let tree = Self::open_with(env, sink, files, state).await?;
        if tree.0.is_damaged.get() {
            return Err(Error::SnapshotDamaged { what: "a table of it is missing or damaged" });
        }
        Ok(tree)
    }

    #[compiled_once(?Send)]
    async fn open_with(
        env: Rc<TreeEnv>,
        sink: Rc<dyn EditSink>,
        files: Rc<Files>,
        state: TreeState,
    ) -> Result<Self, Error> {
        let version = Version::open(&state, &files.directory(), &env.cache, &files).await?;
        let is_damaged = version.tables().any(|table| table.table.is_damaged());
        let active = Rc::new(Memtable::new(state.applied(), state.last_sequence, &files.notifier));
        let view = View { active, rotated: Vec::new(), version: Rc::new(version) };
        Ok(Self(Rc::new(Inner {
            active: RefCell::new(view.active.clone()),
            next_garbage: Cell::new(view.version.next_garbage),
            env,
            sink,
            files,
            view: RefCell::new(Rc::new(view)),
            row_owners: RowOwners::default(),
            gaps: KeyGaps::default(),
            reads: Reads::default(),
            state: RefCell::new(state),
            snapshots: RefCell::default(),
            garbage_readers: Cell::new(0),
            committing: Rc::default(),
            flushing: Rc::default(),
            compactor: Compactor::default(),
            estimated: waste::Estimated::default(),
            watermark: Cell::new(0),
            flushed_watermark: Cell::new(0),
            is_damaged: Cell::new(is_damaged),
            uncertain: Cell::new(false),
            retired: Cell::new(false),
            key: RefCell::default(),
        })))
    }

    /// Applies a batch. It never waits; who writes looks at
    /// [`write_pressure`](Self::write_pressure) before. `applied` is the position of the Raft entry
    /// that the batch comes from; entries without writes have an empty batch.
    pub fn write<'a>(&self, batch: impl Into<BatchView<'a>>, applied: (LogIndex, Term)) {
        let batch = batch.into();
        if !batch.is_empty() {
            self.0.row_owners.invalidate(batch, &self.0.env.cache);
            self.0.gaps.note_batch(batch);
            self.outdate_waste();
        }
        let full = {
            let active = self.0.active.borrow();
            active.write(batch, applied);
            active.allocated_bytes() >= MEMTABLE_BYTES_MAX
        };
        if full {
            self.rotate();
        }
    }

    /// An iterator over the keys of a family in `[start, end)`, stored keys, as they are now. An
    /// empty `end` is the family's end. It may leave out values that are
    /// [absent](CompactionFilter::absent_from) at the present watermark.
    #[expect(clippy::iter_not_returning_iterator, reason = "its steps may wait")]
    pub fn iter(
        &self,
        family: ColumnFamily,
        start: &[u8],
        end: &[u8],
        options: IterOptions,
    ) -> TreeIterator {
        let mut iterator = self.iter_unnoted(family, start, end, options);
        self.note_scan(family, &mut iterator, options);
        iterator
    }

    /// The same for the store's own searches, after which the family does not count as read.
    pub(crate) fn iter_unnoted(
        &self,
        family: ColumnFamily,
        start: &[u8],
        end: &[u8],
        options: IterOptions,
    ) -> TreeIterator {
        let (at, finder) = (self.last_sequence(), GapFinder::new(self, family));
        TreeIterator::new(self.view(), family, start..end, at, options, finder)
    }

    /// The tree as it is now, for as long as the snapshot is kept. It keeps old versions from being
    /// dropped.
    pub fn snapshot(&self) -> TreeSnapshot {
        TreeSnapshot::new(self.clone(), self.last_sequence(), true)
    }

    /// The same for a reader that ignores garbage, so that the compaction filter may remove it.
    pub fn snapshot_without_garbage(&self) -> TreeSnapshot {
        TreeSnapshot::new(self.clone(), self.last_sequence(), false)
    }

    /// Whether a snapshot needs what the compaction filter would remove.
    pub(crate) fn has_garbage_readers(&self) -> bool {
        self.0.garbage_readers.get() > 0
    }

    /// The last Raft entry that was applied.
    pub fn applied(&self) -> (LogIndex, Term) {
        self.0.active.borrow().applied()
    }

    /// The last Raft entry whose writes, and those of all before it, are in tables.
    pub fn flushed(&self) -> (LogIndex, Term) {
        self.0.state.borrow().applied()
    }

    /// The sequence of the last write.
    pub fn last_sequence(&self) -> u64 {
        self.0.active.borrow().last_sequence()
    }

    /// Bytes of all memtables, those that wait to be flushed among them.
    pub fn memtable_bytes(&self) -> usize {
        self.0.view.borrow().memtables().map(|memtable| memtable.allocated_bytes()).sum()
    }

    /// Whether a memtable is full or waits to be flushed.
    pub(crate) fn wants_flush(&self) -> bool {
        let view = self.0.view.borrow();
        !view.rotated.is_empty()
            || view.active.allocated_bytes() >= self.0.env.options.memtable_bytes
    }

    /// Whether the last `look_for_damage` has found damage.
    pub fn is_damaged(&self) -> bool {
        self.0.is_damaged.get()
    }

    /// Whether a table is damaged or missing, as far as it was read. Then the tree is not compacted
    /// any more, and reads of the keys that are concerned are errors.
    pub(crate) fn look_for_damage(&self) -> bool {
        let version = self.0.view.borrow().version.clone();
        let is_damaged = version.tables().any(|table| table.table.is_damaged());
        self.0.is_damaged.set(is_damaged);
        self.0.files.notifier.notify();
        is_damaged
    }

    /// Whether deletions wait to be flushed. Before that they free no space on the disk.
    pub(crate) fn has_unflushed_deletions(&self) -> bool {
        self.view().memtables().any(|memtable| memtable.has_deletions())
    }

    /// How far flushing and compacting are behind: at 1 writers should be slowed, the more the
    /// higher it is.
    pub fn write_pressure(&self) -> f64 {
        let options = &self.0.env.options;
        let view = self.0.view.borrow();
        let level0 = ColumnFamily::ALL.map(|family| view.version.family(family).level(0).len());
        let memtables = ratio(view.rotated.len() as u64, options.memtables_waiting_max as u64);
        let tables =
            ratio(level0.into_iter().max().unwrap_or(0) as u64, options.level0_tables_max as u64);
        drop(view);
        if self.0.is_damaged.get() {
            return memtables;
        }
        memtables.max(tables).max(ratio(self.compaction_debt(), options.debt_bytes_max))
    }

    /// What the manifest says.
    pub fn state(&self) -> TreeState {
        self.0.state.borrow().clone()
    }

    /// Puts the state that a structural step made durable in place: the same files with narrower
    /// bounds, or fewer of them.
    ///
    /// # Panics
    /// When the memtable is not empty: a state describes only flushed data.
    ///
    /// # Errors
    /// When the state names a file that the tree does not have.
    pub async fn install(&self, state: TreeState) -> Result<(), Error> {
        self.0.compactor.abandon().await;
        let view = self.view();
        assert!(
            view.memtables().all(|memtable| memtable.is_empty()),
            "a structural step follows a flush"
        );
        let version = Rc::new(view.version.rebound(&state)?);
        for table in view.version.tables() {
            if state.tables.iter().all(|kept| kept.file != table.file()) {
                table.set_obsolete();
            }
        }
        let sequence = self.last_sequence().max(state.last_sequence);
        let active = Rc::new(Memtable::new(state.applied(), sequence, &self.0.files.notifier));
        self.set_view(View { active, rotated: Vec::new(), version });
        *self.0.state.borrow_mut() = state;
        self.0.estimated.is_far_off.set(true);
        self.0.gaps.clear();
        for family in ColumnFamily::ALL {
            self.0.row_owners.invalidate_family(family);
        }
        Ok(())
    }

    /// Ends the tree's part: the region has another, or none. Nothing of it becomes durable any
    /// more, neither tables nor edits; who has it reads on, and writes to memory that goes with it.
    /// Its tables become obsolete, each with its last reader. Gives its files, which are gone when
    /// nobody else has them.
    pub(crate) async fn retire(&self) -> Rc<Files> {
        self.0.retired.set(true);
        self.0.compactor.abandon().await;
        for table in self.version().tables() {
            table.set_obsolete();
        }
        self.0.files.clone()
    }

    /// Removes tables in its directory that are not its own, where nobody else makes any.
    pub(crate) async fn remove_strays(&self) -> Result<(), Error> {
        self.0.files.remove_strays(&self.state()).await
    }

    /// The number that the tree's next file would have.
    pub(crate) fn next_file(&self) -> u64 {
        self.0.files.next()
    }

    /// Files below `next` have numbers that the tree does not give any more.
    pub(crate) fn skip_files(&self, next: u64) {
        self.0.files.skip_to(next);
    }

    /// Files with skipped numbers that nobody uses are removed with the next that are.
    pub(crate) fn give_back_files(&self, files: &[u64]) {
        for file in files {
            self.0.files.add_obsolete(*file);
        }
    }

    /// What a retired tree answers who would change its manifest or its files.
    pub(crate) fn check_not_retired(&self) -> Result<(), Error> {
        if self.0.retired.get() { Err(Error::TreeRetired) } else { Ok(()) }
    }

    /// Gives up the compaction that is under way, if one is.
    pub(crate) async fn give_compaction_up(&self) {
        self.0.compactor.abandon().await;
    }

    pub(crate) fn view(&self) -> Rc<View> {
        self.0.view.borrow().clone()
    }

    fn set_view(&self, view: View) {
        self.0.active.replace(view.active.clone());
        self.0.next_garbage.set(view.version.next_garbage);
        *self.0.view.borrow_mut() = Rc::new(view);
        self.outdate_waste();
        self.0.files.notifier.notify();
    }

    pub(crate) fn version(&self) -> Rc<Version> {
        self.0.view.borrow().version.clone()
    }

    /// The sequences of all snapshots, ascending.
    pub(crate) fn snapshot_sequences(&self) -> Vec<u64> {
        self.0.snapshots.borrow().keys().copied().collect()
    }
}

#[expect(clippy::cast_precision_loss, reason = "a pressure needs three digits")]
fn ratio(part: u64, whole: u64) -> f64 {
    part as f64 / whole.max(1) as f64
}

#[cfg(test)]
mod tests;
