//! When the held calls of a core start.
//!
//! A *burst* is a few calls that start together. It lasts until the last one has its answer, so its
//! time includes whatever an ordinary call could have waited behind: this core, another core, the
//! log's sync, and other stores. The next burst begins after a pause of several times that time.

use super::claim::Lockers;
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, after_ready_tasks, now, sleep, spawn};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// How long an ordinary caller counts as active after a call.
const ACTIVE_FOR: Duration = Duration::from_millis(250);
/// The word that the cores share is written at most so often.
const ACTIVITY_STEP: Duration = Duration::from_millis(10);
/// The load of a burst, as the fair queue counts it: about 100 small calls. One call always fits.
/// Too small: held calls share no syncs and packets. Too large: ordinary calls wait behind a burst.
const BURST_BYTES_MAX: usize = 128 << 10;
/// Bursts take at most one part in so many of the time.
const TIME_PART: u32 = 8;
/// The least time from one burst to the next. A core pays for each time that it wakes.
const PERIOD_MIN: Duration = Duration::from_micros(500);
/// A burst that takes longer is taken to wait for something, such as a region without a quorum.
const BURST_MAX: Duration = Duration::from_millis(60);

/// Until when an ordinary caller is active on a store. Its cores have clones.
#[derive(Clone, Debug, Default)]
pub struct Activity(Arc<AtomicU64>);

impl Activity {
    fn until(&self) -> Instant {
        Instant::from_nanos(self.0.load(Relaxed))
    }
}

/// The bursts of a core.
#[derive(Default)]
pub(in crate::serve) struct Bursts {
    activity: RefCell<Activity>,
    /// Calls with their loads, in the order in which they came. To drop a sender starts its call.
    waiting: RefCell<VecDeque<(usize, oneshot::Sender<Rc<Burst>>)>>,
    last: RefCell<Weak<Burst>>,
    next_start: Cell<Instant>,
    /// Whether a task starts bursts.
    is_running: Cell<bool>,
    has_ended: Cell<bool>,
    pub(super) lockers: Lockers,
}

/// A burst lasts while one of its calls keeps this.
pub(super) struct Burst {
    bytes_left: Cell<usize>,
    _end: oneshot::Sender<()>,
}

impl Burst {
    /// Adds a call, unless the burst is full.
    fn take(&self, bytes: usize) -> bool {
        self.bytes_left.replace(self.bytes_left.get().saturating_sub(bytes)) > 0
    }
}

impl Bursts {
    /// Lets the core see the callers of the store's other cores.
    pub(in crate::serve) fn share(&self, activity: Activity) {
        self.activity.replace(activity);
    }

    /// Notes that an ordinary connection has called for data.
    #[inline]
    pub(in crate::serve) fn note_ordinary_call(&self, now: Instant) {
        let activity = self.activity.borrow();
        let until = now + ACTIVE_FOR;
        if activity.until() + ACTIVITY_STEP <= until {
            activity.0.store(until.as_nanos(), Relaxed);
        }
    }

    /// Holds no call from now on. A store that stops then refuses them, and their callers know
    /// that nothing was done.
    pub(in crate::serve) fn end(&self) {
        self.has_ended.set(true);
        self.waiting.take();
    }

    /// Whether calls of low priority wait for bursts now.
    pub(super) fn is_contended(&self) -> bool {
        now() < self.activity.borrow().until() && !self.has_ended.get()
    }

    /// Waits until a call with this load may start, but not beyond `until`.
    pub(super) async fn join(self: &Rc<Self>, bytes: usize, until: Instant) -> Option<Rc<Burst>> {
        let last = self.last.borrow().upgrade();
        if let Some(open) = last.filter(|burst| burst.take(bytes)) {
            return Some(open);
        }
        let patience = until.since(now());
        if patience.is_zero() || !self.is_contended() {
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        self.waiting.borrow_mut().push_back((bytes, sender));
        if !self.is_running.replace(true) {
            spawn(self.clone().run());
        }
        timeout(patience, receiver).await?.ok()
    }

    /// Starts bursts until no call waits.
    async fn run(self: Rc<Self>) {
        while self.is_contended() && !self.waiting.borrow().is_empty() {
            let active_until = self.activity.borrow().until();
            match self.next_start.get().min(active_until).since(now()) {
                Duration::ZERO => self.run_burst().await,
                pause => sleep(pause).await,
            }
        }
        self.waiting.take();
        self.is_running.set(false);
    }

    async fn run_burst(&self) {
        let (end, ended) = oneshot::channel();
        let burst = Rc::new(Burst { bytes_left: Cell::new(BURST_BYTES_MAX), _end: end });
        self.last.replace(Rc::downgrade(&burst));
        let begun = now();
        while burst.bytes_left.get() > 0 {
            let Some((bytes, call)) = self.waiting.borrow_mut().pop_front() else { break };
            if call.send(burst.clone()).is_ok() {
                burst.take(bytes);
                // The next calls of its connection join now, and share its packets.
                after_ready_tasks().await;
            }
        }
        drop(burst);
        timeout(BURST_MAX, ended).await;
        self.next_start.set(next_start(begun, now()));
    }
}

/// When the burst after one from `begun` to `ended` may begin. That is a multiple of a power of
/// two, so the bursts of all cores tend to coincide, and to leave their pauses free together.
fn next_start(begun: Instant, ended: Instant) -> Instant {
    let period = (ended.since(begun).min(BURST_MAX) * TIME_PART).max(PERIOD_MIN);
    let period = u64::try_from(period.as_nanos()).unwrap_or(1).next_power_of_two();
    let earliest = ended.as_nanos().max(begun.as_nanos() + period / 2);
    Instant::from_nanos(earliest.next_multiple_of(period))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bursts_of_any_length_take_a_small_part_of_the_time() {
        for micros in [70, 300, 1000, 4200, 50_000] {
            let took = Duration::from_micros(micros);
            let first = Instant::from_nanos(123_456_789);
            let last = (0..100).fold(first, |begun, _| next_start(begun, begun + took));
            let part = last.since(first).div_duration_f64(100 * took);
            assert!((7.9..=16.1).contains(&part), "one part in {part} for {took:?}");
        }
    }
}
