//! Reads an HdrHistogram interval log, of `pinion bench` or of another tool.
//!
//! A line is `[Tag=TAG,]START,LENGTH,MAX,HISTOGRAM`. The format leaves open the unit of the values,
//! the meaning of the tags and the origin of the times. The reader converts all three to those of
//! `pinion bench`. Histograms stay compressed until they are used, so a long run takes little
//! memory. The library's parser is not used: it refuses times without a fraction, and blank lines.

mod encoding;
mod overlap;
#[cfg(test)]
mod tests;
mod tool;

use super::Latencies;
use super::interval_log::Interval;
use super::recorder::add;
use anyhow::{Context as _, bail, ensure};
use hdrhistogram::Histogram;
use overlap::Quota;
use pinion_console::lines::Lines;
use pinion_types::cold_sort::{ColdCollect as _, ColdSort as _};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::Path;
use std::time::Duration;
use tool::Tool;
pub(crate) use tool::Unit;

/// Tags in a log at most. Each takes a histogram of 250 KB.
const TAGS_MAX: usize = 1000;
/// Seconds of a run at most: a year. A larger time counts from the Unix epoch, or was never set.
const RUN_SECONDS_MAX: f64 = 365.0 * 86_400.0;
/// A time since the Unix epoch that is larger than this is in milliseconds.
const EPOCH_SECONDS_MAX: f64 = 1e11;

/// The lines of a log, in the order of their times.
pub(super) struct LogFile {
    name: String,
    entries: Vec<LogEntry>,
    /// By tag, if tags have some of their calls in common.
    quotas: BTreeMap<String, Quota>,
    /// The unit of the values, if the log tells it.
    pub(super) unit: Option<Unit>,
    /// Whether `pinion bench` wrote the log. Only then is every failed call in it.
    pub(super) is_ours: bool,
    /// The start from the Unix epoch, if the log tells it.
    pub(super) started: Option<Duration>,
}

/// A line with a histogram. Times are seconds.
struct LogEntry {
    line: u64,
    tag: String,
    start: f64,
    length: f64,
    encoded: String,
}

impl LogFile {
    pub(super) fn open(path: &Path) -> anyhow::Result<Self> {
        let name = super::shown(path);
        let file = std::fs::File::open(path).with_context(|| format!("cannot read {name}"))?;
        Self::read(file, name)
    }

    fn read(input: impl Read + 'static, name: String) -> anyhow::Result<Self> {
        let mut lines = Lines::new(input, &name)?;
        let (mut entries, mut tool, mut started) = (Vec::new(), Tool::Unknown, None);
        while let Some(line) = lines.read()? {
            let line = String::from_utf8_lossy(&line);
            let line = line.trim().trim_start_matches('"');
            if let Some(comment) = line.strip_prefix('#') {
                tool = Tool::of_comment(comment).unwrap_or(tool);
                started = started.or_else(|| start_time(comment));
            } else if !line.is_empty() && !line.starts_with("StartTimestamp") {
                let entry = LogEntry::parse(line, lines.number, tool.default_tag());
                entries.push(entry.with_context(|| lines.location(lines.number))?);
            }
        }
        let tags: BTreeSet<_> = entries.iter().map(|entry| entry.tag.clone()).cold_collect();
        ensure!(tags.len() <= TAGS_MAX, "{name} has more than {TAGS_MAX} tags");
        let tool = Tool::of_tags(&tags).filter(|_| tool != Tool::Pinion).unwrap_or(tool);
        let rename =
            |entry: LogEntry| Some(LogEntry { tag: tool.kind(&entry.tag, &tags)?, ..entry });
        let mut entries: Vec<_> = entries.into_iter().filter_map(rename).collect();
        entries.cold_sort_by(|a, b| a.start.total_cmp(&b.start));
        let is_ours = tool == Tool::Pinion;
        if !is_ours {
            count_from_first(&mut entries);
        }
        let is_time = |seconds| (0.0..RUN_SECONDS_MAX).contains(&seconds);
        if !entries.iter().all(|entry| is_time(entry.start) && is_time(entry.length)) {
            // The writer did not set the times. The latencies are still valid.
            for entry in &mut entries {
                (entry.start, entry.length) = (0.0, 0.0);
            }
        }
        let mut quotas = BTreeMap::<_, Quota>::new();
        if matches!(tool, Tool::Ycsb(_)) && entries.iter().any(|it| it.tag == overlap::WHOLE) {
            for entry in &entries {
                let calls = entry.decode(Unit::Us, &name)?.len();
                quotas.entry(entry.tag.clone()).or_default().logged += calls;
            }
            overlap::settle(&mut quotas);
        }
        Ok(Self { name, entries, quotas, unit: tool.unit(), is_ours, started })
    }

