//! The cluster's time, by which raw keys and tokens expire: the median of the stores' wall clocks.
//!
//! Each store reads the clocks of the others, and keeps the time as an offset from its own
//! monotonic clock. Silent stores and round trips leave the median known only between two bounds,
//! as in Marzullo's algorithm. The store keeps its offset while that is between them, and a store
//! that has just started takes over the time of another one. So a wrong clock moves nothing, even
//! while a second store is down.
//!
//! Two things break that chain. A pause stops the monotonic clock, so a store whose own clock has
//! stepped reads all clocks anew. A stop loses the offset, so a store keeps a [`ClockMemory`] on
//! its disk. The stores also tell each other their [`Progress`], because one of them may have been
//! away while the others let keys expire.
//!
//! Where the time is in doubt, keys expire by its earliest value, and a new time to live begins at
//! its latest. So keys expire late, and never early.

use crate::timekeeper::JUMP_MS_MIN;
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::small_map::{SmallMap, SmallSet};
use pinion_types::time::{Offset, TimeEstimate};
use pinion_types::{ClusterTime, StoreId, WallTime};
use std::time::Duration;

#[cfg(test)]
mod tests;

/// A store saves its [`ClockMemory`] at least so often.
pub const SAVE_EVERY: Duration = Duration::from_secs(10);

/// How long a reading counts.
const READ_FOR: Duration = Duration::from_secs(3);
/// How long a step of the median must last until the time follows. It is longer than `READ_FOR`, so
/// a clock that was wrong a moment ago makes no majority with one that is wrong now.
const CONFIRMATION: Duration = Duration::from_secs(4);
/// How long a store whose clock has stepped waits for the other clocks.
const STEP_WAIT_MAX: Duration = Duration::from_millis(500);
/// A clock that was far off is right again when it is this close.
const RIGHT_AGAIN_MS_MAX: u64 = JUMP_MS_MIN - 5000;
/// Smaller changes of a clock's offset are not passed on, because each reaches all cores.
const JITTER_MS_MAX: u64 = 200;

/// The earliest and the latest value of a time.
type Bounds = (Offset, Offset);

/// A reading of one store's wall clock.
#[derive(Clone, Copy, Debug)]
pub struct Reading {
    /// The clock is between these two.
    low: Offset,
    high: Offset,
    /// The store's settled time is no earlier.
    settled: Option<Offset>,
    asked: Duration,
    heard: Duration,
}

impl Reading {
    /// The clock has shown `clock` at some moment between `asked` and `heard`.
    pub fn new(clock: WallTime, asked: Duration, heard: Duration) -> Self {
        // Both clocks were rounded to milliseconds.
        let low = Offset::of_clock(clock, heard).plus_ms(-1);
        let high = Offset::of_clock(clock, asked.min(heard)).plus_ms(1);
        Self { low, high, settled: None, asked, heard }
    }

    /// Adds the store's settled time at the same moment, if it has one.
    #[must_use]
    pub fn with_settled(self, time: Option<ClusterTime>) -> Self {
        Self { settled: time.map(|time| Offset::new(time, self.heard).plus_ms(-1)), ..self }
    }

    fn middle(&self) -> Offset {
        Offset(self.low.0.midpoint(self.high.0))
    }

    fn agrees_with(&self, time: Offset) -> bool {
        time.clamp(self.low, self.high).is_near(time)
    }
}

/// What a store knows of the time beyond a stop.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClockMemory {
    /// The cluster's time has been this late.
    pub floor: Option<ClusterTime>,
    /// The stores whose clocks are far off, and by how many milliseconds each is ahead.
    pub far_off: SmallMap<StoreId, i64>,
}

/// How far a store has come. A store that was away for longer learns from it what has expired.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The cluster's time has been this late.
    pub floor: Option<ClusterTime>,
    /// Keys may have expired up to this later time, between the last save and a stop.
    pub reached_before_stop: Option<ClusterTime>,
}

/// One store's view of the clocks.
#[derive(Clone, Debug, Default)]
pub struct ClockVote {
    readings: SmallMap<StoreId, Reading>,
    settled: Option<Offset>,
    /// The last lower bound of the time, of this store or another.
    floor: Option<Offset>,
    /// Before its stop, this store or another may have expired keys up to this time.
    reached_before_stop: Option<ClusterTime>,
    /// Whether the last estimate had no doubt.
    is_certain: bool,
    /// Where the median has stepped to, and when.
    step: Option<(Offset, Duration)>,
    /// The stores whose clocks have left the settled time, and not returned with a majority.
    strayed: SmallSet<StoreId>,
    /// This store's own clock, and when it has last stepped.
    own: Option<Offset>,
    own_stepped: Option<Duration>,
    /// Whether the other stores were asked since the start.
    has_asked: bool,
    far_off: SmallMap<StoreId, i64>,
}

