//! One seed: a cluster is made, clients and an administrator are let loose on it, and faults too;
//! then all faults end, the cluster must come to rest, and what the clients saw must have been
//! possible.

use super::administrator::{AdminCounts, AdminMix, Administrator};
use super::callers::{Caller, Session, border};
use super::cluster::{Cluster, Store};
use super::convergence;
use super::coverage::{Coverage, SIMULATED, SNAPSHOTS};
use super::nemesis::{CORES_MAX, Fault, FaultCounts, Nemesis, RESTS_MAX_US};
use super::observer::{self, Observer};
use super::reshaper::reshape;
use super::routing::Routes;
use super::store::{PORT, SEGMENT_BYTES, WITH_GATEWAYS, choose_retention, limits};
use pinion_linearizability::{Limits, Verdict, check};
use pinion_runtime::sim::{Config, Host, Simulation, run};
use pinion_shard::{ShardLimits, testing};
use pinion_types::CoreId;
use pinion_types::key::Zone;
use pinion_workload::Random;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// Everything at once.
const ALL: CampaignConfig = CampaignConfig {
    stores: 3..6,
    cores_max: CORES_MAX,
    callers: 10,
    region_split_bytes: 24 << 10,
    log_entries_max: 100,
    lasts_min: Duration::from_secs(30),
    operations_min: 1000,
    kinds_min: 3,
    of_stores: &Fault::OF_STORES,
    of_links: &Fault::OF_LINKS,
    of_machines: &Fault::OF_MACHINES,
    mix: AdminMix { splits: true, transfers: true, changes: true },
    snapshots_min: 0,
    needs_each_request: false,
    joins: true,
    reshapes: true,
};
/// Stores of a cluster at most.
const STORES_MAX: u64 = 5;
/// How long the callers work between two lulls at most, and how long a lull lasts at most.
const BUSY_MAX_MS: u64 = 8000;
const LULL_MAX_MS: u64 = 6000;
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// What a seed is made of.
pub(crate) struct CampaignConfig {
    /// Stores, from and to.
    pub(crate) stores: std::ops::Range<u64>,
    pub(crate) cores_max: u64,
    pub(crate) callers: u32,
    /// From which size on regions are split by themselves in every other seed; 0 for never.
    pub(crate) region_split_bytes: u64,
    /// Entries that a region's log keeps.
    pub(crate) log_entries_max: u64,
    /// A seed lasts at least so long.
    pub(crate) lasts_min: Duration,
    pub(crate) operations_min: u64,
    pub(crate) kinds_min: usize,
    pub(crate) of_stores: &'static [Fault],
    pub(crate) of_links: &'static [Fault],
    pub(crate) of_machines: &'static [Fault],
    pub(crate) mix: AdminMix,
    /// Snapshots that a seed waits for, beside those that the first peers were made by.
    pub(crate) snapshots_min: u64,
    /// Whether a seed goes on until each of the requests was granted once.
    pub(crate) needs_each_request: bool,
    /// Whether a store may join while all this goes on.
    pub(crate) joins: bool,
    /// Whether regions merge, change cores, and are split by load.
    pub(crate) reshapes: bool,
}

struct CampaignRun<'a> {
    setting: &'a CampaignConfig,
    cluster: &'a Cluster<'a>,
    clients: &'a Host,
    random: Random,
    session: Rc<Session>,
    done: Rc<AdminCounts>,
    counts: FaultCounts,
    seen: Observer,
}

