//! The cluster's time, by which raw keys expire: the median of the stores' wall clocks.
//!
//! Each store reads the clocks of the others, and keeps the time as an offset from its own
//! monotonic clock. Silent stores and round trips leave the median known only between two bounds,
//! as in Marzullo's algorithm. The store keeps its offset while that is between them, and a store
//! that has just started takes over the time of another one. So a wrong clock moves nothing, even
//! while a second store is down.
//!
//! Where the time is in doubt, keys expire by its earliest value, and a new time to live begins at
//! its latest. So keys expire late, and never early.

use crate::timekeeper::JUMP_MS_MIN;
use pinion_types::StoreId;
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::small_map::SmallMap;
use std::time::Duration;

#[cfg(test)]
mod tests;

/// Fewer stores have no majority of clocks against a wrong one.
pub const STORES_MIN: usize = 3;

/// Times that differ by no more than this agree.
const NOISE_MS_MAX: u64 = 1000;
/// How long a reading counts that a store has given itself.
const READ_FOR: Duration = Duration::from_secs(3);
/// The same for one that was passed on. Stores report to the oracle every ten seconds.
const RELAYED_FOR: Duration = Duration::from_secs(15);
/// How long a step of the median must last until the time follows. It is longer than `READ_FOR`, so
/// a clock that was wrong a moment ago makes no majority with one that is wrong now.
const CONFIRMATION: Duration = Duration::from_secs(4);
/// A clock that was far off is right again when it is this close.
const RIGHT_AGAIN_MS_MAX: u64 = JUMP_MS_MIN - 5000;

/// One store's estimate of the cluster's time, with its bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Estimate {
    /// The time that the store carries on. `None` until most clocks have agreed about one.
    pub settled: Option<Offset>,
    /// The time is no earlier. `None` while most stores are silent and no time is settled.
    pub earliest: Option<Offset>,
    /// The time is no later, as far as any clock tells.
    pub latest: Offset,
}

/// A time that goes on with the monotonic clock: the difference of the two, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Offset(i64);

impl Offset {
    /// The time that is `ms` since the Unix epoch at `now`.
    pub fn new(ms: u64, now: Duration) -> Self {
        Self(i64::try_from(ms).unwrap_or(i64::MAX).saturating_sub_unsigned(whole_ms(now)))
    }

    /// Milliseconds since the Unix epoch at `now`.
    pub fn ms(self, now: Duration) -> u64 {
        whole_ms(now).saturating_add_signed(self.0)
    }

    fn is_near(self, other: Self) -> bool {
        self.0.abs_diff(other.0) <= NOISE_MS_MAX
    }
}

/// A reading of one store's wall clock.
#[derive(Clone, Copy, Debug)]
pub struct Reading {
    /// The clock is between these two.
    low: Offset,
    high: Offset,
    /// The store's settled time is no earlier.
    settled: Option<Offset>,
    is_relayed: bool,
    heard: Duration,
}

impl Reading {
    /// The clock has shown `clock_ms` at some moment between `asked` and `heard`.
    pub fn new(clock_ms: u64, asked: Duration, heard: Duration) -> Self {
        // Both clocks were rounded to milliseconds.
        let low = Offset::new(clock_ms.saturating_sub(1), heard);
        let high = Offset::new(clock_ms.saturating_add(1), asked.min(heard));
        Self { low, high, settled: None, is_relayed: false, heard }
    }

    /// Adds the store's settled time at the same moment, if it has one.
    #[must_use]
    pub fn with_settled(self, ms: Option<u64>) -> Self {
        let settled = ms.map(|ms| Offset::new(ms.saturating_sub(1), self.heard));
        Self { settled, ..self }
    }

    /// Says that the reading comes from the store's reports to the timestamp oracle.
    #[must_use]
    pub fn relayed(self) -> Self {
        Self { is_relayed: true, ..self }
    }

    fn counts(&self, now: Duration) -> bool {
        now.saturating_sub(self.heard) < if self.is_relayed { RELAYED_FOR } else { READ_FOR }
    }
}

/// One store's view of the clocks.
#[derive(Clone, Debug, Default)]
pub struct ClusterTime {
    readings: SmallMap<StoreId, Reading>,
    settled: Option<Offset>,
    /// Where the median has stepped to, and when.
    step: Option<(Offset, Duration)>,
    far_off: SmallMap<StoreId, i64>,
}

