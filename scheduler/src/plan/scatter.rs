//! Spreads the regions of a range of keys over the stores, because an administrator asks for it:
//! before a bulk load, all stores should have part in the range.
//!
//! The cost of such a group is the sum over all stores of (replicas of the group)² + (leaders of
//! the group)². So a move pays as soon as one store has two more of them than another one. When no
//! move pays any more, the group is forgotten, and its regions are left in place for a while.
//!
//! Often the range was split a moment before, and the stores have not reported it yet. So a region
//! joins the group when it is reported, and the group lasts for two heartbeats at least.

use super::targets::{NoTarget, Rejection};
use super::{Component, Planner};
use crate::operator::{OperatorResult, SMALL_REGION_BYTES};
use crate::placement::Placement;
use crate::rules::Wanted;
use crate::view::{Backoff, ClusterView, Store, StoreState};
use pinion_types::key::Zone;
use pinion_types::{Region, RegionId, StoreId};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

/// Regions of one group at most.
pub(crate) const SCATTER_REGIONS_MAX: usize = 10_000;
/// Groups at the same time at most.
const GROUPS_MAX: usize = 16;
/// Small regions that a store moves at the same time, for each snapshot that it can send.
const SMALL_FOR_SLOT: usize = 4;
/// How long a group lasts at least: until all stores have reported splits before it began.
const LASTS_MIN: Duration = Duration::from_secs(2);
/// When a group is given up of which some regions can't be moved.
const GIVEN_UP_AFTER: Duration = Duration::from_mins(10);

/// Why a range of keys can't be scattered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ScatterError {
    /// It has no region that the scheduler knows and may move.
    #[error("the scheduler knows no region with these keys")]
    NoRegion,
    /// No leader has reported a region with these keys yet. Try again: after a split, the old
    /// region may be reported before the new ones have leaders.
    #[error("the regions with these keys are not reported yet")]
    NotReported,
    /// There are too many regions.
    #[error(
        "the range has more than {SCATTER_REGIONS_MAX} regions: scatter parts of it, one after the \
         other"
    )]
    TooMany,
    /// Too many ranges are being scattered.
    #[error("{GROUPS_MAX} ranges are being scattered now: wait until one is done")]
    Busy,
    /// The placement of regions is left to the administrator.
    #[error("nothing moves by itself while `replicas` is 0; use move-peer")]
    Manual,
}

/// How the regions of a range are spread.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Spread {
    /// How many regions there are.
    pub regions: usize,
    /// How many of them are still being scattered.
    pub scattering: usize,
    /// The replicas and the leaders that each store has, also those that have none. Drained and
    /// removed stores are there only if they have any.
    pub stores: BTreeMap<StoreId, Share>,
}

/// What a store has of a group of regions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Share {
    /// How many replicas.
    pub replicas: u64,
    /// How many leaders.
    pub leaders: u64,
}

impl Share {
    /// What it adds to the cost of the group.
    fn cost(self) -> i128 {
        i128::from(self.replicas).pow(2) + i128::from(self.leaders).pow(2)
    }
}

/// The groups that are being scattered. A region is in one of them at most.
#[derive(Clone, Debug, Default)]
pub(crate) struct Groups {
    by_number: BTreeMap<u64, Group>,
    of_regions: BTreeMap<RegionId, u64>,
    next: u64,
}

#[derive(Clone, Debug, Default)]
struct Group {
    /// Its stored keys, `[start, end)`.
    start: Vec<u8>,
    end: Vec<u8>,
    regions: BTreeSet<RegionId>,
    stores: BTreeMap<StoreId, Share>,
    /// Where the next plan goes on.
    after: Option<RegionId>,
    /// So many regions in a row needed no move.
    settled: usize,
    begun: Duration,
}

/// The system's own keys stay where they are: timestamps come from there.
fn is_system(region: &Region) -> bool {
    region.start.is_empty() || region.start.first() == Some(&Zone::System.prefix())
}

/// The planner's decision about a region of a group.
enum Outcome {
    Move(Placement),
    /// No move would lower the cost.
    Settled,
    /// It can't be moved now.
    Later,
}