impl CampaignRun<'_> {
    fn routes(&mut self) -> Routes {
        let seeds = self.cluster.stores[..self.cluster.present()].iter();
        let seeds = seeds.map(|store| store.host.address(PORT)).collect();
        Routes::new(self.random.fork(), seeds)
    }

    /// Everything at once, until there has been enough of it.
    async fn let_loose(&mut self) {
        let mut callers = Vec::new();
        for number in 0..self.setting.callers {
            let (routes, random) = (self.routes(), self.random.fork());
            let caller = Caller::new(number, self.session.clone(), routes, random);
            callers.push(self.clients.spawn_core(core(number), caller.run()));
        }
        let (routes, random) = (self.routes(), self.random.fork());
        if self.random.below(2) == 0 {
            let lulls = make_lulls(self.session.clone(), self.random.fork());
            drop(self.clients.spawn_core(core(self.setting.callers + 2), lulls));
        }
        let administrator = Administrator::new(
            self.session.clone(),
            routes,
            random,
            self.done.clone(),
            self.setting.mix,
        );
        callers.push(self.clients.spawn_core(core(self.setting.callers), administrator.run()));
        if self.setting.reshapes {
            let stores = self.cluster.stores[..self.cluster.present()].iter().map(Store::address);
            let session = self.session.clone();
            let ends = move || session.stopped.get();
            let reshaper = reshape(stores.collect(), Zone::Raw, self.random.fork(), border, ends);
            callers.push(self.clients.spawn_core(core(self.setting.callers + 3), reshaper));
        }
        let ends = Cell::new(false);
        let nemesis = |random: &mut Random, faults| Nemesis {
            cluster: self.cluster,
            clients: self.clients,
            counts: &self.counts,
            ends: &ends,
            random: random.fork(),
            rests_max_us: RESTS_MAX_US.start + random.below(RESTS_MAX_US.end - RESTS_MAX_US.start),
            faults,
        };
        let of_stores = nemesis(&mut self.random, self.setting.of_stores).of_stores();
        let of_links = nemesis(&mut self.random, self.setting.of_links).of_links();
        let of_machines = nemesis(&mut self.random, self.setting.of_machines).of_machines();
        let joins = nemesis(&mut self.random, &[]).joins();
        let begun = pinion_runtime::now();
        let snapshots_min = self.cluster.snapshots_installed() + self.setting.snapshots_min;
        let enough = async {
            while begun.elapsed() < self.setting.lasts_min
                || self.session.operations() < self.setting.operations_min
                || self.counts.kinds() < self.setting.kinds_min
                || self.cluster.snapshots_installed() < snapshots_min
                || (self.setting.needs_each_request && !self.done.has_each(self.setting.mix))
            {
                pinion_runtime::sleep(LOOK_EVERY).await;
            }
            ends.set(true);
        };
        let watch = self.seen.watch(self.cluster, &ends);
        futures_util::join!(of_stores, of_links, of_machines, joins, enough, watch);
        self.session.stopped.set(true);
        futures_util::future::join_all(callers).await;
    }

    /// Reads everything once more.
    async fn read_all(&mut self) {
        let (routes, random) = (self.routes(), self.random.fork());
        let caller = Caller::new(self.setting.callers, self.session.clone(), routes, random);
        let read = self.clients.spawn_core(core(self.setting.callers + 1), caller.read_all()).await;
        read.expect("the clients' host is up").unwrap();
    }

    fn judge(&self, reached: &mut Coverage) {
        let history = self.session.history.borrow();
        match check(&history, &Limits::default()) {
            Err(violation) => panic!("{violation}"),
            Ok(Verdict::Undecided { keys, .. }) => {
                reached.add("keys undecided (none is fine)", 1 + keys.len() as u64);
            }
            Ok(Verdict::Linearizable { .. }) => {}
        }
    }
}

/// Lets all callers pause now and then, so that faults meet hibernating regions.
async fn make_lulls(session: Rc<Session>, mut random: Random) {
    while !session.stopped.get() {
        pinion_runtime::sleep(Duration::from_millis(random.below(BUSY_MAX_MS))).await;
        let lull = Duration::from_millis(random.below(LULL_MAX_MS));
        session.lull_ends.set(pinion_runtime::now() + lull);
        pinion_runtime::sleep(lull).await;
    }
}

fn core(number: u32) -> CoreId {
    CoreId(u16::try_from(number).expect("there are few clients"))
}