    /// The end of the last interval; 0 if the log has no times.
    pub(super) fn seconds(&self) -> f64 {
        self.entries.iter().map(|entry| entry.start + entry.length).fold(0.0, f64::max)
    }

    pub(super) fn interval_count(&self) -> usize {
        self.groups().count()
    }

    /// Decodes one interval after the other, with latencies in nanoseconds.
    pub(super) fn intervals(&self, unit: Unit) -> impl Iterator<Item = anyhow::Result<Interval>> {
        let mut quotas = self.quotas.clone();
        self.groups().map(move |group| {
            let mut histograms = Latencies::new();
            for entry in group {
                let mut part = entry.decode(unit, &self.name)?;
                if let Some(quota) = quotas.get_mut(&entry.tag) {
                    part = quota.thin(&part)?;
                }
                if !part.is_empty() {
                    add(&mut histograms, &entry.tag, &part);
                }
            }
            let start = group[0].start;
            let lengths = group.iter().map(|entry| entry.start - start + entry.length);
            Ok(Interval {
                start: Duration::from_secs_f64(start),
                length: Duration::from_secs_f64(lengths.fold(0.0, f64::max)),
                histograms: histograms.into_iter().collect(),
            })
        })
    }

    /// The lines of each interval. Some tools read the clock again for each tag.
    fn groups(&self) -> impl Iterator<Item = &[LogEntry]> {
        self.entries.chunk_by(|a, b| b.start <= a.start + a.length / 4.0)
    }
}

impl LogEntry {
    fn decode(&self, unit: Unit, name: &str) -> anyhow::Result<Histogram<u64>> {
        encoding::decode(&self.encoded, unit)
            .with_context(|| format!("line {} of {name}", self.line))
    }

    fn parse(text: &str, line: u64, default_tag: &str) -> anyhow::Result<Self> {
        let mut fields = text.split(',').map(|field| field.trim().trim_matches('"')).peekable();
        let tag = fields.next_if(|field| field.starts_with("Tag="));
        let tag = tag.and_then(|tag| tag.strip_prefix("Tag=")).filter(|tag| !tag.is_empty());
        let [start, length, _max, encoded] = fields.collect::<Vec<_>>()[..] else {
            ensure!(
                !text.contains("Percentile") && !text.starts_with("Running "),
                "this is a printed table of percentiles, which has no histograms; give an \
                 interval log (.hlog)"
            );
            bail!("expected a line of an HdrHistogram log: [Tag=TAG,]START,LENGTH,MAX,HISTOGRAM");
        };
        let seconds = |field: &str| field.parse().ok().filter(|seconds: &f64| seconds.is_finite());
        Ok(Self {
            line,
            tag: tag.unwrap_or(default_tag).to_owned(),
            start: seconds(start).context("the interval's start is not a number")?,
            length: seconds(length).context("the interval's length is not a number")?,
            encoded: encoded.to_owned(),
        })
    }
}

fn start_time(comment: &str) -> Option<Duration> {
    let seconds = comment.strip_prefix("[StartTime: ")?.split(' ').next()?.parse().ok()?;
    Duration::try_from_secs_f64(seconds).ok().filter(|_| seconds < EPOCH_SECONDS_MAX)
}

/// Makes the sorted times of another tool count in seconds from its first interval.
fn count_from_first(entries: &mut [LogEntry]) {
    let Some(origin) = entries.first().map(|first| first.start) else { return };
    let has_ends = has_ends(entries);
    let in_second = if origin > EPOCH_SECONDS_MAX { 1000.0 } else { 1.0 };
    // Times since the epoch are inexact in their last digits.
    let seconds = |time: f64| (time / in_second * 1e6).round() / 1e6;
    for entry in entries {
        entry.length = seconds(if has_ends { entry.length - entry.start } else { entry.length });
        entry.start = seconds(entry.start - origin);
    }
}

/// Whether the second column has each interval's end, as older versions of the Go library write it.
/// That is so if the intervals follow each other more closely when it is read this way.
fn has_ends(entries: &[LogEntry]) -> bool {
    let Some(first) = entries.first() else { return false };
    let of_tag = || entries.iter().filter(|entry| entry.tag == first.tag);
    let gaps = |end: fn(&LogEntry) -> f64| -> f64 {
        of_tag().zip(of_tag().skip(1)).map(|(entry, next)| (next.start - end(entry)).abs()).sum()
    };
    entries.iter().all(|entry| entry.length >= entry.start)
        && (first.length > RUN_SECONDS_MAX
            || gaps(|entry| entry.length) < gaps(|entry| entry.start + entry.length))
}
