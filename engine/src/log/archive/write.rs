//! Moving entries from the segments to the archive, one file at a time.
//!
//! The index says where each entry will stand in the file. So the segments are read once, in their
//! own order, and each entry is copied straight to its location.

use super::format::{self, DirectoryRow, FileLayout, RUN_HEADER_BYTES};
use super::{ArchiveFile, MARKER, PROVISIONAL};
use crate::Error;
use crate::formats::Format;
use crate::log::format::{ENTRY_HEADER, GROUP_HEADER};
use crate::log::slots::RecordLocation;
use crate::log::stream::Stream;
use crate::log::{Durability, Log, LogState, Record};
use pinion_runtime::compiled_once;
use pinion_runtime::fs::{self, Buffer};
use pinion_types::{LogIndex, RegionId};
use std::path::Path;
use std::rc::Rc;

/// A file is made in one part in so many of the entry cache's memory. Too small: many short runs,
/// each with a read and an item of the index.
const FILE_PART: u64 = 2;
/// A run ends when it has so many bytes. Too large: a reader of a few entries reads many.
const RUN_BYTES: u32 = 128 << 10;
/// Bytes of one read or write. Too large: the log's own writes wait behind it.
const IO_BYTES: usize = 512 << 10;

/// Entries that are to be archived: those of these streams in the groups below `end`.
pub(in crate::log) struct ArchiveJob {
    pub(in crate::log) end: u64,
    pub(in crate::log) streams: Vec<RegionId>,
}

/// The content of one file.
#[derive(Default)]
struct ArchivePlan {
    layout: FileLayout,
    rows: Vec<DirectoryRow>,
    moves: Vec<Move>,
    runs_bytes: usize,
}

/// An entry, its row, and its offset among the runs.
struct Move {
    from: RecordLocation,
    index: LogIndex,
    to: usize,
    row: u32,
    kind: u8,
}

impl LogState {
    /// The position before which a stream's slots can be archived to empty the groups below `end`.
    pub(in crate::log) fn archivable(&self, id: RegionId, stream: &Stream, end: u64) -> LogIndex {
        let applied = self.applied.get(&id).copied().unwrap_or_default();
        stream.slots.end_below(end).min(applied.min(stream.hard_state.value.2).next())
    }

