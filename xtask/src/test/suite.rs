//! `cargo xtask test`: runs all tests that the machine allows, and lists the others.
//!
//! Tests with real processes mostly wait for timers, and the simulator only computes. So it runs
//! beside them at the lowest priority, and takes the processor time that they leave.

use super::needs::{self, Machine};
use super::results::Results;
use super::{clients, released};
use crate::{shell, workspace};
use anyhow::{Context, Result, ensure};
use clap::Args;
use std::fs::{self, File};
use std::process::{Command, Stdio};

/// Which tests are run.
#[derive(Args)]
pub(crate) struct TestArguments {
    /// Fail if the machine does not allow some test
    #[arg(long)]
    complete: bool,
    /// With --complete, only list the tests that lack this need; may be repeated
    #[arg(long, value_name = "NEED", requires = "complete", value_parser = needs::names())]
    optional: Vec<String>,
    /// Passed on to cargo test
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// Every test of the workspace and, unless arguments select some, those of tests/clients and
/// tests/released, and each benchmark once. A failure does not end the run.
pub(crate) fn run(TestArguments { complete, optional, arguments }: &TestArguments) -> Result<()> {
    let mut suite = Suite { optional: optional.clone(), ..Suite::default() };
    match arguments.is_empty() {
        true => suite.run_all()?,
        false => suite.run_selected(&arguments.iter().map(String::as_str).collect::<Vec<_>>())?,
    }
    let results = suite.results;
    println!("{results}");
    ensure!(results.failed() == 0, "tests failed");
    ensure!(results.passed > 0, "no test ran");
    ensure!(!complete || results.is_complete(), "tests were left out");
    Ok(())
}

#[derive(Default)]
struct Suite {
    results: Results,
    machine: Machine,
    /// The needs that a complete run may lack.
    optional: Vec<String>,
    /// The process that runs the simulator's tests meanwhile.
    simulator: Option<u32>,
}

impl Suite {
    /// Each step selects the whole workspace or nearly so: other features would mean another build.
    fn run_all(&mut self) -> Result<()> {
        let program = workspace::build_tested("pinion")?;
        shell::run(&mut cargo_test(&["--benches", "--no-run"]))?;
        let path = workspace::target().join("sim.log");
        let log = File::create(&path).with_context(|| path.display().to_string())?;
        eprintln!("the simulator's tests run in the background, and write to {}", path.display());
        let mut simulator = shell::command("nice", ["-n", "19", "cargo"]);
        let targets = ["--test", "sim", "--color", "never"];
        simulator.args(cargo_test(&targets).get_args());
        simulator.current_dir(workspace::root()).stdin(Stdio::null());
        // By default mimalloc returns a seed's memory to the kernel, which zeroes it for the next.
        simulator.env("MIMALLOC_PURGE_DELAY", "10000");
        let simulator = simulator.stdout(log.try_clone()?).stderr(log).spawn();
        let mut simulator = simulator.context("cannot run `nice`")?;
        self.simulator = Some(simulator.id());

        clients::run_allowed(&program, &[], self.simulator, &mut self.results)?;
        self.run_cargo(&["--exclude", "pinion-sim"])?;
        self.run_ignored(&["--tests"], &[])?;
        self.run_cargo(&["--benches", "--", "--test"])?;
        released::run_allowed(&program, &mut self.machine, self.simulator, &mut self.results)?;

        eprintln!("waiting for the simulator's tests");
        let (has_passed, failed) = (simulator.wait()?.success(), self.results.failed());
        for line in String::from_utf8_lossy(&fs::read(&path)?).lines() {
            println!("{line}");
            self.results.add_cargo(line);
        }
        self.results.end_step(has_passed, failed, "cargo test --package pinion-sim");
        self.run_ignored(&["--tests"], &[])
    }

    fn run_selected(&mut self, arguments: &[&str]) -> Result<()> {
        self.run_cargo(arguments)?;
        let mut parts = arguments.splitn(2, |argument| *argument == "--");
        self.run_ignored(parts.next().unwrap_or_default(), parts.next().unwrap_or_default())
    }

    /// Runs the tests that have been ignored so far, if the machine has what they need.
    fn run_ignored(&mut self, of_cargo: &[&str], of_libtest: &[&str]) -> Result<()> {
        let ignored = self.results.take_ignored();
        let mut allowed = Vec::new();
        for (name, reason) in &ignored {
            match self.machine.lacks(reason) {
                Some(why) if self.machine.meets_all_but(reason, &self.optional) => {
                    self.results.excuse(name, why);
                }
                Some(why) => self.results.leave_out(name, why),
                None => allowed.push(name.as_str()),
            }
        }
        if allowed.is_empty() {
            return Ok(());
        }
        let mut arguments = [of_cargo, &["--", "--ignored", "--exact"], &allowed].concat();
        arguments.extend(of_libtest.iter().filter(|argument| **argument != "--exact"));
        let before = self.results.ran();
        self.run_cargo(&arguments)?;
        if self.results.ran() - before < allowed.len() as u64 {
            self.results
                .leave_out(&allowed.join(" "), "libtest did not run all of these".to_owned());
        }
        Ok(())
    }

    fn run_cargo(&mut self, arguments: &[&str]) -> Result<()> {
        let failed = self.results.failed();
        let each = |line: &str| self.results.add_cargo(line);
        let mut cargo = cargo_test(arguments);
        if self.simulator.is_some() && std::env::var_os("RUST_TEST_THREADS").is_none() {
            // These tests mostly wait. With one thread more, they end before the simulator does.
            let processors = std::thread::available_parallelism()?.get();
            cargo.env("RUST_TEST_THREADS", (processors + 1).to_string());
        }
        let has_passed = shell::watch_beside(&mut cargo, self.simulator, each)?;
        let command = format!("cargo xtask test {}", arguments.join(" "));
        self.results.end_step(has_passed, failed, &command);
        Ok(())
    }
}

/// `cargo test` with the output that [`Results`] reads.
pub(super) fn cargo_test(arguments: &[&str]) -> Command {
    let mut cargo = workspace::cargo_test();
    cargo.arg("--no-fail-fast");
    let is_profile = |it: &&str| matches!(*it, "--release" | "-r") || it.starts_with("--profile");
    if !arguments.iter().any(is_profile) {
        cargo.args(["--profile", workspace::TESTED_PROFILE]);
    }
    // Cargo refuses a flag that is given twice, and a quiet run does not name the ignored tests.
    cargo.args(arguments.iter().filter(|it| !matches!(**it, "--no-fail-fast" | "--quiet" | "-q")));
    cargo.env("CARGO_TERM_COLOR", "never").env("CARGO_TERM_QUIET", "false");
    cargo
}
