//! Which connections of a busy core go first.
//!
//! The executor runs what is ready one after the other, and looks at sockets and disks when nothing
//! is. With thousands of calls under way that takes many milliseconds, and a caller with a single
//! call would wait as long. So each connection has a *load*: its recent calls and bytes. A
//! connection is *light* if its load is small, and far below that of the heaviest, whose load is
//! not small. All others are
//! *heavy*. While light connections are active:
//!
//! - heavy ones run in rounds, in the order in which they became ready. After each round the
//!   executor looks for what has come, and light connections are served at once;
//! - heavy ones run only for a share of the time, if the core is more than half busy. The kernel
//!   needs the processor to end a write, and a container or a virtual machine that reaches its
//!   processor limit is stopped as a whole, for 10 ms or more;
//! - no answer waits to share a system call with others;
//! - flushes and compactions write in small pieces.
//!
//! If all connections have about the same load, none waits. A connection of low
//! [priority](super::priority) makes no other one wait.

use super::priority::Bursts;
use crate::serve::Weight;
use pinion_runtime::{Instant, after_ready_tasks, fs, net, now, processor_time, sleep, yield_now};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::{Context, Waker};
use std::time::Duration;

/// How long heavy connections run until the executor looks for what has come. Too small: processor
/// time for looking. Too large: light connections wait.
const ROUND: Duration = Duration::from_micros(150);
/// A call adds to the load as much as so many bytes do.
const CALL_BYTES: usize = 1024;
/// A load is halved every 2^27 ns, about seven times a second.
const HALF_LIFE_BITS: u32 = 27;
/// The most load of a light connection: about 1,000 small calls a second.
const LIGHT_LOAD_MAX: usize = 256 * CALL_BYTES;
/// A connection is bulky if its calls and their answers have more bytes than this on average.
const BULKY_CALL_BYTES: usize = 4 << 10;
/// The heaviest connection has at least so many times the load of a light one.
const HEAVY_TIMES: usize = 6;
/// How long a light connection counts as active after a call.
const ACTIVE_FOR: Duration = Duration::from_millis(50);
/// How often the core's processor time is looked at, and heavy connections may pause.
const PERIOD: Duration = Duration::from_millis(2);

/// The fair queue of a core's connections.
#[derive(Default)]
pub(in crate::serve) struct FairQueue {
    heaviest: Cell<Load>,
    /// Until when a light connection is active.
    contended_until: Cell<Instant>,
    /// Time of the heavy connections in this round.
    used: Cell<Duration>,
    waiting: RefCell<VecDeque<(Waker, Rc<Cell<QueueState>>)>>,
    /// Whether a task runs rounds.
    has_rounds: Cell<bool>,
    /// When the present period began or begins, and the core's processor time at the end of the
    /// last one. Heavy connections pause between two periods.
    period: Cell<(Instant, Duration)>,
    /// The heavy connections' share of the time.
    busy_percent: Cell<u32>,
    pub(in crate::serve) bursts: Rc<Bursts>,
}

/// What a connection has used.
#[derive(Default)]
pub(super) struct Usage {
    load: Load,
    has_called: bool,
    pub(super) is_low_priority: bool,
    /// Whether it carries the work of the core's other connections. Beside their sum, each of many
    /// equal ones would seem light, and their new calls would pass their begun work.
    pub(super) is_own: bool,
    first_call: Option<Instant>,
    /// When its iteration began, if that is part of a round.
    in_round: Option<Instant>,
    state: Rc<Cell<QueueState>>,
}

/// Where a connection is in the queue for the rounds.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum QueueState {
    #[default]
    Outside,
    Waiting,
    /// It is the next one to run.
    First,
}

/// Recent bytes, with [`CALL_BYTES`] for each call.
#[derive(Clone, Copy, Default)]
struct Load {
    bytes: usize,
    calls: usize,
    /// The half-life in which `bytes` was right, counted from the clock's start.
    as_of: u64,
}

