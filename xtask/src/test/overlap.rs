//! Runs the simulator's tests beside all others.
//!
//! Tests with real processes mostly wait for timers, and the simulator only computes. It has the
//! lowest priority, so it takes the processor time that the others leave.

use super::cargo_test;
use super::results::Results;
use crate::{shell, workspace};
use anyhow::{Context, Result};
use std::fs::{self, File};
use std::process::Stdio;

/// Cargo cannot leave one target out. So this runner skips the test programs with the name `sim`.
const WITHOUT_SIMULATOR: &str = r#"target."cfg(unix)".runner = ["sh", "-c", '''
case "${0##*/}" in sim-*) echo "its results follow the others" ;; *) exec "$0" "$@" ;; esac''']"#;

/// Runs every test of the workspace, and says whether all have passed.
pub(super) fn run_all(results: &mut Results) -> Result<bool> {
    if !shell::watch(cargo_test(&[]).arg("--no-run"), |_| ())? {
        return Ok(false);
    }
    let path = workspace::target().join("sim.log");
    let log = File::create(&path).with_context(|| path.display().to_string())?;
    eprintln!("the simulator's tests run in the background, and write to {}", path.display());
    let mut simulator = shell::command("nice", ["-n", "19", "cargo"]);
    simulator.args(cargo_test(&[]).get_args()).args(["--test", "sim", "--color", "never"]);
    simulator.current_dir(workspace::root()).stdin(Stdio::null());
    let simulator = simulator.stdout(log.try_clone()?).stderr(log).spawn();
    let simulator = simulator.context("cannot run `nice`")?;
    let mut others = cargo_test(&[]);
    others.args(["--config", WITHOUT_SIMULATOR]);
    let passed = shell::watch_beside(&mut others, Some(simulator), |line| results.add_cargo(line))?;
    for line in String::from_utf8_lossy(&fs::read(&path)?).lines() {
        println!("{line}");
        results.add_cargo(line);
    }
    Ok(passed)
}
