//! The calendar says at which of the cluster's times each timestamp was issued.
//!
//! Timestamps only follow that time. They lag for a minute after a stop, and for ten times its
//! length after a pause. So the oracle notes a date for every timestamp that it issues. It keeps
//! only the corners: between two dates, the timestamps lie on a straight line.

use super::{ClusterTime, NOISE, TimeBounds, whole_ms};
use crate::Timestamp;
use std::time::Duration;

#[cfg(test)]
mod tests;

/// How far a date may be from the line that stands for it.
const ERROR_MS_MAX: u64 = 10;
/// The speeds of an oracle, in tenths of the cluster's time.
const SPEEDS: [u64; 3] = [9, 10, 11];

/// When a timestamp was issued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Date {
    /// The timestamp.
    pub ts: Timestamp,
    /// The cluster's time at that moment.
    pub time: TimeBounds,
    /// Whether the timestamps between the previous date and this one have no dates.
    pub follows_gap: bool,
}

/// Where a time lies among the timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cut {
    /// No timestamp up to this one was issued after the time.
    pub before: Timestamp,
    /// No timestamp after this one was issued more than [`NOISE`] before the time. If it is
    /// greater than `before`, nobody knows the side of the timestamps between the two.
    pub unsure_through: Timestamp,
}

/// Dates in the order of their timestamps. Their times may go back, as the clocks did.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Calendar(Vec<Date>);

impl Calendar {
    /// The calendar of stored dates. `None` if they are out of order.
    pub fn from_dates(dates: Vec<Date>) -> Option<Self> {
        let is_valid = dates.is_sorted_by(|a, b| a.ts < b.ts)
            && dates.iter().all(|date| date.time.earliest <= date.time.latest);
        is_valid.then_some(Self(dates))
    }

    /// All dates.
    pub fn dates(&self) -> &[Date] {
        &self.0
    }

    /// Notes that `ts` is issued at `time`. Returns whether the time has stepped since the last
    /// date, so that no earlier copy of the calendar could predict this one.
    pub fn note(&mut self, ts: Timestamp, time: TimeBounds) -> bool {
        let new = Date { ts, time, follows_gap: false };
        let last = self.0.last().copied();
        if last.is_some_and(|last| ts <= last.ts) {
            return false;
        }
        if let [.., start, last] = self.0[..]
            && !last.follows_gap
            && start.speeds_to(last) & start.speeds_to(new) != 0
        {
            self.0.pop();
        }
        self.0.push(new);
        last.is_some_and(|last| !last.leads_to(ts, time.latest, last.time.latest))
    }

    /// Dates the timestamps that the previous oracle may have issued after its last date. They are
    /// below `bound`, and were issued before `now`. It assumes the slowest speed, which dates none
    /// of them too early.
    pub fn take_over(&mut self, bound: Timestamp, now: ClusterTime) {
        let Some(last) = self.0.last().copied() else { return };
        let mut passed_ms = last.ms_to(bound).saturating_mul(10) / SPEEDS[0];
        if now >= last.time.earliest {
            passed_ms = passed_ms.min(whole_ms(now.since(last.time.earliest)));
        }
        let end = last.ts.plus_ms(passed_ms.saturating_mul(SPEEDS[0]) / 10);
        let end = end.min(Timestamp(bound.0.saturating_sub(1)));
        self.note(end, last.time.plus(Duration::from_millis(passed_ms)));
    }

    /// Adds a later copy of the cluster's calendar, which may have forgotten its beginning.
    pub fn extend(&mut self, later: &Self) {
        let Some((first, rest)) = later.0.split_first() else { return };
        let mut first = *first;
        let earlier = self.0.partition_point(|date| date.ts < first.ts);
        first.follows_gap = self.0.get(earlier).is_none_or(|next| next.follows_gap);
        self.0.truncate(earlier);
        self.0.push(first);
        self.0.extend_from_slice(rest);
    }

    /// Forgets the dates that only describe timestamps before `ts`.
    pub fn forget_before(&mut self, ts: Timestamp) {
        let older = self.0.partition_point(|date| date.ts <= ts);
        self.0.drain(..older.saturating_sub(1));
    }

    /// Forgets the oldest dates beyond so many.
    pub fn keep_last(&mut self, count: usize) {
        self.0.drain(..self.0.len().saturating_sub(count));
    }

