//! Files and directories.
//!
//! Data goes directly between the device and aligned memory ([`Buffer`]); there is no page cache
//! between, except on the portable backend where the file system has no direct I/O. Metadata work
//! (links, listings, removals) runs on a helper thread, never on the core's own.

mod identity;

pub use crate::os::btrfs::is_on_btrfs;
pub use crate::os::fs::{rename_unless_taken, sync_directory};
pub use crate::os::pacing::Hurry;
pub(crate) use identity::anchor_is_gone;
pub use identity::{Anchor, FileId, Stat, anchor, stat_all};

use crate::dispatch::{Backend, dispatch, per_backend};
use crate::os;
#[cfg(sim)]
use crate::sim::fs as simulated;
use std::io;
use std::path::Path;

/// Offsets, lengths and addresses of direct writes are multiples of this many bytes.
pub const ALIGNMENT: usize = 4096;

/// Aligned memory for direct input and output.
pub struct Buffer(Memory);

per_backend!(enum Memory = fs::Buffer);

impl Buffer {
    /// `len` bytes with arbitrary content, `len` a multiple of [`ALIGNMENT`].
    pub fn new(len: usize) -> Self {
        assert!(
            len.is_multiple_of(ALIGNMENT) && len > 0,
            "direct buffers are whole blocks, not {len} bytes"
        );
        dispatch! {
            real(backend) => Self(backend::fs::buffer(len).into()),
            simulated => Self(simulated::Buffer::garbage(len).into()),
        }
    }

    /// `len` zero bytes, `len` a multiple of [`ALIGNMENT`].
    pub fn zeroed(len: usize) -> Self {
        let mut buffer = Self::new(len);
        buffer.fill(0);
        buffer
    }

    /// The same bytes in memory of this thread's backend. A buffer that was made outside the core
    /// may be another backend's, and is then copied.
    fn on_this_backend(self) -> Self {
        let maker = match self.0 {
            #[cfg(glommio)]
            Memory::Glommio(_) => Backend::Glommio,
            Memory::Portable(_) => Backend::Portable,
            #[cfg(sim)]
            Memory::Simulated(_) => Backend::Simulated,
        };
        if maker == Backend::current() {
            return self;
        }
        let mut copy = Self::new(self.len());
        copy.copy_from_slice(&self);
        copy
    }
}

impl std::ops::Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        dispatch! { Memory, &self.0;
            real(buffer) => buffer.as_bytes(),
            simulated(buffer) => buffer,
        }
    }
}

impl std::ops::DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        dispatch! { Memory, &mut self.0;
            real(buffer) => buffer.as_bytes_mut(),
            simulated(buffer) => buffer,
        }
    }
}

/// What a read brought: at most as many bytes as were asked for, fewer at the end of the file.
pub struct ReadBuffer(Bytes);

per_backend!(enum Bytes = fs::ReadBuffer);

impl std::ops::Deref for ReadBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        dispatch!(Bytes, &self.0; bytes => bytes)
    }
}

/// How to open a file.
#[derive(Clone, Copy, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is one open(2) flag")]
pub struct OpenOptions {
    pub(crate) read: bool,
    pub(crate) write: bool,
    pub(crate) create: bool,
    pub(crate) create_new: bool,
    pub(crate) truncate: bool,
    pub(crate) data_sync: bool,
}

impl OpenOptions {
    /// For reading.
    pub fn read() -> Self {
        Self { read: true, ..Self::default() }
    }

    /// For reading and writing a file that exists.
    pub fn write() -> Self {
        Self { read: true, write: true, ..Self::default() }
    }

    /// Makes the file when it does not exist.
    #[must_use]
    pub fn create(mut self) -> Self {
        self.create = true;
        self
    }

    /// Makes the file; an error when it exists.
    #[must_use]
    pub fn create_new(mut self) -> Self {
        self.create_new = true;
        self
    }

    /// Cuts the file to nothing.
    #[must_use]
    pub fn truncate(mut self) -> Self {
        self.truncate = true;
        self
    }

