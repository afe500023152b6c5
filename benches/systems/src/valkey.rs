//! `cargo xtask bench valkey`: one store beside Valkey, Redis and Kvrocks, for clients that
//! pipeline. Server and client have a processor each, and all keys fit in memory.

mod open_loop;

use super::bounds::{Bound, Verdicts};
use super::cluster::Builder;
use super::cost::{CLIENT_TIME, Cost, RATE, TIME};
use super::load::{Client, Interface, Load, Operation};
use super::resp::{self, Installation, Product};
use super::rounds::{Results, RoundsArguments, System, Systems};
use super::stock::{Library, Stock, StockArguments};
use crate::flushes;
use crate::server::Server;
use anyhow::Result;
use clap::{Args, ValueEnum};
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(super) const OURS: &str = "Pinion";
const EARLIER: &str = "Pinion, earlier";
/// Keys that do not fit in memory would take long to read.
const WARM_SECONDS_MAX: u32 = 30;

/// The rows and columns to measure.
#[derive(Args)]
pub(crate) struct ValkeyArguments {
    /// The loads, with commas between them
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "get,deep-get,batch-get,put,deep-put,batch-put,put50"
    )]
    rows: Vec<Row>,
    /// Also measure the p99 of open loops of gets, on each of so many new stores
    #[arg(long, value_name = "N", default_value_t = 0)]
    open_loop_stores: u32,
    /// The other products, with commas between them; without a value, none. Valkey runs twice:
    /// without rewrites of its log, and with them
    #[arg(long, value_delimiter = ',', num_args = 0..=1, default_value = "valkey,redis,kvrocks")]
    peers: Vec<Product>,
    #[command(flatten)]
    stock: StockArguments,
    /// Different keys
    #[arg(long, default_value_t = 1_000_000)]
    keys: u64,
    #[command(flatten)]
    rounds: RoundsArguments,
    #[command(flatten)]
    setup: ServerArguments,
}

/// The processors, folder and settings of a server and its client.
#[derive(Args)]
struct ServerArguments {
    /// The server's processor
    #[arg(long, default_value_t = 0)]
    server_cpu: usize,
    /// The client's processor
    #[arg(long, default_value_t = 1)]
    client_cpu: usize,
    /// The setting `tree.memtable_size` of our stores; 0 is their default
    #[arg(long, value_name = "SIZE", default_value = "0")]
    memtable_size: String,
    /// Folder on a real disk, in which the data get a temporary folder
    #[arg(long)]
    directory: Option<PathBuf>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Row {
    Get,
    DeepGet,
    BatchGet,
    Put,
    DeepPut,
    BatchPut,
    Put50,
}

impl Row {
    /// The load, and the bound of our cost relative to the better of Valkey and Redis, both
    /// without rewrites.
    fn load_and_bound(self) -> (Load, Bound) {
        match self {
            Self::Get => (Load::single(Operation::Get, 4, 64), Bound::new(0.6, 0.4)),
            Self::DeepGet => (Load::single(Operation::Get, 4, 512), Bound::NONE),
            Self::BatchGet => (Load::batched(Operation::Get), Bound::new(1.3, 0.8)),
            Self::Put => (Load::single(Operation::Put, 4, 64), Bound::new(0.6, 0.4)),
            Self::DeepPut => (Load::single(Operation::Put, 4, 512), Bound::NONE),
            Self::BatchPut => (Load::batched(Operation::Put), Bound::new(1.0, 0.7)),
            Self::Put50 => (Load::single(Operation::Put, 50, 1), Bound::new(1.0, 0.6)),
        }
    }

