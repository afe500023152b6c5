//! `cargo xtask test`: runs the tests that the machine allows, and lists the others.
//!
//! The tests that need the shortest build come first. The others run in four queues side by side:
//! tests with real processes mostly wait for timers and the disk, and the simulator only computes.
//! So it has the lowest priority, and takes the processor time that the other queues leave.

use super::cargo::{CargoStep, cargo_test};
use super::long::LongTests;
use super::results::Results;
use super::{clients, needs, released};
use crate::{orphans, shell, workspace};
use anyhow::{Result, anyhow, ensure};
use clap::Args;
use serde_json::Value;

/// The packages that only measure, which a short run does not build.
pub(crate) const WITHOUT_BENCHMARKS: [&str; 2] =
    ["--exclude=pinion-benches", "--exclude=pinion-bench-systems"];
/// These programs have the course's rows for Raft and transactions, and need few dependencies.
const FIRST: [&str; 2] = ["--test=raft", "--test=txn"];
const SIMULATOR: &str = "--test=sim";
const COMMANDS: &str = "--test=commands";
/// Tests of commands that run at a time, beyond one for each processor.
const WAITING_TESTS: usize = 4;
/// The variables that shorten the campaigns of a short run.
const SHORT_CAMPAIGNS: [(&str, &str); 4] = [
    ("PINION_SIM_PERCENT", "20"),
    ("PINION_SIM_IO_STRIDE", "997"),
    ("PINION_RAFT_SEEDS", "100"),
    ("PINION_TXN_SECONDS", "0.1"),
];

/// Which tests are run.
#[derive(Args)]
pub(crate) struct TestArguments {
    /// Also run the tests of tests/long.txt, the usual seeds, and each benchmark once
    #[arg(long)]
    long: bool,
    /// As --long, and fail if the machine does not allow some test
    #[arg(long)]
    complete: bool,
    /// With --complete, only list the tests that lack this need; may be repeated
    #[arg(long, value_name = "NEED", requires = "complete", value_parser = needs::names())]
    optional: Vec<String>,
    /// Passed on to cargo test; the tests that they select all run, with their usual seeds
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// The tests of the workspace and, unless arguments select some, those of tests/clients and
/// tests/released. A failure does not end the run.
pub(crate) fn run(arguments: &TestArguments) -> Result<()> {
    let TestArguments { long, complete, optional, arguments } = arguments;
    let results = if arguments.is_empty() {
        let is_short = !long && !complete;
        let skipped = if is_short { LongTests::load()? } else { LongTests::default() };
        TestSuite { is_short, skipped, optional }.run()?
    } else {
        run_selected(arguments, optional)?
    };
    // Its messages must not follow the summary.
    orphans::kill();
    println!("{results}");
    ensure!(results.failed() == 0, "tests failed");
    ensure!(results.passed > 0, "no test ran");
    ensure!(!complete || results.is_complete(), "tests were left out");
    Ok(())
}

fn run_selected(arguments: &[String], optional: &[String]) -> Result<Results> {
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
    let mut parts = arguments.splitn(2, |argument| *argument == "--");
    let of_cargo = parts.next().unwrap_or_default().to_vec();
    let of_libtest = parts.next().unwrap_or_default();
    let mut results = Results::default();
    CargoStep { of_cargo, of_libtest, optional, ..CargoStep::default() }.run(&mut results)?;
    Ok(results)
}

struct TestSuite<'a> {
    is_short: bool,
    skipped: LongTests,
    /// The needs that a complete run may lack.
    optional: &'a [String],
}

/// Steps that run one after another.
type StepQueue<'a> = &'a (dyn Fn(&mut Results) -> Result<()> + Sync);

