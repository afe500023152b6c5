//! The name of the I/O backend that a core runs on.

use crate::dispatch::Machine;

/// The I/O backend of the calling core: `io_uring`, `portable`, or `simulated`.
///
/// The result has no meaning on a thread that runs no core.
pub fn io_backend() -> &'static str {
    match Machine::current() {
        #[cfg(glommio)]
        Machine::Glommio => "io_uring",
        Machine::Portable => "portable",
        #[cfg(sim)]
        Machine::Simulated => "simulated",
    }
}
