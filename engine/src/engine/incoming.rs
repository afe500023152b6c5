//! A region snapshot on its way in: the files of `incoming/<region>/`.
//!
//! `DESCRIPTION` is written first. A file is `<number>.part` until all of it is there and synced,
//! then it gets a table's name. A try that finds the identical description goes on where an earlier
//! one stopped: with whole files, and with as much of a part as was synced for certain. Before
//! anything is installed every table is opened and every checksum in it verified.

use super::snapshot::{SNAPSHOT_CHUNK_BYTES_MAX, SnapshotDescription, SnapshotFile};
use super::{Engine, removal};
use crate::Error;
use crate::manifest::{TableRef, table_file_name};
use crate::table::{Table, TableId};
use bytes::Bytes;
use pinion_runtime::fs::{self, ALIGNMENT, Buffer, File, OpenOptions};
use pinion_runtime::{Instant, JoinHandle, TaskQueue, compiled_once, spawn_in};
use pinion_types::RegionId;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

/// The name of the file that says what is received.
const DESCRIPTION: &str = "DESCRIPTION";
/// Bytes that are buffered before they are written.
const WRITE_BYTES: usize = 64 << 10;
/// A write of more bytes goes on while the next chunk comes. A sender that spares callers sends
/// smaller chunks, and sets its pace by the time that their writes take.
const AWAITED_BYTES_MAX: usize = 256 << 10;
/// The longest time over which the check of a file is spread, and its lowest rate.
const VERIFY_TIME_MAX: Duration = Duration::from_secs(3);
const VERIFY_BYTES_PER_MS_MIN: u64 = 20_000;
/// A part is synced at every multiple of so many bytes, before anything behind that is written.
const SYNC_BYTES: u64 = 4 << 20;

/// A region snapshot on its way in. Dropping it leaves what is there for another try.
pub struct IncomingSnapshot {
    pub(super) description: SnapshotDescription,
    pub(super) directory: PathBuf,
    files: Vec<IncomingFile>,
    /// A write failed: what is on the disk behind the last sync is not known.
    is_broken: bool,
    is_verified: bool,
    /// The sender spares no callers, and so the checks do not pause either.
    is_hurried: bool,
    receives: Rc<ReceiveGuard>,
}

/// One file on its way in.
struct IncomingFile {
    file: SnapshotFile,
    /// Bytes that were given to the disk: whole blocks, until the file is whole.
    written: u64,
    /// Bytes behind those that were written.
    tail: Vec<u8>,
    open: Option<File>,
    /// The last write, until its end was seen.
    writing: Option<JoinHandle<Result<(), Error>>>,
    is_whole: bool,
    /// When its first chunk came, until it is checked.
    begun: Option<Instant>,
    /// The check of the whole file, which goes on while the next one comes.
    verifying: Option<JoinHandle<Result<(), Error>>>,
}

impl IncomingFile {
    fn received(&self) -> u64 {
        self.written + self.tail.len() as u64
    }
}

/// The right to receive a snapshot of a region, which one has at a time.
struct ReceiveGuard {
    engine: Engine,
    region: RegionId,
}

impl Drop for ReceiveGuard {
    fn drop(&mut self) {
        self.engine.0.receiving.borrow_mut().remove(&self.region);
    }
}

/// Where snapshots on their way in are.
pub(super) fn incoming_directory(data_dir: &Path) -> PathBuf {
    data_dir.join("incoming")
}

fn part_name(file: u64) -> String {
    format!("{file:010}.part")
}

