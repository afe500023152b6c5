//! How the oracle's time relates to the time that has passed.
//!
//! The oracle's time jumps at restarts, and runs fast or slow to meet the wall clocks. So the
//! difference of two timestamps is not a duration. The timeline relates three scales:
//!
//! | scale | counts | decides |
//! | --- | --- | --- |
//! | oracle time | the physical part of timestamps | order, and the life of locks |
//! | uptime | monotonic time while an oracle ran | the retention, and the end of barriers |
//! | real time | uptime, and the short pauses between two oracles | reads by age |
//!
//! It is a list of points, with straight lines between them. No scale falls from one point to the
//! next. All three begin at the first oracle's time, and count milliseconds.

use crate::steady_clock::CORRECTION_SHARE;
use pinion_types::Uptime;
use std::time::Duration;

/// The most points of a timeline. A change of the oracle adds about four.
pub(crate) const POINTS_MAX: usize = 64;

/// How far a point may be from a line that stands for it.
const ERROR_MS_MAX: u64 = 50;

/// One moment on all three scales.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimePoint {
    /// The oracle's time.
    pub oracle_ms: u64,
    /// The time that oracles have seen pass.
    pub uptime_ms: u64,
    /// Uptime and known pauses.
    pub real_ms: u64,
}

impl TimePoint {
    /// The point after `ms` on every scale.
    #[must_use]
    pub fn plus_ms(self, ms: u64) -> Self {
        Self {
            oracle_ms: self.oracle_ms.saturating_add(ms),
            uptime_ms: self.uptime_ms.saturating_add(ms),
            real_ms: self.real_ms.saturating_add(ms),
        }
    }

    /// The speeds at which an oracle gets from here to `later` without a pause, as a bit for each
    /// of slow, normal and fast.
    fn speeds_to(self, later: Self) -> u8 {
        let passed = later.uptime_ms - self.uptime_ms;
        if later.real_ms - self.real_ms != passed {
            return 0;
        }
        let correction = passed / CORRECTION_SHARE.unsigned_abs();
        let fits =
            |ms: u64| u8::from(ms.abs_diff(later.oracle_ms - self.oracle_ms) <= ERROR_MS_MAX);
        fits(passed - correction) | fits(passed) << 1 | fits(passed.saturating_add(correction)) << 2
    }
}

/// The points, the oldest first. There is always one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timeline(Vec<TimePoint>);

impl Timeline {
    /// A timeline that begins at this time of the oracle.
    pub fn new(oracle_ms: u64) -> Self {
        Self(vec![TimePoint::default().plus_ms(oracle_ms)])
    }

    /// The timeline of stored points. `None` if there are none, or they are out of order.
    pub fn from_points(points: Vec<TimePoint>) -> Option<Self> {
        let rises = |a: &TimePoint, b: &TimePoint| {
            a.oracle_ms <= b.oracle_ms && a.uptime_ms <= b.uptime_ms && a.real_ms <= b.real_ms
        };
        (!points.is_empty() && points.is_sorted_by(rises)).then_some(Self(points))
    }

    /// All points.
    pub fn points(&self) -> &[TimePoint] {
        &self.0
    }

    /// The latest point.
    pub fn last(&self) -> TimePoint {
        self.0[self.0.len() - 1]
    }

    /// Appends the moment at which the oracle shows `oracle_ms`, `passed_ms` after the last point.
    pub fn advance(&mut self, passed_ms: u64, oracle_ms: u64) {
        let last = self.last();
        let point =
            TimePoint { oracle_ms: oracle_ms.max(last.oracle_ms), ..last.plus_ms(passed_ms) };
        if let [.., start, _] = self.0[..]
            && start.speeds_to(last) & start.speeds_to(point) != 0
        {
            self.0.pop();
        }
        if point != self.last() {
            self.0.push(point);
        }
    }

