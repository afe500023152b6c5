//! The one ring of a core that the kernel knows, behind those that glommio sees.

use super::guest::{Completion, GuestRing, Parameters, Submission};
use super::reads::{self, Reads};
use super::sockets::{self, Sockets};
use super::writes::{self, Writes};
use crate::glommio_machine::turns::need_reactor;
use crate::lanes::Next;
use crate::{Instant, now};
use io_uring::types::{CancelBuilder, Fd, SubmitArgs, TimeoutFlags, Timespec};
use io_uring::{IoUring, opcode, squeue};
use rustix::event::{EventfdFlags, eventfd};
use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::task::{Wake, Waker};
use std::time::Duration;

/// Submissions that the kernel's ring has room for: more than all of one of glommio's.
const SUBMISSIONS: u32 = 256;
/// Completions that it has room for. The kernel keeps what does not fit.
const COMPLETIONS: u32 = 4096;
/// A submission's flag: the next one begins when this one has succeeded.
const LINKED: u8 = 1 << 2;
/// A completion's flag: more of the same operation follow.
const MORE: u32 = 1 << 1;
/// `user_data` is glommio's in its low half. Above it are a number that tells operations with the
/// same one apart, and in the highest byte the number of glommio's ring.
const OPERATION_SHIFT: u32 = 32;
const GUEST_SHIFT: u32 = 56;
/// `user_data` of an alarm. Like [`sockets::TAG`], it names no ring of glommio's.
const ALARM: u64 = 0xfe << GUEST_SHIFT;
/// The same for the poll of the [`Bell`].
const BELL: u64 = 0xfc << GUEST_SHIFT;
/// A timer that is at least so far away gets an alarm. A nearer one is often cancelled before its
/// time, and its alarm would wake the core for nothing.
const ALARM_FROM: Duration = Duration::from_millis(2);
/// An alarm serves a timer if it is late by no more than one part in so many of the wait.
const ALARM_SLACK: u32 = 64;
/// How long a core that ends waits for its operations to stop.
const END_WAIT: Duration = Duration::from_secs(1);

/// The rings of one thread's executor.
pub(super) struct CoreRing {
    kernel: IoUring,
    guests: Vec<GuestRing>,
    waits: Vec<Wait>,
    /// `user_data` of each operation that the kernel has, by glommio's; 0 for none.
    operations: Vec<u64>,
    begun: u32,
    /// Submissions that are not in the kernel's ring yet, in order.
    pub(super) queued: VecDeque<squeue::Entry>,
    pub(super) sockets: Sockets,
    pub(super) reads: Reads,
    pub(super) writes: Writes,
    /// When the kernel's timeouts end, the next one last. Unlike the timeout of a wait, an alarm
    /// stays set from one wait to the next: on a virtual machine the host has to serve each change
    /// of the processor's next timer.
    alarms: Vec<Instant>,
    /// The kernel reads the newest alarm's time from here.
    alarm_time: Box<Timespec>,
    /// A completion calls for another turn, so the core must not sleep.
    has_news: bool,
    has_buffers: bool,
    bell: Arc<Bell>,
    /// Whether the kernel polls it.
    hears_bell: bool,
}

/// An eventfd by which other threads wake the core. The poll reports each write, so nobody reads.
struct Bell(OwnedFd);

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        rustix::io::write(&self.0, &1_u64.to_le_bytes()).expect("an eventfd can be written to");
    }
}

/// A timer of glommio's. The kernel never gets it: glommio does not sleep on these rings.
struct Wait {
    guest: usize,
    user_data: u64,
    /// It waits for a time, and not for a number of completions.
    preempts: bool,
    /// Submissions that would begin after it.
    linked: u32,
}

impl CoreRing {
    /// # Errors
    /// When the kernel, older than Linux 6.1, has no such ring, or no memory for one.
    pub(super) fn new() -> io::Result<Self> {
        let kernel = IoUring::builder()
            .setup_single_issuer()
            // Completions interrupt nobody: they are taken when the thread asks.
            .setup_defer_taskrun()
            .setup_taskrun_flag()
            .setup_submit_all()
            .setup_cqsize(COMPLETIONS)
            .build(SUBMISSIONS)?;
        Ok(Self {
            kernel,
            guests: Vec::new(),
            waits: Vec::new(),
            operations: Vec::new(),
            begun: 0,
            queued: VecDeque::new(),
            sockets: Sockets::default(),
            reads: Reads::default(),
            writes: Writes::default(),
            alarms: Vec::new(),
            alarm_time: Box::default(),
            has_news: false,
            has_buffers: false,
            bell: Arc::new(Bell(eventfd(0, EventfdFlags::CLOEXEC)?)),
            hears_bell: false,
        })
    }

