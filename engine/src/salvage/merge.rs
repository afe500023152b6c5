//! Finds the newest version of each key among parts of tables and the writes of the logs.
//!
//! The version with the highest sequence counts, whichever table has it. A key's sequences grow
//! through splits, merges and snapshots, and no compaction changes them. Only tables that a start
//! has set aside are of another history, so all other versions rank above theirs.
//!
//! Memory: a block and an index for each table that has the present key in its range.

use crate::table::SEQUENCE_MAX;
use crate::table::remains::{BlockHandle, EntryContent, Remains, RemainsCursor};
use bytes::Bytes;
use pinion_types::cold_sort::ColdSort as _;
use std::cell::RefCell;
use std::collections::{BinaryHeap, VecDeque};
use std::io;
use std::ops::Range;
use std::rc::Rc;

/// Indexes that are kept for later reads at most, and about their bytes.
const INDEXES_MAX: usize = 1024;
const INDEX_BYTES_MAX: usize = 8 << 20;

/// Why a salvage cannot vouch for a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Doubt {
    /// Its entry of the log is not known to be committed.
    Uncommitted,
    /// Its entry of the log is a guess.
    Guessed,
    /// Its table may be another region's, and that region may have deleted it.
    OtherRegion,
    /// Its table was no longer in use, or not yet.
    Leftover,
    /// A table that a start has set aside has it, or may have a newer version.
    SetAside,
    /// A newer version may be lost.
    Beneath,
    /// Its newest value is damaged.
    ValueLost,
}

/// A range of a table's tree keys that is read.
pub struct Run {
    /// The table.
    pub table: Rc<Remains>,
    /// The keys.
    pub range: Range<Vec<u8>>,
    /// The salvage doubts a key for this reason if its newest version is here.
    pub doubt: Option<Doubt>,
}

/// A range of tree keys, and a sequence below which their versions are deleted or in doubt.
#[derive(Clone)]
pub struct Span {
    /// The keys.
    pub range: Range<Vec<u8>>,
    /// The sequence, as [`Span::rank`] gives it.
    pub rank: u64,
}

/// The last write of a key in a log.
pub struct Logged {
    /// The tree key.
    pub key: Vec<u8>,
    /// The sequence that its tree would give it.
    pub sequence: u64,
    /// `None` for a deletion.
    pub value: Option<Bytes>,
    /// What holds of the key if this is its newest version.
    pub doubt: Option<Doubt>,
}

/// A key that has a value, or a doubt.
pub struct Newest {
    /// The tree key.
    pub key: Vec<u8>,
    /// The version's sequence, as [`Span::rank`] gives it.
    pub rank: u64,
    /// The newest value that can be read.
    pub value: Option<Bytes>,
    /// Why that may not be what the store had.
    pub doubt: Option<Doubt>,
}

/// All that a salvage reads. Each list is in the order of its first keys.
#[derive(Default)]
pub struct Sources {
    /// The parts of tables.
    pub runs: Vec<Run>,
    /// The writes of the logs.
    pub logged: Vec<Logged>,
    /// The range tombstones of both.
    pub deleted: Vec<Span>,
    /// The lost blocks and tables.
    pub lost: Vec<Span>,
    indexes: RefCell<VecDeque<CachedIndex>>,
}

struct CachedIndex {
    table: Rc<Remains>,
    handles: Rc<Vec<BlockHandle>>,
    bytes: usize,
}

/// The keys of a range, in their order.
pub struct Merged<'a> {
    sources: &'a Sources,
    start: Vec<u8>,
    /// The runs that are not open yet, the first one last.
    waiting: Vec<&'a Run>,
    /// The open runs, the one with the lowest key last.
    open: Vec<(Box<RemainsCursor<'a>>, &'a Run)>,
    end: Vec<u8>,
    logged: &'a [Logged],
    deleted: Sweep<'a>,
    lost: Sweep<'a>,
    versions: Vec<KeyVersion<'a>>,
}

struct KeyVersion<'a> {
    rank: u64,
    doubt: Option<Doubt>,
    held: EntryContent<'a>,
}

/// The spans over a key that only grows.
struct Sweep<'a> {
    /// Those that have not begun, the first one last.
    waiting: Vec<&'a Span>,
    begun: BinaryHeap<(u64, &'a [u8])>,
}

impl Span {
    /// The number by which versions are compared, for a sequence of a run with this doubt.
    pub fn rank(sequence: u64, doubt: Option<Doubt>) -> u64 {
        if doubt == Some(Doubt::SetAside) { sequence } else { sequence | !SEQUENCE_MAX }
    }
}

impl Sources {
    /// Reads a range of tree keys.
    pub fn read(&self, range: Range<Vec<u8>>) -> Merged<'_> {
        let before = |key: &Vec<u8>| self.logged.partition_point(|write| write.key < *key);
        Merged {
            sources: self,
            waiting: self.runs.iter().rev().filter(|run| overlap(&run.range, &range)).collect(),
            open: Vec::new(),
            logged: &self.logged[before(&range.start)..before(&range.end)],
            deleted: Sweep::new(&self.deleted, &range),
            lost: Sweep::new(&self.lost, &range),
            versions: Vec::new(),
            start: range.start,
            end: range.end,
        }
    }

    fn handles(&self, table: &Rc<Remains>) -> io::Result<Rc<Vec<BlockHandle>>> {
        let mut indexes = self.indexes.borrow_mut();
        if let Some(index) = indexes.iter().find(|index| Rc::ptr_eq(&index.table, table)) {
            return Ok(index.handles.clone());
        }
        let handles = Rc::new(table.handles()?);
        let bytes =
            handles.iter().map(|handle| size_of::<BlockHandle>() + handle.last_key.len()).sum();
        let mut kept: usize = indexes.iter().map(|index| index.bytes).sum();
        while (kept > INDEX_BYTES_MAX || indexes.len() >= INDEXES_MAX)
            && let Some(oldest) = indexes.pop_front()
        {
            kept -= oldest.bytes;
        }
        indexes.push_back(CachedIndex { table: table.clone(), handles: handles.clone(), bytes });
        Ok(handles)
    }
}

