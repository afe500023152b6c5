//! Keeps an overloaded core at its full rate: new work waits here, so that begun work ends in time.
//!
//! A [`Window`] bounds the calls that have started after the newest one with an answer. A call that
//! a later one has overtaken waits for something else than the core, and does not count. The size
//! follows from Little's law: it is the number of calls that would be answered within a target
//! time, which is a part of their timeout. While answers come sooner, the window grows and nobody
//! waits.
//!
//! A large write counts as one call for each 16 KiB, so its window bounds bytes.
//!
//! Invariants:
//! - The calls of one queue start in the order of their arrival, and the queues are served round
//!   robin.
//! - A call is refused only in its queue, so it has changed nothing.
//!
//! A client has a window for each core, or one overloaded core would fail the calls of all others.
//!
//! No client sees the load of the others, so a store's core decides about new transactions itself.

mod queues;

pub use queues::{Ticket, WAVE_PART, WaitQueues, Waiter};

use pinion_runtime::{DeadlineTimer, Instant, compiled_once, now, sleep, spawn};
use std::cell::{Cell, RefCell};
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

/// The size of a new window.
const SIZE_FIRST: u64 = 256;
/// In a smaller window calls share no packets and syncs, so the core does less.
const SIZE_MIN: u64 = 24;
/// Small writes may take so many halves of their target if their window is no larger than that.
const PATIENT_HALVES: u32 = 5;
/// No further small write starts after a silence of the least latency and one part in so many of
/// the target. The waiters then leave together, which costs an overloaded core far less.
const SILENCE_PART: u32 = 4;
/// A window for small writes begins with a call for so much of its target. Many clients send that
/// many each before an answer tells them of an overload, and a late write has an unknown outcome.
const TARGET_OF_FIRST_WRITE: Duration = Duration::from_millis(10);
/// Sizes are counted in such parts of a call, so that one answer can change them a little.
const PARTS: u64 = 256;
/// Work should spend one part in so many of its timeout at the core. It may wait in the queue for
/// half.
const TIMEOUT_PART: u32 = 3;
/// A shorter target would starve the batches of a core.
const TARGET_MIN: Duration = Duration::from_millis(10);
/// The open calls are stuck if no answer comes for twice the last latency, within these bounds.
const STUCK_AFTER_MIN: Duration = Duration::from_millis(20);
const STUCK_AFTER_MAX: Duration = Duration::from_millis(500);
/// The same for large writes, which often wait for a flush. Further ones would only add to that.
const LARGE_STUCK_AFTER: RangeInclusive<Duration> = Duration::from_secs(2)..=Duration::from_secs(4);
/// Waiters are judged by the longest latency of so long a time. On a core that runs in fits, as
/// under a quota, most calls are quick, but hardly any work escapes a pause.
const PEAK_FOR: Duration = Duration::from_secs(1);
/// A wait is long from one part in so many of a timeout on.
const LONG_WAIT_PART: u32 = 24;

/// So many bytes of a large write count as one call.
const CALL_BYTES: usize = 16 << 10;

/// Work that has not begun.
#[derive(Clone, Copy, Debug)]
pub struct Work {
    /// When all of it must have ended.
    pub deadline: Instant,
    /// It takes about so many times as long as the calls that the window measures. With 0, it is a
    /// client's question for places, which is never too late.
    pub trips: u32,
    /// It counts as so many calls.
    pub calls: u64,
}

/// A call that counts in a window, or several that have started together.
#[derive(Clone, Copy, Debug)]
pub struct Started {
    is_commit: bool,
    calls: u64,
    /// That of the last call.
    number: u64,
    /// The window's open calls at its start, with itself.
    open: u64,
    at: Instant,
}

/// Decides when new work for one core starts.
pub struct Window {
    /// In [`PARTS`] of a call.
    size: Cell<u64>,
    /// Whether it shrinks to a single call when answers take nearly half their timeout.
    may_close: bool,
    /// If so, the most calls that it has had open since a time.
    used: Cell<(u64, Instant)>,
    /// The calls with which work begins, and the commits of such work. The first overtake the
    /// second all the time.
    beginnings: Track,
    commits: Track,
    /// The longest recent latency, and until when it counts.
    peak: Cell<(Duration, Instant)>,
    /// The target of the last answer. It judges the calls that get none.
    target: Cell<Option<Duration>>,
    queues: RefCell<WaitQueues<Started>>,
    /// Whether a task looks for stuck calls.
    is_watched: Cell<bool>,
}

