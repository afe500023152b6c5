//! The load of a store's cores and replicas, from what the cores count in rounds of one second.
//!
//! One tracker serves all cores, so a region keeps its load when it changes cores. A region without
//! work is forgotten, and then costs nothing.

use super::batches::AtomicBatches;
use super::{CORE_US, HotKey, Load, LoadReport, faded};
use pinion_types::{CoreId, Region, RegionId};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

/// Rounds for which sampled keys are kept.
pub(super) const SAMPLED_ROUNDS: u64 = 4;
/// Fewer samples say nothing about a region's keys.
pub(super) const SAMPLES_MIN: usize = 64;
/// A key with this share of a region's samples is hot.
const HOT_PERCENT: usize = 20;
/// Atomic batches are remembered for one to two periods of so many rounds.
const BATCH_ROUNDS: u64 = 600;
/// Regions that are reported for each core. Any other one has under 1 % of a core.
const REPORTED_FOR_CORE: usize = 100;

/// What a core has done for a region in one round.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Work {
    /// Keys that callers have read.
    pub reads: u64,
    /// Keys that callers have written.
    pub writes: u64,
    /// Units of work for calls.
    pub serving: u64,
    /// Units of work that every replica has.
    pub applying: u64,
    /// Whether the core led the region at the end of the round.
    pub is_leader: bool,
}

/// A sampled call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sample {
    pub(super) key: Vec<u8>,
    pub(super) last: Option<Vec<u8>>,
}

impl Sample {
    /// A call for one stored key.
    pub fn of_key(key: Vec<u8>) -> Self {
        Self { key, last: None }
    }

    /// A scan from one stored key to another, in either direction.
    pub fn of_scan(from: Vec<u8>, to: Vec<u8>) -> Self {
        let (key, last) = if from <= to { (from, to) } else { (to, from) };
        Self { key, last: Some(last) }
    }

    /// The size of its keys.
    pub fn bytes(&self) -> usize {
        self.key.len() + self.last.as_ref().map_or(0, Vec::len)
    }
}

/// What a core has done in one round.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct CoreWork {
    /// The length of the round.
    pub elapsed: Duration,
    /// For how long the core was not idle.
    pub busy: Duration,
    /// Its processor time.
    pub processor: Duration,
    /// The part of that time which is divided among the units of work.
    pub working: Duration,
    /// The regions that had work.
    pub regions: Vec<(RegionId, Work)>,
    /// Units of work for none of the core's regions.
    pub other: u64,
    /// Sampled calls, in the order of their times.
    pub samples: Vec<(RegionId, Sample)>,
    /// All atomic batches.
    pub batches: Vec<(RegionId, AtomicBatches)>,
}

impl CoreWork {
    /// All units of work.
    pub fn units(&self) -> u64 {
        self.other + self.regions.iter().map(|(_, it)| it.serving + it.applying).sum::<u64>()
    }

    fn each_second(&self, amount: u128) -> u64 {
        let elapsed_us = self.elapsed.as_micros().max(1);
        let rate = (amount * u128::from(CORE_US) + elapsed_us / 2) / elapsed_us;
        u64::try_from(rate).unwrap_or(u64::MAX)
    }
}

/// A moving average. It counts thousandths, so that small rates are not rounded away.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Average(u64);

impl Average {
    fn fade(&mut self) {
        self.0 = faded(self.0);
    }

    fn add(&mut self, value: u64) {
        self.0 = self.0.saturating_add(value.saturating_mul(1000 - faded(1000)));
    }

    pub(super) fn get(self) -> u64 {
        self.0.saturating_add(500) / 1000
    }
}

/// A replica that has had work lately.
#[derive(Clone, Debug, Default)]
pub struct Replica {
    pub(super) core: CoreId,
    is_leader: bool,
    /// In the order of the fields of [`Load`].
    averages: [Average; 4],
    /// Each with its round, the oldest first.
    pub(super) samples: Vec<(u64, Sample)>,
}

impl Replica {
    /// Whether it leads its region.
    pub fn is_leader(&self) -> bool {
        self.is_leader
    }

    /// Its load.
    pub fn load(&self) -> Load {
        let [processor_us, serving_us, reads, writes] = self.averages.map(Average::get);
        Load { processor_us, serving_us, reads, writes }
    }

