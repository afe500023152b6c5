//! A run that is put together from pieces: the rounds of one side, or runs that are added up. Its
//! folder has the log and the summary of any other run.

use super::differences::{OBJECTS, SETTINGS};
use super::recorder::add;
use super::{ALL, Attribution, FAILED, Folder, HELD, Interval, Latencies, SERVICE};
use super::{TRANSACTIONS, TransactionTable, Transactions, brief, full, interval_log};
use hdrhistogram::Histogram;
use hdrhistogram::serialization::{Deserializer, Serializer as _, V2Serializer};
use pinion_types::cold_sort::ColdCollect as _;
use serde_json::{Value, json};
use std::time::Duration;

/// The counts of a summary that add up.
const COUNTS: [&str; 8] =
    ["operations", "reads", "not_found", "retries", "busy", "errors", "missed", HELD];
/// The fields of a description that hold for the whole, beside the settings.
const DESCRIBED: [&str; 8] = [
    "command",
    "environment",
    "started",
    "stores",
    "seed",
    "route_text",
    "key_choice",
    "other_value_size_bytes",
];

pub(super) struct Composed {
    /// The description and the counts.
    pub(super) fields: Value,
    /// The start of the log, from the Unix epoch.
    pub(super) started: Duration,
    steps: Vec<StepPieces>,
    latencies: Latencies,
}

/// The pieces of one rate. They follow each other in the log, in whatever order they came.
struct StepPieces {
    fields: Value,
    intervals: Vec<Encoded>,
    latencies: Latencies,
}

/// An interval in a hundredth of its memory.
struct Encoded {
    length: Duration,
    histograms: Vec<(String, Vec<u8>)>,
}

impl Composed {
    /// Takes the settings from `description`. A rate of `None` is a closed loop.
    pub(super) fn new(mut description: Value, rates: &[Option<u64>]) -> Self {
        let names = SETTINGS.into_iter().chain(DESCRIBED).chain(OBJECTS.map(|(name, _)| name));
        let fields = names.map(|name| (name.to_owned(), description[name].take()));
        let mut fields = Value::Object(fields.cold_collect());
        fields["rate"] = rates.iter().flatten().copied().collect();
        fields["errors_by_kind"] = json!({});
        add_counts(&mut fields, &json!({ "operations": 0, "errors": 0, "missed": 0 }), COUNTS);
        let step = |rate| StepPieces {
            fields: json!({ "rate": rate }),
            intervals: Vec::new(),
            latencies: Latencies::new(),
        };
        let (steps, started) = (rates.iter().map(step).collect(), pinion_runtime::wall_clock());
        Self { fields, started, steps, latencies: Latencies::new() }
    }

    /// Adds the counts of a piece's summary to those of the whole.
    pub(super) fn add_counts(&mut self, summary: &Value) {
        add_counts(&mut self.fields, summary, COUNTS);
        add_transactions(&mut self.fields, summary);
        let errors = &summary["errors_by_kind"];
        let kinds = errors.as_object().into_iter().flatten().map(|(kind, _)| kind.as_str());
        add_counts(&mut self.fields["errors_by_kind"], errors, kinds);
        let neighbours = self.fields["neighbours"].as_u64().max(summary["neighbours"].as_u64());
        self.fields["neighbours"] = neighbours.into();
        if let warnings @ [_, ..] = &super::differences::carried(summary)[..] {
            self.fields["warnings"] = warnings.into();
        }
    }

    /// Adds those counts of a rate that the log does not have.
    pub(super) fn add_step_counts(&mut self, step: usize, counts: &Value) {
        add_counts(&mut self.steps[step].fields, counts, ["missed", "not_found", HELD]);
        add_transactions(&mut self.steps[step].fields, counts);
    }

    pub(super) fn add_interval(
        &mut self,
        step: usize,
        length: Duration,
        latencies: &Latencies,
    ) -> anyhow::Result<()> {
        let mut histograms = Vec::new();
        for (tag, histogram) in latencies.iter().filter(|(_, it)| !it.is_empty()) {
            add(&mut self.latencies, tag, histogram);
            add(&mut self.steps[step].latencies, tag, histogram);
            let mut bytes = Vec::new();
            V2Serializer::new().serialize(histogram, &mut bytes)?;
            histograms.push((tag.clone(), bytes));
        }
        self.steps[step].intervals.push(Encoded { length, histograms });
        Ok(())
    }

