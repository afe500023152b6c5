//! Spreads data and leaders over the stores.
//!
//! Sizes vary all the time, so a move has to bring more than a little. The store that gives must be
//! fuller than the mean of those that could take the region, the one that takes emptier, and they
//! must not swap their order by it. So nothing moves to and fro.

use super::cost::FULL_PERCENT;
use super::targets::NoTarget;
use super::{Component, Planner};
use crate::placement::Placement;
use crate::rules::Wanted;
use crate::view::{Condition, REGION_OVERHEAD_BYTES, Store, StoreState};
use pinion_types::key::Zone;
use pinion_types::small_map::SmallMap;
use pinion_types::{RegionId, StoreId};
use std::time::Duration;

/// Regions of a store that are looked at for one operator.
const SAMPLE: usize = 32;
/// Stores that differ by less than one full region are balanced only if their numbers of replicas
/// differ by more than this. So a new store gets its share of small regions too, and the size of a
/// single region moves nothing.
const REPLICAS_TOLERATED: usize = 3;
/// How many stores of one failure domain may be asked for a region in turn.
const DONORS_MAX: usize = 4;
/// How long a store is not asked that had nothing to give, the first time and at most, and how long
/// this is remembered.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(10);
const PAUSE_MEMORY: Duration = Duration::from_mins(10);
/// How long nothing is moved between two failure domains that had no region in common.
const CLOSED_FOR: Duration = Duration::from_secs(10);

/// Which of a store's pauses is for what.
const FOR_SPACE: usize = 0;
const FOR_LEADERS: usize = 1;

/// Stores that may give a region, by their failure domain. In each failure domain the fullest is
/// last.
type Donors = SmallMap<String, Vec<StoreId>>;

