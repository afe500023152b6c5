//! What the scheduler knows of the cluster: its stores, its regions, and where the regions will be
//! when all running operators have ended.
//!
//! Stores report in heartbeats. Each heartbeat has what has changed since the one before. If one is
//! lost, or if the regions that a store leads are not those that the view has, the store tells all
//! of them again. So the view may be late, but does not stay wrong.
//!
//! Cost: a report takes a few searches in ordered maps. A region that does not change costs
//! nothing.

mod conditions;
mod exchange;
mod loads;
mod region_set;
mod report;
mod store;
mod store_map;

pub use conditions::SLOW_WRITE;
pub use report::{Digest, Heartbeat, HeartbeatError, HeartbeatReply, NextReport, RegionReport};
pub(crate) use store::{Backoff, Store, millionths};
pub use store::{Condition, StoreConfig, StoreOverview, StoreState, StoreStatus};

use crate::operator::{OperatorResult, Operators};
use crate::placement::Placement;
use crate::plan::{Defect, Groups, Search};
use crate::rules::Rule;
use crate::settings::Settings;
use pinion_types::map::HashMap;
use pinion_types::{Region, RegionId, RegionMap, StoreId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use store_map::StoreMap;

/// What a region takes on a store besides its data, in bytes: its tables, its part of the log.
pub(crate) const REGION_OVERHEAD_BYTES: u64 = 4 << 20;
/// How long a new view waits for stores that do not report, and for gaps between regions, before
/// anything is planned. Until then, regions would seem to lack replicas that they have.
const COMPLETE_AFTER: Duration = Duration::from_secs(30);
/// Hash tables of the index of regions. With a million regions, each has about a thousand.
const REGION_TABLES: usize = 1024;

/// The cluster as the scheduler knows it.
#[derive(Clone, Debug, Default)]
pub struct ClusterView {
    pub(crate) settings: Settings,
    pub(crate) rules: Vec<Rule>,
    /// The names of the rules that forbid splits by load.
    unsplit_rules: BTreeSet<String>,
    /// As of the last plan.
    pub(crate) levels: loads::LoadLevels,
    pub(crate) stores: StoreMap,
    /// The regions as their leaders have reported them. This map and the next one have their values
    /// in boxes, because each insertion into a tree moves the values beside it.
    pub(crate) reported: Box<RegionMap<Box<RegionReport>, REGION_TABLES>>,
    /// Where the regions will be.
    pub(crate) placed: BTreeMap<RegionId, Box<Placed>>,
    pub(crate) operators: Operators,
    pub(crate) search: Search,
    /// Regions that an administrator scatters.
    pub(crate) groups: Groups,
    /// Regions that an administrator has changed.
    pub(crate) held: HashMap<RegionId, Held>,
    /// 0 if each region ends where another one begins.
    edges: u64,
    begun: Duration,
    is_complete: bool,
}

/// A region that is left alone, with what it is split into.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Held {
    pub(crate) until: Duration,
    /// Its stored keys, `[start, end)`, if its leader has reported it.
    range: Option<(Vec<u8>, Vec<u8>)>,
}

/// Where a region will be when its operator has ended.
#[derive(Clone, Debug, Default)]
pub(crate) struct Placed {
    pub(crate) placement: Placement,
    pub(crate) bytes: u64,
    pub(crate) defect: Option<Defect>,
    /// While it lasts, the region is not moved for balance.
    pub(crate) cooldown: Backoff,
}

impl ClusterView {
    /// An empty view, of a scheduler that begins at `now`.
    pub fn new(settings: Settings, now: Duration) -> Self {
        Self { settings, begun: now, ..Self::default() }
    }

    /// The settings in use.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Uses other settings from now on.
    pub fn set_settings(&mut self, mut settings: Settings) {
        // Where the stores do not agree, the most counts.
        let of_stores = self.stores.values().filter(|store| store.is_home());
        let replicas = of_stores.filter_map(|store| store.status.replicas).max();
        settings.replicas = replicas.unwrap_or(settings.replicas);
        // While it runs out, the settings are the same.
        let is_off = !std::mem::take(&mut settings.balance_off_for).is_zero();
        settings.balance &= !is_off;
        if settings != self.settings {
            self.settings = settings;
            for store in self.stores.values_mut() {
                store.locate(&self.settings.location_labels);
            }
            self.search.examine_all();
            self.stores_changed();
        }
    }

    /// Whether enough is known to plan: all stores that report have told all their regions, and
    /// these leave no gap. After 30 s the view is as complete as it gets.
    pub fn is_complete(&mut self, now: Duration) -> bool {
        if !self.is_complete {
            let is_late = now.saturating_sub(self.begun) >= COMPLETE_AFTER;
            let mut waited_for = self.stores.values().filter(|store| match store.condition {
                Condition::Unheard => store.config.state != StoreState::Removed,
                _ => store.is_connected() && !store.has_told_all,
            });
            self.is_complete = is_late || (waited_for.next().is_none() && !self.has_gap());
        }
        self.is_complete
    }

    /// Whether some keys are in no region that has been reported.
    pub fn has_gap(&self) -> bool {
        self.edges != 0 || self.placed.is_empty()
    }

    /// The region that a stored key is in, as its leader has reported it.
    pub fn find(&self, stored_key: &[u8]) -> Option<&RegionReport> {
        self.reported.find(stored_key).map(Box::as_ref)
    }

    /// A region as its leader has reported it.
    pub fn region(&self, region: RegionId) -> Option<&RegionReport> {
        self.reported.get(region).map(Box::as_ref)
    }

    /// All regions in the order of their keys, as their leaders have reported them.
    pub fn regions(&self) -> impl DoubleEndedIterator<Item = &RegionReport> {
        self.reported.iter().map(Box::as_ref)
    }

