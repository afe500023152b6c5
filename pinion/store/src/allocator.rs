//! The program's allocator: mimalloc, with spare buffers for commands that stream.
//!
//! A backup or a restore passes its data through buffers of megabytes. If mimalloc keeps their
//! freed pages, the command's memory grows with its running time. If it returns them at once, page
//! faults take half of the command's time. So it returns them at once, except for the few buffers
//! that were freed last. Each buffer has its own page, because mimalloc returns only whole pages.
#![expect(clippy::disallowed_types, reason = "no store takes the lock, and nobody waits for it")]

use libmimalloc_sys::{mi_free, mi_usable_size};
use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout};
use std::ffi::c_void;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};

/// The alignment that `malloc` gives every block of at least this size.
const MALLOC_ALIGN: usize = 16;
/// Smaller blocks share small pages. Larger ones would share pages of 4 MiB, one for each size.
const BUFFER_BYTES_MIN: usize = 80 << 10;
/// The smallest block to which mimalloc gives a page of its own.
const OWN_PAGE_BYTES_MIN: usize = (512 << 10) + 1;
/// Bytes of the spare buffers. Too small: more page faults. Too large: a command takes more memory.
const SPARE_BYTES_MAX: usize = 16 << 20;
const SPARES_MAX: usize = SPARE_BYTES_MAX / OWN_PAGE_BYTES_MIN;

static IS_STREAMING: AtomicBool = AtomicBool::new(false);
static SPARES: Mutex<Spares> = Mutex::new(Spares::new());

unsafe extern "C" {
    safe fn mi_malloc(bytes: usize) -> *mut c_void;
}

/// Makes this command return freed pages at once, except for its spare buffers.
pub fn begin_streaming() {
    crate::server::purger::purge_at_once();
    IS_STREAMING.store(true, Ordering::Relaxed);
}

/// The allocator of the `pinion` binary.
pub struct Allocator;

// SAFETY: all blocks are mimalloc's, which frees and resizes a block without its layout. A spare
// buffer has no other owner, and is handed out only for a layout that it fits.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if !is_buffer(layout) {
            // mimalloc's aligned functions pad most blocks, which puts a block of 8 KiB into the
            // class of 10 KiB.
            if layout.align() <= MALLOC_ALIGN.min(layout.size()) {
                return mi_malloc(layout.size()).cast();
            }
            // SAFETY: the caller's promise is the same.
            return unsafe { MiMalloc.alloc(layout) };
        }
        let layout = with_own_page(layout);
        // SAFETY: the layout is not empty.
        spare(layout).unwrap_or_else(|| unsafe { MiMalloc.alloc(layout) })
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promise is the same, and the block has at least so many bytes.
        unsafe {
            if !is_buffer(layout) {
                return MiMalloc.alloc_zeroed(layout);
            }
            let block = self.alloc(layout);
            if !block.is_null() {
                block.write_bytes(0, layout.size());
            }
            block
        }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the block is mimalloc's, and the caller gives it up.
        unsafe {
            match spares_for(layout) {
                Some(mut spares) => spares.keep(Buffer::own(block)),
                None => MiMalloc.dealloc(block, layout),
            }
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: the caller promises that the new layout is valid. The two blocks are distinct,
        // and both have the bytes that are copied.
        unsafe {
            let new_layout = Layout::from_size_align_unchecked(new_size, layout.align());
            if !is_buffer(new_layout) {
                return MiMalloc.realloc(block, layout, new_size);
            }
            let moved = self.alloc(new_layout);
            if !moved.is_null() {
                moved.copy_from_nonoverlapping(block, layout.size().min(new_size));
                self.dealloc(block, layout);
            }
            moved
        }
    }
}

#[inline]
fn is_buffer(layout: Layout) -> bool {
    (BUFFER_BYTES_MIN..=SPARE_BYTES_MAX).contains(&layout.size())
        && IS_STREAMING.load(Ordering::Relaxed)
}

/// The bytes that are added are not resident until another user of the block writes them.
fn with_own_page(layout: Layout) -> Layout {
    Layout::from_size_align(layout.size().max(OWN_PAGE_BYTES_MIN), layout.align()).unwrap_or(layout)
}

#[inline]
fn spares_for(layout: Layout) -> Option<MutexGuard<'static, Spares>> {
    if is_buffer(layout) { SPARES.try_lock().ok() } else { None }
}

#[inline]
fn spare(layout: Layout) -> Option<*mut u8> {
    let buffer = spares_for(layout)?.take(layout)?;
    Some(std::mem::ManuallyDrop::new(buffer).start.as_ptr())
}

