//! Measurements in many short rounds: of one cluster, or of a baseline and a candidate in turn.
//!
//! Round `n` of the baseline and round `n` of the candidate are a pair. They are close in time, so
//! the machine's drift cancels out of their ratio.

#![expect(clippy::cast_precision_loss, reason = "counts are far below 2^53")]

mod estimate;
mod judgement;
mod output;
#[cfg(test)]
mod tests;

pub(crate) use estimate::Look;
pub(crate) use judgement::Answer;

use super::composed::Composed;
use super::not_found::NotFound;
use super::{Attribution, HELD, Latencies, histogram, micros};
use estimate::{Estimate, trimmed_mean};
use hdrhistogram::Histogram;
use judgement::Judgement;
use serde_json::Value;
use std::time::Duration;

/// Rounds that a side plays in a row. The last one has only its own side's work before it.
pub(crate) const ROUNDS_IN_TURN: usize = 2;
/// The names of the sides of a comparison, and of their folders.
const SIDES: [&str; 2] = ["baseline", "candidate"];
/// The latencies that get an interval, each with its quantile.
const JUDGED: [(&str, Option<f64>); 3] = [("p50", Some(0.5)), ("p99", Some(0.99)), ("mean", None)];

/// The result of one round.
pub(crate) struct Round {
    /// Settings and counts, as in the summary of a run.
    pub(crate) summary: Value,
    /// The histograms by tag.
    pub(crate) latencies: Latencies,
}

/// All rounds so far.
pub(crate) struct Rounds {
    /// One side, or the baseline and the candidate.
    sides: Vec<SideRounds>,
    /// `None` stands for a closed loop.
    rates: Vec<Option<u64>>,
    margin_percent: f64,
    /// Whether a signal has ended the rounds.
    pub(crate) is_interrupted: bool,
}

struct SideRounds {
    run: Composed,
    /// By rate.
    series: Vec<Series>,
}

/// The rounds of one side at one rate.
#[derive(Clone)]
struct Series {
    samples: Vec<Sample>,
    /// All answered calls.
    calls: Histogram<u64>,
    errors: u64,
    missed: u64,
    not_found: NotFound,
    /// Whether the workload has deletes or times to live.
    removes: bool,
    /// The sum over the rounds of the share of the time that the client's busiest thread ran.
    client_busy: f64,
    /// For each of [`JUDGED`], its service time in microseconds in each round in which the client's
    /// own lateness decided it.
    late_rounds: [Vec<f64>; JUDGED.len()],
}

/// The figures of a round. Latencies are microseconds, and 0 without an answered call.
#[derive(Clone, Copy, serde::Serialize)]
struct Sample {
    seconds: f64,
    operations: f64,
    calls: f64,
    mean: f64,
    p50: f64,
    p99: f64,
    max: f64,
}

/// A figure that gets an interval. Throughput and mean count every call, stalls included. The
/// percentiles are those of a typical round.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Figure {
    Throughput,
    P50,
    P99,
    Mean,
}

impl Rounds {
    /// Takes a description of each side, with the fields of a summary.
    pub(crate) fn new(sides: Vec<Value>, rates: &[Option<u64>], margin_percent: f64) -> Self {
        let side = |description| {
            let mut run = Composed::new(description, rates);
            run.fields["in_rounds"] = true.into();
            SideRounds { run, series: vec![Series::new(); rates.len()] }
        };
        let sides = sides.into_iter().map(side).collect();
        Self { sides, rates: rates.to_vec(), margin_percent, is_interrupted: false }
    }

    /// Adds a side's round at the rate with the index `step`.
    pub(crate) fn add(&mut self, side: usize, step: usize, round: &Round) -> anyhow::Result<()> {
        let (side, summary) = (&mut self.sides[side], &round.summary);
        let count = |name: &str| summary[name].as_u64().unwrap_or(0);
        let seconds = summary["seconds"].as_f64().unwrap_or(0.0);
        let times = Attribution::new(&round.latencies, None, summary[HELD].as_u64(), seconds);
        let series = &mut side.series[step];
        for (late, (_, quantile)) in series.late_rounds.iter_mut().zip(JUDGED) {
            late.extend(times.client_decides(quantile));
        }
        let calls = times.calls;
        series.samples.push(Sample {
            seconds,
            operations: count("operations") as f64,
            calls: calls.len() as f64,
            mean: calls.mean() / 1000.0,
            p50: micros(calls.value_at_quantile(0.5)),
            p99: micros(calls.value_at_quantile(0.99)),
            max: micros(calls.max()),
        });
        series.calls.add(calls)?;
        series.errors += count("errors");
        series.missed = series.missed.saturating_add(count("missed"));
        series.not_found.add(NotFound::of(summary).unwrap_or_default());
        series.removes = summary["removes"] == true;
        series.client_busy += summary["client_busy"].as_f64().unwrap_or(0.0);
        side.run.add_counts(summary);
        side.run.add_step_counts(step, summary);
        side.run.add_interval(step, Duration::try_from_secs_f64(seconds)?, &round.latencies)
    }

