//! A finished run: the folder of a benchmark, or a log alone.

use super::folder::{LOG, SUMMARY};
use super::log_file::{LogFile, Unit};
use super::recorder::add;
use super::timeline::Timeline;
use super::{ALL, FAILED, Figures, HELD, Transactions, all, full, shown};
use anyhow::{Context as _, ensure};
use hdrhistogram::Histogram;
use serde::Deserialize;
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;

/// Times in the log are rounded to this.
pub(super) const LOG_RESOLUTION: Duration = Duration::from_millis(1);

/// A run that was made before.
pub(crate) struct SavedRun {
    /// The contents of `summary.json`. For a log alone, the fields that the log gives.
    pub(crate) summary: Value,
    /// The figures of the whole run.
    pub(crate) whole: Figures,
    /// The figures of each rate, if the run had several.
    pub(crate) steps: Vec<Figures>,
    /// Whether neither the log nor the user told the unit.
    pub(crate) is_unit_assumed: bool,
}

/// A part of a run in open loop that has one rate.
pub(crate) struct Step {
    /// Operations a second that were planned.
    pub(crate) rate: u64,
    /// From the run's beginning.
    pub(crate) start: Duration,
    /// From the run's beginning.
    pub(crate) end: Duration,
    /// Operations that were due and not sent.
    pub(crate) missed: u64,
}

/// The fields of `summary.json` that figures are made from. Earlier versions have no `missed`:
/// they sent every operation.
#[derive(Deserialize)]
struct SummaryCounts {
    seconds: f64,
    operations: u64,
    errors: u64,
    #[serde(default)]
    missed: u64,
    batch: u64,
    rate: Vec<u64>,
}

impl SavedRun {
    /// Reads a run's folder or a log. `unit` is called if the log does not tell its unit.
    pub(crate) fn open(path: &Path, unit: impl FnOnce() -> Option<Unit>) -> anyhow::Result<Self> {
        if !path.is_dir() {
            return Self::of_log(path, &LogFile::open(path)?, unit);
        }
        let (log, file) = (path.join(LOG), path.join(SUMMARY));
        ensure!(log.exists(), "{} is no folder of a run: it has no {LOG}", shown(path));
        let log = LogFile::open(&log)?;
        if !file.exists() {
            // A run that was killed has left its log alone.
            let mut run = Self::of_log(path, &log, unit)?;
            run.summary["interrupted"] = log.is_ours.into();
            return Ok(run);
        }
        let damaged = || format!("{} is damaged", shown(&file));
        let text = pinion_console::lines::read_text(&file)?;
        let summary: Value = serde_json::from_str(&text).with_context(damaged)?;
        let calls = summary["latency_us"][ALL]["calls"].as_u64().with_context(damaged)?;
        let steps = summary["steps"].as_array().into_iter().flatten().map(Step::of_json);
        let steps: Vec<_> = steps.collect::<Option<_>>().with_context(damaged)?;
        let run = Self::of_bench(summary, &log, &steps)
            .with_context(|| format!("{} is damaged", shown(path)))?;
        let logged = all(&run.whole.latencies).len();
        ensure!(logged == calls, "{} is damaged: {LOG} has {logged} of {calls} calls", shown(path));
        Ok(run)
    }

    /// Completes the summary of a benchmark with the figures from its log.
    pub(super) fn of_bench(summary: Value, log: &LogFile, steps: &[Step]) -> anyhow::Result<Self> {
        let counts = SummaryCounts::deserialize(&summary)?;
        // A single step is the whole run, and is compared with a run of any other single rate.
        let steps = if counts.rate.len() > 1 { steps } else { &[] };
        let mut run = Self::read(summary, log, Unit::Ns, steps)?;
        run.whole = Figures {
            rate: counts.rate.first().copied().filter(|_| counts.rate.len() == 1),
            seconds: Some(counts.seconds),
            operations: counts.operations,
            errors: Some(counts.errors),
            missed: Some(counts.missed),
            held_us: run.summary[HELD].as_u64(),
            transactions: Transactions::of(&run.summary),
            ..run.whole
        };
        run.summary["latency_us"][ALL] = run.whole.attribution(None).json(full);
        for (index, (step, figures)) in steps.iter().zip(&mut run.steps).enumerate() {
            // The last rate lasts until the last answer, or until the interruption.
            let end =
                if index + 1 == steps.len() { counts.seconds } else { step.end.as_secs_f64() };
            let calls = all(&figures.latencies);
            figures.rate = Some(step.rate);
            // Earlier versions, rounds and sums leave these two to the log.
            let told = &run.summary["steps"][index];
            figures.seconds = told["seconds"].as_f64().or(Some(end - step.start.as_secs_f64()));
            figures.operations =
                told["operations"].as_u64().unwrap_or(calls.len().saturating_mul(counts.batch));
            figures.errors = Some(figures.latencies.get(FAILED).map_or(0, Histogram::len));
            figures.missed = Some(step.missed);
            figures.held_us = told[HELD].as_u64();
            figures.transactions = Transactions::of(told);
        }
        Ok(run)
    }

