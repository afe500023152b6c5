//! The cores of the stores under a zipfian load, with the stores' own rules for splits and moves.
//!
//! A core that is asked for more than it can do serves each of its regions in part. So the rules
//! see only the load that is served, as in a real store.

use crate::cluster::{Cluster, id, key, region_index, store_index};
use pinion_scheduler::load::cores::{CoreBalancer, Move, Resident};
use pinion_scheduler::load::splits::Splitter;
use pinion_scheduler::load::tracker::{CoreWork, LoadTracker, Sample, Work};
use pinion_scheduler::view::{NextReport, RegionReport};
use pinion_types::{CoreId, Region, RegionId};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

const CORES: usize = 16;
/// The number of keys and their skew, as in `pinion bench`.
const KEYS: u32 = 100_000;
const SKEW: f64 = 0.99;
/// The load asks for this share of all cores.
const DEMAND: f64 = 0.7;
/// Each of the three replicas has this share of a key's load. The leader has the rest as well.
const APPLYING: f64 = 0.1;
const SERVING: f64 = 1.0 - 3.0 * APPLYING;
/// From second to second, the load of a region varies by this share in both directions.
const VARIATION: f64 = 0.1;
/// Calls that a core samples in a second.
const SAMPLES: f64 = 256.0;
const SECOND: Duration = Duration::from_secs(1);

/// The cores of all stores.
pub(crate) struct Cores {
    stores: Vec<StoreCores>,
    /// The keys in their order, and before each and after the last the load so far, in cores.
    keys: Vec<Vec<u8>>,
    sums: Vec<f64>,
    random: fastrand::Rng,
    pub(crate) splits: u64,
    pub(crate) moves: u64,
    /// The seconds so far, and the last one with a split or a move.
    seconds: u64,
    pub(crate) last_change: u64,
}

#[derive(Default)]
struct StoreCores {
    cores: BTreeMap<RegionId, CoreId>,
    loads: LoadTracker,
    balancer: CoreBalancer,
    splitter: Splitter,
}

