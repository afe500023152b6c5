//! The `pinion` binary: the program of the library, with the allocator that suits it.

use pinion_allocator as _;
use std::process::ExitCode;

/// The C library calls this before Rust's runtime starts, and before the allocator's constructor,
/// whose priority is 101.
#[used]
#[unsafe(link_section = ".init_array.00100")]
static PREPARE_PROCESS: extern "C" fn() = prepare_process;

extern "C" fn prepare_process() {
    pinion::record_inherited();
    // The allocator asks for huge pages, and each core would hold several that are almost empty. If
    // the kernel does not know this call, the process takes more memory, and that is all.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

fn main() -> ExitCode {
    pinion::run_program()
}
