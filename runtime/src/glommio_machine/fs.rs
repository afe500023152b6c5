//! Files by direct input and output; metadata work on the executor's helper thread.

use super::ring;
use super::turns::{Closing, by_reactor, need_reactor};
use crate::compiled_once;
use crate::fs::{ALIGNMENT, OpenOptions};
use crate::os::device;
use crate::os::fs::{planted_no_data_sync, remove_file};
use crate::os::pacing::{self, PIECE_BYTES, PIECE_PAUSE};
use glommio::io::DmaFile;
use pinion_types::map::HashMap;
use rustix::fs::{Dev, MemfdFlags, Mode, OFlags, fstat, major, memfd_create};
use std::alloc::Layout;
use std::cell::{Cell, RefCell};
use std::io;
use std::ops::{Deref, Range};
use std::os::fd::{AsRawFd, BorrowedFd};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

/// How often a core that ends looks whether its helper thread is still at work.
const END_WAIT: Duration = Duration::from_micros(100);
/// Bytes of a read that a caller is likely to wait for. Larger ones use glommio's buffers.
const SMALL_READ_BYTES_MAX: usize = 64 << 10;

/// Memory from glommio's allocator.
pub(crate) type Buffer = glommio::io::DmaBuffer;

/// `len` bytes with arbitrary content.
pub(crate) fn buffer(len: usize) -> Buffer {
    glommio::allocate_dma_buffer_global(len)
}

/// The bytes that a read returned.
pub(crate) struct ReadBuffer {
    sectors: Sectors,
    /// The bytes that were asked for. They may lie beyond those that were read.
    wanted: Range<usize>,
}

enum Sectors {
    Glommio(glommio::io::ReadResult),
    Ring(ring::ReadBytes),
}

impl Deref for ReadBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        let read: &[u8] = match &self.sectors {
            Sectors::Glommio(read) => read,
            Sectors::Ring(read) => read,
        };
        read.get(self.wanted.start..self.wanted.end.min(read.len())).unwrap_or_default()
    }
}

/// Opens the file at `path` for direct input and output.
#[compiled_once(?Send)]
pub(crate) async fn open(options: OpenOptions, path: &Path) -> io::Result<File> {
    let is_synced = options.data_sync;
    let options = OpenOptions { data_sync: is_synced && !planted_no_data_sync(), ..options };
    let opened = async {
        match probe(path).await? {
            Opener::Glommio => open_by_glommio(options, path).await,
            Opener::Helper => open_by_helper(options, path.to_owned()).await,
        }
    };
    let _files_of_probes = Closing;
    let file = by_reactor(opened).await.map_err(|error| match error.raw_os_error() {
        Some(libc::EINVAL) => io::Error::new(
            error.kind(),
            format!(
                "the file system refuses direct I/O: {error}; use ext4 or XFS, or --io portable"
            ),
        ),
        _ => error,
    })?;
    let read_alignment = device::read_alignment(descriptor(&file))?;
    Ok(File { inner: Rc::new(file), is_synced, read_alignment })
}

/// How the files of a directory are opened.
#[derive(Clone, Copy)]
enum Opener {
    Glommio,
    Helper,
}

async fn open_by_glommio(options: OpenOptions, path: &Path) -> io::Result<DmaFile> {
    let mut flags = glommio::io::OpenOptions::new();
    flags
        .read(options.read)
        .write(options.write)
        .create(options.create)
        .create_new(options.create_new)
        .truncate(options.truncate);
    if options.data_sync {
        flags.custom_flags(libc::O_DSYNC);
    }
    flags.dma_open(path).await.map_err(plain)
}

/// Opens a file on a device that glommio must not examine. glommio takes over no open file, so it
/// opens a placeholder in memory, whose descriptor is then replaced. Such a file is not polled.
async fn open_by_helper(options: OpenOptions, path: PathBuf) -> io::Result<DmaFile> {
    let placeholder = memfd_create("placeholder", MemfdFlags::CLOEXEC)?;
    let name = format!("/proc/self/fd/{}", placeholder.as_raw_fd());
    let file = DmaFile::open(name).await.map_err(plain)?;
    drop(placeholder);
    let mut flags = OFlags::DIRECT | OFlags::CLOEXEC;
    flags.set(OFlags::RDWR, options.write);
    flags.set(OFlags::CREATE, options.create || options.create_new);
    flags.set(OFlags::EXCL, options.create_new);
    flags.set(OFlags::TRUNC, options.truncate);
    // rustix's own constant of this name is O_SYNC.
    flags.set(OFlags::from_bits_retain(libc::O_DSYNC.cast_unsigned()), options.data_sync);
    let real = blocking(move || Ok(rustix::fs::open(path, flags, Mode::from(0o666))?)).await?;
    // SAFETY: this function owns both descriptors, and both are open afterwards.
    match unsafe { libc::dup3(real.as_raw_fd(), file.as_raw_fd(), libc::O_CLOEXEC) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(file),
    }
}

