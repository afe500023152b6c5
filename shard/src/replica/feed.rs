//! What a peer keeps for watches, which read its log.
//!
//! The log does not say which of its entries have changed nothing, nor where the log of a merged
//! region goes on. Every peer remembers the latest of both. While its region is watched, it also
//! keeps the latest entries from compaction.

mod ranges;
mod tail;

pub(crate) use ranges::{Tracked, Waiter, Woken};
pub(crate) use tail::{Tail, Tails};

use super::Peer;
use pinion_capnp::watch::LogPosition;
use pinion_engine::batch::BatchView;
use pinion_runtime::{Instant, now, random_u64};
use pinion_types::{ColumnFamily, LogIndex, RegionId, Term, Timestamp};
use ranges::{Ranges, Step};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

/// Entries without effect that a peer remembers, while its region is watched and otherwise.
const VOID_WATCHED_MAX: usize = 4096;
const VOID_MAX: usize = 256;
/// Merges that it remembers.
const MERGES_MAX: usize = 16;
/// A watched region keeps the entries of at least this time.
const KEPT_FOR: Duration = Duration::from_secs(2);
/// A region counts as watched for so long after a reader's call.
const WATCHED_FOR: Duration = Duration::from_secs(5);

/// A peer's state for watches.
pub(crate) struct Feed {
    /// Only a peer that was ever watched has them.
    ranges: OnceCell<Rc<Ranges>>,
    entries_read: Cell<u64>,
    /// The entries after `known_after` that have changed nothing, in their order.
    void: RefCell<VecDeque<LogIndex>>,
    known_after: Cell<LogIndex>,
    merges: RefCell<VecDeque<Merged>>,
    watched: Cell<Option<Watched>>,
    /// The cluster's id and a term, and a timestamp that was issued after both had begun.
    pub(crate) witness: Cell<Option<((u64, Term), Timestamp)>>,
}

/// What a feed takes along to another core.
pub(super) struct FeedHandover {
    void: VecDeque<LogIndex>,
    known_after: LogIndex,
    merges: VecDeque<Merged>,
    watched: Option<Watched>,
}

/// A region that was merged into this one.
#[derive(Clone)]
struct Merged {
    source: RegionId,
    /// The version in which the source was frozen, and so took no writes.
    version: u64,
    entry: (LogIndex, Term),
}

#[derive(Clone, Copy)]
struct Watched {
    last_call: Instant,
    /// The entries after this one stay.
    kept_after: LogIndex,
    /// The applied index at a later time. It is the next `kept_after`.
    sample: (Instant, LogIndex),
}

impl Feed {
    /// The state of a peer that has applied its log up to an index.
    pub(super) fn new(applied: LogIndex) -> Self {
        Self {
            ranges: OnceCell::new(),
            entries_read: Cell::new(0),
            void: RefCell::default(),
            known_after: Cell::new(applied),
            merges: RefCell::default(),
            watched: Cell::new(None),
            witness: Cell::new(None),
        }
    }

    pub(super) fn remembered(&self) -> FeedHandover {
        FeedHandover {
            void: self.void.borrow().clone(),
            known_after: self.known_after.get(),
            merges: self.merges.borrow().clone(),
            watched: self.watched.get(),
        }
    }

    /// Continues the feed of a peer on another core that had applied the same entries.
    pub(super) fn take_over(&self, remembered: FeedHandover) {
        self.void.replace(remembered.void);
        self.known_after.set(remembered.known_after);
        self.merges.replace(remembered.merges);
        self.watched.set(remembered.watched);
    }

    /// Whether a reader has called lately.
    pub(crate) fn is_watched(&self) -> bool {
        self.watched().is_some()
    }

    /// Counts an entry that a reader has decoded.
    pub(crate) fn count_entry_read(&self) {
        self.entries_read.update(|count| count + 1);
    }

    /// The entries that readers have decoded at this peer.
    pub(crate) fn entries_read(&self) -> u64 {
        self.entries_read.get()
    }

    /// Whether an applied entry has had its effect. `None` if the peer does not know any more.
    pub(crate) fn had_effect(&self, index: LogIndex) -> Option<bool> {
        (index > self.known_after.get()).then(|| self.void.borrow().binary_search(&index).is_err())
    }

    /// Notes that an entry has changed nothing.
    pub(super) fn note_void(&self, index: LogIndex) {
        let count_max = if self.is_watched() { VOID_WATCHED_MAX } else { VOID_MAX };
        let mut void = self.void.borrow_mut();
        while void.len() >= count_max {
            self.known_after.set(void.pop_front().expect("it is not empty"));
        }
        void.push_back(index);
    }

