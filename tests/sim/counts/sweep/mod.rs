//! The sweep that finds cliffs: small steps that cost a large factor.
//!
//! A row varies one thing for one operation on one route. Each of its points is a new cluster,
//! whose cores have a capacity and whose disks have caps. The sweep prints the figures of each
//! point, and marks those that jump from the neighbouring point. A mark fails the test, unless
//! [`LIMITS`] has it.
//!
//! `PINION_SIM_SWEEP=all cargo xtask sim --campaign sweep` plays all rows, and `--from` sets the
//! seed. Any other value plays the rows whose titles contain it, such as `Put, Routed`, and
//! `PINION_SIM_STEP` then names a single step. Otherwise each test plays the steps that it names.
//!
//! To vary something else, give [`Point`] a field, and add a function to [`axes`] and a test here.

mod axes;
mod events;
mod marks;
mod overload;
mod point;
mod workload;

use crate::support::seeds::from_environment;
use axes::AxisStep;
use events::Event;
use marks::Measure;
use point::{Figures, Load, Point};
use std::fmt::Write as _;
use workload::Operation::{self, Get, Put, Scan, Transfer};
use workload::Routing::{self, Routed, Through};
use workload::TransferExtra;

/// A jump that the manual states.
struct Limit {
    axis: &'static str,
    operations: &'static [Operation],
    routes: &'static [Routing],
    /// The labels of the steps at which it may come.
    steps: &'static [&'static str],
    measures: &'static [Measure],
    /// Words of docs/performance.md or docs/limits.md that state it.
    statement: &'static str,
}

const BOTH: &[Routing] = &[Routed, Through];
const LIMITS: &[Limit] = &[
    Limit {
        axis: "memory",
        operations: &[Get, Scan],
        routes: BOTH,
        steps: &["2 MiB"],
        measures: &[Measure::Work, Measure::Tasks, Measure::Rate],
        statement: "A read costs several times as much once its data exceeds the cache",
    },
    Limit {
        axis: "memory",
        operations: &[Put],
        routes: BOTH,
        steps: &["2 MiB"],
        measures: &[Measure::Work, Measure::Tasks, Measure::Rate],
        statement: "so does a write once compactions run",
    },
    // Its versions and locks outgrow the memory earlier.
    Limit {
        axis: "memory",
        operations: &[Transfer],
        routes: BOTH,
        steps: &["6 MiB", "2 MiB"],
        measures: &[Measure::Work, Measure::Tasks, Measure::Rate, Measure::Wait],
        statement: "once its data exceeds the cache, and so does a write once compactions run",
    },
    Limit {
        axis: "callers",
        operations: &[Scan],
        routes: BOTH,
        steps: &["256 callers", "1024 callers"],
        measures: &[Measure::Tasks, Measure::Wait],
        statement: "Scans that queue get tasks, and wait unevenly",
    },
    Limit {
        axis: "offered load",
        operations: &[Scan],
        routes: BOTH,
        steps: &["150 %", "200 %", "300 %"],
        measures: &[Measure::Tasks],
        statement: "Scans that queue get tasks",
    },
    Limit {
        axis: "offered load",
        operations: &[Scan],
        routes: &[Through],
        steps: &["200 %", "300 %"],
        measures: &[Measure::Work, Measure::Rate],
        statement: "a thin client's lose more",
    },
    Limit {
        axis: "offered load",
        operations: &[Scan],
        routes: &[Routed],
        steps: &["300 %"],
        measures: &[Measure::Rate],
        statement: "At three times the capacity they lose a third of their rate",
    },
    Limit {
        axis: "store events",
        operations: &[Get, Put, Scan, Transfer],
        routes: BOTH,
        steps: &["RestartBehind"],
        measures: &[Measure::Wait],
        statement: "Calls wait while a new leader catches up",
    },
    Limit {
        axis: "shared key",
        operations: &[Transfer],
        routes: &[Through],
        steps: &["64 callers"],
        measures: &[Measure::Rate],
        statement: "add to one key lose half of their rate between 16 and 64 callers",
    },
    Limit {
        axis: "region events",
        operations: &[Transfer],
        routes: BOTH,
        steps: &["Merge"],
        measures: &[Measure::Wait],
        statement: "Calls wait while their region is merged",
    },
    Limit {
        axis: "callers",
        operations: &[Transfer],
        routes: &[Through],
        steps: &["4096 callers"],
        measures: &[Measure::Failure],
        statement: "| open transactions | 1,024 |",
    },
    // This client repeats none, so the work for the refused ones counts as that of the others.
    Limit {
        axis: "transaction size",
        operations: &[Transfer],
        routes: &[Through],
        steps: &["4096 KiB"],
        measures: &[Measure::Failure, Measure::Work, Measure::Tasks, Measure::Rate],
        statement: "A client that sends more without waiting must repeat some of them",
    },
    Limit {
        axis: "regions",
        operations: &[Get, Put, Scan],
        routes: BOTH,
        steps: &["256 regions"],
        measures: &[Measure::Tasks],
        statement: "A client's first call for a region looks it up",
    },
    Limit {
        axis: "regions",
        operations: &[Get],
        routes: &[Routed],
        steps: &["4 regions"],
        measures: &[Measure::Tasks],
        statement: "Gets that arrive together share a task while they wait for a quorum",
    },
    Limit {
        axis: "regions",
        operations: &[Transfer],
        routes: &[Through],
        steps: &["4 regions"],
        measures: &[Measure::Tasks],
        statement: "A commit over several regions takes two phases",
    },
    Limit {
        axis: "value size",
        operations: &[Put, Transfer],
        routes: BOTH,
        steps: &["262144 bytes"],
        measures: &[Measure::Rate, Measure::Wait],
        statement: "Writes of 256 KiB wait six times as long as those of 64 KiB",
    },
];

