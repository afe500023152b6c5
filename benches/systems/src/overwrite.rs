//! `cargo xtask bench overwrite`: the same transactional keys are written over for half an hour.
//!
//! Old versions must go as fast as new ones come, or the disk fills, and gets and scans have more
//! and more versions to pass over. Every few seconds the writes pause, and gets and scans are
//! measured. The last minutes are compared with early ones.
//!
//! A shared machine's speed changes by more than a tenth within half an hour. So the writes have a
//! fixed rate, and the same reads go in turn to a control store whose keys are written only once.
//! Processor time counts as a multiple of the control store's. The stores and their client are
//! bound to one processor. On two they would wake each other all the time, and on a virtual machine
//! the host decides what that costs.

use super::reports;
use super::usage::{Counters, disk_bytes};
use crate::server::{Server, fresh, pinned};
use crate::workspace::{self, Tree};
use crate::{shell, stores};
use anyhow::{Context, Result, ensure};
use clap::Args;
use pinion_harness::figures::{figure, median};
use std::path::{Path, PathBuf};
use std::time::Instant;

/// What is run, and where.
#[derive(Args)]
pub(crate) struct OverwriteArguments {
    /// How many minutes; 15 or more, so that early and last ones are apart
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(15..))]
    minutes: u64,
    /// Keys a second while the writes run, 20 in each transaction
    #[arg(long, default_value_t = 10_000)]
    rate: u64,
    /// Different keys
    #[arg(long, default_value_t = 10_000)]
    keys: u64,
    /// Bytes of a value
    #[arg(long, default_value_t = 100)]
    value_size: u64,
    /// Folder on a real disk for the data
    #[arg(long)]
    directory: Option<PathBuf>,
}

/// How many minutes are compared, and the first of the early ones. Before, nothing is old yet.
const COMPARED: u64 = 5;
const EARLY: u64 = 5;
/// How long the writes run between two samples, and how long each kind of read is measured.
const WRITE_TIME: &str = "7s";
const READ_TIME: &str = "300ms";
/// The processor of the stores and of their client.
const CPU: usize = 0;
const CONFIG: &str = "[txn]\nretention_seconds = 60\n";

/// What was measured in one pause of the writes.
struct Sample {
    /// Whole minutes since the start.
    minute: u64,
    disk_mib: f64,
    get: Cost,
    scan: Cost,
}

/// What an operation costs.
#[derive(Clone, Copy)]
struct Cost {
    cpu_us: f64,
    p99_us: f64,
    /// The processor time as a multiple of the control store's.
    cpu_ratio: f64,
    /// The part of the machine's time that the host took meanwhile.
    stolen_percent: f64,
}

/// A store of one core that has all keys.
struct Store<'a> {
    arguments: &'a OverwriteArguments,
    pinion: &'a Path,
    name: &'static str,
    server: Server,
    address: String,
}

impl Store<'_> {
    fn bench(&self, workload: &str, options: &[&str]) -> Result<String> {
        let mut command = pinned(CPU, self.pinion);
        reports::record(&mut command, "overwrite", &[self.name, workload])?;
        command.args(["bench", "txn", "--connect", &self.address, "--output", "json", "--no-load"]);
        command.args(["--connections", "4", "--distribution", "uniform"]);
        command.args(["--records", &self.arguments.keys.to_string()]);
        command.args(["--value-size", &self.arguments.value_size.to_string()]);
        shell::output(command.args(["--workload", workload]).args(options))
    }

    /// What a read costs, before it is compared with the control store.
    fn read(&self, workload: &str, kind: &str) -> Result<Cost> {
        let counters =
            || Counters::read(std::slice::from_ref(&self.server), std::process::id(), None);
        let before = counters()?;
        let printed = self.bench(workload, &["--depth", "4", "--duration", READ_TIME])?;
        let latency = |name: &str| figure(&printed, &format!("/latency_us/{kind}/{name}"));
        let usage = counters()?.for_each_of(&before, latency("calls")?);
        let (cpu_us, stolen_percent) = (usage.server_us, usage.stolen_percent);
        Ok(Cost { cpu_us, p99_us: latency("p99")?, cpu_ratio: 1.0, stolen_percent })
    }

    /// Reads here before and after the control store, so that a change of the machine's speed
    /// counts for both.
    fn read_beside(&self, control: &Self, workload: &str, kind: &str) -> Result<Cost> {
        let read = |store: &Self| store.read(workload, kind);
        let (first, other, other_again) = (read(self)?, read(control)?, read(control)?);
        let last = read(self)?;
        let cpu_us = first.cpu_us.midpoint(last.cpu_us);
        Ok(Cost {
            cpu_us,
            p99_us: first.p99_us.midpoint(last.p99_us),
            cpu_ratio: cpu_us / other.cpu_us.midpoint(other_again.cpu_us),
            stolen_percent: first.stolen_percent.midpoint(last.stolen_percent),
        })
    }
}

