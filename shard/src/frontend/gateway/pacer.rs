//! Decides when a core begins new transactions, whoever runs them.
//!
//! The pacer admits a *wave* of transactions, and the next one when most of them have ended or the
//! core is idle. So nobody waits while the core has time, and a transaction that is idle or waits
//! for a lock takes no place. The transactions of a wave take their steps together, and so share
//! packets, entries and syncs as those of a closed loop do.
//!
//! A wave is as large as the core finishes in a small part of a timeout. It shrinks while many
//! transactions conflict, because those that run side by side are what they conflict with.
//!
//! A client that runs transactions itself [asks](Pacer::ask) for places, and keeps the waiters. The
//! transactions that the store runs wait here, and the pacer *sheds* those that would wait too
//! long. It begins to when their queue has had waiters for a while and is longer than their time
//! allows, or when a waiter misses its deadline. A burst that fits its time is thus served whole.
//! From then on, the queue takes little more than a wave. Work with a far longer timeout than the
//! refused work had is still judged by the first rule.

use crate::core::Core;
use crate::frontend::calls::Calls;
use pinion_capnp::overload::{Ticket, WAVE_PART, WaitQueues, Waiter, Work};
use pinion_runtime::time::timeout;
use pinion_runtime::{DeadlineTimer, Instant, now, random_u64, sleep, spawn, until_idle};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// The pacer looks at a wave after one part in so many of the time that it is expected to take,
/// within these bounds.
const LOOK_PART: u32 = 32;
const LOOK_AFTER_MIN: Duration = Duration::from_micros(500);
const LOOK_AFTER_MAX: Duration = Duration::from_millis(10);
/// The core is idle for a moment whenever a whole wave waits for its clients or the disk. So a wave
/// is over only when two looks in a row have found it idle, or so many in all.
const IDLE_LOOKS_MAX: u32 = 6;
/// A wave is over when so many percent of its size have ended, and no further one ends.
const ENDED_PERCENT: u64 = 87;
/// While transactions go on ending, some are of earlier waves, and those must drain too.
const DRAINED_PERCENT: u64 = 125;
/// A wave's steps must be answered well before a client doubts its leader.
const TARGET_MAX: Duration = Duration::from_millis(250);
/// Shorter timeouts count as this one. Waves that suit them would starve the core's batches.
const TIMEOUT_MIN: Duration = Duration::from_millis(60);
/// A wave with waiters lasts for so many targets at most.
const WAVE_TARGETS_MAX: u32 = 3;
/// A core that has had no waiters for so long tells its clients that they need not ask.
const CALM_AFTER: Duration = Duration::from_millis(300);
/// The size of a wave on a core that has had no waiters.
const SIZE_USUAL: u64 = 128;
/// Larger waves share little more work, and conflict more.
const SIZE_MAX: u64 = 512;
/// The least size on a slow core, and the least to which conflicts shrink a wave.
const SIZE_MIN: u64 = 4;
const SIZE_MIN_FOR_CONFLICTS: u64 = 16;
/// A wave shrinks by a quarter if more than one in so many transactions has had a conflict.
const CONFLICTS_PART: u64 = 8;
/// Lone callers may add one part in so many to a wave, so that they need not wait for a batch job.
const LONE_PART: u64 = 8;
/// A queue is judged when it has had waiters for one part in so many of a timeout. Sooner: the core
/// is still reading a burst, and its rate says nothing. Later: a flood's refusals come too late.
const JUDGED_AFTER_PART: u32 = 4;
/// While the core sheds, work waits for one part in so many of its timeout.
const WAIT_PART: u32 = 4;
/// A pause is a timeout, and up to so many percent more.
const PAUSE_SPREAD_PERCENT: u32 = 25;
/// It sheds for so many timeouts after its last refusal, by when paused clients have come back.
const SHEDS_FOR_TIMEOUTS: u32 = 3;
/// The rate is that of about so long a time with waiters.
const RATE_OVER: Duration = Duration::from_secs(1);

