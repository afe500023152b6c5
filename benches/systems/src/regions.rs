//! `cargo xtask bench regions`: the cost of the same keys in one region and in many.
//!
//! Each number of regions has its own cluster of three stores. Transfers get new clusters, so that
//! no cluster carries the idle regions of another row.

use super::bounds::{Bound, Verdicts};
use super::cluster::{Builder, Cluster, label};
use super::cost::{Cost, Figure, P50, RATE, TIME};
use super::flushes;
use super::load::{Client, Interface, Load, Operation};
use super::rounds::{Results, RoundsArguments, System, Systems};
use super::stock::{Choice, Stock, parse_choice};
use crate::server::Server;
use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use std::num::NonZeroUsize;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The rows and columns to measure.
#[derive(Args)]
pub(crate) struct RegionsArguments {
    /// The loads, with commas between them
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "put,deep-put,batch-put,batch-get,transfer,deep-transfer"
    )]
    rows: Vec<Row>,
    /// The numbers of regions, with commas between them
    #[arg(long, value_delimiter = ',', default_value = "1,3,64,1024")]
    regions: Vec<NonZeroUsize>,
    /// The same for the earlier program. The bounds of 64 regions are meant for commit f10d6480
    #[arg(long, value_name = "REGIONS", value_delimiter = ',', default_value = "1")]
    against_regions: Vec<NonZeroUsize>,
    /// Different keys
    #[arg(long, default_value_t = 100_000)]
    keys: u64,
    /// The memory of each store; 0 is its default. With 128M, short rounds span several flushes
    #[arg(long, value_name = "SIZE", default_value = "0")]
    memory: String,
    /// The client of `stock-put` and `stock-get`, as in `bench valkey`
    #[arg(
        long,
        value_name = "NAME[=PATH]",
        default_value = "cpp-conda",
        value_parser = parse_choice
    )]
    stock: Choice,
    #[command(flatten)]
    rounds: RoundsArguments,
    /// Folder on a real disk, in which the data get a temporary folder
    #[arg(long)]
    directory: Option<PathBuf>,
}

#[derive(Clone, Copy, ValueEnum)]
pub(super) enum Row {
    Put,
    BatchPut,
    Get,
    BatchGet,
    Transfer,
    /// Puts with 4,000 calls in flight
    DeepPut,
    /// Transfers with 1,000 in flight
    DeepTransfer,
    /// Puts of a stock client through one store
    StockPut,
    /// Gets of a stock client through one store
    StockGet,
    /// Transfers between zipfian accounts, judged by their rate
    Zipfian,
    /// YCSB's workload a: half gets and half puts, of zipfian keys
    A,
    /// Short scans
    Scan,
    /// Puts of one caller, judged by their median latency
    LonePut,
    /// Gets of one caller, judged by their median latency
    LoneGet,
}

impl Row {
    pub(super) fn load(self) -> Load {
        match self {
            Self::Put => Load::single(Operation::Put, 4, 64),
            Self::BatchPut => Load::batched(Operation::Put),
            Self::Get => Load::single(Operation::Get, 4, 64),
            Self::BatchGet => Load::batched(Operation::Get),
            Self::Transfer => Load::single(Operation::Transfer, 4, 16),
            Self::DeepPut => Load::single(Operation::Put, 4, 1000),
            Self::DeepTransfer => Load::single(Operation::Transfer, 4, 250),
            Self::StockPut => Load { is_stock: true, ..Self::Put.load() },
            Self::StockGet => Load { is_stock: true, ..Self::Get.load() },
            Self::Zipfian => Load { is_zipfian: true, ..Self::Transfer.load() },
            Self::A => Load { is_zipfian: true, ..Load::single(Operation::Mixed, 4, 64) },
            Self::Scan => Load::single(Operation::Scan, 4, 4),
            Self::LonePut => Load::single(Operation::Put, 1, 1),
            Self::LoneGet => Load::single(Operation::Get, 1, 1),
        }
    }

    /// The bounds of 64 regions relative to one, and of 1,024 relative to 64.
    fn bounds(self) -> (Bound, Bound) {
        match self {
            Self::Put => (Bound::new(2.2, 1.3), Bound::aim(1.3)),
            Self::BatchPut => (Bound::new(2.5, 1.5), Bound::NONE),
            Self::BatchGet => (Bound::new(1.7, 1.1), Bound::new(1.5, 1.1)),
            Self::Transfer => (Bound::new(3.5, 2.0), Bound::aim(1.3)),
            _ => (Bound::NONE, Bound::NONE),
        }
    }

    /// The bounds of one region and of 64, each relative to the earlier program.
    fn bounds_against(self) -> (Bound, Bound) {
        let no_worse = Bound::floor(1.0);
        match self {
            Self::Put => (no_worse, Bound::new(0.65, 0.45)),
            Self::StockPut => (no_worse, Bound::new(0.6, 0.4)),
            Self::StockGet => (no_worse, Bound::new(0.65, 0.5)),
            Self::Transfer => (no_worse, Bound::new(0.7, 0.5)),
            Self::Zipfian => (no_worse.of_rate(), Bound::new(1.0, 3.0).of_rate()),
            Self::A | Self::Scan | Self::LonePut | Self::LoneGet => {
                (Bound::new(1.0, 0.9), no_worse)
            }
            _ => (no_worse, no_worse),
        }
    }

