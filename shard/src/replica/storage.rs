//! A region's part of the core's log, as the storage of its Raft node.

use crate::error::ShardError;
use pinion_engine::RegionSnapshot;
use pinion_engine::log::{Log, LogEntry};
use pinion_raft::{ConfState, Entry, EntryKind, HardState, Snapshot, Storage, StorageError};
use pinion_runtime::Instant;
use pinion_types::{LogIndex, PeerId, RegionId, Term};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// Entries that Raft has asked for and that are not in memory. Each piece has its first index and
/// its end. Every follower that is behind may need a different piece.
#[derive(Clone, Default)]
pub(crate) struct WantedEntries {
    pieces: Rc<RefCell<BTreeMap<LogIndex, LogIndex>>>,
    /// Whether a task is loading them.
    is_loading: Rc<Cell<bool>>,
    /// A piece that was just read for a member, while Raft sends it.
    offered: Rc<RefCell<Vec<Entry>>>,
}

impl WantedEntries {
    /// Whether the caller should start to load: entries are wanted, and no task loads them yet.
    pub(crate) fn begin_loading(&self) -> bool {
        !self.pieces.borrow().is_empty() && !self.is_loading.replace(true)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pieces.borrow().is_empty()
    }

    /// The task that loads the entries has ended.
    pub(crate) fn end_loading(&self) {
        self.is_loading.set(false);
    }

    /// The piece after the one that began at `after`; after the last piece, the first. So no
    /// follower has to wait because another one asks more often.
    pub(crate) fn next(&self, after: LogIndex) -> Option<(LogIndex, LogIndex)> {
        let wanted = self.pieces.borrow();
        let behind = wanted.range(after.next()..).next();
        behind.or_else(|| wanted.iter().next()).map(|(low, high)| (*low, *high))
    }

    pub(super) fn offer(&self, entries: Vec<Entry>) {
        self.offered.replace(entries);
    }

    /// Forgets all wanted entries.
    pub(crate) fn clear(&self) {
        self.pieces.borrow_mut().clear();
    }

    fn note(&self, low: LogIndex, high: LogIndex) {
        let mut wanted = self.pieces.borrow_mut();
        let there = wanted.entry(low).or_insert(high);
        *there = high.max(*there);
    }
}

/// A peer that is receiving a snapshot.
#[derive(Clone, Copy)]
pub(crate) struct SnapshotReceiver {
    pub(crate) peer: PeerId,
    has_all: bool,
}

/// A snapshot and its files.
pub(crate) struct BuiltSnapshot {
    pub(crate) snapshot: Snapshot,
    pub(crate) files: Rc<RegionSnapshot>,
    /// When the snapshot was last needed.
    pub(crate) used: Instant,
    /// The peers that are receiving the snapshot, or have it and are still behind. `None` before it
    /// was sent for the first time.
    pub(crate) receivers: Option<Vec<SnapshotReceiver>>,
}

/// The latest snapshot of a region, and whether Raft waits for one.
#[derive(Clone, Default)]
pub(crate) struct SnapshotCache(Rc<SnapshotCacheInner>);

#[derive(Default)]
struct SnapshotCacheInner {
    made: RefCell<Option<BuiltSnapshot>>,
    wanted: Cell<bool>,
    is_building: Cell<bool>,
    /// A snapshot before this index lacks members of the region, possibly its receiver.
    from: Cell<LogIndex>,
}

impl SnapshotCache {
    /// Whether the caller should make a snapshot now.
    pub(crate) fn begin(&self) -> bool {
        self.0.wanted.take() && !self.0.is_building.replace(true)
    }

    pub(crate) fn is_wanted(&self) -> bool {
        self.0.wanted.get()
    }

    /// Replaces the latest snapshot.
    pub(crate) fn set(&self, made: Option<BuiltSnapshot>) {
        self.0.is_building.set(false);
        self.0.wanted.set(false);
        *self.0.made.borrow_mut() = made;
    }

    /// The members have changed, so older snapshots are of no use to the new ones.
    pub(crate) fn members_changed(&self, at: LogIndex) {
        self.0.from.set(at);
    }

    /// The files of the snapshot at `index` for another receiver, if it is the latest snapshot.
    pub(crate) fn files(
        &self,
        index: Option<LogIndex>,
        peer: PeerId,
    ) -> Option<Rc<RegionSnapshot>> {
        self.receiver_is(index, SnapshotReceiver { peer, has_all: false })
    }