/// A core's admission of new transactions.
pub(super) struct Pacer {
    core: Core,
    calls: Calls,
    /// The tries that have ended without a commit, less those that have begun without asking.
    uncounted_ends: Cell<i64>,
    size: Cell<u64>,
    wave: Cell<Wave>,
    /// Whether a task waits for the end of the wave.
    is_watched: Cell<bool>,
    /// About the median timeout of recent waiters.
    timeout: Cell<Duration>,
    rate: Cell<Rate>,
    /// Each waiter gets a number of places.
    queues: RefCell<WaitQueues<u64>>,
    /// Since when they have had waiters.
    queued_since: Cell<Instant>,
    calm_from: Cell<Instant>,
    sheds_until: Cell<Instant>,
    /// The longest timeout among the work that it has refused since it began to shed.
    refused_timeout: Cell<Duration>,
}

/// The pacer's decision about a new transaction.
pub(super) enum Arrival {
    /// It may begin.
    Admitted,
    /// It has to [wait](Pacer::wait).
    Queued(Ticket<u64>),
    /// It would end too late.
    Refused,
}

#[derive(Clone, Copy, Default)]
struct Wave {
    admitted: u64,
    /// When the pacer began to watch it, and the core's counts then.
    begun: Instant,
    ends: i64,
    conflicts: u64,
}

/// How many transactions the core has lately taken in a time. Only waves with waiters count.
#[derive(Clone, Copy, Default)]
struct Rate {
    admitted: u64,
    time: Duration,
}

impl Pacer {
    pub(super) fn new(core: &Core, calls: &Calls) -> Rc<Self> {
        Rc::new(Self {
            core: core.clone(),
            calls: calls.clone(),
            uncounted_ends: Cell::new(0),
            size: Cell::new(SIZE_USUAL),
            wave: Cell::default(),
            is_watched: Cell::new(false),
            timeout: Cell::default(),
            rate: Cell::default(),
            queues: RefCell::default(),
            queued_since: Cell::default(),
            calm_from: Cell::default(),
            sheds_until: Cell::default(),
            refused_timeout: Cell::default(),
        })
    }

    /// Judges a transaction that the store runs. Each connection should have its own queue. It
    /// `is_lone` if it has no other call in flight.
    #[inline]
    pub(super) fn arrive(
        self: &Rc<Self>,
        queue: impl FnOnce() -> u64,
        deadline: Instant,
        is_lone: bool,
    ) -> Arrival {
        if self.take_places(1) > 0 {
            return Arrival::Admitted;
        }
        self.join(queue(), deadline, is_lone)
    }

    /// Waits until a queued transaction may begin, and says whether it may.
    pub(super) async fn wait(
        &self,
        ticket: Ticket<u64>,
        timeout: Duration,
        timer: &DeadlineTimer,
    ) -> bool {
        let is_admitted = ticket.wait(timer).await.is_some();
        if !is_admitted {
            self.note_refusal(timeout, now());
        }
        is_admitted
    }

    /// Waits for up to `count` places for a client's transactions, which have this timeout. Returns
    /// how many it has got by the end of the wait. One more than `count` says that it need not ask.
    pub(super) async fn ask(
        self: &Rc<Self>,
        (count, timeout): (u64, Duration),
        wait: Duration,
        timer: &DeadlineTimer,
    ) -> u64 {
        let places = self.take_places(count);
        if places == count && now() >= self.calm_from.get() {
            return count + 1;
        }
        if places > 0 || count == 0 {
            return places;
        }
        // The client gives the places to its newest transactions, so the question does not age.
        let work = Work { deadline: now() + timeout, trips: 0, calls: count };
        self.push(random_u64(), work).wait_until(now() + wait, timer).await.unwrap_or(0)
    }

    /// Counts a try that begins without asking: a later one, or one that has no timeout.
    #[inline]
    pub(super) fn note_begun(&self) {
        self.uncounted_ends.update(|ends| ends - 1);
    }

    /// Notes that a try which has begun has ended without a commit.
    #[inline]
    pub(super) fn note_aborted(&self) {
        self.uncounted_ends.update(|ends| ends + 1);
    }

    /// The pause to ask for when work with this timeout is refused. Clients know an overload by its
    /// length. It varies, or all clients would come back together.
    pub(super) fn pause(timeout: Duration) -> Duration {
        let percent = random_u64() % u64::from(PAUSE_SPREAD_PERCENT + 1);
        timeout + timeout * u32::try_from(percent).unwrap_or_default() / 100
    }

