//! Loads, and `pinion bench` as their client.

use super::cost::Cost;
use super::metrics::count_flushes;
use super::reports;
use super::usage::processor_time;
use crate::server::{Server, pinned};
use crate::shell;
use anyhow::Result;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

pub(super) const VALUE_BYTES: usize = 100;
/// In this time a client connects and finds the leaders.
pub(super) const WARMUP: Duration = Duration::from_millis(500);
/// The warm-up before latencies are measured.
pub(super) const LONG_WARMUP: Duration = Duration::from_secs(1);
const RETRIES_MAX: usize = 2;

/// The raw or the transactional keys. No region has both.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Interface {
    Raw,
    Txn,
}

impl Interface {
    /// The subcommand of `pinion bench`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Raw => "raw",
            Self::Txn => "txn",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Get,
    Put,
    Transfer,
    /// YCSB's workload `a`: half gets, half puts.
    Mixed,
    Scan,
}

impl Operation {
    /// The workload of `pinion bench`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Put => "put",
            Self::Transfer => "transfer",
            Self::Mixed => "a",
            Self::Scan => "scan",
        }
    }

    pub(super) fn writes(self) -> bool {
        !matches!(self, Self::Get | Self::Scan)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Load {
    pub(super) operation: Operation,
    pub(super) connections: u32,
    /// Calls in flight on each connection.
    pub(super) depth: u32,
    /// Operations in one call.
    pub(super) batch: u32,
    /// Operations a second of an open loop.
    pub(super) rate: Option<u32>,
    /// Otherwise the keys are uniform.
    pub(super) is_zipfian: bool,
    /// Whether only a stock client makes this load, through one store of a cluster.
    pub(super) is_stock: bool,
}

impl Load {
    pub(super) fn single(operation: Operation, connections: u32, depth: u32) -> Self {
        Self {
            operation,
            connections,
            depth,
            batch: 1,
            rate: None,
            is_zipfian: false,
            is_stock: false,
        }
    }

    pub(super) fn batched(operation: Operation) -> Self {
        Self { batch: 32, ..Self::single(operation, 16, 1) }
    }

    pub(super) fn interface(self) -> Interface {
        if self.operation == Operation::Transfer { Interface::Txn } else { Interface::Raw }
    }

    /// The flags of a client that say how many calls it makes.
    pub(super) fn callers(self) -> String {
        let rate = self.rate.map_or_default(|rate| format!(" --rate {rate}"));
        format!("--connections {} --depth {}{rate}", self.connections, self.depth)
    }
}

impl std::fmt::Display for Load {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let plural = if self.connections == 1 { "" } else { "s" };
        write!(f, "{}, {} connection{plural}", self.operation.name(), self.connections)?;
        if self.depth > 1 {
            write!(f, ", {} in flight each", self.depth)?;
        }
        if self.batch > 1 {
            write!(f, ", batches of {}", self.batch)?;
        }
        if self.is_zipfian {
            write!(f, ", zipfian")?;
        }
        if self.is_stock {
            write!(f, ", stock client")?;
        }
        self.rate.map_or(Ok(()), |rate| write!(f, ", open loop of {rate} a second"))
    }
}

/// `pinion bench` as the client of a cluster.
#[derive(Clone, Default)]
pub(super) struct Client {
    pub(super) pinion: PathBuf,
    pub(super) address: String,
    pub(super) keys: u64,
    /// The processor that the client is bound to.
    pub(super) cpu: Option<usize>,
    pub(super) value_bytes: usize,
    pub(super) warmup: Duration,
    /// More flags for `pinion bench`.
    pub(super) flags: Vec<String>,
    /// The benchmark that gets a report of each load, and the last words of the report's name.
    pub(super) reports: Option<(&'static str, String)>,
    /// The status ports of the stores whose flushes are counted.
    pub(super) status_addresses: Vec<String>,
}

impl Client {
    pub(super) fn new(pinion: &Path, address: &str, keys: u64) -> Self {
        let (pinion, address) = (pinion.to_owned(), address.to_owned());
        Self { pinion, address, keys, value_bytes: VALUE_BYTES, warmup: WARMUP, ..Self::default() }
    }