    /// Every write is durable when it completes (O_DSYNC).
    #[must_use]
    pub fn data_sync(mut self) -> Self {
        self.data_sync = true;
        self
    }

    /// Opens the file at `path` for direct input and output.
    pub async fn open(self, path: impl AsRef<Path>) -> io::Result<File> {
        let path = path.as_ref();
        dispatch! {
            real(backend) => {
                if self.write {
                    os::identity::check_anchor(path).await?;
                }
                Ok(File(backend::fs::open(self, path).await?.into()))
            },
            simulated(here) => Ok(File(simulated::open(here, self, path).await?.into())),
        }
    }
}

/// Favours this core's small reads and synced writes until then: large writes that are not synced
/// go to the disk in pieces, with pauses between them. It has no effect on a simulated disk.
pub fn favour_small_io(until: crate::Instant) {
    dispatch! {
        real => os::pacing::FAVOURED_UNTIL.set(until),
        simulated => (),
    }
}

/// Suspends [`favour_small_io`] for a moment, because callers wait for large writes to end.
/// Meanwhile [`remove_large_file`] removes a file at once, and the core keeps its processor.
pub fn hurry_large_writes() {
    const HURRIED_FOR: std::time::Duration = std::time::Duration::from_millis(20);
    dispatch! {
        real => os::pacing::HURRIED_UNTIL.set(crate::now() + HURRIED_FOR),
        simulated => (),
    }
}

/// An open file. Clones share it; it is closed with the last of them.
#[derive(Clone)]
pub struct File(Handle);

per_backend!(#[derive(Clone)] enum Handle = fs::File);

impl File {
    /// Reads up to `len` bytes at `offset`, neither of which need be aligned (aligned ones cost
    /// less). Fewer come back only at the end of the file.
    pub async fn read_at(&self, offset: u64, len: usize) -> io::Result<ReadBuffer> {
        dispatch!(Handle, &self.0; file => Ok(ReadBuffer(file.read_at(offset, len).await?.into())))
    }

    /// Writes the whole buffer at `offset`, a multiple of [`ALIGNMENT`]; gives the buffer back for
    /// another use. The write goes on when this future is dropped.
    ///
    /// # Errors
    /// A short write is an error of kind `StorageFull`.
    pub async fn write_at(&self, buffer: Buffer, offset: u64) -> io::Result<Buffer> {
        assert!(
            offset.is_multiple_of(ALIGNMENT as u64),
            "direct writes begin on a block, not at {offset}"
        );
        let buffer = buffer.on_this_backend();
        dispatch! { Handle, &self.0;
            real(file) => Ok(Buffer(file.write_at(buffer.0.into(), offset).await?.into())),
            simulated(file) => {
                let memory: simulated::Buffer = buffer.0.into();
                file.write_at(&memory, offset).await?;
                Ok(Buffer(memory.into()))
            },
        }
    }

    /// Makes the file's data and length durable.
    pub async fn sync_data(&self) -> io::Result<()> {
        dispatch!(Handle, &self.0; file => file.sync_data().await)
    }

    /// The file's length in bytes.
    #[cfg_attr(not(sim), expect(clippy::unused_async, reason = "the simulator waits"))]
    pub async fn len(&self) -> io::Result<u64> {
        dispatch! { Handle, &self.0;
            real(file) => file.len(),
            simulated(file) => file.len().await,
        }
    }

    /// Whether the file has no bytes.
    pub async fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len().await? == 0)
    }

    /// Cuts or extends the file to `len` bytes.
    pub async fn set_len(&self, len: u64) -> io::Result<()> {
        dispatch!(Handle, &self.0; file => file.set_len(len).await)
    }

    /// Reserves space for `len` bytes from the beginning, and makes the file that long.
    pub async fn allocate(&self, len: u64) -> io::Result<()> {
        dispatch!(Handle, &self.0; file => file.allocate(len).await)
    }
}

/// One name in a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirEntry {
    /// The name, without its directory.
    pub name: String,
    /// Whether it is a directory.
    pub is_dir: bool,
    /// Length in bytes.
    pub len: u64,
}