impl TestSuite<'_> {
    fn run(&self) -> Result<Results> {
        let mut results = Results::default();
        self.step("crates", &FIRST).run(&mut results)?;
        self.build()?;
        let queues: [StepQueue<'_>; 4] = [
            &|results| self.run_crates(results),
            &|results| self.run_commands(results),
            &|results| self.run_clients(results),
            &|results| self.run_simulator(results),
        ];
        side_by_side(&queues, &mut results)?;
        if self.is_short {
            results.count_long(self.skipped.of_libtest.len());
        }
        Ok(results)
    }

    fn build(&self) -> Result<()> {
        shell::run(&mut cargo_test(&self.select(&["--no-run"])))?;
        if !self.is_short {
            shell::run(&mut cargo_test(&["--bench=*", "--no-run"]))?;
        }
        let mut list = cargo_test(&self.select(&["--tests", "--", "--list"]));
        list.env("CARGO_TERM_QUIET", "true");
        LongTests::load()?.check(&shell::output(&mut list)?)
    }

    /// All of Cargo's targets that have no queue of their own.
    fn run_crates(&self, results: &mut Results) -> Result<()> {
        let targets = other_targets(&self.select(&[]))?;
        let targets: Vec<_> = targets.iter().map(String::as_str).collect();
        self.step("crates", &targets).run(results)?;
        CargoStep { skipped: None, ..self.step("examples", &["--doc"]) }.run(results)?;
        if !self.is_short {
            let step = self.step("benches", &["--bench=*"]);
            CargoStep { of_libtest: &["--test"], skipped: None, ..step }.run(results)?;
        }
        Ok(())
    }

    fn run_commands(&self, results: &mut Results) -> Result<()> {
        let threads = std::thread::available_parallelism()?.get() + WAITING_TESTS;
        let mut step = self.step("commands", &[COMMANDS]);
        step.defaults.push(("RUST_TEST_THREADS", threads.to_string()));
        step.run(results)
    }

    /// The examples of the last release use the builds of the clients.
    fn run_clients(&self, results: &mut Results) -> Result<()> {
        let program = workspace::target().join(workspace::TESTED_PROFILE).join("pinion");
        clients::run_allowed(&program, &[], &self.skipped, results)?;
        released::run_allowed(&program, &self.skipped, self.optional, results)
    }

    fn run_simulator(&self, results: &mut Results) -> Result<()> {
        let mut step = CargoStep { is_nice: true, ..self.step("sim", &[SIMULATOR]) };
        // By default mimalloc returns a seed's memory to the kernel, which zeroes it for the next.
        step.defaults.push(("MIMALLOC_PURGE_DELAY", "10000".to_owned()));
        step.run(results)
    }

    fn step<'a>(&'a self, label: &'a str, targets: &[&'a str]) -> CargoStep<'a> {
        let defaults = if self.is_short { &SHORT_CAMPAIGNS[..] } else { &[] };
        CargoStep {
            label,
            of_cargo: self.select(targets),
            skipped: Some(&self.skipped),
            optional: self.optional,
            defaults: defaults.iter().map(|(name, value)| (*name, (*value).to_owned())).collect(),
            ..CargoStep::default()
        }
    }

    /// Each step selects the whole workspace or nearly so: other features would mean another build.
    fn select<'a>(&self, arguments: &[&'a str]) -> Vec<&'a str> {
        [if self.is_short { &WITHOUT_BENCHMARKS[..] } else { &[] }, arguments].concat()
    }
}

fn side_by_side(queues: &[StepQueue<'_>], results: &mut Results) -> Result<()> {
    let run = |queue: StepQueue<'_>| {
        let mut results = Results::default();
        if let Err(error) = queue(&mut results) {
            results.fail(&format!("{error:#}"), "cargo xtask test");
        }
        results
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = queues.iter().map(|queue| scope.spawn(move || run(queue))).collect();
        for thread in threads {
            results.add(thread.join().map_err(|_| anyhow!("a queue of tests has panicked"))?);
        }
        Ok(())
    })
}

/// Cargo's flags for the libraries' tests, and for each test program without a step of its own.
fn other_targets(excluded: &[&str]) -> Result<Vec<String>> {
    let mut cargo = shell::cargo(["metadata", "--no-deps", "--format-version=1"]);
    let metadata: Value = serde_json::from_str(&shell::output(&mut cargo)?)?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut flags = vec!["--lib".to_owned()];
    for package in metadata["packages"].as_array().into_iter().flatten() {
        if excluded.contains(&format!("--exclude={}", text(&package["name"])).as_str()) {
            continue;
        }
        for target in package["targets"].as_array().into_iter().flatten() {
            if target["test"] == true && target["crate_types"][0] == "bin" {
                flags.push(format!("--{}={}", text(&target["kind"][0]), text(&target["name"])));
            }
        }
    }
    flags.retain(|flag| ![FIRST, [SIMULATOR, COMMANDS]].as_flattened().contains(&flag.as_str()));
    Ok(flags)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_of_one_lane_is_a_failure_beside_the_results_of_all() {
        let pass = |results: &mut Results| {
            results.passed += 1;
            Ok(())
        };
        let fail = |results: &mut Results| pass(results).and(Err(anyhow!("no venv")));
        let mut results = Results::default();
        side_by_side(&[&fail, &pass], &mut results).unwrap();
        let text = results.to_string();
        assert!(text.contains("no venv") && text.ends_with("2 passed, 1 failed"), "{text}");
    }

    #[test]
    fn test_programs_are_found_and_none_runs_in_two_steps() {
        let all = other_targets(&[]).unwrap();
        for flag in ["--lib", "--test=runtime", "--bin=xtask", "--bin=pinion-bench-systems"] {
            assert!(all.contains(&flag.to_owned()), "{flag}");
        }
        for flag in [FIRST[0], FIRST[1], SIMULATOR, COMMANDS, "--bin=pinion"] {
            assert!(!all.contains(&flag.to_owned()), "{flag}");
        }
        assert_eq!(other_targets(&WITHOUT_BENCHMARKS).unwrap().len(), all.len() - 1);
    }
}