    /// The bound of our rate, relative to the faster of the same two.
    fn rate_bound(self) -> Bound {
        match self {
            Self::Get => Bound::new(1.2, 2.0).of_rate(),
            Self::DeepGet => Bound::new(1.3, 2.0).of_rate(),
            Self::Put => Bound::new(1.6, 2.5).of_rate(),
            Self::DeepPut => Bound::new(1.4, 2.5).of_rate(),
            Self::BatchGet | Self::BatchPut | Self::Put50 => Bound::NONE,
        }
    }
}

pub(super) fn run(arguments: &ValkeyArguments) -> Result<()> {
    let (pinion, earlier) = (arguments.rounds.program()?, arguments.rounds.earlier_program()?);
    let (setup, keys) = (&arguments.setup, arguments.keys);
    let loads: Vec<_> = arguments.rows.iter().map(|row| row.load_and_bound().0).collect();
    let stock = arguments.stock.clients(&loads)?;
    let directory = super::data_folder(setup.directory.as_deref())?;
    let mut systems = Systems::default();
    let only_writes = loads.iter().all(|load| load.operation.writes());
    let start = if only_writes { Store::start_cold } else { Store::start };
    systems.add(OURS, start(setup, keys, &pinion, &directory.path().join("pinion"))?)?;
    if let Some(earlier) = earlier {
        let data = directory.path().join("earlier");
        systems.add(EARLIER, start(setup, keys, &earlier, &data)?)?;
    }
    for (index, client) in stock.iter().enumerate() {
        let data = directory.path().join(format!("stock-{index}"));
        let store = start(setup, keys, &pinion, &data)?;
        systems.add(client.name(), WithStock(store, client.clone()))?;
    }
    let (mut in_memory, mut rewriting) = (Vec::new(), None);
    for (index, &product) in arguments.peers.iter().enumerate() {
        match product.install() {
            Ok(peer) => {
                let data = directory.path().join(index.to_string());
                systems.add(&peer.name, Peer::start(setup, keys, &peer, &data)?)?;
                if product == Product::Valkey && loads.iter().any(|load| load.operation.writes()) {
                    let (peer, data) = (peer.with_rewrites(), data.with_extension("rewrites"));
                    systems.add(&peer.name, Peer::start(setup, keys, &peer, &data)?)?;
                    rewriting = Some(peer.name);
                }
                in_memory.extend((product != Product::Kvrocks).then_some(peer.name));
            }
            // Of the three, only Redis is in every release of Debian.
            Err(error) if product != Product::Redis => {
                eprintln!("warning: {product:?} is left out: {error:#}");
            }
            Err(error) => return Err(error),
        }
    }
    let mut results = Results::new(arguments.rounds.rounds as usize, &[TIME, CLIENT_TIME, RATE])?;
    systems.measure(loads.clone(), arguments.rounds.seconds, &mut results)?;
    results.print()?;
    flushes::print(&results, &loads, "--memtable-size");
    let mut verdicts = judge(&arguments.rows, &results, &stock, &in_memory, rewriting.as_deref());
    judge_benchmark(&results, &mut verdicts);
    // The loads' verdicts are worth printing also after an open loop has failed.
    let measured = open_loop::run(arguments, &pinion, &mut verdicts);
    measured.and(verdicts.finish("ratio"))
}

fn judge(
    rows: &[Row],
    results: &Results,
    stock: &[Stock],
    in_memory: &[String],
    rewriting: Option<&str>,
) -> Verdicts {
    let mut verdicts = Verdicts::default();
    for row in rows {
        let (load, bound) = row.load_and_bound();
        let rate = |peer: &str| results.median(load, peer, RATE).unwrap_or_default();
        if let Some(fastest) = in_memory.iter().max_by(|a, b| rate(a).total_cmp(&rate(b))) {
            results.judge_by(&mut verdicts, load, [OURS, fastest], (RATE, row.rate_bound()));
        }
        let cost = |peer: &str| results.median(load, peer, TIME).unwrap_or(f64::INFINITY);
        if let Some(best) = in_memory.iter().min_by(|a, b| cost(a).total_cmp(&cost(b))) {
            results.judge(&mut verdicts, load, [OURS, best], bound);
            for client in stock {
                let bound = match client.library {
                    Library::CppConda => Bound::new(1.1, 0.7),
                    Library::CppSystem | Library::Rust => Bound::aim(0.6),
                };
                results.judge(&mut verdicts, load, [client.name(), best], bound);
            }
        }
        if let Some(rewriting) = rewriting {
            for ours in std::iter::once(OURS).chain(stock.iter().map(Stock::name)) {
                // Rewrites are rare and long, so the median round has too many of them, or none.
                let sides = [ours, rewriting].map(|system| results.costs(load, system));
                if sides.iter().all(|costs| !costs.is_empty()) {
                    let name = format!("{load}: mean {}, {ours} / {rewriting}", TIME.0);
                    let [time, base] = sides.map(flushes::mean_us);
                    verdicts.add(name, time / base, Bound::NONE);
                }
            }
        }
        results.judge(&mut verdicts, load, [OURS, EARLIER], Bound::floor(1.0));
    }
    verdicts
}

/// `pinion bench` should take little more time for a pipelined get than for a get of a batch.
fn judge_benchmark(results: &Results, verdicts: &mut Verdicts) {
    let loads = [Row::Get, Row::BatchGet].map(|row| row.load_and_bound().0);
    if let [Some(single), Some(batched)] = loads.map(|it| results.median(it, OURS, CLIENT_TIME)) {
        let name = format!("get: {}, pipelined / in batches", CLIENT_TIME.0);
        verdicts.add(name, single / batched, Bound::new(1.5, 1.0));
    }
    results.judge_by(verdicts, loads[1], [OURS, EARLIER], (CLIENT_TIME, Bound::floor(1.0)));
}

/// One of our stores, with all keys.
struct Store {
    server: Server,
    client: Client,
}

impl Store {
    fn start(setup: &ServerArguments, keys: u64, pinion: &Path, directory: &Path) -> Result<Self> {
        warm(Self::start_cold(setup, keys, pinion, directory)?, keys)
    }