    /// Notes that an entry has merged a region, frozen in a version, into this one.
    pub(crate) fn note_merge(&self, source: RegionId, version: u64, entry: (LogIndex, Term)) {
        let mut merges = self.merges.borrow_mut();
        if merges.len() == MERGES_MAX {
            merges.pop_front();
        }
        merges.push_back(Merged { source, version, entry });
    }

    /// The entry after which this log continues that of another region, if that was read to its
    /// end.
    pub(crate) fn continuation_of(&self, position: &LogPosition) -> Option<(LogIndex, Term)> {
        let is_it = |it: &&Merged| (it.source, it.version) == (position.region, position.version);
        self.merges.borrow().iter().find(is_it).map(|merged| merged.entry)
    }

    /// The index through which readers allow a compaction of the log.
    pub(super) fn compactable_through(&self) -> LogIndex {
        self.watched().map_or(LogIndex(u64::MAX), |watched| watched.kept_after)
    }

    fn watched(&self) -> Option<Watched> {
        self.watched.get().filter(|watched| watched.last_call.elapsed() < WATCHED_FOR)
    }
}

impl Peer {
    /// Notes the call of a reader that has read the log up to an index.
    pub(crate) fn note_reader(&self, index: LogIndex) {
        let (last_call, applied) = (now(), self.applied().0);
        let sample = (last_call, applied);
        self.feed.watched.set(Some(match self.feed.watched() {
            None => Watched { last_call, kept_after: index.min(applied), sample },
            Some(Watched { sample: (at, index), .. }) if last_call.since(at) >= KEPT_FOR => {
                Watched { last_call, kept_after: index, sample }
            }
            Some(watched) => Watched { last_call, ..watched },
        }));
    }

    /// The position of a reader that has read all applied entries.
    pub(crate) fn log_end(&self) -> LogPosition {
        let region = self.region();
        let mut position = LogPosition::after(self.applied(), self.id, &region.start);
        position.version = region.epoch.version;
        position
    }

    /// Notes from now on which entries concern the stored keys `[start, end)` of a family.
    pub(crate) fn track(&self, family: ColumnFamily, start: &[u8], end: &[u8]) -> Tracked {
        let ranges = self.feed.ranges.get_or_init(|| Ranges::new(random_u64()));
        ranges.track(family, (start, end), self.applied().0)
    }

    /// Tells the readers of a batch's keys that it is being applied. It is of the entries through
    /// an index.
    pub(super) fn tell_readers(&self, batch: BatchView<'_>, through: LogIndex) {
        if let Some(ranges) = self.feed.ranges.get() {
            ranges.note_writes(batch, Step { after: self.applied(), through });
        }
    }

    /// Tells all readers of the entry at an index, which is being applied.
    pub(super) fn tell_all_readers(&self, index: LogIndex) {
        self.tell_readers_by_end(|_| true, index);
    }

    /// Tells the readers whose ranges go beyond the end that the split at an index is giving the
    /// region.
    pub(super) fn tell_readers_of_end(&self, end: &[u8], index: LogIndex) {
        self.tell_readers_by_end(|own| !end.is_empty() && own > end, index);
    }

    fn tell_readers_by_end(&self, is_meant: impl Fn(&[u8]) -> bool, through: LogIndex) {
        if let Some(ranges) = self.feed.ranges.get() {
            ranges.note_by_end(is_meant, Step { after: self.applied(), through });
        }
    }

    /// Wakes all readers, because the peer applies no more writes.
    pub(crate) fn dismiss_readers(&self) {
        if let Some(ranges) = self.feed.ranges.get() {
            ranges.dismiss();
        }
    }

    /// Forgets the log, which a snapshot at an index is replacing.
    pub(super) fn restart_feed(&self, index: LogIndex) {
        self.tell_all_readers(index);
        self.feed.void.take();
        self.feed.known_after.set(index);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_that_is_forgotten_is_not_taken_for_one_with_effect() {
        let feed = Feed::new(LogIndex(10));
        let effects = |indexes: [u64; 4]| indexes.map(|index| feed.had_effect(LogIndex(index)));
        feed.note_void(LogIndex(12));
        assert_eq!(effects([10, 11, 12, 13]), [None, Some(true), Some(false), Some(true)]);
        (20..).take(VOID_MAX).for_each(|index| feed.note_void(LogIndex(index)));
        assert_eq!(effects([11, 12, 13, 20]), [None, None, Some(true), Some(false)]);
    }
}
