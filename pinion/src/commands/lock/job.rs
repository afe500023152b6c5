//! The holder's side of the command: a thread that takes the process's signals and the helpers'
//! reports, and its handle.

use super::channel::{Channel, Deadline, Order, Report, uptime};
use super::copies::{Copies, GATHER_FOR, Recipient, WAITING_MAX};
use super::helper::{Helper, WITNESS};
use super::signals::{self, Pending, STOPPING};
use super::{GIVE_UP_MAX, descendants, procfs};
use flume::{Receiver, Sender};
use libc::{SIGCHLD, SIGCONT, SIGINT, SIGQUIT, SIGTERM, SIGURG, SIGWINCH};
use pinion_console::exit;
use pinion_console::signals::is_ignored;
use rustix::event::{PollFd, PollFlags};
use rustix::process::WaitOptions;
use std::ffi::OsString;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{io, iter};

/// The status that shells give for a death by SIGINT.
const INTERRUPTED: u8 = 130;
/// How much longer a signal waits while the witness gets no processor, and how often it looks.
const WITNESS_DELAY_MAX: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(2);

/// A command that is ready to start, or runs. Dropping it kills the work.
pub(super) struct Job {
    shared: Arc<Shared>,
    ends: Receiver<End>,
    expiring: Receiver<()>,
}

/// How a job has ended.
pub(super) enum End {
    Status(u8),
    /// A signal has ended the wait, or Ctrl-C the command. This process must die of it too.
    Signal(i32),
    Lost,
}

struct Shared {
    channel: Channel,
    /// Either the command's start or a signal clears it, whichever comes first.
    is_waiting: AtomicBool,
}

impl Job {
    /// Starts the helpers. The process must have no other thread yet, and the caller's settings.
    pub(super) fn prepare(command: Vec<OsString>) -> io::Result<Self> {
        let (mask, pending) = (signals::block_all(), Pending::open()?);
        let has_children = descendants::reap(WaitOptions::empty(), |_, _| {});
        let earlier = if has_children { descendants::all_ids() } else { Vec::new() };
        let (channel, far) = Channel::pair()?;
        let witness = Helper { channel: Arc::new(far), mask, command }.start(WITNESS)?;
        let shared = Arc::new(Shared { channel, is_waiting: AtomicBool::new(true) });
        let ((ended, ends), (expires, expiring)) = (flume::bounded(1), flume::bounded(1));
        let supervisor = Supervisor {
            shared: shared.clone(),
            pending,
            mask,
            witness,
            spared: earlier,
            expires,
            copies: Copies::default(),
            stage: Stage::Prepared,
            finish_after: None,
            was_typed: false,
        };
        // musl unblocks signal 34 in both threads when a process starts its first one.
        std::thread::Builder::new().name("signals".to_owned()).spawn(move || {
            signals::block_all();
            supervisor.run(ended);
        })?;
        signals::block_all();
        Ok(Self { shared, ends, expiring })
    }

    /// Moves the deadline of the work.
    pub(super) fn prolong(&self, deadline: Deadline) {
        self.shared.channel.send(&Order::Prolong(deadline));
    }

    /// Starts the command, unless it has started or a signal has ended the wait.
    pub(super) fn start(&self, fence: u64, lease: String) {
        if self.shared.is_waiting.swap(false, Ordering::Relaxed) {
            self.shared.channel.send(&Order::Start { fence, lease });
        }
    }

    /// Begins to end the work.
    pub(super) fn stop(&self) {
        match self.shared.is_waiting.load(Ordering::Relaxed) {
            true => self.shared.channel.close(),
            false => self.shared.channel.send(&Order::Stop),
        }
    }

