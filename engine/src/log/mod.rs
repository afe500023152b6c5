//! The log of a core: Raft entries and hard states of all its regions, manifest edits of their
//! trees, in one sequence of synced groups.
//!
//! What it promises:
//! - Groups are acknowledged in the order of their numbers. A group begins on a block, and no later
//!   group writes to a synced block.
//! - An append is durable as a whole or not at all: its records are in one group.
//! - `durable_through` in a group's header is the highest group known to be durable when it was
//!   written. At recovery a missing or damaged group at or below the highest one found is *damage*;
//!   above it is a *torn tail*, never acknowledged, and is cut.
//! - After a recovery the log goes on in a new segment of a higher epoch, which says at which group
//!   it begins: what stands in older segments from there on is void, so that whole groups behind a
//!   hole never come back.
//! - Segments are freed in the order of their numbers, oldest first. What is small and still needed
//!   in the oldest is written again, with the sequence that it has in its stream, and synced,
//!   before the segment is freed; replay orders by sequence. So a record that supersedes others
//!   outlives all that it supersedes: what it supersedes is in an older segment, or was not needed
//!   and not written again.
//! - A failed write is final, unless it only [lacked space](overwrite): nothing is acknowledged any
//!   more.
//!
//! Segments are written once with zeros and then recycled under a new number; direct, synchronous
//! writes to such files cost half of what writes to growing or merely allocated files do. A group
//! is written as soon as a write slot is free, and what comes meanwhile makes the next group.
//! There is one slot, or several if the disk is slow or the groups are large. Nothing waits for a
//! timer but the marker that is written when the log falls idle.

mod admission;
mod archive;
mod bounds;
mod cache;
mod chains;
mod damage;
mod entries;
mod format;
mod gaps;
mod group;
mod inspect;
mod invariants;
mod overwrite;
mod reading;
mod reclaim;
mod recover;
pub(crate) mod remains;
mod repair;
mod replay;
mod retention;
mod segments;
mod slots;
mod small_flushes;
mod stream;
mod ticket;
mod watch;
mod window;
mod writer;

#[cfg(test)]
mod tests;

pub(crate) use damage::Checker;
pub use format::{ReadBody, ReadRecord, Record};
pub(crate) use gaps::{AtGap, is_new_gap};
pub use inspect::{GroupSummary, SegmentSummary, inspect};
pub use recover::{Examined, Recovered, RecoveredStream, examine};
pub(crate) use recover::{PendingCleanup, ReadOnlyLog, open, read};
pub(crate) use repair::damaged_bytes;
pub use ticket::Ticket;
pub(crate) use watch::LogWatch;

use crate::Error;
use crate::formats::Formats;
use archive::Archive;
use bounds::Bounds;
use bytes::Bytes;
use cache::PayloadCache;
use format::{ENTRY_HEADER, GROUP_HEADER, RECORD_HEADER};
use group::GroupBytes;
use pinion_types::map::{HashMap, HashSet};
use pinion_types::{CoreId, LogIndex, RegionId, Term};
use segments::Segments;
use slots::{RecordLocation, Slot};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;
use stream::{Latest, Stream};
use writer::Writer;

/// Settings of a log.
#[derive(Clone, Debug)]
pub struct LogConfig {
    /// The core whose log it is.
    pub core: CoreId,
    /// Bytes of a segment, a multiple of 4096. Default 64 MiB. A record must fit. Too small:
    /// segments change often. Too large: space comes back late. Counterpart: raft-engine's
    /// `target-file-size`.
    pub segment_bytes: u64,
    /// Groups on their way at the same time, on a slow disk or if they are large. Default 2. One
    /// waits out every sync; more than four split groups for nothing.
    pub groups_in_flight_max: usize,
    /// Small groups are written one after the other if the disk takes less than this for a write.
    /// Default 700 us. Too small: more writes and more processor time, and nothing is durable
    /// sooner. Too large: on a slow disk an append waits for two writes.
    pub overlap_from: Duration,
    /// Bytes of appends that nobody waits for before they are written. Default 1 MiB. Too small:
    /// many small writes. Too large: a crash of the process loses more of what nobody waited for.
    pub buffer_bytes_max: usize,
    /// Bytes of entries' payloads kept in memory. Default 16 MiB. Too small: entries are read back
    /// from disk. Counterpart: TiKV's raft entry cache.
    pub cache_bytes: usize,
    /// Files that are kept once they were made, in use or to be written again; two are kept to be
    /// written again in any case. Default 4. Too small: segments are filled and removed while
    /// others wait for the device. Too large: an idle log takes much of the disk.
    pub segments_kept: usize,
    /// Whether writes are synced. False only where a test plants the bug of leaving it out.
    pub data_sync: bool,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            core: CoreId(0),
            segment_bytes: 64 << 20,
            groups_in_flight_max: 2,
            overlap_from: Duration::from_micros(700),
            buffer_bytes_max: 1 << 20,
            cache_bytes: 16 << 20,
            segments_kept: 4,
            data_sync: true,
        }
    }
}

