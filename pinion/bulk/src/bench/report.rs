//! What a run came to, for people and as JSON.

mod plain;

use super::outcome::{Outcome, Tally};
use super::plan::Plan;
use super::route::Route;
use super::schedule::LATE_MAX;
use super::{bottleneck, real, say, tail};
use crate::options::bench::Arrivals;
use crate::reports::{Attribution, FAILED, HELD, SERVICE, Step, TRANSACTIONS, brief, full};
use hdrhistogram::Histogram;
use pinion_console::exit;
use pinion_console::printer::Output;
use serde_json::{Map, Value, json};
use std::io::{self, Write};

/// A run warns if one in so many of its reads found nothing.
const NOT_FOUND_ONE_IN: u64 = 100;
/// A replay warns if its order of keys makes up so much of the calls' time.
const ORDER_PERCENT_MIN: f64 = 20.0;

/// An outcome with what was asked for.
pub(super) struct Report<'a> {
    plan: &'a Plan,
    outcome: &'a Outcome,
    route: Route,
    pub(super) whole: Tally,
}

impl<'a> Report<'a> {
    pub(super) fn new(plan: &'a Plan, outcome: &'a Outcome, route: Route) -> Self {
        Self { plan, outcome, route, whole: outcome.whole() }
    }

    pub(super) fn print(&self) -> anyhow::Result<()> {
        let mut stdout = io::BufWriter::new(io::stdout().lock());
        match self.plan.options.output {
            Output::Plain => self.write_plain(&mut stdout)?,
            Output::Json => writeln!(stdout, "{}", self.json())?,
        }
        stdout.flush()?;
        for warning in self.warnings() {
            say(format!("warning: {warning}"));
        }
        if let Some((_, error)) = &self.outcome.first_error {
            let count = self.outcome.error_count();
            say(format!("pinion: {count} calls failed, the first one with: {error}"));
        }
        if let Some(error) = &self.outcome.bad_input {
            say(format!("pinion: {error}"));
        }
        match &self.plan.options.find_rate {
            Some(_) if self.outcome.is_interrupted => say("pinion: no rate was confirmed"),
            Some(limit) if self.found().is_none() => {
                let is_late = self.outcome.steps.iter().any(|step| step.is_confirmation);
                let how = if is_late { " in a long run" } else { "" };
                say(format!("pinion: no rate that was tried keeps {}{how}", limit.text));
            }
            Some(_) => {}
            None => self.missed_rates().iter().for_each(|how| say(format!("pinion: missed {how}"))),
        }
        Ok(())
    }

    /// The reasons why the figures of a run that went well may mislead.
    pub(super) fn warnings(&self) -> Vec<String> {
        let Tally { reads, not_found, .. } = self.whole;
        let absent = (not_found > reads / NOT_FOUND_ONE_IN).then(|| {
            format!("{not_found} of {reads} reads found nothing, and such reads are cheap.")
        });
        let neighbours = self.outcome.neighbours.filter(|count| *count > 0);
        let shared =
            neighbours.map(|it| format!("Other benchmarks used the cluster, {it} at most."));
        let sizes = &self.plan.shape.value_size;
        let other_size = (self.outcome.achieved.found.value_size())
            .filter(|it| self.plan.has_one_set() && !(sizes.min()..=sizes.max()).contains(it))
            .map(|it| format!("Reads found {it} B on average, not the size that was asked for."));
        let waits = bottleneck::order_share(&self.whole) * 100.0;
        let order = (waits >= ORDER_PERCENT_MIN).then(|| {
            format!(
                "Calls spent {waits:.0}% of their time waiting to keep the order of their keys."
            )
        });
        let threads = self.plan.options.threads;
        let processors = self.plan.processors;
        let crowded = (threads > processors).then(|| {
            format!("The client has {threads} threads, and processors for {processors} of them.")
        });
        let others = [absent, shared, other_size, order, crowded].into_iter().flatten();
        others.chain(tail::warnings(&self.outcome.steps)).chain(self.late_search()).collect()
    }

