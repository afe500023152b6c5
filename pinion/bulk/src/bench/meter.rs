//! Counts latencies, and hands them over interval by interval.

use crate::reports::{FAILED, Feed, Interval, SERVICE, histogram};
use hdrhistogram::Histogram;
use pinion_runtime::Instant;
use std::time::Duration;

/// An interval of the log lasts for so long, or a little less where that divides the run evenly.
const INTERVAL_MAX: Duration = Duration::from_secs(1);

/// The times of a call.
#[derive(Clone, Copy)]
pub(super) struct Times {
    /// When it was due. In a closed loop that is when it was sent.
    pub(super) planned: Instant,
    pub(super) sent: Instant,
    pub(super) done: Instant,
}

/// The latencies of one thread of a run.
pub(super) struct Meter {
    feed: Feed,
    /// The names of the kinds of calls.
    tags: Vec<String>,
    begin: Instant,
    interval: Duration,
    /// The last interval goes on until the last answer; a load does not know which is the last.
    intervals: Option<u32>,
    /// Calls have planned times, so that latency and service time differ.
    is_open_loop: bool,
    intervals_in_part: u32,
    current: OpenInterval,
    current_end: Instant,
    /// The last interval of the previous rate, with the end of that rate. It stays open for one
    /// more interval, so that a late answer counts for the rate that caused it.
    previous: Option<(OpenInterval, Instant)>,
}

/// The interval that is under way.
struct OpenInterval {
    number: u32,
    /// By kind, then of failed calls.
    latencies: Vec<Option<Histogram<u64>>>,
    service_times: Vec<Option<Histogram<u64>>>,
}

impl OpenInterval {
    fn new(number: u32, tags: &[String]) -> Self {
        let none = || vec![None; tags.len() + 1];
        Self { number, latencies: none(), service_times: none() }
    }

    fn into_histograms(self, tags: &[String]) -> Vec<(String, Histogram<u64>)> {
        let names = tags.iter().map(String::as_str).chain([FAILED]);
        names
            .zip(self.latencies.into_iter().zip(self.service_times))
            .flat_map(|(name, (latency, service))| {
                [(name.to_owned(), latency), (format!("{name}{SERVICE}"), service)]
            })
            .filter_map(|(tag, histogram)| Some((tag, histogram?)))
            .collect()
    }
}

impl Meter {
    /// A meter for a run that has parts of equal length, after each of which an interval ends.
    /// `parts` is `None` if nobody knows how long the run takes.
    pub(super) fn new(
        feed: Feed,
        tags: Vec<String>,
        begin: Instant,
        parts: Option<(u32, Duration)>,
        is_open_loop: bool,
    ) -> Self {
        let (interval, intervals, intervals_in_part) = match parts {
            None => (INTERVAL_MAX, None, u32::MAX),
            Some((parts, length)) => {
                let in_part = length.as_nanos().div_ceil(INTERVAL_MAX.as_nanos()).max(1);
                let in_part = u32::try_from(in_part).unwrap_or(u32::MAX);
                (length / in_part, Some(parts.saturating_mul(in_part)), in_part)
            }
        };
        let interval = interval.max(Duration::from_millis(1));
        Self {
            feed,
            begin,
            interval,
            intervals,
            is_open_loop,
            intervals_in_part,
            current: OpenInterval::new(0, &tags),
            tags,
            current_end: begin + interval,
            previous: None,
        }
    }

    /// Counts a call by the index of its tag; `None` stands for one that failed.
    pub(super) fn note(&mut self, tag: Option<usize>, times: Times) {
        if times.done >= self.current_end {
            self.advance(times.done);
        }
        let index = tag.unwrap_or(self.tags.len());
        let current = match &mut self.previous {
            Some((previous, end)) if times.planned < *end => previous,
            _ => &mut self.current,
        };
        let nanos =
            |since| u64::try_from(times.done.since(since).as_nanos()).unwrap_or(u64::MAX).max(1);
        let latency = current.latencies[index].get_or_insert_with(histogram);
        latency.saturating_record(nanos(times.planned));
        if self.is_open_loop {
            let service = current.service_times[index].get_or_insert_with(histogram);
            service.saturating_record(nanos(times.sent));
        }
    }

    /// Hands over the interval that is under way, if it has ended.
    fn advance(&mut self, now: Instant) {
        let passed = now.since(self.begin).as_nanos() / self.interval.as_nanos();
        let passed = u32::try_from(passed).unwrap_or(u32::MAX);
        let number = self.intervals.map_or(passed, |intervals| passed.min(intervals - 1));
        if number == self.current.number {
            return;
        }
        self.hand_over_previous();
        self.current_end = self.begin + self.interval * number.saturating_add(1);
        let mut ended = std::mem::replace(&mut self.current, OpenInterval::new(number, &self.tags));
        let first_in_part = number - number % self.intervals_in_part;
        if ended.number >= first_in_part {
            return self.hand_over(ended, self.interval);
        }
        if ended.number < first_in_part - 1 {
            self.hand_over(ended, self.interval);
            ended = OpenInterval::new(first_in_part - 1, &self.tags);
        }
        self.previous = Some((ended, self.begin + self.interval * first_in_part));
    }

    fn hand_over_previous(&mut self) {
        if let Some((previous, _)) = self.previous.take() {
            self.hand_over(previous, self.interval);
        }
    }

    fn hand_over(&self, ended: OpenInterval, length: Duration) {
        let start = self.interval * ended.number;
        let histograms = ended.into_histograms(&self.tags);
        if !histograms.is_empty() {
            self.feed.note(Interval { start, length, histograms });
        }
    }

    /// Hands over the last intervals.
    pub(super) fn finish(mut self, end: Instant) {
        self.advance(end);
        self.hand_over_previous();
        let last = std::mem::replace(&mut self.current, OpenInterval::new(0, &self.tags));
        let length = end.since(self.begin).saturating_sub(self.interval * last.number);
        self.hand_over(last, length.max(Duration::from_millis(1)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reports::{Folder, Progress, Recorder, SavedRun};

    #[test]
    fn a_late_answer_counts_for_the_rate_at_which_it_was_due() {
        let reports = tempfile::tempdir().unwrap();
        let folder = Folder::create(reports.path(), Some("run"), "", Duration::ZERO).unwrap();
        let log = folder.begin_log(Duration::ZERO).unwrap();
        let mut recorder =
            Recorder::start(Some(log), Progress::of_calls(5, ""), 1, vec![Duration::ZERO]).unwrap();
        let at = |millis| Instant::default() + Duration::from_millis(millis);
        let mut meter = Meter::new(
            recorder.feed(),
            vec!["read".to_owned()],
            at(0),
            Some((2, Duration::from_secs(2))),
            true,
        );
        for (due, done) in [(0, 1), (2000, 2001), (500, 2100), (600, 2200), (2900, 3100)] {
            meter.note(Some(0), Times { planned: at(due), sent: at(due), done: at(done) });
        }
        meter.finish(at(4000));
        recorder.finish().unwrap();
        let run = SavedRun::open(&reports.path().join("run"), || None).unwrap();
        let calls = &run.summary["timeline"]["kinds"]["read"]["calls_per_second"];
        assert_eq!(*calls, serde_json::json!([1.0, 2.0, 1.0, 1.0]));
    }
}