/// A block of mimalloc, which is freed with this.
struct Buffer {
    start: NonNull<u8>,
    bytes: usize,
}

// SAFETY: it owns its block, and any thread may free a block of mimalloc.
unsafe impl Send for Buffer {}

impl Buffer {
    /// # Safety
    /// The block is from mimalloc, and nobody else uses or frees it.
    unsafe fn own(block: *mut u8) -> Self {
        // SAFETY: the caller promises a valid block.
        unsafe {
            Self { start: NonNull::new_unchecked(block), bytes: mi_usable_size(block.cast()) }
        }
    }

    /// Whether it holds this layout, and wastes a third of itself at most.
    fn fits(&self, layout: Layout) -> bool {
        (layout.size()..=layout.size() + layout.size() / 2).contains(&self.bytes)
            && self.start.addr().get().is_multiple_of(layout.align())
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        // SAFETY: it owns the block.
        unsafe { mi_free(self.start.as_ptr().cast()) };
    }
}

/// Freed buffers, the newest first. Nothing here may allocate.
struct Spares([Option<Buffer>; SPARES_MAX]);

impl Spares {
    const fn new() -> Self {
        Self([const { None }; SPARES_MAX])
    }

    fn take(&mut self, layout: Layout) -> Option<Buffer> {
        self.0.iter_mut().find_map(|slot| slot.take_if(|buffer| buffer.fits(layout)))
    }

    /// Adds a buffer, and frees the oldest ones that are over the bound.
    fn keep(&mut self, buffer: Buffer) {
        self.0.rotate_right(1);
        self.0[0] = Some(buffer);
        let mut bytes = 0;
        for slot in &mut self.0 {
            bytes += slot.as_ref().map_or(0, |buffer| buffer.bytes);
            if bytes > SPARE_BYTES_MAX {
                *slot = None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout(bytes: usize) -> Layout {
        Layout::array::<u8>(bytes).unwrap()
    }

    #[test]
    fn blocks_are_aligned_and_stay_in_their_size_class() {
        for (bytes, align) in [(8, 16), (24, 16), (40, 16), (48, 64), (8 << 10, 16), (32 << 10, 8)]
        {
            let layout = Layout::from_size_align(bytes, align).unwrap();
            // SAFETY: the layout is not empty, and each block is new.
            let blocks = [(); 50].map(|()| unsafe { Buffer::own(Allocator.alloc(layout)) });
            for block in blocks {
                assert!(block.start.addr().get().is_multiple_of(align), "{layout:?}");
                assert!(bytes < 4096 || block.bytes == bytes, "{layout:?} takes {}", block.bytes);
            }
        }
    }

    #[test]
    fn the_newest_buffers_are_kept_within_the_bound_and_for_their_size() {
        let (mut spares, mut starts) = (Spares::new(), Vec::new());
        for _ in 0..40 {
            // SAFETY: the layout is not empty, and the block is new.
            let buffer = unsafe { Buffer::own(MiMalloc.alloc(layout(1 << 20))) };
            starts.push(buffer.start);
            spares.keep(buffer);
        }
        assert!(spares.take(layout(2 << 20)).is_none() && spares.take(layout(1 << 19)).is_none());
        let kept: Vec<_> = std::iter::from_fn(|| spares.take(layout(1 << 20))).collect();
        assert!((10..=16).contains(&kept.len()));
        assert!(kept.iter().zip(starts.iter().rev()).all(|(kept, start)| kept.start == *start));
    }

    #[test]
    fn a_buffer_that_is_used_again_is_zeroed_and_keeps_its_bytes_when_it_grows() {
        const BYTES: usize = 1 << 20;
        IS_STREAMING.store(true, Ordering::Relaxed);
        // SAFETY: each block is used within its layout, and is freed once.
        unsafe {
            let first = Allocator.alloc(layout(BYTES));
            first.write_bytes(7, BYTES);
            let grown = Allocator.realloc(first, layout(BYTES), 2 * BYTES);
            let again = Allocator.alloc_zeroed(layout(BYTES));
            assert_eq!(again, first);
            assert!(std::slice::from_raw_parts(again, BYTES).iter().all(|byte| *byte == 0));
            assert!(std::slice::from_raw_parts(grown, BYTES).iter().all(|byte| *byte == 7));
            Allocator.dealloc(again, layout(BYTES));
            Allocator.dealloc(grown, layout(2 * BYTES));
        }
    }
}
