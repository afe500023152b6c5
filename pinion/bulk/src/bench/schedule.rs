//! When each call of an open loop is due, and which calls are given up.
//!
//! Each rate has a part of the run. Within its part a call is sent however late it is. The backlog
//! at the end of a part is counted as missed, so that the run ends on time and an overloaded rate
//! does not delay the next one. All times count from the run's start.
//!
//! Threads take the planned calls in turn, so the times are the same for any number of threads.
//! With random arrivals each thread has a Poisson process of its own, and their sum is one too.

use super::random::Random;
use super::share::Share;
use std::time::Duration;

/// A backlog of up to this age is carried into the next rate. It is jitter, not overload.
pub(super) const LATE_MAX: Duration = Duration::from_millis(500);
/// How long the backlog of the last rate is still sent, from the first answer after the run's end.
/// A store that paused across the end thus pays for the calls that it held up.
pub(super) const CATCH_UP_MAX: Duration = Duration::from_millis(250);

/// Planned times: at one rate, or at several, one after the other.
pub(super) struct Schedule {
    parts: Vec<Part>,
    /// The index of the part that gives the next call.
    current: usize,
    warmup: Duration,
    catch_up_start: Option<Duration>,
}

/// The calls of one rate.
struct Part {
    start: Duration,
    end: Duration,
    /// Nanoseconds from one call to the next.
    interval: f64,
    share: Share,
    /// The calls of this thread.
    calls: u64,
    /// Calls that were taken.
    taken: u64,
    /// Nanoseconds from the start to the next call.
    next: f64,
    /// The source of the gaps between calls, unless they are equal.
    gaps: Option<Random>,
}

#[expect(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a run has far fewer than 2^53 calls and nanoseconds"
)]
impl Part {
    fn new(rate: u64, batch: usize, start: Duration, end: Duration, share: Share) -> Self {
        let interval = 1e9 * batch as f64 / rate as f64;
        let next = share.item(0) as f64 * interval;
        let part = Self { start, end, interval, share, calls: 0, taken: 0, next, gaps: None };
        Self { calls: part.due_before(end), ..part }
    }

    fn next_due(&self) -> Duration {
        self.start + Duration::from_nanos(self.next as u64)
    }

    fn has_next(&self) -> bool {
        if self.gaps.is_some() { self.next_due() < self.end } else { self.taken < self.calls }
    }

    fn advance(&mut self) {
        let mean = self.interval * self.share.count as f64;
        self.taken += 1;
        self.next = match &mut self.gaps {
            Some(gaps) => self.next - (1.0 - gaps.fraction()).ln() * mean,
            None => self.share.item(self.taken) as f64 * self.interval,
        };
    }

    /// The calls between two times that were not taken. Of random ones, it is the expected number.
    fn missed(&self, from: Duration, to: Duration) -> u64 {
        let taken = if self.gaps.is_some() { self.due_before(self.next_due()) } else { self.taken };
        self.due_before(to).saturating_sub(taken.max(self.due_before(from)))
    }

    fn due_before(&self, time: Duration) -> u64 {
        let nanos = time.min(self.end).saturating_sub(self.start).as_nanos();
        // Without the last nanosecond, rounding cannot add a call that is due exactly at `time`.
        self.share.of((nanos.saturating_sub(1) as f64 / self.interval).ceil() as u64)
    }
}

impl Schedule {
    /// A schedule with so many operations a second, `batch` of them in a call. Each rate lasts for
    /// `step`, and the first one begins earlier by `warmup`.
    pub(super) fn new(
        rates: &[u64],
        batch: usize,
        warmup: Duration,
        step: Duration,
        share: Share,
    ) -> Self {
        let (mut parts, mut start, mut end) = (Vec::new(), Duration::ZERO, warmup);
        for rate in rates {
            end = end.saturating_add(step);
            parts.push(Part::new(*rate, batch, start, end, share));
            start = end;
        }
        Self { parts, current: 0, warmup, catch_up_start: None }
    }

    /// Makes the gaps between calls exponentially distributed.
    pub(super) fn randomize(&mut self, seeds: &mut Random) {
        for part in &mut self.parts {
            part.gaps = Some(Random(seeds.next()));
            // A gap comes first, or each rate would have a call too many.
            part.next = 0.0;
            part.advance();
        }
    }

    /// Takes the next call if it is overdue. [`Self::take`] handles the end of a rate.
    pub(super) fn take_overdue(&mut self, now: Duration) -> Option<Duration> {
        let part = self.parts.get_mut(self.current)?;
        let due = part.next_due();
        let is_overdue = due <= now && now < part.end && part.has_next();
        is_overdue.then(|| {
            part.advance();
            due
        })
    }

