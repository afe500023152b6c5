//! The counts of a measurement, step by step.

use super::achieved::Achieved;
use super::bottleneck::{ClientUsage, held_by_stores_us};
use super::offered::Offered;
use super::plan::Plan;
use super::real;
use super::shape::{Kind, Shape};
use super::stores::Usage;
use crate::reports::{Attribution, Latencies, TransactionCounts, Transactions, add, histogram};
use hdrhistogram::Histogram;
use pinion_client::{Error, Refusal};
use pinion_runtime::Instant;
use std::collections::BTreeMap;
use std::time::Duration;

/// What a measurement came to.
#[derive(Default)]
pub(super) struct Outcome {
    /// From the origin of its times to its end.
    pub(super) elapsed: Duration,
    /// One for each rate, or else a single one.
    pub(super) steps: Vec<Tally>,
    pub(super) achieved: Achieved,
    pub(super) busy: u64,
    /// How many calls failed, by kind of error.
    pub(super) errors: BTreeMap<&'static str, u64>,
    pub(super) first_error: Option<(Instant, Error)>,
    /// Why a trace could not be read to its end.
    pub(super) bad_input: Option<String>,
    pub(super) is_interrupted: bool,
    /// The most other benchmarks that were seen on the cluster at once.
    pub(super) neighbours: Option<usize>,
}

/// The counts of one step, or of several together. A call counts for the step in which it was due.
#[derive(Clone, Default)]
pub(super) struct Tally {
    pub(super) rate: Option<u64>,
    pub(super) start: Duration,
    pub(super) end: Duration,
    last_answer: Duration,
    pub(super) operations: u64,
    pub(super) reads: u64,
    pub(super) not_found: u64,
    /// The tries of transactions beyond their first.
    pub(super) retries: u64,
    /// The counts of a script's transactions, by the index of their tag.
    by_tag: Vec<TransactionCounts>,
    /// Operations that were due and were never sent.
    pub(super) missed: u64,
    /// What became of the operations, in a run with `--deadline`.
    pub(super) offered: Offered,
    /// The sum over the threads.
    pub(super) calls_in_flight_max: u64,
    /// How long a thread held due calls back, because it had too many in flight.
    pub(super) held: Duration,
    /// How long the calls that the previous step held back kept the stores busy in this one.
    pub(super) inherited: Duration,
    /// How long a trace's calls have waited for earlier calls of their keys, added up.
    pub(super) order_waits: Duration,
    /// How long a thread waited for lines of a trace that were due.
    pub(super) starved: Duration,
    /// Whether a call failed while the client could open no socket.
    pub(super) lacks_descriptors: bool,
    /// Nanoseconds from when a call was due until it was sent, in an open loop.
    pub(super) lateness: Option<Histogram<u64>>,
    pub(super) latencies: Latencies,
    pub(super) client: ClientUsage,
    pub(super) stores: Option<Usage>,
    /// The largest share of the time that a host stole from the client or from a store.
    pub(super) stolen: f64,
    /// Whether the step kept the limit of a search.
    pub(super) is_kept: Option<bool>,
    /// Whether the step is one of the long runs at the end of a search.
    pub(super) is_confirmation: bool,
}

impl Outcome {
    /// The empty counts of one thread.
    pub(super) fn new(plan: &Plan) -> Self {
        let ((count, length), mut rates) = (plan.steps(), plan.options.rate.iter());
        let length = length.unwrap_or(Duration::MAX);
        let step = |index| Tally {
            rate: rates.next().copied(),
            start: length * index,
            end: length * (index + 1),
            lateness: plan.is_open_loop().then(histogram),
            ..Tally::default()
        };
        Self { steps: (0..count).map(step).collect(), ..Self::default() }
    }

    /// The step that has this time.
    pub(super) fn step_at(&mut self, time: Duration) -> &mut Tally {
        let index = self.steps[1..].partition_point(|step| step.start <= time);
        &mut self.steps[index]
    }

    /// Adds the counts of another thread.
    pub(super) fn merge(&mut self, mut thread: Self) {
        if !self.steps.is_empty() {
            for (all, part) in self.steps.iter_mut().zip(thread.steps.drain(..)) {
                all.calls_in_flight_max += part.calls_in_flight_max;
                all.add(&part);
            }
        }
        self.append(thread);
    }

    /// Adds a later measurement with the same origin, whose steps follow.
    pub(super) fn append(&mut self, other: Self) {
        self.elapsed = self.elapsed.max(other.elapsed);
        self.steps.extend(other.steps);
        self.achieved.merge(&other.achieved);
        self.busy += other.busy;
        for (kind, count) in other.errors {
            *self.errors.entry(kind).or_default() += count;
        }
        let errors = self.first_error.take().into_iter().chain(other.first_error);
        self.first_error = errors.min_by_key(|(time, _)| *time);
        self.bad_input = self.bad_input.take().or(other.bad_input);
        self.neighbours = self.neighbours.max(other.neighbours);
        self.is_interrupted |= other.is_interrupted;
    }