/// Ends the incarnations of all stores. None may believe that it has lost data.
fn end_without_false_alarms(cluster: &Cluster) {
    // No store came back from a copy.
    let went_back =
        cluster.stores.iter().flat_map(Store::shards).any(|shard| testing::went_back(&shard));
    assert!(!went_back, "a store takes it that it lost part of its logs, and did not");
    for index in 0..cluster.stores.len() {
        let set_aside = testing::files_set_aside(&cluster.stores[index].shards());
        assert_eq!(set_aside, 0, "a crash has left files that a start cannot explain");
        cluster.end_incarnation(index);
    }
    assert_eq!(cluster.file_losses.get(), 0, "a store took its own changes for a loss of files");
}

fn play_in(simulation: &Simulation, setting: &CampaignConfig, seed: u64) -> Coverage {
    let mut random = Random::new(seed);
    let stores = setting.stores.start + random.below(setting.stores.end - setting.stores.start);
    let cores: Vec<u16> = (0..stores)
        .map(|_| u16::try_from(1 + random.below(setting.cores_max)).expect("a store has few cores"))
        .collect();
    let region_split_bytes = if seed.is_multiple_of(2) { setting.region_split_bytes } else { 0 };
    let mut limits =
        ShardLimits { region_split_bytes, log_entries_max: setting.log_entries_max, ..limits() };
    WITH_GATEWAYS.set(true);
    if setting.snapshots_min == 0 {
        choose_retention(seed);
        // A short absence must be enough to reach the archive.
        if seed.is_multiple_of(3) {
            SEGMENT_BYTES.set(128 << 10);
            limits.log_entries_max /= 10;
        }
    }
    let mut cluster = Cluster::start_with(simulation, &cores, limits);
    cluster.wait_for_voters(3);
    let joins = setting.joins && stores < STORES_MAX && random.below(2) == 0;
    if joins {
        cluster.expect_store();
    }
    let clients = simulation.add_host("clients");
    let mut play = CampaignRun {
        setting,
        cluster: &cluster,
        clients: &clients,
        random,
        session: Session::new(),
        done: Rc::default(),
        counts: FaultCounts::default(),
        seen: observer::Observer::default(),
    };
    let (before, installed_before) = (simulation.elapsed(), cluster.snapshots_installed());
    simulation.block_on(play.let_loose());
    simulation.block_on(convergence::demand(&cluster, &mut play.seen));
    simulation.block_on(play.read_all());
    let mut reached = Coverage::default();
    play.judge(&mut reached);
    end_without_false_alarms(&cluster);
    reached.add("seeds", 1);
    reached.add("calls forwarded", cluster.forwarded.get());
    reached.add("peers that went quiet", cluster.hibernations.get());
    if setting.joins {
        reached.add("stores that joined meanwhile", u64::from(joins));
    }
    reached.add(SIMULATED, simulation.elapsed().saturating_sub(before).as_secs());
    reached.add("restarts", cluster.stores.iter().map(|store| store.incarnations() - 1).sum());
    reached.add_retained(&cluster);
    reached.add_faults(&play.counts);
    reached.add_clients(&play.session);
    reached.add_administrator(&play.done);
    reached.add_seen(&play.seen);
    if setting.reshapes {
        reached.add_reshapings(&cluster);
    }
    if setting.region_split_bytes > 0 {
        reached.add("regions split because of their size", cluster.regions_split.get());
    }
    cluster.done.borrow().iter().for_each(|done| reached.add_engine(done));
    reached.add(SNAPSHOTS, cluster.snapshots_installed() - installed_before);
    reached
}

/// One seed; gives what it reached, and the hash of all that happened.
pub(crate) fn play(seed: u64) -> (Coverage, u64) {
    play_as(&ALL, seed)
}

/// The same of another setting.
pub(crate) fn play_as(setting: &CampaignConfig, seed: u64) -> (Coverage, u64) {
    run(Config::new(seed), |simulation| {
        let before = processor_time();
        let mut reached = play_in(simulation, setting, seed);
        reached.add_processor(processor_time().saturating_sub(before));
        (reached, simulation.trace_hash())
    })
}

/// What the processor has spent on this thread, which is all of one seed's.
fn processor_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    time.try_into().expect("no time is negative")
}
