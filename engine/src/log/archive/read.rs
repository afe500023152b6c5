//! Reading the archive: the directories at a start, and runs when their entries are asked for.

use super::format::{
    Decoder, DirectoryRow, FileLayout, HEADER_BYTES, VERSION, directory_bytes, file_name,
    file_number,
};
use super::runs::EntryRun;
use super::{Archive, ArchiveFile, Runs};
use crate::Error;
use crate::log::damage::DamagedEntries;
use crate::log::{Examined, Log, LogEntry, LogState};
use futures_util::stream::{self, StreamExt};
use pinion_runtime::cold::ColdBuffer as _;
use pinion_runtime::compiled_once;
use pinion_runtime::fs::{OpenOptions, ReadBuffer};
use pinion_types::{LogIndex, RegionId, Term};
use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// Directories or runs that a start reads at the same time.
const READS_AT_START: usize = 8;
const REPAIRED: &str = "bytes are damaged, and no entry is lost";

/// Gives the streams their runs. Returns the archive, and the damage that was found. A file without
/// a readable directory has no runs: the engine finds out whether a tree lacks its entries.
#[compiled_once(?Send)]
pub(in crate::log) async fn load(
    directory: &Path,
    state: &mut LogState,
) -> Result<(Archive, Vec<(PathBuf, String)>), Error> {
    let names = crate::engine::entries(directory).await?;
    let files = names.into_iter().filter_map(|it| Some((file_number(&it.name)?, it.len)));
    let reads = files.map(async |(number, bytes)| {
        let (path, mut decoder) = (directory.join(file_name(number)), Decoder::default());
        let (layout, rows) = read_directory(&path, bytes, &mut decoder).await?.unzip();
        let file = ArchiveFile { number, bytes, layout: layout.unwrap_or_default() };
        Ok::<_, Error>((Rc::new(file), path, rows, decoder.has_met_damage))
    });
    let (mut archive, mut damage) = (Archive::default(), Vec::new());
    let mut reads = stream::iter(reads).cold_buffered(READS_AT_START);
    while let Some(read) = reads.next().await {
        let (file, path, rows, has_repaired) = read?;
        match rows {
            Some(rows) => {
                state.add_runs(&rows, &file);
                let what = "a directory of the file is damaged, and its content is still known";
                damage.extend(has_repaired.then(|| (path, what.to_owned())));
            }
            None => damage.push((path, "the directory of the file is damaged".to_owned())),
        }
        archive.last_number = file.number;
        archive.files.push(file);
    }
    for (id, stream) in &mut state.streams {
        let Some(end) = stream.runs.end() else { continue };
        if stream.slots.first() < end && end <= stream.slots.end() {
            state.damage.twins.insert(*id, stream.slots.clone());
        }
        stream.forget_slots_before(end);
        stream.runs.end_at(stream.slots.first(), Term(0));
    }
    for (path, what) in &damage {
        log::warn!("{}: {what}", path.display());
    }
    Ok((archive, damage))
}

/// Reads and checks all runs. Leaves out the entries that are known to be flushed: they may be
/// gigabytes.
pub(in crate::log) async fn examine(
    directory: &Path,
    state: &LogState,
    examined: &mut Examined,
) -> Result<(), Error> {
    for (id, stream) in &state.streams {
        let flushed = crate::engine::flushed_by_edits(stream.edits.iter().map(|edit| &edit.2));
        for run in stream.runs.iter().filter(|run| run.file.is_some()) {
            let (path, mut decoder) = (run.path(directory), Decoder::default());
            let entries = run.read(&path, *id, &mut decoder).await?;
            if decoder.has_met_damage {
                let what =
                    format!("entries of region {id} are damaged from byte {} on", run.offset);
                examined.damage.push((path, what));
            }
            let unflushed = entries.into_iter().filter(|it| it.index > flushed);
            let there = examined.entries.entry(*id).or_default();
            there.extend(unflushed.map(|entry| (entry.index, entry)));
        }
    }
    Ok(())
}