/// Calls that a core answers in about the order of their starts.
#[derive(Default)]
struct Track {
    /// The numbers of the newest calls that have started, have an answer, and no longer count.
    started: Cell<u64>,
    answered: Cell<u64>,
    closed: Cell<u64>,
    /// The calls up to this number were taken to be stuck, so their latency is not that of a queue.
    stuck: Cell<u64>,
    /// The latency of the newest call with an answer, and the least of all.
    latency: Cell<Duration>,
    latency_min: Cell<Option<Duration>>,
    /// When the newest answer came, or a call started while none was open.
    moved_at: Cell<Instant>,
    /// While this is set, `closed` counts the ended calls, so that overtaken ones stay open.
    slow_tail: Cell<Option<SlowTail>>,
}

/// A time in which the overtaken calls are slow.
#[derive(Clone, Copy)]
struct SlowTail {
    /// The calls up to this number did not count when it began.
    after: u64,
    until: Instant,
}

/// Whether a waiter should give way to newer ones, because it would end after its deadline. Work
/// has lately taken `took`. In a burst the newest waiter has no more time, so none gives way.
pub fn gives_way(left: Duration, took: Duration, newest_left: Duration) -> bool {
    left < (took * 3 / 2).min(newest_left / 2)
}

/// Whether a transaction with this timeout has waited so long for its admission that the core is
/// overloaded, and not just busy.
pub fn is_long_wait(waited: Duration, timeout: Duration) -> bool {
    waited > timeout / LONG_WAIT_PART
}

/// The latency that a window should have, for work with this timeout and so many [`Work::trips`].
pub fn target(timeout: Duration, trips: u32) -> Duration {
    (timeout / (TIMEOUT_PART * trips)).max(TARGET_MIN)
}

/// The [`Work::calls`] of a write of so many bytes.
#[inline]
pub fn calls_of_write(bytes: usize) -> u64 {
    (bytes / CALL_BYTES).max(1) as u64
}

/// The size that meets a target, if so many open calls have this latency.
fn fitting_size(open: u64, latency: Duration, target: Duration) -> u64 {
    let size = u128::from(open * PARTS) * target.as_micros() / latency.as_micros().max(1);
    u64::try_from(size).unwrap_or(u64::MAX)
}

fn first_writes(target: Duration) -> u64 {
    let calls = target.as_millis() / TARGET_OF_FIRST_WRITE.as_millis();
    u64::try_from(calls).unwrap_or(SIZE_FIRST).clamp(SIZE_MIN * 2 / 3, SIZE_FIRST)
}

impl Started {
    /// Takes one of the calls, which then ends by itself. The second result has the others.
    pub fn split(self) -> (Self, Option<Self>) {
        (
            Self { calls: 1, ..self },
            (self.calls > 1).then_some(Self { calls: self.calls - 1, ..self }),
        )
    }
}

impl Default for Window {
    fn default() -> Self {
        Self {
            size: Cell::new(SIZE_FIRST * PARTS),
            may_close: false,
            used: Cell::default(),
            beginnings: Track::default(),
            commits: Track::default(),
            peak: Cell::default(),
            target: Cell::default(),
            queues: RefCell::default(),
            is_watched: Cell::new(false),
        }
    }
}

impl Window {
    /// The window for small writes with this target, which no store paces. It suits any number of
    /// clients.
    pub fn for_small_writes(target: Duration) -> Self {
        let size = Cell::new(first_writes(target) * PARTS);
        Self { size, may_close: true, target: Cell::new(Some(target)), ..Self::default() }
    }

    /// Starts work that counts as so many calls, unless it has to [`wait`](Self::wait).
    #[inline]
    pub fn try_start(&self, calls: u64) -> Option<Started> {
        let now = now();
        if self.may_close {
            self.forget_unused(now);
        }
        // A call that frees a slot lets the waiters start, so there are none now.
        (self.has_space() && !self.is_silent(now)).then(|| self.start(false, calls, now))
    }

