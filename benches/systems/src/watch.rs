//! `cargo xtask bench watch`: what watchers of other keys add to the cost of a put.

use super::bounds::{Bound, Verdicts};
use super::cluster::Builder;
use super::cost::{RATE, TIME};
use super::load::{Client, Interface, Load, Operation};
use super::rounds::{Results, named_or_release};
use crate::server::Server;
use anyhow::{Context as _, Result, ensure};
use clap::Args;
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
    let mut cluster =
        Builder::new(&pinion, 1).flags(&["--memory", "256M"]).start(directory.path())?;
    let address = cluster.addresses[0].clone();
    let client = Client::new(&pinion, &address, KEYS);
    client.fill(Interface::Raw)?;
    let (load, time) =
        (Load::single(Operation::Put, 4, 64), Duration::from_secs(arguments.seconds));
    // A new store writes its first log segments with zeros.
    client.measure(load, 2 * time, &cluster.servers)?;
    let sides = [("store alone", 0), ("store and watchers", arguments.watchers)];
    let mut results = Results::new(arguments.rounds, &[TIME, RATE])?;
    results.compare(load, &sides, |&count, _| {
        for _ in 0..count {
            cluster.servers.push(watcher(&pinion, &address)?);
        }
        let cost = client.measure(load, time, &cluster.servers)?;
        for mut watcher in cluster.servers.split_off(1) {
            ensure!(watcher.is_running()?, "a watcher has ended");
        }
        Ok(cost)
    })?;
    results.print()?;
    let mut verdicts = Verdicts::default();
    results.judge(&mut verdicts, load, [sides[1].0, sides[0].0], Bound::new(1.1, 1.02));
    verdicts.finish(&format!("ratio with {} watchers of other keys", arguments.watchers))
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
