//! What a run came to, for people and as JSON.

use super::say;
use super::schedule::LATE_MAX;
use crate::cli::bench::{BenchOptions, Workload};
use crate::cli::raw::Output;
use crate::reports::{Latencies, NAMED, SERVICE, full, micros};
use pinion_client::{Error, Refusal};
use pinion_runtime::Instant;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::io::Write as _;
use std::time::Duration;

/// What is told apart in latencies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Read,
    Update,
    Insert,
    Scan,
    ReadModifyWrite,
    Transfer,
    Timestamp,
    Batch,
}

impl Kind {
    pub(super) const ALL: [Self; 8] = [
        Self::Read,
        Self::Update,
        Self::Insert,
        Self::Scan,
        Self::ReadModifyWrite,
        Self::Transfer,
        Self::Timestamp,
        Self::Batch,
    ];

    pub(super) fn index(self) -> usize {
        match self {
            Self::Read => 0,
            Self::Update => 1,
            Self::Insert => 2,
            Self::Scan => 3,
            Self::ReadModifyWrite => 4,
            Self::Transfer => 5,
            Self::Timestamp => 6,
            Self::Batch => 7,
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Update => "update",
            Self::Insert => "insert",
            Self::Scan => "scan",
            Self::ReadModifyWrite => "read-modify-write",
            Self::Transfer => "transfer",
            Self::Timestamp => "timestamp",
            Self::Batch => "batch",
        }
    }
}

/// What a run came to.
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) elapsed: Duration,
    pub(super) operations: u64,
    pub(super) not_found: u64,
    pub(super) busy: u64,
    /// How many calls failed, by kind of error.
    pub(super) errors: BTreeMap<&'static str, u64>,
    pub(super) first_error: Option<(Instant, Error)>,
    /// For each rate of an open loop, the operations that were due and were never sent.
    pub(super) missed: Vec<u64>,
    pub(super) is_interrupted: bool,
    pub(super) latencies: Latencies,
}

impl Outcome {
    /// Adds the counts of a thread. The recorder merges the latencies.
    pub(super) fn merge(&mut self, thread: Self) {
        self.elapsed = self.elapsed.max(thread.elapsed);
        self.operations += thread.operations;
        self.not_found += thread.not_found;
        self.busy += thread.busy;
        for (kind, count) in thread.errors {
            *self.errors.entry(kind).or_default() += count;
        }
        let errors = self.first_error.take().into_iter().chain(thread.first_error);
        self.first_error = errors.min_by_key(|(time, _)| *time);
        self.missed.resize(thread.missed.len(), 0);
        for (all, missed) in self.missed.iter_mut().zip(thread.missed) {
            *all = all.saturating_add(missed);
        }
        self.is_interrupted |= thread.is_interrupted;
    }

    pub(super) fn error_count(&self) -> u64 {
        self.errors.values().sum()
    }

    fn missed_count(&self) -> u64 {
        self.missed.iter().copied().fold(0, u64::saturating_add)
    }
}

/// What an error is counted as.
pub(super) fn error_kind(error: &Error) -> &'static str {
    match error {
        Error::Refused(Refusal::ServerBusy { .. }) => "server busy",
        Error::Refused(Refusal::DiskFull) => "disk full",
        Error::Refused(_) => "refused",
        _ if error.is_undetermined() => "outcome unknown",
        Error::Txn(_) if error.is_retryable() => "transaction conflict",
        Error::Txn(_) => "transaction refused",
        Error::TimedOut { .. } => "timed out",
        Error::Unreachable { .. } => "unreachable",
        _ => "other",
    }
}

/// An outcome with what was asked for.
pub(super) struct Report<'a> {
    pub(super) arguments: &'a BenchOptions,
    pub(super) outcome: &'a Outcome,
}

