//! From the files to the log's state.
//!
//! 1. Every file's header is read; those without a header of their own number are free. The live
//!    segments are the unbroken run of numbers that ends with the highest.
//! 2. Groups are read in the order of their numbers. A segment of a higher epoch says at which
//!    group it begins; what older segments hold from there on is void.
//! 3. At the first group that is missing the log ends. If some group behind the hole says that the
//!    missing one was durable, that is damage. All is read again, and what can be used of that
//!    group is: see [`repair`](super::repair) and [`gaps`].
//! 4. Records are taken in by stream and sequence, and then the runs of the archive.
//! 5. A new segment with a higher epoch is begun before anything is appended; the last one, if no
//!    group that counts is in it and it has no other name.
//!
//! Only the last step changes files, so a start can take it when it knows that it will go on.

use super::archive::{self, MARKER};
use super::chains::next_epoch;
use super::damage::Checker;
use super::format::{BLOCK, GROUP_HEADER, ReadBody, SegmentHeader};
use super::gaps::{self, AtGap};
use super::reading::{FoundGroup, Scanned};
use super::segments::{Segment, Segments, Spare};
use super::stream::Stream;
use super::writer::Writer;
use super::{Inner, Log, LogConfig, LogEntry, LogState};
use crate::Error;
use bytes::Bytes;
use pinion_runtime::compiled_once;
use pinion_runtime::fs::{self, File, OpenOptions};
use pinion_types::{CoreId, LogIndex, RegionId, Term};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// What a start finds in a log.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// The streams.
    pub streams: BTreeMap<RegionId, RecoveredStream>,
    /// The structure records, oldest first.
    pub structures: Vec<Bytes>,
    /// Groups that were cut off: written, never acknowledged, behind a hole.
    pub cut_groups: u64,
}

/// What a log holds, without opening it.
#[derive(Clone, Debug, Default)]
pub struct Examined {
    /// What a start would find.
    pub recovered: Recovered,
    /// Segments with a header.
    pub segments: usize,
    /// Groups that count.
    pub groups: usize,
    /// Damage that does not keep a start from going on: the file, and what is wrong with it.
    pub damage: Vec<(PathBuf, String)>,
    /// Entries of each stream that are in the files, by index.
    pub entries: BTreeMap<RegionId, BTreeMap<LogIndex, LogEntry>>,
}

/// What a start finds of a stream.
#[derive(Clone, Debug, Default)]
pub struct RecoveredStream {
    /// How often the region changed cores.
    pub generation: u64,
    /// Term, vote (0 for none), commit index.
    pub hard_state: (Term, u64, LogIndex),
    /// The log is compacted through this position.
    pub compacted: (LogIndex, Term),
    /// The position of the last entry.
    pub last_index: LogIndex,
    /// The edits that are not released, with their sequences.
    pub edits: Vec<(u64, Bytes)>,
    /// The positions of entries whose payloads are damaged.
    pub damaged: Vec<LogIndex>,
}

/// What a start would find in the log in `directory`, with the entries that it holds. Nothing is
/// changed.
///
/// # Errors
/// Whatever [`Log::open`] would refuse: damage below what was acknowledged, a missing segment,
/// another format.
pub async fn examine(directory: &Path, core: CoreId) -> Result<Examined, Error> {
    Ok(ReadOnlyLog::examine(directory, core, AtGap::Refuse).await?.0)
}

/// The index of a log that was read and not opened.
pub(crate) struct ReadOnlyLog {
    directory: PathBuf,
    state: RefCell<LogState>,
}

impl ReadOnlyLog {
    pub(crate) fn checker(&self) -> Checker<'_> {
        Checker { directory: &self.directory, state: &self.state }
    }

    #[compiled_once(?Send)]
    pub(crate) async fn examine(
        directory: &Path,
        core: CoreId,
        at_gap: AtGap,
    ) -> Result<(Examined, Self), Error> {
        let mut entries: BTreeMap<RegionId, BTreeMap<LogIndex, LogEntry>> = BTreeMap::new();
        let mut look = |group: &FoundGroup, bytes: &[u8]| {
            for record in &group.records {
                if let ReadBody::Entry { index, term, kind, offset, len, is_whole: true } =
                    record.body
                {
                    let payload = Bytes::copy_from_slice(&bytes[GROUP_HEADER + offset..][..len]);
                    let entry = LogEntry { index, term, kind, payload };
                    entries.entry(record.stream).or_default().insert(index, entry);
                }
            }
        };
        let (Scanned { live, .. }, reading, gaps) =
            gaps::read(directory, core, None, at_gap, &mut look).await?;
        let (segments, groups) = (live.len(), reading.groups.len());
        let (cut, mut damage) = (reading.cut, reading.repaired);
        let mut state = reading.replay.finish(gaps);
        damage.extend(archive::load(directory, &mut state).await?.1);
        for (id, stream) in &state.streams {
            if let Some(entries) = entries.get_mut(id) {
                // A tree may still lack entries that Raft has compacted.
                entries.retain(|index, entry| stream.known_term(*index) == Some(entry.term));
            }
        }
        entries.retain(|id, _| state.streams.contains_key(id));
        let mut examined =
            Examined { recovered: state.recovered(cut), segments, groups, damage, entries };
        archive::examine(directory, &state, &mut examined).await?;
        Ok((examined, Self { directory: directory.to_owned(), state: state.into() }))
    }
}