impl<'a> Merged<'a> {
    /// The next key that has a value or a doubt.
    ///
    /// # Errors
    /// If a file cannot be read, or has changed since its survey.
    pub fn next_key(&mut self) -> io::Result<Option<Newest>> {
        loop {
            while let Some(&run) = self.waiting.last()
                && self.lowest().is_none_or(|key| run.range.start <= *key)
            {
                self.waiting.pop();
                let (handles, start) = (self.sources.handles(&run.table)?, &run.range.start);
                if let Some(cursor) =
                    RemainsCursor::at(&run.table, handles, start.max(&self.start))?
                {
                    self.keep_open(Box::new(cursor), run);
                }
            }
            let Some(key) = self.lowest().cloned() else { return Ok(None) };
            self.collect_versions(&key)?;
            let newest = self.judge(key)?;
            if newest.value.is_some() || newest.doubt.is_some() {
                return Ok(Some(newest));
            }
        }
    }

    fn lowest(&self) -> Option<&Vec<u8>> {
        let in_tables = self.open.last().map(|(cursor, _)| &cursor.key);
        in_tables.into_iter().chain(self.logged.first().map(|write| &write.key)).min()
    }

    fn keep_open(&mut self, cursor: Box<RemainsCursor<'a>>, run: &'a Run) {
        if cursor.key < run.range.end && cursor.key < self.end {
            let index = self.open.partition_point(|(other, _)| other.key > cursor.key);
            self.open.insert(index, (cursor, run));
        }
    }

    /// Takes all versions of the lowest key. Of two copies, the one without a doubt comes first.
    fn collect_versions(&mut self, key: &[u8]) -> io::Result<()> {
        self.versions.clear();
        while let Some((mut cursor, run)) = self.open.pop_if(|(cursor, _)| cursor.key == key) {
            let (rank, doubt) = (Span::rank(cursor.sequence, run.doubt), run.doubt);
            self.versions.push(KeyVersion { rank, doubt, held: std::mem::take(&mut cursor.held) });
            if cursor.advance()? {
                if cursor.key.as_slice() < key {
                    let path = run.table.path.display();
                    return Err(io::Error::other(format!("{path}: its keys are out of order")));
                }
                self.keep_open(cursor, run);
            }
        }
        if let Some((write, rest)) = self.logged.split_first().filter(|(it, _)| it.key == key) {
            let (rank, doubt) = (Span::rank(write.sequence, None), write.doubt);
            let held = write.value.clone().map_or(EntryContent::Tombstone, EntryContent::Value);
            self.versions.push(KeyVersion { rank, doubt, held });
            self.logged = rest;
        }
        if self.versions.len() > 1 {
            self.versions.cold_sort_by_key(|version| (!version.rank, version.doubt));
        }
        Ok(())
    }

    fn judge(&mut self, key: Vec<u8>) -> io::Result<Newest> {
        let (deleted, lost) = (self.deleted.highest(&key), self.lost.highest(&key));
        let mut newest = Newest { key, rank: deleted, value: None, doubt: None };
        let mut unreadable = None;
        for KeyVersion { rank, doubt, held } in self.versions.iter().filter(|it| it.rank >= deleted)
        {
            newest.rank = *rank;
            newest.value = match held {
                EntryContent::Tombstone => {
                    newest.doubt =
                        doubt.filter(|it| matches!(it, Doubt::Uncommitted | Doubt::Guessed));
                    break;
                }
                EntryContent::Value(value) => Some(value.clone()),
                EntryContent::Framed(framed) => framed.read()?,
            };
            if newest.value.is_some() {
                newest.doubt = if *rank < lost { Some(Doubt::Beneath) } else { *doubt };
                break;
            }
            unreadable = unreadable.or(Some(*rank));
        }
        let is_later =
            |it: &KeyVersion<'_>| it.rank <= SEQUENCE_MAX && it.rank > newest.rank & SEQUENCE_MAX;
        if unreadable.is_some_and(|rank| rank > newest.rank || newest.value.is_none()) {
            newest.doubt = Some(Doubt::ValueLost);
        } else if self.versions.iter().any(is_later) {
            newest.doubt = Some(Doubt::SetAside);
        }
        Ok(newest)
    }
}

impl<'a> Sweep<'a> {
    fn new(spans: &'a [Span], range: &Range<Vec<u8>>) -> Self {
        let waiting = spans.iter().rev().filter(|span| overlap(&span.range, range)).collect();
        Self { waiting, begun: BinaryHeap::new() }
    }

    /// The highest rank of the spans over a key, or 0.
    fn highest(&mut self, key: &[u8]) -> u64 {
        while let Some(span) = self.waiting.pop_if(|span| span.range.start.as_slice() <= key) {
            self.begun.push((span.rank, &span.range.end));
        }
        while self.begun.peek().is_some_and(|(_, end)| *end <= key) {
            self.begun.pop();
        }
        self.begun.peek().map_or(0, |(rank, _)| *rank)
    }
}

fn overlap(left: &Range<Vec<u8>>, right: &Range<Vec<u8>>) -> bool {
    left.start < right.end && right.start < left.end
}
