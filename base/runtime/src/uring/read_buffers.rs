//! The buffers of small reads, which a core uses again.
//!
//! Aligned memory is slow to allocate, and the allocator's next block is seldom in the processor's
//! caches. The pool hands out the buffer that was returned last.

use super::fs::{Buffer, buffer};
use crate::fs::ALIGNMENT;
use std::cell::RefCell;

/// Pages of a buffer that is kept at most: a block of 20 KiB at any offset fits.
const PAGES_MAX: usize = 6;
/// Bytes of unused buffers that a core keeps. Too small: the reads that end together do not fit.
/// Too large: idle cores hold memory.
const KEPT_BYTES_MAX: usize = 1 << 20;

thread_local! {
    static POOL: RefCell<ReadBufferPool> = RefCell::default();
}

#[derive(Default)]
struct ReadBufferPool {
    /// The buffers of one page come first.
    by_pages: [Vec<Buffer>; PAGES_MAX],
    bytes: usize,
}

/// A buffer of at least `len` bytes, with arbitrary content.
pub(super) fn take(len: usize) -> Buffer {
    let pages = len.div_ceil(ALIGNMENT).max(1);
    if pages > PAGES_MAX {
        return buffer(len);
    }
    let kept = POOL.with_borrow_mut(|pool| {
        let kept = pool.by_pages[pages - 1].pop()?;
        pool.bytes -= kept.len();
        Some(kept)
    });
    kept.unwrap_or_else(|| buffer(pages * ALIGNMENT))
}

/// Returns a buffer of [`take`].
pub(super) fn give_back(buffer: Buffer) {
    let pages = buffer.len().div_ceil(ALIGNMENT);
    if pages > PAGES_MAX {
        return;
    }
    // A thread that is ending has no pool, and frees the buffer.
    let _ = POOL.try_with(|pool| {
        let mut pool = pool.borrow_mut();
        // A full pool is emptied. Otherwise it could stay full of sizes that nobody needs.
        if pool.bytes + buffer.len() > KEPT_BYTES_MAX {
            *pool = ReadBufferPool::default();
        }
        pool.bytes += buffer.len();
        pool.by_pages[pages - 1].push(buffer);
    });
}