/// Opens the log in `directory`.
pub(crate) async fn open(
    directory: &Path,
    config: LogConfig,
    at_gap: AtGap,
) -> Result<(Log, Recovered), Error> {
    let (log, recovered, unbegun) = read(directory, config, at_gap).await?;
    unbegun.begin(&log).await?;
    Ok((log, recovered))
}

/// What is to be done to the files of a log before anything is appended.
pub(crate) struct PendingCleanup {
    useless: Vec<PathBuf>,
    /// Whether the file after the live segments is ready.
    is_spare_ready: bool,
    /// For each live segment, whether it may have groups that are not durable.
    needs_sync: Vec<bool>,
    next_group: u64,
}

/// Reads the log in `directory`, and changes nothing. Until [`PendingCleanup::begin`], entries can
/// be read but not appended. A directory that is missing counts as empty.
#[compiled_once(?Send)]
pub(crate) async fn read(
    directory: &Path,
    config: LogConfig,
    at_gap: AtGap,
) -> Result<(Log, Recovered, PendingCleanup), Error> {
    let (core, bytes) = (config.core, Some(config.segment_bytes));
    let (Scanned { live, ready, useless, .. }, reading, gaps) =
        gaps::read(directory, core, bytes, at_gap, &mut |_, _| {}).await?;
    let epoch = next_epoch(live.iter().map(|segment| segment.header.epoch).max().unwrap_or(0));
    let mut segments = Segments::new(directory, &config, reading.first);
    let mut needs_sync = Vec::new();
    for (position, segment) in live.iter().enumerate() {
        let file = OpenOptions::read().open(&segment.path).await;
        let file = file.map_err(|source| Error::io(&segment.path, source))?;
        let SegmentHeader { number, first_group, size, .. } = segment.header;
        let mut end = BLOCK as u64;
        for (_, group) in reading.groups.iter().filter(|(at, _)| *at == position) {
            segments.note_group(group.number, number, group.offset);
            end = group.end;
        }
        let is_last = position + 1 == live.len();
        let mut groups = reading.groups.iter();
        needs_sync.push(
            is_last || groups.any(|(at, group)| *at == position && group.number > reading.durable),
        );
        segments.live.push_back(Segment {
            number,
            file,
            size: size.min(segment.len.next_multiple_of(BLOCK as u64)),
            first_group: first_group.min(reading.next),
            end,
        });
    }
    segments.last_number = live.last().map_or(0, |last| last.header.number);
    let next_group = reading.next;
    let unbegun = PendingCleanup { useless, is_spare_ready: ready, needs_sync, next_group };
    let mut state = reading.replay.finish(gaps);
    let (archive, _) = archive::load(directory, &mut state).await?;
    let recovered = state.recovered(reading.cut);
    let log = Log(Rc::new(Inner {
        directory: directory.to_owned(),
        epoch,
        state: RefCell::new(state),
        segments: RefCell::new(segments),
        writer: RefCell::new(Writer::new(next_group)),
        bounds: RefCell::default(),
        archive: RefCell::new(archive),
        retains: Cell::new(false),
        is_reclaim_due: Cell::new(false),
        is_paused: Cell::new(false),
        formats: Rc::default(),
        waiting_for_write_slot: RefCell::default(),
        waiting_for_failure: RefCell::default(),
        write_times: Cell::default(),
        failure: RefCell::default(),
        reclaiming: Cell::new(false),
        small_holder: Cell::new(None),
        writing_soon: Cell::new(false),
        overwrites: super::overwrite::Overwrites::default(),
        segments_reused: Cell::new(0),
        records_rewritten: Cell::new(0),
        config,
    }));
    Ok((log, recovered, unbegun))
}