    /// Plans a file with the oldest entries of a job, of about `bytes` with the plan itself.
    fn plan(&self, job: &ArchiveJob, bytes: u64, layout: FileLayout) -> ArchivePlan {
        let streams = || job.streams.iter().filter_map(|id| Some((*id, self.streams.get(id)?)));
        let bytes_below = |group| -> u64 {
            let of_stream = |(id, stream): (RegionId, &Stream)| {
                let (first, end) = (stream.slots.first(), self.archivable(id, stream, group));
                let overhead = (layout.entry_header_bytes() + size_of::<Move>()) as u64;
                stream.slots.bytes(first, end) + end.0.saturating_sub(first.0) * overhead
            };
            streams().map(of_stream).sum()
        };
        let (mut low, mut high) = (0, job.end);
        while low < high {
            let middle = u64::midpoint(low, high);
            match bytes_below(middle) <= bytes {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        let mut plan = ArchivePlan { layout, ..ArchivePlan::default() };
        for (id, stream) in streams() {
            plan.add(id, stream, self.archivable(id, stream, high));
        }
        plan
    }
}

impl ArchivePlan {
    fn add(&mut self, id: RegionId, stream: &Stream, end: LogIndex) {
        let slots = stream.slots.iter().take_while(|(index, slot)| *index < end && slot.is_whole);
        for (index, slot) in slots {
            let goes_on = |row: &mut DirectoryRow| {
                (row.stream, row.term) == (id, slot.term) && row.len < RUN_BYTES
            };
            let mut row = self.rows.pop_if(goes_on).unwrap_or_else(|| DirectoryRow {
                stream: id,
                adoption: stream.adoption(),
                first: index,
                term: slot.term,
                term_before: stream.known_term(index.previous()).unwrap_or_default(),
                count: 0,
                len: 0,
            });
            let header = if row.count == 0 { RUN_HEADER_BYTES } else { 0 };
            let bytes = header + self.layout.entry_header_bytes() + slot.location.len as usize;
            self.moves.push(Move {
                from: slot.location,
                index,
                to: self.runs_bytes + header,
                row: u32::try_from(self.rows.len()).expect("a file has few runs"),
                kind: slot.kind,
            });
            self.runs_bytes += bytes;
            row.count += 1;
            row.len += u32::try_from(bytes).expect("a record fits into a segment");
            self.rows.push(row);
        }
    }
}

impl Log {
    /// Starts to write the next file of the job. Ends the job if nothing is left of it. No segment
    /// is freed meanwhile, and no entry changes its location.
    pub(in crate::log) fn continue_job(&self) {
        let Some(job) = self.0.archive.borrow_mut().job.take() else { return };
        let is_salted = self.formats().is_allowed(Format::ArchiveChecksums);
        let salt = is_salted.then(|| (pinion_runtime::random_u64() >> 32) as u32);
        let bytes = self.0.config.cache_bytes as u64 / FILE_PART;
        let plan = self.0.state.borrow().plan(&job, bytes, FileLayout { salt });
        if plan.rows.is_empty() || !self.may_archive() {
            return;
        }
        self.0.archive.borrow_mut().job = Some(job);
        self.0.reclaiming.set(true);
        let log = self.clone();
        pinion_runtime::spawn(async move {
            if let Err(error) = log.write_file(plan).await {
                log::warn!("the log's entries stay in their segments for now: {error}");
                // The owner allows it again soon. Until then nothing retained is given up.
                log.0.archive.borrow_mut().is_allowed = None;
            }
            log.0.archive.borrow_mut().buffer_bytes = 0;
            log.0.reclaiming.set(false);
            log.reclaim();
        });
    }

    pub(in crate::log) fn may_archive(&self) -> bool {
        self.0.archive.borrow().is_allowed == Some(true) && self.0.segments.borrow().has_space()
    }

    #[compiled_once(?Send)]
    async fn write_file(&self, plan: ArchivePlan) -> Result<(), Error> {
        self.check_segments()?;
        self.append_commits();
        if !self.has_had_archive() {
            drop(self.append(&[Record::Structure { payload: MARKER }], Durability::Buffered));
        }
        self.sync().await?;
        let ArchivePlan { layout, rows, moves, runs_bytes } = plan;
        let offset = layout.runs_offset(rows.len());
        let mut content = vec![0; layout.file_bytes(rows.len(), runs_bytes)];
        self.0.archive.borrow_mut().buffer_bytes = content.len() + size_of_val(&moves[..]);
        self.copy_entries(layout, &rows, moves, &mut content[offset..]).await?;
        layout.finish(&mut content, &rows);
        let (directory, number) = (&self.0.directory, self.0.archive.borrow().last_number + 1);
        let path = directory.join(format::file_name(number));
        if let Err(source) = write_durably(directory, &path, &content).await {
            // The file may not exist; ignore the error.
            let _ = fs::remove_file(directory.join(PROVISIONAL)).await;
            return Err(Error::io(&path, source));
        }
        let file = Rc::new(ArchiveFile { number, bytes: content.len() as u64, layout });
        let (mut state, mut archive) = (self.0.state.borrow_mut(), self.0.archive.borrow_mut());
        state.add_runs(&rows, &file);
        state.join_runs();
        for stream in state.streams.values_mut() {
            stream.trim();
        }
        archive.files.push(file);
        archive.last_number = number;
        archive.files_written += 1;
        Ok(())
    }

    async fn copy_entries(
        &self,
        layout: FileLayout,
        rows: &[DirectoryRow],
        mut moves: Vec<Move>,
        runs: &mut [u8],
    ) -> Result<(), Error> {
        let mut copy = |entry: &Move, payload: &[u8]| {
            let row = &rows[entry.row as usize];
            layout.encode_entry(&mut runs[entry.to..], row, entry.index, entry.kind, payload)
        };
        moves.retain(|entry| {
            let cached = self.with(rows[entry.row as usize].stream, |stream| {
                stream.slots.get(entry.index).filter(|slot| slot.location == entry.from)?;
                Some(copy(entry, stream.payloads.get(entry.index)?))
            });
            cached.flatten().is_none()
        });
        moves.sort_unstable_by_key(|entry| (entry.from.group, entry.from.offset));
        let mut rest = &moves[..];
        while !rest.is_empty() {
            let (file, path, starts) = self.next_read(rest);
            let entries = rest.split_off(..starts.len()).expect("a read has some of the entries");
            let within = |start: u64| usize::try_from(start - starts[0]).expect("a read is small");
            let end_of =
                |at: usize| within(starts[at]) + ENTRY_HEADER + entries[at].from.len as usize;
            let read = file.read_at(starts[0], end_of(entries.len() - 1)).await;
            let read = read.map_err(|source| Error::io(&path, source))?;
            for (at, entry) in entries.iter().enumerate() {
                let is_whole = read.get(within(starts[at])..end_of(at)).is_some_and(|record| {
                    let (header, payload) = record.split_at(ENTRY_HEADER);
                    copy(entry, payload).to_le_bytes() == header[16..20]
                });
                if !is_whole {
                    let error = Error::corrupt(&path, starts[at], "an entry is damaged");
                    self.note_damaged(rows[entry.row as usize].stream, entry.index, &error);
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// The segment of the first entry, and where those begin in it that come with one read.
    fn next_read(&self, moves: &[Move]) -> (fs::File, std::path::PathBuf, Vec<u64>) {
        let segments = self.0.segments.borrow();
        let locate = |entry: &Move| {
            let (segment, group) = segments.locate(entry.from.group).expect("the group stays");
            (segment, group + (GROUP_HEADER + entry.from.offset as usize - ENTRY_HEADER) as u64)
        };
        let (first, begin) = locate(&moves[0]);
        let near = moves.iter().map(locate).take_while(|(segment, start)| {
            segment.number == first.number && start - begin < IO_BYTES as u64
        });
        (first.file.clone(), segments.path_of(first.number), near.map(|(_, start)| start).collect())
    }
}

async fn write_durably(directory: &Path, path: &Path, content: &[u8]) -> std::io::Result<()> {
    let provisional = directory.join(PROVISIONAL);
    let file = fs::create_provisional(&provisional).await?;
    file.allocate(content.len() as u64).await?;
    for (piece, offset) in content.chunks(IO_BYTES).zip((0..).step_by(IO_BYTES)) {
        let mut buffer = Buffer::new(piece.len());
        buffer.copy_from_slice(piece);
        file.write_at(buffer, offset).await?;
    }
    file.sync_data().await?;
    fs::rename(&provisional, path).await?;
    fs::sync_dir(directory).await
}
