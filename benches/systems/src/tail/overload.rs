//! Successes under overload, from one program and from many. docs/performance.md has the method.
//!
//! Each row of the table has a new store, and measures its own capacity.
//!
//! - `workload` has the loads;
//! - `generator` makes the command of a client: `pinion bench`, or a Go program;
//! - `bed` has a row's store with its quota, and runs the clients;
//! - `outcomes` computes the figures from their reports.

mod bed;
mod generator;
mod outcomes;
mod workload;

use self::bed::Bed;
use self::generator::{Generator, Pace, Route};
use self::outcomes::{Overload, RECOVERY_STEPS, STEPS_PER_DEADLINE, Steps};
use self::workload::Workload;
use super::Bench;
use crate::bounds::{Bound, Verdicts, print_header};
use anyhow::{Context, Result, ensure};
use clap::{Args, value_parser};
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(1);
const SHORT_DEADLINE: Duration = Duration::from_millis(200);
/// Each multiple of the capacity, and the share of the capacity that must then succeed.
const FLOORS: [(f64, f64); 2] = [(3.0, 0.7), (10.0, 0.5)];
/// The share of an overload's calls that may end undetermined.
const UNDETERMINED_MAX: f64 = 0.01;
/// The share of the planned rate that a client must offer, or the row proves nothing.
const OFFERED_MIN: f64 = 0.95;
/// No call may fail at this share of the capacity, which lasts for so many steps.
const MODERATE: f64 = 0.7;
const MODERATE_STEPS: usize = 2 * STEPS_PER_DEADLINE;
/// A closed loop lasts for so many deadlines, because the windows of its clients must open first.
const CLOSED_DEADLINES: u32 = 3;
/// The load after an overload, as a share of the capacity.
const LIGHT: f64 = 0.2;

/// The rows of the table.
#[derive(Args)]
pub(super) struct OverloadArguments {
    /// The loads, with commas between them
    #[arg(long, value_delimiter = ',', default_value = "transfer,lock,add,put")]
    rows: Vec<Workload>,
    /// The clients
    #[arg(long, value_delimiter = ',', default_value = "rust,go")]
    routes: Vec<Route>,
    /// The numbers of programs that share a load
    #[arg(long, value_delimiter = ',', default_value = "1,64")]
    #[arg(value_parser = value_parser!(u32).range(1..=4096))]
    programs: Vec<u32>,
    /// Seconds of each overload. The successes of the first two and of the last one do not count
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u8).range(4..))]
    overload_seconds: u8,
    /// The store's share of a processor, so that one process can overload it; by default each load
    /// has its own. It needs the right to make a control group, unless it is 100
    #[arg(long, value_name = "PERCENT", value_parser = value_parser!(u32).range(2..=100))]
    quota: Option<u32>,
}

/// The figures of one row.
struct Row {
    /// Calls a second.
    capacity: f64,
    /// The callers of the closed loop that has reached the capacity.
    callers: u32,
    /// The share of the calls that have not succeeded at the moderate load.
    moderate_failures: f64,
    /// One for each of [`FLOORS`].
    overloads: Vec<Overload>,
}

pub(super) fn measure(bench: &Bench, verdicts: &mut Verdicts) -> Result<()> {
    let arguments = &bench.arguments.overload;
    let generators = arguments.routes.iter().map(|route| Generator::new(*route, &bench.pinion));
    let generators: Vec<Generator> = generators.collect::<Result<_>>()?;
    println!("\nOffered calls and successes are multiples of the capacity.");
    let mut columns = ["quota", "capacity (callers)"].map(str::to_owned).to_vec();
    columns.push(format!("fail at {MODERATE}"));
    for (multiple, _) in FLOORS {
        let names = ["offered", "successes", "undetermined", "recovery"];
        columns.extend(names.map(|name| format!("{multiple}×: {name}")));
    }
    columns.push("misses".to_owned());
    print_header("load, client, programs", &columns.iter().map(String::as_str).collect::<Vec<_>>());

    let mut missed_rows: u32 = 0;
    for &workload in &arguments.rows {
        let percent = arguments.quota.unwrap_or(workload.quota_percent());
        for generator in &generators {
            for &programs in &arguments.programs {
                let name = format!("{}, {}, {programs}", workload.name(), generator.name());
                eprintln!("{name}");
                let bed = Bed::start(bench, workload, generator, percent)?;
                let row = Row::measure(bench, &bed, programs).with_context(|| name.clone())?;
                let misses = row.misses();
                missed_rows += u32::from(!misses.is_empty());
                println!("| {name} | {percent} % | {} | {} |", row.cells(), misses.join(", "));
            }
        }
    }
    let bound = if bench.arguments.short { Bound::NONE } else { Bound::floor(0.0).exact() };
    verdicts.add("overloads with a miss".to_owned(), missed_rows.into(), bound);
    Ok(())
}

