//! `cargo xtask bench tail`: what callers of real stores see in an open loop, up to overload and
//! during routine events. It draws the plot of docs/performance.md.
//!
//! Rates are multiples of the *capacity*: the best rate of a closed loop.

mod background;
pub(crate) mod bare;
mod events;
mod flushes;
mod latency;
mod overload;
mod plot;

use self::background::Background;
use crate::bounds::{Bound, Verdicts};
use crate::cluster::Builder;
use crate::load::{Client, Load, Operation};
use crate::rounds::named_or_release;
use crate::server::Server;
use crate::sockets::Sockets;
use crate::{data_folder, workspace};
use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum, value_parser};
use pinion_harness::figures::median;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};
use tempfile::TempDir;

const CONNECTIONS: u32 = 4;
/// The calls in flight on each connection, in the closed loops that look for the capacity.
const DEPTHS: [u32; 4] = [16, 64, 256, 1024];

/// The parts to measure, and their durations.
#[derive(Args)]
pub(crate) struct TailArguments {
    /// The parts, with commas between them
    #[arg(long, value_delimiter = ',', default_value = "latency,overload,events,flushes,packets")]
    parts: Vec<Part>,
    /// Only show that each part works: few keys, two rates, short runs, and no Valkey
    #[arg(long, conflicts_with_all = ["rounds", "seconds"])]
    short: bool,
    /// Rounds; the medians count. The part `overload` has one round
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u16).range(1..))]
    rounds: u16,
    /// Seconds of each measurement, except in the part `overload`
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u64).range(1..))]
    seconds: u64,
    /// The server's processor
    #[arg(long, default_value_t = 0)]
    server_cpu: usize,
    /// The client's processor
    #[arg(long, default_value_t = 1)]
    client_cpu: usize,
    /// The folder for latency.svg, such as docs; by default target/reports/tail
    #[arg(long, value_name = "DIR")]
    plots: Option<PathBuf>,
    /// Measure this `pinion` program, as server and as client. By default a release build is made
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    /// Folder on a real disk, in which the data get a temporary folder
    #[arg(long)]
    directory: Option<PathBuf>,
    #[command(flatten, next_help_heading = "The part `overload`")]
    overload: overload::OverloadArguments,
}

#[derive(Clone, Copy, ValueEnum)]
enum Part {
    /// The latency of puts, beside a bare server and Valkey
    Latency,
    /// Successes at 3 and 10 times the capacity, from one program and from many
    Overload,
    /// The longest wait in each event, on three stores
    Events,
    /// The latency of single puts with 8 regions at 256M, beside that with one region at 2G
    Flushes,
    /// Packets for a get, at half of the capacity
    Packets,
}

/// What the parts share.
struct Bench<'a> {
    arguments: &'a TailArguments,
    pinion: PathBuf,
    keys: u64,
    rounds: usize,
    warmup: Duration,
    duration: Duration,
}

pub(crate) fn run(arguments: &TailArguments) -> Result<()> {
    let mut bench = Bench {
        arguments,
        pinion: named_or_release(arguments.program.as_deref())?,
        keys: 100_000,
        rounds: arguments.rounds.into(),
        warmup: Duration::from_millis(500),
        duration: Duration::from_secs(arguments.seconds),
    };
    if arguments.short {
        bench.keys = 1000;
        bench.rounds = 1;
        bench.warmup = Duration::from_millis(30);
        bench.duration = Duration::from_millis(100);
    }
    let mut verdicts = Verdicts::default();
    for part in &arguments.parts {
        match part {
            Part::Latency => latency::measure(&bench)?,
            Part::Overload => overload::measure(&bench, &mut verdicts)?,
            Part::Events => events::measure(&bench)?,
            Part::Flushes => flushes::measure(&bench, &mut verdicts)?,
            Part::Packets => count_packets(&bench, &mut verdicts)?,
        }
    }
    verdicts.finish("figure")
}

