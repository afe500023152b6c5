//! Versions: which tables a tree has, in which order they are read.
//!
//! A version never changes; flush and compaction put a new one in its place. Who reads pins the
//! version that it began with, and a table that is no longer the tree's is removed when the last
//! version that names it is gone.
//!
//! Invariants, for each family: the tables of level 0 are ordered by their sequences, the newest
//! first, and two that have the same key have its versions in that order; the tables of each other
//! level are ordered by key and do not overlap; for each key, what is in a level is newer than what
//! is in those below.

use super::files::Files;
use crate::Error;
use crate::cache::BlockCache;
use crate::manifest::{LEVELS_MAX, TableRef, TreeState};
use crate::table::{Table, TableId};
use crate::tombstones::TombstoneSet;
use futures_util::stream::{self, StreamExt as _};
use pinion_runtime::cold::ColdBuffer as _;
use pinion_types::ColumnFamily;
use pinion_types::map::HashMap;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;

/// The last level.
pub(crate) const LAST_LEVEL: usize = LEVELS_MAX as usize - 1;
/// Tables of a tree that are opened at the same time.
const OPENING_MAX: usize = 8;

/// A table as a tree uses it: an open file, and the range within it that counts.
pub(crate) struct TableHandle {
    pub(crate) reference: TableRef,
    pub(crate) table: Table,
    /// The tree keys that count, `[first, end)`.
    pub(crate) first: Vec<u8>,
    pub(crate) end: Vec<u8>,
    /// Whether the file holds keys outside of that.
    pub(crate) is_clipped: bool,
    /// Its range tombstones that reach into those keys.
    pub(crate) tombstones: TombstoneSet,
    /// Bytes of the file that count.
    pub(crate) bytes: u64,
    file: Rc<TableFile>,
}

/// A table's file, shared by all handles that the table gets while it changes levels and bounds.
struct TableFile {
    number: u64,
    files: Rc<Files>,
    obsolete: Cell<bool>,
}

impl Drop for TableFile {
    fn drop(&mut self) {
        if self.obsolete.get() {
            self.files.add_obsolete(self.number);
        }
    }
}

impl TableHandle {
    pub(crate) async fn open(
        reference: TableRef,
        directory: &Path,
        cache: &Rc<BlockCache>,
        files: &Rc<Files>,
    ) -> Result<Rc<Self>, Error> {
        let path = directory.join(reference.file_name());
        let id = TableId(reference.file);
        let table = match open_table(&path, &reference, cache).await {
            Ok(table) => table,
            Err(error) if error.is_loss() => {
                log::error!("{error}; keys of this table cannot be read");
                Table::lost(&path, id, reference.meta.clone(), cache)
            }
            Err(error) => return Err(error),
        };
        Ok(Self::new(reference, table, files))
    }

    pub(crate) fn new(reference: TableRef, table: Table, files: &Rc<Files>) -> Rc<Self> {
        let (number, files) = (reference.file, files.clone());
        let file = TableFile { number, files, obsolete: Cell::new(false) };
        let tombstones = TombstoneSet::of(&table);
        Self::with_file(reference, table, &tombstones, Rc::new(file))
    }

    /// The same table, with another level or other bounds.
    pub(crate) fn changed(&self, reference: TableRef) -> Rc<Self> {
        assert_eq!(reference.file, self.reference.file, "a table stays in its file");
        Self::with_file(reference, self.table.clone(), &self.tombstones, self.file.clone())
    }

    fn with_file(
        reference: TableRef,
        table: Table,
        tombstones: &TombstoneSet,
        file: Rc<TableFile>,
    ) -> Rc<Self> {
        let (first, end) = reference.clipped();
        let unclipped =
            TableRef { bound_start: Vec::new(), bound_end: Vec::new(), ..reference.clone() };
        let is_clipped = unclipped.clipped() != (first.clone(), end.clone());
        let tombstones = tombstones.within(&first, &end);
        let bytes = match is_clipped {
            true => table.approximate_size(&first, Some(&end)).max(1),
            false => reference.meta.file_len,
        };
        Rc::new(Self { reference, table, first, end, is_clipped, tombstones, bytes, file })
    }

    pub(crate) fn file(&self) -> u64 {
        self.reference.file
    }

    pub(crate) fn level(&self) -> usize {
        usize::from(self.reference.level)
    }

    /// About how many keys count: entries less the deleted ones, in proportion to the bytes that
    /// count.
    pub(crate) fn keys(&self) -> u64 {
        let meta = &self.reference.meta;
        let keys = meta.entries.saturating_sub(2 * meta.tombstones);
        match self.is_clipped {
            true => u64::try_from(
                u128::from(keys) * u128::from(self.bytes) / u128::from(meta.file_len.max(1)),
            )
            .unwrap_or(keys),
            false => keys,
        }
    }