/// The part of an axis that a plain test plays: one row, and the labels of some of its steps.
struct Part(Operation, Routing, &'static [&'static str]);

/// Plays the rows of an axis that the environment asks for, or else its usual part.
fn sweep(axis: &str, usual: &Part, steps: impl Fn(Point) -> Vec<AxisStep>) {
    let asked = std::env::var("PINION_SIM_SWEEP").ok();
    let step = std::env::var("PINION_SIM_STEP").ok();
    let seed = from_environment("PINION_SIM_FROM").unwrap_or(1);
    let mut marks = Vec::new();
    for operation in [Get, Put, Scan, Transfer] {
        for route in [Routed, Through] {
            let title = format!("{axis}: {operation:?}, {route:?}");
            let steps = steps(Point { seed, ..Point::usual(operation, route) });
            if let Some(asked) = &asked {
                // Only a transfer does anything besides.
                let Point { workload, load, .. } = steps[0].point;
                let applies = match load {
                    Load::Overload => operation == Put,
                    _ => operation == Transfer || workload.besides == TransferExtra::Nothing,
                };
                if applies && (asked == "all" || title.contains(asked)) {
                    let is_asked = |it: &AxisStep| step.as_ref().is_none_or(|s| *s == it.label);
                    marks.extend(play_row(axis, &title, &steps, is_asked));
                }
            } else if (operation, route) == (usual.0, usual.1) {
                let is_usual = |step: &AxisStep| usual.2.contains(&step.label.as_str());
                assert_eq!(steps.iter().filter(|step| is_usual(step)).count(), usual.2.len());
                marks.extend(play_row(axis, &title, &steps, is_usual));
            }
        }
    }
    assert!(marks.is_empty(), "the sweep has found cliffs:\n{}", marks.join("\n"));
}

/// Prints a row, and returns the marks that are no known limits.
fn play_row(
    axis: &str,
    title: &str,
    steps: &[AxisStep],
    is_played: impl Fn(&AxisStep) -> bool,
) -> Vec<String> {
    let mut table = format!(
        "\n{title:<36}{:>8}{:>8}{:>8}{:>10}{:>11}{:>9}\n",
        "polls", "tasks", "allocs", "busy us", "a second", "wait ms"
    );
    let played: Vec<Option<Figures>> =
        steps.iter().map(|step| is_played(step).then(|| step.point.play())).collect();
    let mut marks = Vec::new();
    for (step, figures) in steps.iter().zip(&played) {
        let Some(figures) = figures else { continue };
        let neighbour = played[step.neighbour].as_ref().unwrap_or(figures);
        table += &line(&step.label, figures);
        for measure in step.bounds.jumps(neighbour, figures) {
            if LIMITS.iter().any(|limit| limit.covers(axis, step, measure)) {
                write!(table, "  ({measure:?}: a limit)").unwrap();
            } else {
                write!(table, "  <- {measure:?}").unwrap();
                marks.push(format!("{title}, {}: {measure:?}", step.label));
            }
        }
        let texts: Vec<_> = figures.failure.iter().chain(&figures.remark).cloned().collect();
        writeln!(table, " {}", texts.join("; ")).unwrap();
    }
    print!("{table}");
    marks
}

