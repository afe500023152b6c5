//! A clock that never jumps: monotonic time, drawn slowly towards the wall clocks of the stores.
//!
//! A wall clock that is set forward by mistake would otherwise move all timestamps for good, and
//! one that is set back would stop them.

use pinion_types::small_map::SmallMap;
use pinion_types::{ClusterTime, StoreId, WallTime};
use std::time::Duration;

/// How long a store's clock counts that was not heard of again.
const HEARD_FOR: Duration = Duration::from_mins(1);

/// The clock runs at most a tenth faster or slower than real time.
pub(crate) const CORRECTION_SHARE: i64 = 10;

/// Milliseconds since the Unix epoch, as monotonic time goes on.
#[derive(Clone, Debug)]
pub(crate) struct SteadyClock {
    /// When the clock showed `base_us`.
    base: Duration,
    base_us: i64,
    /// What the clock lacked then to what it should show.
    offset_us: i64,
}

impl SteadyClock {
    /// A clock that shows `ms` at `now`.
    pub(crate) fn new(ms: u64, now: Duration) -> Self {
        Self { base: now, base_us: signed(ms).saturating_mul(1000), offset_us: 0 }
    }

    /// What the clock shows, in milliseconds since the Unix epoch.
    pub(crate) fn ms(&self, now: Duration) -> u64 {
        u64::try_from(self.us(now) / 1000).unwrap_or_default()
    }

    /// Draws the clock towards a time, from now on.
    pub(crate) fn approach(&mut self, ms: u64, now: Duration) {
        let base_us = self.us(now);
        let offset_us = signed(ms).saturating_mul(1000).saturating_sub(base_us);
        *self = Self { base: now, base_us, offset_us };
    }

    fn us(&self, now: Duration) -> i64 {
        let passed = i64::try_from(now.saturating_sub(self.base).as_micros()).unwrap_or(i64::MAX);
        let correction_max = passed / CORRECTION_SHARE;
        let correction = self.offset_us.clamp(-correction_max, correction_max);
        self.base_us.saturating_add(passed).saturating_add(correction)
    }
}

/// The wall clocks of the stores, as these have told them.
#[derive(Clone, Debug, Default)]
pub struct WallClocks(SmallMap<StoreId, (WallTime, Duration)>);

impl WallClocks {
    /// A store's clock shows `clock` at `now`.
    pub fn hear(&mut self, store: StoreId, clock: WallTime, now: Duration) {
        self.0.insert(store, (clock, now));
    }

    /// What each clock shows at `now`, unless the store has been silent for a minute.
    pub fn at(&self, now: Duration) -> impl Iterator<Item = (StoreId, WallTime)> {
        self.0.iter().filter_map(move |(store, (clock, heard))| {
            let passed = now.saturating_sub(*heard);
            (passed < HEARD_FOR).then_some((*store, clock.plus(passed)))
        })
    }

    /// The time that the clocks agree about. `None` if most of the cluster's stores are silent:
    /// the clocks of the others could all be wrong.
    pub fn agreed(&self, now: Duration, stores: usize) -> Option<ClusterTime> {
        let clocks: Vec<u64> = self.at(now).map(|(_, clock)| clock.ms()).collect();
        if clocks.len() <= stores / 2 { None } else { median(clocks).map(ClusterTime::from_ms) }
    }
}

/// The time that most wall clocks agree about: the median, and of two clocks the earlier. `None`
/// without a clock.
fn median(mut clocks_ms: Vec<u64>) -> Option<u64> {
    clocks_ms.sort_unstable();
    let middle = clocks_ms.len().checked_sub(1)? / 2;
    clocks_ms.get(middle).copied()
}

fn signed(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn it_follows_a_jump_of_the_wall_clocks_at_a_tenth_of_the_speed() {
        let after_ten_seconds = |wall_ms: u64| {
            let mut clock = SteadyClock::new(HOUR_MS, ms(5));
            clock.approach(wall_ms, ms(5));
            clock.ms(ms(10_005)) - HOUR_MS
        };
        assert_eq!(after_ten_seconds(2 * HOUR_MS), 11_000);
        assert_eq!(after_ten_seconds(0), 9_000);
        assert_eq!(after_ten_seconds(HOUR_MS + 300), 10_300, "and no further than needed");
    }

    #[test]
    fn it_never_goes_back() {
        let mut clock = SteadyClock::new(HOUR_MS, ms(0));
        let mut last = 0;
        for now in 0..10_000 {
            let wall = if now % 3 == 0 { 0 } else { 2 * HOUR_MS };
            clock.approach(wall, ms(now));
            assert!(clock.ms(ms(now)) >= last);
            last = clock.ms(ms(now));
        }
    }

    #[test]
    fn the_clocks_of_few_stores_do_not_count() {
        let mut clocks = WallClocks::default();
        clocks.hear(StoreId(1), WallTime::from_ms(HOUR_MS), ms(0));
        assert_eq!(clocks.agreed(ms(5), 1), Some(ClusterTime::from_ms(HOUR_MS + 5)));
        assert_eq!(clocks.agreed(ms(5), 3), None);
        clocks.hear(StoreId(2), WallTime::from_ms(100), ms(5));
        assert_eq!(clocks.agreed(ms(5), 3), Some(ClusterTime::from_ms(100)));
        assert_eq!(clocks.agreed(HEARD_FOR, 3), None, "store 1 is silent");
        assert_eq!(clocks.at(HEARD_FOR).count(), 1);
    }

    #[test]
    fn one_wrong_clock_of_three_changes_nothing() {
        assert_eq!(median(vec![100, HOUR_MS, 101]), Some(101));
        assert_eq!(median(vec![100, HOUR_MS]), Some(100));
        assert_eq!(median(vec![7]), Some(7));
        assert_eq!(median(Vec::new()), None);
    }
}
