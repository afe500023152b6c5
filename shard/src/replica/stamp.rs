//! A region's stamp follows [the cluster's time](pinion_scheduler::cluster_time), and never goes
//! back.
//!
//! It serves expiry alone. Every proposal carries the stamp. Applying the entry raises the region's
//! stamp on every replica, and the next leader continues from there. A read uses the later of the
//! region's stamp and the time, and raises the stamp: a key that has expired for one reader has
//! expired for every later reader on the same leader. After a change of leader a key can reappear
//! only as long as the new leader's time is behind.
//!
//! If the time is unknown, or behind the stamp because it was ahead once, the stamp goes on by
//! itself, a little slowly. So keys expire after the time that they were given (and 2 % more), and
//! the time catches up.

use super::clock::Clock;
use pinion_runtime::Instant;
use pinion_types::{ClusterTime, RegionStamp};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// A stamp that is ahead of the clock loses one part in so many.
const SLOWER_PART: u32 = 64;

/// The stamp of one region.
#[derive(Debug)]
pub(crate) struct Stamp {
    value: Cell<RegionStamp>,
    /// The moment at which the stamp had this value.
    since: Cell<Instant>,
    clock: Rc<Clock>,
}

impl Stamp {
    /// A stamp that starts at `value`.
    pub(crate) fn new(value: RegionStamp, clock: Rc<Clock>) -> Self {
        let since = Cell::new(pinion_runtime::now());
        Self { value: Cell::new(value), since, clock }
    }

    /// The stamp, without raising it.
    pub(crate) fn get(&self) -> RegionStamp {
        self.value.get()
    }

    /// Raises the stamp to `value` if that is later. Returns the stamp.
    pub(crate) fn raise(&self, value: RegionStamp) -> RegionStamp {
        if value > self.value.get() {
            self.value.set(value);
            self.since.set(pinion_runtime::now());
        }
        self.get()
    }

    /// Raises the stamp to the present time. Returns the stamp.
    pub(crate) fn tick(&self) -> RegionStamp {
        match self.clock.earliest().map(ClusterTime::as_stamp) {
            Some(clock) if clock >= self.get() => self.raise(clock),
            _ => self.go_on(),
        }
    }

    /// The time at which a time to live begins now. It is later than the stamp while the cluster's
    /// time is in doubt, or the key would expire early once the doubt has ended.
    pub(crate) fn ttl_start(&self) -> RegionStamp {
        self.tick().max(self.clock.latest().as_stamp())
    }

    /// The core's copy of the cluster's time.
    pub(crate) fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Goes on without the clock, which is behind or unknown.
    #[cold]
    fn go_on(&self) -> RegionStamp {
        let since = self.since.get();
        let passed = since.elapsed();
        let whole = u32::try_from((passed * (SLOWER_PART - 1) / SLOWER_PART).as_millis())
            .unwrap_or(u32::MAX);
        // What is less than a millisecond counts next time.
        let counted = Duration::from_millis(1) * whole;
        self.value.set(self.get().plus(counted));
        self.since.set(since + counted * SLOWER_PART / (SLOWER_PART - 1));
        self.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::clock::wall_time;
    use pinion_runtime::sim;
    use pinion_runtime::sleep;

    const AHEAD: Duration = Duration::from_mins(10);

    fn present() -> RegionStamp {
        wall_time().as_only_clock().as_stamp()
    }

    #[test]
    fn a_stamp_never_goes_back() {
        let [early, first, second] = [5, 10, 11].map(RegionStamp::from_ms);
        let stamp = Stamp::new(first, Rc::default());
        assert_eq!(stamp.raise(early), first);
        assert_eq!(stamp.raise(second), second);
        assert!(stamp.tick() > second);
    }

    #[test]
    fn time_goes_on_while_the_clock_is_behind() {
        sim::run(sim::Config::new(5), |simulation| {
            simulation.block_on(async {
                let ahead = present().plus(AHEAD);
                let stamp = Stamp::new(ahead, Rc::default());
                // However often it is asked.
                for _ in 0..10_000 {
                    sleep(Duration::from_micros(100)).await;
                    stamp.tick();
                }
                let passed = stamp.get().since(ahead).as_millis();
                assert!((960..=1000).contains(&passed), "{passed} ms in a second");
                for _ in 0..70 {
                    sleep(AHEAD).await;
                    stamp.tick();
                }
                assert_eq!(stamp.tick(), present(), "the clock has caught up");
            });
        });
    }
}
