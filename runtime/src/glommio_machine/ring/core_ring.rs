//! The one ring of a core that the kernel knows, behind those that glommio sees.

use super::guest::{Completion, GuestRing, Parameters, Submission};
use super::reads::{self, Reads};
use super::sockets::{self, Sockets};
use io_uring::types::{CancelBuilder, SubmitArgs, Timespec};
use io_uring::{IoUring, opcode, squeue};
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::time::{Duration, Instant};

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
/// A timer that is at least so far away gets an alarm. A nearer one is often cancelled before its
/// time, and its alarm would wake the core for nothing.
const ALARM_FROM: Duration = Duration::from_millis(2);
/// An alarm serves a timer if it is late by no more than one part in so many of the wait. glommio
/// names each timer by the time that is left, so its deadline differs a little each time.
const ALARM_SLACK: u32 = 64;
/// Tasks that run between two looks at the clock.
const TASKS_A_LOOK: u32 = 16;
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
    pub(super) sockets: Sockets,
    pub(super) reads: Reads,
    /// When the kernel's timeouts end, the next one last. Unlike the timeout of a wait, an alarm
    /// stays set from one wait to the next: on a virtual machine the host has to serve each change
    /// of the processor's next timer.
    alarms: Vec<Instant>,
    /// The kernel reads the newest alarm's time from here.
    alarm_time: Box<Timespec>,
    /// A task was woken or an alarm has ended without glommio's knowledge, so it must not sleep.
    has_news: bool,
    /// Whether [`Self::has_first_news`] was true since glommio last looked at its rings.
    has_told: bool,
    has_buffers: bool,
    /// When glommio last looked at its rings. The clock is not read for each timer.
    now: Instant,
    tasks: u32,
    tasks_at_look: u32,
}

/// An operation that the kernel never gets: a timer, or a watch over one of glommio's rings.
struct Wait {
    guest: usize,
    user_data: u64,
    until: Until,
    /// Submissions that would begin after it.
    linked: u32,
}

enum Until {
    Time(Instant),
    /// A number of completions. glommio wants to look at its rings then; it does so anyway.
    Count,
    /// This one of glommio's rings has a completion.
    Completed(usize),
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
            sockets: Sockets::default(),
            reads: Reads::default(),
            alarms: Vec::new(),
            alarm_time: Box::default(),
            has_news: false,
            has_told: false,
            has_buffers: false,
            now: Instant::now(),
            tasks: 0,
            tasks_at_look: 0,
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
    /// how many, or waits until there are `wanted` completions.
    ///
    /// The kernel hears of the submissions later: when the thread waits, or before its next task.
    pub(super) fn enter(&mut self, guest: usize, submitted: u32, wanted: u32) -> io::Result<u32> {
        if self.room() < submitted {
            self.kernel.submit()?;
            if self.room() < submitted {
                // The kernel is short of memory. glommio tries again.
                return Err(io::Error::from_raw_os_error(libc::EAGAIN));
            }
        }
        let (mut taken, mut looks) = (0, false);
        while taken < submitted
            && let Some(submission) = self.guests[guest].take()
        {
            taken += 1;
            looks |= self.begin(guest, submission, &mut taken);
        }
        self.guests[guest].flush_overflow();
        if looks {
            self.now = Instant::now();
            self.sockets.has_written = false;
            self.has_told = false;
            // glommio goes round without tasks, and without waiting, while it polls a device.
            if self.tasks == self.tasks_at_look && !self.kernel.submission().is_empty() {
                let _ = self.kernel.submit();
            }
            self.tasks_at_look = self.tasks;
            // After an error glommio would not count the submissions that were taken. The next
            // look or wait tries again.
            let _ = self.take_completions();
        }
        if wanted > 0 {
            self.wait(guest, wanted)?;
        }
        Ok(taken)
    }

    /// Submissions that fit into the kernel's ring.
    fn room(&mut self) -> u32 {
        let queued = u32::try_from(self.kernel.submission().len()).unwrap_or(SUBMISSIONS);
        SUBMISSIONS - queued
    }

    /// Begins an operation. Returns whether glommio is about to look at its rings: it then asks to
    /// be told of a number of completions.
    fn begin(&mut self, guest: usize, mut submission: Submission, taken: &mut u32) -> bool {
        let user_data = submission.user_data;
        let until = match submission.operation {
            opcode::Timeout::CODE if submission.offset > 0 => Until::Count,
            opcode::Timeout::CODE => Until::Time(self.now + duration(submission.address)),
            opcode::PollAdd::CODE if let Some(ring) = self.guest(submission.descriptor) => {
                Until::Completed(ring)
            }
            opcode::AsyncCancel::CODE | opcode::TimeoutRemove::CODE => {
                self.cancel(guest, submission);
                return false;
            }
            _ => {
                self.submit(guest, submission);
                return false;
            }
        };
        let mut linked = 0;
        while submission.flags & LINKED != 0
            && let Some(next) = self.guests[guest].take()
        {
            submission = next;
            linked += 1;
        }
        *taken += linked;
        let looks = matches!(until, Until::Count);
        self.waits.push(Wait { guest, user_data, until, linked });
        looks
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
        // SAFETY: the executor keeps what the operation refers to until it has its completion, and
        // is freed only after `stop` has seen all completions.
        let pushed = unsafe { self.kernel.submission().push(&entry) };
        pushed.expect("there is room for all submissions of one of glommio's rings");
    }