    /// Adds the transactions of one rate to a table.
    pub(super) fn add_rows(&self, step: usize, label: &str, table: &mut TransactionTable) {
        let StepPieces { fields, intervals, latencies } = &self.steps[step];
        let seconds = intervals.iter().map(|it| it.length.as_secs_f64()).sum();
        let times =
            |tag: &str| Attribution::new(latencies, Some(tag), fields[HELD].as_u64(), seconds);
        table.add(label, &Transactions::of(fields), times);
    }

    /// The settings, counts and latencies, under the names that they have for any run.
    pub(super) fn summary(&self) -> Value {
        let (mut summary, mut steps, mut seconds) = (self.fields.clone(), Vec::new(), 0.0);
        for step in self.steps.iter().filter(|step| !step.intervals.is_empty()) {
            let mut fields = step.fields.clone();
            fields["start_seconds"] = seconds.into();
            let length: f64 = step.intervals.iter().map(|it| it.length.as_secs_f64()).sum();
            seconds += length;
            fields["end_seconds"] = seconds.into();
            let answered = Attribution::new(&step.latencies, None, fields[HELD].as_u64(), length);
            fields["latency_us"] = answered.json(brief);
            let by_kind = |tag: &String| {
                let times =
                    Attribution::new(&step.latencies, Some(tag), fields[HELD].as_u64(), length);
                (tag.clone(), times.json(brief))
            };
            let kinds: Value = step.latencies.keys().map(by_kind).collect();
            fields["latency_us_by_kind"] = kinds;
            let calls = fields["latency_us"]["calls"].as_f64();
            fields["calls_per_second"] = calls.map(|calls| calls / length).into();
            fields["errors"] = step.latencies.get(FAILED).map_or(0, Histogram::len).into();
            steps.push(fields);
        }
        if self.steps.len() > 1 {
            summary["steps"] = steps.into();
        }
        summary["seconds"] = seconds.into();
        let throughput = summary["operations"].as_f64().map(|count| count / seconds);
        summary["operations_per_second"] = throughput.into();
        summary["missed_rate"] = (summary["missed"] != 0).into();
        summary["service_time_us"] = json!({});
        let held_us = summary[HELD].as_u64();
        let json =
            |tag: Option<&str>| Attribution::new(&self.latencies, tag, held_us, seconds).json(full);
        summary["latency_us"][ALL] = json(None);
        for (tag, histogram) in &self.latencies {
            match tag.strip_suffix(SERVICE) {
                Some(kind) => summary["service_time_us"][kind] = full(histogram),
                None => summary["latency_us"][tag] = json(Some(tag)),
            }
        }
        summary
    }

    /// Writes all files of a run but the page.
    pub(super) fn write(&self, folder: &Folder, is_interrupted: bool) -> anyhow::Result<()> {
        let (mut log, mut start) = (folder.begin_log(self.started)?, Duration::ZERO);
        for encoded in self.steps.iter().flat_map(|step| &step.intervals) {
            let mut histograms = Vec::new();
            for (tag, bytes) in &encoded.histograms {
                histograms.push((tag.clone(), Deserializer::new().deserialize(&mut &bytes[..])?));
            }
            let length = encoded.length;
            interval_log::write(&mut log.0, &Interval { start, length, histograms })?;
            start += length;
        }
        let mut summary = self.summary();
        summary["interrupted"] = is_interrupted.into();
        folder.write_hgrms(&self.latencies)?;
        folder.write_summary(&mut summary)
    }
}

fn add_transactions(sums: &mut Value, part: &Value) {
    let mut all = Transactions::of(sums);
    all.add(&Transactions::of(part));
    sums[TRANSACTIONS] = all.json();
}

fn add_counts<'a>(sums: &mut Value, part: &Value, names: impl IntoIterator<Item = &'a str>) {
    for name in names {
        if let Some(count) = part[name].as_u64() {
            sums[name] = count.saturating_add(sums[name].as_u64().unwrap_or(0)).into();
        }
    }
}
