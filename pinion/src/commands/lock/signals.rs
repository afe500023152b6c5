//! Receives signals without handlers, so that the command inherits the caller's dispositions.
//!
//! Masks go straight to the kernel: musl would leave out signal 34, which is glibc's `SIGRTMIN`.

use super::channel;
use libc::{SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGTTIN, SIGTTOU};
use rustix::event::{PollFd, PollFlags, Timespec};
use std::io;
use std::os::fd::{FromRawFd as _, OwnedFd};
use std::time::Duration;

/// The signals that ask a job to end.
pub(super) const TERMINATING: [i32; 4] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM];
/// The signals that ask a job to stop until SIGCONT.
pub(super) const STOPPING: [i32; 3] = [SIGTSTP, SIGTTIN, SIGTTOU];
/// The kernel queues signals from this number on. It merges the others while they are pending.
pub(super) const FIRST_QUEUED: i32 = 32;
/// All signals but the two that the C library needs for its threads.
const ALL: u64 = !(bit(32) | bit(33));

/// The pending signals of this process.
pub(super) struct Pending {
    /// A signalfd, which is readable while a signal is pending.
    descriptor: OwnedFd,
}

/// A signal that has arrived.
pub(super) struct Arrival {
    pub(super) signal: i32,
    pub(super) sender: u32,
    /// No process has sent it. For SIGINT, that means Ctrl-C.
    pub(super) is_from_kernel: bool,
}

impl Pending {
    /// Every thread of the process must [block all signals](block_all).
    pub(super) fn open() -> io::Result<Self> {
        // With an ignored SIGCHLD, the kernel would discard the statuses of children.
        set_ignored(SIGCHLD, false);
        let descriptor = open_descriptor().map_err(|error| {
            let advice = "a seccomp profile must allow signalfd4";
            io::Error::new(error.kind(), format!("cannot wait for signals ({advice}): {error}"))
        })?;
        Ok(Self { descriptor })
    }

    /// Takes the next signal. It skips those that this process's own writes and children cause.
    pub(super) fn take() -> Option<Arrival> {
        loop {
            let arrival = receive()?;
            let is_own = arrival.sender == std::process::id()
                || (arrival.signal == SIGCHLD && arrival.is_from_kernel);
            if !is_own {
                return Some(arrival);
            }
        }
    }

    /// Waits for a signal, or until `other` is ready. It may return earlier.
    pub(super) fn wait(&self, other: Option<PollFd>, limit: Option<Duration>) {
        let mut sources = vec![PollFd::new(&self.descriptor, PollFlags::IN)];
        sources.extend(other);
        channel::wait(&mut sources, limit);
    }
}

fn open_descriptor() -> io::Result<OwnedFd> {
    let (mask, flags) = (ALL, libc::SFD_CLOEXEC);
    // SAFETY: the mask has the given size, and nobody else owns the new descriptor.
    unsafe {
        let made = libc::syscall(libc::SYS_signalfd4, -1, &raw const mask, size_of::<u64>(), flags);
        match i32::try_from(made) {
            Ok(descriptor @ 0..) => Ok(OwnedFd::from_raw_fd(descriptor)),
            _ => Err(io::Error::last_os_error()),
        }
    }
}

/// Takes a pending signal from the kernel, without waiting.
fn receive() -> Option<Arrival> {
    let mask = ALL;
    let no_wait = Timespec::default();
    let limit = &raw const no_wait;
    // SAFETY: zeroes are a valid `siginfo_t`, and the mask has the given size. `Timespec` has the
    // kernel's layout. A signal from a process has the field `si_pid`.
    unsafe {
        let mut info: libc::siginfo_t = std::mem::zeroed();
        let (set, out) = (&raw const mask, &raw mut info);
        if libc::syscall(libc::SYS_rt_sigtimedwait, set, out, limit, size_of::<u64>()) <= 0 {
            return None;
        }
        let is_from_kernel = info.si_code > 0;
        let sender = if is_from_kernel { 0 } else { info.si_pid().cast_unsigned() };
        Some(Arrival { signal: info.si_signo, sender, is_from_kernel })
    }
}

/// The mask of one signal.
pub(super) const fn bit(signal: i32) -> u64 {
    1 << (signal - 1)
}

/// Blocks all signals in this thread and in those that it starts. Returns the previous mask.
pub(super) fn block_all() -> u64 {
    set_mask(ALL)
}

/// Sets this thread's mask, and returns the previous one.
pub(super) fn set_mask(mask: u64) -> u64 {
    let mut previous = 0_u64;
    let (new, old) = (&raw const mask, &raw mut previous);
    // SAFETY: both masks have the given size.
    unsafe {
        libc::syscall(libc::SYS_rt_sigprocmask, libc::SIG_SETMASK, new, old, size_of::<u64>())
    };
    previous
}

/// Ignores a signal, or gives it the default action.
pub(super) fn set_ignored(signal: i32, is_ignored: bool) {
    // SAFETY: no handler is installed.
    unsafe { libc::signal(signal, if is_ignored { libc::SIG_IGN } else { libc::SIG_DFL }) };
}

/// Lets a signal act on this process as if it were not blocked.
pub(super) fn raise(signal: i32) {
    // SAFETY: the call takes no pointer.
    unsafe { libc::raise(signal) };
    set_mask(ALL & !bit(signal));
    block_all();
}

/// Ends the process by a signal. A shell stops a loop only if its child dies of the signal.
pub(super) fn die_of(signal: i32) -> ! {
    set_ignored(signal, false);
    raise(signal);
    // The first process of a container survives its own signals.
    std::process::exit(128 + signal)
}