impl ClockVote {
    /// The view of a store that starts.
    pub fn new(memory: ClockMemory, now: Duration) -> Self {
        Self {
            floor: memory.floor.map(|floor| Offset::new(floor, now)),
            // A save may be late.
            reached_before_stop: memory.floor.map(|floor| floor.plus(SAVE_EVERY * 11 / 10)),
            strayed: memory.far_off.keys().copied().collect(),
            far_off: memory.far_off,
            ..Self::default()
        }
    }

    /// What the store should remember after a stop.
    pub fn memory(&self, now: Duration) -> ClockMemory {
        ClockMemory { floor: self.floor.map(|floor| floor.at(now)), far_off: self.far_off.clone() }
    }

    /// Takes a reading of another store's clock. Returns whether it is news.
    pub fn hear(&mut self, store: StoreId, reading: Reading) -> bool {
        let before = self.readings.insert(store, reading);
        before.is_none_or(|before| !reading.agrees_with(before.middle()))
    }

    /// What the store tells the others with its clock.
    pub fn progress(&self, now: Duration) -> Progress {
        let floor = self.floor.map(|floor| floor.at(now));
        Progress { floor, reached_before_stop: self.reached_before_stop }
    }

    /// Takes another store's progress, which has just arrived. Returns whether it is news.
    pub fn hear_progress(&mut self, progress: Progress, now: Duration) -> bool {
        // The other store may have been away since a time when most clocks were ahead.
        if self.is_certain {
            return false;
        }
        let before = (self.floor, self.reached_before_stop);
        let floor = progress.floor.map(|floor| Offset::new(floor, now));
        // The stores must not raise each other's floors by their jitter.
        let floor = floor.filter(|floor| self.floor.is_none_or(|own| !own.is_near(*floor)));
        self.floor = self.floor.max(floor);
        self.reached_before_stop = self.reached_before_stop.max(progress.reached_before_stop);
        before != (self.floor, self.reached_before_stop)
    }

    /// Notes that all other stores have answered or failed to since the start.
    pub fn note_asked(&mut self) {
        self.has_asked = true;
    }

    /// Takes a reading of this store's own clock. Returns whether that has stepped: the machine may
    /// have been paused, so all other readings are outdated.
    pub fn hear_own(&mut self, store: StoreId, reading: Reading) -> bool {
        let before = self.own.unwrap_or(reading.middle());
        let has_stepped = !reading.agrees_with(before);
        let has_moved =
            before.clamp(reading.low, reading.high).0.abs_diff(before.0) > JITTER_MS_MAX;
        self.own = Some(if has_moved { reading.middle() } else { before });
        if has_stepped {
            self.own_stepped = Some(reading.asked);
        }
        self.readings.insert(store, reading);
        has_stepped
    }

    /// Brings the time up to date for a cluster of these stores, of which `own` is this one. `None`
    /// if the store goes by its own clock, because it is alone and that clock was not found wrong.
    pub fn update(
        &mut self,
        own: StoreId,
        stores: &[StoreId],
        now: Duration,
    ) -> Option<TimeEstimate> {
        self.readings.retain(|store, reading| {
            now.saturating_sub(reading.heard) < READ_FOR
                && self.own_stepped.is_none_or(|stepped| reading.asked >= stepped)
                && stores.contains(store)
        });
        self.far_off.retain(|store, _| stores.contains(store));
        let clock = self.own?;
        if stores.len() == 1 && !self.is_still_far_off(own, clock) {
            // A store that joins takes this time over.
            (self.settled, self.step) = (self.has_asked.then_some(clock), None);
            (self.floor, self.reached_before_stop) = (None, None);
            self.far_off.clear();
            return None;
        }
        let mut estimate = self.estimate(own, clock, stores.len(), now);
        self.is_certain = false;
        // A time without a majority may rest on one wrong clock, so it must not become the floor.
        if estimate.agreed.is_some() {
            self.respect_progress(&mut estimate, stores.len(), now);
        }
        if let Some(stepped) = self.own_stepped.filter(|it| now < *it + STEP_WAIT_MAX)
            && self.readings.len() == 1
            && stores.len() > 1
        {
            estimate.unsure_until = estimate.unsure_until.max(stepped + STEP_WAIT_MAX);
        }
        // All clocks may have stepped together, and a verdict would move leaders for nothing.
        if estimate.unsure_until <= now {
            self.judge(estimate);
        }
        Some(estimate)
    }

