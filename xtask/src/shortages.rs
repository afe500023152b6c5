//! `cargo xtask shortages`: plays shortages and abuse against real stores, and prints the table of
//! docs/operating/failures.md.
//!
//! While something is short, a few other callers go on with small gets and puts. Their p99 is
//! compared with that of the same callers before, and the store's memory with its budget. Whoever
//! causes the trouble runs at the lowest priority, so that it does not take the processor from the
//! store.

mod abuse;
mod files;
mod rows;

use crate::server::{fresh, memory_kib};
use crate::{setup, shell, stores, workspace};
use anyhow::{Context, Result, ensure};
use clap::Args;
use pinion_harness::figures::{figure, median};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// How many times as long the slowest of a hundred calls may take as it did before.
const P99_TIMES_MAX: f64 = 5.0;
/// How much more than its budget a store may have resident.
const RESIDENT_TIMES_MAX: f64 = 1.2;
/// The other callers: their connections, and what they send together, a second.
const CALLERS: &str = "4";
const CALLS_A_SECOND: &str = "500";
const RECORDS: &str = "1000";

const HEADING: &str = "| shortage or abuse | what other callers see meanwhile | \
                       gets: p99, times the quiet one | puts | memory, of the budget | \
                       when it is over |
| --- | --- | ---: | ---: | ---: | --- |";

/// What is played, and where.
#[derive(Args)]
pub(crate) struct ShortagesArguments {
    /// Names of rows; all of them by default
    rows: Vec<String>,
    /// How long the other callers are measured, before and during each, in seconds
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// How often each row is played; the medians of the latencies count, and the most memory
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    runs: u32,
    /// Each store's budget, MiB
    #[arg(long, default_value_t = 256)]
    memory: u64,
    /// Folder on a real disk for the data
    #[arg(long)]
    directory: Option<PathBuf>,
}

/// What is short, or who does harm.
struct Row {
    name: &'static str,
    what: &'static str,
    /// How many stores the cluster has.
    stores: usize,
    /// Whether puts are refused meanwhile: the others only get.
    refuses_puts: bool,
    /// The stores' settings.
    settings: &'static str,
    /// Causes it. It ends when what is returned is dropped.
    begin: fn(&mut Stage) -> Result<Box<dyn std::any::Any>>,
}

/// Where a row is played.
struct Stage {
    pinion: PathBuf,
    directory: PathBuf,
    memory: u64,
    cluster: Vec<stores::Store>,
    /// File systems that the stores' directories are on, if they have their own.
    disks: Vec<files::Disk>,
}

/// What was seen.
struct Seen {
    gets: f64,
    puts: Option<f64>,
    resident: f64,
    over_after: Duration,
}

impl Seen {
    fn of_all(runs: &[Self]) -> Self {
        let middle =
            |of: fn(&Self) -> Option<f64>| median(&runs.iter().filter_map(of).collect::<Vec<_>>());
        Self {
            gets: middle(|run| Some(run.gets)).unwrap_or_default(),
            puts: middle(|run| run.puts),
            resident: runs.iter().map(|run| run.resident).fold(0.0, f64::max),
            over_after: runs.iter().map(|run| run.over_after).max().unwrap_or_default(),
        }
    }
}

pub(crate) fn run(arguments: &ShortagesArguments) -> Result<()> {
    ensure!(setup::is_root()?, "small disks and limits need root: run this task as root");
    let pinion = workspace::build_release("pinion", "pinion", &[])?;
    let chosen = |row: &&Row| {
        arguments.rows.is_empty() || arguments.rows.iter().any(|name| name == row.name)
    };
    let rows: Vec<&Row> = rows::ROWS.iter().filter(chosen).collect();
    let names = || rows::ROWS.iter().map(|row| row.name).collect::<Vec<_>>().join(", ");
    ensure!(rows.len() >= arguments.rows.len().max(1), "the rows are {}", names());
    let mut table = vec![HEADING.to_owned()];
    let mut broken = Vec::new();
    for row in rows {
        eprintln!("=== {}: {}", row.name, row.what);
        let runs = (0..arguments.runs).map(|_| play(row, arguments, &pinion));
        let seen = Seen::of_all(&runs.collect::<Result<Vec<_>>>().with_context(|| row.name)?);
        let puts = seen.puts.map_or("refused".to_owned(), |times| format!("{times:.1}"));
        let answers = match row.refuses_puts {
            true => "gets and deletes are answered, puts get `diskFull`",
            false => "gets, puts and deletes are answered",
        };
        table.push(format!(
            "| {} | {answers} | {:.1} | {puts} | {:.0} % | puts are answered and \
             `cluster status` is well after {:.0} s |",
            row.what,
            seen.gets,
            seen.resident * 100.0,
            seen.over_after.as_secs_f64()
        ));
        eprintln!("{}", table.last().map_or("", String::as_str));
        if seen.gets.max(seen.puts.unwrap_or(0.0)) > P99_TIMES_MAX
            || seen.resident > RESIDENT_TIMES_MAX
        {
            broken.push(row.name);
        }
    }
    println!("{}", table.join("\n"));
    ensure!(
        broken.is_empty(),
        "over {P99_TIMES_MAX} times the quiet p99, or {RESIDENT_TIMES_MAX} times the budget: {}",
        broken.join(", ")
    );
    Ok(())
}