impl Engine {
    /// Begins to receive a snapshot of a region, which need not be on this core, or goes on with
    /// one of the identical description. What an earlier try with another description left is
    /// removed.
    ///
    /// # Errors
    /// When the description is of an unknown version, damaged, or another region's; when a snapshot
    /// of the region is being received already; when the directory cannot be made or read.
    pub async fn receive_snapshot(
        &self,
        region: RegionId,
        description: &[u8],
    ) -> Result<IncomingSnapshot, Error> {
        let decoded = SnapshotDescription::decode(description)?;
        if decoded.region != region {
            return Err(Error::SnapshotRefused {
                region,
                what: "the description is of another region",
            });
        }
        if !self.0.receiving.borrow_mut().insert(region) {
            return Err(Error::SnapshotRefused { region, what: "one is being received already" });
        }
        let receives = Rc::new(ReceiveGuard { engine: self.clone(), region });
        let directory = self.incoming_directory_of(region);
        if !matches!(read_description(&directory).await?, Some(there) if there == description) {
            removal::remove_directory(&directory).await?;
            let failed = |source| Error::io(&directory, source);
            let base = &self.0.options.data_dir;
            let within =
                directory.strip_prefix(base).expect("what comes in is within the data directory");
            // Without files there is nothing that another try could go on with.
            if decoded.state.tables.is_empty() {
                fs::create_dir_all(&directory).await.map_err(failed)?;
            } else {
                fs::create_dir_durably(base, within).await.map_err(failed)?;
                let path = directory.join(DESCRIPTION);
                fs::write_atomically(path, description).await.map_err(failed)?;
            }
        }
        let files = find_files(&directory, &decoded).await?;
        Ok(IncomingSnapshot {
            description: decoded,
            directory,
            files,
            is_broken: false,
            is_verified: false,
            is_hurried: false,
            receives,
        })
    }

    /// Whether the disk has no space for a snapshot, but would have without the tables that its
    /// region has now.
    ///
    /// # Errors
    /// When the description cannot be decoded, or the disk does not tell its space.
    pub async fn snapshot_fits_only_alone(&self, description: &[u8]) -> Result<bool, Error> {
        let decoded = SnapshotDescription::decode(description)?;
        let old = self.tree(decoded.region).map_or(0, |tree| tree.size().table_bytes);
        Ok(old > 0 && (1..=old).contains(&self.space_lacking(&decoded, description.len()).await?))
    }

    /// Whether the disk has no space for a snapshot. The errors are those of
    /// [`snapshot_fits_only_alone`](Self::snapshot_fits_only_alone).
    pub async fn snapshot_lacks_space(&self, description: &[u8]) -> Result<bool, Error> {
        let decoded = SnapshotDescription::decode(description)?;
        Ok(self.space_lacking(&decoded, description.len()).await? > 0)
    }

    /// Removes what earlier tries have received of a region's snapshot, unless one is under way.
    pub async fn discard_incoming(&self, region: RegionId) {
        if !self.0.receiving.borrow_mut().insert(region) {
            return;
        }
        // No try begins while the files are removed.
        let _receives = ReceiveGuard { engine: self.clone(), region };
        if let Err(error) = removal::remove_directory(&self.incoming_directory_of(region)).await {
            log::warn!("region {region}: a part of a snapshot stays on the disk: {error}");
        }
    }

    /// Bytes that the disk lacks for a snapshot.
    async fn space_lacking(
        &self,
        decoded: &SnapshotDescription,
        description_bytes: usize,
    ) -> Result<u64, Error> {
        let blocks = |bytes: u64| bytes.next_multiple_of(ALIGNMENT as u64);
        let files: u64 = decoded.files().iter().map(|file| blocks(file.bytes)).sum();
        // The files of an earlier try are either used or removed.
        let earlier = fs::read_dir(self.incoming_directory_of(decoded.region)).await;
        let earlier: u64 = earlier.iter().flatten().map(|entry| blocks(entry.len)).sum();
        let base = &self.0.options.data_dir;
        let free = fs::available_bytes(base).await.map_err(|source| Error::io(base, source))?;
        let install = if self.copies_tables() { files } else { 0 };
        let needed = files + install + blocks(description_bytes as u64);
        Ok(needed.saturating_sub(free.saturating_add(earlier)))
    }

    pub(super) fn incoming_directory_of(&self, region: RegionId) -> PathBuf {
        incoming_directory(&self.0.options.data_dir).join(region.to_string())
    }

    /// Removes what was received of a snapshot of a region that is no more. Who receives one at the
    /// moment has to discard it.
    #[compiled_once(?Send)]
    pub(super) async fn remove_incoming(&self, region: RegionId) {
        if self.0.receiving.borrow().contains(&region) {
            return;
        }
        let directory = self.incoming_directory_of(region);
        if let Err(error) = removal::remove_directory(&directory).await {
            log::warn!("{} will go with the next start: {error}", directory.display());
        }
    }

