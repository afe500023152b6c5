//! Declares the global allocator of the program `pinion`. Only its `main` may link this crate.
//!
//! rustc compiles the allocator's entry points in the crate that declares it. The crate `pinion`
//! is not optimised, and its library must leave the choice of an allocator to its users.
//!
//! The build script of this crate compiles the mimalloc of the program.
//!
//! This crate is internal to Pinion. Its interface is unstable, and may change in any release.

use pinion_runtime::CoreCached;
use pinion_store::allocator::Allocator;

/// Cores allocate and free small things all the time: puts are a tenth faster with mimalloc than
/// with the C library's allocator.
#[global_allocator]
// SAFETY: this is the global allocator.
static ALLOCATOR: CoreCached<Allocator> = unsafe { CoreCached::new(Allocator) };

#[cfg(test)]
mod tests {
    use libmimalloc_sys::{mi_free, mi_malloc};
    use std::ffi::c_void;

    unsafe extern "C" {
        fn mi_usable_size(block: *const c_void) -> usize;
    }

    /// In a large page, the block would have the 160 KiB of its size class.
    #[test]
    fn a_block_of_129_kib_has_its_own_page() {
        // SAFETY: the block is mimalloc's, and is freed once.
        let usable_bytes = unsafe {
            let block = mi_malloc(129 << 10);
            let usable_bytes = mi_usable_size(block);
            mi_free(block);
            usable_bytes
        };
        assert!(usable_bytes >= 129 << 10 && usable_bytes != 160 << 10, "{usable_bytes}");
    }
}