    /// Whether a call has failed.
    pub(crate) fn has_errors(&self) -> bool {
        self.sides.iter().flat_map(|side| &side.series).any(|series| series.errors > 0)
    }

    /// Whether no round is complete.
    pub(crate) fn is_empty(&self) -> bool {
        self.sides.iter().flat_map(|side| &side.series).all(|series| series.samples.is_empty())
    }

    /// The verdict of a comparison: the worst of all rates. One side alone has none.
    pub(crate) fn answer(&self, look: Look) -> Option<Answer> {
        (0..self.rates.len()).filter_map(|step| Some(self.judge(step, look)?.answer)).max()
    }

    fn judge(&self, step: usize, look: Look) -> Option<Judgement> {
        let [baseline, candidate] = &self.sides[..] else { return None };
        if self.is_interrupted {
            let reasons = vec!["the comparison was interrupted".to_owned()];
            return Some(Judgement { answer: Answer::NotComparable, reasons });
        }
        let sides = [&baseline.series[step], &candidate.series[step]];
        Some(Judgement::new(sides, self.margin_percent, look))
    }
}

impl Series {
    fn new() -> Self {
        Self {
            samples: Vec::new(),
            calls: histogram(),
            errors: 0,
            missed: 0,
            not_found: NotFound::default(),
            removes: false,
            client_busy: 0.0,
            late_rounds: Default::default(),
        }
    }

    fn pairs<'a>(&'a self, candidate: &'a Self) -> Vec<[&'a Sample; 2]> {
        self.samples.iter().zip(&candidate.samples).map(Into::into).collect()
    }
}

impl Figure {
    const ALL: [Self; 4] = [Self::Throughput, Self::P50, Self::P99, Self::Mean];

    /// The name in JSON, and the name for people.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Throughput => ("operations_per_second", "throughput"),
            Self::P50 => ("p50", "p50"),
            Self::P99 => ("p99", "p99"),
            Self::Mean => ("mean", "mean"),
        }
    }

    fn logarithm<'a>(self, samples: impl Iterator<Item = &'a Sample> + Clone) -> f64 {
        let sum = |of: fn(&Sample) -> f64| samples.clone().map(of).sum::<f64>();
        match self {
            Self::Throughput => (sum(|it| it.operations) / sum(|it| it.seconds)).ln(),
            Self::Mean => (sum(|it| it.mean * it.calls) / sum(|it| it.calls)).ln(),
            Self::P50 => trimmed_mean(samples.map(|it| it.p50.ln())),
            Self::P99 => trimmed_mean(samples.map(|it| it.p99.ln())),
        }
    }

    /// The figure of one side.
    fn level(self, series: &Series, look: Look) -> Option<Estimate> {
        Estimate::new(&series.samples, look, |samples| self.logarithm(samples.iter()))
    }

    /// The candidate's change in per cent of the baseline.
    fn change(self, pairs: &[[&Sample; 2]], look: Look) -> Option<Estimate> {
        let ratio = Estimate::new(pairs, look, |pairs| match self {
            Self::P50 => trimmed_mean(pairs.iter().map(|[from, to]| (to.p50 / from.p50).ln())),
            Self::P99 => trimmed_mean(pairs.iter().map(|[from, to]| (to.p99 / from.p99).ln())),
            Self::Throughput | Self::Mean => {
                let of = |side: usize| self.logarithm(pairs.iter().map(|pair| pair[side]));
                of(1) - of(0)
            }
        })?;
        Some(ratio.map(|ratio| (ratio - 1.0) * 100.0))
    }

    /// The change, with the sign that makes it positive if the candidate is worse.
    fn loss(self, pairs: &[[&Sample; 2]], look: Look) -> Option<Estimate> {
        Some(self.change(pairs, look)?.map(|by| if self == Self::Throughput { -by } else { by }))
    }
}
