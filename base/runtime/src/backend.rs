//! The name of the I/O backend that a core runs on.

use crate::dispatch::Backend;

/// The I/O backend of the calling core: `io_uring`, `portable`, or `simulated`.
///
/// The result has no meaning on a thread that runs no core.
pub fn io_backend() -> &'static str {
    match Backend::current() {
        #[cfg(glommio)]
        Backend::Glommio => "io_uring",
        Backend::Portable => "portable",
        #[cfg(sim)]
        Backend::Simulated => "simulated",
    }
}