    /// Whether a key may be in the table.
    #[inline]
    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.first.as_slice() <= key && key < self.end.as_slice()
    }

    /// Whether the table has keys in `[start, end)`.
    pub(crate) fn overlaps(&self, start: &[u8], end: &[u8]) -> bool {
        self.first.as_slice() < end && start < self.end.as_slice()
    }

    /// The tree no longer has the table: its file goes with the last reader.
    pub(crate) fn set_obsolete(&self) {
        self.file.obsolete.set(true);
    }
}

/// Opens a table, if it is the one that the manifest means.
async fn open_table(
    path: &Path,
    reference: &TableRef,
    cache: &Rc<BlockCache>,
) -> Result<Table, Error> {
    let table = Table::open(path, TableId(reference.file), cache).await?;
    if *table.meta() != reference.meta {
        return Err(Error::corrupt(path, 0, "the table is not the one that the manifest means"));
    }
    Ok(table)
}

/// The tables of one level, shared by who reads them.
pub(crate) type Tables = Rc<[Rc<TableHandle>]>;

/// One family's tables.
pub(crate) struct Levels([Tables; LAST_LEVEL + 1]);

impl Levels {
    /// The tables of a level.
    pub(crate) fn level(&self, level: usize) -> &Tables {
        &self.0[level]
    }

    /// Every level's tables, from level 0.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Tables> {
        self.0.iter()
    }

    /// All tables.
    pub(crate) fn tables(&self) -> impl Iterator<Item = &Rc<TableHandle>> {
        self.0.iter().flat_map(|tables| tables.iter())
    }

    /// The tables that may hold `key`, the newest first.
    #[inline]
    pub(crate) fn candidates<'a>(
        &'a self,
        key: &'a [u8],
    ) -> impl Iterator<Item = &'a Rc<TableHandle>> {
        let (level0, others) = self.0.split_first().expect("there is a level 0");
        let level0 = level0.iter().filter(move |table| table.contains(key));
        level0.chain(others.iter().filter_map(move |tables| table_of(tables, key)))
    }

    /// Prefetches the filters of level 0. Each is a miss of the processor's cache.
    #[inline]
    pub(crate) fn touch_newest_filters(&self, hash: u64) {
        self.0[0].iter().for_each(|handle| handle.table.touch_filter(hash));
    }

    /// The [candidates](Self::candidates), without those of level 0 that a filter rules out. Their
    /// ranges are not read, because they seldom rule anything out.
    #[inline]
    pub(crate) fn filtered<'a>(
        &'a self,
        key: &'a [u8],
        hash: u64,
    ) -> impl Iterator<Item = &'a Rc<TableHandle>> {
        let level0 = self.0[0].iter().filter(move |handle| {
            (handle.table.may_contain(hash) || !handle.tombstones.is_empty())
                && handle.contains(key)
        });
        level0.chain(self.0[1..].iter().filter_map(move |tables| table_of(tables, key)))
    }

    /// Tells each table how large its sorted run is, which decides the memory of its filter.
    fn weigh_runs(&self) {
        let all_bytes = self.tables().map(|table| table.bytes).sum();
        for run in self.0[0].chunks(1).chain(self.0[1..].iter().map(|tables| &**tables)) {
            let run_bytes = run.iter().map(|table| table.bytes).sum();
            for table in run {
                table.table.set_run(run_bytes, all_bytes);
            }
        }
    }

    /// Bytes of a level.
    pub(crate) fn bytes(&self, level: usize) -> u64 {
        self.0[level].iter().map(|table| table.bytes).sum()
    }
}

/// The table of a level below 0 that may hold `key`.
#[inline]
fn table_of<'a>(tables: &'a Tables, key: &[u8]) -> Option<&'a Rc<TableHandle>> {
    let after = tables.partition_point(|table| table.first.as_slice() <= key);
    tables[..after].last().filter(|table| key < table.end.as_slice())
}

/// All tables of a tree.
pub(crate) struct Version {
    families: [Levels; ColumnFamily::ALL.len()],
    /// The sums over all tables.
    pub(crate) bytes: u64,
    pub(crate) keys: u64,
    /// What compaction is behind, once it was asked for.
    pub(crate) debt: Cell<Option<u64>>,
    /// What would be left after compaction, once it was asked for.
    lasting: Cell<Option<CompactedSize>>,
    /// The lowest watermark from which on a table is mostly garbage; the highest number for never.
    pub(crate) next_garbage: u64,
}

/// About what is left of tables when compaction has done all it can.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CompactedSize {
    pub(crate) bytes: u64,
    pub(crate) keys: u64,
}

