//! The nemesis injects faults into a cluster. It has three sources with one fault at a time each:
//! for stores and their data, for links, and for clocks and the speed of disks. A further store
//! joins meanwhile.

mod disks;

use super::cluster::{Cluster, Store};
use super::store::{PORT, QUORUM_READS};
use Fault::{
    BitFlip, ClockDrift, DiskFails, DiskFull, HalfOpen, Kill, MachinePause, OneWayCut, OtherCores,
    Overload, Partition, Pause, PowerCut, PowerCutAtIo, PowerCutInRecovery, PowerCutOfAll, Reset,
    Silence, SlowDisk, SlowNetwork, Stop, TwoWayCut, WallClockJump,
};
use futures_util::StreamExt as _;
use futures_util::future::select;
use futures_util::stream::FuturesUnordered;
use pinion_client::ThinClient;
use pinion_runtime::sim::Host;
use pinion_shard::testing::{self, PeerState};
use pinion_workload::Random;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    PowerCut,
    PowerCutAtIo,
    PowerCutInRecovery,
    PowerCutOfAll,
    Kill,
    Stop,
    OtherCores,
    Pause,
    MachinePause,
    DiskFails,
    DiskFull,
    BitFlip,
    OneWayCut,
    TwoWayCut,
    Partition,
    HalfOpen,
    Silence,
    Reset,
    SlowNetwork,
    SlowDisk,
    ClockDrift,
    WallClockJump,
    Overload,
}

impl Fault {
    pub(crate) const ALL: [Self; 23] = [
        PowerCut,
        PowerCutAtIo,
        PowerCutInRecovery,
        PowerCutOfAll,
        Kill,
        Stop,
        OtherCores,
        Pause,
        MachinePause,
        DiskFails,
        DiskFull,
        BitFlip,
        OneWayCut,
        TwoWayCut,
        Partition,
        HalfOpen,
        Silence,
        Reset,
        SlowNetwork,
        SlowDisk,
        ClockDrift,
        WallClockJump,
        Overload,
    ];
    /// What befalls stores.
    pub(crate) const OF_STORES: [Self; 12] = [
        PowerCut,
        PowerCutAtIo,
        PowerCutInRecovery,
        PowerCutOfAll,
        Kill,
        Stop,
        OtherCores,
        Pause,
        MachinePause,
        DiskFails,
        DiskFull,
        BitFlip,
    ];
    /// What is of use only where the store meets it, which is counted besides.
    pub(crate) const TO_MEET: [Self; 5] =
        [DiskFails, DiskFull, BitFlip, MachinePause, WallClockJump];
    /// What befalls links.
    pub(crate) const OF_LINKS: [Self; 7] =
        [OneWayCut, TwoWayCut, Partition, HalfOpen, Silence, Reset, SlowNetwork];
    /// What befalls clocks, and how fast disks and cores are.
    pub(crate) const OF_MACHINES: [Self; 4] = [SlowDisk, ClockDrift, WallClockJump, Overload];
}

/// When, at the latest, the store begins to join that is to come.
const JOINS_WITHIN_US: u64 = 20_000_000;
/// Cores of a store at most.
pub(crate) const CORES_MAX: u64 = 3;
/// How long a fault lasts.
const LASTS_US: std::ops::Range<u64> = 200_000..4_000_000;
/// How long the world rests at most before the next: each seed has a pace of its own.
pub(crate) const RESTS_MAX_US: std::ops::Range<u64> = 500_000..4_000_000;
/// A pause is longer than any lease.
const PAUSE_US: std::ops::Range<u64> = 700_000..4_000_000;
/// Operations of a disk within which a power cut comes that waits for one.
pub(crate) const CUT_WITHIN_IOS: u64 = 200;
/// How long such a cut is waited for.
const CUT_WAIT: Duration = Duration::from_secs(3);
/// What a clock may be off by, so that two differ by less than leases allow for.
const DRIFT_PPM_MAX: u64 = 40_000;
/// How many times slower the cores of an overloaded store are.
const SLOWDOWN: std::ops::Range<u64> = 100..600;
/// The callers that flood it, and the time that each of their transactions has.
const FLOOD_CALLERS: u16 = 400;
const FLOOD_TIMEOUT: Duration = Duration::from_millis(500);
const JUMP_SECONDS_MAX: u64 = 100_000;
const USUAL_DISK: std::ops::Range<Duration> = Duration::from_micros(20)..Duration::from_micros(200);
const USUAL_NETWORK: std::ops::Range<Duration> =
    Duration::from_micros(50)..Duration::from_micros(500);

