//! Measures several systems in turn, so that a slow minute of the machine affects all of them.
//!
//! All systems are started once. Only the measured one runs: the others are stopped with SIGSTOP,
//! so that their heartbeats and compactions take neither processor nor disk.

use super::bounds::{Bound, Verdicts, print_header};
use super::load::{Cost, Load, Operation, with_retries};
use super::usage::Ticks;
use crate::server::Server;
use crate::workspace::{self, Tree};
use anyhow::{Context, Result};
use clap::{Args, value_parser};
use pinion_harness::figures::median;
use rustix::process::Signal;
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
    pub(super) fn program(&self) -> Result<PathBuf> {
        named_or_release(self.program.as_deref())
    }

    pub(super) fn earlier_program(&self) -> Result<Option<PathBuf>> {
        match &self.against {
            Some(commit) => Tree::at(commit)?.build_release("pinion", "pinion", &[]).map(Some),
            None => self.against_program.as_deref().map(existing).transpose(),
        }
    }
}

/// The named `pinion` program, or else a release build of this tree.
pub(super) fn named_or_release(named: Option<&Path>) -> Result<PathBuf> {
    named.map_or_else(|| workspace::build_release("pinion", "pinion", &[]), existing)
}

/// The absolute path of a program that the user named.
pub(super) fn existing(program: &Path) -> Result<PathBuf> {
    program.canonicalize().with_context(|| program.display().to_string())
}

/// A server or a cluster that holds all keys.
pub(super) trait System {
    fn servers(&self) -> &[Server];

    /// Warms up, and measures a load for about `duration`.
    fn measure(&self, load: Load, duration: Duration) -> Result<Cost>;
}

/// Stopped systems, each with the name of its column.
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
        arguments: &RoundsArguments,
        results: &mut Results,
    ) -> Result<()> {
        // Gets come first, so that all systems read the same data. Batches come last, because they
        // leave the most compactions behind.
        loads.sort_by_key(|load| (load.operation != Operation::Get, load.batch, load.depth));
        let duration = Duration::from_secs(arguments.seconds);
        for load in loads {
            for round in 1..=arguments.rounds {
                eprintln!("{load}: round {round} of {}", arguments.rounds);
                for (name, system) in &self.0 {
                    signal(system.as_ref(), Signal::CONT)?;
                    let cost = with_retries(|| system.measure(load, duration))?;
                    signal(system.as_ref(), Signal::STOP)?;
                    eprintln!("  {name:18} {:8.2} us, {:8.0} a second", cost.server_us, cost.rate);
                    results.costs.push((load, name.clone(), cost));
                }
            }
        }
        Ok(())
    }
}

fn signal(system: &dyn System, signal: Signal) -> Result<()> {
    system.servers().iter().try_for_each(|server| server.signal(signal))
}

/// The cost of each load on each system, in every round.
pub(super) struct Results {
    costs: Vec<(Load, String, Cost)>,
    start: Ticks,
}

impl Results {
    pub(super) fn new() -> Result<Self> {
        Ok(Self { costs: Vec::new(), start: Ticks::read()? })
    }

    /// The median processor time, if the load was measured on that system.
    pub(super) fn server_us(&self, load: Load, system: &str) -> Option<f64> {
        median(&self.figures(load, system, |cost| cost.server_us))
    }

    /// Adds the ratio of two systems' processor times to `verdicts`, if both were measured.
    pub(super) fn judge(&self, verdicts: &mut Verdicts, load: Load, of: [&str; 2], bound: Bound) {
        if let [Some(cost), Some(base)] = of.map(|system| self.server_us(load, system)) {
            verdicts.add(format!("{}: {load}", of.join(" / ")), cost / base, bound);
        }
    }

    pub(super) fn print(&self, loads: &[Load], arguments: &RoundsArguments) -> Result<()> {
        let mut systems = Vec::new();
        for (_, system, _) in &self.costs {
            if !systems.contains(&system.as_str()) {
                systems.push(system);
            }
        }
        println!(
            "Medians of {} rounds of {} s; ± is half their range. Stolen time: {:.1} %.",
            arguments.rounds,
            arguments.seconds,
            Ticks::read()?.stolen_percent_since(self.start)
        );
        print_header("processor time of an operation; operations a second", &systems);
        for &load in loads {
            let cells = systems.iter().map(|system| self.cell(load, system).unwrap_or_default());
            println!("| {load} | {} |", cells.collect::<Vec<_>>().join(" | "));
        }
        Ok(())
    }

    fn cell(&self, load: Load, system: &str) -> Option<String> {
        let mut times = self.figures(load, system, |cost| cost.server_us);
        times.sort_by(f64::total_cmp);
        let time = median(&times)?;
        let spread = (times.last()? - times.first()?) / 2.0 / time * 100.0;
        let rate = median(&self.figures(load, system, |cost| cost.rate))?;
        Some(format!("{time:.2} us ± {spread:.0} %; {rate:.0}"))
    }

    fn figures(&self, load: Load, system: &str, figure: fn(&Cost) -> f64) -> Vec<f64> {
        let rounds = self.costs.iter().filter(|(of, on, _)| *of == load && on == system);
        rounds.map(|(.., cost)| figure(cost)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cell_has_the_medians_of_its_own_rounds() {
        let [get, put] = [Operation::Get, Operation::Put].map(Load::batched);
        let mut results = Results::new().unwrap();
        for (load, system, server_us) in
            [(get, "a", 5.0), (get, "b", 9.0), (get, "a", 1.0), (put, "a", 9.0), (get, "a", 4.0)]
        {
            results.costs.push((load, system.into(), Cost { rate: 100.0 / server_us, server_us }));
        }
        assert_eq!(results.cell(get, "a").unwrap(), "4.00 us ± 50 %; 25");
        assert_eq!(results.cell(put, "b"), None);
    }
}
