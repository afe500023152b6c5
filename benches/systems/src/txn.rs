//! `cargo xtask bench txn`: what a transaction costs beside the raw calls that do the same, over
//! three stores of one core each.

use super::reports;
use super::usage::{QUIET_STOLEN_PERCENT_MAX, Ticks};
use crate::dist::ProgramArguments;
use crate::server::fresh;
use crate::workspace;
use crate::{shell, stores};
use anyhow::Result;
use clap::Args;
use pinion_harness::figures::{figure, median, operations_per_second};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::Command;

/// What is run, and where.
#[derive(Args)]
pub(crate) struct TxnArguments {
    /// How often all rows are measured, each time in a new cluster; the medians count
    #[arg(long, default_value_t = 5)]
    runs: usize,
    /// How often raw calls and transactions take turns in each row of a run. A noisy machine needs
    /// many short turns
    #[arg(long, default_value = "1")]
    turns: NonZeroUsize,
    /// Measure only so many rows, from the top of the table
    #[arg(long)]
    rows: Option<NonZeroUsize>,
    /// Seconds of each measurement
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Different keys
    #[arg(long, default_value_t = 100_000)]
    keys: u64,
    /// Bytes of a value
    #[arg(long, default_value_t = 100)]
    value_size: u64,
    /// Folder on a real disk for the data
    #[arg(long)]
    directory: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) program: ProgramArguments,
}

/// What two measurements are compared by.
#[derive(Clone, Copy, PartialEq, Eq)]
enum By {
    /// Operations a second.
    Rate,
    /// The median latency, in microseconds, under these two names.
    Latency(&'static str, &'static str),
}

impl By {
    /// The figure of raw calls and that of transactions, from what the two runs printed.
    fn figures(self, raw: &str, txn: &str) -> Result<(f64, f64)> {
        let p50 = |printed, kind| figure(printed, &format!("/latency_us/{kind}/p50"));
        match self {
            Self::Rate => Ok((operations_per_second(raw)?, operations_per_second(txn)?)),
            Self::Latency(of_raw, of_txn) => Ok((p50(raw, of_raw)?, p50(txn, of_txn)?)),
        }
    }
}

/// What happens to the cluster before a row is measured.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Before {
    Nothing,
    /// The transactional keys are split at these first digits.
    SplitTransactionalKeys(&'static str),
    SplitRawKeys,
    /// Each side gets an empty cluster, and writes keys that nearly never repeat.
    EmptyCluster,
}

/// One row of the table: arguments of `pinion bench raw` and of `pinion bench txn`.
struct Row {
    name: &'static str,
    before: Before,
    raw: &'static [&'static str],
    txn: &'static [&'static str],
    clients: [&'static str; 4],
    by: By,
    /// What transactions / raw must be: at least for rates, at most for latencies.
    wanted: f64,
}

/// 64 calls under way: what the processors do decides.
const BUSY: [&str; 4] = ["--connections", "4", "--depth", "16"];
/// 1,024 calls under way: timestamps are asked for together.
const MANY: [&str; 4] = ["--connections", "4", "--depth", "256"];
/// 8 calls under way: more would often have some of their 100 keys in common.
const FEW: [&str; 4] = ["--connections", "4", "--depth", "2"];
/// 4 calls under way: how long one takes decides.
const ALONE: [&str; 4] = ["--connections", "4", "--depth", "1"];
const ONE: [&str; 4] = ["--connections", "1", "--depth", "1"];
const ROWS: [Row; 9] = [
    Row {
        name: "begin, get, put, commit / put",
        before: Before::Nothing,
        raw: &["--workload", "put"],
        txn: &["--workload", "rmw"],
        clients: BUSY,
        by: By::Rate,
        wanted: 0.5,
    },
    Row {
        name: "100 overwrites in a transaction / in a batch",
        before: Before::Nothing,
        raw: &["--workload", "put", "--batch", "100"],
        txn: &["--workload", "put", "--batch", "100"],
        clients: FEW,
        by: By::Rate,
        wanted: 0.5,
    },
    Row {
        name: "get from a snapshot / get",
        before: Before::Nothing,
        raw: &["--workload", "get"],
        txn: &["--workload", "get", "--snapshot"],
        clients: BUSY,
        by: By::Rate,
        wanted: 0.8,
    },
    Row {
        name: "timestamp / get",
        before: Before::Nothing,
        raw: &["--workload", "get"],
        txn: &["--workload", "timestamp"],
        clients: MANY,
        by: By::Rate,
        wanted: 5.0,
    },
    Row {
        name: "p50 of a transfer over two regions / of a put, 1 client",
        before: Before::SplitTransactionalKeys("8"),
        raw: &["--workload", "put"],
        txn: &["--workload", "transfer", "--across"],
        clients: ONE,
        by: By::Latency("update", "transfer"),
        wanted: 3.0,
    },
    Row {
        name: "the same, 4 clients",
        before: Before::Nothing,
        raw: &["--workload", "put"],
        txn: &["--workload", "transfer", "--across"],
        clients: ALONE,
        by: By::Latency("update", "transfer"),
        wanted: 3.0,
    },
    Row {
        name: "the same, over two of 16 regions",
        before: Before::SplitTransactionalKeys("12345679abcdef"),
        raw: &["--workload", "put"],
        txn: &["--workload", "transfer", "--across"],
        clients: ALONE,
        by: By::Latency("update", "transfer"),
        wanted: 3.0,
    },
    Row {
        name: "the same, with the puts in 16 regions too",
        before: Before::SplitRawKeys,
        raw: &["--workload", "put"],
        txn: &["--workload", "transfer", "--across"],
        clients: ALONE,
        by: By::Latency("update", "transfer"),
        wanted: 3.0,
    },
    Row {
        name: "100 new keys in a transaction / in a batch",
        before: Before::EmptyCluster,
        raw: &["--workload", "put", "--batch", "100"],
        txn: &["--workload", "put", "--batch", "100"],
        clients: FEW,
        by: By::Rate,
        wanted: 0.5,
    },
];
/// How long a new cluster takes puts before the first row.
const WARMUP_SECONDS: u64 = 15;
/// Measurements of the timestamps' latency in each run, so that some may find the machine quiet.
const HALF_LOADS: usize = 3;
/// Among so many keys, a key that is drawn is nearly always new.
const ENDLESS_KEYS: u64 = 1 << 40;
/// The borders of 16 regions.
const BORDERS: &str = "123456789abcdef";