    /// Notes that `pause_ms` passed between an oracle's last point and the start of the next oracle
    /// at `start_ms`. The earlier one may have run on for that long, up to `start_ms`.
    pub(crate) fn insert_pause(&mut self, start_ms: u64, pause_ms: u64) {
        let at = self.0.partition_point(|point| point.oracle_ms < start_ms);
        if at == 0 || at == self.0.len() {
            return;
        }
        for point in &mut self.0[at..] {
            point.real_ms = point.real_ms.saturating_add(pause_ms);
        }
        let before = self.0[at - 1];
        let end = before.plus_ms(pause_ms.min(start_ms - before.oracle_ms));
        self.0.insert(at, TimePoint { uptime_ms: before.uptime_ms, ..end });
    }

    /// The oracle's time `ms` of uptime before the last point.
    pub(crate) fn before_uptime(&self, ms: u64) -> u64 {
        self.before(ms, |point| point.uptime_ms)
    }

    /// The oracle's time `ms` of real time before the last point.
    pub(crate) fn before_real(&self, ms: u64) -> u64 {
        self.before(ms, |point| point.real_ms)
    }

    fn before(&self, ms: u64, scale: fn(TimePoint) -> u64) -> u64 {
        let Some(then) = scale(self.last()).checked_sub(ms) else { return 0 };
        match self.0.partition_point(|point| scale(*point) < then) {
            0 => self.0[0].oracle_ms.saturating_sub(scale(self.0[0]) - then),
            at => interpolate(self.0[at - 1], self.0[at], then, scale),
        }
    }

    /// The uptime between the oracle's time `oracle_ms` and the last point.
    pub fn uptime_since(&self, oracle_ms: u64) -> Duration {
        let at = self.0.partition_point(|point| point.oracle_ms < oracle_ms);
        let Some(&next) = self.0.get(at) else { return Duration::ZERO };
        let mut before_next_ms = next.oracle_ms - oracle_ms;
        if let Some(previous) = at.checked_sub(1).map(|at| self.0[at]) {
            let uptime_ms = next.uptime_ms - previous.uptime_ms;
            before_next_ms = share(uptime_ms, before_next_ms, next.oracle_ms - previous.oracle_ms);
        }
        Duration::from_millis(before_next_ms.saturating_add(self.last().uptime_ms - next.uptime_ms))
    }

    /// The uptime at the last point.
    pub fn uptime(&self) -> Uptime {
        Uptime::from_ms(self.last().uptime_ms)
    }

    /// Removes the points that only describe the time before `oracle_ms`.
    pub fn forget_before(&mut self, oracle_ms: u64) {
        let older = self.0.partition_point(|point| point.oracle_ms < oracle_ms);
        self.0.drain(..older.saturating_sub(1));
    }

    /// Removes the points that matter least, until `POINTS_MAX` are left. Returns the oracle's time
    /// before which that has made the timeline wrong by more than `error_ms_max`, or 0.
    pub(crate) fn thin_out(&mut self, error_ms_max: u64) -> u64 {
        let error = |three: &[TimePoint]| {
            let off = |scale: fn(TimePoint) -> u64| {
                interpolate(three[0], three[2], scale(three[1]), scale).abs_diff(three[1].oracle_ms)
            };
            off(|point| point.uptime_ms).max(off(|point| point.real_ms))
        };
        let mut wrong_until_ms = 0;
        while self.0.len() > POINTS_MAX
            && let Some((error_ms, at)) = self.0.windows(3).map(error).zip(1..).min()
        {
            self.0.remove(at);
            if error_ms > error_ms_max {
                wrong_until_ms = wrong_until_ms.max(self.0[at].oracle_ms);
            }
        }
        wrong_until_ms
    }
}

/// The oracle's time when `scale` showed `then`, on the line between two points.
fn interpolate(from: TimePoint, to: TimePoint, then: u64, scale: fn(TimePoint) -> u64) -> u64 {
    from.oracle_ms
        + share(to.oracle_ms - from.oracle_ms, then - scale(from), scale(to) - scale(from))
}

/// `part / whole` of `ms`.
fn share(ms: u64, part: u64, whole: u64) -> u64 {
    let share = (u128::from(ms) * u128::from(part)).checked_div(whole.into()).unwrap_or(0);
    u64::try_from(share).expect("the share is at most the whole")
}