    /// A peer has received the snapshot at `index`, or a part of it.
    pub(crate) fn sent(&self, index: Option<LogIndex>, peer: PeerId, has_all: bool) {
        drop(self.receiver_is(index, SnapshotReceiver { peer, has_all }));
    }

    fn receiver_is(
        &self,
        index: Option<LogIndex>,
        receiver: SnapshotReceiver,
    ) -> Option<Rc<RegionSnapshot>> {
        let mut made = self.0.made.borrow_mut();
        let made = made.as_mut().filter(|made| Some(made.snapshot.metadata.index) == index)?;
        made.used = pinion_runtime::now();
        let receivers = made.receivers.get_or_insert_default();
        receivers.retain(|there| there.peer != receiver.peer);
        receivers.push(receiver);
        Some(made.files.clone())
    }

    /// Forgets receivers that have the snapshot and are no longer behind.
    pub(crate) fn forget_filled(&self, is_behind: impl Fn(PeerId) -> bool) {
        if let Some(receivers) =
            self.0.made.borrow_mut().as_mut().and_then(|made| made.receivers.as_mut())
        {
            receivers.retain(|receiver| !receiver.has_all || is_behind(receiver.peer));
        }
    }

    /// The index of the latest snapshot, the bytes of its files, and its receivers.
    pub(crate) fn latest(&self) -> Option<(LogIndex, u64, Option<Vec<SnapshotReceiver>>)> {
        let made = self.0.made.borrow();
        let made = made.as_ref()?;
        let bytes = made.files.files.iter().map(|file| file.bytes).sum();
        Some((made.snapshot.metadata.index, bytes, made.receivers.clone()))
    }

    /// Forgets the snapshot if nobody has needed it for `kept_for`.
    pub(crate) fn forget_unused(&self, kept_for: Duration) {
        // The core's list of snapshots also holds a reference to the files, and so does every
        // transfer.
        let is_unused = |made: &mut BuiltSnapshot| {
            made.used.elapsed() >= kept_for && Rc::strong_count(&made.files) <= 2
        };
        drop(self.0.made.borrow_mut().take_if(is_unused));
    }
}

/// The log's byte for the kind of an entry.
pub(crate) fn kind_byte(kind: EntryKind) -> u8 {
    match kind {
        EntryKind::Normal => 0,
        EntryKind::ConfChange => 1,
        EntryKind::ConfChangeV2 => 2,
    }
}

/// Converts an entry of the log to Raft's form.
///
/// # Errors
/// If the entry's kind is unknown to this version.
pub(crate) fn raft_entry(region: RegionId, entry: LogEntry) -> Result<Entry, ShardError> {
    let LogEntry { index, term, kind, payload } = entry;
    let kind = match kind {
        0 => EntryKind::Normal,
        1 => EntryKind::ConfChange,
        2 => EntryKind::ConfChangeV2,
        got => return Err(ShardError::UnknownEntryKind { region, index, got }),
    };
    Ok(Entry { term, index, kind, data: payload })
}

/// One region's part of the core's log. Entries that are not in memory are recorded in
/// [`WantedEntries`]. A task loads them and tells Raft.
pub(crate) struct PeerStorage {
    log: Log,
    region: RegionId,
    initial: (HardState, ConfState),
    wanted: WantedEntries,
    snapshots: SnapshotCache,
    /// Set whenever one of those two may wait. Each iteration asks, and they are in other cache
    /// lines.
    has_missed: Cell<bool>,
}

impl PeerStorage {
    /// The storage of a region that starts with this state.
    pub(crate) fn new(
        log: Log,
        region: RegionId,
        hard_state: HardState,
        conf_state: ConfState,
    ) -> Self {
        Self {
            log,
            region,
            initial: (hard_state, conf_state),
            wanted: WantedEntries::default(),
            snapshots: SnapshotCache::default(),
            has_missed: Cell::new(false),
        }
    }

    /// Whether an entry that the log was given has left its cache.
    pub(crate) fn is_only_on_disk(&self, index: LogIndex) -> bool {
        index <= self.last_index()
            && self.log.entries_cached(self.region, index, index.next(), 0).is_none()
    }

    /// Whether Raft has asked for entries or a snapshot that a task must get.
    pub(super) fn lacks_something(&self) -> bool {
        self.has_missed
            .update(|has| has && (!self.wanted.is_empty() || self.snapshots.is_wanted()));
        self.has_missed.get()
    }