    /// Gives the steps their latencies, drops those that never began, and moves all times by
    /// `offset`.
    pub(super) fn complete(&mut self, offset: Duration, latencies: Vec<Latencies>) {
        self.steps.retain(|step| step.start < self.elapsed);
        let mut backlog = Duration::ZERO;
        for (step, latencies) in self.steps.iter_mut().zip(latencies) {
            step.inherited = backlog;
            backlog = step.last_answer.saturating_sub(step.end).min(step.held);
            step.latencies = latencies;
            step.start += offset;
            step.end = step.end.min(self.elapsed) + offset;
            step.last_answer += offset;
        }
        if !self.steps.is_empty() {
            self.elapsed += offset;
        }
    }

    /// All steps together.
    pub(super) fn whole(&self) -> Tally {
        let mut whole = self.steps.first().cloned().unwrap_or_default();
        for step in self.steps.iter().skip(1) {
            whole.add(step);
        }
        whole
    }

    /// The microseconds for which the stores held calls back, in all steps.
    pub(super) fn held_by_stores_us(&self) -> u64 {
        self.steps.iter().map(held_by_stores_us).fold(0, u64::saturating_add)
    }

    pub(super) fn error_count(&self) -> u64 {
        self.errors.values().sum()
    }
}

impl Tally {
    pub(super) fn note_call(&mut self, in_flight: u64, late: Duration, done: Duration) {
        self.calls_in_flight_max = self.calls_in_flight_max.max(in_flight);
        self.last_answer = done;
        if let Some(lateness) = &mut self.lateness {
            lateness.saturating_record(u64::try_from(late.as_nanos()).unwrap_or(u64::MAX));
        }
    }

    /// Counts a transaction of a script that has ended after so many tries.
    pub(super) fn note_transaction(&mut self, tag: usize, tries: u64, error: Option<&Error>) {
        let counts = self.counts_of(tag);
        counts.retries += tries.saturating_sub(1);
        match error {
            None => counts.commits += 1,
            Some(error) if error.is_undetermined() => counts.unknown += 1,
            Some(_) => counts.aborts += 1,
        }
    }

    /// The counts of each transaction of a script, even of one that was never drawn.
    pub(super) fn transactions(&self, shape: &Shape) -> Transactions {
        if !shape.has(&[Kind::Scripted]) {
            return Transactions::default();
        }
        let scripted = shape.tags().into_iter().enumerate().skip(Kind::ALL.len());
        scripted
            .map(|(tag, name)| (name, self.by_tag.get(tag).copied().unwrap_or_default()))
            .collect()
    }

    fn counts_of(&mut self, tag: usize) -> &mut TransactionCounts {
        if self.by_tag.len() <= tag {
            self.by_tag.resize(tag + 1, TransactionCounts::default());
        }
        &mut self.by_tag[tag]
    }

    /// A step lasts until its last answer, so a backlog that is worked off late lowers its rate.
    pub(super) fn length(&self) -> Duration {
        self.end.max(self.last_answer).saturating_sub(self.start)
    }

    /// The time in which the step sent its calls.
    pub(super) fn planned_length(&self) -> Duration {
        self.end.saturating_sub(self.start)
    }

    pub(super) fn per_second(&self, count: u64) -> f64 {
        real(count) / self.length().as_secs_f64().max(f64::EPSILON)
    }

    /// A step's calls of one tag, or else all its answered calls.
    pub(super) fn attribution(&self, tag: Option<&str>) -> Attribution {
        let held_us = Some(held_by_stores_us(self));
        Attribution::new(&self.latencies, tag, held_us, self.length().as_secs_f64())
    }

    fn add(&mut self, other: &Self) {
        self.end = self.end.max(other.end);
        self.last_answer = self.last_answer.max(other.last_answer);
        self.operations += other.operations;
        self.reads += other.reads;
        self.not_found += other.not_found;
        self.retries += other.retries;
        for (tag, counts) in other.by_tag.iter().enumerate() {
            self.counts_of(tag).add(*counts);
        }
        self.offered.add(other.offered);
        self.missed = self.missed.saturating_add(other.missed);
        self.calls_in_flight_max = self.calls_in_flight_max.max(other.calls_in_flight_max);
        self.order_waits += other.order_waits;
        self.starved = self.starved.max(other.starved);
        self.lacks_descriptors |= other.lacks_descriptors;
        self.held = self.held.max(other.held);
        if let (Some(all), Some(part)) = (&mut self.lateness, &other.lateness) {
            all.add(part).expect("both have the same bounds");
        }
        for (tag, part) in &other.latencies {
            add(&mut self.latencies, tag, part);
        }
        self.client.add(other.client);
    }
}

/// What an error is counted as.
pub(super) fn error_kind(error: &Error) -> &'static str {
    match error {
        _ if error.code() == Some(pinion_client::ErrorCode::RateLimited) => "over the user's limit",
        Error::Refused(Refusal::ServerBusy { .. }) => "server busy",
        Error::Refused(Refusal::DiskFull) => "disk full",
        _ if error.quota().is_some() => "quota exceeded",
        Error::Refused(_) => "refused",
        _ if error.is_undetermined() => "outcome unknown",
        _ if error.is_retryable() => "transaction conflict",
        Error::Txn(_) | Error::Compute(_) => "transaction refused",
        Error::TimedOut { .. } => "timed out",
        Error::Unreachable { .. } => "unreachable",
        _ => "other",
    }
}
