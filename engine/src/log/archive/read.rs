//! Reading the archive: the directories at a start, and runs when their entries are asked for.

use super::format::{Decoder, HEADER_BYTES, Row, VERSION, file_name, file_number, runs_offset};
use super::runs::Run;
use super::{Archive, ArchiveFile, Runs};
use crate::Error;
use crate::log::{Examined, Log, LogEntry, State};
use futures_util::stream::{self, StreamExt};
use pinion_runtime::compiled_once;
use pinion_runtime::fs::{self, OpenOptions, ReadBuffer};
use pinion_types::{LogIndex, RegionId};
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// Directories that a start reads at the same time.
const READS_AT_START: usize = 8;
const MENDED: &str = "a byte is damaged; the checksum says what it was";

/// Gives the streams their runs. Returns the archive, and the damage that was found. A file without
/// a readable directory has no runs: the engine finds out whether a tree lacks its entries.
#[compiled_once(?Send)]
pub(in crate::log) async fn load(
    directory: &Path,
    state: &mut State,
) -> Result<(Archive, Vec<(PathBuf, String)>), Error> {
    let names = fs::read_dir(directory).await.map_err(|source| Error::io(directory, source))?;
    let files = names
        .into_iter()
        .filter_map(|it| Some(ArchiveFile { number: file_number(&it.name)?, bytes: it.len }));
    let reads = files.map(async |file| {
        let (path, mut decoder) = (directory.join(file_name(file.number)), Decoder::default());
        let rows = read_directory(&path, file.bytes, &mut decoder).await;
        (Rc::new(file), path, rows, decoder.has_mended)
    });
    let (mut archive, mut damage) = (Archive::default(), Vec::new());
    let mut reads = stream::iter(reads).buffered(READS_AT_START);
    while let Some((file, path, rows, has_mended)) = reads.next().await {
        match rows? {
            Some(rows) => {
                state.add_runs(&rows, &file);
                damage.extend(has_mended.then(|| (path, MENDED.to_owned())));
            }
            None => damage.push((path, "the directory of the file is damaged".to_owned())),
        }
        archive.last_number = file.number;
        archive.files.push(file);
    }
    state.join_runs();
    for (path, what) in &damage {
        log::warn!("{}: {what}", path.display());
    }
    Ok((archive, damage))
}

/// Reads and checks all runs. Leaves out the entries that are known to be flushed: they may be
/// gigabytes.
pub(in crate::log) async fn examine(
    directory: &Path,
    state: &State,
    examined: &mut Examined,
) -> Result<(), Error> {
    for (id, stream) in &state.streams {
        let flushed = crate::engine::flushed_by_edits(stream.edits.iter().map(|edit| &edit.2));
        for run in stream.runs.iter() {
            let (path, mut decoder) = (run.path(directory), Decoder::default());
            match run.read(&path, *id, &mut decoder).await {
                Ok(entries) => {
                    let unflushed = entries.into_iter().filter(|entry| entry.index > flushed);
                    let there = examined.entries.entry(*id).or_default();
                    there.extend(unflushed.map(|entry| (entry.index, entry)));
                    examined.damage.extend(decoder.has_mended.then(|| (path, MENDED.to_owned())));
                }
                Err(error) if error.damage().is_some() => {
                    let what = format!("entries are damaged from byte {} on", run.offset);
                    examined.damage.push((path, what));
                }
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

impl Log {
    /// The entries in `[low, high)` that are archived, as many from the front as are within
    /// `bytes_max`, but at least one. It ends before a later run that does not fit as a whole.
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
            let read = run.read(&path, id, &mut decoder).await;
            if read.is_ok() && decoder.has_mended {
                log::warn!("{}: {MENDED}", path.display());
            }
            read
        });
        let mut reads = stream::iter(reads).buffered(reads_at_once);
        let (mut entries, mut bytes) = (Vec::new(), 0);
        while let Some(read) = reads.next().await {
            for entry in read?.into_iter().filter(|entry| (low..high).contains(&entry.index)) {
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

impl State {
    /// Gives the streams the runs of a file. [`join_runs`](Self::join_runs) must follow.
    pub(super) fn add_runs(&mut self, rows: &[Row], file: &Rc<ArchiveFile>) {
        let mut offset = runs_offset(rows.len()) as u64;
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

impl Run {
    fn path(&self, directory: &Path) -> PathBuf {
        directory.join(file_name(self.file.number))
    }

    async fn read(
        &self,
        path: &Path,
        id: RegionId,
        decoder: &mut Decoder,
    ) -> Result<Vec<LogEntry>, Error> {
        let len = u64::from(self.len).min(self.file.bytes);
        let part = read_part(path, self.offset, usize::try_from(len).unwrap_or(0)).await?;
        let entries = decoder.run(&part, id, self.first.0..self.end().0, self.term);
        entries.ok_or_else(|| Error::corrupt(path, self.offset, "archived entries are damaged"))
    }
}

/// `None` if the directory is damaged.
async fn read_directory(
    path: &Path,
    file_bytes: u64,
    decoder: &mut Decoder,
) -> Result<Option<Vec<Row>>, Error> {
    match decoder.header(&read_part(path, 0, HEADER_BYTES).await?) {
        Some((VERSION, rows)) if runs_offset(rows) as u64 <= file_bytes => {
            let len = runs_offset(rows) - HEADER_BYTES;
            Ok(decoder.directory(&read_part(path, HEADER_BYTES as u64, len).await?))
        }
        Some((VERSION, _)) | None => Ok(None),
        Some((got, _)) => {
            Err(Error::UnknownVersion { file: path.to_owned(), offset: 8, got, known: VERSION })
        }
    }
}

/// No file stays open: there may be a thousand.
async fn read_part(path: &Path, offset: u64, len: usize) -> Result<ReadBuffer, Error> {
    let read = async { OpenOptions::read().open(path).await?.read_at(offset, len).await };
    read.await.map_err(|source| match source.kind() {
        std::io::ErrorKind::NotFound => Error::corrupt(path, 0, "the file is missing"),
        _ => Error::io(path, source),
    })
}
