//! The kernel's ring of a core: submitting, taking completions, and sleeping.

use super::operations::{self, Operations};
use super::sockets::{self, Sockets};
use crate::event_loop::Next;
use crate::{Instant, now};
use io_uring::types::{Fd, SubmitArgs, TimeoutFlags, Timespec};
use io_uring::{EnterFlags, IoUring, cqueue, opcode, squeue};
use rustix::event::{EventfdFlags, eventfd};
use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::task::{Wake, Waker};
use std::time::Duration;

/// Submissions that the kernel's ring can hold.
const SUBMISSIONS: u32 = 128;
/// Completions that it can hold. The kernel keeps what does not fit. Too large: fewer cores fit
/// into the limit on locked memory.
const COMPLETIONS: u32 = 1024;
/// `user_data` of an alarm.
const ALARM: u64 = 0xfe << 56;
/// The same for the poll of the [`Bell`].
const BELL: u64 = 0xfc << 56;
/// A timer that is at least so far away gets an alarm. A nearer one is often cancelled before its
/// time, and its alarm would wake the core for nothing.
const ALARM_FROM: Duration = Duration::from_millis(2);
/// An alarm serves a timer if it is late by no more than one part in so many of the wait.
const ALARM_SLACK: u32 = 64;
/// How long a core that ends waits for its operations to stop.
const END_WAIT: Duration = Duration::from_secs(1);

/// The features of io_uring that a ring uses.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Features {
    /// Those of Linux 6.1.
    #[default]
    Full,
    /// Those of Linux 5.8: completions interrupt the thread, a poll reports one event, and a wait
    /// has no timeout.
    Basic,
}

/// Opens a core's ring with the best features that the kernel has.
pub(crate) fn open_kernel_ring(submissions: u32) -> io::Result<(IoUring, Features)> {
    let mut basic = IoUring::builder();
    let mut full = basic.setup_cqsize(COMPLETIONS).clone();
    // Completions interrupt nobody: they are taken when the thread asks.
    full.setup_single_issuer().setup_defer_taskrun().setup_taskrun_flag().setup_submit_all();
    match full.build(submissions) {
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
            Ok((basic.build(submissions)?, Features::Basic))
        }
        ring => Ok((ring?, Features::Full)),
    }
}

/// The ring of one thread.
pub(super) struct CoreRing {
    kernel: IoUring,
    features: Features,
    /// Alarms and polls of the bell that are not in the kernel's ring yet.
    queued: VecDeque<squeue::Entry>,
    pub(super) sockets: Sockets,
    pub(super) operations: Operations,
    /// When the kernel's timeouts end, the next one last. Unlike the timeout of a wait, an alarm
    /// stays set from one wait to the next: on a virtual machine the host has to serve each change
    /// of the processor's next timer.
    alarms: Vec<Instant>,
    /// The kernel reads the newest alarm's time from here.
    alarm_time: Box<Timespec>,
    /// A completion calls for another iteration, so the core must not sleep.
    has_news: bool,
    bell: Arc<Bell>,
    /// Whether the kernel polls it.
    hears_bell: bool,
}

/// An eventfd by which other threads wake the core. A multishot poll reports each write, so it is
/// read only when its poll has ended.
struct Bell(OwnedFd);

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        rustix::io::write(&self.0, &1_u64.to_le_bytes()).expect("an eventfd can be written to");
    }
}

impl CoreRing {
    pub(super) fn new() -> io::Result<Self> {
        let (kernel, features) = open_kernel_ring(SUBMISSIONS)?;
        let mut sockets = Sockets::default();
        sockets.features = features;
        Ok(Self {
            kernel,
            features,
            queued: VecDeque::new(),
            sockets,
            operations: Operations::default(),
            alarms: Vec::new(),
            alarm_time: Box::default(),
            has_news: false,
            bell: Arc::new(Bell(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?)),
            hears_bell: false,
        })
    }

    pub(super) fn rouser(&self) -> Waker {
        self.bell.clone().into()
    }

    /// See [`super::take_events`]. It may return before the time.
    pub(super) fn take_events(&mut self, next: Next) -> io::Result<()> {
        self.sockets.has_written = false;
        self.has_news = false;
        let taken = self.take_completions().and_then(|()| match next {
            Next::Sleep(deadline) if !self.has_news => self.sleep(deadline),
            _ if self.operations.queued.is_empty() && self.kernel.submission().is_empty() => Ok(()),
            _ => self.submit(),
        });
        match taken.as_ref().map_err(io::Error::raw_os_error) {
            Err(Some(libc::ETIME | libc::EINTR | libc::EAGAIN | libc::EBUSY)) => {
                // An older kernel takes no submission while its completion queue is full.
                self.hand_out_completions();
                Ok(())
            }
            _ => taken,
        }
    }

    /// Before a task runs: tells the kernel what is to be done meanwhile.
    pub(super) fn before_task(&mut self) {
        if self.operations.is_due() || self.sockets.is_due() {
            // After an error the operations stay queued, and the next look submits them.
            let _ = self.submit();
        }
    }