/// Holds a directory for this process alone until it is dropped.
#[derive(Debug)]
pub struct DirLock {
    #[expect(dead_code, reason = "held until it is dropped")]
    held: Box<dyn std::fmt::Debug>,
}

/// The names in a directory, sorted. Names that are not UTF-8 are an error.
pub async fn read_dir(path: impl AsRef<Path>) -> io::Result<Vec<DirEntry>> {
    dispatch! {
        real => os::fs::read_dir(path.as_ref().to_owned()).await,
        simulated(here) => simulated::read_dir(here, path.as_ref()).await,
    }
}

/// Makes a directory and those above it that do not exist.
pub async fn create_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    dispatch! {
        real => os::fs::create_dir_all(path.as_ref().to_owned()).await,
        simulated(here) => simulated::create_dir_all(here, path.as_ref()).await,
    }
}

/// Makes the directory `base`/`path` and those between, and makes all their names durable. Those
/// that exist already are synced as well: whoever made them may have been killed before.
pub async fn create_dir_durably(base: impl AsRef<Path>, path: impl AsRef<Path>) -> io::Result<()> {
    let mut directory = base.as_ref().to_owned();
    create_dir_all(directory.join(path.as_ref())).await?;
    for part in path.as_ref() {
        sync_dir(&directory).await?;
        directory.push(part);
    }
    Ok(())
}

/// Gives a file another name; replaces what had that name. Durable after [`sync_dir`].
pub async fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    dispatch! {
        real => os::fs::rename(from.as_ref().to_owned(), to.as_ref().to_owned()).await,
        simulated(here) => simulated::rename(here, from.as_ref(), to.as_ref()).await,
    }
}

/// Gives a file a second name. Durable after [`sync_dir`].
pub async fn hard_link(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    dispatch! {
        real => os::fs::hard_link(from.as_ref().to_owned(), to.as_ref().to_owned()).await,
        simulated(here) => simulated::hard_link(here, from.as_ref(), to.as_ref()).await,
    }
}

/// Whether the file system reports further names of a file, as after `cp -al`. Some never do, so
/// this cannot protect a file that the store itself has linked. A simulated disk reports none.
pub async fn has_other_names(path: &Path) -> io::Result<bool> {
    dispatch! {
        real => os::fs::has_other_names(path.to_owned()).await,
        simulated => Ok(false),
    }
}

/// Makes an empty file under a provisional name. A leftover of that name is removed and not cut,
/// because it may have another name in a copy of the directory. A simulated disk has no such copy.
#[crate::compiled_once(?Send)]
pub async fn create_provisional(path: &Path) -> io::Result<File> {
    dispatch! {
        real => {
            let options = OpenOptions::write().create_new();
            match options.open(path).await {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                opened => return opened,
            }
            remove_file(path).await?;
            options.open(path).await
        },
        simulated => OpenOptions::write().create().truncate().open(path).await,
    }
}

/// Whether [`hard_link`] has failed because there can be no such link, so that a copy has to do.
pub fn is_link_refusal(error: &io::Error) -> bool {
    use libc::{EACCES, EINVAL, EMLINK, ENOSYS, EOPNOTSUPP, EPERM, EXDEV};
    // Android's policy and some SMB servers answer EACCES, and some FUSE programs EINVAL.
    matches!(
        error.raw_os_error(),
        Some(EOPNOTSUPP | EPERM | ENOSYS | EMLINK | EXDEV | EACCES | EINVAL)
    )
}

/// Asks the file system to overwrite the blocks of this file in place, so that a write needs no
/// free space. Returns `true` if it would do so only for an empty file, and this one has content.
pub async fn avoid_copy_on_write(path: &Path) -> bool {
    dispatch! {
        real => os::fs::avoid_copy_on_write(path.to_owned()).await.unwrap_or(false),
        simulated => false,
    }
}