    fn start_cold(
        setup: &ServerArguments,
        keys: u64,
        pinion: &Path,
        directory: &Path,
    ) -> Result<Self> {
        let store = Builder::new(pinion, 1).pinned(setup.server_cpu).splitting_by_load();
        let store = store.settings(&format!("tree.memtable_size = {:?}", setup.memtable_size));
        let cluster = store.with_status().start(directory)?;
        let client = Client { cpu: Some(setup.client_cpu), ..cluster.client(pinion, keys) };
        let (server, _) = cluster.into_store();
        client.fill(Interface::Raw)?;
        server.wait_until_idle()?;
        Ok(Self { server, client })
    }
}

impl System for Store {
    fn servers(&self) -> &[Server] {
        std::slice::from_ref(&self.server)
    }

    fn measure(&self, load: Load, duration: Duration) -> Result<Cost> {
        self.client.measure(load, duration, self.servers())
    }
}

/// A stock client has a store of its own, so that it pays for no other client's compactions.
struct WithStock(Store, Stock);

impl System for WithStock {
    fn servers(&self) -> &[Server] {
        self.0.servers()
    }

    fn takes(&self, load: Load) -> bool {
        Stock::makes(load)
    }

    fn measure(&self, load: Load, duration: Duration) -> Result<Cost> {
        self.1.measure(&self.0.client, load, duration, self.servers())
    }
}

/// A server of another product, with all keys.
struct Peer {
    server: Server,
    client: resp::Client,
}

impl Peer {
    fn start(
        setup: &ServerArguments,
        keys: u64,
        peer: &Installation,
        directory: &Path,
    ) -> Result<Self> {
        let benchmark = peer.benchmark()?;
        let (server, port) = peer.start(setup.server_cpu, directory)?;
        let cpu = setup.client_cpu;
        let rewrites_log = peer.rewrites_log;
        let client = resp::Client { benchmark, port, keys, cpu, rewrites_log };
        client.fill()?;
        server.wait_until_idle()?;
        let started = Self { server, client };
        if peer.product == Product::Kvrocks { warm(started, keys) } else { Ok(started) }
    }
}

impl System for Peer {
    fn takes(&self, load: Load) -> bool {
        load.operation.writes() || !self.client.rewrites_log
    }

    fn servers(&self) -> &[Server] {
        std::slice::from_ref(&self.server)
    }

    fn measure(&self, load: Load, duration: Duration) -> Result<Cost> {
        self.client.measure(load, duration, &self.server)
    }
}

/// Reads each key about five times, so that a server's cache holds 99 % of those it has flushed.
fn warm<S: System>(system: S, keys: u64) -> Result<S> {
    let mut left = 5.0 * f64::from(u32::try_from(keys).unwrap_or(u32::MAX));
    for _ in 0..WARM_SECONDS_MAX {
        if left > 0.0 {
            left -= system.measure(Load::batched(Operation::Get), Duration::from_secs(1))?.rate;
        }
    }
    Ok(system)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the floors hold if our store has this rate, and its client this time for a get.
    fn passes(rate: f64, client_us: f64) -> bool {
        let mut results = Results::new(1, &[]).unwrap();
        let rows = [Row::Get, Row::BatchGet];
        for (row, client_us) in rows.into_iter().zip([client_us, 1.0]) {
            let load = row.load_and_bound().0;
            let mut ours = Cost::new(rate, 0.5);
            ours.usage.client_us = client_us;
            results.add(load, OURS, ours);
            results.add(load, "Valkey", Cost::new(100.0, 1.0));
        }
        let mut verdicts = judge(&rows, &results, &[], &["Valkey".to_owned()], None);
        judge_benchmark(&results, &mut verdicts);
        verdicts.finish("ratio").is_ok()
    }

    #[test]
    fn a_low_rate_or_a_slow_benchmark_misses_a_floor() {
        assert!(passes(130.0, 1.4));
        assert!(!passes(60.0, 1.4));
        assert!(!passes(130.0, 3.5));
    }
}