impl Version {
    /// Opens the tables of a state.
    pub(crate) async fn open(
        state: &TreeState,
        directory: &Path,
        cache: &Rc<BlockCache>,
        files: &Rc<Files>,
    ) -> Result<Self, Error> {
        let open = |reference| TableHandle::open(reference, directory, cache, files);
        let opening =
            stream::iter(state.tables.iter().cloned().map(open)).cold_buffered(OPENING_MAX);
        let handles: Vec<_> = opening.collect().await;
        handles.into_iter().collect::<Result<_, _>>().map(Self::of)
    }

    fn of(mut handles: Vec<Rc<TableHandle>>) -> Self {
        handles.sort_by(|a, b| {
            let newest_first =
                || b.reference.meta.largest_sequence.cmp(&a.reference.meta.largest_sequence);
            a.level().cmp(&b.level()).then_with(|| match a.level() {
                0 => newest_first().then_with(|| b.file().cmp(&a.file())),
                _ => a.first.cmp(&b.first).then_with(|| a.end.cmp(&b.end)),
            })
        });
        let bytes = handles.iter().map(|table| table.bytes).sum();
        let keys = handles.iter().map(|table| table.keys()).sum();
        let mut parts: HashMap<(Option<ColumnFamily>, usize), Vec<Rc<TableHandle>>> =
            HashMap::default();
        for handle in handles {
            parts.entry((handle.reference.family(), handle.level())).or_default().push(handle);
        }
        // Most levels are empty. They share one allocation.
        let empty = Tables::default();
        let families = ColumnFamily::ALL.map(|family| {
            Levels(std::array::from_fn(|level| {
                parts.remove(&(Some(family), level)).map_or_else(|| empty.clone(), Tables::from)
            }))
        });
        families.iter().for_each(Levels::weigh_runs);
        let garbage = families.iter().flat_map(Levels::tables);
        let garbage = garbage.filter_map(|table| table.table.garbage_from());
        let next_garbage = garbage.min().unwrap_or(u64::MAX);
        Self {
            families,
            bytes,
            keys,
            debt: Cell::new(None),
            lasting: Cell::new(None),
            next_garbage,
        }
    }

    /// One family's tables.
    #[inline]
    pub(crate) fn family(&self, family: ColumnFamily) -> &Levels {
        &self.families[usize::from(family.as_byte())]
    }

    /// All tables.
    pub(crate) fn tables(&self) -> impl Iterator<Item = &Rc<TableHandle>> {
        self.families.iter().flat_map(Levels::tables)
    }

    /// About what would be left after compaction: what is in a range that a lower level has tables
    /// for counts as newer versions of what is there, unless one table has more than that. Too
    /// little where much is new and compaction is behind, and never what is written over and over.
    pub(crate) fn lasting(&self) -> CompactedSize {
        if let Some(known) = self.lasting.get() {
            return known;
        }
        let mut lasting = CompactedSize::default();
        for levels in &self.families {
            // The counted ranges, which do not overlap: ends and contents by starts.
            let mut counted: BTreeMap<&[u8], (&[u8], CompactedSize)> = BTreeMap::new();
            for table in levels.0.iter().rev().flat_map(|tables| tables.iter()) {
                let (mut first, mut end) = (table.first.as_slice(), table.end.as_slice());
                let below = counted.range(..end).rev().take_while(|(_, (to, _))| *to > first);
                let (mut starts, mut old) = (Vec::new(), CompactedSize::default());
                for (start, (_, part)) in below {
                    starts.push(*start);
                    old.bytes += part.bytes;
                    old.keys += part.keys;
                }
                let new = CompactedSize {
                    bytes: old.bytes.max(table.bytes),
                    keys: old.keys.max(table.keys()),
                };
                if new == old {
                    continue;
                }
                for (from, (to, _)) in starts.iter().filter_map(|it| counted.remove_entry(it)) {
                    (first, end) = (first.min(from), end.max(to));
                }
                counted.insert(first, (end, new));
                lasting.bytes += new.bytes - old.bytes;
                lasting.keys += new.keys - old.keys;
            }
        }
        self.lasting.set(Some(lasting));
        lasting
    }

    /// The version without the files `removed` and with the tables `added`.
    pub(crate) fn with(&self, removed: &[u64], added: &[Rc<TableHandle>]) -> Self {
        let kept = self.tables().filter(|table| !removed.contains(&table.file())).cloned();
        Self::of(kept.chain(added.iter().cloned()).collect())
    }

    /// The version that a state with the same files means, bounds and levels aside.
    pub(crate) fn rebound(&self, state: &TreeState) -> Result<Self, Error> {
        let open: HashMap<u64, &Rc<TableHandle>> =
            self.tables().map(|table| (table.file(), table)).collect();
        let mut handles = Vec::new();
        for reference in &state.tables {
            let handle = open
                .get(&reference.file)
                .ok_or(Error::ManifestDamaged { what: "a state names an unknown table" })?;
            handles.push(handle.changed(reference.clone()));
        }
        Ok(Self::of(handles))
    }
}
