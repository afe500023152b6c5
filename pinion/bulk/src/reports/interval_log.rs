//! The log of a run's intervals, in HdrHistogram's format: one line for each interval and tag, with
//! a histogram in version 2 of the compressed encoding. Values are nanoseconds, and times count
//! from the log's `BaseTime`.

use anyhow::{Context as _, anyhow};
use hdrhistogram::Histogram;
use hdrhistogram::serialization::V2DeflateSerializer;
use hdrhistogram::serialization::interval_log::{IntervalLogWriterBuilder, Tag};
use std::io::Write;
use std::time::{Duration, SystemTime};

/// The first comment of a log, by which the reader knows it.
pub(super) const COMMENT: &str = "Latencies in nanoseconds";
/// The longest time of an interval in the log has this unit, a millisecond, as is the custom of
/// HdrHistogram's tools.
const INTERVAL_MAX_UNIT_NS: f64 = 1_000_000.0;

/// What was counted within a part of a run.
pub(crate) struct Interval {
    /// From the run's beginning.
    pub(crate) start: Duration,
    /// Until the next interval.
    pub(crate) length: Duration,
    /// Each with its tag.
    pub(crate) histograms: Vec<(String, Histogram<u64>)>,
}

/// Writes the lines that a log begins with.
pub(super) fn begin(out: &mut impl Write, started: SystemTime) -> std::io::Result<()> {
    let mut serializer = V2DeflateSerializer::new();
    writeln!(out, "#[{COMMENT}]")?;
    writeln!(out, "#[Histogram log format version 1.3]")?;
    IntervalLogWriterBuilder::new()
        .with_start_time(started)
        .with_base_time(started)
        .begin_log_with(out, &mut serializer)?;
    writeln!(
        out,
        "\"StartTimestamp\",\"Interval_Length\",\"Interval_Max\",\"Interval_Compressed_Histogram\""
    )
}

/// Writes an interval's lines.
pub(super) fn write(out: &mut impl Write, interval: &Interval) -> anyhow::Result<()> {
    let mut serializer = V2DeflateSerializer::new();
    let mut writer = IntervalLogWriterBuilder::new();
    writer.with_max_value_divisor(INTERVAL_MAX_UNIT_NS);
    let mut lines = Vec::new();
    let mut writer = writer.begin_log_with(&mut lines, &mut serializer)?;
    for (tag, histogram) in &interval.histograms {
        let tag = Tag::new(tag).with_context(|| format!("`{tag}` is no tag"))?;
        writer
            .write_histogram(histogram, interval.start, interval.length, Some(tag))
            .map_err(|error| anyhow!("{error}"))?;
    }
    // The library repeats the divisor before each interval, as a comment.
    let text = std::str::from_utf8(&lines)?;
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        writeln!(out, "{line}")?;
    }
    Ok(())
}