impl Group {
    fn has_keys_of(&self, region: &Region) -> bool {
        (self.end.is_empty() || region.start < self.end)
            && (region.end.is_empty() || self.start < region.end)
            && !is_system(region)
    }

    fn share(&self, store: StoreId) -> Share {
        self.stores.get(&store).copied().unwrap_or_default()
    }

    fn count(&mut self, placement: &Placement, is_there: bool) {
        let change = |number: &mut u64| match is_there {
            true => *number += 1,
            false => *number -= 1,
        };
        for store in placement.stores() {
            change(&mut self.stores.entry(store).or_default().replicas);
        }
        if let Some(leader) = placement.leader() {
            change(&mut self.stores.entry(leader).or_default().leaders);
        }
    }
}

impl Groups {
    /// Whether a region is being scattered.
    pub(super) fn has(&self, region: RegionId) -> bool {
        self.of_regions.contains_key(&region)
    }

    /// A region will be at `after` when its operator has ended, and no longer at `before`.
    pub(crate) fn region_moves(&mut self, region: RegionId, before: &Placement, after: &Placement) {
        let group = self.of_regions.get(&region).and_then(|group| self.by_number.get_mut(group));
        if let Some(group) = group {
            group.count(before, false);
            group.count(after, true);
        }
    }

    /// A region is gone, or is to be in another group.
    pub(crate) fn forget(&mut self, region: RegionId, placement: &Placement) {
        let Some(number) = self.of_regions.remove(&region) else { return };
        let group = self.by_number.get_mut(&number).expect("regions are in groups that exist");
        group.count(placement, false);
        group.regions.remove(&region);
    }

    /// A region was reported, and may have other keys than before. It is to be in the group whose
    /// range has a part of it.
    pub(crate) fn sort(&mut self, region: &Region, placement: &Placement) {
        let before = self.of_regions.get(&region.id);
        if before.is_some_and(|number| self.by_number[number].has_keys_of(region)) {
            return;
        }
        self.forget(region.id, placement);
        let takes = |(_, group): &(&u64, &mut Group)| {
            group.has_keys_of(region) && group.regions.len() < SCATTER_REGIONS_MAX
        };
        if let Some((number, group)) = self.by_number.iter_mut().find(takes) {
            group.count(placement, true);
            group.regions.insert(region.id);
            group.settled = 0;
            self.of_regions.insert(region.id, *number);
        }
    }

    /// Whether nothing is being scattered.
    pub(crate) fn is_empty(&self) -> bool {
        self.by_number.is_empty()
    }

    /// By how much the cost of a region's group changes when the region moves.
    pub(super) fn cost_change(&self, region: RegionId, now: &Placement, goal: &Placement) -> i128 {
        let Some(group) = self.of_regions.get(&region).and_then(|group| self.by_number.get(group))
        else {
            return 0;
        };
        let mut touched: Vec<StoreId> = now.stores().chain(goal.stores()).collect();
        touched.sort_unstable();
        touched.dedup();
        let with = |count: u64, was: bool, is: bool| count + u64::from(is) - u64::from(was);
        let change = |store: StoreId| {
            let before = group.share(store);
            let leads = |placement: &Placement| placement.leader() == Some(store);
            let after = Share {
                replicas: with(before.replicas, now.has(store), goal.has(store)),
                leaders: with(before.leaders, leads(now), leads(goal)),
            };
            after.cost() - before.cost()
        };
        touched.into_iter().map(change).sum()
    }
}

impl ClusterView {
    /// Spreads the regions that have stored keys of `[start, end)` over the stores. An empty `end`
    /// is the end of the keyspace.
    ///
    /// # Errors
    /// If there are none, too many, or too many ranges are being scattered. Nothing has changed
    /// then.
    pub fn scatter(&mut self, start: &[u8], end: &[u8], now: Duration) -> Result<(), ScatterError> {
        let regions = self.regions_in(start, end)?;
        if self.settings.replicas == 0 {
            return Err(ScatterError::Manual);
        }
        if self.groups.by_number.len() >= GROUPS_MAX {
            return Err(ScatterError::Busy);
        }
        let number = self.groups.next;
        self.groups.next += 1;
        let (start, end) = (start.to_vec(), end.to_vec());
        let mut group = Group { start, end, begun: now, ..Group::default() };
        for region in regions {
            // Who asks for this does not want to leave the region alone any longer.
            self.held.remove(&region);
            if self.operators.get(region).is_some_and(|there| there.reason.is_balance()) {
                self.end_operator(region, OperatorResult::Canceled, now);
            }
            let Some(placed) = self.placed.get_mut(&region) else { continue };
            placed.cooldown = Backoff::default();
            self.groups.forget(region, &placed.placement);
            group.count(&placed.placement, true);
            group.regions.insert(region);
            self.groups.of_regions.insert(region, number);
        }
        for store in group.stores.keys() {
            self.hurry(*store, now);
        }
        self.groups.by_number.insert(number, group);
        self.search.note_news();
        Ok(())
    }

