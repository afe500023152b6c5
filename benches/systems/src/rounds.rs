//! Measures several systems in turn, so that a slow minute of the machine affects all of them.

use super::bounds::{Bound, Verdicts, print_header};
use super::cost::{Cost, Figure, RATE, TIME};
use super::load::{Load, with_retries};
use super::usage::{Ticks, processor_name};
use crate::server::Server;
use crate::workspace::{self, Tree};
use anyhow::{Context, Result};
use clap::{Args, value_parser};
use pinion_harness::figures::median;
use rustix::process::{Pid, Signal, kill_process};
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The programs to measure, and for how long.
#[derive(Args)]
pub(super) struct RoundsArguments {
    /// Measure this `pinion` program, as server and as client. By default a release build is made
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    /// Also measure the release build of an earlier commit
    #[arg(long, value_name = "COMMIT")]
    against: Option<String>,
    /// The same for an earlier program that is built already
    #[arg(long, value_name = "PATH", conflicts_with = "against")]
    against_program: Option<PathBuf>,
    /// Rounds; the medians count
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..))]
    pub(super) rounds: u32,
    /// Seconds of each measurement
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u64).range(1..))]
    pub(super) seconds: u64,
}

impl RoundsArguments {
    pub(super) fn results(&self) -> Result<Results> {
        Results::new(self.rounds as usize, &[TIME, RATE])
    }

    pub(super) fn program(&self) -> Result<PathBuf> {
        named_or_release(self.program.as_deref())
    }

    pub(super) fn earlier_program(&self) -> Result<Option<PathBuf>> {
        match &self.against {
            Some(commit) => Tree::at(commit)?.build_release("pinion", "pinion").map(Some),
            None => self.against_program.as_deref().map(existing).transpose(),
        }
    }
}

/// The named `pinion` program, or else a release build of this tree.
pub(super) fn named_or_release(named: Option<&Path>) -> Result<PathBuf> {
    named.map_or_else(|| workspace::build_release("pinion", "pinion"), existing)
}

/// The absolute path of a program that the user named.
pub(super) fn existing(program: &Path) -> Result<PathBuf> {
    program.canonicalize().with_context(|| program.display().to_string())
}

/// A server or a cluster that holds all keys.
pub(super) trait System {
    fn servers(&self) -> &[Server];

    /// Whether its client can make this load.
    fn takes(&self, _load: Load) -> bool {
        true
    }

    /// Warms up, and measures a load for about `duration`.
    fn measure(&self, load: Load, duration: Duration) -> Result<Cost>;
}

/// Named systems that are started once. Only the measured one runs: the others are stopped with
/// SIGSTOP, so that their heartbeats and compactions take neither processor nor disk.
#[derive(Default)]
pub(super) struct Systems(Vec<(String, Box<dyn System>)>);

impl Systems {
    pub(super) fn add(&mut self, name: &str, system: impl System + 'static) -> Result<()> {
        let ids: Vec<_> = system.servers().iter().map(|server| server.id().to_string()).collect();
        eprintln!("{name}: ready, process ids {}", ids.join(","));
        signal(&system, Signal::STOP)?;
        self.0.push((name.to_owned(), Box::new(system)));
        Ok(())
    }

    /// Runs all rounds of one load before those of the next one.
    pub(super) fn measure(
        &self,
        mut loads: Vec<Load>,
        seconds: u64,
        results: &mut Results,
    ) -> Result<()> {
        // Reads come first, so that all systems read the same data. Batches come last,  because
        // they leave the most compactions behind.
        loads.sort_by_key(|load| (load.operation.writes(), load.batch, load.depth));
        let duration = Duration::from_secs(seconds);
        for load in loads {
            let sides = self.0.iter().map(|(name, system)| (name, system));
            let sides: Vec<_> = sides.filter(|(_, system)| system.takes(load)).collect();
            results.compare(load, &sides, |system, _| {
                signal(system.as_ref(), Signal::CONT)?;
                let cost = with_retries(|| system.measure(load, duration))?;
                signal(system.as_ref(), Signal::STOP).map(|()| cost)
            })?;
        }
        Ok(())
    }
}

/// Signals the servers and their children, such as the one that rewrites Valkey's log.
fn signal(system: &dyn System, signal: Signal) -> Result<()> {
    for server in system.servers() {
        server.signal(signal)?;
        let children =
            std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", server.id()))?;
        for child in children.split_whitespace().flat_map(str::parse).filter_map(Pid::from_raw) {
            // The child may have ended meanwhile.
            let _ = kill_process(child, signal);
        }
    }
    Ok(())
}

/// The cost of each row on each system, in every round.
pub(super) struct Results {
    rounds: usize,
    /// The figures that are shown.
    columns: &'static [Figure],
    costs: Vec<(String, String, Vec<Cost>)>,
    start: Ticks,
}

impl Results {
    pub(super) fn new(rounds: usize, columns: &'static [Figure]) -> Result<Self> {
        Ok(Self { rounds, columns, costs: Vec::new(), start: Ticks::read()? })
    }

    /// Gives each side a turn in each round, with the round's number from 1. The sides take turns
    /// at being first.
    pub(super) fn take_turns<Side>(
        &mut self,
        sides: &[Side],
        mut turn: impl FnMut(&mut Self, &Side, usize) -> Result<()>,
    ) -> Result<()> {
        for round in 1..=self.rounds {
            eprintln!("round {round} of {}", self.rounds);
            for side in sides.iter().cycle().skip(round - 1).take(sides.len()) {
                turn(self, side, round)?;
            }
        }
        Ok(())
    }

