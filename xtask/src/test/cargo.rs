//! One run of `cargo test`, and then of the ignored tests whose needs the machine meets.

use super::long::LongTests;
use super::needs::Machine;
use super::output;
use super::results::Results;
use crate::{shell, workspace};
use anyhow::Result;
use std::process::Command;

/// A step of `cargo xtask test`.
#[derive(Default)]
pub(super) struct CargoStep<'a> {
    /// It precedes each line of the output.
    pub(super) label: &'a str,
    pub(super) of_cargo: Vec<&'a str>,
    pub(super) of_libtest: &'a [&'a str],
    pub(super) skipped: Option<&'a LongTests>,
    /// The needs that a complete run may lack.
    pub(super) optional: &'a [String],
    /// Variables that apply unless the user has set them.
    pub(super) defaults: Vec<(&'a str, String)>,
    /// Whether the step takes only the processor time that other steps leave.
    pub(super) is_nice: bool,
}

impl CargoStep<'_> {
    pub(super) fn run(&self, results: &mut Results) -> Result<()> {
        let mut arguments = self.of_libtest.to_vec();
        arguments.extend(self.skipped.into_iter().flat_map(LongTests::libtest_arguments));
        self.run_cargo(&arguments, results)?;
        self.run_ignored(results)
    }

    fn run_ignored(&self, results: &mut Results) -> Result<()> {
        let mut machine = Machine::default();
        let ignored = results.take_ignored();
        let mut allowed = Vec::new();
        for (name, reason) in &ignored {
            match machine.lacks(reason) {
                Some(why) if machine.meets_all_but(reason, self.optional) => {
                    results.excuse(name, why);
                }
                Some(why) => results.leave_out(name, why),
                None => allowed.push(name.as_str()),
            }
        }
        if allowed.is_empty() {
            return Ok(());
        }
        let mut arguments = [&["--ignored", "--exact"], &allowed[..]].concat();
        arguments.extend(self.of_libtest.iter().filter(|argument| **argument != "--exact"));
        let before = results.ran();
        self.run_cargo(&arguments, results)?;
        if results.ran() - before < allowed.len() as u64 {
            results.leave_out(&allowed.join(" "), "libtest did not run all of these".to_owned());
        }
        Ok(())
    }

    fn run_cargo(&self, of_libtest: &[&str], results: &mut Results) -> Result<()> {
        let mut cargo = cargo_test(&[&self.of_cargo[..], &["--"], of_libtest].concat());
        let defaults = self.defaults.iter().filter(|(name, _)| std::env::var_os(name).is_none());
        cargo.envs(defaults.cloned());
        if self.is_nice {
            cargo = nice(&cargo);
        }
        let failed = results.failed();
        let has_passed = output::watch(self.label, cargo, |line| results.add_cargo(line))?;
        let arguments = [&self.of_cargo[..], &["--"], self.of_libtest].concat().join(" ");
        let command = format!("cargo xtask test {}", arguments.trim_end_matches(" --"));
        results.end_step(has_passed, failed, &command);
        Ok(())
    }
}

/// The same command at the lowest priority.
fn nice(cargo: &Command) -> Command {
    let mut nice = shell::command("nice", ["-n", "19", "cargo"]);
    nice.args(cargo.get_args()).current_dir(workspace::root());
    nice.envs(cargo.get_envs().filter_map(|(name, value)| Some((name, value?))));
    nice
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