    /// Moves the queued reads and operations of sockets to the kernel's ring, in their order.
    fn queue_own(&mut self) -> io::Result<()> {
        for queued in [&mut self.reads.queued, &mut self.sockets.queued] {
            while let Some(entry) = queued.front() {
                // SAFETY: `reads` and `sockets` keep the operation's buffer until it has its
                // completion, and leak the buffer if they are dropped before.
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
                ALARM => {
                    self.alarms.pop();
                    self.has_news = true;
                }
                _ => {
                    if id > 0 && is_last {
                        self.operations[id as usize] = 0;
                    }
                    let completion = Completion { user_data: id, result, flags };
                    self.guests[(user_data >> GUEST_SHIFT) as usize].complete(completion);
                }
            }
        }
    }

    /// Waits until a ring of glommio's has `wanted` completions. One of them is that of a ring that
    /// it watches.
    fn wait(&mut self, guest: usize, wanted: u32) -> io::Result<()> {
        loop {
            self.take_completions()?;
            let has_completed = |wait: &Wait| match wait.until {
                Until::Completed(ring) => self.guests[ring].completed() > 0,
                _ => false,
            };
            if self.guests[guest].completed() >= wanted
                || self.waits.iter().any(has_completed)
                || self.has_news
            {
                self.has_news = false;
                self.end_watches();
                return Ok(());
            }
            let timeout = self.set_alarm();
            let entered = match timeout {
                Some(left) => {
                    let left = Timespec::from(left);
                    let arguments = SubmitArgs::new().timespec(&left);
                    self.kernel.submitter().submit_with_args(1, &arguments)
                }
                None => self.kernel.submit_and_wait(1),
            };
            match entered {
                // A wait that also submitted does not tell that its time was over.
                Ok(_) => self.end_timers(),
                Err(error) if error.raw_os_error() == Some(libc::ETIME) => self.end_timers(),
                Err(error) => return Err(error),
            }
        }
    }

    /// Sets an alarm for the next timer, unless one is set. Returns the wait's own timeout, if the
    /// timer is too near for an alarm.
    fn set_alarm(&mut self) -> Option<Duration> {
        let timers = self.waits.iter().filter_map(|wait| match wait.until {
            Until::Time(time) => Some(time),
            _ => None,
        });
        let next = timers.min()?;
        let left = next.saturating_duration_since(self.now);
        if self.alarms.last().is_some_and(|alarm| *alarm <= next + left / ALARM_SLACK) {
            return None;
        }
        if left < ALARM_FROM {
            return Some(left);
        }
        *self.alarm_time = Timespec::from(left);
        let alarm = opcode::Timeout::new(&raw const *self.alarm_time).build().user_data(ALARM);
        // SAFETY: the time lives as long as the ring.
        if unsafe { self.kernel.submission().push(&alarm) }.is_err() {
            return Some(left);
        }
        self.alarms.push(next);
        None
    }

    /// Ends the timers that are over.
    fn end_timers(&mut self) {
        self.now = Instant::now();
        let now = self.now;
        let is_over = |wait: &Wait| matches!(wait.until, Until::Time(time) if time <= now);
        while let Some(timer) = self.waits.iter().position(is_over) {
            self.end_wait(timer, -libc::ETIME);
        }
    }

    /// Ends the watches over rings: glommio forgets them when it goes on, without cancelling them.
    fn end_watches(&mut self) {
        let is_watch = |wait: &Wait| matches!(wait.until, Until::Completed(_));
        while let Some(watch) = self.waits.iter().position(is_watch) {
            self.end_wait(watch, i32::from(libc::POLLIN));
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

    /// Before a task runs: tells the kernel what is to be done meanwhile, and ends the timer by
    /// which glommio leaves its tasks to look at its rings.
    pub(super) fn before_task(&mut self) {
        // What the kernel does not take now it is offered again before the next task.
        if !self.kernel.submission().is_empty() || self.sockets.is_due() || self.reads.is_due() {
            let _ = self.queue_own();
            let _ = self.kernel.submit();
        }
        // glommio runs all ready tasks before it sleeps.
        self.has_news = false;
        self.tasks += 1;
        if self.tasks.is_multiple_of(TASKS_A_LOOK) {
            self.end_timers();
        }
    }

    /// See [`super::has_first_news`].
    pub(super) fn has_first_news(&mut self) -> bool {
        let is_first = !self.has_told && self.kernel.submission().taskrun();
        self.has_told |= is_first;
        is_first
    }

    /// Stops all operations and waits until they have ended: what they refer to goes with the
    /// executor. A write to a disk cannot be stopped, only waited for. Returns `false` if an
    /// operation may still be under way.
    pub(super) fn stop(&mut self) -> bool {
        let deadline = Instant::now() + END_WAIT;
        let _ = self.queue_own();
        let _ = self.kernel.submit();
        // That there is none is no error here.
        let _ = self.kernel.submitter().register_sync_cancel(None, CancelBuilder::any());
        while self.take_completions().is_ok() {
            let is_idle = self.sockets.is_idle() && self.reads.is_idle();
            if is_idle && self.operations.iter().all(|&known| known == 0) {
                return true;
            }
            let left = deadline.saturating_duration_since(Instant::now());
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

/// The duration that a timer's submission points to.
fn duration(address: u64) -> Duration {
    /// `struct __kernel_timespec`.
    #[repr(C)]
    struct Time {
        seconds: i64,
        nanoseconds: i64,
    }
    // SAFETY: glommio keeps the time until it has the timer's completion.
    let time = unsafe { (address as *const Time).read() };
    let part = |number| u64::try_from(number).unwrap_or_default();
    Duration::from_secs(part(time.seconds)) + Duration::from_nanos(part(time.nanoseconds))
}
