//! The command's parent. It adopts the command's orphans, so it can signal and end all of the work.
//!
//! It ends the work at a deadline that the holder keeps moving. So a holder that is cut off,
//! stopped or stuck has nothing to do in time.

use super::channel::{Deadline, Order, Report, uptime};
use super::copies::{Reached, Recipient};
use super::descendants::{self, Process};
use super::helper::Helper;
use super::inherited;
use super::signals::{self, Pending, STOPPING, TERMINATING};
use libc::{SIGCONT, SIGHUP, SIGKILL, SIGTERM};
use pinion_console::failure::warn_promptly;
use pinion_console::signals::is_ignored;
use pinion_console::text::printable;
use rustix::event::PollFlags;
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::process::{WaitOptions, getpid, set_child_subreaper, setsid};
use std::io::{self, ErrorKind};
use std::os::fd::{IntoRawFd as _, OwnedFd};
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

/// The longest time between SIGTERM and SIGKILL.
pub(super) const GRACE_MAX: Duration = Duration::from_secs(2);
/// The longest wait before a look at the clock. Timeouts do not count the machine's suspensions.
const WAIT_MAX: Duration = Duration::from_millis(250);
/// The statuses that shells give for commands that do not start.
const CANNOT_RUN: u8 = 126;
const NOT_FOUND: u8 = 127;
/// The command of `fcntl` that replaces SIGIO by another signal.
const F_SETSIG: i32 = 10;

struct Guard<'a> {
    helper: &'a Helper,
    /// The caller's process group.
    group: u32,
    /// The command, while it runs.
    command: Option<u32>,
    deadline: Option<Deadline>,
    /// When the work gets SIGKILL, once the guard has begun to end it.
    kill_at: Option<Duration>,
    /// Whether a signal has ended the command, or has asked it to end.
    is_signalled: bool,
    /// The processes that the last SIGTERM has reached. Many skip their cleanup at a second one.
    terminated: Vec<u32>,
}

/// Follows the holder's orders until the work has ended or may stay.
pub(super) fn run(helper: &Helper) -> io::Result<()> {
    let (pending, mut guard) = (Pending::open()?, Guard::new(helper)?);
    let mut has_started = false;
    'running: loop {
        while let Some(order) = helper.channel.receive().transpose() {
            match order {
                Ok(Order::Prolong(deadline)) => guard.deadline = Some(deadline),
                Ok(Order::Start { fence, lease }) => {
                    has_started = true;
                    guard.start(fence, &lease)?;
                }
                Ok(Order::Forward(signal, reached)) => guard.forward(signal, reached),
                Ok(Order::Finish) if guard.is_signalled => guard.terminate(),
                Ok(Order::Stop) => guard.terminate(),
                Err(_) if has_started => break 'running,
                // A command that ends by itself may have started a service on purpose.
                Ok(Order::Finish) | Err(_) => return Ok(()),
            }
        }
        helper.report_signals(Recipient::Guard);
        if has_started && !guard.reap() {
            return Ok(());
        }
        guard.check_deadline();
        let now = uptime();
        if guard.kill_at.is_some_and(|at| at <= now) {
            break;
        }
        let next = guard.deadline.map(|it| it.terminate_at).into_iter().chain(guard.kill_at).min();
        helper.wait(&pending, PollFlags::IN, next.map(|at| at.saturating_sub(now).min(WAIT_MAX)));
    }
    descendants::kill_all(guard.command, &[]);
    Ok(())
}

impl<'a> Guard<'a> {
    fn new(helper: &'a Helper) -> io::Result<Self> {
        set_child_subreaper(Some(getpid()))?;
        fcntl_setfd(&helper.channel.0, FdFlags::CLOEXEC)?;
        Ok(Self {
            helper,
            // SAFETY: the call takes no argument.
            group: unsafe { libc::getpgrp() }.cast_unsigned(),
            command: None,
            deadline: None,
            kill_at: None,
            is_signalled: false,
            terminated: Vec::new(),
        })
    }

