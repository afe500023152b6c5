//! `cargo xtask bench postgres`: transfers between accounts, by one store of ours and by
//! PostgreSQL.
//!
//! Both do the same: a transaction with snapshot isolation begins, reads two accounts, writes both,
//! and makes that durable. PostgreSQL makes a round trip of each statement. Our client has both
//! reads under way at the same time, keeps the writes until the commit, and asks for the timestamps
//! of transactions that begin at the same moment in one call. The two servers run in turn, several
//! times, and the medians count. What decides is how many transfers a second of the server's
//! processor time makes: on a small machine the clients take the rest.

use super::cluster::{Cluster, label};
use super::load::Interface;
use super::postgres_server::{Database, Postgres, USER};
use super::reports;
use crate::dist::ProgramArguments;
use crate::{shell, workspace};
use anyhow::Result;
use clap::{Args, ValueEnum};
use pinion_harness::figures::{figure, median};
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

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
    pinion: &'static [&'static str],
    /// Under which name that prints its latency.
    kind: &'static str,
    /// What the ratio must at least be with one region.
    wanted: f64,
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
        pinion: &["--workload", "transfer"],
        kind: "transfer",
        wanted: 5.0,
    },
    Row {
        id: RowName::OneCall,
        name: "one call: a function that changes two balances; `atomicWrite` of two values",
        script: "SELECT transfer(:from, :to);\n",
        pinion: &["--workload", "put", "--batch", "2", "--one-call"],
        kind: "batch",
        wanted: 0.0,
    },
];
/// Which accounts a transfer is between: two different ones.
const CHOICE: &str = "\
\\set from random(1, :accounts)
\\set step random(1, :accounts - 1)
\\set to (:from + :step - 1) % :accounts + 1
";

/// One measurement.
#[derive(Clone, Copy)]
struct Figure {
    a_cpu_second: f64,
    a_second: f64,
    p99_ms: f64,
}

/// What was measured of one row, a figure for each run.
#[derive(Default)]
struct Figures {
    postgres: Vec<Figure>,
    /// For each number of regions.
    pinion: BTreeMap<NonZeroUsize, Vec<Figure>>,
}

pub(crate) fn run(arguments: &PostgresArguments) -> Result<()> {
    let postgres = Postgres::install()?;
    let directory =
        arguments.directory.clone().unwrap_or_else(|| workspace::target().join("bench-postgres"));
    let pinion = arguments.program.path()?;
    let mut figures: [Figures; ROWS.len()] = Default::default();
    for run in 1..=arguments.runs {
        eprintln!("run {run} of {}", arguments.runs);
        let theirs = measure_postgres(arguments, &postgres, &directory.join("postgres"))?;
        for (figures, figure) in figures.iter_mut().zip(theirs) {
            figures.postgres.push(figure);
        }
        for &regions in &arguments.regions {
            let ours = measure_pinion(arguments, &pinion, &directory.join("pinion"), regions)?;
            for (figures, figure) in figures.iter_mut().zip(ours) {
                if let Some(figure) = figure {
                    figures.pinion.entry(regions).or_default().push(figure);
                }
            }
        }
    }
    std::fs::remove_dir_all(&directory)?;
    println!("The peer is PostgreSQL {}.\n", postgres.version()?);
    print_table(arguments, &figures);
    Ok(())
}

fn measure_postgres(
    arguments: &PostgresArguments,
    postgres: &Postgres,
    directory: &Path,
) -> Result<Vec<Figure>> {
    let count = arguments.accounts;
    let database = postgres.start(directory, count)?;
    let Database { server, port, .. } = &database;
    let measure = |row: &Row| {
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
        Ok(report("postgres", row, arguments, transfers, spent, p99(latencies)))
    };
    arguments.rows().map(measure).collect()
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

/// A figure for each row that is possible with so many regions.
fn measure_pinion(
    arguments: &PostgresArguments,
    pinion: &Path,
    directory: &Path,
    regions: NonZeroUsize,
) -> Result<Vec<Option<Figure>>> {
    let cluster = Cluster::start(pinion, directory, 1)?;
    cluster.split(Interface::Txn, regions)?;
    cluster.settle()?;
    let (server, address) = (&cluster.servers[0], &cluster.addresses[0]);
    let label = label(regions.get());
    let bench = |row: &[&str]| {
        let mut command = Command::new(pinion);
        reports::record(&mut command, "postgres", &[row, &["in", &label]].concat())?;
        command.args(["bench", "txn", "--connect", address, "--output", "json"]);
        command.args(["--distribution", "uniform", "--value-size", "100"]);
        command.args(["--records", &arguments.accounts.to_string()]);
        command.args(["--connections", &arguments.clients.to_string()]);
        command.args(["--duration", &format!("{}s", arguments.seconds)]);
        shell::output(command.args(row))
    };
    bench(&["--workload", "load", "--batch", "100"])?;
    let measure = |row: &Row| {
        // `atomicWrite` cannot span regions.
        if row.id == RowName::OneCall && regions > NonZeroUsize::MIN {
            return Ok(None);
        }
        let before = server.processor_seconds()?;
        let printed = bench(&[row.pinion, &["--no-load"]].concat())?;
        let spent = server.processor_seconds()? - before;
        let latency = |name: &str| figure(&printed, &format!("/latency_us/{}/{name}", row.kind));
        let transfers = latency("calls")?;
        Ok(Some(report(&label, row, arguments, transfers, spent, latency("p99")? / 1000.0)))
    };
    arguments.rows().map(measure).collect()
}

fn report(
    who: &str,
    row: &Row,
    arguments: &PostgresArguments,
    transfers: f64,
    cpu_seconds: f64,
    p99_ms: f64,
) -> Figure {
    let a_second = transfers / Duration::from_secs(arguments.seconds).as_secs_f64();
    let a_cpu_second = transfers / cpu_seconds.max(0.01);
    eprintln!(
        "  {who:10} {:50} {a_second:7.0} a second, {a_cpu_second:7.0} a CPU second, \
         p99 {p99_ms:5.1} ms",
        row.name
    );
    Figure { a_cpu_second, a_second, p99_ms }
}

fn print_table(arguments: &PostgresArguments, figures: &[Figures; ROWS.len()]) {
    println!(
        "| transfer | regions | PostgreSQL, a CPU second | Pinion | ratio | wanted | \
         PostgreSQL, a second | Pinion | PostgreSQL, p99 | Pinion, p99 |"
    );
    println!("| --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: |");
    for (row, Figures { postgres, pinion }) in arguments.rows().zip(figures) {
        let middle = |figures: &[Figure], of: fn(&Figure) -> f64| {
            median(&figures.iter().map(of).collect::<Vec<_>>()).unwrap_or_default()
        };
        let by_cpu = |figures: &[Figure]| middle(figures, |figure| figure.a_cpu_second);
        let by_time = |figures: &[Figure]| middle(figures, |figure| figure.a_second);
        let p99 = |figures: &[Figure]| middle(figures, |figure| figure.p99_ms);
        for (regions, pinion) in pinion {
            println!(
                "| {} | {} | {:.0} | {:.0} | {:.1} | {} | {:.0} | {:.0} | {:.1} ms | {:.1} ms |",
                row.name,
                regions,
                by_cpu(postgres),
                by_cpu(pinion),
                by_cpu(pinion) / by_cpu(postgres),
                if regions.get() == 1 { row.wanted.to_string() } else { String::new() },
                by_time(postgres),
                by_time(pinion),
                p99(postgres),
                p99(pinion),
            );
        }
    }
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