    /// When a timestamp was issued. `None` if it has no date.
    pub fn time_of(&self, ts: Timestamp) -> Option<TimeBounds> {
        let dates = self.resolved();
        let at = dates.partition_point(|date| date.ts < ts);
        let to = *dates.get(at)?;
        if to.ts == ts {
            return Some(to.time);
        }
        let from = *dates.get(at.checked_sub(1)?).filter(|_| !to.follows_gap)?;
        let bound = |of: fn(TimeBounds) -> ClusterTime| {
            let times = (of(from.time).ms(), of(to.time).ms());
            ClusterTime::from_ms(interpolate(ts.0, (from.ts.0, to.ts.0), times))
        };
        Some(TimeBounds { earliest: bound(|it| it.earliest), latest: bound(|it| it.latest) })
    }

    /// Finds a time among the timestamps.
    pub fn cut(&self, time: ClusterTime) -> Cut {
        let dates = self.resolved();
        let crossing = |from: Date, to: Date, time: ClusterTime, of: fn(Date) -> ClusterTime| {
            let times = (of(from).ms(), of(to).ms());
            Timestamp(interpolate(time.ms(), times, (from.ts.0, to.ts.0)))
        };
        let later = dates.iter().position(|date| date.time.latest > time).unwrap_or(dates.len());
        let before = match (later.checked_sub(1).map(|at| dates[at]), dates.get(later)) {
            (None, _) => Timestamp::ZERO,
            (Some(from), Some(to)) if !to.follows_gap => {
                crossing(from, *to, time, |date| date.time.latest)
            }
            (Some(from), _) => from.ts,
        };
        let early = time.minus(NOISE);
        let earlier = dates.iter().rposition(|date| date.time.earliest <= early);
        let unsure_through = match (earlier, dates.get(earlier.map_or(0, |at| at + 1))) {
            (_, None) => Timestamp::MAX,
            (Some(at), Some(to)) if !to.follows_gap => {
                crossing(dates[at], *to, early, |date| date.time.earliest)
            }
            (_, Some(to)) => Timestamp(to.ts.0.saturating_sub(1)),
        };
        Cut { before, unsure_through }
    }

    /// The dates without the doubts that later dates have ended. A doubt is between two clocks,
    /// and the right one is that which leads to the next certain date.
    fn resolved(&self) -> Vec<Date> {
        let mut dates = self.0.clone();
        for at in (1..dates.len()).rev() {
            let (date, next) = (dates[at - 1], dates[at]);
            if date.time.is_certain() || !next.time.is_certain() {
                continue;
            }
            let TimeBounds { earliest, latest } = date.time;
            let is_right =
                |time| !next.follows_gap && date.leads_to(next.ts, next.time.latest, time);
            // After a pause the earlier time is an old one, and a new oracle that jumps from it to
            // the clocks makes it look right. So the later one must also have proved to be ahead.
            let was_ahead =
                latest > next.time.latest || date.leads_to(next.ts, self.0[at].time.latest, latest);
            dates[at - 1].time = if is_right(latest) {
                TimeBounds::exactly(latest)
            } else if was_ahead && is_right(earliest) {
                TimeBounds::exactly(earliest)
            } else {
                TimeBounds { earliest, latest: next.time.latest.clamp(earliest, latest) }
            };
        }
        dates
    }
}

impl Date {
    fn ms_to(self, later: Timestamp) -> u64 {
        later.physical_ms().saturating_sub(self.ts.physical_ms())
    }

    /// The speeds at which an oracle gets from here to `later`, as a bit for each.
    fn speeds_to(self, later: Self) -> u8 {
        let fits = |speed: u64| {
            let passed = Duration::from_millis(self.ms_to(later.ts).saturating_mul(10) / speed);
            let expected = self.time.plus(passed);
            expected.earliest.ms().abs_diff(later.time.earliest.ms()) <= ERROR_MS_MAX
                && expected.latest.ms().abs_diff(later.time.latest.ms()) <= ERROR_MS_MAX
        };
        SPEEDS.into_iter().fold(0, |bits, speed| bits << 1 | u8::from(fits(speed)))
    }

    /// Whether an oracle that issues this timestamp at `start` can issue `ts` at `time` without a
    /// step of the time between the two.
    fn leads_to(self, ts: Timestamp, time: ClusterTime, start: ClusterTime) -> bool {
        let passed_ms = self.ms_to(ts);
        let expected = start.plus(Duration::from_millis(passed_ms));
        expected.ms().abs_diff(time.ms()) <= whole_ms(NOISE) + passed_ms / SPEEDS[0]
    }
}

/// The `y` of `x` on the line between two points. `x` is within `xs`, which ascend.
fn interpolate(x: u64, xs: (u64, u64), ys: (u64, u64)) -> u64 {
    let share = u128::from(ys.0.abs_diff(ys.1)) * u128::from(x - xs.0) / u128::from(xs.1 - xs.0);
    let share = u64::try_from(share).expect("the share is at most the whole");
    if ys.0 <= ys.1 { ys.0 + share } else { ys.0 - share }
}
