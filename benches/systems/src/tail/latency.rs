//! The latency of synced puts against the offered rate: of a store, a bare server and Valkey.
//!
//! Each server has one connection, on which the puts that are due together share a packet. Only
//! the measured server runs.

use super::Bench;
use super::plot::{Line, Plot};
use crate::cost::{Cost, P50, P99, P999, RATE, STOLEN};
use crate::load::{Client, Load, Operation, with_retries};
use crate::resp::{self, Product};
use crate::rounds::Results;
use crate::server::Server;
use crate::valkey::OURS;
use anyhow::{Context, Result};
use rustix::process::Signal;
use std::path::{Path, PathBuf};

/// The offered rates, as shares of the store's capacity.
const SHARES: [f64; 6] = [0.05, 0.15, 0.3, 0.45, 0.6, 0.75];
/// The puts in flight of the other servers' client: as many as `pinion bench` allows itself.
const DEPTH: u32 = 4096;

enum Callers {
    Ours(Client),
    Other(resp::Client),
}

type Side = (String, (Server, Callers));

pub(super) fn measure(bench: &Bench) -> Result<()> {
    let folder = bench.folder()?;
    let (server, client) = bench.store(&folder.path().join("pinion"), Operation::Put)?;
    let capacity = bench.capacity(&client, Operation::Put)?;
    let mut sides: Vec<Side> = vec![(OURS.to_owned(), (server, Callers::Ours(client)))];
    sides.push(bare(bench, folder.path())?);
    if !bench.arguments.short {
        sides.push(valkey(bench, &folder.path().join("valkey"))?);
    }
    sides.iter().try_for_each(|(_, (server, _))| server.signal(Signal::STOP))?;

    let mut results = Results::new(bench.rounds, &[RATE, P50, P99, P999, STOLEN])?;
    let rates = bench.sample(SHARES).into_iter().map(|share| format!("{:.0}", share * capacity));
    let rates: Vec<u32> = rates.map(|rate| rate.parse()).collect::<Result<_, _>>()?;
    for &rate in &rates {
        results.compare(row(rate), &sides, |(server, callers), _| {
            server.signal(Signal::CONT)?;
            bench.settle(server)?;
            let cost: Cost = with_retries(|| offer(bench, server, callers, rate))?;
            server.signal(Signal::STOP).map(|()| cost)
        })?;
    }
    results.print()?;

    let mut lines: Vec<Line> = Vec::new();
    for (color, (system, _)) in sides.iter().enumerate() {
        for (name, figure, is_dashed) in [("p99", P99, false), ("p50", P50, true)] {
            let point = |&rate: &u32| {
                Some((f64::from(rate) / 1e3, results.median(row(rate), system, figure)? / 1e3))
            };
            let points = rates.iter().filter_map(point).collect();
            lines.push(Line { name: format!("{system}, {name}"), color, is_dashed, points });
        }
    }
    let plot = Plot {
        title: "Latency of synced puts in an open loop",
        x_label: "offered puts a second, in thousands",
        y_label: "latency in ms",
        lines,
    };
    bench.save("latency.svg", &plot)
}

fn row(rate: u32) -> String {
    format!("{rate} puts a second")
}

fn offer(bench: &Bench, server: &Server, callers: &Callers, rate: u32) -> Result<Cost> {
    match callers {
        Callers::Ours(client) => {
            let line = format!("raw --workload put --connections 1 --rate {rate}");
            client.run(&line, bench.duration, &[])
        }
        Callers::Other(client) => {
            let load = Load { rate: Some(rate), ..Load::single(Operation::Put, 1, DEPTH) };
            client.measure_single(load, [bench.warmup, bench.duration], server)
        }
    }
}

fn bare(bench: &Bench, directory: &Path) -> Result<Side> {
    let mut command = resp::this_program(bench.arguments.server_cpu);
    command.args(["bare-server", "--file"]).arg(directory.join("bare"));
    let (server, address) = Server::start(&mut command)?;
    let (_, port) = address.rsplit_once(':').context("the bare server has no port")?;
    let client = client_of(bench, port.to_owned());
    Ok(("a bare server".to_owned(), (server, Callers::Other(client))))
}

fn valkey(bench: &Bench, directory: &Path) -> Result<Side> {
    let valkey = Product::Valkey.install()?;
    let (server, port) = valkey.start(bench.arguments.server_cpu, directory)?;
    let client = client_of(bench, port);
    client.fill()?;
    Ok((valkey.name, (server, Callers::Other(client))))
}

fn client_of(bench: &Bench, port: String) -> resp::Client {
    resp::Client {
        // Single puts need no redis-benchmark.
        benchmark: PathBuf::new(),
        port,
        keys: bench.keys,
        cpu: bench.arguments.client_cpu,
        rewrites_log: false,
    }
}