impl Bench<'_> {
    fn folder(&self) -> Result<TempDir> {
        data_folder(self.arguments.directory.as_deref())
    }

    /// All of these, or in a short run the first and the last.
    fn sample<T: Copy, const COUNT: usize>(&self, all: [T; COUNT]) -> Vec<T> {
        if self.arguments.short { vec![all[0], all[COUNT - 1]] } else { all.into() }
    }

    /// Starts a store with the keys of an operation. It and its client have a processor each.
    fn store(&self, directory: &Path, operation: Operation) -> Result<(Server, Client)> {
        let store = Builder::new(&self.pinion, 1).pinned(self.arguments.server_cpu);
        let (server, address) = store.start(directory)?.into_store();
        let client = self.client(&address);
        client.fill(Load::single(operation, 1, 1).interface())?;
        Ok((server, client))
    }

    fn client(&self, address: &str) -> Client {
        Client {
            cpu: Some(self.arguments.client_cpu),
            warmup: self.warmup,
            ..Client::new(&self.pinion, address, self.keys)
        }
    }

    /// The report of `pinion bench` with these flags.
    fn report(&self, client: &Client, operation: Operation, flags: &str) -> Result<Value> {
        let line: String = format!(
            "{} --workload {} --no-load --connections {CONNECTIONS} --warmup {}ms --duration {}ms \
             {flags}",
            Load::single(operation, 1, 1).interface().name(),
            operation.name(),
            client.warmup.as_millis(),
            self.duration.as_millis()
        );
        // Calls may fail, and the report counts them.
        let done = client.command(&line)?.output()?;
        serde_json::from_slice(&done.stdout)
            .with_context(|| format!("{line}: {}", String::from_utf8_lossy(&done.stderr)))
    }

    /// The best rate of the closed loops in which no call was refused or failed.
    fn capacity(&self, client: &Client, operation: Operation) -> Result<f64> {
        let mut best: f64 = 0.0;
        for depth in if self.arguments.short { &DEPTHS[..1] } else { &DEPTHS } {
            let mut rates: Vec<f64> = Vec::new();
            for _ in 0..self.rounds {
                let report: Value = self.report(client, operation, &format!("--depth {depth}"))?;
                if report["errors"] == 0 && report["busy"] == 0 {
                    rates.extend(report["operations_per_second"].as_f64());
                }
            }
            best = best.max(median(&rates).unwrap_or(0.0));
        }
        ensure!(best > 0.0, "calls were shed in every closed loop of {}s", operation.name());
        eprintln!("the capacity is {best:.0} {}s a second", operation.name());
        Ok(best)
    }

    /// Lets a store finish what the last load has left behind.
    fn settle(&self, server: &Server) -> Result<()> {
        if self.arguments.short { Ok(()) } else { server.wait_until_idle() }
    }

    fn save(&self, name: &str, plot: &plot::Plot) -> Result<()> {
        let default = || workspace::target().join("reports/tail");
        let folder = self.arguments.plots.clone().unwrap_or_else(default);
        std::fs::create_dir_all(&folder)?;
        let path = folder.join(name);
        std::fs::write(&path, plot.svg()?).with_context(|| path.display().to_string())?;
        println!("\nplot: {}", path.display());
        Ok(())
    }
}

/// Counts the packets of both directions while an open loop runs, without its start and its end.
fn count_packets(bench: &Bench, verdicts: &mut Verdicts) -> Result<()> {
    let folder = bench.folder()?;
    let (server, client) = bench.store(&folder.path().join("data"), Operation::Get)?;
    let rate = bench.capacity(&client, Operation::Get)? / 2.0;
    let line = format!("raw --workload get --connections {CONNECTIONS} --rate {rate:.0}");
    let load = Background::start(&client, &line, folder.path())?;
    let read_after = |pause: Duration| {
        sleep(pause);
        anyhow::Ok((Sockets::read(std::slice::from_ref(&server))?, Instant::now()))
    };
    let (first, begun) = read_after(bench.warmup)?;
    let (last, ended) = read_after(bench.duration)?;
    let reached = load.finish()?["operations_per_second"].as_f64().context("no rate")?;
    let gets = reached * (ended - begun).as_secs_f64();
    let name = format!("packets for a get, at {reached:.0} of {rate:.0} a second");
    let bound = if bench.arguments.short { Bound::NONE } else { Bound::new(0.35, 0.15).exact() };
    verdicts.add(name, last.client_packets_since(&first) / gets, bound);
    Ok(())
}