/// What was measured of one row, a figure for each turn of each run.
#[derive(Default)]
struct Figures {
    raw: Vec<f64>,
    txn: Vec<f64>,
    stolen_percent: Vec<f64>,
}

/// One measurement of timestamps in an open loop.
#[derive(Clone, Copy)]
struct HalfLoad {
    p99_ms: f64,
    stolen_percent: f64,
}

/// Measures all rows, and how long a timestamp takes at half of the highest rate.
pub(crate) fn run(arguments: &TxnArguments) -> Result<()> {
    let directory =
        arguments.directory.clone().unwrap_or_else(|| workspace::target().join("bench-txn"));
    let pinion = arguments.program.path()?;
    let rows = ROWS.iter().take(arguments.rows.map_or(ROWS.len(), NonZeroUsize::get));
    let mut figures: Vec<_> = rows.map(|_| Figures::default()).collect();
    let mut half_loads = Vec::new();
    for run in 1..=arguments.runs {
        eprintln!("run {run} of {}", arguments.runs);
        let start = |keys| Bench::start(arguments, &pinion, &directory, keys);
        let mut bench = start(arguments.keys)?;
        for interface in ["raw", "txn"] {
            bench.run(interface, &["--workload", "load", "--batch", "100"])?;
        }
        // A new store writes its first log segments with zeros, from the third second of load on.
        // Only the second side of the first row would pay for that.
        for _ in 0..WARMUP_SECONDS.div_ceil(arguments.seconds + 1) {
            bench.run("raw", &[&["--workload", "put"], &BUSY[..]].concat())?;
        }
        for (row, figures) in ROWS.iter().zip(&mut figures) {
            match row.before {
                Before::SplitTransactionalKeys(borders) => {
                    stores::split(&pinion, bench.address(), borders)?;
                    // A split flushes the memtable. Gets bring the accounts into the cache.
                    bench.run("txn", &[&["--workload", "get"], &BUSY[..]].concat())?;
                }
                Before::SplitRawKeys => stores::split_raw(&pinion, bench.address(), BORDERS)?,
                Before::Nothing | Before::EmptyCluster => {}
            }
            let mut measure = |interface, workload| {
                if row.before == Before::EmptyCluster {
                    bench.stores.clear();
                    bench = start(ENDLESS_KEYS)?;
                }
                bench.run(interface, &[workload, &row.clients[..]].concat())
            };
            for _ in 0..arguments.turns.get() {
                let before = Ticks::read()?;
                let (raw, txn) =
                    row.by.figures(&measure("raw", row.raw)?, &measure("txn", row.txn)?)?;
                eprintln!("  {:56} raw {raw:8.0}, transactions {txn:8.0}", row.name);
                figures.raw.push(raw);
                figures.txn.push(txn);
                figures.stolen_percent.push(Ticks::read()?.stolen_percent_since(before));
            }
            if let Some(rate) = figures.txn.last().filter(|_| row.txn.contains(&"timestamp")) {
                for _ in 0..HALF_LOADS {
                    half_loads.push(bench.timestamps_at(rate / 2.0)?);
                }
            }
        }
    }
    std::fs::remove_dir_all(&directory)?;
    print_table(&figures);
    if !half_loads.is_empty() {
        println!("{}", half_load_line(&half_loads));
    }
    Ok(())
}

