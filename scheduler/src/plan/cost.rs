//! The cost of where the regions are.

use super::{BestIsolation, Component, Defect, VOTERS_MAX};
use crate::placement::Placement;
use crate::rules::Wanted;
use crate::view::{ClusterView, Condition, REGION_OVERHEAD_BYTES, Store, StoreState};
use pinion_types::region::voters_wanted;
use pinion_types::{RegionId, StoreId};

/// How full a store may be, in percent of its space.
pub(super) const FULL_PERCENT: u64 = 85;
/// What is over that counts in units of so many bytes.
const OVERFULL_UNIT_BYTES: u64 = 64 << 20;
/// A misplaced replica is as bad as so many misplaced leaders.
const MISPLACED_REPLICA: i128 = 4;
/// The index of load among the components.
const LOAD: usize = Component::Scatter as usize + 1;

/// By how much a change makes the cost larger or smaller. Differences are compared component by
/// component: the first that is not equal decides.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CostChange([i128; Component::COUNT + 1]);

impl CostChange {
    /// Whether the cost becomes lower.
    pub(crate) fn is_gain(self) -> bool {
        self < Self::default()
    }

    fn add(&mut self, component: Component, change: i128) {
        self.0[component as usize + usize::from(component >= Component::Space)] += change;
    }
}

/// The parts of the cost that belong to a region.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct RegionCost {
    missing: i128,
    misplaced: i128,
    isolation: i128,
    extra: i128,
}

/// The parts of the cost that belong to a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct StoreCost {
    overfull: i128,
    space: i128,
    leaders: i128,
}

/// Of the voters that there are, an even number survives no more losses than the odd one below it.
fn useful(voters: usize) -> usize {
    voters_wanted(voters, voters)
}

impl ClusterView {
    /// By how much the cost changes when a region moves to `goal`.
    pub(crate) fn cost_change(&self, region: RegionId, goal: &Placement) -> CostChange {
        let Some(placed) = self.placed.get(&region) else { return CostChange::default() };
        let now = &placed.placement;
        let mut change = CostChange::default();
        let wanted = self.wanted(region);
        let (before, after) = (self.region_cost(now, wanted), self.region_cost(goal, wanted));
        change.add(Component::Missing, after.missing - before.missing);
        change.add(Component::Misplaced, after.misplaced - before.misplaced);
        change.add(Component::Isolation, after.isolation - before.isolation);
        change.add(Component::Extra, after.extra - before.extra);
        change.add(Component::Scatter, self.groups.cost_change(region, now, goal));
        change.0[LOAD] = self.load_cost_change(region, now, goal);
        let mut touched: Vec<StoreId> = now.stores().chain(goal.stores()).collect();
        touched.sort_unstable();
        touched.dedup();
        let size = placed.bytes + REGION_OVERHEAD_BYTES;
        for id in touched {
            let Some(store) = self.stores.get(&id) else { continue };
            let difference = |was: bool, is: bool| i64::from(is) - i64::from(was);
            let replicas = difference(now.has(id), goal.has(id));
            let leaders = difference(now.leader() == Some(id), goal.leader() == Some(id));
            let bytes = match replicas {
                0 => store.bytes,
                1 => store.bytes + size,
                _ => store.bytes - size,
            };
            let led = (store.led.len() as u64).saturating_add_signed(leaders);
            let before = store_cost(store, store.bytes, store.led.len() as u64);
            let after = store_cost(store, bytes, led);
            change.add(Component::Overfull, after.overfull - before.overfull);
            change.add(Component::Space, after.space - before.space);
            change.add(Component::Leaders, after.leaders - before.leaders);
        }
        change
    }

    fn region_cost(&self, placement: &Placement, of_region: Wanted) -> RegionCost {
        let wanted = of_region.replicas;
        let (voters, copies) = (placement.voters().count(), placement.count());
        let is_live = |id: &StoreId| self.is_live(*id);
        let voters_live = placement.voters().filter(is_live).count();
        let copies_live = placement.stores().filter(is_live).count();
        let lacking = |wanted: usize, there: usize| (wanted.saturating_sub(there) as i128).pow(2);
        let voters_max = of_region.voters_on(wanted);
        let homeless =
            placement.stores().filter(|id| !self.fits(placement, *id, of_region)).count();
        let leads_badly = placement
            .leader()
            .is_some_and(|leader| !self.is_good_leader(placement, leader, of_region));
        let over = voters.saturating_sub(voters_max) + copies.saturating_sub(wanted);
        RegionCost {
            missing: lacking(voters_max, useful(voters_live)) + lacking(wanted, copies_live),
            misplaced: MISPLACED_REPLICA * homeless as i128 + i128::from(leads_badly),
            isolation: i128::from(self.isolation_of(placement)),
            extra: over as i128 + i128::from(voters > 0 && voters.is_multiple_of(2)),
        }
    }

    /// What is wrong with a region, as far as the stores allow to repair it.
    pub(crate) fn defect_of(&self, region: RegionId) -> Option<Defect> {
        let placed = self.placed.get(&region)?;
        let placement = &placed.placement;
        if self.settings.replicas == 0 || placement.count() == 0 {
            return None;
        }
        let wanted = self.wanted(region);
        let (cost, best) = (self.region_cost(placement, wanted), self.search.best(wanted));
        let copies = wanted.replicas.min(best.homes);
        let is_live = |id: &StoreId| self.is_live(*id);
        let voters = placement.voters().filter(is_live).count();
        let lacks_copies = placement.stores().filter(is_live).count() < copies;
        let lacks_voters = voters < wanted.voters_on(copies);
        if cost.missing > 0 && (lacks_copies || lacks_voters) {
            return Some(Defect::Missing { voters });
        }
        if cost.misplaced > 0 {
            let has_other =
                placement.voters().any(|voter| self.can_lead(voter, Component::Misplaced));
            let leads_badly = cost.misplaced % MISPLACED_REPLICA > 0;
            return Some(match leads_badly && has_other {
                true => Defect::MisplacedLeader,
                false => Defect::Misplaced,
            });
        }
        let least = best.isolation_least.get(placement.voters().count());
        if least.is_some_and(|least| cost.isolation > i128::from(*least)) {
            return Some(Defect::Isolation);
        }
        (cost.extra > 0).then_some(Defect::Extra)
    }

