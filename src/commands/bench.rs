//! `pinion bench`: measures a running store.
//!
//! One core makes all the calls, each by the cluster's client; a connection is a client with
//! connections of its own to every core that it calls. In a closed loop each of `connections` ×
//! `depth` workers sends its next call when the last one is answered. In an open loop (`--rate`)
//! calls have planned times, and latency counts from the planned time, so that a store that stalls
//! pays for every call that the stall held up.
//!
//! The figures go to a report's folder (`crate::reports`), and in short to standard output.

mod cleanup;
mod meter;
mod own_cluster;
mod report;
mod schedule;
mod ticks;
mod transaction;
mod worker;
mod workload;

use crate::cli::bench::{BenchArguments, BenchOptions, BenchTarget, Workload};
use crate::cli::exit;
use crate::reports::{Folder, Log, Progress, Recorder, Step, describe_machine};
use anyhow::Context as _;
use meter::Meter;
use own_cluster::OwnCluster;
use pinion_client::Cluster;
use pinion_runtime::machine::{MachineConfig, run as run_machine};
use pinion_runtime::{now, spawn, wall_clock};
use report::{Outcome, Report};
use schedule::Schedule;
use serde_json::{Value, json};
use std::process::ExitCode;
use std::rc::Rc;
use std::time::Duration;
use worker::{Run, Window, work};
use workload::Generator;

/// Puts in one call while records are loaded before a measurement.
const LOAD_BATCH: usize = 128;
/// Connections that load them.
const LOAD_CONNECTIONS: usize = 8;
/// Connections at most.
const CONNECTIONS_MAX: usize = 4096;

/// Runs the mode.
pub(crate) fn run(arguments: &BenchArguments) -> anyhow::Result<ExitCode> {
    let (arguments, interface) = match &arguments.target {
        BenchTarget::Raw(arguments) => (arguments, Interface::Raw),
        BenchTarget::Txn(arguments) => (arguments, Interface::Txn),
    };
    if let Some(wrong) = wrong_usage(arguments, interface) {
        eprintln!("pinion: {wrong}");
        return Ok(ExitCode::from(exit::USAGE));
    }
    let mut arguments = arguments.clone();
    // The stores end with this function.
    let own = match &arguments.connect {
        Some(_) => None,
        None => Some(OwnCluster::start(arguments.stores)?),
    };
    if let Some(own) = &own {
        arguments.connect = Some(own.address.clone());
        // Nobody reads them again.
        arguments.keep = true;
    }
    let config = MachineConfig { cpus: vec![arguments.cpu], ..MachineConfig::unpinned(1) };
    let mut results =
        run_machine(&config, move |_| async move { bench(&arguments, interface).await })
            .context("cannot start io_uring; is it allowed here?")?;
    results.pop().context("the client's core gave no result")?
}

/// How the store is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Interface {
    Raw,
    Txn,
}

fn wrong_usage(arguments: &BenchOptions, interface: Interface) -> Option<&'static str> {
    if arguments.records == 0
        || arguments.connections == 0
        || arguments.depth == 0
        || arguments.batch == 0
    {
        return Some("records, connections, depth and batch are at least 1");
    }
    if arguments.connections > CONNECTIONS_MAX {
        return Some("there are 4096 connections at most");
    }
    if arguments.workload == Workload::Timestamp && interface == Interface::Raw {
        return Some("timestamps are for transactions: use `pinion bench txn`");
    }
    let is_too_many = arguments.batch > pinion_capnp::txn::TIMESTAMPS_MAX as usize;
    if arguments.workload == Workload::Timestamp && is_too_many {
        return Some("a batch has 65536 timestamps at most");
    }
    if arguments.workload == Workload::Transfer {
        if interface == Interface::Raw {
            return Some("a transfer is a transaction: use `pinion bench txn`");
        }
        if arguments.records < 2 || arguments.value_size < 8 {
            return Some("a transfer needs two records, of 8 bytes or more");
        }
    }
    if arguments.across && arguments.workload != Workload::Transfer {
        return Some("--across is for `pinion bench txn` with --workload transfer");
    }
    let puts = matches!(arguments.workload, Workload::Put | Workload::Load);
    if arguments.one_call && (interface == Interface::Raw || !puts) {
        return Some("--one-call is for `pinion bench txn` with --workload put or load");
    }
    let gets = matches!(arguments.workload, Workload::Get | Workload::C);
    if arguments.snapshot && (interface == Interface::Raw || !gets) {
        return Some("--snapshot is for `pinion bench txn` with --workload get or c");
    }
    if interface == Interface::Raw
        && arguments.batch > 1
        && matches!(arguments.workload, Workload::E | Workload::Scan | Workload::F | Workload::Rmw)
    {
        return Some("scans and read-modify-writes do not go in batches");
    }
    if arguments.rate.contains(&0) {
        return Some("a rate is at least 1");
    }
    if arguments.rate.len() > 1 && arguments.workload == Workload::Load {
        return Some("nobody knows how long `load` takes: give it one rate");
    }
    if arguments.duration.is_zero() {
        return Some("the duration is more than 0");
    }
    None
}

