//! `cargo xtask bench idle-regions`: the processor time that idle regions take on three stores, and
//! how soon all of them take writes after one store is killed.

use super::bounds::{Bound, Verdicts, print_header};
use super::cluster::{Builder, Cluster, first_key};
use super::load::{Interface, processor_shares};
use super::rounds::named_or_release;
use crate::server::memory_kib;
use crate::{shell, stores};
use anyhow::{Context, Result};
use clap::{Args, value_parser};
use pinion_harness::figures::median;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const PROCESSOR_PERCENT: Bound = Bound::new(2.0, 0.5);
const FAILOVER_SECONDS: Bound = Bound::floor(10.0);

/// The size of the cluster, and for how long it is watched.
#[derive(Args)]
pub(crate) struct IdleRegionsArguments {
    /// Measure this `pinion` program. By default a release build is made
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    /// The number of regions
    #[arg(long, default_value = "10000")]
    regions: NonZeroUsize,
    /// Seconds between the last write and the first round
    #[arg(long, default_value_t = 15)]
    rest_seconds: u64,
    /// Rounds; the medians count
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    /// Seconds of each round
    #[arg(long, default_value_t = 6, value_parser = value_parser!(u64).range(1..))]
    seconds: u64,
    /// Folder on a real disk, in which the data get a temporary folder
    #[arg(long)]
    directory: Option<PathBuf>,
}

pub(super) fn run(arguments: &IdleRegionsArguments) -> Result<()> {
    let pinion = named_or_release(arguments.program.as_deref())?;
    let directory = super::data_folder(arguments.directory.as_deref())?;
    let (count, pairs) = (arguments.regions, directory.path().join("pairs"));
    let lines = (0..count.get()).map(|index| first_key(index, count) + "\tvalue\n");
    std::fs::write(&pairs, lines.collect::<String>())?;

    let mut cluster = Builder::new(&pinion, 3).start(&directory.path().join("stores"))?;
    eprintln!("splitting into {count} regions");
    cluster.split(Interface::Raw, count)?;
    cluster.settle()?;
    let start = Instant::now();
    write(&pinion, &cluster, &pairs)?;
    let healthy = start.elapsed().as_secs_f64();
    // The loss of the system region's leader is the worst case. It is looked up before the rest,
    // because listing the regions may wake them.
    let leader = cluster.regions()?.first().and_then(|region| region["leader_store"].as_u64());
    let victim = usize::try_from(leader.context("the system region has no leader")? - 1)?;

    let busiest = watch(arguments, &cluster)?;

    let start = Instant::now();
    cluster.addresses.remove(victim);
    drop(cluster.servers.remove(victim));
    write(&pinion, &cluster, &pairs)?;
    let failover = start.elapsed().as_secs_f64();

    let mut verdicts = Verdicts::default();
    verdicts.add("per cent of a processor, the busiest store".into(), busiest, PROCESSOR_PERCENT);
    verdicts.add("seconds for a write to every region".into(), healthy, Bound::NONE);
    verdicts.add("the same, from the kill of a store".into(), failover, FAILOVER_SECONDS);
    verdicts.finish(&format!("{count} idle regions"))
}

/// Prints the usage of each idle store. Returns the highest median, in per cent of a processor.
fn watch(arguments: &IdleRegionsArguments, cluster: &Cluster) -> Result<f64> {
    let ids: Vec<_> = cluster.servers.iter().map(|server| server.id().to_string()).collect();
    eprintln!("idle, process ids {}", ids.join(","));
    std::thread::sleep(Duration::from_secs(arguments.rest_seconds));
    let round = |_| processor_shares(&cluster.servers, Duration::from_secs(arguments.seconds));
    let rounds: Vec<_> = (0..arguments.rounds).map(round).collect::<Result<_>>()?;
    // The mean shows periodic work that the median leaves out.
    print_header("store", &["per cent of a processor, median", "mean", "resident, MiB"]);
    let mut busiest = 0.0;
    for (index, server) in cluster.servers.iter().enumerate() {
        let percents: Vec<_> = rounds.iter().map(|shares| shares[index] * 100.0).collect();
        let middle = median(&percents).context("there was no round")?;
        let mean = percents.iter().sum::<f64>() / f64::from(arguments.rounds);
        let resident = memory_kib(server.id(), "VmRSS:")? >> 10;
        println!("| {} | {middle:.2} | {mean:.2} | {resident} |", index + 1);
        busiest = middle.max(busiest);
    }
    Ok(busiest)
}

/// Writes the pairs with a new client, again and again until all of them are acknowledged.
fn write(pinion: &Path, cluster: &Cluster, pairs: &Path) -> Result<()> {
    let mut command = Command::new(pinion);
    command.args(["raw", "--connect", &cluster.addresses.join(","), "--timeout", "60s"]);
    command.args(["batch-put", "--per-region"]).arg(pairs);
    stores::wait("every region took a write", || shell::output(&mut command).is_ok())
}