impl Report<'_> {
    pub(super) fn print(&self) -> anyhow::Result<()> {
        let mut stdout = std::io::BufWriter::new(std::io::stdout().lock());
        match self.arguments.output {
            Output::Plain => self.write_plain(&mut stdout)?,
            Output::Json => writeln!(stdout, "{}", self.json())?,
        }
        stdout.flush()?;
        if let Some((_, error)) = &self.outcome.first_error {
            let count = self.outcome.error_count();
            say(format!("pinion: {count} calls failed, the first one with: {error}"));
        }
        for (rate, how) in self.missed_rates() {
            say(format!("pinion: missed the rate of {rate} operations/s: {how}"));
        }
        Ok(())
    }

    /// The rates that the run did not keep, each with an explanation.
    #[expect(clippy::cast_precision_loss, reason = "for people; counts are far below 2^53")]
    fn missed_rates(&self) -> Vec<(u64, String)> {
        let Self { arguments, outcome } = self;
        if let (Workload::Load, &[rate]) = (arguments.workload, &arguments.rate[..]) {
            // A load gives up no record, so it takes longer instead.
            let last_calls = (arguments.batch * arguments.threads) as u64;
            let planned = (outcome.operations + last_calls) as f64 / rate as f64;
            let is_late = outcome.elapsed.saturating_sub(LATE_MAX).as_secs_f64() > planned;
            let how = format!("the load reached {:.0}", self.rate());
            return is_late.then_some((rate, how)).into_iter().collect();
        }
        let advice = "lower --rate, or raise --connections or --depth";
        (arguments.rate.iter().zip(&outcome.missed))
            .filter(|(_, missed)| **missed > 0)
            .map(|(rate, missed)| (*rate, format!("{missed} were due and not sent; {advice}")))
            .collect()
    }

    #[expect(clippy::cast_precision_loss, reason = "for people; counts are far below 2^53")]
    fn rate(&self) -> f64 {
        self.outcome.operations as f64 / self.outcome.elapsed.as_secs_f64().max(f64::EPSILON)
    }

    fn write_plain(&self, out: &mut impl std::io::Write) -> std::io::Result<()> {
        let Outcome { elapsed, operations, not_found, busy, .. } = self.outcome;
        let (rate, errors) = (self.rate(), self.outcome.error_count());
        let workload = self.workload();
        write!(
            out,
            "workload {workload}: {rate:.0} operations/s, {operations} in {elapsed:.2?}; "
        )?;
        write!(out, "{not_found} not found, {busy} times busy, {errors} errors")?;
        if let missed @ 1.. = self.outcome.missed_count() {
            write!(out, ", {missed} missed")?;
        }
        writeln!(out, "{}", if self.outcome.is_interrupted { "; interrupted" } else { "" })?;
        for (kind, count) in &self.outcome.errors {
            writeln!(out, "{kind}: {count}")?;
        }
        write!(out, "{:<26}{:>10}", "latency in us", "calls")?;
        for (name, _) in NAMED {
            write!(out, "{name:>10}")?;
        }
        writeln!(out, "{:>10}", "max")?;
        for (tag, histogram) in &self.outcome.latencies {
            write!(out, "{tag:<26}{:>10}", histogram.len())?;
            for (_, quantile) in NAMED {
                write!(out, " {:>9.1}", micros(histogram.value_at_quantile(quantile)))?;
            }
            writeln!(out, " {:>9.1}", micros(histogram.max()))?;
        }
        Ok(())
    }

    fn workload(&self) -> String {
        format!("{:?}", self.arguments.workload).to_lowercase()
    }

    /// Settings and figures.
    pub(super) fn json(&self) -> Value {
        let arguments = self.arguments;
        let (mut latencies, mut service_times) = (Map::new(), Map::new());
        for (tag, histogram) in &self.outcome.latencies {
            match tag.strip_suffix(SERVICE) {
                Some(kind) => service_times.insert(kind.to_owned(), full(histogram)),
                None => latencies.insert(tag.clone(), full(histogram)),
            };
        }
        json!({
            "workload": self.workload(),
            "distribution": format!("{:?}", arguments.distribution).to_lowercase(),
            "key_choice": "ycsb",
            "records": arguments.records,
            "value_size_bytes": arguments.value_size,
            "threads": arguments.threads,
            "connections": arguments.connections,
            "depth": arguments.depth,
            "batch": arguments.batch,
            "serializable": arguments.serializable,
            "rate": arguments.rate,
            "seed": arguments.seed,
            "seconds": self.outcome.elapsed.as_secs_f64(),
            "operations": self.outcome.operations,
            "operations_per_second": self.rate(),
            "not_found": self.outcome.not_found,
            "busy": self.outcome.busy,
            "errors": self.outcome.error_count(),
            "errors_by_kind": self.outcome.errors,
            "missed": self.outcome.missed_count(),
            "missed_rate": !self.missed_rates().is_empty(),
            "interrupted": self.outcome.is_interrupted,
            "latency_us": latencies,
            "service_time_us": service_times,
        })
    }
}
