//! Merges the intervals of a run's threads, so that the log has each interval once.
//!
//! All threads begin their intervals at the same times. Each thread hands them over in order, and
//! leaves out those without answers.

use super::interval_log::Interval;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

/// Intervals that wait for a thread without answers. Beyond this the oldest is written, and the
/// late thread's part of it gets lines of its own, which the log's reader merges.
const WAITING_MAX: usize = 64;

pub(super) struct Merger {
    /// By start.
    waiting: BTreeMap<Duration, Interval>,
    /// For each thread, the start of its latest interval.
    reached: Vec<Option<Duration>>,
}

impl Merger {
    pub(super) fn new(threads: usize) -> Self {
        Self { waiting: BTreeMap::new(), reached: vec![None; threads] }
    }

    pub(super) fn add(&mut self, thread: usize, part: Interval) {
        self.reached[thread] = Some(part.start);
        match self.waiting.entry(part.start) {
            Entry::Vacant(vacant) => _ = vacant.insert(part),
            Entry::Occupied(whole) => merge(whole.into_mut(), part),
        }
    }

    /// Notes that a thread hands over nothing more.
    pub(super) fn end(&mut self, thread: usize) {
        self.reached[thread] = Some(Duration::MAX);
    }

    /// Takes the oldest interval, if it need not wait any longer.
    pub(super) fn take(&mut self) -> Option<Interval> {
        let is_full = self.waiting.len() > WAITING_MAX;
        let oldest = self.waiting.first_entry()?;
        let is_complete = self.reached.iter().all(|reached| *reached >= Some(*oldest.key()));
        (is_complete || is_full).then(|| oldest.remove())
    }
}

fn merge(whole: &mut Interval, part: Interval) {
    // A thread's last interval ends with that thread's last answer.
    whole.length = whole.length.max(part.length);
    for (tag, histogram) in part.histograms {
        match whole.histograms.iter_mut().find(|(known, _)| *known == tag) {
            Some((_, total)) => total.add(histogram).expect("both have the same bounds"),
            None => whole.histograms.push((tag, histogram)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interval(second: u64, latency_ns: u64) -> Interval {
        let mut histogram = crate::reports::histogram();
        histogram.record(latency_ns).unwrap();
        let (start, length) = (Duration::from_secs(second), Duration::from_secs(1));
        Interval { start, length, histograms: vec![("read".to_owned(), histogram)] }
    }

    /// The second, the calls and the longest latency of each interval that can be taken.
    fn taken(merger: &mut Merger) -> Vec<(u64, u64, u64)> {
        std::iter::from_fn(|| merger.take())
            .map(|it| (it.start.as_secs(), it.histograms[0].1.len(), it.histograms[0].1.max()))
            .collect()
    }

    #[test]
    fn an_interval_waits_until_every_thread_has_reached_it_or_ended() {
        let mut merger = Merger::new(2);
        (0..3).for_each(|second| merger.add(0, interval(second, 10)));
        assert_eq!(taken(&mut merger), []);
        merger.add(1, interval(1, 99));
        assert_eq!(taken(&mut merger), [(0, 1, 10), (1, 2, 99)]);
        merger.end(1);
        assert_eq!(taken(&mut merger), [(2, 1, 10)]);
    }

    #[test]
    fn a_silent_thread_holds_up_a_bounded_number_of_intervals_and_loses_no_call() {
        let mut merger = Merger::new(2);
        (0..=WAITING_MAX as u64).for_each(|second| merger.add(0, interval(second, 10)));
        assert_eq!(taken(&mut merger), [(0, 1, 10)]);
        merger.add(1, interval(0, 99));
        assert_eq!(taken(&mut merger), [(0, 1, 99)]);
    }
}
