//! `cargo xtask bench postgres`: transfers between accounts, by one store of ours and by Debian's
//! PostgreSQL.
//!
//! Both do the same: a transaction with snapshot isolation begins, reads two accounts, writes both,
//! and makes that durable. PostgreSQL makes a round trip of each statement. Our client has both
//! reads under way at the same time, keeps the writes until the commit, and asks for the timestamps
//! of transactions that begin at the same moment in one call. The two servers run in turn, several
//! times, and the medians count. What decides is how many transfers a second of the server's
//! processor time makes: on a small machine the clients take the rest.

use super::reports;
use crate::dist::ProgramArguments;
use crate::server::{Server, figure, found, free_port, fresh, median};
use crate::workspace;
use crate::{setup, shell, stores};
use anyhow::{Context as _, Result};
use clap::Args;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

/// What is run, and where.
#[derive(Args)]
pub(crate) struct PostgresArguments {
    /// Alternating runs; the medians count
    #[arg(long, default_value_t = 5)]
    runs: usize,
    /// Seconds of each row
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Accounts
    #[arg(long, default_value_t = 100_000)]
    accounts: u64,
    /// Clients, each with one transfer at a time
    #[arg(long, default_value_t = 50)]
    clients: usize,
    /// Folder on a real disk for the data of both; the user postgres must be able to reach it
    #[arg(long)]
    directory: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) program: ProgramArguments,
}

/// One row of the table.
struct Row {
    name: &'static str,
    /// The transfer, in the language of pgbench.
    script: &'static str,
    /// Arguments of `pinion bench txn`.
    pinion: &'static [&'static str],
    /// Under which name that prints its latency.
    kind: &'static str,
    /// What the ratio must at least be.
    wanted: f64,
}