/// How often each fault has come, by its index in [`Fault::ALL`], and how often a store has met it.
#[derive(Default)]
pub(crate) struct FaultCounts {
    pub(crate) came: [Cell<u64>; Fault::ALL.len()],
    pub(crate) met: [Cell<u64>; Fault::ALL.len()],
}

impl FaultCounts {
    fn add(&self, fault: Fault) {
        let count = &self.came[fault as usize];
        count.set(count.get() + 1);
    }

    /// A store has met a fault that it might have missed.
    pub(crate) fn meet(&self, fault: Fault) {
        let count = &self.met[fault as usize];
        count.set(count.get() + 1);
    }

    /// How many kinds have come.
    pub(crate) fn kinds(&self) -> usize {
        self.came.iter().filter(|count| count.get() > 0).count()
    }
}

/// Injects faults and heals them.
pub(crate) struct Nemesis<'a> {
    pub(crate) cluster: &'a Cluster<'a>,
    pub(crate) clients: &'a Host,
    pub(crate) counts: &'a FaultCounts,
    pub(crate) ends: &'a Cell<bool>,
    pub(crate) random: Random,
    /// How long the world rests at most between two.
    pub(crate) rests_max_us: u64,
    /// What there is of it; none is none at all.
    pub(crate) faults: &'static [Fault],
}

fn between(random: &mut Random, range: &std::ops::Range<u64>) -> Duration {
    Duration::from_micros(range.start + random.below(range.end - range.start))
}

/// The peers of a store that lead.
fn leaders(store: &Store) -> Vec<PeerState> {
    store.shards().iter().flat_map(testing::peers).filter(|peer| peer.is_leader).collect()
}

fn move_wall_clock(host: &Host, seconds: i64) {
    let by = Duration::from_secs(seconds.unsigned_abs());
    if seconds > 0 { host.put_wall_clock_forward(by) } else { host.put_wall_clock_back(by) }
}

/// Lets a store run transactions that only read, until this is dropped.
async fn flood(store: SocketAddr) {
    if let Ok(client) = ThinClient::connect(store, FLOOD_TIMEOUT).await {
        let caller = async |number: u16| {
            while let Ok(transaction) = client.begin() {
                if transaction.get([&number.to_le_bytes()]).await.is_err() {
                    pinion_runtime::sleep(FLOOD_TIMEOUT).await;
                }
            }
        };
        (0..FLOOD_CALLERS).map(caller).collect::<FuturesUnordered<_>>().count().await;
    }
    std::future::pending::<()>().await;
}