    fn start(&mut self, fence: u64, lease: &str) -> io::Result<()> {
        self.check_deadline();
        if self.kill_at.is_some() {
            return Ok(());
        }
        let (program, arguments) =
            self.helper.command.split_first().ok_or(ErrorKind::InvalidInput)?;
        let mut command = Command::new(program);
        command.args(arguments).env("PINION_FENCE", fence.to_string()).env("PINION_LEASE", lease);
        inherited::pass_on(&mut command);
        let (channel, mask) = (self.helper.channel.clone(), self.helper.mask);
        let prepare = move || {
            channel.send(&Report::Started);
            signals::set_mask(mask);
            Ok(())
        };
        // SAFETY: the closure neither allocates nor takes a lock.
        match unsafe { command.pre_exec(prepare) }.spawn().map(|child| child.id()) {
            Ok(id) => {
                kill_at_exit(id)?;
                // The guard must survive a SIGKILL or SIGSTOP of the group. As a parent within the
                // session, it would keep the kernel from treating that group as orphaned.
                setsid()?;
                self.command = Some(id);
            }
            Err(error) => {
                let program = printable(program.as_encoded_bytes());
                warn_promptly(format_args!("cannot run {program}: {error}"));
                let status =
                    if error.kind() == ErrorKind::NotFound { NOT_FOUND } else { CANNOT_RUN };
                self.helper.channel.send(&Report::Ended(status));
            }
        }
        Ok(())
    }

    /// Signals that end, stop or continue a job are for all of the work. Any other is for the
    /// command alone: it would kill children that do not expect it.
    fn forward(&mut self, signal: i32, reached: Reached) {
        let is_terminating = TERMINATING.contains(&signal);
        self.is_signalled |= is_terminating && !(signal == SIGHUP && is_ignored(SIGHUP));
        let command = self.command.and_then(Process::child);
        let has_left_group = command.as_ref().is_some_and(|it| it.group != self.group);
        let mut targets = match is_terminating || STOPPING.contains(&signal) || signal == SIGCONT {
            true => descendants::list(self.command, &[]),
            false => command.into_iter().collect(),
        };
        targets.retain(|target| match reached {
            Reached::Nobody => descendants::send(target.id, signal),
            Reached::Group if target.group != self.group => {
                has_left_group && descendants::send(target.id, signal)
            }
            Reached::Group | Reached::Everybody => true,
        });
        if signal == SIGTERM {
            self.terminated = targets.iter().map(|target| target.id).collect();
        }
    }

    /// Reports the command's end. Returns whether any of the work is left.
    fn reap(&mut self) -> bool {
        descendants::reap(WaitOptions::empty(), |id, status| {
            if self.command.take_if(|command| *command == id).is_some() {
                self.is_signalled |= status.signaled();
                self.helper.channel.send(&Report::Ended(descendants::exit_status(status)));
            }
        })
    }

    fn check_deadline(&mut self) {
        let Some(deadline) = self.deadline.take_if(|it| it.terminate_at <= uptime()) else {
            return;
        };
        if self.kill_at.is_none() {
            self.terminate();
            self.helper.channel.send(&Report::Expiring);
        }
        self.kill_at = self.kill_at.min(Some(deadline.kill_at));
    }

    /// Begins to end the work.
    fn terminate(&mut self) {
        if self.kill_at.is_some() {
            return;
        }
        (self.kill_at, self.is_signalled) = (Some(uptime() + GRACE_MAX), true);
        for process in descendants::list(self.command, &[]) {
            if self.command.is_some() || !self.terminated.contains(&process.id) {
                descendants::send(process.id, SIGTERM);
            }
        }
    }
}

/// Has the kernel kill a process when this one ends: the end of a pipe that closes first signals
/// the owner of the other end. A parent-death signal would be a setting of the command, and the
/// command would lose it by changing its user.
fn kill_at_exit(id: u32) -> io::Result<()> {
    let (reader, writer) = io::pipe()?;
    for end in [OwnedFd::from(reader).into_raw_fd(), OwnedFd::from(writer).into_raw_fd()] {
        // SAFETY: the calls take no pointer, and the descriptor stays open.
        unsafe {
            libc::fcntl(end, libc::F_SETOWN, id);
            libc::fcntl(end, F_SETSIG, SIGKILL);
            libc::fcntl(end, libc::F_SETFL, libc::O_ASYNC);
        }
    }
    Ok(())
}
