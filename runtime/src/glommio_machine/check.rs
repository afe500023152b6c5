//! Whether this machine lets the executors start, asked before they do: glommio itself goes on
//! without registered buffers and only logs it.

use crate::machine::{MachineConfig, MachineError};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};

/// The oldest Linux that glommio supports. Our own code has a fallback for each newer feature.
const KERNEL_MIN: (u32, u32) = (5, 8);
/// Rings that glommio opens for an executor.
const RINGS: usize = 3;
/// What glommio asks of RLIMIT_MEMLOCK at the least.
const MEMLOCK_MIN_BYTES: u64 = 512 << 10;
/// What glommio registers at the least.
const IO_MEMORY_MIN_BYTES: usize = 64 << 10;
const PAGE_BYTES: usize = 4096;
/// `opcode`s of io_uring_register(2).
const REGISTER_BUFFERS: libc::c_long = 0;
const UNREGISTER_BUFFERS: libc::c_long = 1;
/// Size of `struct io_uring_params` in bytes, and of entries in the trial rings.
const PARAMS_BYTES: usize = 120;
const TRIAL_ENTRIES: libc::c_long = 8;

/// Tries what the executors of `config` will do: rings and registered buffers. Returns the
/// bytes that each ring can register: fewer than asked for where the kernel locks no more memory
/// for this user, and 0 where it registers nothing. An executor works without registered buffers,
/// at a little more processor time for each read and write.
pub(crate) fn check(config: &MachineConfig) -> Result<usize, MachineError> {
    let limit = memlock_limit()?;
    if limit < MEMLOCK_MIN_BYTES {
        return Err(MachineError::MemlockTooSmall { limit, needed: MEMLOCK_MIN_BYTES });
    }
    let rings =
        (0..config.cpus.len() * RINGS).map(|_| open_ring()).collect::<Result<Vec<_>, _>>()?;
    check_kernel(&rustix::system::uname().release().to_string_lossy())?;
    rings.first().map_or(Ok(()), enter)?;
    let mut bytes = config.io_memory_bytes.next_multiple_of(PAGE_BYTES).max(IO_MEMORY_MIN_BYTES);
    while bytes >= IO_MEMORY_MIN_BYTES {
        if can_register(&rings, bytes)? {
            return Ok(bytes);
        }
        bytes = (bytes / 2).next_multiple_of(PAGE_BYTES);
    }
    Ok(0)
}

/// Why this process cannot have io_uring, whatever its limits are. `None` if it can.
pub(crate) fn refusal() -> Option<MachineError> {
    match open_ring() {
        Err(MachineError::IoUringRefused { source })
            if matches!(source.raw_os_error(), Some(libc::EPERM | libc::EACCES | libc::ENOSYS)) =>
        {
            Some(MachineError::IoUringRefused { source })
        }
        _ => check_kernel(&rustix::system::uname().release().to_string_lossy()).err(),
    }
}

/// Whether the kernel locks enough memory for every ring to register so many bytes at the same
/// time. An error if it refuses for another reason.
fn can_register(rings: &[OwnedFd], bytes: usize) -> Result<bool, MachineError> {
    let memory = vec![0_u8; bytes];
    let failed = rings.iter().find_map(|ring| register(ring, &memory).err());
    // Closing a ring gives its locked memory back some time later, unregistering at once; and the
    // executors need it next.
    rings.iter().for_each(unregister);
    match failed {
        None => Ok(true),
        Some(error) if error.kind() == io::ErrorKind::OutOfMemory => Ok(false),
        Some(source) => Err(MachineError::RegistrationRefused { source }),
    }
}

/// Refuses a release that is known to be too old.
fn check_kernel(release: &str) -> Result<(), MachineError> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map_while(|n| n.parse().ok());
    match numbers.next().zip(numbers.next()) {
        Some(version) if version < KERNEL_MIN => {
            Err(MachineError::KernelTooOld { release: release.to_owned() })
        }
        _ => Ok(()),
    }
}

fn memlock_limit() -> Result<u64, MachineError> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the pointer is valid through the call.
    match unsafe { libc::getrlimit(libc::RLIMIT_MEMLOCK, &raw mut limit) } {
        0 => Ok(limit.rlim_cur),
        _ => Err(MachineError::Limits { source: io::Error::last_os_error() }),
    }
}

fn open_ring() -> Result<OwnedFd, MachineError> {
    let mut params = [0_u8; PARAMS_BYTES];
    // SAFETY: the kernel reads and writes one `struct io_uring_params`, all zeros asking for
    // nothing special.
    let descriptor =
        unsafe { libc::syscall(libc::SYS_io_uring_setup, TRIAL_ENTRIES, params.as_mut_ptr()) };
    let descriptor = RawFd::try_from(descriptor).unwrap_or(-1);
    if descriptor < 0 {
        return Err(MachineError::IoUringRefused { source: io::Error::last_os_error() });
    }
    // SAFETY: the kernel has just opened this descriptor for us.
    Ok(unsafe { OwnedFd::from_raw_fd(descriptor) })
}

/// A seccomp profile may allow a ring to be opened, and forbid its use.
fn enter(ring: &OwnedFd) -> Result<(), MachineError> {
    let (signals, signals_bytes) = (std::ptr::null::<libc::sigset_t>(), 0_usize);
    // SAFETY: the call submits nothing, waits for nothing, and takes no memory.
    let result = unsafe {
        libc::syscall(libc::SYS_io_uring_enter, ring.as_raw_fd(), 0, 0, 0, signals, signals_bytes)
    };
    match result {
        0.. => Ok(()),
        _ => Err(MachineError::IoUringRefused { source: io::Error::last_os_error() }),
    }
}

fn register(ring: &OwnedFd, memory: &[u8]) -> io::Result<()> {
    let buffer = libc::iovec { iov_base: memory.as_ptr().cast_mut().cast(), iov_len: memory.len() };
    // SAFETY: the kernel pins the memory that `buffer` describes; it outlives the registration, and
    // no operation is ever submitted on this ring.
    let result = unsafe {
        libc::syscall(
            libc::SYS_io_uring_register,
            ring.as_raw_fd(),
            REGISTER_BUFFERS,
            &raw const buffer,
            1,
        )
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

fn unregister(ring: &OwnedFd) {
    // SAFETY: the call takes no memory. A failure leaves the work to the descriptor's closing.
    unsafe {
        libc::syscall(
            libc::SYS_io_uring_register,
            ring.as_raw_fd(),
            UNREGISTER_BUFFERS,
            std::ptr::null::<libc::iovec>(),
            0,
        );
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
        let source = io::Error::from_raw_os_error(libc::ENOSYS);
        let lowest = format!("Linux {}.{} or ", KERNEL_MIN.0, KERNEL_MIN.1);
        for text in [
            check_kernel("5.4").unwrap_err().to_string(),
            MachineError::IoUringRefused { source }.to_string(),
            read("../README.md"),
            read("../docs/operating/running.md"),
        ] {
            assert!(text.contains(&lowest), "{lowest:?} is not in {text:.100}");
        }
    }
}
