//! Takes load from stores that have much more than the mean: by a transfer of leadership if that
//! helps, and else by moving the leader's replica.
//!
//! The target is below the mean, and does not become the busier store. So a region that is too busy
//! for any store stays where it is, and the other regions leave.

use super::{Component, Planner};
use crate::placement::Placement;
use crate::view::ClusterView;
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::{RegionId, StoreId};
use std::cmp::Reverse;

/// The busiest regions of a store that are looked at for one operator.
const CANDIDATES: usize = 32;
/// Data moves only for a region with this much load: 1 % of a core.
const MOVED_FROM_US: u64 = 10_000;

impl Planner<'_> {
    pub(super) fn balance_load(&mut self) {
        if !self.view.settings.balance {
            return;
        }
        let levels = self.view.levels;
        let over = self.view.stores.iter().filter(|(_, store)| store.is_overloaded(levels));
        let mut over: Vec<_> = over.map(|(id, it)| (Reverse(it.core_load_us()), *id)).collect();
        over.cold_sort();
        for (_, giver) in over {
            // It goes on below the top, so that the next small change does not cross it again.
            while !self.is_spent()
                && self.view.stores[&giver].core_load_us() > Some(self.view.comfortable_us())
                && let Some((region, reason, goal)) = self.relief_for(giver)
            {
                self.begin(region, reason, goal);
                self.view.operators.set_for_load(region, self.now);
            }
        }
    }

    fn relief_for(&mut self, giver: StoreId) -> Option<(RegionId, Component, Placement)> {
        let store = &self.view.stores[&giver];
        let led = store.load.regions.iter().filter(|(region, _)| store.led.contains(region));
        let mut led: Vec<_> = led.map(|(id, load)| (Reverse(load.serving_us), *id)).collect();
        led.cold_sort();
        self.work += led.len();
        for reason in [Component::Leaders, Component::Space] {
            let movable = led.iter().filter_map(|(_, id)| Some((*id, self.movable(*id, reason)?)));
            for (region, (now, bytes)) in movable.take(CANDIDATES).collect::<Vec<_>>() {
                let goals = self.goals(region, &now, bytes, reason).into_iter();
                let goals = goals.filter(|goal| self.view.relieves(region, &now, goal));
                let load = |goal: &Placement| self.view.stores[&goal.leader()?].core_load_us();
                if let Some(goal) = goals.min_by_key(load) {
                    return Some((region, reason, goal));
                }
                if self.is_spent() {
                    return None;
                }
            }
        }
        None
    }

    /// The placements with another leader: a voter, or for [`Component::Space`] a new store.
    fn goals(
        &mut self,
        region: RegionId,
        now: &Placement,
        bytes: u64,
        reason: Component,
    ) -> Vec<Placement> {
        let Some(giver) = now.leader() else { return Vec::new() };
        let (view, mut rest) = (&*self.view, now.clone());
        let mut targets: Vec<StoreId> = Vec::new();
        if reason == Component::Leaders {
            targets.extend(now.voters().filter(|voter| *voter != giver));
        } else if view.region_load(region).processor_us >= MOVED_FROM_US {
            let wanted = view.wanted(region);
            let check = |id| view.check_target(now, id, bytes, reason, wanted, Some(giver));
            targets.extend(self.by_fullness.iter().filter(|id| check(**id).is_ok()));
            rest.remove(giver);
        }
        self.work += targets.len();
        let led_by = |target| {
            let mut goal = rest.clone();
            goal.set(target, true);
            goal.set_leader(Some(target));
            goal
        };
        targets.into_iter().filter(|id| view.can_lead(*id, reason)).map(led_by).collect()
    }
}

impl ClusterView {
    /// The load of a core above which load has a cost: half-way from the mean to the top.
    fn comfortable_us(&self) -> u64 {
        self.levels.mean_us.midpoint(self.levels.top_us)
    }

    /// By how much the cost of load changes when a region moves.
    pub(super) fn load_cost_change(
        &self,
        region: RegionId,
        now: &Placement,
        goal: &Placement,
    ) -> i128 {
        let change = |(id, shift): (StoreId, i64)| {
            let store = self.stores.get(&id)?;
            let (load, cores) = (store.load.planned_us()?, store.weight());
            let cost = |load: u64| {
                let excess = load.saturating_sub(self.comfortable_us() * cores);
                i128::from(excess).pow(2) / i128::from(cores)
            };
            Some(cost(load.saturating_add_signed(shift)) - cost(load))
        };
        self.load_shifts(region, now, goal).into_iter().filter_map(change).sum()
    }