/// The median p99 of all measurements, and that of those on a quiet machine.
fn half_load_line(all: &[HalfLoad]) -> String {
    let p99_ms = |stolen_percent_max| {
        let chosen = all.iter().filter(|load| load.stolen_percent < stolen_percent_max);
        let chosen: Vec<_> = chosen.map(|load| load.p99_ms).collect();
        median(&chosen).map(|p99_ms| format!("{p99_ms:.2} ms in {}", chosen.len()))
    };
    let quiet = p99_ms(QUIET_STOLEN_PERCENT_MAX).unwrap_or_else(|| "there were none".to_owned());
    format!(
        "timestamps at half of their highest rate: p99 {} measurements; without stolen time: \
         {quiet} (wanted: below 1 ms)",
        p99_ms(f64::INFINITY).unwrap_or_default()
    )
}

/// A cluster that is measured.
struct Bench<'a> {
    arguments: &'a TxnArguments,
    pinion: &'a Path,
    stores: Vec<stores::Store>,
    keys: u64,
}

impl<'a> Bench<'a> {
    fn start(
        arguments: &'a TxnArguments,
        pinion: &'a Path,
        directory: &Path,
        keys: u64,
    ) -> Result<Self> {
        fresh(directory)?;
        Ok(Self { arguments, pinion, stores: stores::start(pinion, directory, 3)?, keys })
    }

    fn address(&self) -> &str {
        &self.stores[0].1
    }

    fn run(&self, interface: &str, row: &[&str]) -> Result<String> {
        let mut command = Command::new(self.pinion);
        // What an earlier row has left to flush and to compact is not this row's work.
        self.stores.iter().try_for_each(|(server, _)| server.wait_until_idle())?;
        let regions = stores::regions(self.pinion, self.address())?.len();
        let cluster = format!("keys {} regions {regions}", self.keys);
        reports::record(&mut command, "txn", &[&[interface], row, &[&cluster]].concat())?;
        command.args(["bench", interface, "--connect", self.address(), "--output", "json"]);
        command.args(["--distribution", "uniform", "--no-load", "--warmup", "1s"]);
        command.args(["--records", &self.keys.to_string()]);
        command.args(["--value-size", &self.arguments.value_size.to_string()]);
        command.args(["--duration", &format!("{}s", self.arguments.seconds)]);
        shell::output(command.args(row))
    }

    /// How long a timestamp takes when they are asked for at this rate. Each worker asks for 16
    /// at once: pacing a million single calls a second would take the client's whole processor.
    fn timestamps_at(&self, rate: f64) -> Result<HalfLoad> {
        let rate = format!("{rate:.0}");
        let half =
            [&["--workload", "timestamp", "--batch", "16", "--rate", &rate], &MANY[..]].concat();
        let before = Ticks::read()?;
        let p99_ms = figure(&self.run("txn", &half)?, "/latency_us/batch/p99")? / 1000.0;
        let stolen_percent = Ticks::read()?.stolen_percent_since(before);
        eprintln!("  {rate} timestamps a second: p99 {p99_ms:.2} ms, {stolen_percent:.1} % stolen");
        Ok(HalfLoad { p99_ms, stolen_percent })
    }
}

fn print_table(figures: &[Figures]) {
    println!("| row | raw | transactions | ratio | wanted | stolen, % |");
    println!("| --- | ---: | ---: | ---: | ---: | ---: |");
    for (row, Figures { raw, txn, stolen_percent }) in ROWS.iter().zip(figures) {
        let (raw, txn) = (median(raw).unwrap_or_default(), median(txn).unwrap_or_default());
        let (unit, bound) = match row.by {
            By::Rate => ("a second", "at least"),
            By::Latency(..) => ("us", "at most"),
        };
        println!(
            "| {} | {raw:.0} {unit} | {txn:.0} {unit} | {:.2} | {bound} {} | {:.1} |",
            row.name,
            txn / raw,
            row.wanted,
            median(stolen_percent).unwrap_or_default()
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measurements_without_stolen_time_are_shown_apart() {
        let loads = [(9.0, 12.0), (4.0, 0.5), (0.7, 0.4)];
        let loads = loads.map(|(p99_ms, stolen_percent)| HalfLoad { p99_ms, stolen_percent });
        let line = half_load_line(&loads);
        assert!(line.contains("4.00 ms in 3 measurements; without stolen time: 0.70 ms in 1 "));
        assert!(half_load_line(&loads[..2]).contains("without stolen time: there were none"));
    }
}