    /// Whether small writes have to wait for the next answer.
    #[inline]
    fn is_silent(&self, now: Instant) -> bool {
        let Track { moved_at, latency_min, .. } = &self.beginnings;
        let is_long = |target| {
            now.since(moved_at.get())
                > latency_min.get().unwrap_or_default() + target / SILENCE_PART
        };
        self.may_close && self.open() > 0 && self.target.get().is_some_and(is_long)
    }

    /// Shrinks a window that has lately been far from full: it says nothing about the core now.
    #[inline]
    fn forget_unused(&self, now: Instant) {
        let (open, since) = self.used.get();
        if now.since(since) > PEAK_FOR {
            let open = if now.since(since) > 2 * PEAK_FOR { self.open() } else { open };
            let first = self.target.get().map_or(SIZE_FIRST, first_writes);
            self.size.update(|size| size.min((2 * open).max(first) * PARTS));
            self.used.set((self.open(), now));
        }
    }

    /// Starts a further call with others, unless it has to wait. Returns whether it has started.
    #[inline]
    pub fn try_add(&self, calls: &mut Started) -> bool {
        let has_space = self.has_space();
        if has_space {
            *calls = Started { calls: calls.calls + 1, ..self.start(false, 1, calls.at) };
        }
        has_space
    }

    /// Counts the commit of work that has begun. It never waits.
    #[inline]
    pub fn start_commit(&self) -> Started {
        self.start(true, 1, now())
    }

    /// Waits in a queue until a call may start. Returns `None` if it cannot meet its deadline.
    #[compiled_once(?Send)]
    pub async fn wait(
        self: Rc<Self>,
        queue: u64,
        work: Work,
        timer: &DeadlineTimer,
    ) -> Option<Started> {
        self.queues.borrow_mut().forget_deadlines_after(work.deadline);
        let ticket = self.queues.borrow_mut().push(queue, work);
        self.start_waiters();
        if !self.is_watched.replace(true) {
            let usual = STUCK_AFTER_MIN..=STUCK_AFTER_MAX;
            let stuck_after = if work.calls > 1 { LARGE_STUCK_AFTER } else { usual };
            spawn(self.watch_for_stuck_calls(stuck_after));
        }
        ticket.wait(timer).await
    }

    /// Whether the core lags: its answers take over half the target, or none has come for so long.
    #[inline]
    pub fn lags(&self) -> bool {
        let track = &self.beginnings;
        let is_silent = |limit| track.open() > 0 && track.moved_at.get().elapsed() > limit;
        self.target.get().is_some_and(|target| self.latency() > target / 2 || is_silent(target / 2))
    }

    /// Notes the end of a call whose latency says nothing about the core's load, such as one that
    /// has failed.
    #[inline]
    pub fn end(&self, call: Started) {
        self.track(call.is_commit).close(call);
        if self.is_watched.get() {
            self.start_waiters();
        }
    }

    /// Notes that a call has ended without an answer. After a stall all calls may time out, and the
    /// window must still shrink.
    pub fn give_up(&self, call: Started) {
        if let Some(target) = self.target.get()
            && call.number > self.track(call.is_commit).answered.get()
        {
            let waited = call.at.elapsed();
            if waited > target {
                self.note_peak(waited);
                // Its answer would have come later, by an unknown time.
                self.resize((call.open, call.calls), 2 * waited, target);
            }
        }
        self.end(call);
    }

    /// Notes the answer to a call. The window's latency should be at most `target`.
    #[inline]
    pub fn answer(&self, call: Started, target: impl FnOnce() -> Duration) {
        self.used.update(|(open, since)| (open.max(call.open), since));
        let track = self.track(call.is_commit);
        let before = track.answered.get();
        if call.number > before {
            track.note_answer(call);
            let target = target();
            self.target.set(Some(target));
            let latency = self.latency();
            // A window that is mostly empty need not grow, and none shrinks below this target.
            let may_change = latency > TARGET_MIN || 2 * call.open * PARTS > self.size.get();
            if may_change && call.number > track.stuck.get() {
                self.note_peak(latency);
                self.resize((call.open, call.number - before), latency, target);
            }
        }
        self.end(call);
    }