const ROWS: [Row; 2] = [
    Row {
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
/// As wide as our accounts: 100 bytes.
const TABLE: &str = "\
CREATE TABLE accounts (id int PRIMARY KEY, balance bigint NOT NULL, filler char(84) NOT NULL);
CREATE FUNCTION transfer(source int, target int) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE accounts SET balance = balance - 1 WHERE id = source;
    UPDATE accounts SET balance = balance + 1 WHERE id = target;
END $$;
";
const USER: &str = "postgres";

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
    pinion: Vec<Figure>,
}

pub(crate) fn run(arguments: &PostgresArguments) -> Result<()> {
    setup::debian(&["postgresql", "util-linux"])?;
    let directory =
        arguments.directory.clone().unwrap_or_else(|| workspace::target().join("bench-postgres"));
    let pinion = arguments.program.path()?;
    let mut figures: [Figures; ROWS.len()] = Default::default();
    for run in 1..=arguments.runs {
        eprintln!("run {run} of {}", arguments.runs);
        let postgres = measure_postgres(arguments, &directory.join("postgres"))?;
        let ours = measure_pinion(arguments, &pinion, &directory.join("pinion"))?;
        for ((figures, postgres), ours) in figures.iter_mut().zip(postgres).zip(ours) {
            figures.postgres.push(postgres);
            figures.pinion.push(ours);
        }
    }
    std::fs::remove_dir_all(&directory)?;
    print_table(&figures);
    Ok(())
}

/// PostgreSQL's own programs, which are not on the path.
fn programs() -> Result<PathBuf> {
    let mut versions: Vec<PathBuf> = std::fs::read_dir("/usr/lib/postgresql")?
        .map(|entry| Ok(entry?.path().join("bin")))
        .collect::<Result<_>>()?;
    versions.retain(|path| path.join("initdb").exists());
    versions.sort();
    versions.pop().context("there is no initdb below /usr/lib/postgresql")
}

/// One of PostgreSQL's programs. The server refuses to run as root.
fn program(name: &str) -> Result<Command> {
    let path = programs()?.join(name);
    if !setup::is_root()? {
        return Ok(Command::new(path));
    }
    let mut command = shell::command("setpriv", ["--reuid", USER, "--regid", USER]);
    command.arg("--clear-groups").arg(path);
    Ok(command)
}

fn measure_postgres(arguments: &PostgresArguments, directory: &Path) -> Result<Vec<Figure>> {
    fresh(directory)?;
    if setup::is_root()? {
        shell::output(shell::command("chown", [USER]).arg(directory))?;
    }
    let data = directory.join("data");
    let mut init = program("initdb")?;
    shell::output(init.args(["--auth", "trust", "--username", USER, "--pgdata"]).arg(&data))?;
    let port = free_port()?;
    let mut command = program("postgres")?;
    command.arg("-D").arg(&data);
    for setting in [
        &format!("port={port}"),
        "listen_addresses=127.0.0.1",
        "unix_socket_directories=",
        "synchronous_commit=on",
        "shared_buffers=1GB",
        "max_connections=200",
    ] {
        command.args(["-c", setting]);
    }
    let server = Server::spawn(command.stdout(Stdio::null()).stderr(Stdio::null()))?;
    let sql = |text: &str| {
        let mut psql = shell::command("psql", ["--no-psqlrc", "--quiet", "--host", "127.0.0.1"]);
        psql.args(["--username", USER, "--port", &port, "--set", "ON_ERROR_STOP=1"]);
        psql.args(["--command", text]);
        psql
    };
    stores::wait("PostgreSQL serves", || shell::succeeds(&mut sql("SELECT 1")))?;
    shell::output(&mut sql(TABLE))?;
    let count = arguments.accounts;
    let fill = format!("INSERT INTO accounts SELECT id, 0, '' FROM generate_series(1, {count}) id");
    shell::output(&mut sql(&fill))?;
    shell::output(&mut sql("VACUUM ANALYZE accounts"))?;
    let measure = |row: &Row| {
        let script = directory.join("script.sql");
        std::fs::write(&script, format!("{CHOICE}{}", row.script))?;
        let log = directory.join("log");
        fresh(&log)?;
        if setup::is_root()? {
            shell::output(shell::command("chown", [USER]).arg(&log))?;
        }
        let mut bench = program("pgbench")?;
        bench.args(["--host", "127.0.0.1", "--port", &port, "--username", USER, "--no-vacuum"]);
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
    let figures = ROWS.iter().map(measure).collect();
    // Killing the server would leave its child processes behind.
    let mut stop = program("pg_ctl")?;
    shell::output(stop.args(["stop", "--mode", "immediate", "--pgdata"]).arg(&data))?;
    figures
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

fn measure_pinion(
    arguments: &PostgresArguments,
    pinion: &Path,
    directory: &Path,
) -> Result<Vec<Figure>> {
    fresh(directory)?;
    found(pinion, directory)?;
    let mut command = Command::new(pinion);
    command.args(["server", "--cores", "1", "--cpus", "none", "--data-dir"]).arg(directory);
    let (server, address) = Server::start(&mut command)?;
    let bench = |row: &[&str]| {
        let mut command = Command::new(pinion);
        reports::record(&mut command, "postgres", row)?;
        command.args(["bench", "txn", "--connect", &address, "--output", "json"]);
        command.args(["--distribution", "uniform", "--value-size", "100"]);
        command.args(["--records", &arguments.accounts.to_string()]);
        command.args(["--connections", &arguments.clients.to_string()]);
        command.args(["--duration", &format!("{}s", arguments.seconds)]);
        shell::output(command.args(row))
    };
    bench(&["--workload", "load", "--batch", "100"])?;
    let measure = |row: &Row| {
        let before = server.processor_seconds()?;
        let printed = bench(&[row.pinion, &["--no-load"]].concat())?;
        let spent = server.processor_seconds()? - before;
        let latency = |name: &str| figure(&printed, &format!("/latency_us/{}/{name}", row.kind));
        let transfers = latency("calls")?;
        Ok(report("pinion", row, arguments, transfers, spent, latency("p99")? / 1000.0))
    };
    ROWS.iter().map(measure).collect()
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
        "  {who:9} {:50} {a_second:7.0} a second, {a_cpu_second:7.0} a CPU second, \
         p99 {p99_ms:5.1} ms",
        row.name
    );
    Figure { a_cpu_second, a_second, p99_ms }
}

fn print_table(figures: &[Figures; ROWS.len()]) {
    println!(
        "| transfer | PostgreSQL, a CPU second | Pinion | ratio | wanted | PostgreSQL, a second | \
         Pinion | PostgreSQL, p99 | Pinion, p99 |"
    );
    println!("| --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: |");
    for (row, Figures { postgres, pinion }) in ROWS.iter().zip(figures) {
        let middle = |figures: &[Figure], of: fn(&Figure) -> f64| {
            median(&figures.iter().map(of).collect::<Vec<_>>()).unwrap_or_default()
        };
        let by_cpu = |figures: &[Figure]| middle(figures, |figure| figure.a_cpu_second);
        let by_time = |figures: &[Figure]| middle(figures, |figure| figure.a_second);
        let p99 = |figures: &[Figure]| middle(figures, |figure| figure.p99_ms);
        println!(
            "| {} | {:.0} | {:.0} | {:.1} | {:.0} | {:.0} | {:.0} | {:.1} ms | {:.1} ms |",
            row.name,
            by_cpu(postgres),
            by_cpu(pinion),
            by_cpu(pinion) / by_cpu(postgres),
            row.wanted,
            by_time(postgres),
            by_time(pinion),
            p99(postgres),
            p99(pinion),
        );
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