fn descriptor(file: &DmaFile) -> BorrowedFd<'_> {
    // SAFETY: the descriptor is open while `file` is.
    unsafe { BorrowedFd::borrow_raw(file.as_raw_fd()) }
}

/// Examines the device of the directory that holds `path`, once for each directory.
async fn probe(path: &Path) -> io::Result<Opener> {
    thread_local! {
        static PROBED: RefCell<HashMap<PathBuf, Opener>> = RefCell::default();
    }
    let directory = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    if let Some(opener) = PROBED.with_borrow(|probed| probed.get(directory).copied()) {
        return Ok(opener);
    }
    let owned = directory.to_owned();
    let examine =
        move || Ok(rustix::fs::stat(owned).map(|it| (it.st_dev, suits_glommio(it.st_dev)))?);
    let (device, suits) = blocking(examine).await?;
    let opener = if suits {
        probe_polling(directory, device).await?;
        Opener::Glommio
    } else {
        Opener::Helper
    };
    PROBED.with_borrow_mut(|probed| probed.insert(directory.to_owned(), opener));
    Ok(opener)
}

/// Whether glommio can open a file on `device` without a panic. It takes a device's properties
/// from the device `MAJOR:0`. That is another device for every disk of a driver but the first, and
/// it may be a partition, on which glommio panics.
fn suits_glommio(device: Dev) -> bool {
    let first = device::sysfs_directory(major(device), 0);
    matches!(first.try_exists(), Ok(false)) || first.join("queue").exists()
}

/// Lets glommio find out, on a file with data, whether the device that holds `directory` can be
/// polled for completions.
///
/// glommio asks by reading from the first file that is opened on each device, and an empty file
/// always answers yes: every later read would then fail with EOPNOTSUPP.
async fn probe_polling(directory: &Path, device: Dev) -> io::Result<()> {
    thread_local! {
        static ASKED: RefCell<Vec<Dev>> = RefCell::default();
    }
    if ASKED.with_borrow(|asked| asked.contains(&device)) {
        return Ok(());
    }
    let probe = directory.join(format!(".probe-{:x}", crate::os::random::random_u64()));
    let made = probe.clone();
    let written = blocking(move || std::fs::write(made, [0; ALIGNMENT])).await;
    // A directory that cannot be written to holds files that are only read, and those have data.
    if written.is_ok() {
        let opened = DmaFile::open(&probe).await.map_err(plain);
        remove_file(probe).await?;
        opened?.close().await.map_err(plain)?;
        ASKED.with_borrow_mut(|asked| asked.push(device));
    }
    Ok(())
}

/// The system's own error. glommio's text around it repeats the file's name, and hides the number
/// by which a shortage is told from a failure.
fn plain(error: glommio::GlommioError<()>) -> io::Error {
    match error {
        glommio::GlommioError::EnhancedIoError { source, .. } => source,
        other => other.into(),
    }
}

/// An open file.
#[derive(Clone)]
pub(crate) struct File {
    inner: Rc<DmaFile>,
    /// Whether each write is durable when it ends.
    is_synced: bool,
    /// Offsets and lengths of reads from the device are multiples of this many bytes.
    read_alignment: usize,
}

impl Drop for File {
    fn drop(&mut self) {
        if Rc::strong_count(&self.inner) == 1 {
            need_reactor();
        }
    }
}