impl ClusterTime {
    /// Takes a reading, also of this store's own clock.
    pub fn hear(&mut self, store: StoreId, reading: Reading) {
        self.readings.insert(store, reading);
    }

    /// Brings the time up to date for a cluster of these stores, of which `own` is this one. `None`
    /// if they are too few, or this store's clock was not read: the store then goes by that clock.
    pub fn update(&mut self, own: StoreId, stores: &[StoreId], now: Duration) -> Option<Estimate> {
        self.readings.retain(|store, reading| reading.counts(now) && stores.contains(store));
        let own = self.readings.get(&own).copied().filter(|_| stores.len() >= STORES_MIN);
        let Some(own) = own else {
            (self.settled, self.step) = (None, None);
            self.far_off.clear();
            return None;
        };
        let estimate = self.estimate(Offset(own.low.0.midpoint(own.high.0)), stores.len(), now);
        self.judge(estimate);
        Some(estimate)
    }

    /// The stores whose clocks are far off, and by how many milliseconds each was ahead when that
    /// was found.
    pub fn far_off(&self) -> &SmallMap<StoreId, i64> {
        &self.far_off
    }

    fn estimate(&mut self, own: Offset, stores: usize, now: Duration) -> Estimate {
        let bounds = self.median_bounds(stores);
        // A pause of a machine sets its time back, and nothing sets it forward. So the latest time
        // of all stores is the best one.
        let told = self.readings.values().filter_map(|reading| reading.settled).max();
        let target = match (self.settled.max(told), bounds) {
            (Some(time), Some((low, high))) => time.clamp(low, high),
            (Some(time), None) => time,
            (None, Some((low, high))) if low.is_near(high) => own.clamp(low, high),
            (None, Some((low, high))) => {
                return Estimate { settled: None, earliest: Some(low), latest: high };
            }
            (None, None) => {
                let latest = self.readings.values().map(|it| it.high).fold(own, Offset::max);
                return Estimate { settled: None, earliest: None, latest };
            }
        };
        let before = self.settled.or(told).unwrap_or(target);
        let settled = self.follow(before, target, now);
        self.settled = Some(settled);
        // After a pause the old readings are behind too, and outvote the first new one.
        let disputed = told.filter(|told| !told.is_near(settled)).unwrap_or(settled);
        let latest = settled.max(target).max(disputed);
        Estimate { settled: self.settled, earliest: Some(settled.min(target)), latest }
    }

    /// The median of all clocks is between these, whatever the silent ones show.
    fn median_bounds(&self, stores: usize) -> Option<(Offset, Offset)> {
        let majority = stores / 2 + 1;
        let spare = self.readings.len().checked_sub(majority)?;
        let nth = |end: fn(&Reading) -> Offset, index: usize| {
            let mut ends: Vec<i64> = self.readings.values().map(|it| end(it).0).collect();
            ends.cold_sort();
            ends.get(index).copied().map(Offset)
        };
        nth(|reading| reading.low, spare).zip(nth(|reading| reading.high, majority - 1))
    }

    /// The time after a move towards `target`. It takes a large step only when that has lasted.
    fn follow(&mut self, before: Offset, target: Offset, now: Duration) -> Offset {
        let same = self.step.take().filter(|(to, _)| to.is_near(target));
        let (to, since) = same.unwrap_or((target, now));
        if before.is_near(target) || now.saturating_sub(since) >= CONFIRMATION {
            return target;
        }
        self.step = Some((to, since));
        before
    }

    /// Finds the clocks that are far off whatever the time is.
    fn judge(&mut self, Estimate { earliest, latest, .. }: Estimate) {
        let before = std::mem::take(&mut self.far_off);
        let Some(earliest) = earliest else { return };
        for (store, reading) in &self.readings {
            let ahead_ms = reading.low.0.saturating_sub(latest.0).max(0)
                + reading.high.0.saturating_sub(earliest.0).min(0);
            let found = before.get(store).copied().filter(|ms| ms.signum() == ahead_ms.signum());
            let limit_ms = if found.is_some() { RIGHT_AGAIN_MS_MAX } else { JUMP_MS_MIN };
            if ahead_ms.unsigned_abs() > limit_ms {
                self.far_off.insert(*store, found.unwrap_or(ahead_ms));
            }
        }
    }
}

fn whole_ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
