//! `cargo xtask bench regions`: the cost of the same keys in one region and in many.
//!
//! Each number of regions has its own cluster of three stores. Transfers get new clusters, so that
//! no cluster carries the idle regions of another row.

use super::bounds::{Bound, Verdicts};
use super::cluster::{Cluster, label};
use super::cost::Cost;
use super::load::{Client, Interface, Load, Operation};
use super::rounds::{Results, RoundsArguments, System, Systems};
use crate::server::Server;
use anyhow::Result;
use clap::{Args, ValueEnum};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The rows and columns to measure.
#[derive(Args)]
pub(crate) struct RegionsArguments {
    /// The loads, with commas between them
    #[arg(long, value_delimiter = ',', default_value = "put,batch-put,batch-get,transfer")]
    rows: Vec<Row>,
    /// The numbers of regions, with commas between them
    #[arg(long, value_delimiter = ',', default_value = "1,64,1024")]
    regions: Vec<NonZeroUsize>,
    /// The same for the earlier program. The bounds of 64 regions are meant for commit 8dab5aec
    #[arg(long, value_name = "REGIONS", value_delimiter = ',', default_value = "1")]
    against_regions: Vec<NonZeroUsize>,
    /// Different keys
    #[arg(long, default_value_t = 100_000)]
    keys: u64,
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
}

impl Row {
    pub(super) fn load(self) -> Load {
        match self {
            Self::Put => Load::single(Operation::Put, 4, 64),
            Self::BatchPut => Load::batched(Operation::Put),
            Self::Get => Load::single(Operation::Get, 4, 64),
            Self::BatchGet => Load::batched(Operation::Get),
            Self::Transfer => Load::single(Operation::Transfer, 4, 16),
        }
    }

    /// The bounds of 64 regions relative to one, and of 1,024 relative to 64.
    fn bounds(self) -> (Bound, Bound) {
        match self {
            Self::Put => (Bound::new(2.2, 1.3), Bound::aim(1.3)),
            Self::BatchPut => (Bound::new(2.5, 1.5), Bound::NONE),
            Self::Get => (Bound::NONE, Bound::NONE),
            Self::BatchGet => (Bound::new(1.7, 1.1), Bound::new(1.5, 1.1)),
            Self::Transfer => (Bound::new(3.5, 2.0), Bound::aim(1.3)),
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
    let mut results = arguments.rounds.results()?;
    for interface in [Interface::Raw, Interface::Txn] {
        let loads: Vec<_> =
            loads.iter().copied().filter(|load| load.interface() == interface).collect();
        if loads.is_empty() {
            continue;
        }
        let directory = super::data_folder(arguments.directory.as_deref())?;
        let mut systems = Systems::default();
        for (index, (name, pinion, count)) in columns.iter().enumerate() {
            let data = directory.path().join(index.to_string());
            let cluster = Cluster::start(pinion, &data, 3)?;
            systems.add(name, Filled::new(pinion, cluster, interface, *count, arguments.keys)?)?;
        }
        systems.measure(loads, arguments.rounds.seconds, &mut results)?;
    }
    results.print()?;
    let has_earlier = earlier.is_some() && arguments.against_regions.contains(&NonZeroUsize::MIN);
    judge(&arguments.rows, &results, has_earlier)
}

fn earlier_label(count: usize) -> String {
    format!("{}, earlier", label(count))
}

fn judge(rows: &[Row], results: &Results, has_earlier: bool) -> Result<()> {
    let [one, many, most] = [1, 64, 1024].map(label);
    let [earlier_one, earlier_many] = [1, 64].map(earlier_label);
    let mut verdicts = Verdicts::default();
    let mut compare = |systems: [&str; 2], bound: fn(Row) -> Bound| {
        for &row in rows {
            results.judge(&mut verdicts, row.load(), systems, bound(row));
        }
    };
    compare([&many, if has_earlier { &earlier_one } else { &one }], |row| row.bounds().0);
    compare([&most, &many], |row| row.bounds().1);
    compare([&one, &earlier_one], |_| Bound::floor(1.0));
    compare([&many, &earlier_many], |row| match row {
        Row::Transfer => Bound::new(0.85, 0.5),
        Row::Put => Bound::new(1.0, 0.6),
        Row::BatchPut | Row::Get | Row::BatchGet => Bound::floor(1.0),
    });
    verdicts.finish("ratio")
}

/// A cluster that holds all keys.
pub(super) struct Filled {
    pub(super) cluster: Cluster,
    pub(super) client: Client,
}

impl Filled {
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
        let client = Client::new(pinion, &cluster.addresses.join(","), keys);
        client.fill(interface)?;
        Ok(Self { cluster, client })
    }
}

impl System for Filled {
    fn servers(&self) -> &[Server] {
        &self.cluster.servers
    }

    fn measure(&self, load: Load, duration: Duration) -> Result<Cost> {
        // The stores were stopped, which may have caused elections.
        self.cluster.settle()?;
        self.client.measure(load, duration, self.servers())
    }
}