impl Load {
    fn at(self, now: Instant) -> Self {
        let as_of = now.as_nanos() >> HALF_LIFE_BITS;
        let halvings = u32::try_from(as_of.saturating_sub(self.as_of)).unwrap_or(u32::MAX);
        let bytes = self.bytes.unbounded_shr(halvings);
        Self { bytes, calls: self.calls.unbounded_shr(halvings), as_of }
    }
}

impl Usage {
    /// Counts a call. Only calls for data make a connection active: stores and monitors ask for the
    /// cluster's state all the time.
    pub(super) fn add_call(&mut self, is_for_data: bool) {
        self.has_called |= is_for_data;
        self.load.calls += 1;
        self.add_bytes(CALL_BYTES);
    }

    /// The recent calls. Within an iteration, this grows by one with each call.
    #[inline]
    pub(super) fn calls(&self) -> usize {
        self.load.calls
    }

    /// Counts bytes that came or went.
    pub(super) fn add_bytes(&mut self, bytes: usize) {
        self.load.bytes += bytes;
    }

    /// The average load of a recent call, with its answer.
    pub(super) fn bytes_per_call(&self) -> usize {
        self.load.bytes / self.load.calls.max(1)
    }

    #[inline]
    pub(super) fn weight(&self) -> Weight {
        let Load { bytes, calls, .. } = self.load;
        if bytes <= LIGHT_LOAD_MAX {
            Weight::Light
        } else if bytes <= calls * (CALL_BYTES + BULKY_CALL_BYTES) {
            Weight::Busy
        } else {
            Weight::Bulky
        }
    }
}

impl FairQueue {
    /// Whether a connection may run now. If not, its task is woken when it may. `busy_percent` is
    /// the heavy connections' share of the time.
    pub(super) fn may_run(
        self: &Rc<Self>,
        usage: &mut Usage,
        now: Instant,
        busy_percent: u32,
        context: &Context<'_>,
    ) -> bool {
        usage.load = usage.load.at(now);
        self.heaviest.update(|heaviest| heaviest.at(now));
        match usage.state.get() {
            QueueState::Waiting => return false,
            QueueState::First => usage.state.set(QueueState::Outside),
            QueueState::Outside if now >= self.contended_until.get() || self.is_light(usage) => {
                return true;
            }
            QueueState::Outside
                if self.has_rounds.get() || self.is_round_over(now, busy_percent) =>
            {
                usage.state.set(QueueState::Waiting);
                self.waiting.borrow_mut().push_back((context.waker().clone(), usage.state.clone()));
                self.busy_percent.set(busy_percent);
                if !self.has_rounds.replace(true) {
                    pinion_runtime::spawn(self.clone().run_rounds());
                }
                return false;
            }
            QueueState::Outside => {}
        }
        usage.in_round = Some(now);
        true
    }

    /// Notes that a connection has ended the iteration that it began at `begun`.
    pub(super) fn has_run(&self, usage: &mut Usage, begun: Instant) {
        if let Some(begun) = usage.in_round.take() {
            self.used.update(|used| used + begun.elapsed());
        }
        if !usage.is_own && usage.load.bytes > self.heaviest.get().bytes {
            self.heaviest.set(usage.load);
        }
        if !std::mem::take(&mut usage.has_called) || usage.is_low_priority {
            return;
        }
        self.bursts.note_ordinary_call(begun);
        // The first calls do not tell whether a connection is light.
        if begun.since(*usage.first_call.get_or_insert(begun)) >= ACTIVE_FOR && self.is_light(usage)
        {
            self.contended_until.set(begun + ACTIVE_FOR);
            fs::favour_small_io(begun + ACTIVE_FOR);
            net::write_promptly(begun + ACTIVE_FOR);
        }
    }

    /// Whether a light connection is active beside heavy ones.
    pub(in crate::serve) fn is_contended(&self, now: Instant) -> bool {
        now < self.contended_until.get()
    }