    /// The list in which this storage records missing entries.
    pub(crate) fn wanted(&self) -> WantedEntries {
        self.wanted.clone()
    }
}

impl PeerStorage {
    /// The region's snapshots.
    pub(crate) fn snapshots(&self) -> SnapshotCache {
        self.snapshots.clone()
    }
}

impl Storage for PeerStorage {
    fn initial_state(&self) -> Result<(HardState, ConfState), StorageError> {
        Ok(self.initial.clone())
    }

    fn entries(
        &self,
        low: LogIndex,
        high: LogIndex,
        bytes_max: u64,
    ) -> Result<Vec<Entry>, StorageError> {
        let mut entries = Vec::new();
        self.entries_into(low, high, bytes_max, &mut entries)?;
        Ok(entries)
    }

    fn entries_into(
        &self,
        low: LogIndex,
        high: LogIndex,
        bytes_max: u64,
        into: &mut Vec<Entry>,
    ) -> Result<(), StorageError> {
        let is_compacted = low < self.log.first_index(self.region);
        if is_compacted && low < self.first_index() {
            return Err(StorageError::Compacted);
        }
        if high > self.last_index().next() {
            return Err(StorageError::Unavailable);
        }
        let bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
        let offered = self.wanted.offered.borrow();
        if offered.first().is_some_and(|first| first.index == low) {
            into.extend(offered.iter().take_while(|entry| entry.index < high).cloned());
            return Ok(());
        }
        // The task that reads compacted entries also checks that they may be sent.
        let cached = (!is_compacted)
            .then(|| self.log.entries_cached(self.region, low, high, bytes_max))
            .flatten();
        let Some(entries) = cached else {
            self.wanted.note(low, high);
            self.has_missed.set(true);
            return Err(StorageError::TemporarilyUnavailable);
        };
        for entry in entries {
            // Raft's error has no field for the reason, so it is logged.
            into.push(raft_entry(self.region, entry).map_err(|error| {
                log::error!("{error}");
                StorageError::Failed
            })?);
        }
        Ok(())
    }

    fn term(&self, index: LogIndex) -> Result<Term, StorageError> {
        match self.log.retained_term(self.region, index) {
            Some(term) => Ok(term),
            None if index < self.first_index() => Err(StorageError::Compacted),
            None => Err(StorageError::Unavailable),
        }
    }

    fn first_index(&self) -> LogIndex {
        self.log.first_retained(self.region)
    }

    fn last_index(&self) -> LogIndex {
        self.log.last_index(self.region)
    }

    fn snapshot(&self) -> Result<Snapshot, StorageError> {
        let made = self.snapshots.0.made.borrow();
        // If the log does not follow the snapshot, its receiver would have a gap.
        let least = self.log.first_index(self.region).previous().max(self.snapshots.0.from.get());
        match made.as_ref().filter(|made| made.snapshot.metadata.index >= least) {
            Some(made) => Ok(made.snapshot.clone()),
            None => {
                self.snapshots.0.wanted.set(true);
                self.has_missed.set(true);
                Err(StorageError::SnapshotTemporarilyUnavailable)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn pieces_that_are_wanted_take_turns() {
        let wanted = WantedEntries::default();
        assert_eq!(wanted.next(LogIndex(0)), None);
        for (low, high) in [(7, 9), (3, 20), (7, 12), (7, 8)] {
            wanted.note(LogIndex(low), LogIndex(high));
        }
        let (first, second) = ((LogIndex(3), LogIndex(20)), (LogIndex(7), LogIndex(12)));
        for (after, piece) in [(0, first), (3, second), (5, second), (7, first), (100, first)] {
            assert_eq!(wanted.next(LogIndex(after)), Some(piece), "after {after}");
        }
        wanted.clear();
        assert_eq!(wanted.next(LogIndex(0)), None);
    }

    #[test]
    fn what_an_entry_is_comes_back_from_the_log_and_is_never_guessed() {
        let entry =
            |kind| LogEntry { index: LogIndex(3), term: Term(2), kind, payload: Bytes::new() };
        for kind in [EntryKind::Normal, EntryKind::ConfChange, EntryKind::ConfChangeV2] {
            assert_eq!(raft_entry(RegionId(1), entry(kind_byte(kind))).unwrap().kind, kind);
        }
        let unknown = raft_entry(RegionId(1), entry(3));
        assert!(matches!(
            unknown,
            Err(ShardError::UnknownEntryKind { got: 3, index: LogIndex(3), .. })
        ));
    }
}