fn play(row: &Row, arguments: &ShortagesArguments, pinion: &Path) -> Result<Seen> {
    let directory =
        arguments.directory.clone().unwrap_or_else(|| workspace::target().join("shortages"));
    fresh(&directory)?;
    let mut stage = Stage {
        pinion: pinion.to_owned(),
        directory: directory.clone(),
        memory: arguments.memory,
        cluster: Vec::new(),
        disks: rows::disks_of(row.name, &directory)?,
    };
    std::fs::write(stage.settings(), row.settings)?;
    stage.start(row.stores)?;
    stage.call("load", "1s")?;
    let seconds = format!("{}s", arguments.seconds);
    let workload = if row.refuses_puts { "get" } else { "a" };
    let quiet = stage.call(workload, &seconds)?;
    let trouble = (row.begin)(&mut stage)?;
    let during = stage.call(workload, &seconds)?;
    stage.check_writes(row.refuses_puts)?;
    let resident = stage.resident_most()?;
    drop(trouble);
    let ended = Instant::now();
    stage.wait_until_well()?;
    let over_after = ended.elapsed();
    let times = |kind: &str| {
        let p99 = |printed: &str| figure(printed, &format!("/latency_us/{kind}/p99"));
        let (quiet, during) = (p99(&quiet)?, p99(&during)?);
        eprintln!("  {kind}: p99 {quiet:.0} us, and {during:.0} us meanwhile");
        anyhow::Ok(during / quiet)
    };
    let seen = Seen {
        gets: times("read")?,
        puts: if row.refuses_puts { None } else { Some(times("update")?) },
        resident,
        over_after,
    };
    drop(stage);
    std::fs::remove_dir_all(directory)?;
    Ok(seen)
}

impl Stage {
    fn start(&mut self, count: usize) -> Result<()> {
        for number in 0..count {
            let store = self.start_one(number)?;
            self.cluster.push(store);
        }
        self.wait_until_well()
    }

    fn settings(&self) -> PathBuf {
        self.directory.join("pinion.toml")
    }

    /// Where a store has its data: on the disk of its own, if it has one.
    fn data_of(&self, number: usize) -> PathBuf {
        match self.disks.iter().find(|disk| disk.store == number) {
            Some(disk) => disk.mounted().join("data"),
            None => self.directory.join(number.to_string()),
        }
    }

    fn start_one(&self, number: usize) -> Result<stores::Store> {
        let first = self.cluster.first().map(|(_, address)| address.as_str());
        let join = first.filter(|_| number > 0);
        let (memory, settings) = (format!("{}M", self.memory), self.settings());
        let settings = settings.to_str().context("the folder's name is UTF-8")?;
        let more = ["--memory", &memory, "--status", "127.0.0.1:0", "--config", settings];
        stores::start_one(&self.pinion, &self.data_of(number), join, &more)
    }

    fn addresses(&self) -> String {
        let all: Vec<&str> = self.cluster.iter().map(|(_, address)| address.as_str()).collect();
        all.join(",")
    }

    /// A command that measures the cluster, or loads it.
    fn bench(&self, workload: &str, records: &str, more: &[&str]) -> Command {
        let mut command = Command::new(&self.pinion);
        command.args(["bench", "raw", "--connect", &self.addresses(), "--workload", workload]);
        command.args(["--reports", "none", "--output", "json", "--records", records]).args(more);
        // A run that removes its records scans for existing ones before it calls.
        command.arg("--keep");
        command
    }

    /// Lets the other callers do their work for so long.
    fn call(&self, workload: &str, duration: &str) -> Result<String> {
        if workload == "load" {
            return shell::output(&mut self.bench(workload, RECORDS, &[]));
        }
        let paced = ["--rate", CALLS_A_SECOND, "--connections", CALLERS, "--depth", "4"];
        let mut command = self.bench(workload, RECORDS, &paced);
        shell::output(command.args(["--no-load", "--warmup", "2s", "--duration", duration]))
    }

    /// The most that a store has had resident, as a part of its budget.
    fn resident_most(&self) -> Result<f64> {
        let mut most = 0;
        for (server, _) in &self.cluster {
            most = most.max(memory_kib(server.id(), "VmHWM:")?);
        }
        let mib = |kib: u64| u32::try_from(kib >> 10).map(f64::from);
        Ok(mib(most)? / mib(self.memory << 10)?)
    }

    /// Checks that a delete is answered, and that a put is answered or says that the disk is full.
    fn check_writes(&self, refuses_puts: bool) -> Result<()> {
        let raw = |words: &[&str]| {
            let mut command = Command::new(&self.pinion);
            command.args(["raw", "--connect", &self.addresses()]).args(words);
            command
        };
        shell::output(&mut raw(&["delete", "meanwhile"]))?;
        let put = raw(&["put", "meanwhile", "value"]).output()?;
        let said = String::from_utf8_lossy(&put.stderr);
        let is_expected = if refuses_puts { said.contains("full") } else { put.status.success() };
        ensure!(is_expected, "a put ends with {}: {said}", put.status);
        Ok(())
    }

    /// Waits until a put is answered, and the cluster misses nothing.
    fn wait_until_well(&self) -> Result<()> {
        let run = |words: &[&str]| {
            let mut command = Command::new(&self.pinion);
            command.args(words).args(["--connect", &self.addresses(), "--timeout", "2s"]);
            shell::succeeds(command.stdin(Stdio::null()))
        };
        stores::wait("the cluster is well", || {
            run(&["raw", "put", "well", "again"]) && run(&["cluster", "status"])
        })
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        // The disks can be let go only without their stores.
        self.cluster.clear();
    }
}
