//! How latency and throughput went over time: columns for the page's plots, from a run's intervals.

use super::interval_log::Interval;
use super::recorder::add;
use super::{ALL, FAILED, Latencies, SERVICE, all, micros};
use hdrhistogram::Histogram;
use pinion_types::cold_sort::ColdCollect as _;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Columns at most: neighbours of a longer run are merged.
const COLUMNS_MAX: usize = 600;
/// Rows of the heat map for each factor of ten.
const ROWS_PER_DECADE: f64 = 10.0;
/// The latencies that are shown over time.
const SHOWN: [(&str, f64); 4] = [("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999), ("max", 1.0)];
/// Less than this between two intervals is rounding.
const GAP_MIN: Duration = Duration::from_millis(5);

/// Whether these are latencies of calls that were answered, counted from when each was due.
pub(super) fn is_answered(tag: &str) -> bool {
    tag != FAILED && !tag.ends_with(SERVICE)
}

/// The page's series over time, while a run's log is read.
pub(super) struct Timeline {
    /// Intervals that make a column.
    in_column: usize,
    /// The column that is being filled.
    current: OpenColumn,
    columns: Vec<ChartColumn>,
}

/// What several intervals in a row came to.
#[derive(Default)]
struct OpenColumn {
    start: Duration,
    length: Duration,
    intervals: usize,
    histograms: Latencies,
}

/// What is shown of a column.
struct ChartColumn {
    start: Duration,
    length: Duration,
    /// By kind of calls.
    points: BTreeMap<String, Point>,
    /// How many calls took how long, by the row of the heat map.
    heat: BTreeMap<i32, u64>,
}

/// What is shown of one kind of calls in a column.
struct Point {
    calls_per_second: f64,
    /// In microseconds, in the order of [`SHOWN`].
    latencies: [f64; SHOWN.len()],
}

impl Timeline {
    /// Of a run with so many intervals.
    pub(super) fn new(intervals: usize) -> Self {
        let in_column = intervals.div_ceil(COLUMNS_MAX).max(1);
        Self { in_column, current: OpenColumn::default(), columns: Vec::new() }
    }

    /// Takes the next interval. Where there was no call at all, the log has no interval, and a
    /// column stays empty.
    pub(super) fn add(&mut self, interval: &Interval) {
        let end = self.current.start + self.current.length;
        // Other tools leave a little time between intervals.
        if interval.start > end + GAP_MIN.max(interval.length / 20) {
            self.end_column();
            let length = interval.start.saturating_sub(end);
            self.current = OpenColumn { start: end, length, intervals: 1, ..OpenColumn::default() };
        }
        if self.current.intervals >= self.in_column || self.current.histograms.is_empty() {
            self.end_column();
            self.current.start = interval.start;
        }
        self.current.length = (interval.start + interval.length).saturating_sub(self.current.start);
        self.current.intervals += 1;
        for (tag, part) in &interval.histograms {
            if !tag.ends_with(SERVICE) {
                add(&mut self.current.histograms, tag, part);
            }
        }
    }

    fn end_column(&mut self) {
        let OpenColumn { start, length, intervals, histograms } = std::mem::take(&mut self.current);
        self.current.start = start + length;
        if intervals == 0 {
            return;
        }
        let all = all(&histograms);
        let mut heat = BTreeMap::new();
        for step in all.iter_recorded() {
            *heat.entry(row(step.value_iterated_to())).or_default() += step.count_at_value();
        }
        let kinds = histograms.iter().map(|(tag, histogram)| (tag.as_str(), histogram));
        let points = kinds
            .chain([(ALL, &all)])
            .filter(|(_, histogram)| !histogram.is_empty())
            .map(|(tag, histogram)| (tag.to_owned(), Point::new(histogram, length)))
            .cold_collect();
        self.columns.push(ChartColumn { start, length, points, heat });
    }

    /// The series of the plots, and the heat map.
    pub(super) fn into_json(mut self) -> Value {
        self.end_column();
        let columns = &self.columns;
        let tags: BTreeSet<&String> =
            columns.iter().flat_map(|column| column.points.keys()).cold_collect();
        let kinds: Map<_, _> =
            tags.into_iter().map(|tag| (tag.clone(), series(columns, tag))).cold_collect();
        let (starts, seconds): (Vec<_>, Vec<_>) = columns
            .iter()
            .map(|column| (column.start.as_secs_f64(), column.length.as_secs_f64()))
            .unzip();
        let heat = heat(columns);
        json!({ "start_seconds": starts, "seconds": seconds, "kinds": kinds, "heat": heat })
    }
}

impl Point {
    fn new(histogram: &Histogram<u64>, length: Duration) -> Self {
        #[expect(clippy::cast_precision_loss, reason = "counts are far below 2^53")]
        let rate = histogram.len() as f64 / length.as_secs_f64();
        Self {
            calls_per_second: (rate * 10.0).round() / 10.0,
            latencies: SHOWN.map(|(_, quantile)| micros(histogram.value_at_quantile(quantile))),
        }
    }
}

fn series(columns: &[ChartColumn], tag: &str) -> Value {
    let points = || columns.iter().map(|column| column.points.get(tag));
    let rates = points().map(|point| point.map_or(0.0, |point| point.calls_per_second));
    let mut series = json!({ "calls_per_second": rates.collect::<Vec<_>>() });
    for (index, (name, _)) in SHOWN.iter().enumerate() {
        series[*name] = points().map(|point| point.map(|point| point.latencies[index])).collect();
    }
    series
}

/// The row of the heat map that a latency is in.
#[expect(clippy::cast_possible_truncation, reason = "there are fewer than 100 rows")]
fn row(nanos: u64) -> i32 {
    (micros(nanos.max(1)).log10() * ROWS_PER_DECADE).floor() as i32
}

/// How many calls of each column took how long: rows of equal height on a logarithmic scale, of
/// which the lowest begins at `from_us`.
fn heat(columns: &[ChartColumn]) -> Value {
    let rows = || columns.iter().flat_map(|column| column.heat.keys().copied());
    let (lowest, highest) = (rows().min().unwrap_or(0), rows().max().unwrap_or(0));
    let of_column = |column: &ChartColumn| -> Vec<u64> {
        (lowest..=highest).map(|row| column.heat.get(&row).copied().unwrap_or(0)).collect()
    };
    json!({
        "from_us": 10_f64.powf(f64::from(lowest) / ROWS_PER_DECADE),
        "rows_per_decade": ROWS_PER_DECADE,
        "calls": columns.iter().map(of_column).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reports::histogram;

    fn timeline(run: &[Interval]) -> Value {
        let mut timeline = Timeline::new(run.len());
        for interval in run {
            timeline.add(interval);
        }
        timeline.into_json()
    }

    fn interval(start: u64, latencies_us: &[u64]) -> Interval {
        let mut calls = histogram();
        for micros in latencies_us {
            calls.record(micros * 1000).unwrap();
        }
        Interval {
            start: Duration::from_secs(start),
            length: Duration::from_secs(1),
            histograms: vec![("read".to_owned(), calls)],
        }
    }

    #[test]
    fn a_pause_is_a_column_without_calls() {
        let timeline = timeline(&[interval(0, &[100, 100]), interval(4, &[100])]);
        let reads = &timeline["kinds"]["read"];
        assert_eq!(timeline["seconds"], json!([1.0, 3.0, 1.0]));
        assert_eq!(reads["calls_per_second"], json!([2.0, 0.0, 1.0]));
        assert!(reads["p50"][1].is_null());
    }

    #[test]
    fn a_long_run_is_merged_and_not_averaged() {
        // In every other second one call of 100 takes a second.
        let run: Vec<_> = (0..1200)
            .map(|second| {
                let slowest = if second % 2 == 0 { 1_000_000 } else { 100 };
                interval(second, &[vec![100; 99], vec![slowest]].concat())
            })
            .collect();
        let timeline = timeline(&run);
        let all = &timeline["kinds"]["all"];
        assert_eq!(all["max"].as_array().unwrap().len(), COLUMNS_MAX);
        let p99 = all["p99"][0].as_f64().unwrap();
        assert!((99.0..101.0).contains(&p99), "an average would be near 500,000: {p99}");
        assert!(all["max"][0].as_f64().unwrap() > 999_000.0);
    }

    #[test]
    fn the_heat_map_counts_every_call_once() {
        let timeline = timeline(&[interval(0, &[1, 10, 11, 999]), interval(1, &[50_000])]);
        let heat = &timeline["heat"];
        let of_column = |column: usize| -> Vec<u64> {
            heat["calls"][column].as_array().unwrap().iter().map(|n| n.as_u64().unwrap()).collect()
        };
        assert_eq!([0, 1].map(|column| of_column(column).iter().sum::<u64>()), [4, 1]);
        assert_eq!(*of_column(1).last().unwrap(), 1);
    }
}