/// Fails when the last minutes are worse than the early ones: by more than a tenth in disk use or
/// in processor time, or when a p99 has doubled.
pub(crate) fn run(arguments: &OverwriteArguments) -> Result<()> {
    let directory =
        arguments.directory.clone().unwrap_or_else(|| workspace::target().join("bench-overwrite"));
    let built = Tree::here().build_release("pinion", "pinion", &[])?;
    fresh(&directory)?;
    // A build during the half hour must not change the client.
    let (pinion, config) = (directory.join("pinion"), directory.join("pinion.toml"));
    std::fs::copy(built, &pinion)?;
    std::fs::write(&config, CONFIG)?;
    let start = |name| {
        let options = ["--config", &config.to_string_lossy()];
        let (server, address) = stores::start_one(&pinion, &directory.join(name), None, &options)?;
        let (cpu, id) = (CPU.to_string(), server.id().to_string());
        let bind = ["--all-tasks", "--cpu-list", "--pid", &cpu, &id];
        shell::output(&mut shell::command("taskset", bind))?;
        let store = Store { arguments, pinion: &pinion, name, server, address };
        store.bench("load", &[]).map(|_| store)
    };
    let (store, control) = (start("overwritten")?, start("control")?);
    let cost = |workload, kind| store.read_beside(&control, workload, kind);
    let (begun, rate) = (Instant::now(), arguments.rate.to_string());
    let minutes = std::iter::repeat_with(|| begun.elapsed().as_secs() / 60);
    let mut samples = Vec::new();
    for minute in minutes.take_while(|minute| *minute < arguments.minutes) {
        store.bench(
            "put",
            &["--depth", "4", "--batch", "20", "--rate", &rate, "--duration", WRITE_TIME],
        )?;
        store.server.wait_until_idle()?;
        let disk_mib = disk_bytes(&directory.join(store.name))? / f64::from(1 << 20);
        let (get, scan) = (cost("get", "read")?, cost("scan", "scan")?);
        eprintln!("minute {}: {disk_mib:.0} MiB; get {get}; scan {scan}", minute + 1);
        samples.push(Sample { minute, disk_mib, get, scan });
    }
    drop((store, control));
    std::fs::remove_dir_all(&directory)?;
    judge(&samples, arguments.minutes)
}

impl std::fmt::Display for Cost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { cpu_us, p99_us, cpu_ratio, .. } = self;
        write!(f, "{cpu_us:.1} us of processor time ({cpu_ratio:.2} x control), p99 {p99_us:.0} us")
    }
}

fn judge(samples: &[Sample], minutes: u64) -> Result<()> {
    let rows = [
        ("disk, MiB", Some(1.1), (|sample| sample.disk_mib) as fn(&Sample) -> f64),
        ("get, us of processor time", None, |sample| sample.get.cpu_us),
        ("get, processor time / control", Some(1.1), |sample| sample.get.cpu_ratio),
        ("scan, us of processor time", None, |sample| sample.scan.cpu_us),
        ("scan, processor time / control", Some(1.1), |sample| sample.scan.cpu_ratio),
        ("get, p99, us", Some(2.0), |sample| sample.get.p99_us),
        ("scan, p99, us", Some(2.0), |sample| sample.scan.p99_us),
        ("stolen time, %", None, |sample| sample.get.stolen_percent),
    ];
    println!("| row | minutes 6 to 10 | the last 5 | ratio | at most |");
    println!("| --- | ---: | ---: | ---: | ---: |");
    let mut worse = Vec::new();
    for (name, most, of) in rows {
        let middle = |first: u64| {
            let is_within = |sample: &&Sample| (first..first + COMPARED).contains(&sample.minute);
            let figures: Vec<_> = samples.iter().filter(is_within).map(of).collect();
            median(&figures).context("five minutes went by without a sample")
        };
        let (before, after) = (middle(EARLY)?, middle(minutes - COMPARED)?);
        let bound = most.as_ref().map(f64::to_string).unwrap_or_default();
        println!("| {name} | {before:.2} | {after:.2} | {:.2} | {bound} |", after / before);
        if most.is_some_and(|most| after > most * before) {
            worse.push(name);
        }
    }
    ensure!(worse.is_empty(), "worse in the last minutes: {}", worse.join("; "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_that_gets_slower_is_told() {
        let judged = |last| {
            let scan = Cost { cpu_us: 9.0, p99_us: 9.0, cpu_ratio: 1.0, stolen_percent: 0.0 };
            let samples = (0..30).map(|minute| {
                let get = if minute < 25 { scan } else { Cost { cpu_ratio: last, ..scan } };
                Sample { minute, disk_mib: 9.0, get, scan }
            });
            judge(&samples.collect::<Vec<_>>(), 30)
        };
        assert!(judged(1.05).is_ok());
        assert!(judged(1.15).is_err());
    }
}
