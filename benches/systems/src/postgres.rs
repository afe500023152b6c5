//! `cargo xtask bench postgres`: transfers between accounts, by one store of ours and by
//! PostgreSQL.
//!
//! Both do the same: a transaction with snapshot isolation begins, reads two accounts, writes both,
//! and makes that durable. PostgreSQL makes a round trip of each statement. Our client has both
//! reads under way at the same time, keeps the writes until the commit, and asks for the timestamps
//! of transactions that begin at the same moment in one call. The two servers run in turn, several
//! times, and the medians count. What decides is how many transfers a second of the server's
//! processor time makes: on a small machine the clients take the rest.

use super::bounds::{Bound, Verdicts};
use super::cluster::{Builder, label};
use super::cost::{Cost, Figure, P99, RATE};
use super::load::Interface;
use super::postgres_server::{Database, Postgres, USER};
use super::regions::LoadedCluster;
use super::rounds::Results;
use crate::dist::ProgramArguments;
use crate::shell;
use anyhow::Result;
use clap::{Args, ValueEnum};
use pinion_harness::figures::figure;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

const PEER: &str = "PostgreSQL";
const BY_PROCESSOR: Figure = Figure("transfers a CPU second", 0, |it| 1e6 / it.usage.server_us);

/// What is run, and where.
#[derive(Args)]
pub(crate) struct PostgresArguments {
    /// The loads, with commas between them
    #[arg(long, value_delimiter = ',', default_value = "transfer,one-call")]
    rows: Vec<RowName>,
    /// Our numbers of regions, with commas between them
    #[arg(long, value_delimiter = ',', default_value = "1,64")]
    regions: Vec<NonZeroUsize>,
    /// Alternating runs; the medians count
    #[arg(long, default_value_t = 5)]
    runs: usize,
    /// Seconds of each row
    #[arg(long, default_value_t = 4)]
    seconds: u64,
    /// Accounts
    #[arg(long, default_value_t = 100_000)]
    accounts: u64,
    /// Clients, each with one transfer at a time
    #[arg(long, default_value_t = 50)]
    clients: usize,
    /// Folder on a real disk for the data of both; under root, the user postgres, or else nobody,
    /// must be able to reach it
    #[arg(long)]
    directory: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) program: ProgramArguments,
}

impl PostgresArguments {
    fn rows(&self) -> impl Iterator<Item = &'static Row> {
        ROWS.iter().filter(|row| self.rows.contains(&row.id))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum RowName {
    Transfer,
    OneCall,
}

/// One row of the table.
struct Row {
    id: RowName,
    name: &'static str,
    /// The transfer, in the language of pgbench.
    script: &'static str,
    /// Arguments of `pinion bench txn`.
    pinion: &'static str,
    /// Under which name that prints its latency.
    kind: &'static str,
    /// What the ratio must at least be with one region.
    wanted: Bound,
}

const ROWS: [Row; 2] = [
    Row {
        id: RowName::Transfer,
        name: "begin, two reads, two writes, commit",
        script: "\
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT balance FROM accounts WHERE id = :from;
SELECT balance FROM accounts WHERE id = :to;
UPDATE accounts SET balance = balance - 1 WHERE id = :from;
UPDATE accounts SET balance = balance + 1 WHERE id = :to;
COMMIT;
",
        pinion: "--workload transfer",
        kind: "transfer",
        wanted: Bound::aim(5.0).of_rate(),
    },
    Row {
        id: RowName::OneCall,
        name: "one call: a function that changes two balances; `atomicWrite` of two values",
        script: "SELECT transfer(:from, :to);\n",
        pinion: "--workload put --batch 2 --one-call",
        kind: "batch",
        wanted: Bound::NONE,
    },
];
/// Which accounts a transfer is between: two different ones.
const CHOICE: &str = "\
\\set from random(1, :accounts)
\\set step random(1, :accounts - 1)
\\set to (:from + :step - 1) % :accounts + 1
";

pub(crate) fn run(arguments: &PostgresArguments) -> Result<()> {
    let postgres = Postgres::install()?;
    let pinion = arguments.program.path()?;
    let folder = super::data_folder(arguments.directory.as_deref())?;
    let sides: Vec<_> = [None].into_iter().chain(arguments.regions.iter().map(Some)).collect();
    let mut results = Results::new(arguments.runs, &[BY_PROCESSOR, RATE, P99])?;
    results.take_turns(&sides, |results, &side, _| match side {
        None => measure_postgres(arguments, &postgres, folder.path(), results),
        Some(&regions) => measure_pinion(arguments, &pinion, folder.path(), regions, results),
    })?;
    println!("The peer is PostgreSQL {}.", postgres.version()?);
    results.print()?;
    let mut verdicts = Verdicts::default();
    for row in arguments.rows() {
        for regions in &arguments.regions {
            let by = (BY_PROCESSOR, if regions.get() == 1 { row.wanted } else { Bound::NONE });
            results.judge_by(&mut verdicts, row.name, [&label(regions.get()), PEER], by);
        }
    }
    verdicts.finish("ratio")
}

fn measure_postgres(
    arguments: &PostgresArguments,
    postgres: &Postgres,
    directory: &Path,
    results: &mut Results,
) -> Result<()> {
    let count = arguments.accounts;
    let database = postgres.start(directory, count)?;
    let Database { server, port, .. } = &database;
    for row in arguments.rows() {
        let script = directory.join("script.sql");
        std::fs::write(&script, format!("{CHOICE}{}", row.script))?;
        let log = directory.join("log");
        postgres.fresh(&log)?;
        let mut bench = postgres.program("pgbench");
        bench.args(["--host", "127.0.0.1", "--port", port, "--username", USER, "--no-vacuum"]);
        bench.args(["--protocol", "prepared", "--max-tries", "100", "--log"]);
        bench.args(["--client", &arguments.clients.to_string()]);
        bench.args(["--define", &format!("accounts={count}")]);
        bench.args(["--time", &arguments.seconds.to_string()]);
        bench.arg("--log-prefix").arg(log.join("transfers")).arg("--file").arg(&script);
        let before = server.processor_seconds()?;
        shell::output(bench.arg(USER))?;
        let spent = server.processor_seconds()? - before;
        let latencies = latencies_ms(&log)?;
        let transfers = f64::from(u32::try_from(latencies.len())?);
        results.add(row.name, PEER, cost(arguments, transfers, spent, p99(latencies) * 1000.0));
    }
    Ok(())
}

/// The latency of each transfer that pgbench has logged.
fn latencies_ms(directory: &Path) -> Result<Vec<f64>> {
    let mut latencies = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let text = std::fs::read_to_string(entry?.path())?;
        latencies.extend(text.lines().filter_map(latency_ms));
    }
    Ok(latencies)
}

