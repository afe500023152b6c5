//! Finds the parts of a run in which the client's calls were slower than in the rest.

use super::lowest;
use super::track::TimeRange;
use pinion_types::cold_sort::ColdSort as _;
use serde_json::Value;

/// A column is slow if one of its latencies is so many times the usual one, and so many seconds
/// more. In a closed loop a stall delays only a few calls, and shows in the maximum alone.
const RULES: [(&str, f64, f64); 3] = [("p50", 3.0, 0.0005), ("p99", 5.0, 0.005), ("max", 5.0, 0.1)];
/// No higher latency counts as usual: an overloaded run has no good seconds.
const USUAL_MAX: f64 = 0.1;
/// Spans of a report. Beyond that, those with the least delay go.
const SPANS_MAX: usize = 50;

/// A column of the client's timeline. Times are seconds.
pub(super) struct TimelineColumn {
    pub(super) window: TimeRange,
    /// In the order of [`RULES`]; `None` without an answer.
    latencies: [Option<f64>; RULES.len()],
    /// The time of the slowest call that failed.
    failed: Option<f64>,
}

impl TimelineColumn {
    fn slowest(&self) -> Option<f64> {
        self.latencies.into_iter().flatten().chain(self.failed).reduce(f64::max)
    }
}

/// Slow columns in a row.
pub(super) struct Span {
    pub(super) window: TimeRange,
    /// How much slower than usual the calls were. A cause has to explain a good part of it.
    pub(super) delay: f64,
    pub(super) slowest: Option<f64>,
    /// When the first of the slow calls may have begun.
    pub(super) earliest: f64,
    /// Whether calls failed, or none was answered.
    pub(super) is_outage: bool,
}

/// The columns of a summary's `timeline`.
pub(super) fn columns(timeline: &Value) -> Vec<TimelineColumn> {
    let kinds = &timeline["kinds"];
    let column = |at: usize| {
        let from = timeline["start_seconds"][at].as_f64()?;
        let latency = |kind: &str, name: &str| kinds[kind][name][at].as_f64().map(|us| us / 1e6);
        Some(TimelineColumn {
            window: TimeRange { from, to: from + timeline["seconds"][at].as_f64()? },
            latencies: RULES.map(|(name, ..)| latency("all", name)),
            failed: latency(crate::reports::FAILED, "max"),
        })
    };
    (0..usize::MAX).map_while(column).collect()
}

/// The slow spans in order of time. The best quarter of the run says what is usual.
pub(super) fn find(columns: &[TimelineColumn]) -> Vec<Span> {
    let usual: [f64; RULES.len()] =
        std::array::from_fn(|rule| lowest(4, columns.iter().filter_map(|it| it.latencies[rule])));
    let (mut spans, mut follows) = (Vec::<Span>::new(), false);
    for (at, column) in columns.iter().enumerate() {
        let next = judge(column, usual, columns.get(at + 1));
        let is_continued = std::mem::replace(&mut follows, next.is_some());
        let Some(next) = next else { continue };
        match spans.last_mut().filter(|_| is_continued) {
            Some(span) => {
                span.window.to = next.window.to;
                span.delay = span.delay.max(next.delay);
                span.slowest = span.slowest.into_iter().chain(next.slowest).reduce(f64::max);
                span.earliest = span.earliest.min(next.earliest);
                span.is_outage |= next.is_outage;
            }
            None => spans.push(next),
        }
    }
    spans.cold_sort_by(|a, b| b.delay.total_cmp(&a.delay));
    spans.truncate(SPANS_MAX);
    spans.cold_sort_by(|a, b| a.window.from.total_cmp(&b.window.from));
    spans
}

fn judge(
    column: &TimelineColumn,
    usual: [f64; RULES.len()],
    after: Option<&TimelineColumn>,
) -> Option<Span> {
    let TimelineColumn { window, failed, .. } = *column;
    let delays = RULES.into_iter().enumerate().filter_map(|(rule, (_, factor, more))| {
        let (latency, usual) = (column.latencies[rule]?, usual[rule].min(USUAL_MAX));
        (latency >= (usual * factor).max(usual + more)).then_some(latency - usual)
    });
    // A search and a trace have times without calls. After a stall, calls end that have waited.
    let slowest = column.slowest();
    let is_silent =
        slowest.is_none() && after.and_then(TimelineColumn::slowest) >= Some(window.length() / 2.0);
    let delay = delays.chain(failed).chain(is_silent.then(|| window.length())).reduce(f64::max)?;
    let earliest = window.from - slowest.unwrap_or(0.0);
    Some(Span { window, delay, slowest, earliest, is_outage: is_silent || failed.is_some() })
}