impl File {
    pub(super) fn descriptor(&self) -> BorrowedFd<'_> {
        descriptor(&self.inner)
    }

    pub(crate) async fn read_at(&self, offset: u64, len: usize) -> io::Result<ReadBuffer> {
        // glommio's own unaligned read counts the bytes before `offset` as read when it meets the
        // end of the file.
        let start = offset - offset % self.read_alignment as u64;
        let before = usize::try_from(offset - start).map_err(io::Error::other)?;
        let aligned = (before + len).next_multiple_of(self.read_alignment);
        let sectors = if (1..=SMALL_READ_BYTES_MAX).contains(&aligned) && ring::is_one() {
            let layout = Layout::from_size_align(aligned, ALIGNMENT).map_err(io::Error::other)?;
            Sectors::Ring(ring::Read::new(self.descriptor(), start, layout).await?)
        } else {
            Sectors::Glommio(transfer(self.inner.read_at_aligned(start, aligned)).await?)
        };
        Ok(ReadBuffer { sectors, wanted: before..before + len })
    }

    pub(crate) async fn write_at(&self, buffer: Buffer, offset: u64) -> io::Result<Buffer> {
        let begun = crate::now();
        if self.is_synced || !pacing::goes_in_pieces(buffer.len(), begun) {
            let buffer = self.write_whole(buffer, offset).await?;
            if self.is_synced {
                super::ticker::note_write(begun, buffer.len());
            }
            return Ok(buffer);
        }
        let file = self.clone();
        // In a task, because a write goes on when its future is dropped.
        let writing = crate::spawn(async move {
            let offsets = (offset..).step_by(PIECE_BYTES);
            for (bytes, offset) in buffer.as_bytes().chunks(PIECE_BYTES).zip(offsets) {
                let mut piece = self::buffer(bytes.len());
                piece.as_bytes_mut().copy_from_slice(bytes);
                file.write_whole(piece, offset).await?;
                crate::sleep(PIECE_PAUSE).await;
            }
            Ok(buffer)
        });
        writing.await
    }

    async fn write_whole(&self, buffer: Buffer, offset: u64) -> io::Result<Buffer> {
        let (buffer, written) = if self.is_synced && ring::is_one() {
            ring::write(self.clone(), buffer, offset).await?
        } else {
            let shared = Rc::new(buffer);
            let written = transfer(self.inner.write_rc_at(shared.clone(), offset)).await?;
            (Rc::try_unwrap(shared).expect("a completed write gives its buffer back"), written)
        };
        if written < buffer.len() {
            return Err(io::Error::new(
                io::ErrorKind::StorageFull,
                "the file system took a part of a write",
            ));
        }
        Ok(buffer)
    }

    #[compiled_once(?Send)]
    pub(crate) async fn sync_data(&self) -> io::Result<()> {
        by_reactor(self.inner.fdatasync()).await.map_err(plain)
    }

    pub(crate) fn len(&self) -> io::Result<u64> {
        // glommio would ask by the name that it has opened, which may be another file's. The inode
        // of an open file is in memory, so this does not wait for the disk.
        u64::try_from(fstat(self.descriptor())?.st_size).map_err(io::Error::other)
    }

    #[compiled_once(?Send)]
    pub(crate) async fn set_len(&self, len: u64) -> io::Result<()> {
        // A duplicate crosses to the helper thread: the number itself may name another file by
        // then, when this future is dropped.
        let file = self.descriptor().try_clone_to_owned()?;
        blocking(move || std::fs::File::from(file).set_len(len)).await
    }

    #[compiled_once(?Send)]
    pub(crate) async fn allocate(&self, len: u64) -> io::Result<()> {
        by_reactor(self.inner.pre_allocate(len, false)).await.map_err(plain)
    }
}

thread_local! {
    /// How many operations the core's helper thread has to do.
    static UNDER_WAY: Cell<usize> = const { Cell::new(0) };
    /// The core's work is done: no operation begins.
    static HAS_ENDED: Cell<bool> = const { Cell::new(false) };
    /// Reads and writes that have begun, and whose end no task has seen.
    static TRANSFERS: Cell<usize> = const { Cell::new(0) };
}

/// Counts a read or a write until it has ended. If this future is dropped, it stays counted.
async fn transfer<T>(io: impl Future<Output = glommio::Result<T, ()>>) -> io::Result<T> {
    TRANSFERS.set(TRANSFERS.get() + 1);
    let ended = by_reactor(io).await;
    TRANSFERS.set(TRANSFERS.get() - 1);
    ended.map_err(plain)
}

/// Whether a disk may still use a buffer of this core.
pub(super) fn may_be_transferring() -> bool {
    TRANSFERS.get() > 0
}

/// Does an operation on the core's helper thread. It is done to its end, even if nobody waits for
/// it any more.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    if HAS_ENDED.get() {
        return std::future::pending().await;
    }
    UNDER_WAY.set(UNDER_WAY.get() + 1);
    let done = crate::spawn(async {
        let done = by_reactor(glommio::executor().spawn_blocking(work)).await;
        UNDER_WAY.set(UNDER_WAY.get() - 1);
        done
    });
    done.await
}

/// Lets operations begin: the core's work does.
pub(super) fn begin() {
    HAS_ENDED.set(false);
    UNDER_WAY.set(0);
    TRANSFERS.set(0);
}

/// Waits until the helper thread has nothing to do. It panics if nobody takes its answer.
pub(super) async fn end() {
    HAS_ENDED.set(true);
    while UNDER_WAY.get() > 0 {
        crate::sleep(END_WAIT).await;
    }
}