/// The third field is microseconds; of a transfer that has failed, it is a word.
fn latency_ms(line: &str) -> Option<f64> {
    line.split(' ').nth(2)?.parse().ok().map(|micros: f64| micros / 1000.0)
}

fn p99(mut latencies: Vec<f64>) -> f64 {
    latencies.sort_by(f64::total_cmp);
    latencies.get(latencies.len() * 99 / 100).copied().unwrap_or_default()
}

/// Measures each row that is possible with so many regions.
fn measure_pinion(
    arguments: &PostgresArguments,
    pinion: &Path,
    directory: &Path,
    regions: NonZeroUsize,
    results: &mut Results,
) -> Result<()> {
    let cluster = Builder::new(pinion, 1).start(directory)?;
    let filled = LoadedCluster::new(pinion, cluster, Interface::Txn, regions, arguments.accounts)?;
    let (server, label) = (&filled.cluster.servers[0], label(regions.get()));
    let client = filled.client.reporting("postgres", format!("in {label}"));
    for row in arguments.rows() {
        // `atomicWrite` cannot span regions.
        if row.id == RowName::OneCall && regions > NonZeroUsize::MIN {
            continue;
        }
        let mut bench = client.command(&format!("txn {} --no-load", row.pinion))?;
        bench.args(["--connections", &arguments.clients.to_string()]);
        bench.args(["--duration", &format!("{}s", arguments.seconds)]);
        let before = server.processor_seconds()?;
        let printed = shell::output(&mut bench)?;
        let spent = server.processor_seconds()? - before;
        let latency = |name: &str| figure(&printed, &format!("/latency_us/{}/{name}", row.kind));
        results.add(row.name, &label, cost(arguments, latency("calls")?, spent, latency("p99")?));
    }
    Ok(())
}

fn cost(arguments: &PostgresArguments, transfers: f64, cpu_seconds: f64, p99_us: f64) -> Cost {
    let rate = transfers / Duration::from_secs(arguments.seconds).as_secs_f64();
    Cost { p99_us, ..Cost::new(rate, cpu_seconds.max(0.01) * 1e6 / transfers) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latencies_are_found_in_a_log() {
        assert_eq!(latency_ms("0 199 2241 0 1175850568 995598").unwrap().to_string(), "2.241");
        assert_eq!(latency_ms("0 199 failed 0 1175850568 995598"), None);
        assert_eq!(p99((1..=200).map(f64::from).collect()).to_string(), "199");
    }
}