    /// The key that gets most calls, if it gets a fifth of them.
    pub fn hot_key(&self) -> Option<HotKey> {
        if self.samples.len() < SAMPLES_MIN {
            return None;
        }
        let mut keys: Vec<_> = self.samples.iter().map(|(_, sample)| &sample.key).collect();
        keys.sort_unstable();
        let most = keys.chunk_by(|a, b| a == b).max_by_key(|same| same.len())?;
        let percent = Some(most.len() * 100 / keys.len()).filter(|it| *it >= HOT_PERCENT)?;
        Some(HotKey { key: most[0].clone(), percent: percent.try_into().ok()? })
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Core {
    busy: Average,
    processor: Average,
}

/// The load of a store.
#[derive(Clone, Debug, Default)]
pub struct LoadTracker {
    pub(super) round: u64,
    /// The last round in which a region had work.
    pub(super) worked: u64,
    /// The round until which the last split or move for load may be followed by finer ones.
    pub(super) settles_until: u64,
    pub(super) cores: Vec<Core>,
    pub(super) replicas: BTreeMap<RegionId, Replica>,
    /// Those of the present period, and those of the one before.
    pub(super) batches: [BTreeMap<RegionId, AtomicBatches>; 2],
}

impl LoadTracker {
    /// A store with so many cores, and no load yet.
    pub fn new(cores: usize) -> Self {
        Self { cores: vec![Core::default(); cores], ..Self::default() }
    }

    /// Takes in a round: the work of all cores, in their order.
    pub fn add_round(&mut self, cores: Vec<CoreWork>) {
        self.round += 1;
        if self.round.is_multiple_of(BATCH_ROUNDS) {
            self.batches[1] = std::mem::take(&mut self.batches[0]);
        }
        self.replicas.retain(|_, replica| {
            replica.averages.iter_mut().for_each(Average::fade);
            replica.samples.retain(|(round, _)| round + SAMPLED_ROUNDS > self.round);
            !replica.samples.is_empty() || replica.load() != Load::default()
        });
        self.cores.resize(cores.len().max(self.cores.len()), Core::default());
        for (core, work) in (0..).map(CoreId).zip(cores) {
            self.add_core(core, work);
        }
    }

    fn add_core(&mut self, id: CoreId, all: CoreWork) {
        let core = &mut self.cores[usize::from(id.0)];
        for (average, time) in [(&mut core.busy, all.busy), (&mut core.processor, all.processor)] {
            average.fade();
            average.add(all.each_second(time.as_micros()));
        }
        let units = u128::from(all.units().max(1));
        let time_of = |part: u64| all.working.as_micros() * u128::from(part) / units;
        for (region, work) in &all.regions {
            self.worked = self.round;
            let replica = self.replicas.entry(*region).or_default();
            (replica.core, replica.is_leader) = (id, work.is_leader);
            let whole = time_of(work.serving + work.applying);
            let amounts = [whole, time_of(work.serving), work.reads.into(), work.writes.into()];
            for (average, amount) in replica.averages.iter_mut().zip(amounts) {
                average.add(all.each_second(amount));
            }
        }
        for (region, sample) in all.samples {
            self.replicas.entry(region).or_default().samples.push((self.round, sample));
        }
        for (region, batches) in all.batches {
            self.batches[0].entry(region).and_modify(|all| all.add(&batches)).or_insert(batches);
        }
    }

    /// Shares the load of split regions among their parts, as the sampled keys fall. `parts` has
    /// both the old regions and the new ones.
    pub fn divide(&mut self, parts: &[Region]) {
        let sampled = |part: &Region| match self.replicas.entry(part.id) {
            Entry::Occupied(there) if !there.get().samples.is_empty() => Some(there.remove()),
            _ => None,
        };
        for whole in parts.iter().filter_map(sampled).collect::<Vec<_>>() {
            self.begin_settling();
            let count = whole.samples.len() as u64;
            for sample in whole.samples {
                let Some(part) = parts.iter().find(|it| it.contains(&sample.1.key)) else {
                    continue;
                };
                let part = self.replicas.entry(part.id).or_default();
                (part.core, part.is_leader) = (whole.core, whole.is_leader);
                part.samples.push(sample);
                for (average, of_whole) in part.averages.iter_mut().zip(whole.averages) {
                    average.0 += of_whole.0 / count;
                }
            }
        }
    }

    /// The load of the regions on each core.
    pub(super) fn loads_of_cores(&self) -> Vec<u64> {
        let mut sums = vec![0; self.cores.len()];
        for replica in self.replicas.values() {
            sums[usize::from(replica.core.0)] += replica.load().processor_us;
        }
        sums
    }

    /// For how many microseconds a second a core is not idle.
    pub fn busy_us(&self, core: CoreId) -> u64 {
        self.cores.get(usize::from(core.0)).map_or(0, |core| core.busy.get())
    }

    /// The processor time of a core, in microseconds a second.
    pub fn processor_us(&self, core: CoreId) -> u64 {
        self.cores.get(usize::from(core.0)).map_or(0, |core| core.processor.get())
    }

    /// The replicas with load, the busiest first.
    pub fn busiest(&self) -> Vec<(RegionId, &Replica)> {
        let loaded = self.replicas.iter().filter(|(_, it)| it.load() != Load::default());
        let mut all: Vec<_> = loaded.map(|(region, replica)| (*region, replica)).collect();
        all.sort_by_cached_key(|(_, replica)| Reverse(replica.load().processor_us));
        all
    }

    /// What the scheduler is told.
    pub fn report(&self) -> LoadReport {
        let loads = self.busiest().into_iter().map(|(region, replica)| (region, replica.load()));
        let count = (self.cores.len() * REPORTED_FOR_CORE).min(LoadReport::REGIONS_MAX);
        LoadReport {
            processor_us: self.cores.iter().map(|core| core.processor.get()).sum(),
            regions: loads.filter(|(_, load)| load.has_calls()).take(count).collect(),
        }
    }
}
