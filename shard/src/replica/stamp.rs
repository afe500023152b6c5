//! A region's stamp: the leader's time in milliseconds since the Unix epoch. It never goes back.
//!
//! The time is [the cluster's](pinion_scheduler::cluster_time), or the store's wall clock in a
//! cluster of fewer than three stores. It serves expiry alone. Every proposal carries the stamp.
//! Applying the entry raises the region's stamp on every replica, and the next leader continues
//! from there. A read uses the later of the region's stamp and the time, and raises the stamp: a
//! key that has expired for one reader has expired for every later reader on the same leader. After
//! a change of leader a key can reappear only as long as the new leader's time is behind.
//!
//! If the time is unknown, or behind the stamp because it was ahead once, the stamp goes on by
//! itself, a little slowly. So keys expire after the time that they were given (and 2 % more), and
//! the time catches up.

use pinion_runtime::Instant;
use pinion_scheduler::cluster_time::Estimate;
use pinion_types::StoreId;
use pinion_types::small_map::SmallMap;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// A stamp that is ahead of the clock loses one part in so many.
const SLOWER_PART: u32 = 64;

/// The stamp of one region.
#[derive(Debug)]
pub(crate) struct Stamp {
    milliseconds: Cell<u64>,
    /// The moment at which the stamp had this value.
    since: Cell<Instant>,
    clock: Rc<Clock>,
}

impl Stamp {
    /// A stamp that starts at `milliseconds`.
    pub(crate) fn new(milliseconds: u64, clock: Rc<Clock>) -> Self {
        let since = Cell::new(pinion_runtime::now());
        Self { milliseconds: Cell::new(milliseconds), since, clock }
    }

    /// The stamp, without raising it.
    pub(crate) fn get(&self) -> u64 {
        self.milliseconds.get()
    }

    /// Raises the stamp to `milliseconds` if that is later. Returns the stamp.
    pub(crate) fn raise(&self, milliseconds: u64) -> u64 {
        if milliseconds > self.milliseconds.get() {
            self.milliseconds.set(milliseconds);
            self.since.set(pinion_runtime::now());
        }
        self.get()
    }

    /// Raises the stamp to the present time. Returns the stamp.
    pub(crate) fn tick(&self) -> u64 {
        match self.clock.earliest_ms() {
            Some(clock) if clock >= self.get() => self.raise(clock),
            _ => self.go_on(),
        }
    }

    /// The time at which a time to live begins now. It is later than the stamp while the cluster's
    /// time is in doubt, or the key would expire early once the doubt has ended.
    pub(crate) fn ttl_start(&self) -> u64 {
        let stamp = self.tick();
        self.clock.estimate.get().map_or(stamp, |it| it.latest.ms(monotonic()).max(stamp))
    }

    /// Goes on without the clock, which is behind or unknown.
    #[cold]
    fn go_on(&self) -> u64 {
        let since = self.since.get();
        let passed = since.elapsed();
        let whole = u32::try_from((passed * (SLOWER_PART - 1) / SLOWER_PART).as_millis())
            .unwrap_or(u32::MAX);
        self.milliseconds.set(self.get().saturating_add(whole.into()));
        // What is less than a millisecond counts next time.
        let counted = Duration::from_millis(1) * whole;
        self.since.set(since + counted * SLOWER_PART / (SLOWER_PART - 1));
        self.get()
    }
}

/// A core's copy of what its store knows of the cluster's time.
#[derive(Debug, Default)]
pub(crate) struct Clock {
    /// `None` if the store goes by its own wall clock.
    estimate: Cell<Option<Estimate>>,
    /// The stores whose clocks are far off, and by how many milliseconds each is ahead.
    far_off: RefCell<SmallMap<StoreId, i64>>,
}

impl Clock {
    /// The time by which keys have surely expired. `None` if it is unknown.
    #[inline]
    pub(crate) fn earliest_ms(&self) -> Option<u64> {
        match self.estimate.get() {
            None => Some(wall_ms()),
            Some(estimate) => Some(estimate.earliest?.ms(monotonic())),
        }
    }

    /// The cluster's time, if it is settled.
    pub(crate) fn settled_ms(&self) -> Option<u64> {
        Some(self.estimate.get()?.settled?.ms(monotonic()))
    }

    /// The settled time, or else the earliest one that a majority of clocks allows. `None` if there
    /// is neither, or the store goes by its own clock.
    pub(crate) fn agreed_ms(&self) -> Option<u64> {
        let estimate = self.estimate.get()?;
        Some(estimate.settled.or(estimate.earliest)?.ms(monotonic()))
    }

    /// Whether the store goes by the cluster's time, and has yet to settle it.
    pub(crate) fn is_unsettled(&self) -> bool {
        self.estimate.get().is_some_and(|estimate| estimate.settled.is_none())
    }

    /// How far a store's clock is ahead, if it is far off.
    pub(crate) fn ahead_ms(&self, store: StoreId) -> Option<i64> {
        self.far_off.borrow().get(&store).copied()
    }

    pub(crate) fn has(&self, estimate: Option<Estimate>, far_off: &SmallMap<StoreId, i64>) -> bool {
        self.estimate.get() == estimate && *self.far_off.borrow() == *far_off
    }

    pub(crate) fn set(&self, estimate: Option<Estimate>, far_off: SmallMap<StoreId, i64>) {
        self.estimate.set(estimate);
        self.far_off.replace(far_off);
    }
}

/// Monotonic time, as the crate `pinion-scheduler` counts it. It is the same on all cores.
pub(crate) fn monotonic() -> Duration {
    Duration::from_nanos(pinion_runtime::now().as_nanos())
}

/// The time of this store's clock, in milliseconds since the Unix epoch.
#[inline]
pub(crate) fn wall_ms() -> u64 {
    u64::try_from(pinion_runtime::wall_clock().as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_runtime::sim;
    use pinion_runtime::{sleep, wall_clock};

    const AHEAD: Duration = Duration::from_mins(10);

    fn clock_ms() -> u64 {
        u64::try_from(wall_clock().as_millis()).unwrap()
    }

    #[test]
    fn a_stamp_never_goes_back() {
        let stamp = Stamp::new(10, Rc::default());
        assert_eq!(stamp.raise(5), 10);
        assert_eq!(stamp.raise(11), 11);
        assert!(stamp.tick() > 11);
    }

    #[test]
    fn time_goes_on_while_the_clock_is_behind() {
        sim::run(sim::Config::new(5), |simulation| {
            simulation.block_on(async {
                let ahead = clock_ms() + u64::try_from(AHEAD.as_millis()).unwrap();
                let stamp = Stamp::new(ahead, Rc::default());
                // However often it is asked.
                for _ in 0..10_000 {
                    sleep(Duration::from_micros(100)).await;
                    stamp.tick();
                }
                let passed = stamp.get() - ahead;
                assert!((960..=1000).contains(&passed), "{passed} ms in a second");
                for _ in 0..70 {
                    sleep(AHEAD).await;
                    stamp.tick();
                }
                assert_eq!(stamp.tick(), clock_ms(), "the clock has caught up");
            });
        });
    }
}