/// What must be true of an append before its ticket is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// It is on stable storage.
    Sync,
    /// It is in the log's memory: a crash of the process may lose it. It is written with the next
    /// group, or when [`LogConfig::buffer_bytes_max`] have come together.
    Buffered,
}

/// An entry of a region's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// Its position.
    pub index: LogIndex,
    /// Its term.
    pub term: Term,
    /// The owner's meaning of the payload; 0 is a plain command.
    pub kind: u8,
    /// What it says.
    pub payload: Bytes,
}

/// What of a stream the log need not keep.
#[derive(Clone, Copy, Debug, Default)]
pub struct Released {
    /// Entries up to here: the stream's tree has flushed to there. They go once it is compacted.
    pub entries_through: LogIndex,
    /// Edits up to this sequence: they are in a manifest file.
    pub edits_through: u64,
}

/// The log of a core. Clones share it.
#[derive(Clone)]
pub struct Log(pub(in crate::log) Rc<Inner>);

struct Inner {
    directory: PathBuf,
    config: LogConfig,
    epoch: u64,
    state: RefCell<LogState>,
    segments: RefCell<Segments>,
    writer: RefCell<Writer>,
    bounds: RefCell<Bounds>,
    archive: RefCell<Archive>,
    formats: Rc<Formats>,
    /// Whether released entries are kept for others.
    retains: Cell<bool>,
    /// Retained entries have gone since the last attempt to free something.
    is_reclaim_due: Cell<bool>,
    /// Nothing is freed or archived, because the engine starts or the log closes.
    is_paused: Cell<bool>,
    waiting_for_write_slot: RefCell<Vec<Waker>>,
    waiting_for_failure: RefCell<Option<Waker>>,
    /// How many groups were written since this was last forgotten, and how long that took in all.
    write_times: Cell<(u32, Duration)>,
    failure: RefCell<Option<String>>,
    /// A rewrite of what is small in the oldest segment is on its way, or a file of the archive.
    reclaiming: Cell<bool>,
    /// See [`Log::small_holder`].
    small_holder: Cell<Option<RegionId>>,
    /// A task is about to give the pending group to the disk.
    writing_soon: Cell<bool>,
    overwrites: overwrite::Overwrites,
    segments_reused: Cell<u64>,
    records_rewritten: Cell<u64>,
}

/// The index.
#[derive(Default)]
struct LogState {
    streams: HashMap<RegionId, Stream>,
    structures: Vec<(u64, u64, Bytes)>,
    structure_sequence: u64,
    /// Streams that were removed, with the sequence of the record that says so: one that comes back
    /// goes on from there.
    removed: BTreeMap<RegionId, u64>,
    cache: PayloadCache,
    /// Streams that may have an unwritten commit index.
    noted: HashSet<RegionId>,
    /// Up to where each stream's entries were applied: what is not applied stays cached.
    applied: HashMap<RegionId, LogIndex>,
    damage: damage::Damage,
    appended_bytes: u64,
}

impl Log {
    /// The formats that the log and the trees of its core may write.
    pub(crate) fn formats(&self) -> &Rc<Formats> {
        &self.0.formats
    }

    /// Opens the log in `directory`, or makes it. The directory must exist.
    ///
    /// # Errors
    /// Damage below what was acknowledged, naming file and offset; another format; input and
    /// output.
    pub async fn open(directory: &Path, config: LogConfig) -> Result<(Self, Recovered), Error> {
        open(directory, config, AtGap::Refuse).await
    }