    /// Removes what was received of snapshots that regions of this core do not need any more.
    pub(super) async fn remove_outdated_incoming(&self) -> Result<(), Error> {
        for name in removal::names(&incoming_directory(&self.0.options.data_dir)).await? {
            let Some(region) = name.parse().ok().and_then(|id| self.region(RegionId(id))) else {
                continue;
            };
            let directory = self.incoming_directory_of(region.id);
            let description = read_description(&directory).await?;
            let decoded =
                description.and_then(|description| SnapshotDescription::decode(&description).ok());
            // One that cannot be read is of another version, or was being removed: nobody goes on
            // with it.
            if decoded.is_none_or(|decoded| decoded.position().0 <= region.tree.applied().0) {
                removal::remove_directory(&directory).await?;
            }
        }
        Ok(())
    }
}

pub(super) async fn read_description(directory: &Path) -> Result<Option<Vec<u8>>, Error> {
    let path = directory.join(DESCRIPTION);
    let failed = |source| Error::io(&path, source);
    if !fs::exists(&path).await.map_err(failed)? {
        return Ok(None);
    }
    fs::read(&path).await.map(Some).map_err(failed)
}

/// What of each file is there and can be built on.
async fn find_files(
    directory: &Path,
    description: &SnapshotDescription,
) -> Result<Vec<IncomingFile>, Error> {
    let entries = remove_shared_parts(directory).await;
    let entries = entries.map_err(|source| Error::io(directory, source))?;
    let len_of = |name: &str| {
        let index = entries.binary_search_by(|entry| entry.name.as_str().cmp(name)).ok()?;
        entries.get(index).map(|entry| entry.len)
    };
    let receiving = |file: SnapshotFile| {
        let is_whole = len_of(&table_file_name(file.number)) == Some(file.bytes);
        let part = len_of(&part_name(file.number)).unwrap_or(0).min(file.bytes);
        // What is there behind a multiple says that all before it is durable.
        let certain = part.saturating_sub(1) / SYNC_BYTES * SYNC_BYTES;
        let written = if is_whole { file.bytes } else { certain };
        IncomingFile {
            file,
            written,
            tail: Vec::new(),
            open: None,
            writing: None,
            is_whole,
            begun: None,
            verifying: None,
        }
    };
    Ok(description.files().into_iter().map(receiving).collect())
}

/// Removes the partial tables that have another name: a copy of the data directory may have
/// completed such a file, and use it. Returns the remaining entries, sorted.
async fn remove_shared_parts(directory: &Path) -> std::io::Result<Vec<fs::DirEntry>> {
    let mut kept = Vec::new();
    for entry in fs::read_dir(directory).await? {
        let path = directory.join(&entry.name);
        if path.extension().is_some_and(|it| it == "part") && fs::has_other_names(&path).await? {
            fs::remove_file(&path).await?;
        } else {
            kept.push(entry);
        }
    }
    Ok(kept)
}

impl IncomingSnapshot {
    /// What it is.
    pub fn description(&self) -> &SnapshotDescription {
        &self.description
    }

    /// How many bytes of each file are there, from its beginning.
    pub fn progress(&self) -> Vec<(u64, u64)> {
        self.files.iter().map(|receiving| (receiving.file.number, receiving.received())).collect()
    }

    /// Whether `offset` is within a file, and bytes before it have yet to come.
    pub fn lacks_bytes_before(&self, file: u64, offset: u64) -> bool {
        let is_ahead = |it: &IncomingFile| it.received() < offset && offset < it.file.bytes;
        !self.is_broken && self.files.iter().any(|it| it.file.number == file && is_ahead(it))
    }