/// Removes a file's name.
pub async fn remove_file(path: impl AsRef<Path>) -> io::Result<()> {
    dispatch! {
        real => os::fs::remove_file(path.as_ref().to_owned()).await,
        simulated(here) => simulated::remove_file(here, path.as_ref()).await,
    }
}

/// Removes a file's name, and frees a large file a part at a time: a file system that tells the
/// device of every freed block lets synced writes wait for it, some milliseconds for 64 MiB at
/// once. Other names and open descriptors keep the whole content. A power cut on the way may bring
/// the name back with a shorter file.
pub async fn remove_large_file(path: impl AsRef<Path>) -> io::Result<()> {
    dispatch! {
        real => os::removal::remove_large_file(path.as_ref().to_owned()).await,
        simulated(here) => simulated::remove_file(here, path.as_ref()).await,
    }
}

/// Removes a directory and all in it.
pub async fn remove_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    dispatch! {
        real => os::fs::remove_dir_all(path.as_ref().to_owned()).await,
        simulated(here) => simulated::remove_dir_all(here, path.as_ref()).await,
    }
}

/// Whether there is something of that name.
pub async fn exists(path: impl AsRef<Path>) -> io::Result<bool> {
    dispatch! {
        real => os::fs::exists(path.as_ref().to_owned()).await,
        simulated(here) => simulated::exists(here, path.as_ref()).await,
    }
}

/// Makes the names in a directory durable.
pub async fn sync_dir(path: impl AsRef<Path>) -> io::Result<()> {
    dispatch! {
        real => os::fs::sync_dir(path.as_ref().to_owned()).await,
        simulated(here) => simulated::sync_dir(here, path.as_ref()).await,
    }
}

/// Bytes that may still be written to the file system that holds `path`. One that reports no size
/// counts as having as much space as the process has memory.
pub async fn available_bytes(path: impl AsRef<Path>) -> io::Result<u64> {
    dispatch! {
        real => os::fs::available_bytes(path.as_ref()).await,
        simulated(here) => simulated::available_bytes(here).await,
    }
}

/// Whether `path` is on a file system that keeps its files in memory alone (tmpfs, ramfs). A
/// simulated disk never is.
pub async fn is_in_memory(path: impl AsRef<Path>) -> io::Result<bool> {
    dispatch! {
        real => os::fs::is_in_memory(path.as_ref().to_owned()).await,
        simulated => Ok(false),
    }
}

/// Takes the lock file `path` for this process; an error of kind `WouldBlock` when another process
/// holds it.
pub async fn lock(path: impl AsRef<Path>) -> io::Result<DirLock> {
    dispatch! {
        real => Ok(DirLock { held: Box::new(os::fs::lock(path.as_ref().to_owned()).await?) }),
        simulated(here) => {
            Ok(DirLock { held: Box::new(simulated::lock(here, path.as_ref()).await?) })
        },
    }
}

/// Reads a whole small file.
pub async fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    let file = OpenOptions::read().open(path).await?;
    let len = usize::try_from(file.len().await?).map_err(io::Error::other)?;
    if len == 0 {
        return Ok(Vec::new());
    }
    Ok(file.read_at(0, len).await?.to_vec())
}

/// Writes a whole small file so that after a crash the name holds the old bytes or the new, never a
/// part: to `path` with `.new` appended, synced, renamed, the directory synced.
pub async fn write_atomically(path: impl AsRef<Path>, bytes: &[u8]) -> io::Result<()> {
    let path = path.as_ref();
    let mut provisional = path.as_os_str().to_owned();
    provisional.push(".new");
    let file = create_provisional(Path::new(&provisional)).await?;
    if !bytes.is_empty() {
        let mut buffer = Buffer::zeroed(bytes.len().next_multiple_of(ALIGNMENT));
        buffer[..bytes.len()].copy_from_slice(bytes);
        file.write_at(buffer, 0).await?;
        file.set_len(bytes.len() as u64).await?;
    }
    file.sync_data().await?;
    rename(&provisional, path).await?;
    match path.parent() {
        Some(parent) => sync_dir(parent).await,
        None => Ok(()),
    }
}