    /// Appends records, all in one group. The ticket is done when they are as durable as asked for;
    /// dropping it undoes nothing.
    ///
    /// What nobody waits for is taken without space too, and written when there is some: its owner
    /// goes on as if the log had it.
    pub fn append(&self, records: &[Record<'_>], durability: Durability) -> Ticket {
        match self.check_size(records).and_then(|()| self.check_append(durability)) {
            Ok(()) => self.take(records, durability),
            Err(error) => Ticket::refused(error),
        }
    }

    /// The same for records that other stores have accepted, and that this one must take. If one is
    /// larger than the segments here, it gets a segment of its size.
    pub fn append_accepted(&self, records: &[Record<'_>], durability: Durability) -> Ticket {
        match self.check_append(durability) {
            Ok(()) => self.take(records, durability),
            Err(error) => Ticket::refused(error),
        }
    }

    fn take(&self, records: &[Record<'_>], durability: Durability) -> Ticket {
        let group = {
            let mut writer = self.0.writer.borrow_mut();
            let bytes = records.iter().map(Record::encoded_len).sum();
            let group = writer.pending_group(bytes, self.group_bytes_max());
            let mut state = self.0.state.borrow_mut();
            state.appended_bytes += bytes as u64;
            let append = |record| state.append(record, group, writer.body());
            let count = records.iter().map(append).sum();
            let LogState { cache, streams, applied, .. } = &mut *state;
            cache.shrink(self.0.config.cache_bytes, streams, applied, writer.durable_through);
            writer.appended(count, durability)
        };
        self.count_records(records.len());
        self.write_soon();
        match durability {
            Durability::Sync => Ticket::waiting(group),
            Durability::Buffered => Ticket::done(),
        }
    }

    /// Bytes of the records since the log was opened, without the padding of their writes.
    pub(crate) fn appended_bytes(&self) -> u64 {
        self.0.state.borrow().appended_bytes
    }

    /// Raises a stream's commit index without a record of its own. The index is written in front of
    /// the stream's next record, or when the log falls idle or is closed. So a crash may lose it,
    /// but no flush or compaction is ahead of it. The entries up to `commit` must be in the log.
    pub fn note_commit(&self, stream: RegionId, commit: LogIndex) {
        let mut state = self.0.state.borrow_mut();
        state.noted.insert(stream);
        if let Some(stream) = state.streams.get_mut(&stream) {
            stream.hard_state.value.2 = commit;
            stream.has_unwritten_commit = true;
        }
    }

    /// Appends the commit indexes that were only noted, while the log has space.
    fn append_commits(&self) {
        if !self.takes_records() {
            return;
        }
        let noted = std::mem::take(&mut self.0.state.borrow_mut().noted);
        for id in noted {
            if let Some(record) = self.with(id, |stream| stream.unwritten_commit(id)).flatten() {
                drop(self.append(&[record], Durability::Buffered));
            }
        }
    }

    /// The number of the last group that is durable. It never goes back, unless part of the log is
    /// lost.
    pub fn durable_through(&self) -> u64 {
        self.0.writer.borrow().durable_through
    }

    /// Makes everything that was appended so far durable.
    pub async fn sync(&self) -> Result<(), Error> {
        let ticket = self.0.writer.borrow_mut().sync_ticket();
        self.write_pending();
        match ticket {
            Some(ticket) => ticket.await,
            None => self.check_failure(),
        }
    }

    /// The position of a stream's first entry.
    pub fn first_index(&self, stream: RegionId) -> LogIndex {
        self.with(stream, Stream::first_index).unwrap_or(LogIndex(1))
    }

    /// The position of a stream's last entry; the one before the first when there is none.
    pub fn last_index(&self, stream: RegionId) -> LogIndex {
        self.with(stream, Stream::last_index).unwrap_or_default()
    }

    /// The term of a stream's entry, of the compacted one too; `None` when it is not there.
    pub fn term(&self, stream: RegionId, index: LogIndex) -> Option<Term> {
        self.with(stream, |stream| stream.term(index))
            .unwrap_or((index == LogIndex(0)).then_some(Term(0)))
    }

    /// Bytes of the payloads of a stream's entries in `[low, high)`, as far as they are there. It
    /// costs no more for many than for few.
    pub fn entry_bytes(&self, stream: RegionId, low: LogIndex, high: LogIndex) -> u64 {
        self.with(stream, |stream| stream.entry_bytes(low, high)).unwrap_or_default()
    }

    /// A stream's hard state: term, vote, commit index.
    pub fn hard_state(&self, stream: RegionId) -> (Term, u64, LogIndex) {
        self.with(stream, |stream| stream.hard_state.value).unwrap_or_default()
    }

    /// How often the stream's region has changed cores.
    pub fn generation(&self, stream: RegionId) -> u64 {
        self.with(stream, |stream| stream.generation.value).unwrap_or_default()
    }

    /// The sequence of the stream's last record.
    pub fn last_sequence(&self, stream: RegionId) -> u64 {
        self.with(stream, |stream| stream.sequence).unwrap_or_default()
    }

    /// Gives no record of a stream a sequence up to `through` any more: something that is not in
    /// the log counts on what had them.
    pub(crate) fn skip_sequences(&self, stream: RegionId, through: u64) {
        if let Some(stream) = self.0.state.borrow_mut().streams.get_mut(&stream) {
            stream.sequence = stream.sequence.max(through);
        }
    }

    fn with<T>(&self, stream: RegionId, read: impl FnOnce(&Stream) -> T) -> Option<T> {
        self.0.state.borrow().streams.get(&stream).map(read)
    }

    /// Segments made of files that had been segments before, and records written again, since the
    /// log was opened.
    pub(crate) fn reuse(&self) -> (u64, u64) {
        (self.0.segments_reused.get(), self.0.records_rewritten.get())
    }

    /// The stream's entries up to here were applied: they need not stay in memory.
    pub fn applied(&self, stream: RegionId, index: LogIndex) {
        self.0.state.borrow_mut().applied.insert(stream, index);
    }

    /// Whether a stream has not applied an entry while the cache turned over twice. Such a stream
    /// should take no more, or it would fill the cache that all streams share.
    pub fn is_overdue(&self, id: RegionId) -> bool {
        let state = self.0.state.borrow();
        state.streams.get(&id).zip(state.applied.get(&id)).is_some_and(|(stream, applied)| {
            state.cache.evicted_past(&stream.payloads, *applied) > self.0.config.cache_bytes as u64
        })
    }

    /// Notes what of a stream is not needed any more; its space is used again when all before it is
    /// free.
    pub fn release(&self, stream: RegionId, released: Released) {
        if let Some(stream) = self.0.state.borrow_mut().streams.get_mut(&stream) {
            if !self.0.retains.get() {
                stream.needed_from = LogIndex(u64::MAX);
            }
            stream.release(released.entries_through, released.edits_through);
        }
        self.reclaim();
    }

    /// Forgets a stream: a record says so, and nothing of it is needed.
    pub fn remove_stream(&self, stream: RegionId) {
        drop(self.append(&[Record::Remove { stream }], Durability::Buffered));
        self.reclaim();
    }

    /// Bytes of memory of the cached entries: within `LogConfig::cache_bytes`, but for those that
    /// are not applied or not durable yet.
    pub fn cached_bytes(&self) -> usize {
        self.0.state.borrow().cache.bytes()
    }

    /// Bytes of disk that the log has in use: all of every segment but the last, of which what is
    /// written counts.
    pub fn live_bytes(&self) -> u64 {
        self.0.segments.borrow().live_bytes()
    }

    fn no_such_entry(&self, stream: RegionId, wanted: LogIndex) -> Error {
        Error::NoSuchEntry {
            stream,
            wanted,
            first: self.first_index(stream),
            last: self.last_index(stream),
        }
    }
}

impl LogState {
    /// Encodes a record into a group's body, and takes it into the index. Returns the number of
    /// records that it has encoded.
    fn append(&mut self, record: &Record<'_>, group: u64, body: &mut GroupBytes) -> usize {
        let id = record.stream();
        if let Record::Structure { payload } = record {
            self.structure_sequence += 1;
            body.push(record, self.structure_sequence);
            self.structures.push((self.structure_sequence, group, Bytes::copy_from_slice(payload)));
            return 1;
        }
        let stream = self.streams.entry(id).or_insert_with(|| Stream {
            sequence: self.removed.get(&id).copied().unwrap_or_default(),
            ..Stream::default()
        });
        let commit =
            stream.unwritten_commit(id).filter(|_| !matches!(record, Record::HardState { .. }));
        if let Some(commit) = commit {
            stream.sequence += 1;
            body.push(&commit, stream.sequence);
            (stream.hard_state.sequence, stream.hard_state.group) = (stream.sequence, group);
        }
        stream.has_unwritten_commit = false;
        stream.sequence += 1;
        let sequence = stream.sequence;
        body.push(record, sequence);
        match *record {
            Record::Entry { index, term, kind, payload, .. } => {
                let len = u32::try_from(payload.len()).expect("a record fits into a segment");
                let offset =
                    u32::try_from(body.len() - GROUP_HEADER - payload.len()).expect("a group fits");
                let location = RecordLocation { group, offset, len };
                stream.slots.put(index, Slot { term, kind, sequence, location, is_whole: true });
                if !stream.substitutes.is_empty() {
                    stream.substitutes.split_off(&index);
                }
                stream.payloads.push(index, payload.clone());
                self.cache.note(id, index, payload.len());
            }
            Record::HardState { term, vote, commit, .. } => {
                stream.hard_state = Latest { value: (term, vote, commit), sequence, group };
            }
            Record::Compact { index, term, .. } => {
                stream.compact(Latest { value: (index, term), sequence, group });
            }
            Record::Edit { payload, .. } => {
                stream.edits.push_back((sequence, group, Bytes::copy_from_slice(payload)));
            }
            Record::Adopt { generation, .. } => {
                let generation = Latest { value: generation, sequence, group };
                *stream = Stream { sequence, generation, ..Stream::default() };
            }
            Record::Remove { .. } => {
                self.streams.remove(&id);
                self.applied.remove(&id);
                self.removed.insert(id, sequence);
            }
            Record::Structure { .. } => unreachable!("handled above"),
        }
        1 + usize::from(commit.is_some())
    }
}

/// Bytes that a record takes beside its payload.
pub(crate) const RECORD_OVERHEAD_BYTES: usize = RECORD_HEADER + ENTRY_HEADER;
