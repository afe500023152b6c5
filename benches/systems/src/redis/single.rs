//! Single durable puts in closed and open loops, what each costs, and whether we keep our bounds.
//!
//! Each row starts each server with an empty folder. The kernel's counters are read while the
//! client runs, after the warm-up and at the end, so they exclude the client's start and report.
//! That window is ahead of the client's own by the few milliseconds that the client needs to start.

use super::slow_disk::SlowDisk;
use super::{HALF_LOAD_DEPTH, RedisArguments, Table, add_bench};
use crate::reports;
use crate::resp::Installed;
use crate::server::{Server, pinned};
use crate::usage::{Counters, QUIET_STOLEN_PERCENT_MAX, Usage};
use crate::{shell, stores};
use anyhow::{Result, ensure};
use pinion_harness::figures::{figure, median, operations_per_second};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

const WARMUP_MS: u64 = 1000;
/// Our rate in a closed loop, as a multiple of Redis' rate.
const CLOSED_RATIO_MIN: f64 = 1.1;
/// Our p99 in an open loop, in the runs without stolen time.
const OPEN_P99_US_MAX: f64 = 2000.0;

const ROWS: [Row; 8] = [
    Row { table: Table::Closed, clients: 1, rate: None },
    Row { table: Table::Closed, clients: 4, rate: None },
    Row { table: Table::Closed, clients: 16, rate: None },
    Row { table: Table::Closed, clients: 50, rate: None },
    Row { table: Table::Open, clients: 50, rate: Some(6_000) },
    Row { table: Table::Open, clients: 50, rate: Some(18_000) },
    Row { table: Table::SlowDisk, clients: 50, rate: None },
    Row { table: Table::SlowDisk, clients: 500, rate: None },
];

/// The header, the number of decimals and the figure of each column.
const COLUMNS: [(&str, usize, Figure); 9] = [
    ("puts a second", 0, |run| run.rate),
    ("p50, us", 0, |run| run.p50_us),
    ("p99, us", 0, |run| run.p99_us),
    ("p99.9, us", 0, |run| run.p999_us),
    ("server, us a put", 1, |run| run.usage.server_us),
    ("client, us a put", 1, |run| run.usage.client_us),
    ("writes a put", 3, |run| run.usage.writes),
    ("flushes a put", 3, |run| run.usage.flushes),
    ("stolen, %", 1, |run| run.usage.stolen_percent),
];

/// Measures the rows of the chosen tables, and prints their medians and verdicts.
pub(super) fn run(
    arguments: &RedisArguments,
    peer: &Installed,
    pinion: &Path,
    directory: &Path,
) -> Result<()> {
    let chosen = ROWS.iter().filter(|row| arguments.tables.contains(&row.table));
    let mut rows: Vec<_> = chosen.map(|row| (row, Runs::default())).collect();
    if rows.is_empty() {
        return Ok(());
    }
    let has_disk = arguments.tables.contains(&Table::SlowDisk);
    let disk = has_disk.then(|| SlowDisk::make(&directory.join("slow-disk"))).transpose()?;
    for run in 1..=arguments.runs {
        eprintln!("single puts, run {run} of {}", arguments.runs);
        for (row, runs) in &mut rows {
            let data = match &disk {
                Some(disk) if row.table == Table::SlowDisk => disk.mounted.join("single"),
                _ => directory.join("single"),
            };
            // The servers take turns at being first.
            for is_redis in [run % 2 == 1, run % 2 == 0] {
                let (server, runs, run) = match is_redis {
                    true => ("Redis", &mut runs.redis, row.redis(arguments, peer, &data)?),
                    false => ("Pinion", &mut runs.pinion, row.pinion(arguments, pinion, &data)?),
                };
                eprintln!("  {}", row.line(server, &[run]));
                runs.push(run);
            }
        }
    }
    print(&rows);
    if let Some(disk) = &disk {
        println!("\n{}", disk.speed);
    }
    Ok(())
}

/// The same load for both servers.
struct Row {
    table: Table,
    clients: u32,
    /// Puts a second of an open loop.
    rate: Option<u32>,
}

/// The runs of one row.
#[derive(Default)]
struct Runs {
    redis: Vec<Run>,
    pinion: Vec<Run>,
}

/// The figures of one server in one run of one row.
#[derive(Clone, Copy)]
struct Run {
    rate: f64,
    p50_us: f64,
    p99_us: f64,
    p999_us: f64,
    usage: Usage,
}