    /// Says so if the client's own lateness has ended a search.
    fn late_search(&self) -> Option<String> {
        let limit = self.plan.options.find_rate.as_ref()?;
        let step = self.telling_step();
        let rate = step.rate.filter(|_| step.is_kept == Some(false))?;
        limit.is_broken_by_client(|tag| step.attribution(tag)).then(|| {
            format!(
                "The search was limited by the client's own lateness: at {rate}/s, the service \
                 times keep {}.",
                limit.text
            )
        })
    }

    /// The whole run's calls of one tag, or else all its answered calls.
    fn attribution(&self, tag: Option<&str>) -> Attribution {
        let held_us = Some(self.outcome.held_by_stores_us());
        Attribution::new(&self.whole.latencies, tag, held_us, self.outcome.elapsed.as_secs_f64())
    }

    /// The exit status. A search and a run with a deadline overload the stores on purpose, so their
    /// calls may fail.
    pub(super) fn status(&self) -> u8 {
        match self.found() {
            None if self.outcome.bad_input.is_some() => exit::USAGE,
            None if self.whole.offered.is_served() => 0,
            None if !self.outcome.errors.is_empty() => exit::ERROR,
            None if self.plan.options.find_rate.is_some() => exit::NOT_FOUND,
            _ => 0,
        }
    }

    /// The parts of the log that have one rate each.
    pub(super) fn steps(&self) -> Vec<Step> {
        let step = |&Tally { rate, start, end, missed, .. }: &Tally| {
            Some(Step { rate: rate?, start, end, missed })
        };
        self.outcome.steps.iter().filter_map(step).collect()
    }

    /// The rate that a search has confirmed.
    fn found(&self) -> Option<u64> {
        let last = self.outcome.steps.last()?;
        last.rate.filter(|_| last.is_confirmation && last.is_kept == Some(true))
    }

    /// The step that tells what limited the run: that of the highest rate, or in a search the next
    /// one above the result that failed.
    fn telling_step(&self) -> &Tally {
        let (steps, found) = (self.outcome.steps.iter(), self.found());
        let above = steps.clone().filter(|step| step.is_kept == Some(false) && step.rate > found);
        let step = above.min_by_key(|step| step.rate).or(steps.max_by_key(|step| step.rate));
        step.unwrap_or(&self.whole)
    }

    /// The rates that the run did not keep, each with an explanation.
    fn missed_rates(&self) -> Vec<String> {
        let explain = |step: &Tally| {
            let late = step.lateness.as_ref()?.value_at_quantile(0.9);
            let how = match step.missed {
                // A run without a time limit gives up no call, so it takes longer instead.
                0 if !self.plan.is_timed
                    && (u128::from(late) > LATE_MAX.as_nanos() || self.ran_over()) =>
                {
                    format!("the run reached {:.0}", self.rate())
                }
                0 => return None,
                missed => format!("{missed} were due and not sent"),
            };
            let advice: &str = match self.plan.options.deadline {
                // Such a run does not wait for the stores, so they have held no call back.
                Some(_) => "The client could not offer that much: raise --threads.",
                None => bottleneck::limit(step, self.plan).1,
            };
            Some(match step.rate {
                Some(rate) => format!("the rate of {rate} operations/s: {how}. {advice}"),
                None => format!("the pace of the trace: {how}. {advice}"),
            })
        };
        self.outcome.steps.iter().filter_map(explain).collect()
    }

    /// Whether the operations took longer than their rate allows.
    fn ran_over(&self) -> bool {
        let options = &self.plan.options;
        let mut last_calls = (options.batch * options.threads) as u64;
        if options.arrivals == Arrivals::Random {
            // Four standard deviations of the slowest thread's count.
            last_calls += 4 * last_calls.saturating_mul(self.whole.operations).isqrt();
        }
        let seconds = self.outcome.elapsed.saturating_sub(LATE_MAX).as_secs_f64();
        self.whole
            .rate
            .is_some_and(|it| seconds * real(it) > real(self.whole.operations + last_calls))
    }

    fn rate(&self) -> f64 {
        real(self.whole.operations) / self.outcome.elapsed.as_secs_f64().max(f64::EPSILON)
    }