    /// Opens a ring for glommio and returns its descriptor.
    pub(super) fn open(&mut self, entries: u32, parameters: &mut Parameters) -> io::Result<RawFd> {
        let ring = GuestRing::new(entries.min(SUBMISSIONS), parameters)?;
        let descriptor = ring.descriptor();
        // glommio closes its first ring when it has asked the kernel's version by it. Nobody says
        // so, and its descriptor's number will soon be something else's.
        match self.guests.iter().position(|ring| !ring.is_open()) {
            Some(closed) => self.guests[closed] = ring,
            None => self.guests.push(ring),
        }
        Ok(descriptor)
    }

    /// The number of glommio's ring with this descriptor.
    pub(super) fn guest(&self, descriptor: RawFd) -> Option<usize> {
        self.guests.iter().position(|ring| ring.descriptor() == descriptor)
    }

    /// io_uring_register(2) for a ring of glommio's. All of them register the same buffers, and the
    /// kernel's one ring knows them after the first.
    pub(super) fn register(
        &mut self,
        ask: impl FnOnce(RawFd) -> i32,
        buffers: Option<bool>,
    ) -> i32 {
        match buffers {
            Some(wanted) if self.has_buffers == wanted => 0,
            Some(wanted) => {
                let result = ask(self.kernel.as_raw_fd());
                if result >= 0 {
                    self.has_buffers = wanted;
                }
                result
            }
            None => ask(self.kernel.as_raw_fd()),
        }
    }

    /// io_uring_enter(2) for a ring of glommio's: takes up to `submitted` submissions and returns
    /// how many. It never waits.
    ///
    /// The kernel hears of the submissions later: when the thread waits, or before its next task.
    pub(super) fn enter(&mut self, guest: usize, submitted: u32) -> u32 {
        // glommio may have more operations than its ring had room for.
        if submitted > self.guests[guest].entries() / 2 {
            need_reactor();
        }
        let mut taken = 0;
        while taken < submitted
            && let Some(submission) = self.guests[guest].take()
        {
            taken += 1;
            self.begin(guest, submission, &mut taken);
        }
        self.guests[guest].flush_overflow();
        taken
    }

    fn has_unsubmitted(&mut self) -> bool {
        !self.queued.is_empty() || !self.kernel.submission().is_empty()
    }

    fn begin(&mut self, guest: usize, mut submission: Submission, taken: &mut u32) {
        let user_data = submission.user_data;
        let preempts = match submission.operation {
            opcode::Timeout::CODE => submission.offset == 0,
            // glommio would sleep until its other ring has a completion. It goes on at once.
            opcode::PollAdd::CODE if self.guest(submission.descriptor).is_some() => {
                let result = libc::POLLIN.into();
                return self.guests[guest].complete(Completion { user_data, result, flags: 0 });
            }
            opcode::AsyncCancel::CODE | opcode::TimeoutRemove::CODE => {
                return self.cancel(guest, submission);
            }
            _ => return self.submit(guest, submission),
        };
        let mut linked = 0;
        while submission.flags & LINKED != 0
            && let Some(next) = self.guests[guest].take()
        {
            submission = next;
            linked += 1;
        }
        *taken += linked;
        self.waits.push(Wait { guest, user_data, preempts, linked });
    }

    /// Cancels an operation. It may be over, and glommio's number for it the next one's.
    fn cancel(&mut self, guest: usize, mut submission: Submission) {
        let target = submission.address;
        let user_data = submission.user_data;
        let is_target = |wait: &Wait| wait.guest == guest && wait.user_data == target;
        let result = if let Some(wait) = self.waits.iter().position(is_target) {
            self.end_wait(wait, -libc::ECANCELED);
            0
        } else {
            let operation = usize::try_from(target).ok().and_then(|id| self.operations.get(id));
            match operation {
                Some(&operation) if operation >> GUEST_SHIFT == guest as u64 && operation > 0 => {
                    submission.address = operation;
                    return self.submit(guest, submission);
                }
                _ => -libc::ENOENT,
            }
        };
        self.guests[guest].complete(Completion { user_data, result, flags: 0 });
    }

