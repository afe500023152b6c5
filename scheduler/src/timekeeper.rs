//! Decides how far the oracle believes the wall clocks, and keeps its [`Timeline`].
//!
//! A long downtime and a wrong clock look the same to a store that starts. So:
//! - A new oracle follows a large step forward only after the clocks have kept it for a minute.
//!   Timestamps never go back, so that step cannot be undone. Later it only changes its speed.
//! - The retention and barriers count uptime, which no wall clock moves.
//! - An age is refused if it reaches over a pause whose length is in doubt.
//! - Timestamps may lag, so their dates are in a [`Calendar`].

use crate::timeline::Timeline;
use crate::tso::{BOUND_AHEAD_MS, TimestampOracle};
use pinion_types::time::Calendar;
use pinion_types::{ClusterTime, TimeBounds, Timestamp, Uptime};
use std::time::Duration;

#[cfg(test)]
mod tests;

/// A larger difference between two clocks, or two readings of one, is a jump.
pub const JUMP_MS_MIN: u64 = 30_000;

/// How long the clocks have to stay far ahead until the oracle follows.
pub(crate) const CONFIRMATION: Duration = Duration::from_mins(1);

/// The most jumps that are remembered.
pub(crate) const JUMPS_MAX: usize = 4;

/// How long a jump is remembered, in uptime.
const JUMP_KEPT: Duration = Duration::from_hours(24);

/// The most dates of a calendar. A change of the oracle adds about four.
const DATES_MAX: usize = 256;

/// Readings that differ by no more than this agree. Reports of other stores take time to arrive.
const NOISE_MS_MAX: u64 = 2000;

/// A jump of the time that the stores agree about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Jump {
    /// How far the clocks went forward; negative if they went back.
    pub by_ms: i64,
    /// When the oracle noticed it.
    pub uptime: Uptime,
    /// Whether it happened between two oracles. Then the cluster may have been down instead.
    pub is_at_start: bool,
}

/// The state that one oracle leaves to the next. It is stored with each upper bound.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TimeRecord {
    /// The timeline, up to the moment of this record.
    pub timeline: Timeline,
    /// The cluster's time at that moment.
    pub time: ClusterTime,
    /// The oracle's time from which on the timeline's real time is reliable.
    pub ages_from_ms: u64,
    /// The latest jumps, the oldest first.
    pub jumps: Vec<Jump>,
    /// When the timestamps were issued.
    pub calendar: Calendar,
}

impl TimeRecord {
    /// The record that stands for an upper bound that was stored without one.
    pub fn of_bound(bound_ms: u64) -> Self {
        let oracle_ms = bound_ms.saturating_sub(BOUND_AHEAD_MS);
        Self {
            timeline: Timeline::new(oracle_ms),
            time: ClusterTime::from_ms(oracle_ms),
            ages_from_ms: 0,
            jumps: Vec::new(),
            calendar: Calendar::default(),
        }
    }

    /// Adds the time for which an oracle has run that does not keep this record. Such an oracle
    /// first jumps to the wall clocks.
    pub fn extend(&mut self, ms: u64) {
        let last = self.timeline.last();
        let jump_ms = self.time.ms().saturating_sub(last.oracle_ms).min(ms);
        self.timeline.advance(0, last.plus_ms(jump_ms).oracle_ms);
        self.timeline.advance(ms - jump_ms, last.plus_ms(ms).oracle_ms);
        self.time = self.time.plus(Duration::from_millis(ms - jump_ms));
    }
}

/// An event for the store's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockEvent {
    /// The clocks have jumped.
    Jumped(Jump),
    /// The oracle has followed the clocks forward by so many milliseconds.
    Followed(u64),
}

/// Why an age has no timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AgeError {
    /// The oracle has not heard the stores' clocks yet.
    NotYet,
    /// The age reaches over a pause of unknown length.
    InDoubt,
}