/// Reads a stream's runs after `flushed`, and returns their damaged entries. If the segments still
/// have a damaged run, the stream goes back to its slots from there on.
#[compiled_once(?Send)]
pub(in crate::log) async fn find_damaged(
    directory: &Path,
    state: &RefCell<LogState>,
    id: RegionId,
    flushed: (LogIndex, Term),
) -> Result<DamagedEntries, Error> {
    let mut twin = state.borrow_mut().damage.twins.remove(&id);
    let is_unflushed = |run: &&EntryRun| run.end() > flushed.0.next();
    let runs: Vec<_> =
        state.borrow().streams[&id].runs.iter().filter(is_unflushed).cloned().collect();
    let reads = runs.into_iter().map(async |run| {
        let whole = run.read(&run.path(directory), id, &mut Decoder::default()).await?;
        let is_lost = |index: &LogIndex| whole.binary_search_by_key(index, |it| it.index).is_err();
        let indexes = (run.first.max(flushed.0.next()).0..run.end().0).map(LogIndex);
        Ok::<_, Error>((indexes.filter(is_lost).collect::<Vec<_>>(), run))
    });
    let mut reads = stream::iter(reads).cold_buffered(READS_AT_START);
    let mut damaged = DamagedEntries::default();
    while let Some(read) = reads.next().await {
        let (lost, run) = read?;
        let Some(newest) = lost.last() else { continue };
        // Only a hole can be divided.
        let latest = if run.file.is_some() { run.first } else { *newest };
        let Some(mut slots) = twin.take_if(|slots| slots.first() <= latest) else {
            damaged.add(&run.path(directory), lost);
            continue;
        };
        slots.forget_before(run.first);
        damaged.add(directory, lost.into_iter().filter(|index| *index < slots.first()));
        if let Some(stream) = state.borrow_mut().streams.get_mut(&id) {
            stream.slots = slots;
            stream.cover(flushed);
        }
        break;
    }
    Ok(damaged)
}

impl Log {
    /// The entries in `[low, high)` that are archived, as many from the front as are within
    /// `bytes_max`, but at least one. It ends before a later run that does not fit as a whole, and
    /// before a damaged entry.
    #[compiled_once(?Send)]
    pub(in crate::log) async fn archived_entries(
        &self,
        id: RegionId,
        low: LogIndex,
        high: LogIndex,
        bytes_max: usize,
        reads_at_once: usize,
    ) -> Result<Vec<LogEntry>, Error> {
        let (mut runs, mut next, mut bytes) = (Vec::new(), low, 0);
        while let Some(run) = self.with(id, |stream| stream.runs.get(next).cloned()).flatten()
            && next < high
            && (runs.is_empty() || bytes + run.len as usize <= bytes_max)
        {
            (next, bytes) = (run.end(), bytes + run.len as usize);
            runs.push(run);
        }
        self.0.archive.borrow_mut().runs_read += runs.len() as u64;
        let reads = runs.into_iter().map(|run| async move {
            let (path, mut decoder) = (run.path(&self.0.directory), Decoder::default());
            let read = run.read(&path, id, &mut decoder).await?;
            if decoder.has_met_damage && read.len() as u64 == run.end().0 - run.first.0 {
                log::warn!("{}: {REPAIRED}", path.display());
            }
            Ok::<_, Error>((read, run, path))
        });
        let mut reads = stream::iter(reads).cold_buffered(reads_at_once);
        let (mut entries, mut bytes) = (Vec::new(), 0);
        while let Some(read) = reads.next().await {
            let (read, run, path) = read?;
            let mut read = read.into_iter().skip_while(|entry| entry.index < low);
            for index in run.first.max(low).0..run.end().min(high).0 {
                let Some(entry) = read.next().filter(|entry| entry.index.0 == index) else {
                    let error = Error::corrupt(&path, run.offset, "archived entries are damaged");
                    return if entries.is_empty() { Err(error) } else { Ok(entries) };
                };
                bytes += entry.payload.len();
                if bytes > bytes_max && !entries.is_empty() {
                    return Ok(entries);
                }
                entries.push(entry);
            }
        }
        Ok(entries)
    }
}