    /// Cancels all polls, and waits a moment for the other operations. A write to a disk cannot be
    /// stopped.
    pub(super) fn stop(&mut self) {
        let deadline = now() + END_WAIT;
        self.sockets.cancel_all();
        self.operations.cancel_polls();
        while !(self.sockets.is_idle() && self.operations.is_idle()) && now() < deadline {
            self.operations.ended.drain(..).for_each(|(callback, result)| callback(result));
            if self.sleep(Some(deadline)).is_err() {
                self.hand_out_completions();
            }
        }
    }

    fn submit(&mut self) -> io::Result<()> {
        self.fill_kernel_ring()?;
        self.kernel.submit().map(drop)
    }

    /// Moves the queued operations to the kernel's ring, in their order.
    fn fill_kernel_ring(&mut self) -> io::Result<()> {
        for queued in [&mut self.operations.queued, &mut self.sockets.queued, &mut self.queued] {
            while let Some(entry) = queued.front() {
                // SAFETY: `operations` and `sockets` keep an operation's memory until its
                // completion, and leak it if they are dropped before. An alarm's time lives as long
                // as the ring.
                if unsafe { self.kernel.submission().push(entry) }.is_ok() {
                    queued.pop_front();
                } else if self.kernel.submit()? == 0 {
                    return Err(io::Error::from_raw_os_error(libc::EAGAIN));
                }
            }
        }
        Ok(())
    }

    /// Takes the completions that are there, and wakes the tasks of sockets.
    pub(super) fn take_completions(&mut self) -> io::Result<()> {
        let submissions = self.kernel.submission();
        // The kernel may have more for this thread than it could write into the ring.
        let is_asked = submissions.taskrun() || submissions.cq_overflow();
        drop(submissions);
        if is_asked || !self.sockets.queued.is_empty() {
            self.submit()?;
        }
        loop {
            self.hand_out_completions();
            if self.sockets.queued.is_empty() {
                return Ok(());
            }
            // A socket is not read again before its task has run, and a write is repeated only
            // after the kernel has reported that the socket is writable. So this loop ends.
            self.submit()?;
        }
    }

    fn hand_out_completions(&mut self) {
        for completion in self.kernel.completion() {
            let (user_data, result) = (completion.user_data(), completion.result());
            let key = u32::try_from(user_data & u64::from(u32::MAX)).expect("it is the low half");
            let is_last = !cqueue::more(completion.flags());
            match user_data - u64::from(key) {
                sockets::TAG => {
                    self.has_news |= self.sockets.complete(key, result, is_last);
                    continue;
                }
                operations::TAG => self.operations.complete(key, result),
                ALARM => _ = self.alarms.pop(),
                BELL if is_last => {
                    self.hears_bell = false;
                    // It fails only if nobody has written.
                    let _ = rustix::io::read(&self.bell.0, &mut [0; 8]);
                }
                _ => {}
            }
            self.has_news = true;
        }
        self.has_news |= self.sockets.read_arrivals();
    }

    fn sleep(&mut self, deadline: Option<Instant>) -> io::Result<()> {
        if !std::mem::replace(&mut self.hears_bell, true) {
            let poll = opcode::PollAdd::new(Fd(self.bell.0.as_raw_fd()), libc::POLLIN as u32);
            let poll = poll.multi(self.features == Features::Full);
            self.queued.push_back(poll.build().user_data(BELL));
        }
        let timeout = deadline.and_then(|next| self.set_alarm(next));
        self.fill_kernel_ring()?;
        let submitter = self.kernel.submitter();
        match (timeout.map(Timespec::from), self.wait_flags()) {
            (Some(left), flags) => submitter.submit_with_args_and_flags(
                1,
                &SubmitArgs::new().timespec(&left),
                flags,
            )?,
            // Linux 5.8 takes no arguments.
            (None, flags) if flags.is_empty() => submitter.submit_and_wait(1)?,
            (None, flags) => submitter.submit_with_args_and_flags(1, &SubmitArgs::new(), flags)?,
        };
        self.take_completions()
    }

    /// The kernel counts a sleep on a ring as a wait for the disk, even if only polls and alarms
    /// are open. From Linux 6.15 on, a flag prevents that. A real wait for the disk still counts:
    /// operators look for it, and the kernel then keeps the processor fast.
    fn wait_flags(&self) -> EnterFlags {
        match self.kernel.params().is_feature_no_iowait() && !self.operations.waits_for_files() {
            true => EnterFlags::NO_IOWAIT,
            false => EnterFlags::empty(),
        }
    }

    /// Sets an alarm for the next timer, unless one is set. Returns the wait's own timeout, if the
    /// timer is too near for an alarm.
    fn set_alarm(&mut self, next: Instant) -> Option<Duration> {
        let left = next.since(now());
        if self.alarms.last().is_some_and(|alarm| *alarm <= next + left / ALARM_SLACK) {
            return None;
        }
        let clock = match self.features {
            Features::Full if left < ALARM_FROM => return Some(left),
            // That is the clock of `now`, which goes on while the machine is suspended.
            Features::Full => TimeoutFlags::BOOTTIME,
            Features::Basic => TimeoutFlags::empty(),
        };
        *self.alarm_time = Timespec::from(left);
        let alarm = opcode::Timeout::new(&raw const *self.alarm_time).flags(clock);
        self.queued.push_back(alarm.build().user_data(ALARM));
        self.alarms.push(next);
        None
    }
}