    /// How the regions that have stored keys of `[start, end)` are spread now.
    ///
    /// # Errors
    /// If there are none, or too many.
    pub fn spread(&self, start: &[u8], end: &[u8]) -> Result<Spread, ScatterError> {
        let regions = self.regions_in(start, end)?;
        let takes = |(id, store): (&StoreId, &Store)| {
            (store.config.state == StoreState::Serving).then(|| (*id, Share::default()))
        };
        let mut group =
            Group { stores: self.stores.iter().filter_map(takes).collect(), ..Group::default() };
        for region in &regions {
            group.count(&self.actual(*region), true);
        }
        let scattering = regions.iter().filter(|region| self.groups.has(**region)).count();
        Ok(Spread { regions: regions.len(), scattering, stores: group.stores })
    }

    fn regions_in(&self, start: &[u8], end: &[u8]) -> Result<Vec<RegionId>, ScatterError> {
        let range = Region { start: start.to_vec(), end: end.to_vec(), ..Region::default() };
        let found = self.reported.overlapping(&range).map(|report| &report.region);
        let found = found.filter(|region| !is_system(region)).map(|region| region.id);
        let regions: Vec<RegionId> = found.take(SCATTER_REGIONS_MAX + 1).collect();
        let has_keys = end.is_empty() || start < end;
        match regions.len() {
            0 if has_keys && self.reported.overlapping(&range).next().is_none() => {
                Err(ScatterError::NotReported)
            }
            0 => Err(ScatterError::NoRegion),
            1..=SCATTER_REGIONS_MAX => Ok(regions),
            _ => Err(ScatterError::TooMany),
        }
    }
}

