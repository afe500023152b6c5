//! Declares the global allocator of the program `pinion`. Only its `main` may link this crate.
//!
//! rustc compiles the allocator's entry points in the crate that declares it. The root package is
//! not optimised, and its library must leave the choice of an allocator to its users.

use pinion_runtime::CoreCached;
use pinion_store::allocator::Allocator;

/// Cores allocate and free small things all the time: puts are a tenth faster with mimalloc than
/// with the C library's allocator.
#[global_allocator]
// SAFETY: this is the global allocator.
static ALLOCATOR: CoreCached<Allocator> = unsafe { CoreCached::new(Allocator) };
