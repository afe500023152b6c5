//! `cargo xtask bench txn`: what a transaction costs beside the raw calls that do the same, over
//! three stores of one core each.

use super::bounds::{Bound, Verdicts};
use super::cluster::Cluster;
use super::cost::{Cost, Figure, P50, P99, RATE, STOLEN};
use super::load::{Client, Interface};
use super::rounds::Results;
use crate::dist::ProgramArguments;
use crate::server::Server;
use crate::stores;
use anyhow::Result;
use clap::Args;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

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
    value_size: usize,
    /// Folder on a real disk for the data
    #[arg(long)]
    directory: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) program: ProgramArguments,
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
    /// The workloads of the two, each with its flags.
    workloads: [&'static str; 2],
    clients: &'static str,
    /// The figure that is compared, and the aim for transactions / raw.
    by: (Figure, Bound),
}

/// 64 calls under way: what the processors do decides.
const BUSY: &str = "--connections 4 --depth 16";
/// 1,024 calls under way: timestamps are asked for together.
const MANY: &str = "--connections 4 --depth 256";
/// 8 calls under way: more would often have some of their 100 keys in common.
const FEW: &str = "--connections 4 --depth 2";
/// 4 calls under way: how long one takes decides.
const ALONE: &str = "--connections 4 --depth 1";
const ONE: &str = "--connections 1 --depth 1";
const OVERWRITES: Row = Row {
    name: "100 overwrites in a transaction / in a batch",
    before: Before::Nothing,
    workloads: ["put --batch 100"; 2],
    clients: FEW,
    by: (RATE, Bound::aim(0.5).of_rate()),
};
const TRANSFERS: Row = Row {
    name: "transfer over two regions / put, 4 clients",
    before: Before::Nothing,
    workloads: ["put", "transfer --across"],
    clients: ALONE,
    by: (P50, Bound::aim(3.0)),
};
const ROWS: [Row; 9] = [
    Row {
        name: "begin, get, put, commit / put",
        workloads: ["put", "rmw"],
        clients: BUSY,
        ..OVERWRITES
    },
    OVERWRITES,
    Row {
        name: "get from a snapshot / get",
        before: Before::Nothing,
        workloads: ["get", "get --snapshot"],
        clients: BUSY,
        by: (RATE, Bound::aim(0.8).of_rate()),
    },
    Row {
        name: "timestamp / get",
        before: Before::Nothing,
        workloads: ["get", "timestamp"],
        clients: MANY,
        by: (RATE, Bound::aim(5.0).of_rate()),
    },
    Row {
        name: "transfer over two regions / put, 1 client",
        before: Before::SplitTransactionalKeys("8"),
        clients: ONE,
        ..TRANSFERS
    },
    TRANSFERS,
    Row {
        name: "the same, over two of 16 regions",
        before: Before::SplitTransactionalKeys("12345679abcdef"),
        ..TRANSFERS
    },
    Row {
        name: "the same, with the puts in 16 regions too",
        before: Before::SplitRawKeys,
        ..TRANSFERS
    },
    Row {
        name: "100 new keys in a transaction / in a batch",
        before: Before::EmptyCluster,
        ..OVERWRITES
    },
];
const HALF_LOAD: &str = "timestamps at half of their highest rate";
const HALF_LOAD_P99_US: Bound = Bound::under(1000.0);
/// How long a new cluster takes puts before the first row.
const WARMUP_SECONDS: u64 = 15;
/// Measurements of the timestamps' latency in each run, so that some may find the machine quiet.
const HALF_LOADS: usize = 3;
/// Among so many keys, a key that is drawn is nearly always new.
const ENDLESS_KEYS: u64 = 1 << 40;
/// The borders of 16 regions.
const BORDERS: &str = "123456789abcdef";

/// Measures all rows, and how long a timestamp takes at half of the highest rate.
pub(crate) fn run(arguments: &TxnArguments) -> Result<()> {
    let pinion = arguments.program.path()?;
    let folder = super::data_folder(arguments.directory.as_deref())?;
    let mut results = Results::new(arguments.turns.get(), &[RATE, P50, P99, STOLEN])?;
    for run in 1..=arguments.runs {
        eprintln!("cluster {run} of {}", arguments.runs);
        measure(arguments, &pinion, folder.path(), &mut results)?;
    }
    results.print()?;
    judge(&results).finish("figure")
}

