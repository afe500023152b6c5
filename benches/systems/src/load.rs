//! Loads in a closed loop, with uniform keys, and their cost in processor time.

use super::usage::processor_time;
use crate::server::{Server, pinned};
use crate::shell;
use anyhow::{Result, ensure};
use pinion_harness::figures::{figure, operations_per_second};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

pub(super) const VALUE_BYTES: usize = 100;
/// In this time a client connects and finds the leaders.
pub(super) const WARMUP: Duration = Duration::from_millis(500);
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
}

impl Operation {
    /// The workload of `pinion bench`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Put => "put",
            Self::Transfer => "transfer",
        }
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
}

impl Load {
    pub(super) fn single(operation: Operation, connections: u32, depth: u32) -> Self {
        Self { operation, connections, depth, batch: 1 }
    }

    pub(super) fn batched(operation: Operation) -> Self {
        Self { operation, connections: 16, depth: 1, batch: 32 }
    }

    pub(super) fn interface(self) -> Interface {
        if self.operation == Operation::Transfer { Interface::Txn } else { Interface::Raw }
    }

    /// Arguments of `pinion bench`, after the interface.
    pub(super) fn arguments(self) -> String {
        let Self { operation, connections, depth, batch } = self;
        let name = operation.name();
        format!("--workload {name} --connections {connections} --depth {depth} --batch {batch}")
    }
}

impl std::fmt::Display for Load {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}, {} connections", self.operation.name(), self.connections)?;
        if self.depth > 1 {
            write!(f, ", {} in flight each", self.depth)?;
        }
        if self.batch > 1 {
            write!(f, ", batches of {}", self.batch)?;
        }
        Ok(())
    }
}

/// One measurement. Each key of a batch counts as an operation.
#[derive(Clone, Copy)]
pub(super) struct Cost {
    /// Operations a second.
    pub(super) rate: f64,
    /// Processor time of all servers for an operation.
    pub(super) server_us: f64,
}

/// `pinion bench` as the client of a cluster.
pub(super) struct Client {
    pub(super) pinion: PathBuf,
    pub(super) address: String,
    pub(super) keys: u64,
    /// The processor that the client is bound to.
    pub(super) cpu: Option<usize>,
}

impl Client {
    /// Writes every key once.
    pub(super) fn fill(&self, interface: Interface) -> Result<()> {
        let load = ["--workload", "load", "--batch", "100", "--connections", "8"];
        with_retries(|| shell::output(self.command(interface).args(load)).map(drop))
    }

    /// Runs a load. The servers' clocks are read while it runs, so the cost excludes the client's
    /// start and its warm-up.
    pub(super) fn measure(
        &self,
        load: Load,
        duration: Duration,
        servers: &[Server],
    ) -> Result<Cost> {
        self.measure_with(&[], load, duration, servers)
    }

    /// The same with more flags for `pinion bench`.
    pub(super) fn measure_with(
        &self,
        flags: &[&str],
        load: Load,
        duration: Duration,
        servers: &[Server],
    ) -> Result<Cost> {
        let mut command = self.command(load.interface());
        command.args(load.arguments().split(' ')).args(["--no-load", "--keep"]).args(flags);
        // With one seed, each round would ask for the keys that the last one left in the caches.
        command.args(["--seed", &fastrand::u32(..).to_string()]);
        command.args(["--warmup", &format!("{}ms", WARMUP.as_millis())]);
        command.args(["--duration", &format!("{}ms", duration.as_millis())]);
        let child = command.stdout(Stdio::piped()).spawn()?;
        sleep(WARMUP);
        let shares = processor_shares(servers, duration);
        let output = child.wait_with_output()?;
        let printed = String::from_utf8_lossy(&output.stdout);
        ensure!(output.status.success(), "{command:?} failed: {}\n{printed}", output.status);
        ensure!(figure(&printed, "/not_found")? == 0.0, "some keys were missing: {printed}");
        let rate = operations_per_second(&printed)?;
        Ok(Cost { rate, server_us: shares?.iter().sum::<f64>() * 1e6 / rate })
    }

    fn command(&self, interface: Interface) -> Command {
        let mut command =
            self.cpu.map_or_else(|| Command::new(&self.pinion), |cpu| pinned(cpu, &self.pinion));
        command.args(["bench", interface.name(), "--connect", &self.address]);
        command.args(["--output", "json", "--reports", "none", "--distribution", "uniform"]);
        command.args(["--records", &self.keys.to_string()]);
        command.args(["--value-size", &VALUE_BYTES.to_string()]);
        command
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
