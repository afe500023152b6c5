//! Percentiles of a histogram: as JSON, and as HdrHistogram's own text.

use hdrhistogram::Histogram;
use serde_json::{Value, json};
use std::io::Write;

/// Steps that the text takes for each halving of what is left, as HdrHistogram counts.
const TICKS: u32 = 5;
/// Steps that a complete list of percentiles takes for each further nine: 90 %, 99 %, and so on.
const STEPS_PER_NINE: f64 = 10.0;
/// The percentiles that are named.
pub(crate) const NAMED: [(&str, f64); 6] = [
    ("p50", 0.5),
    ("p90", 0.9),
    ("p95", 0.95),
    ("p99", 0.99),
    ("p99.9", 0.999),
    ("p99.99", 0.9999),
];

/// Nanoseconds as microseconds.
#[expect(clippy::cast_precision_loss, reason = "latencies are far below 2^53 ns")]
pub(crate) fn micros(nanos: u64) -> f64 {
    nanos as f64 / 1000.0
}

/// The number of calls, and the named percentiles in microseconds.
pub(crate) fn brief(histogram: &Histogram<u64>) -> Value {
    let mut object = json!({
        "calls": histogram.len(),
        "mean": histogram.mean() / 1000.0,
        "min": micros(histogram.min()),
        "max": micros(histogram.max()),
    });
    for (name, quantile) in NAMED {
        object[name] = micros(histogram.value_at_quantile(quantile)).into();
    }
    object
}

/// The same, and a list that a curve is drawn from: percentiles with their latencies. All
/// histograms have the same percentiles in it, up to their last call, which is at 100 %.
pub(crate) fn full(histogram: &Histogram<u64>) -> Value {
    #[expect(clippy::cast_precision_loss, reason = "counts are far below 2^53")]
    let calls = histogram.len() as f64;
    let mut object = brief(histogram);
    object["percentiles"] = (0..)
        .map(|step| 10_f64.powf(f64::from(step) / STEPS_PER_NINE))
        .take_while(|one_in| *one_in < calls)
        .map(|one_in| 1.0 - 1.0 / one_in)
        .chain([1.0])
        .map(|quantile| (quantile * 100.0, micros(histogram.value_at_quantile(quantile))))
        .map(|(percentile, micros)| json!([percentile, micros]))
        .collect();
    object
}

/// Writes the distribution as HdrHistogram's `outputPercentileDistribution` does, in milliseconds.
pub(super) fn write_hgrm(out: &mut impl Write, histogram: &Histogram<u64>) -> std::io::Result<()> {
    let millis = |nanos| micros(nanos) / 1000.0;
    writeln!(
        out,
        "{:>12} {:>14} {:>10} {:>14}\n",
        "Value", "Percentile", "TotalCount", "1/(1-Percentile)"
    )?;
    let mut total = 0;
    for step in histogram.iter_quantiles(TICKS) {
        total += step.count_since_last_iteration();
        let (value, quantile) = (millis(step.value_iterated_to()), step.quantile_iterated_to());
        write!(out, "{value:12.6} {quantile:2.12} {total:10}")?;
        match quantile < 1.0 {
            true => writeln!(out, " {:14.2}", 1.0 / (1.0 - quantile))?,
            false => writeln!(out)?,
        }
    }
    let (mean, deviation) = (histogram.mean() / 1e6, histogram.stdev() / 1e6);
    writeln!(out, "#[Mean    = {mean:12.6}, StdDeviation   = {deviation:12.6}]")?;
    let (max, count) = (millis(histogram.max()), histogram.len());
    writeln!(out, "#[Max     = {max:12.6}, Total count    = {count:12}]")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reports::histogram;

    #[test]
    fn a_curve_ends_with_the_slowest_call() {
        let mut calls = histogram();
        (1..=1000).for_each(|millis| calls.record(millis * 1_000_000).unwrap());
        let curve = full(&calls)["percentiles"].clone();
        let curve = curve.as_array().unwrap();
        assert_eq!(curve.len(), 31);
        assert_eq!(curve[10][0], 90.0);
        assert!((899_000.0..901_000.0).contains(&curve[10][1].as_f64().unwrap()), "{curve:?}");
        assert_eq!(curve[30], json!([100.0, micros(calls.value_at_quantile(1.0))]));
    }

    #[test]
    fn text_ends_with_all_calls() {
        let mut calls = histogram();
        (1..=1000).for_each(|millis| calls.record(millis * 1_000_000).unwrap());
        let mut text = Vec::new();
        write_hgrm(&mut text, &calls).unwrap();
        let text = String::from_utf8(text).unwrap();
        let rows: Vec<Vec<f64>> = text
            .lines()
            .skip(2)
            .take_while(|line| !line.starts_with('#'))
            .map(|line| line.split_whitespace().map(|field| field.parse().unwrap()).collect())
            .collect();
        let last = rows.last().unwrap();
        assert!((999.0..1001.0).contains(&last[0]) && last[1..] == [1.0, 1000.0], "{last:?}");
        let median = rows.iter().find(|row| row[1] >= 0.5).unwrap();
        assert!((499.0..501.0).contains(&median[0]), "{median:?}");
    }
}