    /// The stores whose clocks are far off, and by how many milliseconds each is ahead.
    pub fn far_off(&self) -> &SmallMap<StoreId, i64> {
        &self.far_off
    }

    /// Whether the clock of a store that is alone must still count as wrong. After a stop only the
    /// floor can tell: one that was ahead has been set back if it would be behind the floor without
    /// its error, and one that was behind has passed the floor.
    fn is_still_far_off(&self, own: StoreId, clock: Offset) -> bool {
        let Some(&ahead_ms) = self.far_off.get(&own) else { return false };
        self.settled.is_some()
            || self.is_impossible(clock.plus_ms(-ahead_ms.max(0))) == (ahead_ms < 0)
    }

    /// Whether a clock is far behind a time that the cluster has had.
    fn is_impossible(&self, clock: Offset) -> bool {
        self.floor.is_some_and(|floor| floor.0.saturating_sub(clock.0) > JUMP_MS_MIN.cast_signed())
    }

    fn estimate(
        &mut self,
        own: StoreId,
        clock: Offset,
        stores: usize,
        now: Duration,
    ) -> TimeEstimate {
        // A store that is alone gets here only with a wrong clock.
        let bounds = self.bounds(stores).filter(|_| stores > 1);
        // A pause of a machine sets its time back, and nothing sets it forward. So the latest time
        // of all stores is the best one.
        let told = self.readings.values().filter_map(|reading| reading.settled).max();
        let carried = self.settled.max(told);
        let target = match (carried, bounds) {
            (Some(time), None) => time,
            (_, Some((low, high))) if low.is_near(high) => {
                carried.unwrap_or(clock).clamp(low, high)
            }
            (Some(time), Some((low, high))) if time.clamp(low, high).is_near(time) => {
                time.clamp(low, high)
            }
            // No clock is known to be right, and a time that was carried on is not.
            (_, Some(bounds)) => return self.in_doubt(bounds, clock),
            (None, None) => return self.without_majority(own, clock, stores),
        };
        // The time of a store that was not paused needs no confirmation.
        let is_told = told.is_some_and(|told| told.is_near(target) && Some(told) > self.settled);
        let before = self.settled.or(told).filter(|_| !is_told).unwrap_or(target);
        let settled = self.follow(before, target, now);
        self.settled = Some(settled);
        // Readings from before another store's pause are behind too, and outvote the first new one.
        let disputed = told.filter(|told| !told.is_near(settled)).unwrap_or(settled);
        let mut latest = settled.max(target).max(disputed);
        let is_outvoted = bounds.is_some_and(|(low, high)| low.is_near(high));
        let is_shown = self.is_shown(settled, is_outvoted && target.is_near(settled));
        if !is_outvoted && !is_shown {
            // This machine may have been paused.
            latest = self.corrected().map(|(_, high)| high).fold(latest, Offset::max);
        }
        TimeEstimate {
            settled: self.settled,
            agreed: self.settled,
            earliest: Some(settled.min(target)),
            latest,
            own: clock,
            unsure_until: Duration::ZERO,
        }
    }

    /// Whether a clock has kept showing the settled time. One that has strayed proves nothing: if
    /// it is behind by the length of a pause, it shows the old time by chance.
    fn is_shown(&mut self, settled: Offset, has_majority: bool) -> bool {
        let mut is_shown = false;
        for (store, reading) in &self.readings {
            if !reading.agrees_with(settled) {
                self.strayed.insert(*store);
            } else if has_majority {
                self.strayed.remove(store);
            }
            is_shown |= !self.strayed.contains(store);
        }
        is_shown
    }

    /// The estimate while most clocks are heard, and disagree.
    fn in_doubt(&mut self, (low, high): Bounds, own: Offset) -> TimeEstimate {
        (self.settled, self.step) = (None, None);
        let earliest = self.floor.map_or(low, |floor| floor.clamp(low, high));
        TimeEstimate {
            settled: None,
            agreed: Some(earliest),
            earliest: Some(earliest),
            latest: high,
            own,
            unsure_until: Duration::ZERO,
        }
    }