    fn of_log(
        path: &Path,
        log: &LogFile,
        unit: impl FnOnce() -> Option<Unit>,
    ) -> anyhow::Result<Self> {
        ensure!(log.interval_count() > 0, "{} has no histograms of calls", shown(path));
        let unit = log.unit.or_else(unit);
        let name = path.file_name().unwrap_or(path.as_os_str()).to_string_lossy();
        let mut run = Self::read(json!({ "name": name }), log, unit.unwrap_or(Unit::Ns), &[])?;
        run.is_unit_assumed = unit.is_none();
        let whole = &mut run.whole;
        whole.seconds = Some(log.seconds()).filter(|seconds| *seconds > 0.0);
        whole.operations = all(&whole.latencies).len();
        whole.errors = whole.latencies.get(FAILED).map(Histogram::len).or(log.is_ours.then_some(0));
        run.summary["seconds"] = whole.seconds.into();
        run.summary["latency_us"] = whole.latencies_json();
        Ok(run)
    }

    /// Reads the latencies of the whole run, of each step, and over time.
    fn read(mut summary: Value, log: &LogFile, unit: Unit, steps: &[Step]) -> anyhow::Result<Self> {
        let mut timeline = Timeline::new(log.interval_count());
        let (mut whole, mut of_steps) = (Figures::default(), vec![Figures::default(); steps.len()]);
        for interval in log.intervals(unit) {
            let interval = interval?;
            timeline.add(&interval);
            let step = steps.iter().rposition(|step| step.start <= interval.start + LOG_RESOLUTION);
            for (tag, part) in &interval.histograms {
                add(&mut whole.latencies, tag, part);
                if let Some(step) = step {
                    add(&mut of_steps[step].latencies, tag, part);
                }
            }
        }
        summary["timeline"] = timeline.into_json();
        Ok(Self { summary, whole, steps: of_steps, is_unit_assumed: false })
    }

    /// The run's name.
    pub(crate) fn name(&self) -> &str {
        self.summary["name"].as_str().unwrap_or("without a name")
    }

    /// The name of the run, with the rate if `part` is one of its steps.
    pub(crate) fn name_of(&self, part: &Figures) -> String {
        match part.rate.filter(|_| !self.steps.is_empty()) {
            Some(rate) => format!("{} at {rate}/s", self.name()),
            None => self.name().to_owned(),
        }
    }

    /// The figures that are compared and checked: those of each rate, or else of the whole run.
    pub(super) fn parts(&self) -> &[Figures] {
        if self.steps.is_empty() { std::slice::from_ref(&self.whole) } else { &self.steps }
    }

    /// The part of `other` that corresponds to the part with this index. Steps correspond if they
    /// have the same rate, and the steps of a repeated rate correspond in their order.
    pub(super) fn counterpart<'a>(&self, index: usize, other: &'a Self) -> Option<&'a Figures> {
        if self.steps.is_empty() && other.steps.is_empty() {
            return Some(&other.whole);
        }
        let has_rate = |part: &&Figures| part.rate == self.parts()[index].rate;
        let earlier = self.parts()[..index].iter().filter(has_rate).count();
        other.parts().iter().filter(has_rate).nth(earlier)
    }
}

impl Step {
    fn of_json(step: &Value) -> Option<Self> {
        let time = |name: &str| Duration::try_from_secs_f64(step[name].as_f64()?).ok();
        Some(Self {
            rate: step["rate"].as_u64()?,
            start: time("start_seconds")?,
            end: time("end_seconds")?,
            missed: step["missed"].as_u64().unwrap_or(0),
        })
    }
}