impl Row {
    fn measure(bench: &Bench, bed: &Bed, programs: u32) -> Result<Self> {
        let deadline = if bench.arguments.short { SHORT_DEADLINE } else { DEADLINE };
        let (capacity, callers) = find_capacity(bench, bed, programs, CLOSED_DEADLINES * deadline)?;
        let offer = |multiples: &[f64]| {
            let rates = multiples.iter().map(|multiple| multiple * capacity).collect();
            let steps = Steps::of(&bed.run(&Pace::Open { programs, rates, deadline })?)?;
            eprintln!("  {}×: {steps}", multiples[0]);
            anyhow::Ok(steps)
        };
        let moderate_failures = offer(&[MODERATE; MODERATE_STEPS])?.failures();
        let length = usize::from(bench.arguments.overload.overload_seconds) * STEPS_PER_DEADLINE;
        let mut overloads = Vec::new();
        for (multiple, _) in FLOORS {
            let mut multiples = vec![multiple; length];
            multiples.extend([LIGHT; RECOVERY_STEPS]);
            overloads.push(offer(&multiples)?.overload(length, capacity, deadline));
        }
        Ok(Self { capacity, callers, moderate_failures, overloads })
    }

    fn cells(&self) -> String {
        let mut cells = vec![
            format!("{:.0} ({})", self.capacity, self.callers),
            format!("{:.2} %", 100.0 * self.moderate_failures),
        ];
        for overload in &self.overloads {
            let recovery = overload.recovery.map(|time| format!("{:.1} s", time.as_secs_f64()));
            cells.extend([
                format!("{:.2}", overload.offered),
                format!("{:.2}", overload.successes),
                format!("{:.2} %", 100.0 * overload.undetermined),
                recovery.unwrap_or_else(|| "none".to_owned()),
            ]);
        }
        cells.join(" | ")
    }

    /// The names of the figures that miss their bounds.
    fn misses(&self) -> Vec<String> {
        let mut misses = Vec::new();
        if self.moderate_failures > 0.0 {
            misses.push(format!("**fail at {MODERATE}**"));
        }
        for (overload, (multiple, floor)) in self.overloads.iter().zip(FLOORS) {
            let checks = [
                ("offered", overload.offered >= OFFERED_MIN * multiple),
                ("successes", overload.successes >= floor),
                ("undetermined", overload.undetermined <= UNDETERMINED_MAX),
                ("recovery", overload.recovery.is_some()),
                ("other errors", !overload.has_other_errors),
            ];
            let broken = checks.into_iter().filter(|(_, holds)| !holds);
            misses.extend(broken.map(|(name, _)| format!("**{multiple}×: {name}**")));
        }
        misses
    }
}

/// The best rate of the closed loops, and the callers that have reached it.
fn find_capacity(bench: &Bench, bed: &Bed, programs: u32, time: Duration) -> Result<(f64, u32)> {
    let mut best = (0.0, 0);
    for wanted in bench.sample(bed.workload().callers()) {
        // With a caller in each program, a busy key may be past its best rate already.
        let programs = programs.min(wanted);
        let depth = wanted.div_ceil(programs);
        let report = bed.run(&Pace::Closed { programs, depth, time, deadline: DEADLINE })?;
        let rate = report["operations_per_second"].as_f64().context("the report has no rate")?;
        let callers = programs * depth;
        eprintln!("  {callers} callers: {rate:.0} a second");
        if rate > best.0 {
            best = (rate, callers);
        }
    }
    ensure!(best.0 > 0.0, "no call of a closed loop has succeeded");
    Ok(best)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_names_each_bound_that_it_misses() {
        let at_floors = FLOORS.map(|(offered, successes)| Overload {
            offered,
            successes,
            undetermined: UNDETERMINED_MAX,
            recovery: Some(2 * DEADLINE),
            has_other_errors: false,
        });
        let mut row =
            Row { capacity: 1.0, callers: 1, moderate_failures: 0.0, overloads: at_floors.into() };
        assert_eq!(row.misses().join(" "), "");
        row.moderate_failures = 0.001;
        row.overloads[0].successes = 0.69;
        row.overloads[0].has_other_errors = true;
        row.overloads[1].offered = 9.0;
        row.overloads[1].undetermined = 0.011;
        row.overloads[1].recovery = None;
        assert_eq!(
            row.misses().join(", ").replace('*', ""),
            "fail at 0.7, 3×: successes, 3×: other errors, 10×: offered, 10×: undetermined, \
             10×: recovery"
        );
    }
}