    /// Keeps a key that has expired on any store from coming back. While the time is in doubt, its
    /// earliest value is at least the floor, and the store waits until that has passed the time
    /// which a store may have reached before a stop.
    fn respect_progress(&mut self, estimate: &mut TimeEstimate, stores: usize, now: Duration) {
        let Some(mut earliest) = estimate.earliest else { return };
        if earliest.is_near(estimate.latest) {
            self.is_certain = true;
            (self.floor, self.reached_before_stop) = (Some(earliest), None);
            return;
        }
        // Most clocks may have been set back since.
        let high =
            self.bounds(stores).map_or(estimate.latest, |(_, high)| high.min(estimate.latest));
        earliest = self.floor.map_or(earliest, |floor| floor.min(high).max(earliest));
        (self.floor, estimate.earliest) = (Some(earliest), Some(earliest));
        let reached = self.reached_before_stop.map(|reached| reached.min(high.at(now)));
        self.reached_before_stop = reached.filter(|reached| *reached > earliest.at(now));
        if let Some(reached) = self.reached_before_stop {
            estimate.unsure_until = reached.since(earliest.at(Duration::ZERO));
        }
    }

    /// The estimate while most stores are silent, and no time is carried on.
    fn without_majority(&self, own: StoreId, clock: Offset, stores: usize) -> TimeEstimate {
        // One of two stores may be down for long, and no third clock would ever be heard.
        let is_trusted = stores == 2
            && self.has_asked
            && !self.far_off.contains_key(&own)
            && !self.is_impossible(clock);
        let earliest = if is_trusted { Some(clock) } else { self.floor };
        let highs = self.readings.values().map(|it| it.high);
        let highs = highs.chain(self.corrected().map(|(_, high)| high)).chain(earliest);
        TimeEstimate {
            settled: None,
            agreed: None,
            earliest,
            // The readings of the own clock jitter.
            latest: highs.filter(|high| !high.is_near(clock)).fold(clock, Offset::max),
            own: clock,
            unsure_until: Duration::ZERO,
        }
    }

    /// The bounds of the time, whatever the silent clocks show. Where the clocks disagree, it uses
    /// what it knows of wrong ones.
    fn bounds(&self, stores: usize) -> Option<Bounds> {
        let all = || self.readings.values().map(|reading| (reading.low, reading.high));
        let (low, high) = median_bounds(all().collect(), stores)?;
        if low.is_near(high) {
            return Some((low, high));
        }
        let corrected = median_bounds(self.corrected().collect(), stores);
        corrected.filter(|(low, high)| low.is_near(*high)).or_else(|| {
            let possible = all().filter(|(_, high)| !self.is_impossible(*high));
            let lowest = possible.map(|(low, _)| low).min().unwrap_or(low);
            Some((lowest.clamp(low, high), high))
        })
    }

    /// The clocks without the errors that were found in them.
    fn corrected(&self) -> impl Iterator<Item = Bounds> {
        self.readings.iter().map(|(store, reading)| {
            let by_ms = self.far_off.get(store).map_or(0, |ahead_ms| ahead_ms.saturating_neg());
            (reading.low.plus_ms(by_ms), reading.high.plus_ms(by_ms))
        })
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

    /// Finds the clocks that are far off. A verdict stays while its store is silent, and while the
    /// time is in doubt.
    fn judge(&mut self, estimate: TimeEstimate) {
        let Some(time) = estimate.settled.filter(|time| {
            time.is_near(estimate.latest) && estimate.earliest.is_some_and(|it| time.is_near(it))
        }) else {
            return;
        };
        for (store, reading) in &self.readings {
            let ahead_ms = time.clamp(reading.low, reading.high).0.saturating_sub(time.0);
            let found = self.far_off.get(store).copied();
            let limit_ms = if found.is_some() { RIGHT_AGAIN_MS_MAX } else { JUMP_MS_MIN };
            if ahead_ms.unsigned_abs() <= limit_ms {
                self.far_off.remove(store);
            } else if found.is_none_or(|found| found.abs_diff(ahead_ms) > JITTER_MS_MAX) {
                self.far_off.insert(*store, ahead_ms);
            }
        }
    }
}

/// The median of all clocks is between these, whatever the silent ones show.
fn median_bounds(clocks: Vec<Bounds>, stores: usize) -> Option<Bounds> {
    let majority = stores / 2 + 1;
    let spare = clocks.len().checked_sub(majority)?;
    let (mut lows, mut highs): (Vec<i64>, Vec<i64>) =
        clocks.into_iter().map(|(low, high)| (low.0, high.0)).unzip();
    lows.cold_sort();
    highs.cold_sort();
    Some((Offset(lows[spare]), Offset(highs[majority - 1])))
}
