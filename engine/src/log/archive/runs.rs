//! The index of one stream's entries in the archive: one item for each run, and none for an entry.

use super::ArchiveFile;
use super::format::{DirectoryRow, RUN_HEADER_BYTES};
use pinion_types::{LogIndex, Term};
use std::collections::VecDeque;
use std::rc::Rc;

/// The list grows by one part in so many.
const GROWTH_PART: usize = 8;

/// Consecutive entries of one term, which are read together. Their file stays while this does.
#[derive(Clone, Debug)]
pub(in crate::log) struct EntryRun {
    pub(super) term: Term,
    /// `None` for a hole: entries that no file has.
    pub(in crate::log) file: Option<Rc<ArchiveFile>>,
    pub(super) first: LogIndex,
    pub(super) offset: u64,
    pub(super) len: u32,
    count: u32,
    /// Bytes of the payloads before it, counted from some run on.
    bytes_before: u64,
}

impl EntryRun {
    fn hole(first: LogIndex, end: LogIndex, term: Term, bytes_before: u64) -> Option<Self> {
        let count = u32::try_from(end.0.checked_sub(first.0)?).ok().filter(|count| *count > 0)?;
        Some(Self { term, file: None, first, offset: 0, len: 0, count, bytes_before })
    }

    pub(super) fn end(&self) -> LogIndex {
        LogIndex(self.first.0 + u64::from(self.count))
    }

    fn payload_bytes(&self) -> u64 {
        let Some(file) = &self.file else { return 0 };
        let headers = RUN_HEADER_BYTES + self.count as usize * file.layout.entry_header_bytes();
        (self.len as usize - headers) as u64
    }
}

/// The runs of consecutive entries.
#[derive(Debug, Default)]
pub(in crate::log) struct Runs {
    list: VecDeque<EntryRun>,
    /// The term of the entry before the first run; 0 if it is not known.
    term_before: Term,
}

impl Runs {
    pub(in crate::log) fn first(&self) -> Option<LogIndex> {
        self.list.front().map(|run| run.first)
    }

    pub(super) fn end(&self) -> Option<LogIndex> {
        self.list.back().map(EntryRun::end)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &EntryRun> {
        self.list.iter()
    }

    /// The run that has an entry.
    pub(in crate::log) fn get(&self, index: LogIndex) -> Option<&EntryRun> {
        self.first_from(index).filter(|run| run.first <= index)
    }

    /// The first run that has an entry from a position on.
    pub(in crate::log) fn first_from(&self, index: LogIndex) -> Option<&EntryRun> {
        self.list.get(self.count_before(index))
    }

    /// Bytes of the payloads in `[low, high)`. The entries of a run count as equally large.
    pub(in crate::log) fn bytes(&self, low: LogIndex, high: LogIndex) -> u64 {
        let Some(last) = self.list.back() else { return 0 };
        let before = |index: LogIndex| {
            let run = self.first_from(index).unwrap_or(last);
            let count = index.clamp(run.first, run.end()).0 - run.first.0;
            run.bytes_before + run.payload_bytes() * count / u64::from(run.count)
        };
        before(high).saturating_sub(before(low))
    }

    pub(in crate::log) fn memory_bytes(&self) -> usize {
        self.list.capacity() * size_of::<EntryRun>()
    }

    /// Adds a run in the place of those from its position on.
    pub(super) fn push(&mut self, row: &DirectoryRow, file: Rc<ArchiveFile>, offset: u64) {
        let &DirectoryRow { first, term, count, len, .. } = row;
        self.end_at(first, row.term_before);
        if self.list.is_empty() {
            self.term_before = row.term_before;
        }
        if self.list.len() == self.list.capacity() {
            self.list.reserve_exact(1 + self.list.len() / GROWTH_PART);
        }
        let (file, bytes_before) = (Some(file), self.total_bytes());
        self.list.push_back(EntryRun { term, file, first, offset, len, count, bytes_before });
    }

    /// Drops the runs that reach past `end`, and adds a hole if the others end sooner. `term` is
    /// that of the entry before `end`, or 0.
    pub(in crate::log) fn end_at(&mut self, end: LogIndex, term: Term) {
        self.list.truncate(self.count_before(end));
        let Some(first) = self.end().filter(|first| *first < end) else { return };
        match EntryRun::hole(first, end, term, self.total_bytes()) {
            Some(hole) => self.list.push_back(hole),
            None => self.list.clear(),
        }
    }

    /// Makes the runs cover the entries after `flushed` and before `end`. A hole among the flushed
    /// entries goes with all before it. Other holes get the term of a neighbour.
    pub(in crate::log) fn cover(&mut self, (flushed, mut term): (LogIndex, Term), end: LogIndex) {
        self.end_at(end, Term(0));
        let is_flushed_hole = |run: &&EntryRun| run.file.is_none() && run.first <= flushed;
        if let Some(after) = self.list.iter().rfind(is_flushed_hole).map(EntryRun::end) {
            self.forget_before(after);
        }
        let (end, bytes_before) =
            self.list.front().map_or((end, 0), |it| (it.first, it.bytes_before));
        if let Some(hole) = EntryRun::hole(flushed.next(), end, self.term_before, bytes_before) {
            self.list.push_front(hole);
            self.term_before = term;
        }
        for run in &mut self.list {
            term = term.max(run.term);
            if run.file.is_none() {
                run.term = term;
            }
        }
    }

    fn total_bytes(&self) -> u64 {
        self.list.back().map_or(0, |run| run.bytes_before + run.payload_bytes())
    }

    /// Forgets the runs that have only entries before a position.
    pub(in crate::log) fn forget_before(&mut self, index: LogIndex) {
        if let Some(last) = self.list.drain(..self.count_before(index)).next_back() {
            self.term_before = last.term;
        }
        if self.list.capacity() > 2 * self.list.len() {
            self.list.shrink_to_fit();
        }
    }

    /// The term of an entry, or of the one before the first.
    pub(in crate::log) fn term(&self, index: LogIndex) -> Option<Term> {
        let is_before = self.first() == Some(index.next()) && self.term_before != Term(0);
        if is_before { Some(self.term_before) } else { self.get(index).map(|run| run.term) }
    }

    fn count_before(&self, index: LogIndex) -> usize {
        match self.end() {
            Some(end) if end > index => self.list.partition_point(|run| run.end() <= index),
            _ => self.list.len(),
        }
    }
}
