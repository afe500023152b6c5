//! Bounds the calls in flight of an open loop that has a backlog.
//!
//! More calls help only while the thread waits for answers. Once it is always busy, thousands of
//! them overflow the processor's cache, and each costs twice as much. Latency counts from when a
//! call was due, so the bound hides no delay.

use super::{length, real, whole};
use pinion_runtime::usage::UsageMeter;
use pinion_runtime::{Instant, now};
use std::time::Duration;

/// Fewer calls would share fewer messages, and save nothing in the cache.
const CALLS_MIN: usize = 256;
/// How often the bound changes, and the age of a backlog from which it does.
const PERIOD: Duration = Duration::from_millis(10);
/// A thread that is busy for this share of a period has not waited for answers.
const ALWAYS_BUSY: f64 = 0.97;
/// Below this share, the bound grows in proportion.
const MOSTLY_BUSY: f64 = 0.9;
/// The bound shrinks by one part in so many.
const SHRINK_PARTS: usize = 16;

#[derive(Default)]
pub(super) struct Window {
    calls: usize,
    calls_min: usize,
    calls_max: usize,
    /// The start of the period. Reading the meter takes system calls, so only a late call does it.
    period: Option<(Instant, UsageMeter)>,
    /// Whether a call of the period was on time.
    has_caught_up: bool,
}

impl Window {
    pub(super) fn new(calls_max: usize) -> Self {
        Self { calls: calls_max, calls_min: CALLS_MIN, calls_max, ..Self::default() }
    }

    /// A bound that never shrinks.
    pub(super) fn fixed(calls: usize) -> Self {
        Self { calls_min: calls, ..Self::new(calls) }
    }

    pub(super) fn calls(&self) -> usize {
        self.calls
    }

    /// Notes a call that starts at `time`.
    pub(super) fn note(&mut self, planned: Instant, time: Instant, in_flight: usize) {
        if time.since(planned) < PERIOD {
            self.calls = self.calls_max;
            self.has_caught_up = self.period.is_some();
            return;
        }
        let (start, meter) = self.period.get_or_insert_with(|| (now(), UsageMeter::begin()));
        if time.since(*start) >= PERIOD {
            *start = now();
            let usage = meter.read(0);
            if !std::mem::take(&mut self.has_caught_up) {
                self.adapt(usage.busy.div_duration_f64(usage.elapsed), in_flight);
            }
        }
    }

    /// The steps are small, because each one ends or starts tasks and leaves a gap in the calls.
    fn adapt(&mut self, busy: f64, in_flight: usize) {
        let calls = match busy {
            ALWAYS_BUSY.. => self.calls.min(in_flight) * (SHRINK_PARTS - 1) / SHRINK_PARTS,
            MOSTLY_BUSY.. => self.calls,
            _ => length(whole(real(self.calls as u64) * MOSTLY_BUSY / busy)).min(2 * self.calls),
        };
        self.calls = calls.max(self.calls_min).min(self.calls_max);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_is_small_only_while_a_busy_thread_has_a_backlog() {
        let mut window = Window::new(4096);
        for (busy, calls) in [(1.0, CALLS_MIN), (0.5, 4096), (1.0, CALLS_MIN)] {
            (0..50).for_each(|_| window.adapt(busy, 4096));
            assert_eq!(window.calls(), calls);
        }
        window.note(Instant::default(), Instant::default(), 1);
        assert_eq!(window.calls(), 4096);
    }

    #[test]
    fn late_calls_among_punctual_ones_share_a_reading_of_the_meter() {
        let (mut window, early) = (Window::new(4096), Instant::default());
        let starts = [early, early + PERIOD, early].map(|planned| {
            window.note(planned, early + PERIOD, 1);
            window.period.as_ref().map(|it| it.0)
        });
        assert!(starts[0].is_some() && starts == [starts[0]; 3]);
    }
}
