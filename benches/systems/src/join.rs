//! `cargo xtask bench join`: what callers notice while two stores join one that has data, and get
//! their share of it without a command.

use crate::server::{Server, fresh};
use crate::stores::{self, Store};
use crate::{shell, workspace};
use anyhow::{Context, Result, ensure};
use clap::Args;
use pinion_harness::figures::figure;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// How many times higher the p99 of puts may be while the stores join than when the three are
/// quiet.
const RATIO_MAX: f64 = 3.0;
/// Cores of each store: all of them have to lead regions in the end.
const CORES: &str = "2";
/// Bytes of a value.
const VALUE_BYTES: u64 = 1024;
/// Seconds that are measured at a time, and how many of them when nothing else happens.
const WINDOW_SECONDS: u64 = 5;
const QUIET_WINDOWS: usize = 3;
/// A store counts as quiet after its data was written when it writes less than so many bytes a
/// second, three times in a row. Before that it compacts.
const QUIET_BYTES: u64 = 2_000_000;
/// How long two stores may take until all is spread.
const JOINED_WITHIN: Duration = Duration::from_mins(10);

/// What is run, and where.
#[derive(Args)]
pub(crate) struct JoinArguments {
    /// Bytes that the first store has, MiB
    #[arg(long, default_value_t = 2048)]
    load: u64,
    /// Puts a second, whose latency is measured
    #[arg(long, default_value_t = 500)]
    rate: u64,
    /// Folder on a real disk for the data
    #[arg(long)]
    directory: Option<PathBuf>,
}

struct Run<'a> {
    arguments: &'a JoinArguments,
    pinion: &'a Path,
    directory: &'a Path,
}

/// One store with data, and two that join it.
pub(crate) fn run(arguments: &JoinArguments) -> Result<()> {
    let pinion = workspace::build_release("pinion", "pinion", &[])?;
    let directory =
        arguments.directory.clone().unwrap_or_else(|| workspace::target().join("bench-join"));
    fresh(&directory)?;
    let run = Run { arguments, pinion: &pinion, directory: &directory };
    let mut cluster = vec![run.start(0, None)?];
    let address = cluster[0].1.clone();
    shell::run(run.bench(&address, "load").args(["--batch", "32"]).stdout(Stdio::null()))?;
    settle(&cluster[0].0)?;
    let alone = run.quiet(&address, "alone")?;

    let begun = Instant::now();
    for number in 1..3 {
        cluster.push(run.start(number, Some(&address))?);
    }
    let mut windows = Vec::new();
    while !run.is_spread(&address)? {
        ensure!(begun.elapsed() < JOINED_WITHIN, "the regions are not spread in time");
        windows.push(run.window(&address, &format!("joining-{}", windows.len()))?);
    }
    let (took, joining) = (begun.elapsed().as_secs(), run.p99(&windows)?);
    let quiet = run.quiet(&address, "together")?;
    drop(cluster);
    std::fs::remove_dir_all(&directory)?;

    let ratio = joining / quiet;
    println!(
        "three replicas of {} MiB everywhere, leaders on every core: after {took} s",
        arguments.load
    );
    println!(
        "p99 of {} puts a second: {:.1} ms with one store, {:.1} ms while two join, {:.1} ms when \
         the three are quiet: {ratio:.1} times",
        arguments.rate,
        alone / 1000.0,
        joining / 1000.0,
        quiet / 1000.0
    );
    ensure!(ratio < RATIO_MAX, "that is not under {RATIO_MAX} times");
    Ok(())
}