async fn bench(arguments: &BenchOptions, interface: Interface) -> anyhow::Result<ExitCode> {
    let connect = arguments.connect.as_deref().unwrap_or_default();
    let cluster = arguments.connection(connect).open().await?;
    let touches_none = matches!(arguments.workload, Workload::Load | Workload::Timestamp);
    let loads = !arguments.no_load && !touches_none;
    if loads {
        load(arguments, interface, &cluster).await?;
    }
    let target = describe_cluster(&cluster).await?;
    let started = wall_clock() + arguments.warmup;
    let what = format!("{interface:?}-{:?}", arguments.workload).to_lowercase();
    let create = |parent| Folder::create(parent, arguments.report.name.as_deref(), &what, started);
    let folder = arguments.report.parent().map(|parent| create(parent)).transpose()?;
    let log = folder.as_ref().map(|folder| folder.begin_log(started)).transpose()?;

    let outcome = measure(arguments, interface, &cluster, log).await?;
    let report = Report { arguments, outcome: &outcome };
    if let Some(folder) = &folder {
        let mut summary = report.json();
        summary["interface"] = format!("{interface:?}").to_lowercase().into();
        summary["command"] =
            ["pinion".to_owned()].into_iter().chain(std::env::args().skip(1)).collect();
        summary["started"] =
            humantime::format_rfc3339_seconds(std::time::UNIX_EPOCH + started).to_string().into();
        summary["machine"] = describe_machine();
        summary["stores"] = target;
        folder.finish(summary, &outcome.latencies, &steps(arguments))?;
        eprintln!("report: {}", folder.page().display());
    }
    report.print()?;
    if !arguments.keep && !touches_none {
        let first = if loads { 0 } else { arguments.records };
        cleanup::remove(&cluster, interface, first..outcome.records).await?;
    }
    Ok(if outcome.errors.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(exit::ERROR) })
}

/// Writes the records that the operations are about.
async fn load(
    arguments: &BenchOptions,
    interface: Interface,
    cluster: &Cluster,
) -> anyhow::Result<()> {
    let load = BenchOptions {
        workload: Workload::Load,
        one_call: false,
        across: false,
        snapshot: false,
        connections: LOAD_CONNECTIONS,
        depth: 1,
        batch: LOAD_BATCH,
        rate: Vec::new(),
        warmup: Duration::ZERO,
        ..arguments.clone()
    };
    let outcome = measure(&load, interface, cluster, None).await?;
    if let Some(error) = &outcome.first_error {
        anyhow::bail!("cannot load the records: {error}");
    }
    eprintln!(
        "loaded {} records of {} B in {:.2?}",
        load.records, load.value_size, outcome.elapsed
    );
    Ok(())
}

/// The stores, each with its version and its number of cores.
async fn describe_cluster(cluster: &Cluster) -> anyhow::Result<Value> {
    let mut stores = Vec::new();
    for record in cluster.stores().await?.into_iter().filter(|record| !record.is_removed) {
        // One that is away can't say.
        let info = cluster.store(record.id).await.ok();
        let (version, cores) = info.map(|store| (store.version, store.cores)).unzip();
        stores.push(json!({ "store": record.id.0, "version": version, "cores": cores }));
    }
    Ok(stores.into())
}

/// How long each rate of an open loop lasts.
fn step_length(arguments: &BenchOptions) -> Duration {
    arguments.duration / u32::try_from(arguments.rate.len().max(1)).unwrap_or(u32::MAX)
}

fn steps(arguments: &BenchOptions) -> Vec<Step> {
    let length = step_length(arguments);
    (0..)
        .zip(&arguments.rate)
        .map(|(place, rate)| Step { rate: *rate, start: length * place, end: length * (place + 1) })
        .collect()
}

async fn measure(
    arguments: &BenchOptions,
    interface: Interface,
    cluster: &Cluster,
    log: Option<Log>,
) -> anyhow::Result<Outcome> {
    let clients: Vec<_> =
        (0..arguments.connections).map(|_| cluster.with_own_connections()).collect();
    let busy = cluster.busy_count();
    let (step, rates) = (step_length(arguments), &arguments.rate);
    let (parts, progress) = match arguments.workload {
        Workload::Load => (None, Progress::of_calls(arguments.records / arguments.batch as u64)),
        _ => {
            let parts = u32::try_from(rates.len().max(1)).unwrap_or(u32::MAX);
            (Some((parts, step)), Progress::of_time(arguments.duration))
        }
    };
    let schedule =
        (!rates.is_empty()).then(|| Schedule::new(rates, arguments.batch, arguments.warmup, step));
    let recorder = Recorder::start(log, progress)?;
    // With millions of records this takes a while, in which the first calls would be late.
    let generator = Generator::new(arguments);

    let start = now();
    let begin = start + arguments.warmup;
    let window = Window { start, begin, end: begin + arguments.duration };
    let meter = Meter::new(recorder, begin, parts, schedule.is_some());
    let run = Run::new(generator, window, arguments, interface, schedule, meter);
    let run = Rc::new(run);
    let workers: Vec<_> = (0..arguments.depth)
        .flat_map(|_| &clients)
        .map(|client| spawn(work(client.clone(), run.clone())))
        .collect();
    for worker in workers {
        worker.await;
    }
    let run = Rc::into_inner(run).context("a worker still runs")?;
    run.into_outcome(cluster.busy_count() - busy)
}
