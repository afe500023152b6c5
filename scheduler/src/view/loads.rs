//! What the scheduler knows of load.
//!
//! Stores report averages, which show a move only seconds later. So the load that an operator moves
//! is booked on both stores at once, and the booking fades as the averages catch up.

use super::{ClusterView, Store};
use crate::load::{CORE_US, Load, LoadReport, SplitPolicy, faded};
use crate::placement::Placement;
use pinion_types::{RegionId, StoreId};
use std::collections::{BTreeMap, BTreeSet};

/// A store whose cores have less load than this gives none away.
const RELIEVED_FROM_US: u64 = 400_000;
/// Reports in a row with too much load, after which a store gives some away.
const OVERLOADED_REPORTS: u32 = 3;

/// The load of a store.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoreLoad {
    /// `None` if the store is of a version that reports no load.
    reported_us: Option<u64>,
    pub(crate) regions: BTreeMap<RegionId, Load>,
    /// The load that running operators will bring or take away.
    booked: BTreeMap<RegionId, i64>,
    /// Ended operators have moved this load, but the reports do not show it yet.
    fading_us: i64,
    reports_over: u32,
}

impl StoreLoad {
    /// The load when all operators have ended.
    pub(crate) fn planned_us(&self) -> Option<u64> {
        let change = self.fading_us + self.booked.values().sum::<i64>();
        self.reported_us.map(|reported| reported.saturating_add_signed(change))
    }
}

/// The load of one core, over the whole cluster.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LoadLevels {
    pub(crate) mean_us: u64,
    /// The highest acceptable load.
    pub(crate) top_us: u64,
}

impl Store {
    /// The planned load of each core.
    pub(crate) fn core_load_us(&self) -> Option<u64> {
        self.load.planned_us().map(|load| load / self.weight())
    }

    /// Whether the store should give load away.
    pub(crate) fn is_overloaded(&self, levels: LoadLevels) -> bool {
        self.load.reports_over >= OVERLOADED_REPORTS && self.core_load_us() > Some(levels.top_us)
    }
}

impl ClusterView {
    /// Names the rules whose regions are not split by load.
    pub fn set_unsplit_rules(&mut self, names: BTreeSet<String>) {
        self.unsplit_rules = names;
    }

    /// Takes in the load of a store whose heartbeat was heard.
    pub fn hear_load(&mut self, store: StoreId, report: LoadReport) {
        let Some(store) = self.stores.get_mut(&store) else { return };
        store.load.reported_us = Some(report.processor_us.min(store.weight() * CORE_US));
        store.load.regions = report.regions.into_iter().collect();
        let fading = store.load.fading_us;
        store.load.fading_us = fading.signum() * faded(fading.unsigned_abs()).cast_signed();
        let is_over = store.core_load_us() > Some(self.levels.top_us.max(RELIEVED_FROM_US));
        store.load.reports_over = if is_over { store.load.reports_over + 1 } else { 0 };
    }

    /// The load of a region: the calls on all its replicas, and the work of one replica. It stays
    /// the same while the leadership moves. A region that no store reports has little or none.
    pub(crate) fn region_load(&self, region: RegionId) -> Load {
        let peers = self.region(region).into_iter().flat_map(|report| &report.region.peers);
        let stores = peers.filter_map(|peer| self.stores.get(&peer.store));
        let loads =
            stores.filter(|it| it.is_connected()).filter_map(|it| it.load.regions.get(&region));
        loads.fold(Load::default(), |sum, load| {
            let serving_us = sum.serving_us + load.serving_us.min(CORE_US);
            Load {
                processor_us: serving_us + sum.replica_us().max(load.replica_us().min(CORE_US)),
                serving_us,
                reads: sum.reads.saturating_add(load.reads),
                writes: sum.writes.saturating_add(load.writes),
            }
        })
    }

    /// Computes the mean load of the stores that serve, and the highest acceptable one.
    pub(crate) fn level_loads(&mut self) {
        let serving = self.stores.values().filter(|store| store.is_home() && store.is_connected());
        let loads = serving.filter_map(|store| Some((store.load.planned_us()?, store.weight())));
        let (load, cores) = loads.fold((0, 0), |sum, store| (sum.0 + store.0, sum.1 + store.1));
        let mean_us = load / cores.max(1);
        let tolerated = mean_us + self.settings.load_tolerance_percent * CORE_US / 100;
        let top_us = tolerated.min(mean_us.midpoint(CORE_US)).max(RELIEVED_FROM_US);
        self.levels = LoadLevels { mean_us, top_us };
    }

    /// By how much the load of stores changes when a region goes from one placement to another.
    pub(crate) fn load_shifts(
        &self,
        region: RegionId,
        from: &Placement,
        goal: &Placement,
    ) -> Vec<(StoreId, i64)> {
        let load = self.region_load(region);
        let on = |placement: &Placement, store| match placement.leader() == Some(store) {
            true => load.processor_us.cast_signed(),
            false => i64::from(placement.has(store)) * load.replica_us().cast_signed(),
        };
        let stores = from.stores().chain(goal.stores().filter(|store| !from.has(*store)));
        let shifts = stores.map(|store| (store, on(goal, store) - on(from, store)));
        shifts.filter(|(_, shift)| *shift != 0).collect()
    }

    /// Books the load that a new operator moves.
    pub(crate) fn book_load(&mut self, region: RegionId, from: &Placement, goal: &Placement) {
        for (store, shift) in self.load_shifts(region, from, goal) {
            self.stores.get_or_add(store).load.booked.insert(region, shift);
        }
    }

    /// Lets the booking of an ended operator fade, or takes it back if the operator has failed.
    pub(crate) fn settle_load(&mut self, region: RegionId, store: StoreId, is_done: bool) {
        if let Some(store) = self.stores.get_mut(&store) {
            let shift = store.load.booked.remove(&region).filter(|_| is_done);
            store.load.fading_us += shift.unwrap_or(0);
        }
    }

    pub(super) fn split_policy(&self, store: StoreId) -> SplitPolicy {
        let unsplit = self.rules.iter().filter(|rule| self.unsplit_rules.contains(&rule.name));
        let is_balanced = self.settings.balance && self.settings.replicas > 0;
        SplitPolicy {
            splits_raw: self.settings.splits_raw,
            splits_transactional: self.settings.splits_transactional,
            split_load_us: self.settings.split_load_percent * CORE_US / 100,
            unsplit: unsplit.map(|rule| (rule.start.clone(), rule.end.clone())).collect(),
            is_overloaded: is_balanced
                && self.stores.get(&store).is_some_and(|there| there.is_overloaded(self.levels)),
        }
    }
}