    /// Waits until the deadline has come.
    pub(super) async fn expiring(&self) {
        if self.expiring.recv_async().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Waits until the work and the helpers have ended.
    pub(super) async fn end(&self) -> End {
        self.ends.recv_async().await.ok().filter(|_| self.expiring.is_empty()).unwrap_or(End::Lost)
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.shared.channel.close();
        // Helpers that outlive this process stay as zombies in a container without an init.
        let _ = self.ends.recv_timeout(GIVE_UP_MAX);
    }
}

struct Supervisor {
    shared: Arc<Shared>,
    pending: Pending,
    /// The caller's signal mask.
    mask: u64,
    witness: u32,
    /// The children of a caller that has run `exec`. They are no part of the work.
    spared: Vec<u32>,
    expires: Sender<()>,
    copies: Copies,
    stage: Stage,
    /// The guard gets [`Order::Finish`] after the signals that are due until then.
    finish_after: Option<Duration>,
    was_typed: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    Prepared,
    /// This signal has ended the wait.
    Interrupted(i32),
    Running,
    /// The command has ended with this status.
    Ended(u8),
}

impl Supervisor {
    #[expect(clippy::disallowed_methods, reason = "the thread that sleeps is no core")]
    fn run(mut self, ended: Sender<End>) {
        let status = self.supervise();
        if status != 0 {
            descendants::kill_all(None, &self.spared);
        }
        self.receive();
        let _ = ended.send(match self.stage {
            Stage::Interrupted(signal) => End::Signal(signal),
            Stage::Ended(INTERRUPTED) if self.was_typed => End::Signal(SIGINT),
            Stage::Ended(status) => End::Status(status),
            _ => End::Status(if status == 0 { exit::ERROR } else { status }),
        });
        drop(ended);
        if let Stage::Interrupted(signal) = self.stage {
            // The client's thread may be stuck in the lookup of a name.
            std::thread::sleep(GIVE_UP_MAX);
            signals::die_of(signal);
        }
    }

    /// Forwards signals until the witness ends, and returns its status.
    fn supervise(&mut self) -> u8 {
        loop {
            // A witness that sleeps now has reported all signals that were sent until now.
            let now = uptime();
            let is_late = procfs::is_busy(self.witness);
            let is_open = self.receive();
            if let Some(status) = descendants::check_helper(self.witness) {
                return status;
            }
            self.forward(if is_late { now.saturating_sub(WITNESS_DELAY_MAX) } else { now });
            let due = self.copies.next_due();
            if self.finish_after.take_if(|last| due.is_none_or(|due| due > *last)).is_some() {
                self.shared.channel.send(&Order::Finish);
            }
            let reports = is_open.then(|| PollFd::new(&self.shared.channel.0, PollFlags::IN));
            self.pending.wait(reports, due.map(|at| at.saturating_sub(uptime()).max(LOOK_EVERY)));
        }
    }

    /// Takes reports and signals. Returns whether more reports can come.
    fn receive(&mut self) -> bool {
        // With the reports read first, the holder's copy of each reported signal is pending.
        let mut is_open = true;
        let next = || self.shared.channel.receive().inspect_err(|_| is_open = false).ok()?;
        let reports: Vec<Report> = iter::from_fn(next).take(WAITING_MAX).collect();
        for arrival in iter::from_fn(Pending::take).take(WAITING_MAX) {
            self.was_typed |= arrival.signal == SIGINT && arrival.is_from_kernel;
            if self.stage == Stage::Prepared
                && self.ends_waiter(arrival.signal)
                && self.shared.is_waiting.swap(false, Ordering::Relaxed)
            {
                self.stage = Stage::Interrupted(arrival.signal);
                self.shared.channel.close();
            } else {
                self.copies.add(arrival.signal, Recipient::Holder, uptime());
            }
        }
        for report in reports {
            match report {
                Report::Started => self.stage = Stage::Running,
                // A signal to the group has not reached a command that started later.
                Report::Signal(..) if self.stage == Stage::Prepared => {}
                Report::Signal(signal, recipient) => self.copies.add(signal, recipient, uptime()),
                Report::Expiring => _ = self.expires.try_send(()),
                Report::Ended(status) => {
                    self.stage = Stage::Ended(status);
                    self.finish_after = Some(uptime() + GATHER_FOR);
                }
            }
        }
        is_open
    }

    fn forward(&mut self, now: Duration) {
        while let Some(sent) = self.copies.take_due(now) {
            if let Some(reached) = sent.reached() {
                self.shared.channel.send(&Order::Forward(sent.signal, reached));
            }
            // The caller's shell sees only this process stop.
            if STOPPING.contains(&sent.signal)
                && sent.went_to(Recipient::Holder)
                && self.mask & signals::bit(sent.signal) == 0
                && !self.copies.contains(SIGCONT)
            {
                signals::raise(sent.signal);
            }
        }
    }

    fn ends_waiter(&self, signal: i32) -> bool {
        match signal {
            SIGINT | SIGQUIT | SIGTERM => true,
            SIGCHLD | SIGCONT | SIGURG | SIGWINCH => false,
            _ if STOPPING.contains(&signal) => false,
            _ => self.mask & signals::bit(signal) == 0 && !is_ignored(signal),
        }
    }
}
