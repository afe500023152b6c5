//! How long a reader waits for work that a store has put off, and behind the other tasks of a core.
//!
//! Each round has new stores with the default memory. The latencies are the client's, so each table
//! has a row for a store at rest, which shows what the client and the machine add.

use crate::cluster::Cluster;
use crate::cost::{Cost, Figure, P50, P99, P999};
use crate::load::Operation::{Get, Put};
use crate::load::{Client, Interface, Load};
use crate::rounds::Results;
use anyhow::{Context, Result};
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// So many pairs fill most of a memtable of 64 MiB.
const BURST_KEYS: u64 = 300_000;
/// These puts fill the rest of that memtable, and leave the core idle for most of the time.
const PUTS_A_SECOND: u32 = 100_000;
const PUTS_TIME: Duration = Duration::from_millis(2500);
const FIRST_READS_TIME: Duration = Duration::from_millis(5);
const PROBE: &str = "txn --workload get --snapshot --connections 1";
const PROBE_KEYS: u64 = 100;
const PROBE_WARMUP: Duration = Duration::from_millis(100);
const PROBE_TIME: Duration = Duration::from_millis(500);
const SLOWEST: Figure = Figure("slowest in us", 0, |it| it.max_us);
const FLUSHES: Figure = Figure("flushes", 0, |it| it.flushes.unwrap_or_default());

/// The first read of a region on three stores after a burst of puts, and from a new leader.
pub(super) fn first_reads(programs: &[(&str, PathBuf)], home: &Path, rounds: u32) -> Result<()> {
    let mut results = Results::new(rounds as usize, &[SLOWEST])?;
    results.take_turns(programs, |results, (name, program), _| {
        let cluster = Cluster::start(program, &home.join(name), 3)?;
        cluster.settle()?;
        let client = after_burst(program, &cluster)?;
        results.add("first read after a burst of puts", name, first_read(&client)?);
        results.add("first read of a store at rest", name, first_read(&client)?);
        let (region, leader) = cluster.leaders(Interface::Raw)?.pop().context("no raw region")?;
        cluster.transfer_leader(region, leader % 3 + 1)?;
        results.add("first read after an election", name, first_read(&client)?);
        Ok(())
    })?;
    results.print()
}

/// Reads of another region of the same core. A long task delays one of them, so the slowest read
/// bounds the longest task. It also includes any wait for a processor.
pub(super) fn stalls(programs: &[(&str, PathBuf)], home: &Path, rounds: u32) -> Result<()> {
    let mut results = Results::new(rounds as usize, &[P50, P99, P999, SLOWEST, FLUSHES])?;
    results.take_turns(programs, |results, (name, program), _| {
        let cluster = Cluster::start_with_status(program, &home.join(name), 1, &[])?;
        let probe = Client { warmup: PROBE_WARMUP, ..cluster.client(program, PROBE_KEYS) };
        probe.fill(Interface::Txn)?;
        let client = after_burst(program, &cluster)?;
        let puts = Load { rate: Some(PUTS_A_SECOND), ..Load::batched(Put) };
        let cost = probe_beside(&probe, PUTS_TIME, || client.measure(puts, PUTS_TIME, &[]))?;
        results.add("read beside puts and a flush", name, cost);
        let cost = probe_beside(&probe, PROBE_TIME, || first_read(&client))?;
        results.add("read beside a first read", name, cost);
        results.add("read of a store at rest", name, probe.run(PROBE, PROBE_TIME, &[])?);
        Ok(())
    })?;
    results.print()
}

/// Writes the burst, and returns a client of its keys that does not warm up.
fn after_burst(program: &Path, cluster: &Cluster) -> Result<Client> {
    let client = Client::new(program, &cluster.addresses.join(","), BURST_KEYS);
    client.fill(Interface::Raw)?;
    Ok(Client { warmup: Duration::ZERO, ..client })
}

/// The first few reads of a new client. The first one also finds the leader.
fn first_read(client: &Client) -> Result<Cost> {
    client.measure(Load::single(Get, 1, 1), FIRST_READS_TIME, &[])
}

/// Measures the probe for `time`. `work` begins when the probe has started and warmed up.
fn probe_beside(probe: &Client, time: Duration, work: impl Fn() -> Result<Cost>) -> Result<Cost> {
    std::thread::scope(|scope| {
        let probing = scope.spawn(|| probe.run(PROBE, time, &[]));
        std::thread::sleep(2 * PROBE_WARMUP);
        work()?;
        probing.join().unwrap_or_else(|panic| resume_unwind(panic))
    })
}
