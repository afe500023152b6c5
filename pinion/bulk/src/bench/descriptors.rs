//! The client's limit on open files. A lack of sockets is not the stores' fault.

use rustix::io::Errno;

pub(super) const ADVICE: &str =
    "The client ran out of file descriptors: raise ulimit -n, or lower --connections.";
/// Other threads hold a few descriptors for a moment, so fewer free ones are a shortage.
const SPARE_MIN: usize = 4;

/// Whether this process is at its limit.
pub(super) fn are_exhausted() -> bool {
    let spare = [(); SPARE_MIN].map(|()| rustix::io::dup(std::io::stderr()));
    spare.iter().any(|it| matches!(it, Err(Errno::MFILE)))
}