    /// The figure that is judged.
    fn figure(self) -> Figure {
        match self {
            Self::Zipfian => RATE,
            Self::LonePut | Self::LoneGet => P50,
            _ => TIME,
        }
    }
}

pub(super) fn run(arguments: &RegionsArguments) -> Result<()> {
    let (pinion, earlier) = (arguments.rounds.program()?, arguments.rounds.earlier_program()?);
    let mut columns = Vec::new();
    if let Some(earlier) = &earlier {
        let counts = arguments.against_regions.iter();
        columns.extend(counts.map(|&count| (earlier_label(count.get()), earlier, count)));
    }
    columns.extend(arguments.regions.iter().map(|&count| (label(count.get()), &pinion, count)));
    let loads: Vec<_> = arguments.rows.iter().map(|row| row.load()).collect();
    let needs_stock = loads.iter().any(|load| load.is_stock);
    let stock = if needs_stock { Stock::build(&arguments.stock)? } else { None };
    let mut results = Results::new(arguments.rounds.rounds as usize, &[TIME, RATE, P50])?;
    for interface in [Interface::Raw, Interface::Txn] {
        let loads: Vec<_> =
            loads.iter().copied().filter(|load| load.interface() == interface).collect();
        if loads.is_empty() {
            continue;
        }
        let directory = super::data_folder(arguments.directory.as_deref())?;
        let mut systems = Systems::default();
        let clusters = start_all(arguments, &columns, interface, directory.path())?;
        for ((name, ..), filled) in columns.iter().zip(clusters) {
            systems.add(name, ClusterColumn { filled, stock: stock.clone() })?;
        }
        systems.measure(loads, arguments.rounds.seconds, &mut results)?;
    }
    results.print()?;
    flushes::print(&results, &loads, "--memory");
    let has_earlier = earlier.is_some() && arguments.against_regions.contains(&NonZeroUsize::MIN);
    judge(&arguments.rows, &results, has_earlier)
}

/// Starts the clusters of all columns at once, because a start mostly waits.
fn start_all(
    arguments: &RegionsArguments,
    columns: &[(String, &PathBuf, NonZeroUsize)],
    interface: Interface,
    directory: &Path,
) -> Result<Vec<LoadedCluster>> {
    let start = |index: usize| {
        let ((_, pinion, count), data) = (&columns[index], directory.join(index.to_string()));
        let cluster = Builder::new(pinion, 3)
            .flags(&["--memory", &arguments.memory])
            .with_status()
            .start(&data)?;
        LoadedCluster::new(pinion, cluster, interface, *count, arguments.keys)
    };
    std::thread::scope(|scope| {
        let starts: Vec<_> = (0..columns.len()).map(|it| scope.spawn(move || start(it))).collect();
        starts.into_iter().map(|it| it.join().unwrap_or_else(|it| resume_unwind(it))).collect()
    })
}

fn earlier_label(count: usize) -> String {
    format!("{}, earlier", label(count))
}

fn judge(rows: &[Row], results: &Results, has_earlier: bool) -> Result<()> {
    let [one, three, many, most] = [1, 3, 64, 1024].map(label);
    let [earlier_one, earlier_many] = [1, 64].map(earlier_label);
    let mut verdicts = Verdicts::default();
    let mut compare = |systems: [&str; 2], bound: fn(Row) -> Bound| {
        for &row in rows {
            results.judge_by(&mut verdicts, row.load(), systems, (row.figure(), bound(row)));
        }
    };
    compare([&three, &one], |_| Bound::NONE);
    compare([&many, if has_earlier { &earlier_one } else { &one }], |row| row.bounds().0);
    compare([&most, &many], |row| row.bounds().1);
    compare([&one, &earlier_one], |row| row.bounds_against().0);
    compare([&many, &earlier_many], |row| row.bounds_against().1);
    verdicts.finish("ratio")
}

/// A cluster with our client and a stock client.
struct ClusterColumn {
    filled: LoadedCluster,
    stock: Option<Stock>,
}

impl System for ClusterColumn {
    fn servers(&self) -> &[Server] {
        self.filled.servers()
    }

    fn measure(&self, load: Load, duration: Duration) -> Result<Cost> {
        let LoadedCluster { cluster, client } = &self.filled;
        cluster.settle()?;
        cluster.give_each_store_one(load.interface())?;
        if !load.is_stock {
            return client.measure(load, duration, self.servers());
        }
        let stock = self.stock.as_ref().context("there is no stock client; see --stock")?;
        stock.measure(client, load, duration, self.servers())
    }
}

/// A cluster that holds all keys.
pub(super) struct LoadedCluster {
    pub(super) cluster: Cluster,
    pub(super) client: Client,
}

impl LoadedCluster {
    pub(super) fn new(
        pinion: &Path,
        cluster: Cluster,
        interface: Interface,
        regions: NonZeroUsize,
        keys: u64,
    ) -> Result<Self> {
        // The split comes before the keys, so that it does not change how they are stored.
        cluster.split(interface, regions)?;
        cluster.settle()?;
        let client = cluster.client(pinion, keys);
        client.fill(interface)?;
        Ok(Self { cluster, client })
    }
}

impl System for LoadedCluster {
    fn servers(&self) -> &[Server] {
        &self.cluster.servers
    }

    fn measure(&self, load: Load, duration: Duration) -> Result<Cost> {
        // The stores were stopped, which may have caused elections.
        self.cluster.settle()?;
        self.client.measure(load, duration, self.servers())
    }
}