    /// Hands an operation to the kernel's ring.
    fn submit(&mut self, guest: usize, mut submission: Submission) {
        let id = usize::try_from(submission.user_data).expect("glommio counts its operations");
        submission.user_data |= (guest as u64) << GUEST_SHIFT;
        if id > 0 {
            self.begun = self.begun % ((1 << (GUEST_SHIFT - OPERATION_SHIFT)) - 1) + 1;
            submission.user_data |= u64::from(self.begun) << OPERATION_SHIFT;
            if self.operations.len() <= id {
                self.operations.resize(id + 1, 0);
            }
            self.operations[id] = submission.user_data;
        }
        // SAFETY: both are `struct io_uring_sqe`.
        let entry = unsafe { std::mem::transmute::<Submission, squeue::Entry>(submission) };
        self.queued.push_back(entry);
    }

    /// Moves the queued operations to the kernel's ring, in their order.
    fn queue_own(&mut self) -> io::Result<()> {
        for queued in [&mut self.queued, &mut self.reads.queued, &mut self.sockets.queued] {
            while let Some(entry) = queued.front() {
                // SAFETY: `reads`, `writes` and `sockets` keep an operation's buffer until its
                // completion, and leak the buffer if they are dropped before. The executor keeps
                // those of its own, and is freed only after `stop` has seen all completions.
                if unsafe { self.kernel.submission().push(entry) }.is_ok() {
                    queued.pop_front();
                } else if self.kernel.submit()? == 0 {
                    return Err(io::Error::from_raw_os_error(libc::EAGAIN));
                }
            }
        }
        Ok(())
    }

    /// Submits the queued operations of sockets now. A write to a socket with room has ended then.
    pub(super) fn flush_sockets(&mut self) {
        // After an error the operations stay queued, and the next look submits them.
        let _ = self.take_completions();
    }

    /// Gives glommio the completions that are there, and wakes the tasks of sockets.
    fn take_completions(&mut self) -> io::Result<()> {
        let submissions = self.kernel.submission();
        // The kernel may have more for this thread than it could write into the ring.
        let is_asked = submissions.taskrun() || submissions.cq_overflow();
        drop(submissions);
        if is_asked || !self.sockets.queued.is_empty() || !self.reads.queued.is_empty() {
            self.queue_own()?;
            self.kernel.submit()?;
        }
        loop {
            self.hand_out_completions();
            self.has_news |= self.sockets.read_arrivals();
            if self.sockets.queued.is_empty() {
                return Ok(());
            }
            // A socket is not read again before its task has run, and a write is repeated only
            // after the kernel has reported room. So this loop ends.
            self.queue_own()?;
            self.kernel.submit()?;
        }
    }