    /// What the stores allow at best. For the cost of isolation one voter after the other goes
    /// where it adds least. This is the best there is, because the failure domains form a tree.
    pub(super) fn best_isolation(&self, wanted: Wanted) -> BestIsolation {
        // Each store that could take the next voter, and what that would add to the cost.
        let homes = self.stores.keys().filter(|id| self.is_home(**id, wanted));
        let mut free: Vec<(StoreId, u64)> = homes.map(|id| (*id, 0)).collect();
        let (mut homes, mut taken) = (free.len(), 0);
        let mut least = [0; VOTERS_MAX];
        for count in 1..VOTERS_MAX {
            let Some(best) = (0..free.len()).min_by_key(|index| free[*index].1) else {
                least[count] = u64::MAX;
                continue;
            };
            let (best, added) = free.swap_remove(best);
            least[count] = least[count - 1] + added;
            free.retain(|(other, _)| self.are_apart(wanted, best, *other));
            for (other, added) in &mut free {
                *added += self.isolation_between(*other, best);
            }
            taken += 1;
        }
        if free.is_empty() {
            // Fewer than there are stores, if replicas are kept apart.
            homes = taken;
        }
        BestIsolation { homes, isolation_least: least }
    }

    /// What it costs that voters of a region share failure domains.
    pub(super) fn isolation_of(&self, placement: &Placement) -> u64 {
        let voters: Vec<StoreId> = placement.voters().collect();
        let pairs = voters.iter().enumerate().flat_map(|(index, voter)| {
            voters[..index].iter().map(|other| self.isolation_between(*voter, *other))
        });
        pairs.sum()
    }

    /// The cost of having two voters of a region on these stores: 1 in one domain of the
    /// narrowest kind, and ten times as much more for each wider one.
    pub(super) fn isolation_between(&self, a: StoreId, b: StoreId) -> u64 {
        let (Some(a), Some(b)) = (self.stores.get(&a), self.stores.get(&b)) else { return 0 };
        let mut cost = 0;
        let mut worth = 10_u64.saturating_pow(u32::try_from(a.location.len()).unwrap_or(u32::MAX));
        for (a, b) in a.location.iter().zip(&b.location) {
            worth /= 10;
            match a == b {
                true if a.is_empty() => {}
                true => cost += worth,
                // Two racks of one name in different zones are two racks.
                false => break,
            }
        }
        cost
    }

    /// Whether the regions that a store leads are left to the administrator.
    pub(super) fn is_left_alone(&self, leader: StoreId) -> bool {
        self.stores.get(&leader).is_some_and(|store| store.status.replicas == Some(0))
    }

    /// Whether replicas of such a region may stay on a store.
    pub(super) fn is_home(&self, id: StoreId, wanted: Wanted) -> bool {
        self.stores.get(&id).is_some_and(Store::is_home) && self.allows(wanted, id)
    }

    /// Whether the replica on a store may stay there beside the others.
    pub(super) fn fits(&self, placement: &Placement, id: StoreId, wanted: Wanted) -> bool {
        // Of two that are to be apart, one stays: the leader, or else a voter.
        let rank = |id| (placement.leader() != Some(id), !placement.has_voter(id), id);
        let is_displaced = |other| rank(other) < rank(id) && !self.are_apart(wanted, id, other);
        self.is_home(id, wanted) && (wanted.rule.is_none() || !placement.stores().any(is_displaced))
    }

    /// Whether a voter should lead rather than another one.
    pub(super) fn is_good_leader(
        &self,
        placement: &Placement,
        leader: StoreId,
        wanted: Wanted,
    ) -> bool {
        let is_fit = |id: StoreId| self.stores.get(&id).is_some_and(Store::is_fit_to_lead);
        let is_better = |id: StoreId| self.prefers(wanted, id) && is_fit(id);
        is_fit(leader) && (self.prefers(wanted, leader) || !placement.voters().any(is_better))
    }

    /// Whether the replicas of a store count: it is not down, though it may be drained.
    fn is_live(&self, id: StoreId) -> bool {
        self.stores.get(&id).is_some_and(|store| {
            store.condition != Condition::Down
                && matches!(store.config.state, StoreState::Serving | StoreState::Draining)
        })
    }
}

fn store_cost(store: &Store, bytes: u64, leaders: u64) -> StoreCost {
    let leaders_cost = i128::from(leaders) * i128::from(leaders) * 10_000;
    let leaders = leaders_cost / i128::from(store.weight());
    // Before its first heartbeat its space is not known.
    if store.status.capacity_bytes == 0 {
        return StoreCost { leaders, ..StoreCost::default() };
    }
    let capacity = store.status.capacity_bytes;
    let over = bytes.saturating_sub(capacity / 100 * FULL_PERCENT);
    let bytes = i128::from(bytes);
    StoreCost {
        overfull: i128::from(over.div_ceil(OVERFULL_UNIT_BYTES)),
        space: bytes * bytes / i128::from(capacity),
        leaders,
    }
}