    /// Whether heavy connections wait for their round.
    pub(in crate::serve) fn has_waiters(&self) -> bool {
        self.has_rounds.get()
    }

    fn is_light(&self, usage: &Usage) -> bool {
        let heaviest = self.heaviest.get().bytes;
        heaviest > LIGHT_LOAD_MAX && usage.load.bytes <= LIGHT_LOAD_MAX.min(heaviest / HEAVY_TIMES)
    }

    fn is_round_over(&self, now: Instant, busy_percent: u32) -> bool {
        let (begun, before) = self.period.get();
        if busy_percent < 100 && now.since(begun) >= PERIOD {
            let processor = processor_time();
            let pause = pause(now.since(begun), processor.saturating_sub(before), busy_percent);
            self.period.set((now + pause, processor));
        }
        self.used.get() >= ROUND || now < self.period.get().0
    }

    /// Lets the executor look for what has come, and then lets waiting connections run for a round,
    /// until none waits.
    async fn run_rounds(self: Rc<Self>) {
        loop {
            match self.period.get().0.since(now()) {
                Duration::ZERO => yield_now().await,
                pause => sleep(pause).await,
            }
            self.used.set(Duration::ZERO);
            loop {
                let Some((task, state)) = self.waiting.borrow_mut().pop_front() else {
                    return self.has_rounds.set(false);
                };
                state.set(QueueState::First);
                task.wake();
                after_ready_tasks().await;
                if self.is_round_over(now(), self.busy_percent.get()) {
                    break;
                }
            }
        }
    }
}

/// The pause after a period of `time`, for a part of which the core was `busy`. The core's short
/// waits within the period do not shorten it: the host of a virtual machine polls through them.
fn pause(time: Duration, busy: Duration, busy_percent: u32) -> Duration {
    match busy * 2 > time {
        true => PERIOD * 100_u32.saturating_sub(busy_percent) / busy_percent.max(1),
        false => Duration::ZERO,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_runtime::sim;
    use std::future::poll_fn;
    use std::task::Poll;

    /// Runs an iteration with so many calls, which takes 100 us. Returns whether it had to wait.
    async fn iterate(fair_queue: &Rc<FairQueue>, usage: &mut Usage, calls: usize) -> bool {
        let mut has_waited = false;
        poll_fn(|context| {
            let may_run = fair_queue.may_run(usage, now(), 100, context);
            has_waited |= !may_run;
            if may_run { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        let begun = now();
        (0..calls).for_each(|_| usage.add_call(true));
        sleep(Duration::from_micros(100)).await;
        fair_queue.has_run(usage, begun);
        has_waited
    }

    /// Two connections make so many calls every 2 ms. Returns whether each ever had to wait.
    fn waits(calls: [usize; 2]) -> [bool; 2] {
        sim::run(sim::Config::new(1), |simulation| {
            simulation.block_on(async move {
                let (fair_queue, mut usages) = (Rc::default(), <[Usage; 2]>::default());
                let mut waits = [false; 2];
                for _ in 0..200 {
                    for (number, usage) in usages.iter_mut().enumerate() {
                        waits[number] |= iterate(&fair_queue, usage, calls[number]).await;
                    }
                    sleep(Duration::from_millis(2)).await;
                }
                waits
            })
        })
    }

    #[test]
    fn a_heavy_connection_waits_only_while_a_light_one_is_active() {
        assert_eq!(waits([50, 1]), [true, false]);
        assert_eq!(waits([50, 0]), [false, false], "the light one is idle");
        assert_eq!(waits([1, 2]), [false, false], "both call little");
        assert_eq!(waits([500, 50]), [false, false], "both call much");
    }

    #[test]
    fn heavy_connections_pause_only_on_a_busy_core() {
        let micros = Duration::from_micros;
        assert_eq!(pause(micros(2000), micros(2000), 80), micros(500));
        assert_eq!(pause(micros(2000), micros(900), 80), Duration::ZERO);
        assert_eq!(pause(micros(90_000), micros(90_000), 50), PERIOD);
    }
}
