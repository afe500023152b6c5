//! What a core finds of its regions before a start changes any file.
//! [`Leftovers`](super::Leftovers) judges the surveys of all cores together.

use super::check::Checked;
use super::removal::entries;
use super::stops::Stop;
use crate::Error;
use crate::log::{Log, LogEntry};
use crate::manifest::table_file_number;
use crate::table::{Table, TableMeta};
use bytes::Bytes;
use pinion_runtime::{compiled_once, fs};
use pinion_types::{ColumnFamily, CoreId, LogIndex, RegionId};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Bytes of log entries that are read at a time.
const READ_BYTES_MAX: usize = 4 << 20;

/// What the entries will do that a region's tables lack.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Unflushed {
    /// They write at most so many operations to the tree.
    pub(super) operations: u64,
    /// The first and last tree keys of unknown tables, unless an entry writes them.
    pub(super) unwritten: BTreeSet<Vec<u8>>,
    /// The regions that they split off.
    pub children: Vec<RegionId>,
    /// Whether they merge another region into this one.
    pub has_merge: bool,
}

impl Unflushed {
    /// Adds an operation that an entry may write. A deleted range counts with its start.
    pub fn add_operation(&mut self, family: ColumnFamily, key: &[u8]) {
        self.operations += 1;
        if !self.unwritten.is_empty() {
            self.unwritten.remove(&[&[family.as_byte()], key].concat());
        }
    }
}

/// Adds what an entry will do. Only the log's owner can decode entries.
pub type ReadEntry = fn(&LogEntry, &mut Unflushed);

/// A region that can be opened, and the tables in its directory that need an explanation.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a finding of its own")]
pub struct RegionSurvey {
    /// The region.
    pub id: RegionId,
    /// The core whose log has it.
    pub core: CoreId,
    /// The owner's description of it.
    pub meta: Bytes,
    /// Whether entries of its log are damaged.
    pub has_damaged_entries: bool,
    /// Whether damage keeps it from serving.
    pub is_stopped: bool,
    /// A table of its manifest that is missing, or has another length.
    pub(super) missing: Option<PathBuf>,
    /// Whether its directory is missing.
    pub(super) is_gone: bool,
    pub(super) last_sequence: u64,
    pub(super) next_file: u64,
    pub(super) unknown: Vec<UnknownTable>,
    /// Empty until [`read_unflushed`](Self::read_unflushed).
    pub(super) unflushed: Unflushed,
    /// Whether that has all unflushed entries.
    pub(super) has_read_all: bool,
}

/// A file with a table's name that no manifest lists.
#[derive(Clone, Debug)]
pub(super) struct UnknownTable {
    pub(super) file: u64,
    /// `None` if the table is unfinished, or partly removed.
    pub(super) meta: Option<TableMeta>,
}

impl UnknownTable {
    pub(super) async fn read(path: &Path, file: u64) -> Result<Self, Error> {
        let meta = match Table::read_meta(path).await {
            Ok(meta) => Some(meta),
            // The table may be whole. No sequence of a known history is so high.
            Err(Error::UnknownVersion { .. } | Error::Corrupt { what: Table::UNREADABLE, .. }) => {
                Some(TableMeta { largest_sequence: u64::MAX, ..TableMeta::default() })
            }
            Err(error) if error.damage().is_some() => None,
            Err(error) => return Err(error),
        };
        Ok(Self { file, meta })
    }
}

impl RegionSurvey {
    /// Compares a region's directory with its manifest.
    #[compiled_once(?Send)]
    pub(super) async fn of(
        directory: &Path,
        id: RegionId,
        core: CoreId,
        checked: &Checked,
    ) -> Result<Self, Error> {
        let (state, has_damaged_entries) = (&checked.state, !checked.damaged.is_empty());
        let mut lengths = BTreeMap::new();
        let entries = entries(directory).await?;
        let failed = |source| Error::io(directory, source);
        let is_gone = entries.is_empty() && !fs::exists(directory).await.map_err(failed)?;
        for entry in entries.iter().filter(|entry| !entry.is_dir) {
            lengths.extend(table_file_number(&entry.name).map(|file| (file, entry.len)));
        }
        let mut missing = None;
        for table in &state.tables {
            if lengths.remove(&table.file) != Some(table.meta.file_len) {
                missing.get_or_insert_with(|| directory.join(table.file_name()));
            }
        }
        if checked.stop == Some(Stop::Manifest) {
            // Its tables stay as they are.
            lengths.clear();
        }
        let mut unknown = Vec::new();
        for file in lengths.into_keys() {
            // Such a table was begun before the last edit, so the other tables and the entries
            // before that edit have all that counts of it.
            let is_obsolete = file < state.next_file && missing.is_none() && !has_damaged_entries;
            if !is_obsolete {
                let path = directory.join(crate::manifest::table_file_name(file));
                unknown.push(UnknownTable::read(&path, file).await?);
            }
        }
        Ok(Self {
            id,
            core,
            meta: checked.meta.clone(),
            has_damaged_entries,
            is_stopped: checked.stop.is_some(),
            missing,
            is_gone,
            last_sequence: state.last_sequence,
            next_file: state.next_file,
            unknown,
            unflushed: Unflushed::default(),
            has_read_all: false,
        })
    }

    /// Whether the directory has a finished table that the manifest does not list.
    pub(super) fn has_unknown(&self) -> bool {
        self.unknown.iter().any(|table| table.meta.is_some())
    }

    /// Reads the entries that the tables lack, up to the first damaged one.
    #[compiled_once(?Send)]
    pub(super) async fn read_unflushed(
        &mut self,
        log: &Log,
        checked: &Checked,
        read_entry: ReadEntry,
    ) -> Result<(), Error> {
        for meta in self.unknown.iter().filter_map(|table| table.meta.as_ref()) {
            self.unflushed.unwritten.insert(meta.smallest.clone());
            self.unflushed.unwritten.insert(meta.largest.clone());
        }
        let mut next = checked.state.applied().0.next();
        let damaged = checked.damaged.iter().filter(|index| **index >= next).min();
        let end: LogIndex = damaged.copied().unwrap_or(log.last_index(self.id).next());
        while next < end {
            let read = match log.entries_for_replay(self.id, next, end, READ_BYTES_MAX).await {
                Err(error) if error.is_loss() => return Ok(()),
                Err(Error::NoSuchEntry { .. }) => return Ok(()),
                read => read?,
            };
            next = read.last().map_or(end, |entry| entry.index.next());
            for entry in &read {
                read_entry(entry, &mut self.unflushed);
            }
        }
        self.has_read_all = damaged.is_none();
        Ok(())
    }
}
