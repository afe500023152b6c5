//! The samples of the last minutes. Times at which nobody has looked are gaps.

use super::calls::{ByKind, Calls, is_read};
use super::heat::Column;
use super::model::{Percentiles, Point, Transactions};
use pinion_runtime::Instant;
use std::collections::VecDeque;
use std::time::Duration;

/// How long a sample is kept.
pub(crate) const WINDOW: Duration = Duration::from_mins(2);
/// The time axis grows with the history, from this length to [`WINDOW`].
const SPAN_MIN: Duration = Duration::from_secs(15);

/// The oldest sample comes first.
#[derive(Default)]
pub struct History(VecDeque<Sample>);

pub(super) struct Sample {
    pub(super) began: Instant,
    pub(super) ended: Instant,
    pub(super) calls: ByKind,
    pub(super) transactions: Option<Transactions>,
    pub(super) heat: Column,
}

impl History {
    /// Adds the sample, if there is one, and forgets what is too old.
    pub(super) fn advance(&mut self, now: Instant, sample: Option<Sample>) {
        self.0.retain(|sample| now.since(sample.ended) < WINDOW);
        self.0.extend(sample);
    }

    pub(super) fn span_seconds(&self, now: Instant) -> f64 {
        let span = self.0.front().map_or_default(|oldest| now.since(oldest.began));
        span.clamp(SPAN_MIN, WINDOW).as_secs_f64().round()
    }

    pub(super) fn timeline(&self, now: Instant) -> Vec<Point> {
        let point = |sample: &Sample| {
            let [reads, writes] = [true, false].map(|reads| {
                let kinds = sample.calls.iter().filter(|(kind, _)| is_read(kind) == reads);
                Calls::sum(kinds.map(|(_, calls)| calls))
            });
            Point {
                ago: now.since(sample.ended).as_secs_f64(),
                seconds: sample.ended.since(sample.began).as_secs_f64(),
                reads: reads.rate,
                writes: writes.rate,
                latency_us: Calls::sum([&reads, &writes]).latency_us(),
                transactions: sample.transactions,
            }
        };
        self.0.iter().map(point).collect()
    }

    pub(super) fn latency_us(&self, kind: &str) -> Option<Percentiles> {
        Calls::sum(self.0.iter().filter_map(|sample| sample.calls.get(kind))).latency_us()
    }

    pub(super) fn columns(&self) -> Vec<&Column> {
        self.0.iter().map(|sample| &sample.heat).collect()
    }
}