/// Keeps the time of one oracle.
#[derive(Clone, Debug)]
pub struct Timekeeper {
    record: TimeRecord,
    /// The monotonic time of the record, in milliseconds.
    advanced_ms: u64,
    /// The oracle's time at its start. 0 for the first oracle of a cluster.
    start_ms: u64,
    /// How far the clocks have moved against monotonic time since their first reading.
    drift_ms: Option<i64>,
    /// Since when the clocks have been far ahead of the oracle.
    ahead_since: Option<Duration>,
    events: Vec<ClockEvent>,
}

impl Timekeeper {
    /// Takes over from the previous oracle. `oracle` has just begun at that one's upper bound.
    pub fn new(mut record: TimeRecord, oracle: &TimestampOracle, now: Duration) -> Self {
        let start_ms = oracle.now_ms(now);
        record.timeline.advance(0, start_ms);
        let advanced_ms = ms(now);
        Self {
            record,
            advanced_ms,
            start_ms,
            drift_ms: None,
            ahead_since: None,
            events: Vec::new(),
        }
    }

    /// Brings the timeline up to `now`. The queries answer for that moment.
    pub fn advance(&mut self, oracle: &TimestampOracle, now: Duration) {
        let passed_ms = ms(now).saturating_sub(self.advanced_ms);
        self.advanced_ms += passed_ms;
        let record = &mut self.record;
        record.time = record.time.plus(Duration::from_millis(passed_ms));
        record.timeline.advance(passed_ms, oracle.now_ms(now));
        record.ages_from_ms = record.ages_from_ms.max(record.timeline.thin_out(BOUND_AHEAD_MS));
        let uptime = record.timeline.uptime();
        record.jumps.retain(|jump| uptime.since(jump.uptime) < JUMP_KEPT);
        record.calendar.keep_last(DATES_MAX);
    }

    /// Takes a reading of the time that the stores agree about, and steers the oracle by it.
    pub fn read_clocks(&mut self, oracle: &mut TimestampOracle, time: ClusterTime, now: Duration) {
        let wall_ms = time.ms();
        if self.start_ms == 0 && self.drift_ms.is_none() {
            // The first oracle of a cluster has no past to protect.
            oracle.approach(wall_ms, now);
            self.record = TimeRecord::of_bound(wall_ms.saturating_add(BOUND_AHEAD_MS));
            (self.advanced_ms, self.drift_ms) = (ms(now), Some(0));
            return;
        }
        self.advance(oracle, now);
        self.note_step(time);
        if oracle.is_set() || wall_ms.saturating_sub(oracle.now_ms(now)) <= JUMP_MS_MIN {
            self.ahead_since = None;
            oracle.approach(wall_ms, now);
            self.advance(oracle, now);
        } else if now >= *self.ahead_since.get_or_insert(now) + CONFIRMATION {
            self.follow(oracle, now);
        }
    }

    /// Lets the oracle jump to clocks that are far ahead, without waiting for confirmation.
    pub fn follow(&mut self, oracle: &mut TimestampOracle, now: Duration) {
        if self.ahead_since.take().is_some() {
            self.advance(oracle, now);
            let by_ms = self.record.time.ms().saturating_sub(oracle.now_ms(now));
            oracle.jump_to(self.record.time.ms(), now);
            self.advance(oracle, now);
            self.events.push(ClockEvent::Followed(by_ms));
        }
    }