    /// The same for a call that can wait only for its core and the disk. Answers from memory would
    /// hide the disk's queue. So while overtaken calls are slow, they count, and set the size.
    #[inline]
    pub fn answer_get(&self, call: Started, target: impl FnOnce() -> Duration) {
        let track = &self.beginnings;
        if call.number > track.answered.get() && track.slow_tail.get().is_none() {
            return self.answer(call, target);
        }
        self.measure_tail(call, target());
        self.end(call);
    }

    fn measure_tail(&self, call: Started, target: Duration) {
        let track = &self.beginnings;
        let now = now();
        let latency = now.since(call.at);
        let is_overtaken = call.number < track.answered.get();
        track.answered.update(|answered| answered.max(call.number));
        let tail = track.slow_tail.get().filter(|tail| now < tail.until);
        track.slow_tail.set(tail);
        if !is_overtaken || call.number <= track.stuck.get() {
            return;
        }
        let after = tail.map_or(track.closed.get(), |tail| tail.after);
        if latency > if tail.is_some() { target / 2 } else { target } {
            track.slow_tail.set(Some(SlowTail { after, until: now + PEAK_FOR }));
        }
        if tail.is_some() {
            track.latency.set(latency);
            self.note_peak(latency);
            if call.number > after {
                self.resize((call.open, call.calls), latency, target);
            }
        }
    }

    #[inline]
    fn track(&self, is_commit: bool) -> &Track {
        if is_commit { &self.commits } else { &self.beginnings }
    }

    /// How long work now stays in the window.
    #[inline]
    fn latency(&self) -> Duration {
        let has_commits = self.commits.open() > 0;
        let of_commits = if has_commits { self.commits.queue_latency() } else { Duration::ZERO };
        self.beginnings.queue_latency() + of_commits
    }

    fn note_peak(&self, latency: Duration) {
        let now = now();
        if latency >= self.peak_at(now) {
            self.peak.set((latency, now + PEAK_FOR));
        }
    }

    fn peak_at(&self, now: Instant) -> Duration {
        let (peak, until) = self.peak.get();
        if now < until { peak } else { Duration::ZERO }
    }

    /// Moves the size towards the one that meets the target: half of the way in a window's worth
    /// of answers. The latency is that of `open` calls, and stands for so many `answers`.
    fn resize(&self, (open, answers): (u64, u64), latency: Duration, target: Duration) {
        self.target.set(Some(target));
        // The distance to the core is no load. But the core may have had a queue from the start.
        let least: Duration =
            [&self.beginnings, &self.commits].iter().filter_map(|it| it.latency_min.get()).sum();
        let patient = target * PATIENT_HALVES / 2;
        let is_small = self.may_close && open <= SIZE_MIN;
        let target = if is_small { patient } else { (least * 3 / 2).clamp(target, patient) };
        let fitting = fitting_size(open, latency, target);
        let step = |size: u64, way: u64| way * (answers * PARTS).min(size) / (2 * size);
        let size = self.size.get();
        let closes = self.may_close && latency > patient;
        let size_min = if closes { PARTS } else { size.min(SIZE_MIN * PARTS) };
        let size = if latency > target {
            let size = size.min(open * PARTS);
            size - step(size, size.saturating_sub(fitting))
        } else if 2 * open * PARTS > size {
            size + step(size, fitting.saturating_sub(size).min(size))
        } else {
            size
        };
        self.size.set(size.max(size_min));
    }

    #[inline]
    fn open(&self) -> u64 {
        self.beginnings.open() + self.commits.open()
    }

    #[inline]
    fn has_space(&self) -> bool {
        self.open() * PARTS < self.size.get()
    }

    #[inline]
    fn start(&self, is_commit: bool, calls: u64, at: Instant) -> Started {
        let track = self.track(is_commit);
        if track.open() == 0 {
            track.moved_at.set(at);
        }
        let started = &track.started;
        started.update(|number| number + calls);
        Started { is_commit, calls, number: started.get(), open: self.open(), at }
    }