    /// Takes up to `count` places of the present wave. It has none left while anybody waits.
    #[inline]
    fn take_places(self: &Rc<Self>, count: u64) -> u64 {
        let wave = self.wave.get();
        let places = count.min(self.size.get().saturating_sub(wave.admitted));
        let admitted = wave.admitted + places;
        self.wave.set(Wave { admitted, ..wave });
        // The watch begins early, so that a core with time has the next wave before anybody waits.
        if 2 * admitted >= self.size.get() && !self.is_watched.replace(true) {
            self.begin_wave(admitted);
            spawn(self.clone().run_waves());
        }
        places
    }

    fn begin_wave(&self, admitted: u64) {
        let conflicts = self.core.metrics().txns().conflicts();
        self.wave.set(Wave { admitted, begun: now(), ends: self.ends(), conflicts });
    }

    /// A count that each admitted transaction raises by one when it ends. This core sees no end of
    /// a client's transaction that only reads, or that it does not count the commit of.
    fn ends(&self) -> i64 {
        self.core.metrics().txns().commit_count().cast_signed() + self.uncounted_ends.get()
    }

    fn join(&self, queue: u64, deadline: Instant, is_lone: bool) -> Arrival {
        let now = now();
        let timeout = deadline.since(now);
        let sheds = self.sheds(timeout, now);
        let wave = self.wave.get();
        if is_lone && !sheds && wave.admitted < self.size.get() + self.size.get() / LONE_PART {
            self.wave.set(Wave { admitted: wave.admitted + 1, ..wave });
            return Arrival::Admitted;
        }
        let ahead = self.queues.borrow().ahead_of(queue);
        let is_judged = now.since(self.queued_since.get()) >= timeout / JUDGED_AFTER_PART;
        let wait_max = if sheds { timeout / WAIT_PART } else { timeout };
        if (sheds || is_judged) && ahead > self.starts_within(wait_max, now) {
            self.note_refusal(timeout, now);
            return Arrival::Refused;
        }
        Arrival::Queued(self.push(queue, Work { deadline, trips: 1, calls: 1 }))
    }

    fn push(&self, queue: u64, work: Work) -> Ticket<u64> {
        let mut queues = self.queues.borrow_mut();
        let timeout = work.deadline.since(now()).max(TIMEOUT_MIN);
        if queues.is_empty() {
            self.queued_since.set(now());
        }
        self.timeout.update(|usual| match usual {
            Duration::ZERO => timeout,
            usual => timeout.clamp(usual * 7 / 8, usual * 9 / 8),
        });
        queues.push(queue, work)
    }

    /// Admits wave after wave, for as long as one has waiters.
    async fn run_waves(self: Rc<Self>) {
        loop {
            self.wait_for_wave().await;
            self.resize();
            self.begin_wave(0);
            self.admit_waiters();
            if self.wave.get().admitted == 0 {
                return self.is_watched.set(false);
            }
        }
    }

    /// Waits until the core is idle, or the transactions of the present wave have ended.
    async fn wait_for_wave(&self) {
        let mut idle_looks = 0;
        let mut was_idle = false;
        let mut ended_before = 0;
        loop {
            let look_after = self.look_after();
            let has_rested = timeout(look_after, until_idle()).await.is_some();
            let holds_calls = self.calls.pool().is_some_and(|pool| pool.has_waiting_connections());
            let is_idle = has_rested && !holds_calls;
            idle_looks += u32::from(is_idle);
            if is_idle && (was_idle || idle_looks == IDLE_LOOKS_MAX) {
                return;
            }
            was_idle = is_idle;
            let wave = self.wave.get();
            let ended = u64::try_from(self.ends() - wave.ends).unwrap_or_default();
            let percent = if ended == ended_before { ENDED_PERCENT } else { DRAINED_PERCENT };
            // Other work may keep the core busy for ever, and it does not see every end.
            let has_waiters = !self.queues.borrow().is_empty();
            let time_max = if has_waiters { WAVE_TARGETS_MAX * self.target() } else { RATE_OVER };
            if 100 * ended >= percent * wave.admitted || wave.begun.elapsed() > time_max {
                return;
            }
            ended_before = ended;
            if has_rested {
                sleep(look_after).await;
            }
        }
    }