    /// The same client for latencies, with reports.
    pub(super) fn reporting(self, benchmark: &'static str, label: String) -> Self {
        Self { warmup: LONG_WARMUP, reports: Some((benchmark, label)), ..self }
    }

    /// Writes every key once.
    pub(super) fn fill(&self, interface: Interface) -> Result<()> {
        let line = format!("{} --workload load --batch 100 --connections 8", interface.name());
        with_retries(|| shell::output(&mut self.command(&line)?).map(drop))
    }

    pub(super) fn measure(&self, load: Load, time: Duration, servers: &[Server]) -> Result<Cost> {
        let (keys, name) = (load.interface().name(), load.operation.name());
        let line = format!("{keys} --workload {name} {} --batch {}", load.callers(), load.batch);
        let distribution = if load.is_zipfian { " --distribution zipfian" } else { "" };
        self.run(&(line + distribution), time, servers)
    }

    /// Measures the load that these arguments of `pinion bench` make.
    pub(super) fn run(&self, line: &str, time: Duration, servers: &[Server]) -> Result<Cost> {
        let mut command = self.command(line)?;
        // With one seed, each round would ask for the keys that the last one left in the caches.
        command.args(["--no-load", "--seed", &fastrand::u32(..).to_string()]);
        command.args(["--warmup", &format!("{}ms", self.warmup.as_millis())]);
        command.args(["--duration", &format!("{}ms", time.as_millis())]);
        std::thread::scope(|scope| {
            // A busy store answers late, which must not delay the readings of processor time.
            let counting = scope.spawn(|| {
                sleep(self.warmup);
                count_flushes(&self.status_addresses, || sleep(time))
            });
            let cost = Cost::of(&mut command, [self.warmup, time], servers)?;
            let ((), flushes) = counting.join().unwrap_or_else(|panic| resume_unwind(panic))?;
            Ok(Cost { flushes, ..cost })
        })
    }

    pub(super) fn command(&self, line: &str) -> Result<Command> {
        let mut command =
            self.cpu.map_or_else(|| Command::new(&self.pinion), |cpu| pinned(cpu, &self.pinion));
        let words: Vec<_> = line.split(' ').collect();
        command.arg("bench").args(&words).args(&self.flags).args(["--connect", &self.address]);
        command.args(["--output", "json"]);
        if !words.contains(&"--distribution") {
            command.args(["--distribution", "uniform"]);
        }
        command.args(["--records", &self.keys.to_string()]);
        if !words.contains(&"timestamp") {
            command.args(["--value-size", &self.value_bytes.to_string()]);
        }
        if let Some((benchmark, label)) = &self.reports {
            reports::record(&mut command, benchmark, &[&words[..], &[label]].concat())?;
        } else {
            // Unlike flags, these do not disturb an earlier version that lacks them.
            command.env("PINION_REPORTS", "none").env("PINION_BENCH_KEEP", "true");
        }
        Ok(command)
    }
}

/// Repeats a load that fails, and says so. A stall of the machine can cause an election, which
/// fails some writes; that should not waste the other rounds.
pub(super) fn with_retries<T>(load: impl Fn() -> Result<T>) -> Result<T> {
    for _ in 0..RETRIES_MAX {
        match load() {
            Ok(result) => return Ok(result),
            Err(error) => eprintln!("warning: this load is repeated: {error:#}"),
        }
    }
    load()
}

/// Waits for `duration`, and returns the part of a processor that each server took meanwhile.
pub(super) fn processor_shares(servers: &[Server], duration: Duration) -> Result<Vec<f64>> {
    let read = || servers.iter().map(|server| processor_time(server.id()));
    let (start, before) = (Instant::now(), read().collect::<Result<Vec<_>>>()?);
    sleep(duration);
    let shares = read()
        .zip(before)
        .map(|(after, before)| Ok(after?.saturating_sub(before).div_duration_f64(start.elapsed())));
    shares.collect()
}