    fn offered_json(&self, step: &Tally) -> Option<Value> {
        self.plan.options.deadline.map(|_| step.offered.json(step.planned_length()))
    }

    fn step_json(&self, step: &Tally) -> Value {
        let answered = step.attribution(None);
        let tags = step.latencies.keys();
        let kinds: Value = tags.map(|tag| (tag, step.attribution(Some(tag)).json(brief))).collect();
        json!({
            "rate": step.rate,
            "start_seconds": step.start.as_secs_f64(),
            "end_seconds": step.end.as_secs_f64(),
            "seconds": step.length().as_secs_f64(),
            "operations": step.operations,
            "calls_per_second": step.per_second(answered.calls.len()),
            "operations_per_second": step.per_second(step.operations),
            "errors": step.latencies.get(FAILED).map_or(0, Histogram::len),
            "missed": step.missed,
            "outcomes": self.offered_json(step),
            "reads": step.reads,
            "not_found": step.not_found,
            "retries": step.retries,
            TRANSACTIONS: step.transactions(&self.plan.shape).json(),
            "calls_in_flight_max": step.calls_in_flight_max,
            "latency_us": answered.json(brief),
            "latency_us_by_kind": kinds,
            "lateness_us": step.lateness.as_ref().map(brief),
            HELD: bottleneck::held_by_stores_us(step),
            "processor": bottleneck::json(step, self.plan),
            "keeps_limit": step.is_kept,
            "confirmation": step.is_confirmation,
        })
    }

    /// Settings and figures.
    pub(super) fn json(&self) -> Value {
        let Self { plan, outcome, route, whole } = self;
        let options = &plan.options;
        let (mut latencies, mut service_times) = (Map::new(), Map::new());
        for (tag, histogram) in &whole.latencies {
            match tag.strip_suffix(SERVICE) {
                Some(kind) => service_times.insert(kind.to_owned(), full(histogram)),
                None => latencies.insert(tag.clone(), self.attribution(Some(tag)).json(full)),
            };
        }
        let distribution = match (&plan.trace, &plan.shape.script) {
            (Some(_), _) => "trace".to_owned(),
            (None, Some(_)) => "by set".to_owned(),
            (None, None) => plan.shape.choice.to_string(),
        };
        let mut summary = json!({
            "workload": plan.shape.name,
            "distribution": distribution,
            "key_choice": "ycsb",
            "records": plan.trace.is_none().then_some(options.records),
            "value_size_bytes": plan.has_one_set().then_some(options.value_size),
            "threads": options.threads,
            "connections": options.connections,
            "depth": options.depth,
            "batch": options.batch,
            "serializable": options.serializable,
            "rate": options.rate,
            "seed": options.seed,
            "options": plan.json(),
            "achieved": outcome.achieved.json(options.records),
            "seconds": outcome.elapsed.as_secs_f64(),
            "operations": whole.operations,
            "operations_per_second": self.rate(),
            "reads": whole.reads,
            "not_found": whole.not_found,
            "retries": whole.retries,
            "busy": outcome.busy,
            "errors": outcome.error_count(),
            "errors_by_kind": outcome.errors,
            "missed": whole.missed,
            "missed_rate": !self.missed_rates().is_empty(),
            "neighbours": outcome.neighbours,
            "interrupted": outcome.is_interrupted,
            "calls_in_flight_max": whole.calls_in_flight_max,
            "latency_us": latencies,
            "service_time_us": service_times,
            "lateness_us": whole.lateness.as_ref().map(brief),
            "processor": bottleneck::json(self.telling_step(), plan),
        });
        summary["route"] = route.name().into();
        summary["route_text"] = route.text().into();
        summary[TRANSACTIONS] = whole.transactions(&plan.shape).json();
        summary["outcomes"] = self.offered_json(whole).into();
        summary[HELD] = outcome.held_by_stores_us().into();
        summary["warnings"] = self.warnings().into();
        if !options.rate.is_empty() {
            summary["steps"] = outcome.steps.iter().map(|step| self.step_json(step)).collect();
        }
        if let Some(limit) = &options.find_rate {
            summary["search"] = json!({ "limit": limit.text, "rate": self.found() });
        }
        summary
    }
}