    /// Whether a transfer may even out the numbers of leaders. One with load would upset the cores
    /// of both stores, so its target must be clearly less busy.
    pub(super) fn suits_load(&self, region: RegionId, now: &Placement, goal: &Placement) -> bool {
        let load = |placement: &Placement| self.stores.get(&placement.leader()?)?.core_load_us();
        let has_headroom = || load(now).zip(load(goal)).is_none_or(|(from, to)| to * 3 < from * 2);
        (self.region_load(region).serving_us < MOVED_FROM_US || has_headroom())
            && self.load_cost_change(region, now, goal) <= 0
    }

    /// Whether a region's leader should give its load to the leader of `goal`.
    fn relieves(&self, region: RegionId, now: &Placement, goal: &Placement) -> bool {
        let shifts = self.load_shifts(region, now, goal);
        let before_and_after = |placement: &Placement| {
            let (id, shift) = shifts.iter().find(|(id, _)| Some(*id) == placement.leader())?;
            let store = self.stores.get(id)?;
            let load = store.load.planned_us()?;
            Some([load, load.saturating_add_signed(*shift)].map(|load| load / store.weight()))
        };
        let (Some(giver), Some(target)) = (before_and_after(now), before_and_after(goal)) else {
            return false;
        };
        target[0] < self.levels.mean_us
            && target[1] <= giver[1].max(self.comfortable_us())
            && self.cost_change(region, goal).is_gain()
    }
}

#[cfg(test)]
mod tests {
    use crate::load::{Load, LoadReport};
    use crate::model::Model;
    use crate::settings::Settings;
    use pinion_types::StoreId;

    /// Plays five minutes of three stores with regions of these loads, in percent. Returns the load
    /// of each store, and the number of operators for load.
    fn balanced(replicas: usize, regions: &[(u64, &str)]) -> ([u64; 3], usize) {
        let mut model = Model::new(Settings { replicas, ..Settings::default() });
        (1..=3).for_each(|store| model.store(store, ""));
        (1..).zip(regions).for_each(|(id, (_, replicas))| model.region(id, 0, replicas));
        let (mut averages, mut percents) = ([0; 3], [0; 3]);
        for _ in 0..300 {
            model.pass(1);
            for (index, store) in (1..=3).map(StoreId).enumerate() {
                let all = model.regions.values().zip(regions);
                let led =
                    all.filter(|(it, _)| it.leader == Some(store)).map(|(it, (percent, _))| {
                        let us = percent * 10_000;
                        (it.region.id, Load { processor_us: us, serving_us: us, ..Load::default() })
                    });
                let regions: Vec<_> = led.collect();
                percents[index] = regions.iter().map(|(_, it)| it.serving_us / 10_000).sum();
                averages[index] = averages[index] * 7 / 10 + percents[index] * 3000;
                model.view.hear_load(store, LoadReport { processor_us: averages[index], regions });
            }
            model.plan();
            model.execute();
        }
        let reasons = model.view.ended_operators().map(|it| model.view.reason_of(&it.operator));
        (percents, reasons.filter(|reason| reason == "load").count())
    }

    #[test]
    fn a_busy_store_gives_leaders_away_once() {
        let regions = [[(0, "1 2* 3"); 3], [(0, "1 2 3*"); 3], [(30, "1* 2 3"); 3]].concat();
        assert_eq!(balanced(3, &regions), ([30; 3], 2));
    }

    #[test]
    fn a_replica_moves_if_no_follower_can_take_the_load() {
        assert_eq!(balanced(1, &[(0, "2*"), (30, "1*"), (30, "1*"), (30, "1*")]), ([30; 3], 2));
    }

    #[test]
    fn a_region_that_is_too_busy_for_any_store_stays() {
        assert_eq!(balanced(3, &[(0, "1 2* 3"), (95, "1* 2 3")]), ([95, 0, 0], 0));
    }
}
