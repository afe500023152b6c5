//! The longest wait of a modest caller in each event, on three stores of two cores.
//!
//! The caller gets and puts in an open loop. All of its keys start in one region, and each event
//! concerns the leader of that region. Balancing is off, so that nothing else moves.

use super::Bench;
use super::background::Background;
use crate::bounds::print_header;
use crate::cluster::{Builder, Cluster, Listen};
use crate::load::{Client, Interface};
use crate::server::{PATIENCE, Server, output};
use anyhow::{Context, Result};
use pinion_harness::figures::median;
use serde_json::Value;
use std::path::Path;
use std::process::Command;
use std::thread::sleep;

const CALLER: &str = "raw --workload a --connections 4 --rate 500";
const STORES: u64 = 3;

type Event = fn(&mut EventBed) -> Result<()>;

/// The events in their order. The restart is that of the store which SIGTERM has stopped.
const EVENTS: [(&str, Event); 9] = [
    ("none", |_| Ok(())),
    ("leader transfer", |bed| bed.transfer_leader()),
    ("move between cores", |bed| bed.move_between_cores()),
    ("backup", |bed| bed.back_up()),
    ("split", |bed| bed.cluster("split user8")),
    ("SIGTERM", |bed| bed.leader()?.stop_within(PATIENCE)),
    ("restart", |bed| bed.restart()),
    ("join", |bed| bed.join()),
    ("kill -9", |bed| bed.leader()?.kill()),
];

pub(super) fn measure(bench: &Bench) -> Result<()> {
    let mut waits_ms: [Vec<f64>; EVENTS.len()] = Default::default();
    let mut errors: [u64; EVENTS.len()] = Default::default();
    for _ in 0..bench.rounds {
        let folder = bench.folder()?;
        let mut bed = EventBed::start(&bench.pinion, folder.path())?;
        for (index, (name, event)) in EVENTS.into_iter().enumerate() {
            let client = Client::new(&bench.pinion, &bed.addresses(), bench.keys);
            if index == 0 {
                // The keys stay in the memtables, which makes a split and a move expensive.
                client.fill(Interface::Raw)?;
            }
            let caller = Background::start(&client, CALLER, folder.path())?;
            sleep(bench.warmup);
            event(&mut bed).context(name)?;
            sleep(bench.duration);
            let summary: Value = caller.finish()?;
            let kinds = summary["latency_us"].as_object().context("no latencies")?.values();
            let longest_ms = kinds.filter_map(|it| it["max"].as_f64()).fold(0.0, f64::max) / 1e3;
            eprintln!("  {name}: {longest_ms:.0} ms");
            waits_ms[index].push(longest_ms);
            errors[index] += summary["errors"].as_u64().unwrap_or_default();
        }
    }
    print_header("the longest wait, ms", &EVENTS.map(|(name, _)| name));
    let print = |name: &str, of: fn(&[f64]) -> Option<f64>| {
        let cells = waits_ms.each_ref().map(|it| format!("{:.0}", of(it).unwrap_or(f64::NAN)));
        println!("| {name} | {} |", cells.join(" | "));
    };
    print("the median round", median);
    print("the worst round", |waits| waits.iter().copied().reduce(f64::max));
    println!("| failed calls of all rounds | {} |", errors.map(|it| it.to_string()).join(" | "));
    Ok(())
}

/// The cluster on which the events happen.
struct EventBed<'a> {
    pinion: &'a Path,
    directory: &'a Path,
    stores: Cluster,
}

/// Where the region of the caller's first key is.
struct RegionLocation {
    region: u64,
    leader: u64,
}

impl<'a> EventBed<'a> {
    fn start(pinion: &'a Path, directory: &'a Path) -> Result<Self> {
        let stores = Builder::new(pinion, STORES.try_into()?).cores(2);
        let stores = stores.each(|_, store| store.listen = Listen::Consecutive);
        let stores = stores.start(directory)?;
        stores.stop_balancing()?;
        Ok(Self { pinion, directory, stores })
    }

    fn addresses(&self) -> String {
        self.stores.addresses.join(",")
    }

    fn cluster(&self, words: &str) -> Result<()> {
        let mut command = Command::new(self.pinion);
        command.args(["cluster", "--connect", &self.addresses(), "--timeout", "5m"]);
        output(command.args(words.split(' '))).map(drop)
    }

    fn region(&self) -> Result<Value> {
        // The first byte of a stored key names its interface.
        let regions = self.stores.regions()?;
        regions.into_iter().find(|it| it["start"] == "72").context("no region has raw keys")
    }

    fn location(&self) -> Result<RegionLocation> {
        let region: Value = self.region()?;
        let number = |name: &str| region[name].as_u64().context("the region has no leader");
        Ok(RegionLocation { region: number("id")?, leader: number("leader_store")? })
    }

    fn leader(&mut self) -> Result<&mut Server> {
        let index: usize = (self.location()?.leader - 1).try_into()?;
        self.stores.servers.get_mut(index).context("an unknown store leads")
    }

    fn transfer_leader(&self) -> Result<()> {
        let RegionLocation { region, leader } = self.location()?;
        self.cluster(&format!("transfer-leader {region} {}", leader % STORES + 1))
    }

    fn move_between_cores(&self) -> Result<()> {
        let RegionLocation { region, leader } = self.location()?;
        let core = self.region()?["core"].as_u64().context("the region has no core")?;
        self.cluster(&format!("move-core {region} {leader} {}", 1 - core))
    }

    fn back_up(&self) -> Result<()> {
        let mut command = Command::new(self.pinion);
        command.args(["backup", "--connect", &self.addresses(), "create"]);
        output(command.arg(self.directory.join("backup"))).map(drop)
    }

    fn restart(&mut self) -> Result<()> {
        for index in 0..self.stores.servers.len() {
            if !self.stores.servers[index].is_running()? {
                self.stores.restart(index)?;
            }
        }
        self.stores.wait_until_whole()
    }

    /// A fourth store joins, and takes over a follower's replica.
    fn join(&mut self) -> Result<()> {
        self.stores.add_store()?;
        let RegionLocation { region, leader } = self.location()?;
        self.cluster(&format!("move-peer {region} {} {}", leader % STORES + 1, STORES + 1))?;
        self.stores.wait_until_whole()
    }
}
