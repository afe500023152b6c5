//! A run's figures for a terminal of 80 columns.

use super::Report;
use crate::bench::offered::Fate;
use crate::bench::outcome::{Outcome, Tally};
use crate::bench::{Interface, bottleneck, real};
use crate::reports::{FAILED, FOOTNOTE, TransactionTable, latency_text, short_count};
use hdrhistogram::Histogram;
use pinion_console::table::Table;
use pinion_types::cold_sort::ColdSort as _;
use serde_json::Value;
use std::io::{self, Write};

/// The latencies of each kind of calls.
const OF_KIND: [&str; 6] = ["p50", "p90", "p99", "p99.9", "p99.99", "max"];
/// The latencies of each rate.
const OF_RATE: [&str; 4] = ["p50", "p99", "p99.9", "max"];

impl Report<'_> {
    pub(super) fn write_plain(&self, out: &mut impl Write) -> io::Result<()> {
        let options = &self.plan.options;
        self.write_counts(out)?;
        let table = if options.rate.len() > 1 { self.rates() } else { self.kinds() };
        let text = table.text();
        write!(out, "\n{text}")?;
        if text.contains('*') {
            writeln!(out, "{FOOTNOTE}")?;
        }
        writeln!(out)?;
        if let Some(transactions) = self.transactions().text() {
            writeln!(out, "{transactions}")?;
        }
        if options.deadline.is_some() {
            writeln!(out, "{}", self.outcomes().text())?;
        }
        if options.workload_file.is_some() || options.trace.is_some() {
            writeln!(out, "achieved: {}", listed(&self.outcome.achieved.json(options.records)))?;
        }
        writeln!(out, "route: {}", self.route.text())?;
        let step = self.telling_step();
        let (limit, advice) = bottleneck::limit(step, self.plan);
        let at = step.rate.map_or_default(|rate| format!(" at {rate}/s"));
        writeln!(out, "limit{at}: {limit}\n{advice}")?;
        let processor = bottleneck::json(step, self.plan);
        let [client, stores] = ["client", "stores"].map(|side| {
            let time = processor[format!("{side}_us_per_operation")].as_f64();
            match time.zip(processor[format!("{side}_busy")].as_f64()) {
                Some((time, busy)) => format!("{time:.1}us ({:.0}% busy)", busy * 100.0),
                None => "unknown".to_owned(),
            }
        });
        writeln!(out, "CPU per operation: client {client}, stores {stores}")?;
        if let Some((limit, rate)) = options.find_rate.as_ref().zip(self.found()) {
            writeln!(out, "the highest rate that keeps {}: {rate} operations/s", limit.text)?;
        }
        Ok(())
    }

    fn write_counts(&self, out: &mut impl Write) -> io::Result<()> {
        let Outcome { elapsed, busy, .. } = self.outcome;
        let Tally { operations, not_found, retries, .. } = self.whole;
        write!(out, "workload {}: ", pinion_console::text::name(&self.plan.shape.name))?;
        match self.plan.options.rate.len() {
            ..=1 => write!(out, "{:.0} operations/s, {operations}", self.rate())?,
            rates => write!(out, "{rates} rates, {operations} operations")?,
        }
        let interrupted = if self.outcome.is_interrupted { "; interrupted" } else { "" };
        writeln!(out, " in {elapsed:.2?}{interrupted}")?;
        let errors = self.outcome.error_count();
        write!(out, "{not_found} not found, {busy} times busy, {errors} errors")?;
        if self.plan.interface == Interface::Txn {
            write!(out, ", {retries} retries")?;
        }
        if let missed @ 1.. = self.whole.missed {
            write!(out, ", {missed} missed")?;
        }
        writeln!(out)?;
        self.outcome.errors.iter().try_for_each(|(kind, count)| writeln!(out, "{kind}: {count}"))
    }

    fn kinds(&self) -> Table {
        let mut table = Table::new(&[&["latency", "calls"], &OF_KIND[..]].concat());
        let mut add = |tag: &str, calls: u64, cells: [String; OF_KIND.len()]| {
            table
                .row([tag.to_owned(), short_count(real(calls))].into_iter().chain(cells).collect());
        };
        for tag in self.whole.latencies.keys() {
            let times = self.attribution(Some(tag));
            add(tag, times.calls.len(), OF_KIND.map(|name| times.cell(name)));
        }
        if let Some(lateness) = &self.whole.lateness {
            add("lateness", lateness.len(), OF_KIND.map(|name| latency_text(lateness, name)));
        }
        table
    }

    /// The transactions of a script at each rate. Of a search, only the last rate is shown.
    fn transactions(&self) -> TransactionTable {
        let options = &self.plan.options;
        let steps = &self.outcome.steps;
        let skipped = if options.find_rate.is_some() { steps.len().saturating_sub(1) } else { 0 };
        let mut table = TransactionTable::new((options.rate.len() > 1).then_some("rate"));
        for step in &steps[skipped..] {
            let rate = short_count(real(step.rate.unwrap_or(0)));
            table.add(&rate, &step.transactions(&self.plan.shape), |tag| {
                step.attribution(Some(tag))
            });
        }
        table
    }

    /// The operations a second that each rate has sent, and what became of them.
    fn outcomes(&self) -> Table {
        let failures: &[(Fate, &str)] = &Fate::ALL[1..];
        let mut header: Vec<&str> = vec!["offered/s", "successes/s"];
        header.extend(failures.iter().map(|(_, name)| name));
        let mut table = Table::new(&header);
        for step in &self.outcome.steps {
            let rates = step.offered.rates(step.planned_length());
            let counts = failures.iter().map(|(fate, _)| real(step.offered.count(*fate)));
            table.row(rates.into_iter().chain(counts).map(short_count).collect());
        }
        table
    }

    /// A search misses operations on purpose, so it has its verdicts in that column.
    fn rates(&self) -> Table {
        let is_search = self.plan.options.find_rate.is_some();
        let last = [if is_search { "kept" } else { "missed" }, "errors", "limit"];
        let mut table = Table::new(&[&["rate", "reached"], &OF_RATE[..], &last].concat());
        let mut steps: Vec<_> = self.outcome.steps.iter().collect();
        if is_search {
            steps.cold_sort_by_key(|step| step.rate);
        }
        for step in steps {
            let times = step.attribution(None);
            let rates = [real(step.rate.unwrap_or(0)), step.per_second(step.operations)];
            let mut row = rates.map(short_count).to_vec();
            row.extend(OF_RATE.map(|name| times.cell(name)));
            row.push(match step.is_kept {
                Some(true) if step.is_confirmation => "yes".to_owned(),
                Some(true) => "probe".to_owned(),
                Some(false) => "no".to_owned(),
                None if is_search => "-".to_owned(),
                None => short_count(real(step.missed)),
            });
            row.push(short_count(real(step.latencies.get(FAILED).map_or(0, Histogram::len))));
            row.push(bottleneck::limit(step, self.plan).0.to_owned());
            table.row(row);
            if let Some(services) = times.service_row(&OF_RATE) {
                table.row(services);
            }
        }
        table
    }
}

/// The numbers of an object and of the objects in it, each with its name.
fn listed(object: &Value) -> String {
    let fields = object.as_object().into_iter().flatten().filter_map(|(name, value)| match value {
        Value::Object(_) => Some(listed(value)),
        _ => value.as_f64().map(|number| format!("{name} {number}")),
    });
    fields.collect::<Vec<_>>().join(", ")
}
