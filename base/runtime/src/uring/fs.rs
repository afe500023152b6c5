//! Files by direct input and output on the core's ring. Their lengths, like their names, change on
//! the helper thread.

pub(crate) use super::helper::blocking;
use super::read_buffers;
use super::ring::{self, OperationKind};
use crate::compiled_once;
use crate::fs::OpenOptions;
use crate::os::pacing::{self, PIECE_BYTES, PIECE_PAUSE};
use crate::os::{device, file};
use io_uring::{opcode, types};
use std::ffi::CString;
use std::io;
use std::ops::{Deref, Range};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::rc::Rc;

/// Bytes that one operation reads at most.
const READ_BYTES_MAX: u32 = 1 << 30;

/// Memory from glommio's allocator.
pub(crate) type Buffer = glommio::io::DmaBuffer;

/// `len` bytes with arbitrary content.
pub(crate) fn buffer(len: usize) -> Buffer {
    glommio::allocate_dma_buffer_global(len)
}

/// The bytes that a read returned.
pub(crate) struct ReadBuffer {
    /// `None` once it has gone back to the pool.
    sectors: Option<Buffer>,
    /// The bytes that were asked for and that the file has.
    wanted: Range<usize>,
}

impl Deref for ReadBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.sectors.as_ref().map_or(&[], |sectors| &sectors.as_bytes()[self.wanted.clone()])
    }
}

impl Drop for ReadBuffer {
    fn drop(&mut self) {
        if let Some(sectors) = self.sectors.take() {
            read_buffers::give_back(sectors);
        }
    }
}

/// Opens the file at `path` for direct input and output.
#[compiled_once(?Send)]
pub(crate) async fn open(options: OpenOptions, path: &Path) -> io::Result<File> {
    let path = CString::new(path.as_os_str().as_bytes())?.into_bytes_with_nul();
    let open = opcode::OpenAt::new(types::Fd(libc::AT_FDCWD), path.as_ptr().cast())
        .flags(file::open_flags(options).bits().cast_signed())
        .mode(file::MODE);
    let finish = move |number: u32| {
        drop(path);
        // SAFETY: the kernel has just opened this descriptor for us.
        unsafe { OwnedFd::from_raw_fd(number.cast_signed()) }
    };
    // SAFETY: `finish` owns the path.
    let opened = unsafe { ring::perform(OperationKind::Other, open.build(), finish) }.await?;
    // A tmpfs has direct I/O only since Linux 6.6, and needs none.
    if !file::try_direct_io(opened.as_fd())? && !device::is_on_tmpfs(opened.as_fd())? {
        let text = "the file system refuses direct I/O; use ext4 or XFS, or --io portable";
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }
    let read_alignment = device::read_alignment(opened.as_fd())?;
    let descriptor = Rc::new(Descriptor(Some(opened)));
    Ok(File { descriptor, is_synced: options.data_sync, read_alignment })
}

/// An open file.
#[derive(Clone)]
pub(crate) struct File {
    descriptor: Rc<Descriptor>,
    /// Whether each write is durable when it ends.
    is_synced: bool,
    /// Offsets and lengths of reads from the device are multiples of this many bytes.
    read_alignment: usize,
}

/// Closes a file when its handles and its operations are gone.
struct Descriptor(Option<OwnedFd>);

impl Drop for Descriptor {
    fn drop(&mut self) {
        if let Some(file) = self.0.take() {
            ring::close(file);
        }
    }
}

impl AsFd for File {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.descriptor()
    }
}

impl File {
    fn descriptor(&self) -> BorrowedFd<'_> {
        self.descriptor.0.as_ref().expect("the file is there until it is dropped").as_fd()
    }

    fn number(&self) -> types::Fd {
        types::Fd(self.descriptor().as_raw_fd())
    }

    /// Keeps this file open and `memory` alive during an operation, and then returns `memory` with
    /// the number of bytes that were transferred.
    fn holding<T>(&self, memory: T) -> impl FnOnce(u32) -> (T, usize) + use<T> {
        let descriptor = self.descriptor.clone();
        move |count| {
            drop(descriptor);
            (memory, count as usize)
        }
    }

    pub(crate) async fn read_at(&self, offset: u64, len: usize) -> io::Result<ReadBuffer> {
        let start = offset - offset % self.read_alignment as u64;
        let before = usize::try_from(offset - start).map_err(io::Error::other)?;
        let aligned = (before + len).next_multiple_of(self.read_alignment);
        let (mut sectors, mut read) = (read_buffers::take(aligned), 0);
        // A read may be short anywhere. One that ends within a sector has met the end of the file.
        while read < aligned && read.is_multiple_of(self.read_alignment) {
            let rest = u32::try_from(aligned - read).unwrap_or(u32::MAX).min(READ_BYTES_MAX);
            let into = sectors.as_mut_ptr().wrapping_add(read);
            let entry = opcode::Read::new(self.number(), into, rest).offset(start + read as u64);
            let held = (sectors, self.descriptor.clone());
            // SAFETY: the read holds the file and the buffer, which has at least `aligned` bytes.
            let ((filled, _), count) = unsafe { ring::read(entry.build(), held) }.await?;
            sectors = filled;
            if count == 0 {
                break;
            }
            read += count;
        }
        Ok(ReadBuffer {
            sectors: Some(sectors),
            wanted: before.min(read)..(before + len).min(read),
        })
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
        let len = u32::try_from(buffer.len()).unwrap_or(u32::MAX);
        let write = opcode::Write::new(self.number(), buffer.as_ptr(), len).offset(offset).build();
        // SAFETY: the operation holds the buffer.
        let writing = unsafe { ring::perform(OperationKind::Other, write, self.holding(buffer)) };
        let (buffer, written) = writing.await?;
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
        let sync = opcode::Fsync::new(self.number()).flags(types::FsyncFlags::DATASYNC);
        // SAFETY: the operation refers to no memory.
        unsafe { ring::perform(OperationKind::Other, sync.build(), self.holding(())) }
            .await
            .map(drop)
    }

    pub(crate) fn len(&self) -> io::Result<u64> {
        // The inode of an open file is in memory, so this does not wait for the disk.
        u64::try_from(rustix::fs::fstat(self.descriptor())?.st_size).map_err(io::Error::other)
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
        let allocate = opcode::Fallocate::new(self.number(), len).build();
        // SAFETY: the operation refers to no memory.
        match unsafe { ring::perform(OperationKind::Other, allocate, self.holding(())) }.await {
            // The file system reserves no space, so a later write may find the disk full.
            Err(error) if file::lacks_fallocate(&error) => {
                if self.len()? < len {
                    self.set_len(len).await
                } else {
                    Ok(())
                }
            }
            allocated => allocated.map(drop),
        }
    }
}
