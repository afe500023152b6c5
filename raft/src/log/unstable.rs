//! The entries and the snapshot that are not known to be durable, and the latest durable entries.
//!
//! The queue holds the log from `first` on without a gap. Entries below `offset` are durable. They
//! stay only until they are handed out for applying, so that a steady flow does not read back from
//! storage what it has just written. Their size is bounded by [`KEPT_BYTES_MAX`]. Entries from
//! `offset` on are unstable, and the write of those from `offset_in_progress` on has not begun.
//!
//! Invariants: `first <= offset <= offset_in_progress <= first + entries.len()`. The entry at
//! position `i` of the queue has the index `first + i`. Entries in the queue cannot have been
//! compacted, since they are not applied.

use std::collections::VecDeque;

use pinion_types::{LogIndex, Term};

use super::EntryId;
use crate::logger::{LogSink, say};
use crate::{Entry, Snapshot};

/// Bytes of durable entries that are kept for applying.
const KEPT_BYTES_MAX: u64 = 1 << 20;
/// Capacity that an empty queue keeps, in entries.
const CAPACITY_KEPT: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Unstable {
    entries: VecDeque<Entry>,
    first: LogIndex,
    offset: LogIndex,
    offset_in_progress: LogIndex,
    /// Bytes of the entries below `offset`.
    kept_bytes: u64,
    snapshot: Option<Box<Snapshot>>,
    snapshot_in_progress: bool,
}

/// The distance between two indexes of entries in memory.
fn distance(from: LogIndex, to: LogIndex) -> usize {
    usize::try_from(to.0 - from.0).unwrap_or(usize::MAX)
}

/// Returns how many of the entries fit into a batch that already has `size` bytes, and the size of
/// the batch then. The first entry of a batch always fits.
fn fitting<'a>(
    entries: impl Iterator<Item = &'a Entry>,
    mut size: u64,
    bytes_max: u64,
) -> (usize, u64) {
    let mut count = 0;
    for entry in entries {
        if size > 0 && size + entry.size_bytes() > bytes_max {
            break;
        }
        size += entry.size_bytes();
        count += 1;
    }
    (count, size)
}

impl Unstable {
    /// An empty queue: the log continues at `offset`.
    pub(crate) fn new(offset: LogIndex) -> Self {
        Self { first: offset, offset, offset_in_progress: offset, ..Self::default() }
    }

    /// The index after the last entry.
    fn end(&self) -> LogIndex {
        LogIndex(self.first.0 + u64::try_from(self.entries.len()).unwrap_or(0))
    }

    /// The first index whose entry is in memory.
    pub(crate) fn first(&self) -> LogIndex {
        self.first
    }

    /// The first index whose entry is not known to be durable.
    pub(crate) fn offset(&self) -> LogIndex {
        self.offset
    }

    pub(crate) fn offset_in_progress(&self) -> LogIndex {
        self.offset_in_progress
    }

    /// How many entries are not known to be durable.
    pub(crate) fn len(&self) -> usize {
        distance(self.offset, self.end())
    }

    pub(crate) fn snapshot(&self) -> Option<&Snapshot> {
        self.snapshot.as_deref()
    }

    /// The snapshot, if its write has not begun.
    pub(crate) fn next_snapshot(&self) -> Option<&Snapshot> {
        self.snapshot().filter(|_| !self.snapshot_in_progress)
    }

    /// The term at `index`, if it is in memory.
    pub(crate) fn term(&self, index: LogIndex) -> Option<Term> {
        if index < self.first {
            return self
                .snapshot()
                .filter(|snapshot| snapshot.metadata.index == index)
                .map(|snapshot| snapshot.metadata.term);
        }
        self.entries.get(distance(self.first, index)).map(|entry| entry.term)
    }

    /// The entries in `[low, high)`, all of which are in memory.
    pub(crate) fn range(&self, low: LogIndex, high: LogIndex) -> impl Iterator<Item = &Entry> {
        self.entries.range(distance(self.first, low)..distance(self.first, high))
    }

    /// Copies the entries from `low` to `last`, as long as their bytes and the `size` bytes before
    /// them stay within `bytes_max`. The first entry of a batch always fits. All the entries must
    /// be in memory. Returns the bytes so far.
    pub(crate) fn copy_into(
        &self,
        low: LogIndex,
        last: LogIndex,
        size: u64,
        bytes_max: u64,
        into: &mut Vec<Entry>,
    ) -> u64 {
        let (count, size) = fitting(self.range(low, last.next()), size, bytes_max);
        if into.capacity() == 0 {
            // This vector belongs to one message and does not grow again.
            into.reserve_exact(count);
        }
        into.extend(self.range(low, last.next()).take(count).cloned());
        size
    }

    /// Removes and returns the durable entries up to `last`, as many as fit into `bytes_max` but at
    /// least one. The queue must begin with them. They are handed out for applying, so the queue no
    /// longer needs them. Returns their bytes.
    pub(crate) fn take_durable(
        &mut self,
        last: LogIndex,
        bytes_max: u64,
        into: &mut Vec<Entry>,
    ) -> u64 {
        let most = distance(self.first, last.next().min(self.offset));
        let (count, size) = fitting(self.entries.range(..most), 0, bytes_max);
        into.reserve(count);
        for _ in 0..count {
            into.extend(self.entries.pop_front());
        }
        self.first.0 += u64::try_from(count).unwrap_or(0);
        self.kept_bytes -= size;
        self.shrink();
        size
    }