impl Planner<'_> {
    /// Moves regions away from stores that are too full.
    pub(super) fn relieve_full_stores(&mut self) {
        for id in self.by_fullness.clone().into_iter().rev() {
            loop {
                let store = &self.view.stores[&id];
                if store.fullness() < FULL_PERCENT * 10_000 {
                    return;
                }
                if self.is_spent() || store.pauses[FOR_SPACE].lasts(self.now) {
                    break;
                }
                if let Some((region, goal)) = self.move_for_space(id) {
                    self.begin(region, Component::Overfull, goal);
                } else {
                    self.pause(id, FOR_SPACE);
                    break;
                }
            }
        }
    }

    fn move_for_space(&mut self, from: StoreId) -> Option<(RegionId, Placement)> {
        for region in self.sample(from, false) {
            let Some((now, bytes)) = self.movable(region, Component::Overfull) else { continue };
            let mut rest = now.clone();
            rest.remove(from);
            let wanted = self.view.wanted(region);
            let target =
                self.best_target(&rest, bytes, Component::Overfull, u64::MAX, wanted, None);
            let Ok(target) = target else { continue };
            if let Some(goal) = self.replace(&now, from, target, Component::Overfull, wanted)
                && self.view.cost_change(region, &goal).is_gain()
            {
                return Some((region, goal));
            }
        }
        None
    }

    /// Moves regions from full stores to empty ones, beginning with the emptiest.
    pub(super) fn balance_space(&mut self) {
        if !self.view.settings.balance {
            return;
        }
        let mut donors = Donors::new();
        for id in &self.by_fullness {
            let store = &self.view.stores[id];
            if store.is_home() && store.is_connected() {
                donors.entry(domain_of(store)).or_default().push(*id);
            }
        }
        for target in self.by_fullness.clone() {
            let takes = |store: &Store| {
                store.config.state == StoreState::Serving
                    && store.condition == Condition::Up
                    && store.has_slot(Component::Space)
            };
            while takes(&self.view.stores[&target]) {
                let fullest = self.by_fullness.last().copied();
                // The targets that follow are fuller.
                if self.is_spent() || !fullest.is_some_and(|from| self.differ_enough(from, target))
                {
                    return;
                }
                let Some((region, goal)) = self.region_for(target, &mut donors) else { break };
                self.begin(region, Component::Space, goal);
            }
        }
    }

    /// A region for a store. The fullest store of each failure domain is asked, the fullest failure
    /// domain first. Each gives one region in a plan, so that all give alike.
    fn region_for(
        &mut self,
        target: StoreId,
        donors: &mut Donors,
    ) -> Option<(RegionId, Placement)> {
        let fullness = |id: &StoreId| self.view.stores[id].fullness();
        let fullest = donors.iter().filter_map(|(domain, stores)| Some((stores.last()?, domain)));
        let mut domains: Vec<(u64, String)> =
            fullest.map(|(store, domain)| (fullness(store), domain.clone())).collect();
        domains.sort_by_key(|(fullness, _)| u64::MAX - fullness);
        self.work += domains.len() + 1;
        let target_domain = domain_of(&self.view.stores[&target]);
        for (_, domain) in domains {
            let way = (domain.clone(), target_domain.clone());
            let is_closed =
                self.view.search.closed.get(&way).is_some_and(|until| *until > self.now);
            if is_closed {
                continue;
            }
            let asked: Vec<StoreId> =
                donors[&domain].iter().rev().take(DONORS_MAX).copied().collect();
            for donor in asked {
                if !self.differ_enough(donor, target) {
                    break;
                }
                match self.region_between(donor, target) {
                    Ok(found) => {
                        let stores = donors.get_mut(&domain).expect("the domain has stores");
                        stores.retain(|store| *store != donor);
                        return Some(found);
                    }
                    Err(NoTarget::Nowhere) => {
                        self.view.search.closed.insert(way.clone(), self.now + CLOSED_FOR);
                        break;
                    }
                    Err(NoTarget::Busy) => {}
                }
            }
        }
        None
    }

    /// Whether one store is so much fuller than another that data should move.
    fn differ_enough(&self, donor: StoreId, target: StoreId) -> bool {
        let (donor, target) = (&self.view.stores[&donor], &self.view.stores[&target]);
        let settings = &self.view.settings;
        let (full, empty) = (donor.fullness(), target.fullness());
        let difference = full.saturating_sub(empty);
        let smaller = donor.status.capacity_bytes.min(target.status.capacity_bytes);
        let bytes = u128::from(difference) * u128::from(smaller) / 1_000_000;
        let has_more_replicas = donor.regions.len() > target.regions.len() + REPLICAS_TOLERATED;
        difference * 100 > full * settings.space_tolerance_percent
            && (bytes > u128::from(settings.split_size_bytes) || has_more_replicas)
    }

    /// The best region of one store for another. `Nowhere` if the rules let no region of a sample
    /// move there.
    fn region_between(
        &mut self,
        donor: StoreId,
        target: StoreId,
    ) -> Result<(RegionId, Placement), NoTarget> {
        let sample = self.sample(donor, false);
        let (mut is_allowed, mut best) = (sample.is_empty(), None);
        for region in sample {
            let Some(placed) = self.view.placed.get(&region) else { continue };
            let others = || placed.placement.voters().filter(|voter| *voter != donor);
            let shared = |store: StoreId| -> u64 {
                others().map(|other| self.view.isolation_between(store, other)).sum()
            };
            let is_there = placed.placement.has(target);
            is_allowed |= is_there || shared(target) <= shared(donor);
            if is_there || shared(target) > shared(donor) {
                continue;
            }
            let Some((now, bytes)) = self.movable(region, Component::Space) else { continue };
            let wanted = self.view.wanted(region);
            let check =
                self.view.check_target(&now, target, bytes, Component::Space, wanted, Some(donor));
            if check.is_err() || !self.stays_emptier(donor, target, bytes) {
                continue;
            }
            // A replica that lags has to be sent anyway. Then followers, since a leader would have
            // to hand over. Of these the largest.
            let rank = (self.lags(region, donor), now.leader() != Some(donor), bytes, region);
            if best.as_ref().is_none_or(|(there, _)| *there < rank) {
                best = Some((rank, now));
            }
        }
        let Some(((.., region), now)) = best else {
            return Err(if is_allowed { NoTarget::Busy } else { NoTarget::Nowhere });
        };
        let wanted = self.view.wanted(region);
        let mean = self.mean_fullness(&now, donor, wanted);
        if self.view.stores[&donor].fullness() <= mean
            || self.view.stores[&target].fullness() >= mean
        {
            return Err(NoTarget::Busy);
        }
        let goal = self.replace(&now, donor, target, Component::Space, wanted);
        let goal = goal.filter(|goal| self.view.cost_change(region, goal).is_gain());
        goal.map(|goal| (region, goal)).ok_or(NoTarget::Busy)
    }

    /// Whether the replica of a region on a store lags behind.
    pub(super) fn lags(&self, region: RegionId, store: StoreId) -> bool {
        self.view.reported.get(region).is_some_and(|report| {
            let peer = report.region.peer_on(store);
            peer.is_some_and(|peer| report.pending.contains(&peer.id))
        })
    }

    /// Whether the target is still the emptier store when it has the region.
    fn stays_emptier(&self, donor: StoreId, target: StoreId, bytes: u64) -> bool {
        let (donor, target) = (&self.view.stores[&donor], &self.view.stores[&target]);
        let size = bytes + REGION_OVERHEAD_BYTES;
        let share =
            |bytes: u64, other: &Store| u128::from(bytes) * u128::from(other.status.capacity_bytes);
        share(donor.bytes.saturating_sub(size), target) > share(target.bytes + size, donor)
    }

    /// The mean fullness of the stores that could take a replica, and of the one that has it.
    /// Stores that take nothing must not count: a full failure domain is balanced within itself.
    fn mean_fullness(&mut self, now: &Placement, donor: StoreId, wanted: Wanted) -> u64 {
        let shared = |store: StoreId| -> u64 {
            let others = now.voters().filter(|voter| *voter != donor);
            others.map(|other| self.view.isolation_between(store, other)).sum()
        };
        let shared_max = shared(donor);
        let (mut bytes, mut capacity) = (0_u128, 0_u128);
        for (id, store) in &self.view.stores {
            let takes = store.config.state == StoreState::Serving
                && store.condition == Condition::Up
                && !now.has(*id)
                && self.view.allows(wanted, *id)
                && shared(*id) <= shared_max;
            if takes || *id == donor {
                bytes += u128::from(store.bytes);
                capacity += u128::from(store.status.capacity_bytes);
            }
        }
        self.work += self.view.stores.len();
        u64::try_from(bytes * 1_000_000 / capacity.max(1)).unwrap_or(u64::MAX)
    }

    /// Transfers leadership from stores that lead many regions to stores that lead few.
    pub(super) fn balance_leaders(&mut self) {
        if !self.view.settings.balance {
            return;
        }
        // A store that is telling its regions seems to lead few.
        let mut connected = self.view.stores.values().filter(|store| store.is_connected());
        if connected.any(|store| !store.has_told_all) {
            return;
        }
        let able = |store: &&Store| {
            store.config.state == StoreState::Serving && store.condition == Condition::Up
        };
        let shares = || self.view.stores.values().filter(able).map(Store::leader_share);
        let Some(least) = shares().min() else { return };
        let mean = shares().sum::<u64>() / shares().count() as u64;
        let tolerance = mean * self.view.settings.leader_tolerance_percent / 100;
        while !self.is_spent() {
            self.work += self.view.stores.len().div_ceil(8);
            let gives = |store: &Store| {
                store.is_home()
                    && store.is_connected()
                    && !store.pauses[FOR_LEADERS].lasts(self.now)
            };
            let able = self.view.stores.iter().filter(|(_, store)| gives(store));
            let most = able.max_by_key(|(id, store)| (store.leader_share(), u64::MAX - id.0));
            let Some((&busiest, store)) = most else { return };
            if store.leader_share() <= least + tolerance {
                return;
            }
            match self.transfer_from(busiest, tolerance) {
                Some((region, goal)) => self.begin(region, Component::Leaders, goal),
                None => self.pause(busiest, FOR_LEADERS),
            }
        }
    }

    fn transfer_from(&mut self, donor: StoreId, tolerance: u64) -> Option<(RegionId, Placement)> {
        let mut best: Option<(u64, RegionId, Placement)> = None;
        for region in self.sample(donor, true) {
            let Some((now, _)) = self.movable(region, Component::Leaders) else { continue };
            let from = &self.view.stores[&donor];
            for target in now.voters().filter(|voter| *voter != donor) {
                let to = &self.view.stores[&target];
                let (leads, would_lead) = (from.led.len() as u64, to.led.len() as u64 + 1);
                let is_fair = (leads - 1) * to.weight() >= would_lead * from.weight();
                let differs = from.leader_share() >= to.leader_share() + tolerance;
                let is_better = best.as_ref().is_none_or(|(least, ..)| to.leader_share() < *least);
                if self.view.can_lead(target, Component::Leaders) && is_fair && differs && is_better
                {
                    let mut goal = now.clone();
                    goal.set_leader(Some(target));
                    if self.view.suits_load(region, &now, &goal) {
                        best = Some((to.leader_share(), region, goal));
                    }
                }
            }
        }
        let (_, region, goal) = best?;
        self.view.cost_change(region, &goal).is_gain().then_some((region, goal))
    }

    /// Where a region is, and its size, if it may be moved for this reason.
    pub(super) fn movable(
        &self,
        region: RegionId,
        component: Component,
    ) -> Option<(Placement, u64)> {
        let placed = self.view.placed.get(&region)?;
        let report = self.view.reported.get(region)?;
        let leader = self.view.stores.get(&report.leader?)?;
        // Timestamps come from the leader of the system region, and should not pause for balance.
        let is_system = report.region.start.first() == Some(&Zone::System.prefix())
            || report.region.start.is_empty();
        let may_move = self.view.operators.get(region).is_none()
            && placed.defect.is_none()
            && !placed.cooldown.lasts(self.now)
            && !report.region.is_joint()
            && leader.is_connected()
            && leader.status.replicas != Some(0)
            && !(component.is_balance() && (is_system || self.is_held(region)))
            && !(component > Component::Scatter && self.view.groups.has(region))
            && (component == Component::Leaders || leader.can_send(component, 1));
        may_move.then(|| (placed.placement.clone(), placed.bytes))
    }

    /// The placement with `target` in the place of `from`.
    fn replace(
        &self,
        now: &Placement,
        from: StoreId,
        target: StoreId,
        component: Component,
        wanted: Wanted,
    ) -> Option<Placement> {
        let mut goal = now.clone();
        goal.remove(from);
        goal.set(target, now.has_voter(from));
        if now.leader() == Some(from) {
            goal.set_leader(Some(self.view.successor(now, &goal, component, wanted)?));
        }
        Some(goal)
    }

    /// A few regions of a store, or of those that it leads: each time the next ones.
    fn sample(&mut self, id: StoreId, led: bool) -> Vec<RegionId> {
        let store = self.view.stores.get_mut(&id).expect("the caller has looked");
        let from = store.cursor;
        let sample: Vec<RegionId> = if led {
            store.led.range(from..).chain(store.led.range(..from)).take(SAMPLE).copied().collect()
        } else {
            let before = store.regions.iter().take_while(|region| **region < from);
            store.regions.iter_from(from).chain(before).take(SAMPLE).copied().collect()
        };
        store.cursor = sample.last().map_or(RegionId(0), |last| RegionId(last.0 + 1));
        self.work += sample.len();
        sample
    }

    fn pause(&mut self, id: StoreId, what: usize) {
        let store = self.view.stores.get_mut(&id).expect("the caller has looked");
        store.pauses[what].begin(self.now, PAUSE, PAUSE_MAX, PAUSE_MEMORY);
    }
}

/// The widest failure domain that a store's labels name.
fn domain_of(store: &Store) -> String {
    store.location.iter().find(|domain| !domain.is_empty()).cloned().unwrap_or_default()
}