    /// The same for named sides whose turn is one measurement of `row`.
    pub(super) fn compare<Side>(
        &mut self,
        row: impl Display,
        sides: &[(impl AsRef<str>, Side)],
        mut measure: impl FnMut(&Side, usize) -> Result<Cost>,
    ) -> Result<()> {
        self.take_turns(sides, |results, (name, side), round| {
            measure(side, round).map(|cost| results.add(&row, name.as_ref(), cost))
        })
    }

    pub(super) fn add(&mut self, row: impl Display, system: &str, cost: Cost) {
        let row = row.to_string();
        eprintln!("  {row} | {system} | {}", self.cells(&[cost]));
        if let Some((.., costs)) = self.costs.iter_mut().find(|it| it.0 == row && it.1 == system) {
            return costs.push(cost);
        }
        let last = self.costs.iter().rposition(|it| it.0 == row);
        let index = last.map_or(self.costs.len(), |last| last + 1);
        self.costs.insert(index, (row, system.to_owned(), vec![cost]));
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = &str> {
        self.costs.chunk_by(|a, b| a.0 == b.0).map(|systems| systems[0].0.as_str())
    }

    /// The systems on which a row was measured, each with its rounds.
    pub(super) fn systems(&self, row: String) -> impl Iterator<Item = (&str, &[Cost])> {
        self.costs.iter().filter(move |it| it.0 == row).map(|it| (it.1.as_str(), it.2.as_slice()))
    }

    pub(super) fn costs(&self, row: impl Display, system: &str) -> &[Cost] {
        let row = row.to_string();
        self.costs.iter().find(|it| it.0 == row && it.1 == system).map_or(&[], |it| &it.2)
    }

    /// The median, if the row was measured on that system.
    pub(super) fn median(&self, row: impl Display, system: &str, figure: Figure) -> Option<f64> {
        median_of(self.costs(row, system), figure)
    }

    /// Adds the ratio of two systems' processor times to `verdicts`, if both were measured.
    pub(super) fn judge(&self, verdicts: &mut Verdicts, load: Load, of: [&str; 2], bound: Bound) {
        self.judge_by(verdicts, load, of, (TIME, bound));
    }

    /// The same for any figure.
    pub(super) fn judge_by(
        &self,
        verdicts: &mut Verdicts,
        row: impl Display,
        of: [&str; 2],
        (figure, bound): (Figure, Bound),
    ) {
        if let [Some(ours), Some(base)] = of.map(|system| self.median(&row, system, figure)) {
            verdicts.add(format!("{row}: {}, {}", figure.0, of.join(" / ")), ours / base, bound);
        }
    }

    pub(super) fn print(&self) -> Result<()> {
        if self.costs.is_empty() {
            return Ok(());
        }
        let stolen = Ticks::read()?.stolen_percent_since(self.start);
        println!("\nMedians of the rounds; ± is half their range. Stolen time: {stolen:.1} %.");
        println!("Processors: {} of {}.", std::thread::available_parallelism()?, processor_name());
        let names = ["system", "rounds"].into_iter().chain(self.columns.iter().map(|it| it.0));
        print_header("row", &names.collect::<Vec<_>>());
        for (row, system, costs) in &self.costs {
            println!("| {row} | {system} | {} | {} |", costs.len(), self.cells(costs));
        }
        Ok(())
    }

    fn cells(&self, costs: &[Cost]) -> String {
        let cell = |&figure: &Figure| {
            let (middle, all) = (median_of(costs, figure)?, || costs.iter().map(figure.2));
            if middle.is_nan() {
                return Some(String::new());
            }
            let spread = (all().reduce(f64::max)? - all().reduce(f64::min)?) / middle * 50.0;
            let spread = spread.is_normal().then(|| format!(" ± {spread:.0} %"));
            Some(format!("{middle:.*}{}", figure.1, spread.unwrap_or_default()))
        };
        self.columns.iter().filter_map(cell).collect::<Vec<_>>().join(" | ")
    }
}

fn median_of(costs: &[Cost], figure: Figure) -> Option<f64> {
    median(&costs.iter().map(figure.2).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::Operation;

    #[test]
    fn a_cell_has_the_medians_of_its_own_rounds() {
        let [get, put] = [Operation::Get, Operation::Put].map(Load::batched);
        let mut results = Results::new(3, &[TIME, RATE]).unwrap();
        for (load, system, server_us) in
            [(get, "a", 5.0), (get, "b", 9.0), (get, "a", 1.0), (put, "a", 9.0), (get, "a", 4.0)]
        {
            results.add(load, system, Cost::new(100.0 / server_us, server_us));
        }
        assert_eq!(results.cells(results.costs(get, "a")), "4.00 ± 50 % | 25 ± 160 %");
        assert_eq!(results.median(put, "b", TIME), None);
    }

    #[test]
    fn the_sides_take_turns_at_being_first() {
        let (mut results, mut order) = (Results::new(3, &[]).unwrap(), String::new());
        let turn = |_: &mut Results, side: &char, _| {
            order.push(*side);
            Ok(())
        };
        results.take_turns(&['a', 'b', 'c'], turn).unwrap();
        assert_eq!(order, "abcbcacab");
    }
}
