//! `cargo xtask bench gateway`: what it costs the stores if a client knows no regions, and if
//! io_uring is refused. Each column has its own cluster of three stores with 64 regions.

use super::bounds::{Bound, Verdicts};
use super::cluster::Cluster;
use super::cost::Cost;
use super::load::{Interface, Load};
use super::regions::{Filled, Row};
use super::rounds::{RoundsArguments, System, Systems};
use super::stock::{Library, Stock, StockArguments};
use crate::server::Server;
use anyhow::{Result, ensure};
use clap::Args;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

const DIRECT: &str = "to the leaders";
const THROUGH: &str = "through one store";
const PORTABLE: &str = "portable machine";
const REGIONS: NonZeroUsize = NonZeroUsize::new(64).expect("it is not 0");
const KEYS: u64 = 100_000;

/// The program to measure, and where.
#[derive(Args)]
pub(crate) struct GatewayArguments {
    /// The loads, with commas between them
    #[arg(long, value_delimiter = ',', default_value = "get,put,batch-get,transfer")]
    rows: Vec<Row>,
    #[command(flatten)]
    stock: StockArguments,
    #[command(flatten)]
    rounds: RoundsArguments,
    /// Folder on a real disk, in which the data get a temporary folder
    #[arg(long)]
    directory: Option<PathBuf>,
}

pub(super) fn run(arguments: &GatewayArguments) -> Result<()> {
    let chosen: Vec<_> = arguments.rows.iter().map(|row| row.load()).collect();
    let known = [Row::Get, Row::Put, Row::BatchGet, Row::BatchPut, Row::Transfer].map(Row::load);
    for load in &chosen {
        ensure!(known.contains(load), "only `bench regions` has this row: {load}");
    }
    let (pinion, stock) = (arguments.rounds.program()?, arguments.stock.clients(&chosen)?);
    let [get, put, batch, transfer] =
        [Row::Get, Row::Put, Row::BatchGet, Row::Transfer].map(Row::load);
    let mut all = vec![DIRECT, THROUGH, PORTABLE];
    all.extend(stock.iter().map(Stock::name));
    let mut results = arguments.rounds.results()?;
    for (interface, mut loads, columns) in [
        (Interface::Raw, vec![get, put], &all[..]),
        (Interface::Raw, vec![batch, Row::BatchPut.load()], &[DIRECT, THROUGH]),
        (Interface::Txn, vec![transfer], &[DIRECT, THROUGH]),
    ] {
        loads.retain(|load| chosen.contains(load));
        if loads.is_empty() {
            continue;
        }
        let directory = super::data_folder(arguments.directory.as_deref())?;
        let mut systems = Systems::default();
        for (index, &name) in columns.iter().enumerate() {
            let io = ["--io", if name == PORTABLE { "portable" } else { "uring" }];
            let data = directory.path().join(index.to_string());
            let cluster = Cluster::start_with(&pinion, &data, 3, &io)?;
            let mut filled = Filled::new(&pinion, cluster, interface, REGIONS, KEYS)?;
            filled.client.flags.extend((name == THROUGH).then(|| "--through-store".into()));
            match stock.iter().find(|client| client.name() == name) {
                Some(client) => systems.add(name, WithStock { client: client.clone(), filled })?,
                None => systems.add(name, filled)?,
            }
        }
        systems.measure(loads, arguments.rounds.seconds, &mut results)?;
    }
    results.print()?;
    let mut verdicts = Verdicts::default();
    for load in [put, batch, transfer] {
        results.judge(&mut verdicts, load, [THROUGH, DIRECT], Bound::new(2.2, 1.4));
    }
    for load in [put, get] {
        results.judge(&mut verdicts, load, [PORTABLE, DIRECT], Bound::new(2.5, 1.3));
    }
    for client in &stock {
        let bound = match client.library {
            Library::CppConda | Library::CppSystem => Bound::new(2.0, 1.2),
            Library::Rust => Bound::aim(1.2),
        };
        results.judge(&mut verdicts, get, [client.name(), THROUGH], bound);
    }
    verdicts.finish("ratio")
}

/// A stock client of a cluster. It has all its calls on one connection.
struct WithStock {
    client: Stock,
    filled: Filled,
}

impl System for WithStock {
    fn servers(&self) -> &[Server] {
        self.filled.servers()
    }

    fn measure(&self, load: Load, duration: Duration) -> Result<Cost> {
        self.filled.cluster.settle()?;
        let load = Load::single(load.operation, 1, load.connections * load.depth);
        self.client.measure(&self.filled.client, load, duration, self.servers())
    }
}