    /// The stores in the order of their ids.
    pub fn stores(&self) -> impl Iterator<Item = StoreOverview> + '_ {
        self.stores.iter().map(|(id, store)| StoreOverview {
            store: *id,
            config: store.config.clone(),
            condition: store.condition,
            is_slow: store.is_slow,
            silence: store.silence,
            status: store.status.clone(),
            regions: store.regions.len(),
            leaders: store.led.len(),
            bytes: store.bytes,
        })
    }

    /// How many replicas and leaders a store has now, though operators may be moving them.
    pub fn remaining(&self, store: StoreId) -> (usize, usize) {
        let Some(there) = self.stores.get(&store) else { return (0, 0) };
        let leaves = self
            .operators
            .iter()
            .filter(|operator| operator.from.has(store) && !operator.goal.has(store));
        let hands_over = self.operators.of_leader(store).filter(|region| {
            self.operators.get(*region).is_some_and(|there| there.goal.leader() != Some(store))
        });
        (there.regions.len() + leaves.count(), there.led.len() + hands_over.count())
    }

    /// The stores that have left and of which no region has a replica any more. Empty while some
    /// region is not known: the last copy of it may be on such a store.
    pub fn emptied_stores(&self) -> Vec<StoreId> {
        if !self.is_complete || self.has_gap() {
            return Vec::new();
        }
        let left =
            self.stores.iter().filter(|(_, there)| there.config.state == StoreState::Leaving);
        left.map(|(id, _)| *id).filter(|id| self.remaining(*id) == (0, 0)).collect()
    }

    /// Leaves a region alone that an administrator is about to change, except that lost replicas
    /// are replaced.
    pub fn hold(&mut self, region: RegionId, until: Duration, now: Duration) {
        self.held.retain(|_, held| held.until > now);
        let report = self.reported.get(region);
        let range = report.map(|there| (there.region.start.clone(), there.region.end.clone()));
        self.held.insert(region, Held { until, range });
        if self.operators.get(region).is_some() {
            self.end_operator(region, OperatorResult::Canceled, now);
        }
    }

    /// Leaves a new region alone if it was split off from one that is left alone.
    fn hold_part(&mut self, region: RegionId, start: &[u8]) {
        let has = |held: &&Held| {
            let range = held.range.as_ref();
            range.is_some_and(|(first, end)| {
                first.as_slice() < start && (end.is_empty() || start < end.as_slice())
            })
        };
        if let Some(held) = self.held.values().find(has).cloned() {
            self.held.insert(region, held);
        }
    }

    /// Where a region is now.
    pub(crate) fn actual(&self, region: RegionId) -> Placement {
        let report = self.reported.get(region);
        report.map_or_default(|report| Placement::of(&report.region, report.leader))
    }

    /// Notes where a region will be, and its size.
    pub(crate) fn place(&mut self, region: RegionId, placement: &Placement, bytes: u64) {
        let placed = self.placed.entry(region).or_default();
        if placed.placement == *placement && placed.bytes == bytes {
            return;
        }
        self.search.note_news();
        let before = std::mem::replace(&mut placed.placement, placement.clone());
        let size_before = std::mem::replace(&mut placed.bytes, bytes);
        self.groups.region_moves(region, &before, placement);
        self.count_out(region, &before, size_before, placement);
        for id in placement.stores() {
            // The store may have joined so recently that its record is not known yet.
            let store = self.stores.get_or_add(id);
            if !before.has(id) {
                store.regions.add(region);
            }
            store.bytes += bytes + REGION_OVERHEAD_BYTES;
        }
        if let Some(store) = placement.leader().and_then(|leader| self.stores.get_mut(&leader)) {
            store.led.insert(region);
        }
    }

    /// Forgets a region, because others have its range now.
    fn displace(&mut self, region: RegionId, now: Duration) {
        self.end_operator(region, OperatorResult::RegionChanged, now);
        if let Some(old) = self.reported.remove(region) {
            self.edges ^= edges_of(&old.region);
            self.count_reported(&old, false);
        }
        if let Some(placed) = self.placed.remove(&region) {
            self.groups.forget(region, &placed.placement);
            self.count_out(region, &placed.placement, placed.bytes, &Placement::default());
            self.search.forget(region, placed.defect);
        }
    }

    /// Takes a region's size and leadership from its stores. The stores of `next` still list it.
    fn count_out(&mut self, region: RegionId, placement: &Placement, bytes: u64, next: &Placement) {
        for id in placement.stores() {
            if let Some(store) = self.stores.get_mut(&id) {
                if !next.has(id) {
                    store.regions.remove(region);
                }
                store.bytes -= bytes + REGION_OVERHEAD_BYTES;
            }
        }
        if let Some(store) = placement.leader().and_then(|leader| self.stores.get_mut(&leader)) {
            store.led.remove(&region);
        }
    }

    /// Counts a region to those that a store leads by its own report, or takes it from them.
    fn count_reported(&mut self, report: &RegionReport, is_there: bool) {
        let Some(store) = report.leader.and_then(|leader| self.stores.get_mut(&leader)) else {
            return;
        };
        let region = &report.region;
        if is_there {
            store.digest.add(region.id, region.epoch);
        } else {
            store.digest.remove(region.id, region.epoch);
        }
    }
}

/// A number for the bounds of a region. Of regions that cover all keys without overlapping, the
/// numbers cancel each other out.
fn edges_of(region: &Region) -> u64 {
    use std::hash::BuildHasher as _;
    let hasher = foldhash::fast::FixedState::default();
    hasher.hash_one(region.start.as_slice()) ^ hasher.hash_one(region.end.as_slice())
}

#[cfg(test)]
mod tests;
