//! The processors and the limits of this process.

use crate::executor::{ExecutorConfig, ExecutorError};
pub(crate) use rustix::thread::CpuSet;
use rustix::thread::{sched_getaffinity, sched_setaffinity};
use std::io;

/// The shortest slice that the kernel gives.
const SLICE_NANOS: u64 = 100_000;

/// Whether `config` names cores, and only processors that this process may use.
pub(crate) fn check_processors(config: &ExecutorConfig) -> Result<(), ExecutorError> {
    if config.cpus.is_empty() {
        return Err(ExecutorError::NoCores);
    }
    let allowed = allowed_processors().map_err(|source| ExecutorError::Limits { source })?;
    match config.cpus.iter().flatten().find(|cpu| !allowed.contains(cpu)) {
        Some(&cpu) => Err(ExecutorError::NoSuchProcessor { cpu, allowed }),
        None => Ok(()),
    }
}

/// The processors that this process may run on.
pub(crate) fn allowed_processors() -> io::Result<Vec<usize>> {
    // SAFETY: a zeroed set is an empty set; the call gets its address and size, and CPU_ISSET
    // indexes below CPU_SETSIZE.
    unsafe {
        let mut set: libc::cpu_set_t = std::mem::zeroed();
        if libc::sched_getaffinity(0, size_of::<libc::cpu_set_t>(), &raw mut set) != 0 {
            return Err(io::Error::last_os_error());
        }
        let count = usize::try_from(libc::CPU_SETSIZE).unwrap_or_default();
        Ok((0..count).filter(|&cpu| libc::CPU_ISSET(cpu, &set)).collect())
    }
}

/// Pins this thread to `cpu`. Returns the processors for its file threads: the other ones, where
/// they do not take the core's time, or `cpu` if it is the only one.
pub(crate) fn pin(cpu: usize) -> io::Result<CpuSet> {
    let (mut own, mut others) = (CpuSet::new(), sched_getaffinity(None)?);
    own.set(cpu);
    others.unset(cpu);
    sched_setaffinity(None, &own)?;
    Ok(if others.count() == 0 { own } else { others })
}

/// Raises the number of files that the process may open to the highest allowed.
pub(crate) fn raise_open_files() -> io::Result<u64> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: both calls get a pointer that is valid through them.
    unsafe {
        if libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) != 0 {
            return Err(io::Error::last_os_error());
        }
        limit.rlim_cur = limit.rlim_max;
        if libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit) != 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(limit.rlim_cur)
}

/// Asks for this thread, and those that it starts, to be run early and often instead of late and
/// long, with as much processor time as before: beside other busy processes a request then waits
/// less for the processor. Linux does so since 6.12. Older kernels, and threads that somebody gave
/// another policy, go on as they are.
pub(crate) fn ask_for_short_slice() {
    // SAFETY: zeros are valid attributes.
    let mut attributes: libc::sched_attr = unsafe { std::mem::zeroed() };
    let size = u32::try_from(size_of::<libc::sched_attr>()).expect("it has some 50 bytes");
    // SAFETY: both calls get attributes of the size that they are told, for this thread (0).
    unsafe {
        if libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attributes, size, 0) != 0
            || libc::c_int::try_from(attributes.sched_policy) != Ok(libc::SCHED_OTHER)
        {
            return;
        }
        attributes.size = size;
        attributes.sched_runtime = SLICE_NANOS;
        libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0);
    }
}