impl Nemesis<'_> {
    /// Injects faults into stores until it is told to end; then all are up.
    pub(crate) async fn of_stores(mut self) {
        while self.rests().await {
            let fault = self.next();
            self.inject_store_fault(fault).await;
        }
    }

    /// Injects faults into links until it is told to end; then all are whole.
    pub(crate) async fn of_links(mut self) {
        while self.rests().await {
            let fault = self.next();
            self.inject_link_fault(fault).await;
        }
    }

    /// Injects faults into disks and clocks until it is told to end; then they are as ever.
    pub(crate) async fn of_machines(mut self) {
        let mut wrong_clocks = BTreeMap::new();
        while self.rests().await {
            match self.next() {
                WallClockJump => self.jump_wall_clock(&mut wrong_clocks).await,
                fault => self.inject_machine_fault(fault).await,
            }
        }
        for (index, seconds) in wrong_clocks {
            move_wall_clock(&self.cluster.stores[index].host, -seconds);
        }
    }

    /// Lets the store that is to come join, in the midst of everything, if there is one.
    pub(crate) async fn joins(mut self) {
        let index = self.cluster.present();
        if index < self.cluster.stores.len() {
            pinion_runtime::sleep(Duration::from_micros(self.random.below(JOINS_WITHIN_US))).await;
            let cores = self.any_cores();
            self.cluster.join(index, cores).await;
        }
    }

    /// Whether there is to be more.
    async fn rests(&mut self) -> bool {
        pinion_runtime::sleep(Duration::from_micros(self.random.below(self.rests_max_us))).await;
        !self.ends.get() && !self.faults.is_empty()
    }

    fn next(&mut self) -> Fault {
        let fault = self.faults[self.random.index(self.faults.len())];
        self.counts.add(fault);
        log::debug!("-- {fault:?}");
        fault
    }

    pub(crate) async fn lasts(&mut self) {
        pinion_runtime::sleep(between(&mut self.random, &LASTS_US)).await;
    }

    fn any_store(&mut self) -> usize {
        self.random.index(self.cluster.present())
    }

    fn any_cores(&mut self) -> u16 {
        u16::try_from(1 + self.random.below(CORES_MAX)).expect("a store has few cores")
    }

    async fn inject_store_fault(&mut self, fault: Fault) {
        let (index, cluster) = (self.any_store(), self.cluster);
        let store = &cluster.stores[index];
        match fault {
            PowerCutAtIo => {
                store
                    .host
                    .crash_at_io(store.host.io_count() + 1 + self.random.below(CUT_WITHIN_IOS));
                self.wait_for_cut(index).await;
            }
            PowerCutInRecovery => {
                cluster.cut_power(index);
                self.lasts().await;
                store
                    .host
                    .crash_at_io(store.host.io_count() + 1 + self.random.below(CUT_WITHIN_IOS));
                cluster.restart(index, store.cores.get()).await;
                self.wait_for_cut(index).await;
            }
            PowerCutOfAll => {
                let present = cluster.present();
                (0..present).for_each(|index| cluster.cut_power(index));
                self.lasts().await;
                let restarts = cluster.stores[..present].iter().enumerate();
                let restarts =
                    restarts.map(|(index, store)| cluster.restart(index, store.cores.get()));
                futures_util::future::join_all(restarts).await;
                return;
            }
            Kill => {
                cluster.end_incarnation(index);
                store.host.kill();
            }
            Stop => cluster.stop(index).await,
            Pause => {
                store.host.pause();
                pinion_runtime::sleep(between(&mut self.random, &PAUSE_US)).await;
                store.host.resume();
                return;
            }
            MachinePause => return self.pause_machine(index).await,
            DiskFails => return self.fail_disk(index).await,
            DiskFull => return self.fill_disk(index).await,
            BitFlip => return self.flip_bit(index).await,
            _ => cluster.cut_power(index),
        }
        self.lasts().await;
        let mut cores = store.cores.get();
        while fault == OtherCores && cores == store.cores.get() {
            cores = self.any_cores();
        }
        cluster.restart(index, cores).await;
    }

    /// Pauses a machine with both its clocks, if possible one that leads. The fault is met if a
    /// leader wakes up that has been replaced.
    async fn pause_machine(&mut self, first: usize) {
        let stores = &self.cluster.stores;
        let mut from_first = stores[first..].iter().chain(&stores[..first]);
        let store = from_first.find(|store| !leaders(store).is_empty()).unwrap_or(&stores[first]);
        // Lease reads are only for machines that are never paused.
        if QUORUM_READS.get() {
            store.host.pause_with_clocks();
        } else {
            store.host.pause();
        }
        pinion_runtime::sleep(between(&mut self.random, &PAUSE_US)).await;
        let all: Vec<_> = stores.iter().flat_map(leaders).collect();
        let is_replaced = |old: &PeerState| {
            all.iter().any(|new| new.region.id == old.region.id && new.term > old.term)
        };
        if leaders(store).iter().any(is_replaced) {
            self.counts.meet(MachinePause);
        }
        store.host.resume();
    }

    /// Sets a wall clock wrong. Every other one stays so beyond this fault, so that stores start
    /// with wrong clocks, and most clocks may be wrong. The fault is met if the store notices it.
    async fn jump_wall_clock(&mut self, wrong_clocks: &mut BTreeMap<usize, i64>) {
        let index = self.any_store();
        let store = &self.cluster.stores[index];
        let seconds = self.random.below(2 * JUMP_SECONDS_MAX).cast_signed();
        let seconds = seconds - JUMP_SECONDS_MAX.cast_signed();
        move_wall_clock(&store.host, seconds - wrong_clocks.insert(index, seconds).unwrap_or(0));
        self.lasts().await;
        if store.has_wrong_clock() {
            self.counts.meet(WallClockJump);
        }
        if self.random.below(2) == 0 {
            wrong_clocks.remove(&index);
            move_wall_clock(&store.host, -seconds);
        }
    }

    /// Waits for a power cut that was planned, and makes it when it does not come.
    async fn wait_for_cut(&mut self, index: usize) {
        let host = &self.cluster.stores[index].host;
        let begun = pinion_runtime::now();
        while host.is_up() && begun.elapsed() < CUT_WAIT {
            pinion_runtime::sleep(Duration::from_micros(100)).await;
        }
        self.cluster.end_incarnation(index);
        if host.is_up() {
            host.crash();
        }
        host.clear_disk_faults();
    }

    /// Two hosts: mostly two stores, sometimes a store and the clients.
    fn any_link(&mut self) -> (Host, Host) {
        let first = self.any_store();
        let mut second = first;
        while second == first {
            second = self.random.index(self.cluster.stores.len() + 1);
        }
        let host = |index: usize| {
            self.cluster.stores.get(index).map_or(self.clients, |store| &store.host).clone()
        };
        match self.random.below(2) {
            0 => (host(first), host(second)),
            _ => (host(second), host(first)),
        }
    }

    async fn inject_link_fault(&mut self, fault: Fault) {
        let simulation = self.cluster.simulation;
        let (from, to) = self.any_link();
        match fault {
            OneWayCut => simulation.block(&from, &to),
            TwoWayCut => simulation.partition(&from, &to),
            Partition => self.part(),
            HalfOpen => return simulation.half_open_connections(&from, &to),
            Silence => return simulation.silence_connections(&from, &to),
            Reset => return simulation.cut_connections(&from, &to),
            _ => {
                let delay = Duration::from_millis(1 + self.random.below(300));
                simulation.set_network_delay(&from, &to, delay / 4..delay);
                self.lasts().await;
                return simulation.set_network_delay(&from, &to, USUAL_NETWORK);
            }
        }
        self.lasts().await;
        simulation.heal_all();
    }

    /// Parts the stores, and the clients with one side or with both.
    fn part(&mut self) {
        let sides: Vec<bool> =
            self.cluster.stores.iter().map(|_| self.random.below(2) == 0).collect();
        let clients = self.random.below(3);
        for (index, store) in self.cluster.stores.iter().enumerate() {
            for (other, there) in self.cluster.stores.iter().enumerate() {
                if sides[index] != sides[other] {
                    self.cluster.simulation.block(&store.host, &there.host);
                }
            }
            if clients == u64::from(sides[index]) {
                self.cluster.simulation.partition(&store.host, self.clients);
            }
        }
    }

    async fn inject_machine_fault(&mut self, fault: Fault) {
        let index = self.any_store();
        let host = &self.cluster.stores[index].host;
        match fault {
            SlowDisk => {
                let latency = Duration::from_millis(1 + self.random.below(60));
                host.set_io_latency(latency / 4..latency);
                self.lasts().await;
                host.set_io_latency(USUAL_DISK);
            }
            Overload => {
                let times = SLOWDOWN.start + self.random.below(SLOWDOWN.end - SLOWDOWN.start);
                host.set_slowdown(u32::try_from(times).expect("a slowdown is small"));
                select(pin!(flood(host.address(PORT))), pin!(self.lasts())).await;
                host.set_slowdown(0);
            }
            _ => {
                let ppm =
                    i64::try_from(self.random.below(2 * DRIFT_PPM_MAX)).expect("a drift is small");
                host.set_clock_drift(ppm - i64::try_from(DRIFT_PPM_MAX).expect("a drift is small"));
            }
        }
    }
}

/// Injects faults into stores, links and machines until `ends` is set. Returns what has come.
pub(crate) async fn inject_all_faults(
    cluster: &Cluster<'_>,
    clients: &Host,
    ends: &Cell<bool>,
    mut random: Random,
) -> FaultCounts {
    let counts = FaultCounts::default();
    let mut nemesis = |faults: &'static [Fault]| Nemesis {
        cluster,
        clients,
        counts: &counts,
        ends,
        random: random.fork(),
        rests_max_us: RESTS_MAX_US.start + random.below(RESTS_MAX_US.end - RESTS_MAX_US.start),
        faults,
    };
    let of_stores = nemesis(&Fault::OF_STORES).of_stores();
    let of_links = nemesis(&Fault::OF_LINKS).of_links();
    let of_machines = nemesis(&Fault::OF_MACHINES).of_machines();
    futures_util::join!(of_stores, of_links, of_machines);
    counts
}