impl PendingCleanup {
    /// Makes the log ready for appends.
    #[compiled_once(?Send)]
    pub(crate) async fn begin(self, log: &Log) -> Result<(), Error> {
        let Inner { directory, config, state, segments, .. } = &*log.0;
        let notes = state.borrow().damage.gaps.new_notes();
        // The notes must come before any other change of the log.
        for note in notes {
            fs::write_atomically(&note, &[]).await.map_err(|source| Error::io(&note, source))?;
        }
        let removed = remove_in_order(directory, &self.useless).await;
        removed.map_err(|source| Error::io(directory, source))?;
        for (position, needs_sync) in self.needs_sync.into_iter().enumerate() {
            let number = segments.borrow().live[position].number;
            let path = segments.borrow().path_of(number);
            let failed = |source| Error::io(&path, source);
            let file = reopen(&path, config.data_sync).await?;
            if needs_sync {
                // What a process that was killed had written and not synced is found like anything
                // else, and is built upon from here on.
                file.sync_data().await.map_err(failed)?;
            }
            segments.borrow_mut().live[position].file = file;
        }
        let number = segments.borrow().last_number + 1;
        // The next spare takes the name of one that is shared.
        if self.is_spare_ready && !log.is_shared(number).await? {
            let path = segments.borrow().path_of(number);
            let file = reopen(&path, config.data_sync).await?;
            let mut segments = segments.borrow_mut();
            segments.last_number = number;
            segments.spare = Some(Spare { number, file, size: config.segment_bytes });
        }
        log.begin_epoch(self.next_group).await
    }
}

impl Log {
    /// A stream as a start would find it now.
    pub(crate) fn recovered_stream(&self, id: RegionId) -> Option<RecoveredStream> {
        self.with(id, Stream::recovered)
    }

    /// Begins a segment of the new epoch, durably: from here on what stood behind the end can't
    /// come back.
    async fn begin_epoch(&self, first_group: u64) -> Result<(), Error> {
        // A start that nothing was written after leaves a segment that can be begun again: if its
        // new header is torn, it counts for nothing, as before.
        let last = self.0.segments.borrow().live.back().map(|last| last.number);
        let mut empty = None;
        if let Some(last) = last
            && !self.is_shared(last).await?
        {
            empty = self.0.segments.borrow_mut().take_unused();
        }
        if empty.is_none() && self.0.segments.borrow().spare.is_none() {
            self.make_first_spare().await?;
        }
        empty = empty.or_else(|| self.0.segments.borrow_mut().spare.take());
        let empty = empty.expect("a segment was just made ready");
        let (number, size, file) = self.0.segments.borrow_mut().begin(empty, first_group);
        let path = self.0.segments.borrow().path_of(number);
        let mut block = fs::Buffer::new(BLOCK);
        self.segment_header(number, size, first_group).encode(&mut block);
        file.write_at(block, 0).await.map_err(|source| Error::io(&path, source))?;
        self.prepare_spare();
        Ok(())
    }

    /// Whether a segment's file also belongs to a copy of the data directory.
    async fn is_shared(&self, number: u64) -> Result<bool, Error> {
        let path = self.0.segments.borrow().path_of(number);
        fs::has_other_names(&path).await.map_err(|source| Error::io(&path, source))
    }
}

async fn remove_in_order(directory: &Path, files: &[PathBuf]) -> std::io::Result<()> {
    fs::sync_dir(directory).await?;
    for path in files {
        fs::remove_file(path).await?;
        fs::sync_dir(directory).await?;
    }
    Ok(())
}

async fn reopen(path: &Path, data_sync: bool) -> Result<File, Error> {
    let options = if data_sync { OpenOptions::write().data_sync() } else { OpenOptions::write() };
    options.open(path).await.map_err(|source| Error::io(path, source))
}

impl LogState {
    fn recovered(&self, cut_groups: u64) -> Recovered {
        let streams = self.streams.iter().map(|(id, stream)| (*id, stream.recovered()));
        let structures = self.structures.iter().map(|(_, _, payload)| payload.clone());
        let structures = structures.filter(|payload| payload != MARKER).collect();
        Recovered { streams: streams.collect(), structures, cut_groups }
    }
}

impl Stream {
    fn recovered(&self) -> RecoveredStream {
        let edits = self.edits.iter().map(|(sequence, _, payload)| (*sequence, payload.clone()));
        let damaged = self.slots.iter().filter(|(_, slot)| !slot.is_whole);
        RecoveredStream {
            generation: self.generation.value,
            hard_state: self.hard_state.value,
            compacted: self.compacted.value,
            last_index: self.last_index(),
            edits: edits.collect(),
            damaged: damaged.map(|(index, _)| index).collect(),
        }
    }
}
