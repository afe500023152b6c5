//! `cargo xtask bench watch`: what watchers of other keys add to the cost of a put.

use super::bounds::{Bound, Verdicts, print_header};
use super::cluster::Cluster;
use super::load::{Client, Interface, Load, Operation};
use super::rounds::named_or_release;
use crate::server::Server;
use anyhow::{Context as _, Result, ensure};
use clap::Args;
use pinion_harness::figures::median;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const KEYS: u64 = 100_000;

/// What is run, and where.
#[derive(Args)]
pub(crate) struct WatchArguments {
    /// Measure this `pinion` program. By default a release build is made
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    /// Processes of `pinion watch`, each for one key
    #[arg(long, default_value_t = 100)]
    watchers: u64,
    /// Rounds; the medians count
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Seconds of each measurement
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Folder on a real disk, in which the data get a temporary folder
    #[arg(long)]
    directory: Option<PathBuf>,
}

pub(super) fn run(arguments: &WatchArguments) -> Result<()> {
    let pinion = named_or_release(arguments.program.as_deref())?;
    let directory = super::data_folder(arguments.directory.as_deref())?;
    let mut cluster = Cluster::start_with(&pinion, directory.path(), 1, &["--memory", "256M"])?;
    let address = cluster.addresses[0].clone();
    let client = Client { pinion: pinion.clone(), address: address.clone(), keys: KEYS, cpu: None };
    client.fill(Interface::Raw)?;
    let (load, time) =
        (Load::single(Operation::Put, 4, 64), Duration::from_secs(arguments.seconds));
    // A new store writes its first log segments with zeros.
    client.measure(load, 2 * time, &cluster.servers)?;
    let mut costs = [Vec::new(), Vec::new()];
    for _ in 0..arguments.rounds {
        for (count, costs) in [0, arguments.watchers].into_iter().zip(&mut costs) {
            for _ in 0..count {
                cluster.servers.push(watcher(&pinion, &address)?);
            }
            let cost = client.measure(load, time, &cluster.servers)?;
            eprintln!("{count} watchers: {:.2} us, {:.0} a second", cost.server_us, cost.rate);
            costs.push(cost.server_us);
            for mut watcher in cluster.servers.split_off(1) {
                ensure!(watcher.is_running()?, "a watcher has ended");
            }
        }
    }
    let [without, with] = costs.map(|costs| median(&costs).unwrap_or(f64::NAN));
    print_header("processor time of store and watchers", &["without watchers", "with them"]);
    println!("| {load} | {without:.2} us | {with:.2} us |");
    let mut verdicts = Verdicts::default();
    let name = format!("a put with {} watchers of other keys / without", arguments.watchers);
    verdicts.add(name, with / without, Bound::new(1.1, 1.02));
    verdicts.finish("ratio of processor times")
}

/// Watches a key that lies among those of the load, and has their length.
fn watcher(pinion: &Path, address: &str) -> Result<Server> {
    let (said, stderr) = std::io::pipe()?;
    let mut command = Command::new(pinion);
    command.args(["watch", "--connect", address, &format!("user{:016x}", fastrand::u64(..))]);
    let watcher = Server::spawn(command.stderr(stderr))?;
    drop(command);
    let line = BufReader::new(said).lines().next().context("a watcher has said nothing")??;
    ensure!(line.ends_with("watching"), "{line}");
    Ok(watcher)
}
