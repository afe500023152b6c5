//! The examples that call a store with a stock Cap'n Proto library, as clients of a benchmark.

use super::cost::Cost;
use super::load::{Client, Load, Operation};
use super::metrics::count_flushes;
use super::rounds::existing;
use super::usage::processor_time;
use crate::server::{Server, pinned};
use crate::{setup, shell, workspace};
use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};
use pinion_harness::figures::figure;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// The stock clients to measure.
#[derive(Args)]
pub(super) struct StockArguments {
    /// The stock clients, with commas between them; without a value, none. They are
    /// examples/cpp/load.cpp with the library of conda-forge or of the system, and examples/rust.
    /// NAME=PATH takes a program that is built already
    #[arg(
        long,
        value_name = "NAME[=PATH]",
        value_delimiter = ',',
        num_args = 0..=1,
        default_value = "cpp-conda,cpp-system,rust",
        value_parser = parse_choice
    )]
    stock: Vec<Choice>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(super) enum Library {
    CppConda,
    CppSystem,
    Rust,
}

/// A library, and its program if that is built already.
pub(super) type Choice = (Library, Option<PathBuf>);

pub(super) fn parse_choice(word: &str) -> Result<Choice, String> {
    let (name, path) = word.split_once('=').map_or((word, None), |it| (it.0, Some(it.1.into())));
    Ok((Library::from_str(name, false)?, path))
}

impl StockArguments {
    /// Builds the clients, if they can make any of these loads.
    pub(super) fn clients(&self, loads: &[Load]) -> Result<Vec<Stock>> {
        let mut clients = Vec::new();
        if !loads.iter().copied().any(Stock::makes) {
            return Ok(clients);
        }
        for choice in &self.stock {
            clients.extend(Stock::build(choice)?);
        }
        Ok(clients)
    }
}

/// A program that keeps single calls in flight on one connection.
#[derive(Clone)]
pub(super) struct Stock {
    pub(super) library: Library,
    program: PathBuf,
}

impl Stock {
    /// Returns `None` if conda-forge's library cannot be installed.
    pub(super) fn build((library, named): &Choice) -> Result<Option<Self>> {
        let program = match (named, library) {
            (Some(program), _) => existing(program)?,
            (None, Library::CppConda) => match setup::conda("capnproto") {
                Some(prefix) => build_cpp(Some(&prefix))?,
                None => return Ok(None),
            },
            (None, Library::CppSystem) => build_cpp(None)?,
            (None, Library::Rust) => build_rust()?,
        };
        Ok(Some(Self { library: *library, program }))
    }

    pub(super) fn name(&self) -> &'static str {
        match self.library {
            Library::CppConda => "C++, conda-forge's library",
            Library::CppSystem => "C++, the system's library",
            Library::Rust => "Rust, capnp-rpc",
        }
    }

    /// Whether a load is one of pipelined gets or puts.
    pub(super) fn makes(load: Load) -> bool {
        matches!(load.operation, Operation::Get | Operation::Put)
            && load.batch == 1
            && load.depth > 1
    }

    /// Warms up and measures in the place of `ours`: with its keys, processor and first address.
    pub(super) fn measure(
        &self,
        ours: &Client,
        load: Load,
        duration: Duration,
        servers: &[Server],
    ) -> Result<Cost> {
        let spent = || servers.iter().map(|it| processor_time(it.id())).sum::<Result<Duration>>();
        self.run(ours, load, ours.warmup)?;
        let (cost, flushes) = count_flushes(&ours.status_addresses, || {
            let before = spent()?;
            let (operations, rate) = self.run(ours, load, duration)?;
            let spent = spent()?.saturating_sub(before);
            anyhow::Ok(Cost::new(rate, spent.as_secs_f64() * 1e6 / operations))
        })?;
        Ok(Cost { flushes, p50_us: f64::NAN, ..cost? })
    }

    /// Runs a process for each connection. Returns the number of operations, and their rate.
    fn run(&self, ours: &Client, load: Load, duration: Duration) -> Result<(f64, f64)> {
        let mut command =
            ours.cpu.map_or_else(|| Command::new(&self.program), |cpu| pinned(cpu, &self.program));
        command.args(ours.address.split(',').next()).arg(load.operation.name());
        command.args([ours.keys.to_string(), ours.value_bytes.to_string(), load.depth.to_string()]);
        command.arg(duration.as_secs_f64().to_string()).stdout(Stdio::piped());
        let children: Vec<_> = (0..load.connections).map(|_| command.spawn()).collect();
        // All end before a failure is reported, so that none disturbs the next attempt.
        let outputs: Vec<_> =
            children.into_iter().map(|child| child.and_then(Child::wait_with_output)).collect();
        let (mut operations, mut rate) = (0.0, 0.0);
        for output in outputs {
            let output = output?;
            ensure!(output.status.success(), "{command:?} failed: {}", output.status);
            let printed = String::from_utf8_lossy(&output.stdout);
            ensure!(figure(&printed, "/not_found")? == 0.0, "some keys were missing: {printed}");
            let done = figure(&printed, "/operations")?;
            operations += done;
            rate += done / figure(&printed, "/seconds")?;
        }
        Ok((operations, rate))
    }
}

/// Builds with the Cap'n Proto under `prefix`, or else with the system's.
fn build_cpp(prefix: Option<&Path>) -> Result<PathBuf> {
    setup::debian(&["g++", "make"])?;
    if prefix.is_none() {
        setup::debian(&["capnproto", "libcapnp-dev"])?;
    }
    let version = setup::version(&prefix.map_or("capnp".into(), |it| it.join("bin/capnp")))?;
    let folder = prefix.map_or_else(workspace::target, Path::to_owned).join("cpp");
    let program = folder.join("load");
    let mut make = shell::command("make", ["--silent", "-C"]);
    make.arg(workspace::root().join("examples/cpp"));
    make.env("CAPNP_PREFIX", prefix.unwrap_or(Path::new("")));
    shell::run(make.arg(format!("OUT={}", folder.display())).arg(&program))?;
    eprintln!("{} has Cap'n Proto {version}", program.display());
    Ok(program)
}

fn build_rust() -> Result<PathBuf> {
    setup::debian(&["capnproto"])?;
    let target = workspace::target().join("rust");
    let mut cargo = shell::cargo(["build", "--release", "--locked", "--target-dir"]);
    shell::run(cargo.arg(&target).args(["--manifest-path", "examples/rust/Cargo.toml"]))?;
    Ok(target.join("release/load"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_choice_may_name_its_program() {
        assert_eq!(parse_choice("rust"), Ok((Library::Rust, None)));
        assert_eq!(parse_choice("cpp-conda=a=b"), Ok((Library::CppConda, Some("a=b".into()))));
        assert!(parse_choice("java=load").is_err());
    }
}