fn judge(results: &Results) -> Verdicts {
    let mut verdicts = Verdicts::default();
    for row in ROWS {
        results.judge_by(&mut verdicts, row.name, ["txn", "raw"], row.by);
    }
    results.judge_quiet(&mut verdicts, HALF_LOAD, "txn", HALF_LOAD_P99_US);
    verdicts
}

/// Measures the rows in a new cluster.
fn measure(
    arguments: &TxnArguments,
    pinion: &Path,
    data: &Path,
    results: &mut Results,
) -> Result<()> {
    let client = |cluster: &Cluster, keys| Client {
        value_bytes: arguments.value_size,
        ..Client::new(pinion, &cluster.addresses[0], keys)
    };
    let run = |cluster: &Cluster, keys, line: &str| -> Result<Cost> {
        // What an earlier row has left to flush and to compact is not this row's work.
        cluster.servers.iter().try_for_each(Server::wait_until_idle)?;
        let label = format!("keys {keys} regions {}", cluster.regions()?.len());
        let time = Duration::from_secs(arguments.seconds);
        client(cluster, keys).reporting("txn", label).run(line, time, &cluster.servers)
    };
    let (mut cluster, mut keys) = (Cluster::start(pinion, data, 3)?, arguments.keys);
    client(&cluster, keys).fill(Interface::Raw)?;
    client(&cluster, keys).fill(Interface::Txn)?;
    // A new store writes its first log segments with zeros, from the third second of load on.
    // Only the second side of the first row would pay for that.
    for _ in 0..WARMUP_SECONDS.div_ceil(arguments.seconds + 1) {
        run(&cluster, keys, &format!("raw --workload put {BUSY}"))?;
    }
    for row in ROWS.iter().take(arguments.rows.map_or(ROWS.len(), NonZeroUsize::get)) {
        match row.before {
            Before::SplitTransactionalKeys(borders) => {
                stores::split(pinion, &cluster.addresses[0], borders)?;
                // A split flushes the memtable. Gets bring the accounts into the cache.
                run(&cluster, keys, &format!("txn --workload get {BUSY}"))?;
            }
            Before::SplitRawKeys => stores::split_raw(pinion, &cluster.addresses[0], BORDERS)?,
            Before::Nothing | Before::EmptyCluster => {}
        }
        let [raw, txn] = row.workloads;
        let side = |name, workload| (name, format!("{name} --workload {workload} {}", row.clients));
        results.compare(row.name, &[side("raw", raw), side("txn", txn)], |line, _| {
            if row.before == Before::EmptyCluster {
                cluster.servers.clear();
                (cluster, keys) = (Cluster::start(pinion, data, 3)?, ENDLESS_KEYS);
            }
            run(&cluster, keys, line)
        })?;
        if let Some(highest) = results.costs(row.name, "txn").last().filter(|_| txn == "timestamp")
        {
            // Each worker asks for 16 at once: pacing a million single calls a second would take
            // the client's whole processor.
            let rate = highest.rate / 2.0;
            let line = format!("txn --workload timestamp --batch 16 --rate {rate:.0} {MANY}");
            for _ in 0..HALF_LOADS {
                results.add(HALF_LOAD, "txn", run(&cluster, keys, &line)?);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measurements_without_stolen_time_are_shown_apart() {
        let mut results = Results::new(1, &[]).unwrap();
        for (p99_us, stolen_percent) in [(9000.0, 12.0), (4000.0, 0.5), (700.0, 0.4)] {
            assert!(judge(&results).met().is_empty());
            let mut cost = Cost { p99_us, ..Cost::default() };
            cost.usage.stolen_percent = stolen_percent;
            results.add(HALF_LOAD, "txn", cost);
        }
        assert_eq!(results.median(HALF_LOAD, "txn", P99), Some(4000.0));
        assert_eq!(judge(&results).met(), [true]);
    }
}