type Figure = fn(&Run) -> f64;

impl Row {
    fn redis(&self, arguments: &RedisArguments, peer: &Installed, data: &Path) -> Result<Run> {
        let (server, port) = peer.start(arguments.server_cpu, data)?;
        // Unlike the program's path, this link stays valid if the program is rebuilt meanwhile.
        let xtask = format!("/proc/{}/exe", std::process::id());
        let mut client = pinned(arguments.client_cpu, Path::new(&xtask));
        client.args(["redis-client", "--connect", &format!("127.0.0.1:{port}")]);
        client.args(["--records", &arguments.keys.to_string()]);
        client.args(["--warmup-ms", &WARMUP_MS.to_string()]);
        client.args(["--duration-ms", &(arguments.seconds * 1000).to_string()]);
        self.measure(arguments, &server, client, data)
    }

    fn pinion(&self, arguments: &RedisArguments, pinion: &Path, data: &Path) -> Result<Run> {
        let (server, address) = stores::start_pinned(pinion, arguments.server_cpu, data)?;
        // One put waits until the server has a leader, so that the client starts without delay.
        let mut put = Command::new(pinion);
        put.args(["bench", "raw", "--connect", &address, "--reports", "none"]);
        shell::output(put.args(["--workload", "load", "--records", "1"]))?;
        let mut client = pinned(arguments.client_cpu, pinion);
        reports::record(&mut client, "redis", &["put", &self.name().replace(',', "")])?;
        add_bench(arguments, &mut client, &address);
        client.args(["--workload", "put", "--no-load", "--warmup", &format!("{WARMUP_MS}ms")]);
        self.measure(arguments, &server, client, data)
    }

    fn measure(
        &self,
        arguments: &RedisArguments,
        server: &Server,
        mut client: Command,
        data: &Path,
    ) -> Result<Run> {
        client.args(["--connections", &self.clients.to_string()]);
        match self.rate {
            Some(rate) => client.args(["--depth", HALF_LOAD_DEPTH, "--rate", &rate.to_string()]),
            None => client.args(["--depth", "1"]),
        };
        // This server must not pay for the removal of the previous server's files.
        rustix::fs::syncfs(std::fs::File::open(data)?)?;
        let child = client.stdout(Stdio::piped()).spawn()?;
        sleep(Duration::from_millis(WARMUP_MS));
        let before = Counters::read(server.id(), child.id(), data);
        sleep(Duration::from_secs(arguments.seconds));
        let after = Counters::read(server.id(), child.id(), data);
        let output = child.wait_with_output()?;
        let printed = String::from_utf8_lossy(&output.stdout);
        ensure!(output.status.success(), "{client:?} failed: {}\n{printed}", output.status);
        let rate = operations_per_second(&printed)?;
        let latency = |name| figure(&printed, &format!("/latency_us/update/{name}"));
        Ok(Run {
            rate,
            p50_us: latency("p50")?,
            p99_us: latency("p99")?,
            p999_us: latency("p99.9")?,
            usage: after?.since(&before?, rate),
        })
    }

    fn name(&self) -> String {
        match (self.table, self.clients, self.rate) {
            (_, _, Some(rate)) => format!("open loop, {rate} a second"),
            (Table::SlowDisk, clients, _) => format!("slow disk, {clients} clients"),
            (_, 1, _) => "1 client".to_owned(),
            (_, clients, _) => format!("{clients} clients"),
        }
    }

    fn line(&self, server: &str, runs: &[Run]) -> String {
        let cells =
            COLUMNS.map(|(_, decimals, figure)| format!("{:.decimals$}", median_of(runs, figure)));
        format!("| {}, {server} | {} |", self.name(), cells.join(" | "))
    }
}

impl Runs {
    /// Describes each bound of a row of `table`, and says whether the medians keep it.
    fn bounds(&self, table: Table) -> Vec<(String, bool)> {
        let ratio =
            |figure: Figure| median_of(&self.pinion, figure) / median_of(&self.redis, figure);
        let rate = ratio(|run| run.rate);
        let rate_at_least = |min: f64| (format!("rate {rate:.2} (at least {min})"), rate >= min);
        let no_higher = |name: &str, figure: Figure| {
            (format!("{name} {:.2} (at most 1)", ratio(figure)), ratio(figure) <= 1.0)
        };
        match table {
            Table::Closed => vec![
                rate_at_least(CLOSED_RATIO_MIN),
                no_higher("p99", |run| run.p99_us),
                no_higher("p99.9", |run| run.p999_us),
                no_higher("processor time", |run| run.usage.server_us),
            ],
            Table::Open => vec![no_higher("p99", |run| run.p99_us), self.quiet_bound()],
            Table::SlowDisk => vec![rate_at_least(1.0)],
            Table::Mixed => unreachable!("the mixed table has its own rows"),
        }
    }