    /// Takes the next bytes of a file, of which `crc32` is the checksum.
    ///
    /// # Errors
    /// When the checksum does not match, the bytes are not the next ones, are too many, or reach
    /// beyond the file's end: nothing was taken then. When they or the bytes before cannot be
    /// written: the snapshot is to be received anew, which goes on with what is there.
    pub async fn write(
        &mut self,
        file: u64,
        offset: u64,
        data: Bytes,
        crc32: u32,
    ) -> Result<(), Error> {
        let region = self.description.region;
        let refused = |what| Err(Error::SnapshotRefused { region, what });
        if self.is_broken {
            return refused("a write failed before; it is to be received anew");
        }
        let Some(receiving) = self.files.iter_mut().find(|receiving| receiving.file.number == file)
        else {
            return refused("it has no such file");
        };
        if data.len() > SNAPSHOT_CHUNK_BYTES_MAX {
            return refused("a chunk is too long");
        }
        if offset != receiving.received() {
            return refused("a chunk is not the next one");
        }
        if offset + data.len() as u64 > receiving.file.bytes {
            return refused("a chunk reaches beyond its file's end");
        }
        if crc32fast::hash(&data) != crc32 {
            return refused("a chunk's checksum does not match");
        }
        receiving.begun.get_or_insert_with(pinion_runtime::now);
        receiving.tail.extend_from_slice(&data);
        // Until it is known that the write went well.
        self.is_broken = true;
        if receiving.received() == receiving.file.bytes {
            receiving.end(&self.directory, &self.receives).await?;
            self.start_verifying(file);
        } else if receiving.tail.len() >= WRITE_BYTES {
            let blocks = receiving.tail.len() / ALIGNMENT * ALIGNMENT;
            receiving.start_write(&self.directory, blocks, &self.receives).await?;
            self.is_hurried = data.len() > AWAITED_BYTES_MAX;
            if !self.is_hurried {
                receiving.await_write().await?;
            }
        }
        self.is_broken = false;
        Ok(())
    }

    /// Verifies what came: that all of it did, that each table is the one described, and every
    /// checksum in it. It reads all of it once.
    ///
    /// # Errors
    /// When something is missing, and it can be written still; or a table is damaged: all that came
    /// is removed then, for another try would go on with it.
    pub async fn finish(&mut self) -> Result<(), Error> {
        let region = self.description.region;
        if self.files.iter().any(|receiving| !receiving.is_whole) {
            return Err(Error::SnapshotRefused { region, what: "a part of it is missing" });
        }
        let verified = self.verify().await;
        let is_useless = |error: &Error| {
            matches!(
                error,
                Error::Corrupt { .. }
                    | Error::ChecksumMismatch { .. }
                    | Error::UnknownVersion { .. }
            )
        };
        if verified.as_ref().is_err_and(is_useless) {
            removal::remove_directory(&self.directory).await?;
            self.files.clear();
        }
        self.is_verified = verified.is_ok();
        verified
    }

    #[compiled_once(?Send)]
    async fn verify(&mut self) -> Result<(), Error> {
        let numbers: Vec<u64> = self.files.iter().map(|receiving| receiving.file.number).collect();
        for number in numbers {
            self.start_verifying(number);
        }
        let mut verified = Ok(());
        for receiving in &mut self.files {
            // All of them are waited for: none may read what a failure of another removes.
            let task = receiving.verifying.take().expect("all have been started");
            verified = verified.and(task.await);
        }
        verified
    }

    /// Begins to check a file that is whole, unless that is under way. It reads all of the file,
    /// twice as fast as it came: the sender's pace leaves the disk to callers, and so does this.
    fn start_verifying(&mut self, file: u64) {
        let Some(receiving) = self.files.iter_mut().find(|receiving| receiving.file.number == file)
        else {
            return;
        };
        if receiving.verifying.is_some() {
            return;
        }
        let tables = &self.description.state.tables;
        let references: Vec<TableRef> =
            tables.iter().filter(|table| table.file == file).cloned().collect();
        let path = self.directory.join(table_file_name(file));
        let cache = self.receives.engine.cache().clone();
        let begun = receiving.begun.take().filter(|_| !self.is_hurried);
        let time = begun.map_or(Duration::ZERO, |begun| begun.elapsed() / 2);
        let slowest = Duration::from_millis(receiving.file.bytes / VERIFY_BYTES_PER_MS_MIN);
        let mut time = time.min(slowest).min(VERIFY_TIME_MAX);
        let verify = async move {
            for reference in references {
                let table = Table::open(&path, TableId(file), &cache).await?;
                if *table.meta() != reference.meta {
                    return Err(Error::corrupt(
                        &path,
                        0,
                        "the table is not the one that was described",
                    ));
                }
                table.verify_over(std::mem::take(&mut time)).await?;
            }
            Ok(())
        };
        receiving.verifying = Some(spawn_in(TaskQueue::Throughput, verify));
    }