    /// Compares a reading with the previous one and the monotonic time since.
    fn note_step(&mut self, time: ClusterTime) {
        let expected_ms = std::mem::replace(&mut self.record.time, time).ms();
        let wall_ms = time.ms();
        let by_ms = wall_ms.wrapping_sub(expected_ms).cast_signed();
        let (is_at_start, is_jump) = (self.drift_ms.is_none(), by_ms.unsigned_abs() > JUMP_MS_MIN);
        self.drift_ms = Some(self.drift_ms.map_or(0, |drift_ms| drift_ms.saturating_add(by_ms)));
        if is_at_start {
            if is_jump || expected_ms.saturating_sub(wall_ms) > NOISE_MS_MAX {
                self.record.ages_from_ms = self.start_ms;
            } else {
                let pause_ms = wall_ms.saturating_sub(expected_ms);
                self.record.timeline.insert_pause(self.start_ms, pause_ms);
            }
        }
        if is_jump {
            self.ahead_since = None;
            let jump = Jump { by_ms, uptime: self.uptime(), is_at_start };
            let jumps = &mut self.record.jumps;
            jumps.push(jump);
            jumps.drain(..jumps.len().saturating_sub(JUMPS_MAX));
            self.events.push(ClockEvent::Jumped(jump));
        }
    }

    /// The time by which barriers end.
    pub fn uptime(&self) -> Uptime {
        self.record.timeline.uptime()
    }

    /// How the oracle's time relates to uptime.
    pub fn timeline(&self) -> &Timeline {
        &self.record.timeline
    }

    /// When the timestamps were issued.
    pub fn calendar(&self) -> &Calendar {
        &self.record.calendar
    }

    /// Dates the timestamps `first..=last`, which are issued at `time`. Returns whether the time
    /// has stepped, so that the stored record would give them wrong dates.
    pub fn note_issued(&mut self, first: Timestamp, last: Timestamp, time: TimeBounds) -> bool {
        let has_stepped = self.record.calendar.note(first, time);
        self.record.calendar.note(last, time);
        has_stepped
    }

    /// Dates the last timestamps of the previous oracle, which had stopped by `now`.
    pub fn date_predecessor(&mut self, now: ClusterTime) {
        self.record.calendar.take_over(Timestamp::from_ms(self.start_ms), now);
    }

    /// The oracle's time from which on the retention keeps versions.
    pub fn retained_from_ms(&self, retention: Duration) -> u64 {
        self.record.timeline.before_uptime(ms(retention))
    }

    /// The oracle's time as it was `age` ago.
    pub fn ms_ago(&self, age: Duration) -> Result<u64, AgeError> {
        match self.record.timeline.before_real(ms(age)) {
            then_ms if then_ms >= self.ages_from_ms() => Ok(then_ms),
            _ if self.drift_ms.is_none() => Err(AgeError::NotYet),
            _ => Err(AgeError::InDoubt),
        }
    }

    /// The oracle's time from which on ages are served. The first reading measured the pause before
    /// this oracle, and that length holds only while later readings agree with the first.
    pub fn ages_from_ms(&self) -> u64 {
        match self.drift_ms {
            Some(drift_ms) if drift_ms.unsigned_abs() <= NOISE_MS_MAX => self.record.ages_from_ms,
            _ => self.record.ages_from_ms.max(self.start_ms.saturating_add(1)),
        }
    }

    /// The latest jumps, the oldest first.
    pub fn jumps(&self) -> &[Jump] {
        &self.record.jumps
    }

    /// Takes the events since the last call.
    pub fn take_events(&mut self) -> Vec<ClockEvent> {
        std::mem::take(&mut self.events)
    }

    /// Forgets the time before the GC safe point, which no read can ask for. The date of the last
    /// backup stays, unless its timestamp tells it.
    pub fn forget_before(&mut self, gc: Timestamp, last_backup: Timestamp) {
        self.record.timeline.forget_before(gc.physical_ms());
        let date = self.record.calendar.time_of(last_backup);
        let is_needed = date.is_some_and(|it| !it.earliest.agrees_with(last_backup.nominal_time()));
        self.record.calendar.forget_before(if is_needed { gc.min(last_backup) } else { gc });
    }

    /// The record for the next oracle.
    pub fn record(&self) -> TimeRecord {
        TimeRecord { ages_from_ms: self.ages_from_ms(), ..self.record.clone() }
    }
}

fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