    fn hand_out_completions(&mut self) {
        for completion in self.kernel.completion() {
            let user_data = completion.user_data();
            let id = user_data & ((1 << OPERATION_SHIFT) - 1);
            let (result, flags) = (completion.result(), completion.flags());
            let is_last = flags & MORE == 0;
            match user_data - id {
                sockets::TAG => {
                    let place = u32::try_from(id).expect("it is the low half");
                    self.has_news |= self.sockets.complete(place, result, is_last);
                }
                reads::TAG => {
                    let place = u32::try_from(id).expect("it is the low half");
                    self.has_news |= self.reads.complete(place, result);
                }
                writes::TAG => {
                    self.writes.complete(id as usize, result);
                    self.has_news = true;
                }
                ALARM => {
                    self.alarms.pop();
                    self.has_news = true;
                }
                BELL => {
                    self.hears_bell = !is_last;
                    self.has_news = true;
                }
                _ => {
                    need_reactor();
                    self.has_news = true;
                    if id > 0 && is_last {
                        self.operations[id as usize] = 0;
                    }
                    let completion = Completion { user_data: id, result, flags };
                    self.guests[(user_data >> GUEST_SHIFT) as usize].complete(completion);
                }
            }
        }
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
            _ if !self.has_unsubmitted() => Ok(()),
            _ => self.queue_own().and_then(|()| self.kernel.submit()).map(drop),
        });
        match taken.as_ref().map_err(io::Error::raw_os_error) {
            Err(Some(libc::ETIME | libc::EINTR | libc::EAGAIN | libc::EBUSY)) => Ok(()),
            _ => taken,
        }
    }

    fn sleep(&mut self, deadline: Option<Instant>) -> io::Result<()> {
        if !std::mem::replace(&mut self.hears_bell, true) {
            let poll = opcode::PollAdd::new(Fd(self.bell.0.as_raw_fd()), libc::POLLIN as u32);
            self.queued.push_back(poll.multi(true).build().user_data(BELL));
        }
        self.queue_own()?;
        match deadline.and_then(|next| self.set_alarm(next)) {
            Some(left) => {
                let left = Timespec::from(left);
                self.kernel.submitter().submit_with_args(1, &SubmitArgs::new().timespec(&left))?
            }
            None => self.kernel.submit_and_wait(1)?,
        };
        self.take_completions()
    }

    /// Sets an alarm for the next timer, unless one is set. Returns the wait's own timeout, if the
    /// timer is too near for an alarm.
    fn set_alarm(&mut self, next: Instant) -> Option<Duration> {
        let left = next.since(now());
        if self.alarms.last().is_some_and(|alarm| *alarm <= next + left / ALARM_SLACK) {
            return None;
        }
        if left < ALARM_FROM {
            return Some(left);
        }
        *self.alarm_time = Timespec::from(left);
        let alarm = opcode::Timeout::new(&raw const *self.alarm_time);
        // That is the clock of `now`, which goes on while the machine is suspended.
        let alarm = alarm.flags(TimeoutFlags::BOOTTIME).build().user_data(ALARM);
        // SAFETY: the time lives as long as the ring.
        if unsafe { self.kernel.submission().push(&alarm) }.is_err() {
            return Some(left);
        }
        self.alarms.push(next);
        None
    }

    /// Ends the timer by which glommio leaves its tasks to look at its rings.
    pub(super) fn preempt(&mut self) {
        while let Some(timer) = self.waits.iter().position(|wait| wait.preempts) {
            self.end_wait(timer, -libc::ETIME);
        }
    }

    fn end_wait(&mut self, index: usize, result: i32) {
        let wait = self.waits.swap_remove(index);
        let ring = &mut self.guests[wait.guest];
        ring.complete(Completion { user_data: wait.user_data, result, flags: 0 });
        for _ in 0..wait.linked {
            ring.complete(Completion { user_data: 0, result: -libc::ECANCELED, flags: 0 });
        }
    }

    /// Before a task runs: tells the kernel what is to be done meanwhile.
    pub(super) fn before_task(&mut self) {
        // What the kernel does not take now it is offered again before the next task.
        if self.has_unsubmitted() || self.sockets.is_due() || self.reads.is_due() {
            let _ = self.queue_own();
            let _ = self.kernel.submit();
        }
    }

    /// Stops all operations and waits until they have ended: what they refer to goes with the
    /// executor. A write to a disk cannot be stopped, only waited for. Returns `false` if an
    /// operation may still be under way.
    pub(super) fn stop(&mut self) -> bool {
        let deadline = now() + END_WAIT;
        let _ = self.queue_own();
        let _ = self.kernel.submit();
        // That there is none is no error here.
        let _ = self.kernel.submitter().register_sync_cancel(None, CancelBuilder::any());
        while self.take_completions().is_ok() {
            let is_idle = self.sockets.is_idle() && self.reads.is_idle() && self.writes.is_idle();
            if is_idle && self.operations.iter().all(|&known| known == 0) {
                return true;
            }
            let left = deadline.since(now());
            if left.is_zero() {
                break;
            }
            let left = Timespec::from(left);
            let arguments = SubmitArgs::new().timespec(&left);
            // Whatever it says, the next look tells what has ended.
            let _ = self.kernel.submitter().submit_with_args(1, &arguments);
        }
        false
    }
}