    fn quiet_bound(&self) -> (String, bool) {
        let is_quiet = |run: &&Run| run.usage.stolen_percent < QUIET_STOLEN_PERCENT_MAX;
        let quiet: Vec<_> = self.pinion.iter().filter(is_quiet).map(|run| run.p99_us).collect();
        let Some(p99_us) = median(&quiet) else {
            let text = format!("{OPEN_P99_US_MAX} us not judged: every run had stolen time");
            return (text, true);
        };
        let runs = format!("{} of {} runs without stolen time", quiet.len(), self.pinion.len());
        (
            format!("p99 {p99_us:.0} us in {runs} (under {OPEN_P99_US_MAX})"),
            p99_us < OPEN_P99_US_MAX,
        )
    }
}

fn median_of(runs: &[Run], figure: Figure) -> f64 {
    median(&runs.iter().map(figure).collect::<Vec<_>>()).unwrap_or(f64::NAN)
}

fn print(rows: &[(&Row, Runs)]) {
    println!("\n| single puts | {} |", COLUMNS.map(|(header, ..)| header).join(" | "));
    println!("| --- |{}", " ---: |".repeat(COLUMNS.len()));
    for (row, runs) in rows {
        println!("{}\n{}", row.line("Redis", &runs.redis), row.line("Pinion", &runs.pinion));
    }
    println!("\n| single puts | verdict | Pinion / Redis; a missed bound is bold |");
    println!("| --- | --- | --- |");
    for (row, runs) in rows {
        let bounds = runs.bounds(row.table);
        let verdict = if bounds.iter().all(|(_, is_kept)| *is_kept) { "met" } else { "missed" };
        let show = |(text, is_kept)| if is_kept { text } else { format!("**{text}**") };
        let shown: Vec<_> = bounds.into_iter().map(show).collect();
        println!("| {} | {verdict} | {} |", row.name(), shown.join("; "));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USAGE: Usage =
        Usage { server_us: 50.0, client_us: 9.0, writes: 2.0, flushes: 1.0, stolen_percent: 0.0 };
    const REDIS: Run =
        Run { rate: 1000.0, p50_us: 500.0, p99_us: 3000.0, p999_us: 5000.0, usage: USAGE };

    fn kept(table: Table, pinion: &[Run]) -> Vec<bool> {
        let runs = Runs { redis: vec![REDIS], pinion: pinion.to_vec() };
        runs.bounds(table).into_iter().map(|(_, is_kept)| is_kept).collect()
    }

    #[test]
    fn a_closed_loop_has_four_bounds() {
        let good = Run { rate: 1100.0, ..REDIS };
        let kept = |run| kept(Table::Closed, &[run]);
        assert_eq!(kept(Run { rate: 1099.0, ..good }), [false, true, true, true]);
        assert_eq!(kept(Run { p99_us: 3001.0, ..good }), [true, false, true, true]);
        assert_eq!(kept(Run { p999_us: 5001.0, ..good }), [true, true, false, true]);
        let usage = Usage { server_us: 51.0, ..USAGE };
        assert_eq!(kept(Run { usage, ..good }), [true, true, true, false]);
    }

    #[test]
    fn stolen_time_excuses_only_the_absolute_bound() {
        let stolen = Run { p99_us: 9000.0, usage: Usage { stolen_percent: 5.0, ..USAGE }, ..REDIS };
        let quiet = |p99_us| Run { p99_us, ..REDIS };
        assert_eq!(kept(Table::Open, &[quiet(2000.0)]), [true, false]);
        assert_eq!(kept(Table::Open, &[stolen]), [false, true]);
        assert_eq!(kept(Table::Open, &[stolen, stolen, quiet(1999.0)]), [false, true]);
    }

    #[test]
    fn the_median_rate_decides_on_the_slow_disk() {
        let kept =
            |rates: [f64; 3]| kept(Table::SlowDisk, &rates.map(|rate| Run { rate, ..REDIS }));
        assert_eq!(kept([1.0, 1000.0, 1000.0]), [true]);
        assert_eq!(kept([9000.0, 999.0, 999.0]), [false]);
    }
}
