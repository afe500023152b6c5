//! The process between the holder of a lock and its command.
//!
//! The kernel can kill a child when its parent dies, but not the child's children, and most
//! commands are scripts. The guard outlives a holder that is killed, and adopts the command's
//! orphans. So it can stop them all.

use super::arrivals::{self, Arrival};
use super::descendants;
use crate::commands::text::printable;
use crate::exit;
use crate::failure::Failure;
use anyhow::Context as _;
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, getpid, getppid, set_child_subreaper,
    set_parent_process_death_signal, wait,
};
use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Command, ExitCode, ExitStatus};
use std::time::{Duration, Instant};

/// Tells the guard that the lock is lost, or that its holder has died.
pub(super) const STOP: Signal = Signal::USR1;
/// The statuses that shells give: for a death by SIGINT, and for commands that do not start.
pub(super) const INTERRUPTED: u8 = 130;
const CANNOT_RUN: u8 = 126;
const NOT_FOUND: u8 = 127;

/// The name under which the program is a guard. Its arguments are the holder's id and the command.
const NAME: &str = "pinion-lock-guard";
/// The time between SIGTERM and SIGKILL. The next holder may be at work already.
const KILL_AFTER: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// The guard of a command.
pub(super) fn command(command: &[OsString]) -> Command {
    // The program's file may have been replaced during the wait for the lock.
    let mut guard = Command::new("/proc/self/exe");
    guard.arg0(NAME).arg(std::process::id().to_string()).args(command);
    signal_at_death(&mut guard, STOP);
    guard
}

/// Guards a command if this process was started for that.
pub(crate) fn run_if_asked() -> Option<anyhow::Result<ExitCode>> {
    let mut arguments = std::env::args_os();
    arguments.next().filter(|name| name == NAME)?;
    let holder = arguments.next()?.to_str()?.parse().ok()?;
    Some(run(holder, Command::new(arguments.next()?).args(arguments)).map(ExitCode::from))
}

/// The status that a shell gives for the end of a process.
pub(super) fn exit_status(status: ExitStatus) -> u8 {
    let number = status.code().or(status.signal().map(|signal| 128 + signal));
    number.and_then(|number| number.try_into().ok()).unwrap_or(exit::ERROR)
}

fn run(holder: i32, command: &mut Command) -> anyhow::Result<u8> {
    let arrivals = arrivals::listen(&[STOP])?;
    set_child_subreaper(Some(getpid())).context("cannot adopt the command's children")?;
    let (child, mut is_signalled) = (start(command)?, false);
    loop {
        match arrivals.recv()? {
            Arrival::Sent(STOP) => {
                stop_all(holder);
                return Ok(exit::ERROR);
            }
            Arrival::Sent(signal) => is_signalled |= descendants::signal(signal),
            Arrival::Typed(_) => is_signalled = true,
            Arrival::Child => {}
        }
        while let Some((pid, status)) = wait(WaitOptions::NOHANG)? {
            if pid == child {
                // A command that ends by itself may have started a service on purpose.
                if is_signalled || status.signaled() {
                    stop_all(holder);
                }
                return Ok(exit_status(ExitStatus::from_raw(status.as_raw())));
            }
        }
    }
}

fn start(command: &mut Command) -> Result<Pid, Failure> {
    signal_at_death(command, Signal::KILL);
    command.spawn().map(|child| Pid::from_child(&child)).map_err(|error| {
        let status = if error.kind() == ErrorKind::NotFound { NOT_FOUND } else { CANNOT_RUN };
        let program = printable(command.get_program().as_encoded_bytes());
        Failure::new(status, format!("cannot run {program}: {error}"))
    })
}

/// Has the kernel send a signal to the new process when this thread ends.
fn signal_at_death(command: &mut Command, signal: Signal) {
    let parent = getpid();
    let prepare = move || {
        set_parent_process_death_signal(Some(signal))?;
        if getppid() == Some(parent) { Ok(()) } else { Err(io::Error::from(Errno::SRCH)) }
    };
    // SAFETY: the closure makes two system calls, and neither allocates nor takes a lock.
    unsafe { command.pre_exec(prepare) };
}

/// Ends all descendants. They get time to clean up only while the holder lives.
#[expect(clippy::disallowed_methods, reason = "the guard's process has no core")]
fn stop_all(holder: i32) {
    let begun = Instant::now();
    descendants::signal(Signal::TERM);
    // It fails when no child is left.
    while let Ok(ended) = wait(WaitOptions::NOHANG) {
        if ended.is_some() {
            continue;
        }
        let is_due = begun.elapsed() >= KILL_AFTER || Pid::as_raw(getppid()) != holder;
        if is_due && !descendants::signal(Signal::KILL) {
            return;
        }
        std::thread::sleep(LOOK_EVERY);
    }
}
