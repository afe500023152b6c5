//! The two processes between the holder and the command: how they start and report signals. The
//! witness does no more than that.
//!
//! A helper that ends with 0 has dealt with the work. Otherwise its parent kills the work.

use super::channel::{self, Channel, Report};
use super::copies::{Recipient, WAITING_MAX};
use super::signals::Pending;
use super::{descendants, guard, inherited, procfs};
use anyhow::Context as _;
use rustix::event::{PollFd, PollFlags};
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::process::{DumpableBehavior, getpid, set_child_subreaper, set_dumpable_behavior};
use std::ffi::OsString;
use std::io;
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};
use std::os::unix::process::{CommandExt as _, parent_id};
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::time::Duration;

/// The names under which the program is a helper. A pattern of `pkill -f` should match the witness
/// only if it matches the command. So the witness has the command's arguments, and not our name.
pub(super) const WITNESS: &str = "signal-witness";
const GUARD: &str = "pinion-lock-guard";
/// How often a helper looks at its children while it cannot take signals.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// What a helper gets from its parent. It starts with all signals blocked.
pub(super) struct Helper {
    pub(super) channel: Arc<Channel>,
    /// The caller's signal mask.
    pub(super) mask: u64,
    pub(super) command: Vec<OsString>,
}

/// Runs a helper if this process was started as one.
pub(crate) fn run_if_asked() -> Option<anyhow::Result<ExitCode>> {
    let mut arguments = std::env::args_os();
    let name = arguments.next().filter(|name| name == WITNESS || name == GUARD)?;
    let descriptor: u32 = arguments.next()?.to_str()?.parse().ok()?;
    let mask = arguments.next()?.to_str()?.parse().ok()?;
    // SAFETY: the parent has left this descriptor open for the helper.
    let channel = Arc::new(Channel(unsafe { OwnedFd::from_raw_fd(descriptor.try_into().ok()?) }));
    let helper = Helper { channel, mask, command: arguments.collect() };
    let ended = if name == GUARD { guard::run(&helper).map(|()| 0) } else { witness(&helper) };
    Some(ended.map(ExitCode::from).context("cannot start a process for the command"))
}

fn witness(helper: &Helper) -> io::Result<u8> {
    let (pending, guard) = (Pending::open()?, helper.start(GUARD)?);
    // This hides the program's file from `pidof` and `killall`, unless root runs them.
    let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
    loop {
        helper.report_signals(Recipient::Witness);
        match descendants::check_helper(guard) {
            None => helper.wait(&pending, PollFlags::empty(), None),
            Some(0) => return Ok(0),
            Some(status) => {
                descendants::kill_all(None, &[]);
                return Ok(status);
            }
        }
    }
}

impl Helper {
    /// Starts a helper, and returns its id. This process adopts the work if the helper dies.
    pub(super) fn start(&self, name: &str) -> io::Result<u32> {
        set_child_subreaper(Some(getpid()))?;
        fcntl_setfd(&self.channel.0, FdFlags::empty())?;
        let mut helper = Command::new(procfs::own_program());
        helper.arg0(name).args([self.channel.0.as_raw_fd().to_string(), self.mask.to_string()]);
        inherited::pass_on(helper.args(&self.command));
        helper.spawn().map(|child| child.id())
    }

    /// Tells the holder of this process's signals. It never waits: the holder may be stopped.
    pub(super) fn report_signals(&self, recipient: Recipient) {
        let next = || if self.channel.is_writable() { Pending::take() } else { None };
        for arrival in std::iter::from_fn(next).take(WAITING_MAX) {
            if arrival.sender != parent_id() {
                self.channel.send(&Report::Signal(arrival.signal, recipient));
            }
        }
    }

    /// Waits for a signal that can be reported, for a child, or for `events` of the channel.
    pub(super) fn wait(&self, pending: &Pending, events: PollFlags, limit: Option<Duration>) {
        let socket = &self.channel.0;
        if !self.channel.is_writable() {
            let limit = limit.unwrap_or(LOOK_EVERY).min(LOOK_EVERY);
            channel::wait(&mut [PollFd::new(socket, events | PollFlags::OUT)], Some(limit));
        } else if events.is_empty() {
            pending.wait(None, limit);
        } else {
            pending.wait(Some(PollFd::new(socket, events)), limit);
        }
    }
}