    fn look_after(&self) -> Duration {
        let wave = self.wave.get();
        let expected = self.rate.get().time_for(wave.admitted).min(self.target());
        (expected.max(wave.begun.elapsed()) / LOOK_PART).clamp(LOOK_AFTER_MIN, LOOK_AFTER_MAX)
    }

    /// The time that a wave should take.
    fn target(&self) -> Duration {
        (self.timeout.get() / WAVE_PART).min(TARGET_MAX)
    }

    /// Sets the size of the next wave by how the last one has gone.
    fn resize(&self) {
        let wave = self.wave.get();
        let size = self.size.get();
        if self.queues.borrow().is_empty() {
            return self.size.set(size.max(SIZE_USUAL.min(size + size / 4)));
        }
        // A pause of the process must not pass for a slow core.
        let took = wave.begun.elapsed().min(WAVE_TARGETS_MAX * self.target());
        self.rate.update(|rate| rate.with(wave.admitted, took));
        self.calm_from.set(now() + CALM_AFTER);
        let conflicts = self.core.metrics().txns().conflicts() - wave.conflicts;
        let size_max = match conflicts * CONFLICTS_PART > wave.admitted {
            true => (size - size / 4).max(SIZE_MIN_FOR_CONFLICTS),
            false => (size + size / 2).min(SIZE_MAX),
        };
        self.size
            .set(self.rate.get().count_in(self.target()).clamp(SIZE_MIN, size_max.max(SIZE_MIN)));
    }

    /// Shares the places of a new wave among the queues.
    fn admit_waiters(&self) {
        let mut queues = self.queues.borrow_mut();
        let now = now();
        let newest = queues.newest_deadline();
        let is_wanted =
            |waiter: &Waiter<u64>| waiter.work().trips == 0 || waiter.has_time(now, newest);
        let mut left = self.size.get();
        while left > 0
            && let Some(waiter) = queues.take_next(is_wanted)
        {
            let share = (left / (queues.queue_count() as u64 + 1)).max(1);
            let places = waiter.work().calls.min(share);
            left -= places;
            waiter.start(places);
        }
        self.wave.update(|wave| Wave { admitted: self.size.get() - left, ..wave });
    }

    /// About how many waiters start within a time.
    fn starts_within(&self, wait: Duration, now: Instant) -> usize {
        let wave = self.wave.get();
        let rate = self.rate.get();
        // The present wave counts once it is late, so a queue that stands still has a low rate.
        let with_wave = rate.with(wave.admitted, now.since(wave.begun));
        let count = rate.count_in(wait).min(with_wave.count_in(wait));
        usize::try_from(count.max(SIZE_MIN)).unwrap_or(usize::MAX)
    }

    /// Whether it sheds work with this timeout.
    fn sheds(&self, timeout: Duration, now: Instant) -> bool {
        now < self.sheds_until.get() && timeout <= 2 * self.refused_timeout.get()
    }

    fn note_refusal(&self, timeout: Duration, now: Instant) {
        // The excess waiters would give way one by one, and their clients would hear of it late.
        if !self.sheds(timeout, now) {
            let count = self.starts_within(timeout / WAIT_PART, now);
            self.queues.borrow_mut().trim(count, now + timeout);
            self.refused_timeout.set(timeout);
        }
        self.refused_timeout.update(|longest| longest.max(timeout));
        self.sheds_until.update(|until| until.max(now + timeout * SHEDS_FOR_TIMEOUTS));
    }
}

impl Rate {
    /// Adds a wave.
    fn with(mut self, admitted: u64, time: Duration) -> Self {
        while self.time > RATE_OVER {
            self.admitted /= 2;
            self.time /= 2;
        }
        Self { admitted: self.admitted + admitted, time: self.time + time }
    }

    /// The time that the core takes for so many transactions. Zero, if that is not known.
    fn time_for(self, count: u64) -> Duration {
        let micros = (self.time.as_micros() * u128::from(count)).checked_div(self.admitted.into());
        Duration::from_micros(micros.and_then(|it| u64::try_from(it).ok()).unwrap_or_default())
    }

    /// How many transactions the core takes in a time. Any number, if that is not known.
    fn count_in(self, time: Duration) -> u64 {
        let count =
            (u128::from(self.admitted) * time.as_micros()).checked_div(self.time.as_micros());
        count.and_then(|count| u64::try_from(count).ok()).unwrap_or(u64::MAX)
    }
}