impl Planner<'_> {
    /// Moves the regions of groups, until none of them has a better placement.
    pub(super) fn scatter(&mut self) {
        let numbers: Vec<u64> = self.view.groups.by_number.keys().copied().collect();
        for number in numbers {
            self.scatter_group(number);
        }
    }

    fn scatter_group(&mut self, number: u64) {
        let group = &self.view.groups.by_number[&number];
        let (regions, lasts_for) = (group.regions.len(), self.now.saturating_sub(group.begun));
        let may_end = lasts_for >= LASTS_MIN;
        if lasts_for >= GIVEN_UP_AFTER || (may_end && group.settled >= regions) {
            return self.end_group(number);
        }
        for _ in 0..regions {
            if self.is_spent() {
                return;
            }
            let group =
                self.view.groups.by_number.get_mut(&number).expect("it is only removed below");
            let after = group.after.map_or(Bound::Unbounded, Bound::Excluded);
            let next = group.regions.range((after, Bound::Unbounded)).next();
            let Some(&region) = next.or(group.regions.first()) else { return };
            group.after = Some(region);
            let outcome = self.scattered(region, number);
            let group = self.view.groups.by_number.get_mut(&number).expect("nothing removes it");
            match outcome {
                Outcome::Settled => group.settled += 1,
                Outcome::Move(_) | Outcome::Later => group.settled = 0,
            }
            if may_end && group.settled >= regions {
                return self.end_group(number);
            }
            if let Outcome::Move(goal) = outcome {
                self.begin(region, Component::Scatter, goal);
            }
        }
    }

    /// Forgets a group. Balance leaves its regions where they are for a while.
    fn end_group(&mut self, number: u64) {
        let group = self.view.groups.by_number.remove(&number).expect("the caller has it");
        for region in group.regions {
            self.view.groups.of_regions.remove(&region);
            self.view.cool_down(region, self.now);
        }
    }

    /// Where a region of a group should go.
    fn scattered(&mut self, region: RegionId, number: u64) -> Outcome {
        let Some((now, bytes)) = self.movable(region, Component::Scatter) else {
            return Outcome::Later;
        };
        let is_occupied = |leader| {
            let slots = self.view.stores[&leader].status.sends_max as usize;
            self.view.operators.of_leader(leader).count() >= slots * SMALL_FOR_SLOT
        };
        if bytes <= SMALL_REGION_BYTES && now.leader().is_some_and(is_occupied) {
            return Outcome::Later;
        }
        let wanted = self.view.wanted(region);
        let (mut goal, mut is_busy) = (now.clone(), false);
        for giver in self.givers(&now, number) {
            match self.taker(&goal, giver, bytes, wanted, number) {
                Ok(Some(taker)) => {
                    let is_voter = goal.has_voter(giver);
                    goal.remove(giver);
                    goal.set(taker, is_voter);
                }
                Ok(None) => {}
                Err(NoTarget::Busy | NoTarget::Nowhere) => is_busy = true,
            }
        }
        let Some(leader) = self.scattered_leader(&now, &goal, wanted, number) else {
            return Outcome::Later;
        };
        goal.set_leader(Some(leader));
        match goal != now && self.view.cost_change(region, &goal).is_gain() {
            true => Outcome::Move(goal),
            false if is_busy => Outcome::Later,
            false => Outcome::Settled,
        }
    }

    /// The stores of a region, the one with most of the group first, and the leader last of equals.
    fn givers(&self, now: &Placement, number: u64) -> Vec<StoreId> {
        let group = &self.view.groups.by_number[&number];
        let mut givers: Vec<StoreId> = now.stores().collect();
        givers.sort_by_key(|store| {
            (u64::MAX - group.share(*store).replicas, now.leader() == Some(*store))
        });
        givers
    }

    /// The store that should have a replica instead of `giver`, if there is one. `Busy` if it
    /// receives as many snapshots as it can.
    fn taker(
        &mut self,
        placement: &Placement,
        giver: StoreId,
        bytes: u64,
        wanted: Wanted,
        number: u64,
    ) -> Result<Option<StoreId>, NoTarget> {
        let mut rest = placement.clone();
        rest.remove(giver);
        let group = &self.view.groups.by_number[&number];
        let shared = |store: StoreId| -> u64 {
            rest.voters().map(|voter| self.view.isolation_between(store, voter)).sum()
        };
        let (has, isolation_max) = (group.share(giver).replicas, shared(giver));
        let mut best: Option<(u64, StoreId, bool)> = None;
        for &store in &self.by_fullness {
            let replicas = group.share(store).replicas;
            if replicas + 2 > has || best.is_some_and(|(least, ..)| least <= replicas) {
                continue;
            }
            let check = self.view.check_target(
                placement,
                store,
                bytes,
                Component::Scatter,
                wanted,
                Some(giver),
            );
            let is_free = check.is_ok();
            if (is_free || check == Err(Rejection::NoSlot)) && shared(store) <= isolation_max {
                best = Some((replicas, store, is_free));
            }
        }
        self.work += self.by_fullness.len();
        match best {
            Some((_, store, true)) => Ok(Some(store)),
            Some((_, _, false)) => Err(NoTarget::Busy),
            None => Ok(None),
        }
    }

    /// The voter that should lead: the present leader, unless another one leads two less.
    fn scattered_leader(
        &self,
        now: &Placement,
        goal: &Placement,
        wanted: Wanted,
        number: u64,
    ) -> Option<StoreId> {
        let group = &self.view.groups.by_number[&number];
        let leads = |store: StoreId| {
            // The region itself counts for none of them.
            group.share(store).leaders - u64::from(now.leader() == Some(store))
        };
        let can_lead = |store: &StoreId| self.view.can_lead(*store, Component::Scatter);
        goal.voters().filter(can_lead).min_by_key(|store| {
            let is_present = now.leader() == Some(*store);
            (!self.view.prefers(wanted, *store), leads(*store), !is_present, !now.has(*store))
        })
    }
}
