//! Fits the cores into RLIMIT_MEMLOCK, which all processes of a user share.
//!
//! Some kernels count the memory of rings against it, and all count registered buffers. glommio
//! registers a pool of buffers with each of its three rings, and has no setting against that. We
//! do not use the pool, and the smallest one locks four times as much as a core's rings. But
//! glommio goes on if the kernel refuses. So where the limit is tight, the pool is made larger than
//! the limit, and its pages are given back.

use super::fs::Buffer;
use io_uring::IoUring;
use memmap2::MmapMut;
use pinion_types::cold_sort::ColdSort as _;
use rustix::mm::{Advice, madvise};
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The rings of glommio's executor.
pub(super) const GLOMMIO_RINGS: usize = 3;
/// glommio's smallest pool.
const POOL_BYTES_MIN: usize = 64 << 10;
/// A pool that lies in a huge page locks all of it.
const HUGE_PAGE_BYTES: usize = 2 << 20;
/// The kernel touches all pages of a pool before it refuses them, which takes time.
const REFUSED_BYTES_MAX: usize = 128 << 20;
/// The pools of one process may lock one part in so many of the limit.
const POOLS_PART: usize = 4;
/// The kernel frees closed rings within so many pauses, and one more for each core.
const PAUSES_MIN: usize = 20;
const PAUSE: Duration = Duration::from_millis(10);

/// One pool is made at a time, so that only one refused pool is resident.
static ALLOCATING: Mutex<()> = Mutex::new(());

/// The pool of buffers that an executor gets.
#[derive(Clone, Copy)]
pub(crate) enum BufferPool {
    Smallest,
    /// So many bytes, which the kernel does not register.
    Refused(usize),
}

/// A pool whose pages may be resident.
pub(super) struct Allocated {
    pool: BufferPool,
    _alone: MutexGuard<'static, ()>,
}

impl BufferPool {
    /// Chooses for so many `cores` under a limit of `limit` bytes, by trying on `ring`.
    pub(super) fn choose(ring: &IoUring, cores: usize, limit: u64) -> io::Result<Self> {
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        let locked = match rustix::thread::transparent_huge_pages_are_disabled() {
            Ok(true) => POOL_BYTES_MIN,
            _ => HUGE_PAGE_BYTES,
        };
        let is_tight = cores * GLOMMIO_RINGS * locked > limit / POOLS_PART;
        if !is_tight || limit > REFUSED_BYTES_MAX {
            return Ok(Self::Smallest);
        }
        let mut memory = MmapMut::map_anon(limit + POOL_BYTES_MIN)?;
        let buffer = libc::iovec { iov_base: memory.as_mut_ptr().cast(), iov_len: memory.len() };
        // SAFETY: the memory outlives the registration, and no operation uses it.
        match unsafe { ring.submitter().register_buffers(&[buffer]) } {
            // The limit does not hold for a process with CAP_IPC_LOCK.
            Ok(()) => ring.submitter().unregister_buffers().map(|()| Self::Smallest),
            Err(error) if is_shortage(&error) => Ok(Self::Refused(memory.len())),
            Err(error) => Err(error),
        }
    }

    /// The bytes that each of glommio's rings registers.
    pub(crate) fn registered_bytes(self) -> usize {
        match self {
            Self::Smallest => POOL_BYTES_MIN,
            Self::Refused(_) => 0,
        }
    }

    /// Calls `make` with the size of the pool.
    pub(super) fn allocate<T>(
        self,
        make: fn(usize) -> io::Result<T>,
    ) -> io::Result<(T, Allocated)> {
        let alone = ALLOCATING.lock().unwrap_or_else(PoisonError::into_inner);
        let executor = make(match self {
            Self::Smallest => POOL_BYTES_MIN,
            Self::Refused(bytes) => bytes,
        })?;
        Ok((executor, Allocated { pool: self, _alone: alone }))
    }
}

impl Allocated {
    /// Takes the buffers of a refused pool, and gives their pages back to the kernel. The executor
    /// must be running.
    pub(super) fn release_pages(self) -> Vec<Buffer> {
        let BufferPool::Refused(bytes) = self.pool else { return Vec::new() };
        // The pool's own records take a part of it.
        let count = bytes / POOL_BYTES_MIN - 1;
        let mut buffers: Vec<_> =
            (0..count).map(|_| glommio::allocate_dma_buffer(POOL_BYTES_MIN)).collect();
        buffers.cold_sort_by_key(Buffer::as_ptr);
        let adjoin = |a: &Buffer, b: &Buffer| a.as_ptr().wrapping_add(a.len()) == b.as_ptr();
        let page = rustix::param::page_size();
        for run in buffers.chunk_by_mut(adjoin) {
            let start = run[0].as_mut_ptr();
            let skipped = start.align_offset(page);
            let len = (run.len() * POOL_BYTES_MIN).saturating_sub(skipped) / page * page;
            let start = start.wrapping_add(skipped).cast();
            // SAFETY: these whole pages lie within our buffers, whose content nobody reads. If the
            // call fails, they only stay resident.
            let _ = unsafe { madvise(start, len, Advice::LinuxDontNeed) };
        }
        buffers
    }
}

/// Whether the kernel locks no more memory for this user.
fn is_shortage(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::OutOfMemory
}

/// Tries `open` again for a moment if locked memory is short. The rings of a check, or of an
/// earlier process, count for some time after they were closed.
pub(super) fn patiently<T>(cores: usize, open: impl Fn() -> io::Result<T>) -> io::Result<T> {
    for _ in 0..PAUSES_MIN + cores {
        match open() {
            Err(error) if is_shortage(&error) => std::thread::sleep(PAUSE),
            opened => return opened,
        }
    }
    open()
}