    pub(crate) fn has_next_entries(&self) -> bool {
        self.offset_in_progress < self.end()
    }

    /// Copies the entries whose write has not begun.
    pub(crate) fn next_entries_into(&self, into: &mut Vec<Entry>) {
        into.extend(self.range(self.offset_in_progress, self.end()).cloned());
    }

    /// The write of all entries has begun.
    pub(crate) fn accept_in_progress(&mut self) {
        self.offset_in_progress = self.end();
        self.snapshot_in_progress = self.snapshot.is_some();
    }

    /// Everything up to `id` is durable, and no write in progress can replace it.
    pub(crate) fn stable_to(&mut self, id: EntryId, applying: LogIndex, logger: &LogSink) {
        if id.index < self.offset || id.index >= self.end() {
            if self.snapshot().is_some_and(|snapshot| snapshot.metadata.index == id.index) {
                say!(
                    logger,
                    Info,
                    "entry at index {} matched unstable snapshot; ignoring",
                    id.index
                );
            } else {
                say!(
                    logger,
                    Info,
                    "entry at index {} missing from unstable log; ignoring",
                    id.index
                );
            }
            return;
        }
        let term = self.entries[distance(self.first, id.index)].term;
        if term != id.term {
            say!(
                logger,
                Info,
                "entry at (index,term)=({},{}) mismatched with entry at ({},{term}) in unstable \
                 log; ignoring",
                id.index,
                id.term,
                id.index
            );
            return;
        }
        let durable = self.range(self.offset, id.index.next()).map(Entry::size_bytes).sum::<u64>();
        self.kept_bytes += durable;
        self.offset = id.index.next();
        self.offset_in_progress = self.offset_in_progress.max(self.offset);
        self.release(applying);
    }

    /// Everything up to `applying` was handed out for applying. The durable part of it need not
    /// stay in memory.
    pub(crate) fn release(&mut self, applying: LogIndex) {
        while self.first < self.offset
            && (self.first <= applying || self.kept_bytes > KEPT_BYTES_MAX)
        {
            let Some(entry) = self.entries.pop_front() else { break };
            self.kept_bytes -= entry.size_bytes();
            self.first = self.first.next();
        }
        self.shrink();
    }

    /// Frees the memory that a burst of entries has needed.
    fn shrink(&mut self) {
        let capacity = self.entries.capacity();
        if capacity > CAPACITY_KEPT && self.entries.len() < capacity / 8 {
            self.entries.shrink_to(CAPACITY_KEPT.max(2 * self.entries.len()));
        }
    }

    /// The snapshot at `index` is durable and applied.
    pub(crate) fn stable_snapshot_to(&mut self, index: LogIndex) {
        if self.snapshot().is_some_and(|snapshot| snapshot.metadata.index == index) {
            self.snapshot = None;
            self.snapshot_in_progress = false;
        }
    }

    /// Replaces everything by a snapshot.
    pub(crate) fn restore(&mut self, snapshot: Box<Snapshot>) {
        let offset = snapshot.metadata.index.next();
        *self = Self { snapshot: Some(snapshot), ..Self::new(offset) };
    }

    /// Appends the entry after the last one.
    pub(crate) fn push(&mut self, entry: Entry) {
        assert!(entry.index == self.end(), "an entry would leave a gap");
        self.entries.push_back(entry);
    }

    /// Appends entries that begin at `from`. They replace all entries from that index on.
    pub(crate) fn truncate_and_append(
        &mut self,
        from: LogIndex,
        entries: impl IntoIterator<Item = Entry>,
        logger: &LogSink,
    ) {
        if from != self.end() {
            self.truncate(from, logger);
        }
        self.entries.extend(entries);
    }

    fn truncate(&mut self, from: LogIndex, logger: &LogSink) {
        if from <= self.offset {
            say!(logger, Info, "replace the unstable entries from index {from}");
            // These entries replace durable ones: from here on the log is unstable.
            self.offset = from;
        } else {
            say!(logger, Info, "truncate the unstable entries before index {from}");
        }
        self.offset_in_progress = self.offset_in_progress.min(from);
        if from < self.first {
            self.entries.clear();
            self.first = from;
        } else {
            self.entries.truncate(distance(self.first, from));
        }
        self.kept_bytes =
            self.range(self.first, self.offset.min(from)).map(Entry::size_bytes).sum();
    }

    /// The queue's capacity, in entries.
    #[cfg(test)]
    pub(crate) fn capacity(&self) -> usize {
        self.entries.capacity()
    }

    /// `last` is the last entry of the log.
    #[inline]
    pub(crate) fn check_invariants(&self, last: EntryId) {
        let indexes = [self.first, self.offset, self.offset_in_progress, self.end()];
        assert!(indexes.is_sorted(), "first <= offset <= offset_in_progress <= end: {indexes:?}");
        assert_eq!(self.end(), last.index.next(), "the queue reaches to the end of the log");
        assert!(
            self.entries.iter().map(|entry| entry.index.0).eq(self.first.0..self.end().0),
            "the queue has no gap"
        );
        assert!(
            self.entries.iter().map(|entry| entry.term).chain([last.term]).is_sorted(),
            "terms in a log never decrease"
        );
        assert_eq!(
            self.range(self.first, self.offset).map(Entry::size_bytes).sum::<u64>(),
            self.kept_bytes,
            "the kept bytes are those of the durable entries"
        );
    }
}