impl Run<'_> {
    fn start(&self, number: usize, join: Option<&str>) -> Result<Store> {
        let directory = self.directory.join(number.to_string());
        stores::start_with_cores(self.pinion, CORES, &directory, join, &[])
    }

    fn bench(&self, address: &str, workload: &str) -> Command {
        let records = (self.arguments.load << 20) / VALUE_BYTES;
        let mut command = Command::new(self.pinion);
        command.args(["bench", "raw", "--connect", address, "--workload", workload]);
        command.args(["--output", "json", "--records", &records.to_string()]);
        command.args(["--value-size", &VALUE_BYTES.to_string(), "--reports"]);
        command.arg(self.directory.join("reports")).env("PINION_BENCH_KEEP", "true");
        command
    }

    /// Measures puts for a few seconds. Returns the folder of their report.
    fn window(&self, address: &str, name: &str) -> Result<PathBuf> {
        let mut command = self.bench(address, "put");
        command.args(["--no-load", "--connections", "32", "--name", name]);
        command.args(["--depth", "1", "--rate", &self.arguments.rate.to_string()]);
        let printed = shell::output(command.args(["--duration", &format!("{WINDOW_SECONDS}s")]))?;
        eprintln!("  {name}: p99 {:.1} ms", figure(&printed, "/latency_us/update/p99")? / 1000.0);
        Ok(self.directory.join("reports").join(name))
    }

    fn quiet(&self, address: &str, name: &str) -> Result<f64> {
        let window = |number| self.window(address, &format!("{name}-{number}"));
        self.p99(&(0..QUIET_WINDOWS).map(window).collect::<Result<Vec<_>>>()?)
    }

    /// The p99 of all puts of these reports, in microseconds.
    fn p99(&self, reports: &[PathBuf]) -> Result<f64> {
        let mut command = Command::new(self.pinion);
        command.args(["report", "--output", "json", "--reports", "none"]).args(reports);
        // The last line is about all of them together.
        figure(&shell::output(&mut command)?, "/latency_us/all/p99")
    }

    /// Whether each region has three voters with its data, the stores lead as many regions as each
    /// other, one more or less, and every core leads some.
    fn is_spread(&self, address: &str) -> Result<bool> {
        let regions = stores::regions(self.pinion, address)?;
        let has_all = regions.iter().all(|region| stores::has_voters(region, 3));
        Ok(has_all && leaders_are_even(&regions))
    }
}

/// Waits until a store has ended what its last writes have given it to do.
fn settle(store: &Server) -> Result<()> {
    let written = || -> Result<u64> {
        let counts = std::fs::read_to_string(format!("/proc/{}/io", store.id()))?;
        let line = counts.lines().find_map(|line| line.strip_prefix("write_bytes: "));
        Ok(line.context("the kernel counts written bytes")?.parse()?)
    };
    let (mut quiet, mut last) = (0, written()?);
    while quiet < 3 {
        std::thread::sleep(Duration::from_secs(1));
        let now = written()?;
        quiet = if now - last < QUIET_BYTES { quiet + 1 } else { 0 };
        last = now;
    }
    Ok(())
}

fn leaders_are_even(regions: &[Value]) -> bool {
    let leaders = |store: u64, core: Option<u64>| {
        let leads = |region: &&Value| {
            region["leader_store"] == store && core.is_none_or(|core| region["core"] == core)
        };
        regions.iter().filter(leads).count()
    };
    let counts = [1, 2, 3].map(|store| leaders(store, None));
    let cores = [1, 2, 3].into_iter().flat_map(|store| [(store, 0), (store, 1)]);
    counts.iter().max().zip(counts.iter().min()).is_some_and(|(most, least)| most - least <= 1)
        && cores.into_iter().all(|(store, core)| leaders(store, Some(core)) > 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn leaders_are_even_when_every_core_has_its_share() {
        let lead = |places: &[(u64, u64)]| {
            let region = |(store, core): &(u64, u64)| json!({"leader_store": store, "core": core});
            leaders_are_even(&places.iter().map(region).collect::<Vec<_>>())
        };
        let all = [(1, 0), (1, 1), (2, 0), (2, 1), (3, 0), (3, 1)];
        assert!(lead(&all));
        assert!(lead(&[&all[..], &[(2, 1)]].concat()));
        assert!(!lead(&[&all[..], &[(2, 1), (2, 1)]].concat()));
        assert!(!lead(&[(1, 0), (1, 0), (2, 0), (2, 1), (3, 0), (3, 1)]));
    }
}