    /// Whether it can be installed.
    pub(super) fn is_verified(&self) -> bool {
        self.is_verified
    }
}

/// Makes the names of what is there durable.
async fn sync_names(directory: &Path) -> Result<(), Error> {
    fs::sync_dir(directory).await.map_err(|source| Error::io(directory, source))
}

impl IncomingFile {
    async fn await_write(&mut self) -> Result<(), Error> {
        match self.writing.take() {
            Some(writing) => writing.await,
            None => Ok(()),
        }
    }

    /// Writes the rest of the file, makes it durable, and gives it a table's name, durably too.
    async fn end(&mut self, directory: &Path, receives: &Rc<ReceiveGuard>) -> Result<(), Error> {
        let (path, whole) = (
            directory.join(part_name(self.file.number)),
            directory.join(table_file_name(self.file.number)),
        );
        let failed = |source| Error::io(&path, source);
        self.start_write(directory, self.tail.len(), receives).await?;
        self.tail = Vec::new();
        self.await_write().await?;
        let file = self.opened(&path).await?;
        file.set_len(self.file.bytes).await.map_err(failed)?;
        file.sync_data().await.map_err(failed)?;
        self.open = None;
        fs::rename(&path, &whole).await.map_err(failed)?;
        self.is_whole = true;
        sync_names(directory).await
    }

    /// Starts to write the first `len` bytes of the tail, when the write before has ended: whole
    /// blocks, or all of it at the file's end.
    async fn start_write(
        &mut self,
        directory: &Path,
        len: usize,
        receives: &Rc<ReceiveGuard>,
    ) -> Result<(), Error> {
        let path = directory.join(part_name(self.file.number));
        let file = self.opened(&path).await?;
        let (mut pieces, mut rest) = (Vec::new(), &self.tail[..len]);
        while !rest.is_empty() {
            let until_sync = SYNC_BYTES - self.written % SYNC_BYTES;
            let len = rest.len().min(usize::try_from(until_sync).unwrap_or(usize::MAX));
            let mut buffer = Buffer::new(len.next_multiple_of(ALIGNMENT));
            buffer[..len].copy_from_slice(&rest[..len]);
            buffer[len..].fill(0);
            pieces.push((buffer, self.written..self.written + len as u64));
            self.written += len as u64;
            rest = &rest[len..];
        }
        self.tail.drain(..len);
        self.await_write().await?;
        let (directory, receives) = (directory.to_owned(), receives.clone());
        self.writing = Some(pinion_runtime::spawn(async move {
            // No other try begins while this write is under way.
            let _receives = receives;
            let failed = |source| Error::io(&path, source);
            for (buffer, range) in pieces {
                file.write_at(buffer, range.start).await.map_err(failed)?;
                if range.end.is_multiple_of(SYNC_BYTES) {
                    file.sync_data().await.map_err(failed)?;
                }
                if range.end == SYNC_BYTES {
                    sync_names(&directory).await?;
                }
            }
            Ok(())
        }));
        Ok(())
    }

    async fn opened(&mut self, path: &Path) -> Result<File, Error> {
        if let Some(file) = &self.open {
            return Ok(file.clone());
        }
        let file = OpenOptions::write()
            .create()
            .open(path)
            .await
            .map_err(|source| Error::io(path, source))?;
        self.open = Some(file.clone());
        Ok(file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partial_table_with_another_name_is_not_continued() {
        let home = tempfile::tempdir().unwrap();
        pinion_runtime::executor::block_on(async move {
            let shared = home.path().join(part_name(1));
            fs::write_atomically(&shared, b"shared").await.unwrap();
            fs::write_atomically(home.path().join(part_name(2)), b"own").await.unwrap();
            fs::hard_link(&shared, home.path().join(table_file_name(3))).await.unwrap();
            let kept = remove_shared_parts(home.path()).await.unwrap();
            assert_eq!(kept, fs::read_dir(home.path()).await.unwrap());
            let names: Vec<_> = kept.into_iter().map(|entry| entry.name).collect();
            assert_eq!(names, [part_name(2), table_file_name(3)]);
        })
        .unwrap();
    }
}
