//! Files by blocking calls on the core's file threads: with direct I/O where the file system has
//! it, and through the page cache elsewhere. O_DSYNC and fdatasync promise the same either way.

pub(crate) use super::buffer::{Buffer, buffer};
use super::executor::{core, try_core};
use super::file_threads::JobKind;
use crate::fs::OpenOptions;
use crate::os::pacing::{self, PIECE_BYTES, PIECE_PAUSE};
use crate::os::{device, file};
use rustix::fs::{FallocateFlags, Mode, fallocate};
use rustix::io::{pread, pwrite, retry_on_intr};
use std::io;
use std::ops::{Deref, Range};
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

/// The bytes that a read returned.
pub(crate) struct ReadBuffer {
    sectors: Buffer,
    /// The bytes that were asked for and that the file has.
    wanted: Range<usize>,
}

impl Deref for ReadBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.sectors.as_bytes()[self.wanted.clone()]
    }
}

/// Opens the file at `path`.
pub(crate) async fn open(options: OpenOptions, path: &Path) -> io::Result<File> {
    let path = path.to_owned();
    let (file, is_direct, read_alignment) = on_thread(JobKind::Read, move || {
        let (file, is_direct) = open_blocking(options, &path)?;
        let read_alignment = device::read_alignment(file.as_fd())?;
        Ok((file, is_direct, read_alignment))
    })
    .await?;
    let descriptor = Rc::new(Descriptor(Some(Arc::new(file))));
    let writing = (options.data_sync && !is_direct).then(Arc::default);
    Ok(File { descriptor, is_synced: options.data_sync, writing, read_alignment })
}

/// Returns the file, and whether it has direct I/O.
fn open_blocking(options: OpenOptions, path: &Path) -> io::Result<(std::fs::File, bool)> {
    let flags = file::open_flags(options);
    let opened = retry_on_intr(|| rustix::fs::open(path, flags, Mode::from(file::MODE)))?;
    let is_direct = file::try_direct_io(opened.as_fd())?;
    Ok((opened.into(), is_direct))
}

/// An open file.
#[derive(Clone)]
pub(crate) struct File {
    descriptor: Rc<Descriptor>,
    /// Whether each write is durable when it ends.
    is_synced: bool,
    /// Held during a synchronous write through the page cache. The cache reports an error only
    /// once, so of two writes at a time the one that failed might succeed. No core takes the lock.
    writing: Option<Arc<std::sync::Mutex<()>>>,
    /// Offsets and lengths of reads from the device are multiples of this many bytes.
    read_alignment: usize,
}

impl AsFd for File {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.descriptor.file().as_fd()
    }
}

impl File {
    pub(crate) async fn read_at(&self, offset: u64, len: usize) -> io::Result<ReadBuffer> {
        let alignment = self.read_alignment;
        let start = offset - offset % alignment as u64;
        let before = usize::try_from(offset - start).map_err(io::Error::other)?;
        let aligned = (before + len).next_multiple_of(alignment);
        self.with_file(JobKind::Read, move |file| {
            let (mut sectors, mut read) = (buffer(aligned), 0);
            // A read that ends within a sector has met the end of the file.
            while read < aligned && read.is_multiple_of(alignment) {
                let rest = &mut sectors.as_bytes_mut()[read..aligned];
                match retry_on_intr(|| pread(file, &mut *rest, start + read as u64))? {
                    0 => break,
                    count => read += count,
                }
            }
            Ok(ReadBuffer { sectors, wanted: before.min(read)..(before + len).min(read) })
        })
        .await
    }

    pub(crate) async fn write_at(&self, buffer: Buffer, offset: u64) -> io::Result<Buffer> {
        let kind = if self.is_synced { JobKind::SyncedWrite } else { JobKind::Write };
        let in_pieces =
            !self.is_synced && pacing::goes_in_pieces(buffer.as_bytes().len(), crate::now());
        let writing = self.writing.clone();
        self.with_file(kind, move |file| {
            let _alone = writing.as_ref().map(|writing| writing.lock());
            if in_pieces {
                let offsets = (offset..).step_by(PIECE_BYTES);
                for (piece, offset) in buffer.as_bytes().chunks(PIECE_BYTES).zip(offsets) {
                    write_whole(file, piece, offset)?;
                    std::thread::sleep(PIECE_PAUSE);
                }
            } else {
                write_whole(file, buffer.as_bytes(), offset)?;
            }
            Ok(buffer)
        })
        .await
    }

    pub(crate) async fn sync_data(&self) -> io::Result<()> {
        self.with_file(JobKind::Write, std::fs::File::sync_data).await
    }

    pub(crate) fn len(&self) -> io::Result<u64> {
        // The inode of an open file is in memory, so this does not wait for the disk.
        Ok(self.descriptor.file().metadata()?.len())
    }

    pub(crate) async fn set_len(&self, len: u64) -> io::Result<()> {
        self.with_file(JobKind::Metadata, move |file| file.set_len(len)).await
    }

    pub(crate) async fn allocate(&self, len: u64) -> io::Result<()> {
        self.with_file(JobKind::Write, move |file| {
            match retry_on_intr(|| fallocate(file, FallocateFlags::empty(), 0, len)) {
                // The file system reserves no space, so a later write may find the disk full.
                Err(error) if file::lacks_fallocate(&error.into()) => {
                    if file.metadata()?.len() < len { file.set_len(len) } else { Ok(()) }
                }
                allocated => Ok(allocated?),
            }
        })
        .await
    }

    async fn with_file<T: Send + 'static>(
        &self,
        kind: JobKind,
        work: impl FnOnce(&std::fs::File) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let file = self.descriptor.file().clone();
        on_thread(kind, move || work(&file)).await
    }
}

fn write_whole(file: &std::fs::File, bytes: &[u8], offset: u64) -> io::Result<()> {
    if retry_on_intr(|| pwrite(file, bytes, offset))? < bytes.len() {
        let text = "the file system took a part of a write";
        return Err(io::Error::new(io::ErrorKind::StorageFull, text));
    }
    Ok(())
}

/// Closes a file on a file thread, because to close a removed file frees its blocks.
struct Descriptor(Option<Arc<std::fs::File>>);

impl Descriptor {
    fn file(&self) -> &Arc<std::fs::File> {
        self.0.as_ref().expect("the file is there until it is dropped")
    }
}

impl Drop for Descriptor {
    fn drop(&mut self) {
        let file = self.0.take();
        if let Some(core) = try_core() {
            // Without a thread, the file is closed here.
            let _ = core.files.submit(JobKind::Metadata, move || drop(file));
        }
    }
}

/// Does work on names or directories, after all such work that was asked for earlier.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    on_thread(JobKind::Metadata, work).await
}

/// Does `work` on a file thread. It is done to its end, even if nobody waits for it any more.
async fn on_thread<T: Send + 'static>(
    kind: JobKind,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let answered = core().files.submit(kind, work)?;
    answered.await.unwrap_or_else(|_| Err(io::Error::other("a file thread panicked")))
}
