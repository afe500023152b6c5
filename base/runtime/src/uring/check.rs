//! Whether this machine lets the cores start on io_uring, asked before the first one does.

use super::executor::{RING_DEPTH, probe_kernel};
use super::locked_memory::{BufferPool, GLOMMIO_RINGS, patiently};
use super::ring::{Features, open_kernel_ring};
use crate::executor::ExecutorError;
use io_uring::{IoUring, Probe};
use rustix::process::{Resource, getrlimit};

/// The oldest Linux that glommio supports. Our own code has a fallback for each newer feature.
const KERNEL_MIN: (u32, u32) = (5, 8);
/// What glommio asks of RLIMIT_MEMLOCK at the least.
const MEMLOCK_MIN_BYTES: u64 = 512 << 10;
/// The memory of the rings that are tried for a core, with pages of 4 KiB.
const CORE_RINGS_BYTES: u64 = 56 << 10;

/// Opens as many rings as so many `cores` will, and chooses the pool of buffers for them.
pub(crate) fn check(cores: usize) -> Result<BufferPool, ExecutorError> {
    let limit = getrlimit(Resource::Memlock).current.unwrap_or(u64::MAX);
    if limit < MEMLOCK_MIN_BYTES {
        return Err(ExecutorError::MemlockTooSmall { limit, needed: MEMLOCK_MIN_BYTES });
    }
    let refused = |source| ExecutorError::IoUringRefused { source };
    // If the rings can never fit, a wait would only keep the memory from other processes.
    let awaited = if cores as u64 * CORE_RINGS_BYTES <= limit { cores } else { 0 };
    let mut rings = Vec::new();
    for core in 0..cores {
        rings.push(patiently(awaited, || open_kernel_ring(RING_DEPTH)).map_err(refused)?.0);
        if core == 1 {
            // Many rings may use the limit up for a moment.
            probe_kernel();
        }
        // One more stands for the longer submission queue of the core's real ring.
        for _ in 0..=GLOMMIO_RINGS {
            rings.push(patiently(awaited, || IoUring::new(RING_DEPTH)).map_err(refused)?);
        }
    }
    check_kernel(&release())?;
    // A seccomp profile may allow a ring to be opened, and forbid its use.
    let ring = rings.last().ok_or(ExecutorError::NoCores)?;
    ring.submit().map_err(refused)?;
    ring.submitter()
        .register_probe(&mut Probe::new())
        .and_then(|()| BufferPool::choose(ring, cores, limit))
        .map_err(|source| ExecutorError::RegistrationRefused { source })
}

/// Why this process should not choose io_uring by itself, whatever its limits are.
pub(crate) fn refusal() -> Option<ExecutorError> {
    match open_kernel_ring(RING_DEPTH) {
        Err(source)
            if matches!(source.raw_os_error(), Some(libc::EPERM | libc::EACCES | libc::ENOSYS)) =>
        {
            Some(ExecutorError::IoUringRefused { source })
        }
        opened => check_kernel(&release()).err().or_else(|| {
            matches!(opened, Ok((_, Features::Basic)))
                .then(|| ExecutorError::IoUringOutdated { release: release() })
        }),
    }
}

fn release() -> String {
    rustix::system::uname().release().to_string_lossy().into_owned()
}

/// Refuses a release that is known to be too old.
fn check_kernel(release: &str) -> Result<(), ExecutorError> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map_while(|n| n.parse().ok());
    match numbers.next().zip(numbers.next()) {
        Some(version) if version < KERNEL_MIN => {
            Err(ExecutorError::KernelTooOld { release: release.to_owned() })
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernel_releases_are_compared_by_their_numbers() {
        for release in ["5.8.0", "5.10.0-28-amd64", "6.1-rc2", "10.0", "custom", ""] {
            assert!(check_kernel(release).is_ok(), "{release}");
        }
        for release in ["5.7.19", "5.4.0-150-generic", "4.19+"] {
            assert!(check_kernel(release).is_err(), "{release}");
        }
    }

    #[test]
    fn errors_and_docs_name_the_same_lowest_kernel() {
        let read = |name| std::fs::read_to_string(name).unwrap();
        let source = std::io::Error::from_raw_os_error(libc::ENOSYS);
        let lowest = format!("Linux {}.{} or ", KERNEL_MIN.0, KERNEL_MIN.1);
        for text in [
            check_kernel("5.4").unwrap_err().to_string(),
            ExecutorError::IoUringRefused { source }.to_string(),
            read("../../README.md"),
            read("../../docs/operating/running.md"),
        ] {
            assert!(text.contains(&lowest), "{lowest:?} is not in {text:.100}");
        }
    }
}