impl LogState {
    /// Gives the streams the runs of a file. Their slots must then be joined to the runs.
    pub(super) fn add_runs(&mut self, rows: &[DirectoryRow], file: &Rc<ArchiveFile>) {
        let mut offset = file.layout.runs_offset(rows.len()) as u64;
        for row in rows {
            // The segments may come from an older copy than the file.
            if let Some(stream) = self.streams.get_mut(&row.stream)
                && stream.adoption() == row.adoption
                && row.first.0 + u64::from(row.count) <= stream.hard_state.value.2.next().0
            {
                stream.runs.push(row, file.clone(), offset);
            }
            offset += u64::from(row.len);
        }
    }

    /// Lets each stream's slots begin where its runs end. Runs that do not reach them are released.
    pub(super) fn join_runs(&mut self) {
        for stream in self.streams.values_mut() {
            match stream.runs.end() {
                Some(end) if end >= stream.slots.first() => stream.forget_slots_before(end),
                _ => stream.runs = Runs::default(),
            }
        }
    }
}

impl EntryRun {
    /// The run's file; the log's directory for a hole.
    fn path(&self, directory: &Path) -> PathBuf {
        self.file.as_ref().map_or(directory.to_owned(), |it| directory.join(file_name(it.number)))
    }

    /// The run's entries, without the damaged ones.
    pub(super) async fn read(
        &self,
        path: &Path,
        id: RegionId,
        decoder: &mut Decoder,
    ) -> Result<Vec<LogEntry>, Error> {
        let Some(file) = &self.file else { return Ok(Vec::new()) };
        let len = u64::from(self.len).min(file.bytes);
        let part = read_part(path, self.offset, usize::try_from(len).unwrap_or(0)).await?;
        let part = part.as_deref().unwrap_or_default();
        Ok(decoder.run(part, file.layout, id, self.first.0..self.end().0, self.term))
    }
}

/// Reads the directory at the front of a file, and its copy. `None` if both are damaged.
pub(super) async fn read_directory(
    path: &Path,
    file_bytes: u64,
    decoder: &mut Decoder,
) -> Result<Option<(FileLayout, Vec<DirectoryRow>)>, Error> {
    let front = read_directory_at(path, file_bytes, false, decoder).await?;
    if front.as_ref().is_some_and(|(layout, _)| layout.salt.is_none()) {
        return Ok(front);
    }
    // A file that was cut may end with a value that is itself a file of an archive.
    let copy =
        read_directory_at(path, file_bytes, true, decoder).await?.filter(|(layout, rows)| {
            let runs_bytes = rows.iter().map(|row| row.len as usize).sum();
            layout.file_bytes(rows.len(), runs_bytes) as u64 == file_bytes
        });
    decoder.has_met_damage |= front.is_none() || copy.is_none();
    Ok(front.or(copy))
}

async fn read_directory_at(
    path: &Path,
    file_bytes: u64,
    is_copy: bool,
    decoder: &mut Decoder,
) -> Result<Option<(FileLayout, Vec<DirectoryRow>)>, Error> {
    // The copy has the same parts, counted from the end.
    let read = async |offset: usize, len| match file_bytes.checked_sub((offset + len) as u64) {
        Some(rest) => read_part(path, if is_copy { rest } else { offset as u64 }, len).await,
        None => Ok(None),
    };
    match read(0, HEADER_BYTES).await?.and_then(|header| decoder.header(&header)) {
        Some((version @ 1..=VERSION, rows)) => {
            let part = read(HEADER_BYTES, directory_bytes(version, rows)).await?;
            Ok(part.and_then(|part| decoder.directory(&part, version)))
        }
        Some((got, _)) if !decoder.has_met_damage && !is_copy => {
            Err(Error::UnknownVersion { file: path.to_owned(), offset: 8, got, known: VERSION })
        }
        _ => Ok(None),
    }
}

/// `None` if the file is missing. No file stays open: there may be a thousand.
async fn read_part(path: &Path, offset: u64, len: usize) -> Result<Option<ReadBuffer>, Error> {
    let read = async { OpenOptions::read().open(path).await?.read_at(offset, len).await };
    match read.await {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(|source| Error::io(path, source)),
    }
}
