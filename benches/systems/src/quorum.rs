//! `cargo xtask bench quorum`: the stores' time for quorum reads, beside that for lease reads.

use crate::bounds::{Bound, Verdicts};
use crate::cluster::{Builder, label};
use crate::cost::{RATE, TIME};
use crate::data_folder;
use crate::load::{Interface, Load, Operation};
use crate::regions::LoadedCluster;
use crate::rounds::{Results, Systems, named_or_release};
use anyhow::Result;
use clap::{Args, value_parser};
use std::path::PathBuf;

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

pub(super) fn run(arguments: &QuorumArguments) -> Result<()> {
    let pinion = named_or_release(arguments.program.as_deref())?;
    let directory = data_folder(None)?;
    let mut results = Results::new(arguments.rounds, &[TIME, RATE])?;
    let mut verdicts = Verdicts::default();
    let load = Load::single(Operation::Get, 4, 64);
    for regions in [1, 64] {
        let mut systems = Systems::default();
        let names = MODES.map(|mode| format!("{mode}, {}", label(regions)));
        for (mode, name) in MODES.into_iter().zip(&names) {
            let stores = Builder::new(&pinion, 3).settings(&format!("raft.reads = '{mode}'"));
            let cluster = stores.start(&directory.path().join(mode))?;
            let filled =
                LoadedCluster::new(&pinion, cluster, Interface::Raw, regions.try_into()?, KEYS)?;
            filled.cluster.servers[0].wait_until_idle()?;
            systems.add(name, filled)?;
        }
        systems.measure(vec![load], arguments.seconds, &mut results)?;
        let names = names.each_ref().map(String::as_str);
        results.judge(&mut verdicts, load, names, Bound::new(2.0, 1.3));
    }
    results.print()?;
    verdicts.finish("ratio")
}
