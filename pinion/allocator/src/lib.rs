//! Declares the global allocator of the program `pinion`. Only its `main` may link this crate.
//!
//! rustc compiles the allocator's entry points in the crate that declares it. The crate `pinion`
//! is not optimised, and its library must leave the choice of an allocator to its users.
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
    use libmimalloc_sys::{mi_free, mi_malloc, mi_usable_size};

    /// mimalloc can be built to keep blocks of 84 to 512 KiB in large pages, whose free parts stay
    /// resident: about 15 MiB a core under writes. This block would then have 160 KiB.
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