fn line(label: &str, figures: &Figures) -> String {
    let Figures { polls, tasks, allocations, busy_us, .. } = figures;
    format!(
        "  {label:<34}{polls:>8.2}{tasks:>8.2}{allocations:>8.1}{busy_us:>10.1}{:>11.0}{:>9.1}",
        figures.successes_per_second, figures.longest_wait_ms
    )
}

impl Limit {
    fn covers(&self, axis: &str, step: &AxisStep, measure: Measure) -> bool {
        self.axis == axis
            && self.operations.contains(&step.point.workload.operation)
            && self.routes.contains(&step.point.workload.route)
            && self.steps.contains(&step.label.as_str())
            && self.measures.contains(&measure)
    }
}

#[test]
fn the_manual_states_each_limit() {
    let manual = concat!(
        include_str!("../../../../docs/performance.md"),
        include_str!("../../../../docs/limits.md")
    );
    for Limit { statement, .. } in LIMITS {
        assert!(manual.contains(statement), "the manual lacks: {statement}");
    }
}

#[test]
fn callers() {
    sweep("callers", &Part(Get, Through, &["64 callers", "256 callers"]), axes::callers);
}

#[test]
fn regions() {
    sweep("regions", &Part(Scan, Routed, &["1 regions", "4 regions"]), axes::regions);
}

#[test]
fn value_size() {
    sweep("value size", &Part(Get, Routed, &["4096 bytes", "16384 bytes"]), axes::value_size);
}

#[test]
fn shared_key() {
    sweep("shared key", &Part(Transfer, Through, &["4 callers", "16 callers"]), axes::shared_key);
}

#[test]
fn transaction_size() {
    let usual = Part(Transfer, Through, &["256 KiB", "1024 KiB"]);
    sweep("transaction size", &usual, axes::transaction_size);
}

#[test]
fn data_against_memory() {
    sweep("memory", &Part(Put, Through, &["24 MiB", "6 MiB"]), axes::memory);
}

#[test]
fn offered_load() {
    sweep("offered load", &Part(Transfer, Through, &["100 %", "300 %"]), axes::offered_load);
}

#[test]
fn programs() {
    let usual = Part(Transfer, Routed, &["8 programs, 100 %", "8 programs, 300 %"]);
    sweep("programs", &usual, axes::programs);
}

#[test]
fn connections() {
    for (size, bytes, usual) in [
        ("64 KiB", 64 << 10, &[][..]),
        ("1 MiB", 1 << 20, &["64 connections"]),
        ("8 MiB", 8 << 20, &[]),
    ] {
        let axis = format!("connections, {size}");
        sweep(&axis, &Part(Put, Routed, usual), |point| axes::connections(point, bytes));
    }
}

#[test]
fn changes_of_regions() {
    use Event::{
        CoreMove, Flush, LeaderTransfer, Merge, Nothing, SplitAndTransfer, SplitEmpty, SplitFull,
    };
    let events =
        [Nothing, Flush, SplitEmpty, SplitFull, SplitAndTransfer, Merge, LeaderTransfer, CoreMove];
    let usual = Part(Put, Routed, &["SplitEmpty", "SplitFull"]);
    sweep("region events", &usual, |point| axes::events(point, &events));
}

#[test]
fn changes_of_stores() {
    use Event::{Backup, Join, Nothing, QuickRestart, Restart, RestartBehind};
    let events = [Nothing, Restart, QuickRestart, RestartBehind, Join, Backup];
    let usual = Part(Put, Through, &["Nothing", "QuickRestart"]);
    sweep("store events", &usual, |point| axes::events(point, &events));
}

/// The store that stops leads the system region too. The new leaders of the others need a timestamp
/// while that moves.
#[test]
fn transfers_while_the_oracle_moves_with_their_leaders() {
    let events = [Event::Nothing, Event::QuickRestart];
    let steps = axes::events(Point::usual(Transfer, Routed), &events);
    assert_eq!(play_row("store events", "the oracle moves", &steps, |_| true), [""; 0]);
}