    /// Takes the next call and returns when it is due; `None` at the run's end. `has_failed` says
    /// that the last call failed: catching up could then take another timeout.
    pub(super) fn take(&mut self, now: Duration, has_failed: bool) -> Option<Duration> {
        loop {
            let is_last = self.current + 1 == self.parts.len();
            let part = self.parts.get_mut(self.current)?;
            let due = part.next_due();
            let is_in_time = if now < part.end {
                true
            } else if is_last {
                !has_failed && now < *self.catch_up_start.get_or_insert(now) + CATCH_UP_MAX
            } else {
                now < due + LATE_MAX
            };
            if is_in_time && part.has_next() {
                part.advance();
                return Some(due);
            }
            self.current += 1;
        }
    }

    /// For each rate, the calls that were due between the warm-up and `end` and were not taken.
    pub(super) fn missed(&self, end: Duration) -> impl Iterator<Item = u64> {
        self.parts.iter().map(move |part| part.missed(self.warmup, end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn calls_by_second(mut schedule: Schedule) -> Vec<usize> {
        let due: Vec<_> = std::iter::from_fn(|| schedule.take(Duration::ZERO, false)).collect();
        due.chunk_by(|a, b| a.as_secs() == b.as_secs()).map(<[_]>::len).collect()
    }

    /// Plays one worker from `now` on. Returns its end and the missed calls.
    fn play(rates: &[u64], mut now: Duration, service_ms: u64) -> (Duration, Vec<u64>) {
        let mut schedule = Schedule::new(rates, 1, Duration::ZERO, SECOND, Share::WHOLE);
        while let Some(due) = schedule.take(now, false) {
            now = now.max(due) + Duration::from_millis(service_ms);
        }
        (now, schedule.missed(Duration::MAX).collect())
    }

    #[test]
    fn each_rate_has_its_time() {
        let schedule = Schedule::new(&[100, 1000], 1, SECOND, 2 * SECOND, Share::WHOLE);
        assert_eq!(calls_by_second(schedule), [100, 100, 100, 1000, 1000]);
    }

    #[test]
    fn threads_together_have_the_times_of_one() {
        let times = |share| {
            let mut schedule = Schedule::new(&[100, 2], 1, SECOND, SECOND, share);
            std::iter::from_fn(move || schedule.take(Duration::ZERO, false))
        };
        let mut together: Vec<_> =
            (0..3).flat_map(|index| times(Share { index, count: 3 })).collect();
        together.sort_unstable();
        assert_eq!(together, times(Share::WHOLE).collect::<Vec<_>>());
    }

    #[test]
    fn random_arrivals_keep_the_rate_with_exponential_gaps() {
        let half = Share { index: 1, count: 2 };
        let mut schedule = Schedule::new(&[2000], 1, Duration::ZERO, 20 * SECOND, half);
        schedule.randomize(&mut Random(1));
        let due: Vec<_> = std::iter::from_fn(|| schedule.take_overdue(10 * SECOND)).collect();
        let long_gaps = due.windows(2).filter(|two| two[1] > two[0] + SECOND / 1000).count();
        assert!(due.len().abs_diff(10_000) < 300 && long_gaps.abs_diff(3679) < 150);
        assert!(schedule.missed(Duration::MAX).sum::<u64>().abs_diff(10_000) < 10);
        while schedule.take(Duration::ZERO, false).is_some() {}
        assert_eq!(schedule.missed(Duration::MAX).sum::<u64>(), 0);
    }

    #[test]
    fn random_arrivals_add_no_call_to_short_steps() {
        let mut schedule = Schedule::new(&[2; 500], 1, Duration::ZERO, SECOND, Share::WHOLE);
        schedule.randomize(&mut Random(1));
        let calls = std::iter::from_fn(|| schedule.take(Duration::ZERO, false)).count();
        assert!(calls.abs_diff(1000) < 100, "{calls}");
    }

    #[test]
    fn a_batch_is_one_call() {
        assert_eq!(
            calls_by_second(Schedule::new(&[1000], 10, Duration::ZERO, SECOND, Share::WHOLE)),
            [100]
        );
    }

    #[test]
    fn an_overloaded_run_ends_on_time() {
        assert_eq!(play(&[1000], Duration::ZERO, 10), (SECOND + CATCH_UP_MAX, vec![875]));
    }

    #[test]
    fn an_overloaded_rate_leaves_no_backlog_to_the_next() {
        assert_eq!(play(&[1000, 50], Duration::ZERO, 10).1, [900, 0]);
    }

    #[test]
    fn calls_that_a_pause_held_up_are_sent_unless_calls_fail() {
        assert_eq!(play(&[100], 3 * SECOND, 1).1, [0]);
        let mut schedule = Schedule::new(&[100], 1, SECOND, SECOND, Share::WHOLE);
        assert_eq!(schedule.take(3 * SECOND, true), None);
        assert_eq!(schedule.missed(Duration::MAX).sum::<u64>(), 100);
    }
}
