//! `cargo xtask bench quorum`: the stores' time for quorum reads, beside that for lease reads.

use crate::bounds::{Bound, Verdicts};
use crate::cluster::{Builder, label};
use crate::cost::{Cost, Figure, RATE, TIME};
use crate::data_folder;
use crate::load::{Client, Load, Operation};
use crate::regions::LoadedCluster;
use crate::rounds::{Results, System, Systems, named_or_release};
use crate::server::Server;
use anyhow::{Context as _, Result};
use clap::{Args, value_parser};
use std::path::PathBuf;
use std::time::Duration;

const KEYS: u64 = 100_000;
/// The values of the setting `raft.reads`.
const MODES: [&str; 2] = ["quorum", "lease"];

/// The program to measure, and for how long.
#[derive(Args)]
pub(crate) struct QuorumArguments {
    /// Measure this `pinion` program, as server and as client. By default a release build is made
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    /// Rounds; the medians count
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Seconds of each measurement
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u64).range(1..))]
    seconds: u64,
}

/// A load, and the bound of its figure with quorum reads, relative to that with lease reads.
struct Row {
    load: Load,
    regions: usize,
    is_forwarded: bool,
    bound: (Figure, Bound),
}

/// A cluster of one region, whose client calls only a follower.
struct ThroughFollower(LoadedCluster);

pub(super) fn run(arguments: &QuorumArguments) -> Result<()> {
    let pinion = named_or_release(arguments.program.as_deref())?;
    let mut results = Results::new(arguments.rounds, &[TIME, RATE])?;
    let mut verdicts = Verdicts::default();
    for Row { load, regions, is_forwarded, bound } in rows() {
        let directory = data_folder(None)?;
        let mut systems = Systems::default();
        let route = if is_forwarded { ", through a follower" } else { "" };
        let names = MODES.map(|mode| format!("{mode}, {}{route}", label(regions)));
        for (mode, name) in MODES.into_iter().zip(&names) {
            let stores = Builder::new(&pinion, 3).settings(&format!("raft.reads = '{mode}'"));
            let cluster = stores.start(&directory.path().join(mode))?;
            let filled =
                LoadedCluster::new(&pinion, cluster, load.interface(), regions.try_into()?, KEYS)?;
            filled.cluster.servers[0].wait_until_idle()?;
            match is_forwarded {
                true => systems.add(name, ThroughFollower(filled))?,
                false => systems.add(name, filled)?,
            }
        }
        systems.measure(vec![load], arguments.seconds, &mut results)?;
        results.judge_by(&mut verdicts, load, names.each_ref().map(String::as_str), bound);
    }
    results.print()?;
    verdicts.finish("ratio")
}

fn rows() -> [Row; 4] {
    let gets = Load::single(Operation::Get, 4, 64);
    let transfers = Load::single(Operation::Transfer, 4, 16);
    let row = |load, regions, is_forwarded, bound| Row { load, regions, is_forwarded, bound };
    [
        row(gets, 1, false, (TIME, Bound::new(1.5, 1.2))),
        row(gets, 64, false, (TIME, Bound::new(1.5, 1.2))),
        row(gets, 1, true, (TIME, Bound::new(1.1, 1.0))),
        row(transfers, 1, false, (RATE, Bound::new(0.8, 0.95).of_rate())),
    ]
}

impl System for ThroughFollower {
    fn servers(&self) -> &[Server] {
        self.0.servers()
    }

    fn measure(&self, load: Load, duration: Duration) -> Result<Cost> {
        let LoadedCluster { cluster, client } = &self.0;
        // The stores were stopped, which may have caused elections.
        cluster.settle()?;
        let (_, leader) = cluster.leaders(load.interface())?.pop().context("there is no region")?;
        // Ids start at 1, so this is the index of the store after the leader.
        let address = cluster.addresses[usize::try_from(leader)? % cluster.addresses.len()].clone();
        let client = Client { address, flags: vec!["--through-store".into()], ..client.clone() };
        client.measure(load, duration, self.servers())
    }
}