    /// Fills the window from the queues.
    fn start_waiters(&self) {
        let now = now();
        self.start_while(|| self.has_space() && !self.is_silent(now));
    }

    fn start_while(&self, mut may_start: impl FnMut() -> bool) {
        let mut queues = self.queues.borrow_mut();
        let now = now();
        let newest_left = queues.newest_deadline().since(now);
        // A small write gives way sooner: if it is late, its outcome is unknown.
        let newest_left = if self.may_close { newest_left * 4 / 3 } else { newest_left };
        let latency = self.latency().max(self.peak_at(now));
        let is_wanted = |Waiter { work, .. }: &Waiter<Started>| {
            let left = work.deadline.since(now);
            // Even in a burst, a large write has no chance to be much quicker than the others.
            let is_hopeless = work.calls > 1 && left < 2 * self.latency();
            !(is_hopeless || gives_way(left, latency * work.trips, newest_left))
        };
        while may_start()
            && let Some(waiter) = queues.take_next(is_wanted)
        {
            let started = self.start(false, waiter.work.calls, now);
            waiter.start(started);
        }
    }

    /// Looks after the open calls of a track whenever none has ended for a while. They may wait for
    /// a region without a leader, or for a store that is gone, and others may not. But the core may
    /// just be slow, so at first only single further writes find out, by overtaking them. The time
    /// between them doubles.
    async fn watch_for_stuck_calls(self: Rc<Self>, after: RangeInclusive<Duration>) {
        let tracks = [&self.beginnings, &self.commits];
        let mut moved_at = now();
        let mut looks: u32 = 0;
        while !self.queues.borrow().is_empty() {
            let before = tracks.map(|track| (track.closed.get(), track.open()));
            let latency: Duration = tracks.iter().map(|track| track.latency.get()).sum();
            sleep((2 * latency).clamp(*after.start(), *after.end())).await;
            // This process may have been paused. Its answers then get the time to come in.
            sleep(STUCK_AFTER_MIN / 2).await;
            let stands = |(track, (closed, open)): &(&Track, (u64, u64))| {
                *open > 0 && track.closed.get() == *closed
            };
            let mut standing = tracks.into_iter().zip(before).filter(stands).peekable();
            looks += 1;
            if standing.peek().is_none() {
                (moved_at, looks) = (now(), 0);
            } else if self.may_close && moved_at.elapsed() < *after.end() {
                let mut is_due = looks.is_power_of_two();
                self.start_while(|| std::mem::take(&mut is_due));
            } else {
                self.shrink_after(moved_at.elapsed());
                (moved_at, looks) = (now(), 0);
                for (track, _) in standing {
                    track.closed.set(track.started.get());
                    track.stuck.set(track.started.get());
                }
            }
            self.start_waiters();
        }
        self.queues.take();
        self.is_watched.set(false);
    }

    /// Small writes that no longer count may still be in their core's queue, so few replace them.
    fn shrink_after(&self, silence: Duration) {
        if let Some(target) = self.target.get().filter(|it| self.may_close && silence >= *it) {
            let fitting = fitting_size(self.open(), 2 * silence, target);
            self.size.update(|size| size.min(fitting).max(PARTS));
        }
    }
}

impl Track {
    #[inline]
    fn open(&self) -> u64 {
        self.started.get() - self.closed.get()
    }

    #[inline]
    fn close(&self, Started { number, calls, .. }: Started) {
        let closed = self.closed.get();
        self.closed.set(match self.slow_tail.get() {
            None => closed.max(number),
            Some(tail) => {
                let counted = number.saturating_sub(tail.after.max(self.stuck.get())).min(calls);
                (closed + counted).min(self.started.get())
            }
        });
    }

    #[inline]
    fn note_answer(&self, call: Started) {
        let latency = call.at.elapsed();
        self.moved_at.set(call.at + latency);
        self.answered.set(call.number);
        self.latency.set(latency);
        self.latency_min.update(|least| Some(least.map_or(latency, |least| least.min(latency))));
    }

    /// The last latency, unless its call was stuck.
    #[inline]
    fn queue_latency(&self) -> Duration {
        if self.answered.get() > self.stuck.get() { self.latency.get() } else { Duration::ZERO }
    }
}
