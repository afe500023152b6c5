//! The `pinion` binary: the program of the library, with the allocator that suits it.

use pinion_allocator as _;
use std::process::ExitCode;

/// The C library calls this before Rust's runtime starts.
#[used]
#[unsafe(link_section = ".init_array")]
static RECORD_INHERITED: extern "C" fn() = pinion::record_inherited;

fn main() -> ExitCode {
    // The allocator asks for huge pages, and each core would hold several that are almost empty. If
    // the kernel does not know this call, the process takes more memory, and that is all.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    pinion::run_program()
}
