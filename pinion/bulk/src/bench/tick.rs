//! The shortest time between two wakes of an open loop. Calls that are due within it start
//! together.
//!
//! A wake and its packets cost several times as much as a call. So the tick grows while the thread
//! is busy, or the client would fall behind at half of the rate that its closed loop reaches. A
//! thread with time to spare keeps the shortest tick.

use super::real;
use pinion_runtime::usage::{Usage, UsageMeter};
use pinion_runtime::{Instant, now};
use std::time::Duration;

const TICK_MIN: Duration = Duration::from_micros(50);
/// A call is late by up to one tick.
const TICK_MAX: Duration = Duration::from_micros(400);
/// The tick changes at most once in this time.
const PERIOD_MIN: Duration = Duration::from_millis(10);
/// It also stays for so many calls, because reading the meter makes one call late.
const PERIOD_CALLS_MIN: u64 = 256;
/// The tick grows if the thread was busy for this share of a period.
const BUSY: f64 = 0.6;
/// It shrinks below this share.
const RELAXED: f64 = 0.5;
/// It does both by this factor.
const STEP: f64 = 1.25;

pub(super) struct Tick {
    length: Duration,
    /// The most calls that can share a packet. A tick with more calls would save nothing.
    group_max: u64,
    meter: UsageMeter,
    period_start: Instant,
    period_calls: u64,
}

impl Tick {
    pub(super) fn new(group_max: usize) -> Self {
        Self {
            length: TICK_MIN,
            group_max: group_max as u64,
            meter: UsageMeter::begin(),
            period_start: now(),
            period_calls: 0,
        }
    }

    pub(super) fn length(&self) -> Duration {
        self.length
    }

    /// Whether the thread has been busy lately.
    pub(super) fn has_grown(&self) -> bool {
        self.length > TICK_MIN
    }

    /// Notes a call that starts at `time`.
    pub(super) fn note(&mut self, time: Instant) {
        self.period_calls += 1;
        if self.period_calls >= PERIOD_CALLS_MIN && time >= self.period_start + PERIOD_MIN {
            self.period_start = time;
            let Usage { busy, elapsed, .. } = self.meter.read(0);
            let interval = elapsed.div_f64(real(std::mem::take(&mut self.period_calls)));
            self.adapt(busy.div_duration_f64(elapsed), interval);
        }
    }

    /// `interval` is the mean time from one call to the next.
    fn adapt(&mut self, busy: f64, interval: Duration) {
        let length = match busy {
            BUSY.. => self.length.mul_f64(STEP),
            RELAXED.. => self.length,
            _ => self.length.div_f64(STEP),
        };
        let useful = interval.mul_f64(real(self.group_max - 1));
        self.length = length.min(useful).clamp(TICK_MIN, TICK_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tick_is_long_only_while_the_thread_is_busy_and_calls_can_share_a_packet() {
        let interval = Duration::from_micros(10);
        let after = |tick: &mut Tick, busy: f64| {
            (0..20).for_each(|_| tick.adapt(busy, interval));
            tick.length()
        };
        let mut tick = Tick::new(128);
        let lengths = [0.3, 0.9, 0.55, 0.3].map(|busy| after(&mut tick, busy));
        assert_eq!(lengths, [TICK_MIN, TICK_MAX, TICK_MAX, TICK_MIN]);
        assert_eq!(after(&mut Tick::new(1), 0.9), TICK_MIN);
        assert!(after(&mut Tick::new(16), 0.9) < 16 * interval);
    }
}
