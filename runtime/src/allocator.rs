//! A wrapper of the program's allocator, which programs of earlier releases may name.

use std::alloc::{GlobalAlloc, Layout};

/// Passes each call on to another allocator. It caches nothing, so a new program does not need it.
pub struct CoreCached<A>(A);

impl<A> CoreCached<A> {
    /// Wraps `inner`.
    ///
    /// # Safety
    /// There is no condition. The function is `unsafe` because released programs call it so.
    pub const unsafe fn new(inner: A) -> Self {
        Self(inner)
    }
}

// SAFETY: each call is one of the inner allocator, with the same arguments.
unsafe impl<A: GlobalAlloc> GlobalAlloc for CoreCached<A> {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promise is the same.
        unsafe { self.0.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promise is the same.
        unsafe { self.0.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller's promise is the same.
        unsafe { self.0.dealloc(block, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: the caller's promise is the same.
        unsafe { self.0.realloc(block, layout, new_size) }
    }
}
