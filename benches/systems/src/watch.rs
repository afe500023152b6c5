//! `cargo xtask bench watch`: what watches of other keys add to the store's time for a put.

use super::bounds::{Bound, Verdicts};
use super::cluster::Builder;
use super::cost::{RATE, TIME};
use super::load::{Client, Interface, Load, Operation};
use super::rounds::{Results, named_or_release};
use anyhow::{Result, bail};
use clap::Args;
use futures_util::StreamExt as _;
use futures_util::future::{AbortHandle, Aborted, abortable};
use futures_util::stream::FuturesUnordered;
use pinion_client::{Options, WatchFrom, WatchRange};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::thread::JoinHandle;
use std::time::Duration;

const KEYS: u64 = 100_000;

/// What is run, and where.
#[derive(Args)]
pub(crate) struct WatchArguments {
    /// Measure this `pinion` program. By default a release build is made
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    /// Watches of one Rust client, each for one key
    #[arg(long, default_value_t = 10_000)]
    watches: usize,
    /// Rounds; the medians count
    #[arg(long, default_value_t = 5)]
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
    let cluster = Builder::new(&pinion, 1).flags(&["--memory", "256M"]).start(directory.path())?;
    let address = cluster.addresses[0].clone();
    let client = Client::new(&pinion, &address, KEYS);
    client.fill(Interface::Raw)?;
    let (load, time) =
        (Load::single(Operation::Put, 4, 64), Duration::from_secs(arguments.seconds));
    // A new store writes its first log segments with zeros.
    client.measure(load, 2 * time, &cluster.servers)?;
    let sides = [("no watches", 0), ("quiet watches", arguments.watches)];
    let mut results = Results::new(arguments.rounds, &[TIME, RATE])?;
    results.compare(load, &sides, |&count, _| {
        let watches = QuietWatches::start(address.parse()?, count)?;
        let cost = client.measure(load, time, &cluster.servers)?;
        watches.end().map(|()| cost)
    })?;
    results.print()?;
    let mut verdicts = Verdicts::default();
    results.judge(&mut verdicts, load, [sides[1].0, sides[0].0], Bound::new(2.0, 1.1));
    verdicts.finish(&format!("ratio with {} watches of other keys", arguments.watches))
}

/// A thread that waits for the events of many watches of one client.
struct QuietWatches(AbortHandle, JoinHandle<Result<()>>);

impl QuietWatches {
    /// Each watches a key that lies among those of the load, and has their length.
    fn start(address: SocketAddr, count: usize) -> Result<Self> {
        let client = pinion_client::Client::connect_blocking(&[address], Options::default())?;
        let watch = |_| {
            let key = format!("user{:016x}", fastrand::u64(..));
            let range = WatchRange::raw(key.as_bytes(), format!("{key}\0").as_bytes());
            client.blocking().watch(&range, WatchFrom::Now)
        };
        let watchers = (0..count).map(watch).collect::<Result<Vec<_>, _>>()?;
        let waits: FuturesUnordered<_> =
            watchers.into_iter().map(async |mut watcher| watcher.next().await).collect();
        let (first_end, abort) = abortable(waits.into_future());
        let wait = || match futures_executor::block_on(first_end) {
            Ok((Some(end), _)) => bail!("a watch was not quiet: {end:?}"),
            Ok((None, _)) | Err(Aborted) => Ok(()),
        };
        Ok(Self(abort, std::thread::spawn(wait)))
    }

    fn end(self) -> Result<()> {
        self.0.abort();
        self.1.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}