impl Cores {
    /// The keys lie in the cluster's last region.
    pub(crate) fn new(cluster: &Cluster, seed: u64) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut weights: Vec<f64> = (1..=KEYS).map(|rank| f64::from(rank).powf(-SKEW)).collect();
        random.shuffle(&mut weights);
        let cores: u32 = cluster.stores.iter().map(|store| store.status.cores).sum();
        let scale = DEMAND * f64::from(cores) / weights.iter().sum::<f64>();
        let mut sums = vec![0.0];
        for weight in weights {
            sums.push(sums[sums.len() - 1] + weight * scale);
        }
        let first = cluster.regions.len() as u64;
        let keys = (0..KEYS).map(|number| key(first + u64::from(number))).collect();
        let stores = cluster.stores.iter().map(|_| StoreCores::default()).collect();
        Self { stores, keys, sums, random, splits: 0, moves: 0, seconds: 0, last_change: 0 }
    }

    /// Lets a second pass.
    pub(crate) fn run(&mut self, cluster: &mut Cluster) {
        cluster.run(SECOND);
        self.seconds += 1;
        for index in 0..self.stores.len() {
            let regions = self.by_core(cluster, index);
            let work = regions.iter().map(|regions| self.work(regions, index)).collect();
            let (residents, store) = (self.residents(cluster, index), &mut self.stores[index]);
            store.loads.add_round(work);
            cluster.view.hear_load(id(index), store.loads.report());
            if store.balancer.is_due(&store.loads, residents.len()) {
                let moves = store.balancer.plan(&mut store.loads, &residents);
                self.execute(index, &moves);
            }
            let policy = cluster.view.reply_for(id(index), NextReport::Changes, cluster.now).policy;
            let find = |region| Some(&cluster.regions[region_index(region)].region);
            let store = &mut self.stores[index];
            for (region, borders) in store.splitter.plan(&store.loads, &policy, find) {
                self.split(cluster, index, region, borders);
            }
        }
    }

    /// The most that any core is asked for, over the mean. Hot keys are left out: those that alone
    /// ask their leader for more than the mean. Also returns their number.
    pub(crate) fn highest_load(&self, cluster: &Cluster) -> (f64, usize) {
        let load = |key: usize| self.sums[key + 1] - self.sums[key];
        let is_hot = |load: &f64| load * (SERVING + APPLYING) > DEMAND;
        let mut highest: f64 = 0.0;
        for index in 0..self.stores.len() {
            let asked = |report: &&RegionReport| {
                let loads = self.keys_of(&report.region).map(load).filter(|load| !is_hot(load));
                loads.sum::<f64>() * (serving(report, index) + APPLYING)
            };
            for regions in self.by_core(cluster, index) {
                highest = highest.max(regions.iter().map(asked).sum());
            }
        }
        (highest / DEMAND, (0..self.keys.len()).map(load).filter(is_hot).count())
    }

    fn split(&mut self, cluster: &mut Cluster, index: usize, region: RegionId, at: Vec<Vec<u8>>) {
        let parts = cluster.split(region, at);
        for peer in &parts[0].peers {
            let cores = &mut self.stores[store_index(peer.store)].cores;
            let core = cores.get(&region).copied().unwrap_or_default();
            cores.extend(parts.iter().map(|part| (part.id, core)));
        }
        let (residents, store) = (self.residents(cluster, index), &mut self.stores[index]);
        store.loads.divide(&parts);
        let moves = store.balancer.place(&store.loads, &residents, &parts);
        self.execute(index, &moves);
        self.splits += 1;
        self.last_change = self.seconds;
    }

    fn execute(&mut self, index: usize, moves: &[Move]) {
        self.stores[index].cores.extend(moves.iter().map(|next| (next.region, next.to)));
        self.moves += moves.len() as u64;
        if !moves.is_empty() {
            self.last_change = self.seconds;
        }
    }

    fn residents(&self, cluster: &Cluster, index: usize) -> Vec<Resident> {
        let resident = |report: &RegionReport| {
            report.region.peer_on(id(index))?;
            let core = self.stores[index].cores.get(&report.region.id).copied().unwrap_or_default();
            Some(Resident::new(
                &report.region,
                core,
                report.bytes,
                report.leader == Some(id(index)),
            ))
        };
        cluster.regions.iter().filter_map(resident).collect()
    }

    fn by_core<'a>(&self, cluster: &'a Cluster, index: usize) -> Vec<Vec<&'a RegionReport>> {
        let mut cores = vec![Vec::new(); CORES];
        for resident in self.residents(cluster, index) {
            cores[usize::from(resident.core.0)]
                .push(&cluster.regions[region_index(resident.region)]);
        }
        cores
    }

    fn keys_of(&self, Region { start, end, .. }: &Region) -> Range<usize> {
        self.keys.partition_point(|key| key < start)
            ..self.keys.partition_point(|key| end.is_empty() || key < end)
    }

    /// A second of a core with these regions.
    fn work(&mut self, regions: &[&RegionReport], position: usize) -> CoreWork {
        let mut all = CoreWork::default();
        for report in regions {
            let keys = self.keys_of(&report.region);
            let (before, load) =
                (self.sums[keys.start], self.sums[keys.end] - self.sums[keys.start]);
            let varied = load * (1.0 + VARIATION * (2.0 * self.random.f64() - 1.0));
            let mut work = Work::default();
            work.is_leader = report.leader == Some(id(position));
            work.serving = whole(varied * serving(report, position) * 1e6);
            work.applying = whole(varied * APPLYING * 1e6);
            all.regions.push((report.region.id, work));
            for _ in 0..whole((load * serving(report, position)).min(1.0) * SAMPLES) {
                let drawn = before + load * self.random.f64();
                let index = self.sums[keys.clone()].partition_point(|sum| *sum <= drawn) - 1;
                let sample = Sample::of_key(self.keys[keys.start + index].clone());
                all.samples.push((report.region.id, sample));
            }
        }
        all.elapsed = SECOND;
        [all.busy, all.processor, all.working] =
            [Duration::from_micros(all.units()).min(SECOND); 3];
        all
    }
}

/// The share of a region's load that a store has because it leads.
fn serving(report: &RegionReport, index: usize) -> f64 {
    if report.leader == Some(id(index)) { SERVING } else { 0.0 }
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "small and positive")]
fn whole(number: f64) -> u64 {
    number as u64
}
