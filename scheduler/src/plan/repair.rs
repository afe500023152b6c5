//! Where a region with a defect should be.
//!
//! - A region has an odd number of voters. With two voters the loss of either store stops it, which
//!   is worse than one voter. So with two stores one has the only voter, and the other a learner:
//!   that one can be lost or removed without harm.
//! - A region goes from one voter to three in one change.
//! - `replicas` stores have a copy, if there are as many. Those without a voter have a learner.
//! - A replica is removed only in exchange for another one, or if it is extra, or if an
//!   administrator has removed its store. A store that is down may still come back.

use super::targets::NoTarget;
use super::{Component, Defect, Planner};
use crate::placement::Placement;
use crate::rules::Wanted;
use crate::view::{Store, StoreState};
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::{RegionId, StoreId};

impl Planner<'_> {
    /// Where a region should be, to be rid of a defect.
    pub(super) fn repair(
        &mut self,
        region: RegionId,
        defect: Defect,
    ) -> Result<Placement, NoTarget> {
        let Some(report) = self.view.reported.get(region) else { return Err(NoTarget::Nowhere) };
        let (bytes, is_joint) = (report.bytes, report.region.is_joint());
        let now = Placement::of(&report.region, report.leader);
        if is_joint || !self.has_quorum(&now) {
            // Nobody could execute a step. `status` shows such a region.
            return Err(NoTarget::Nowhere);
        }
        if defect >= Defect::Isolation && self.is_held(region) {
            return Err(NoTarget::Nowhere);
        }
        let (component, wanted) = (defect.component(), self.view.wanted(region));
        let (mut goal, mut why) = match defect {
            Defect::Isolation => self.isolate(&now, bytes, wanted)?,
            _ => self.complete(region, &now, bytes, component, wanted),
        };
        let is_good_leader = |id: &StoreId| self.view.is_good_leader(&goal, *id, wanted);
        let leader =
            now.leader().filter(|leader| goal.has_voter(*leader) && is_good_leader(leader));
        let leader = leader
            .or_else(|| self.view.successor(&now, &goal, component, wanted))
            .or(now.leader().filter(|leader| goal.has_voter(*leader)));
        if leader.is_none() {
            return Err(why.unwrap_or(NoTarget::Nowhere));
        }
        goal.set_leader(leader);
        let newcomers = goal.stores().filter(|store| !now.has(*store)).count();
        if newcomers > 0 {
            let sender = now.leader().and_then(|leader| self.view.stores.get(&leader));
            if sender.is_none_or(|sender| !sender.can_send(component, newcomers)) {
                why = Some(NoTarget::Busy);
                // Leadership can go at once.
                goal = now.clone();
                goal.set_leader(leader.filter(|leader| now.has_voter(*leader)).or(now.leader()));
            }
        }
        let is_gain = goal != now && self.view.cost_change(region, &goal).is_gain();
        if is_gain { Ok(goal) } else { Err(why.unwrap_or(NoTarget::Nowhere)) }
    }

    /// Whether an administrator has changed the region a short time ago.
    pub(super) fn is_held(&self, region: RegionId) -> bool {
        self.view.held.get(&region).is_some_and(|held| held.until > self.now)
    }

    /// Whether the leader and most voters are there.
    fn has_quorum(&self, now: &Placement) -> bool {
        let is_there = |id: &StoreId| self.view.stores.get(id).is_some_and(Store::is_connected);
        let there = now.voters().filter(is_there).count();
        now.leader().is_some_and(|leader| is_there(&leader) && !self.view.is_left_alone(leader))
            && there * 2 > now.voters().count()
    }

    /// Moves the voter that shares most failure domains with others.
    fn isolate(
        &mut self,
        now: &Placement,
        bytes: u64,
        wanted: Wanted,
    ) -> Result<(Placement, Option<NoTarget>), NoTarget> {
        let mut chosen = now.clone();
        self.choose_voters(now, &mut chosen, wanted);
        if self.view.isolation_of(&chosen) < self.view.isolation_of(now) {
            return Ok((chosen, None));
        }
        let mut why = NoTarget::Nowhere;
        let mut voters: Vec<(u64, StoreId)> = now
            .voters()
            .map(|voter| {
                let others = now.voters().filter(|other| *other != voter);
                (others.map(|other| self.view.isolation_between(voter, other)).sum(), voter)
            })
            .collect();
        // Of equal voters, the leader goes last: it would have to hand over first.
        voters
            .cold_sort_by_key(|(shared, voter)| (u64::MAX - shared, now.leader() == Some(*voter)));
        for (shared, voter) in voters.into_iter().filter(|(shared, _)| *shared > 0) {
            let mut goal = now.clone();
            goal.remove(voter);
            match self.best_target(&goal, bytes, Component::Isolation, shared - 1, wanted, None) {
                Ok(target) => {
                    goal.set(target, true);
                    return Ok((goal, None));
                }
                Err(NoTarget::Busy) => why = NoTarget::Busy,
                Err(NoTarget::Nowhere) => {}
            }
        }
        Err(why)
    }

    /// Gives a region the replicas that it should have. Also says why one is still lacking.
    fn complete(
        &mut self,
        region: RegionId,
        now: &Placement,
        bytes: u64,
        component: Component,
        of_region: Wanted,
    ) -> (Placement, Option<NoTarget>) {
        let (wanted, homes) = (of_region.replicas, self.view.search.best(of_region).homes);
        let (mut goal, mut why) = (now.clone(), None);
        let misfits = now.stores().filter(|store| !self.view.fits(now, *store, of_region));
        for store in misfits.collect::<Vec<_>>() {
            let mut rest = goal.clone();
            rest.remove(store);
            if rest.count() >= wanted {
                goal = rest;
                continue;
            }
            match self.best_target(&rest, bytes, component, u64::MAX, of_region, None) {
                Ok(target) => {
                    rest.set(target, goal.has_voter(store));
                    goal = rest;
                }
                // Otherwise a store that could take it has only not reported yet, or is full.
                Err(NoTarget::Nowhere) if self.is_leaving(store) && homes < wanted => {
                    goal = rest;
                }
                Err(reason) => why = Some(reason),
            }
        }
        for learner in self.stuck_learners(now, region) {
            // It may be that the leader alone does not reach its store.
            let target =
                self.best_target(&goal, bytes, component, u64::MAX, of_region, Some(learner));
            if let Ok(target) = target {
                goal.remove(learner);
                goal.set(target, false);
            }
        }
        while goal.count() < wanted {
            let mut target = self.best_target(&goal, bytes, component, u64::MAX, of_region, None);
            let has_lost_voter = goal.voters().count().is_multiple_of(2);
            if target == Err(NoTarget::Nowhere) && has_lost_voter && goal.learners().count() == 0 {
                target = self.last_resort(&goal, bytes, of_region);
            }
            match target {
                Ok(target) => goal.set(target, false),
                Err(reason) => {
                    why = Some(reason);
                    break;
                }
            }
        }
        // Some stores are still to lose their replicas, and the region has to wait with them. Or an
        // administrator has added the extra ones.
        let is_waiting = self.is_held(region)
            || goal.stores().any(|store| !self.view.fits(&goal, store, of_region));
        while goal.count() > wanted && !is_waiting {
            let Some(worst) = self.least_needed(&goal) else { break };
            goal.remove(worst);
        }
        self.set_voters(now, &mut goal, is_waiting, of_region);
        (goal, why)
    }

    /// Learners that lag, though an operator for the region has ended in vain a short time ago. An
    /// administrator's change also ends an operator, and its learners have only just begun.
    fn stuck_learners(&self, now: &Placement, region: RegionId) -> Vec<StoreId> {
        let has_failed = !self.is_held(region)
            && self.view.placed.get(&region).is_some_and(|placed| placed.cooldown.lasts(self.now));
        let is_stuck = |learner: &StoreId| has_failed && self.lags(region, *learner);
        now.learners().filter(is_stuck).collect()
    }

    /// Makes learners into voters, or voters into learners, so that their number is odd.
    fn set_voters(
        &self,
        now: &Placement,
        goal: &mut Placement,
        is_waiting: bool,
        of_region: Wanted,
    ) {
        let can_vote = |store: &StoreId| {
            // A new replica catches up before it becomes a voter.
            !now.has(*store) || self.view.stores.get(store).is_some_and(Store::is_connected)
        };
        if of_region.has_learners() {
            return self.choose_voters(now, goal, of_region);
        }
        let voters = goal.voters().count();
        let able: Vec<StoreId> = goal.learners().filter(can_vote).collect();
        let wanted = of_region.voters_on(voters + able.len());
        for learner in able.into_iter().take(wanted.saturating_sub(voters)) {
            goal.set(learner, true);
        }
        // A store that could take a voter may only be busy for a moment.
        let homes = self.view.search.best(of_region).homes;
        let possible = of_region.voters_on(homes);
        if voters > wanted.max(possible) && !is_waiting {
            // All regions keep their voters on the same stores, so that these alone are enough.
            for voter in goal.voters().rev().take(voters - wanted).collect::<Vec<_>>() {
                goal.set(voter, false);
            }
        }
    }

    /// Chooses which replicas vote, if the region's rule does not let all of them: one that should
    /// lead, and others in failure domains of their own. Nothing changes without a reason.
    fn choose_voters(&self, now: &Placement, goal: &mut Placement, of_region: Wanted) {
        if !of_region.has_learners() {
            return;
        }
        let is_connected = |store: StoreId| {
            // A new replica catches up before it becomes a voter.
            !now.has(store) || self.view.stores.get(&store).is_some_and(Store::is_connected)
        };
        let mut free: Vec<StoreId> = goal.stores().filter(|store| is_connected(*store)).collect();
        let (count, mut chosen) = (of_region.voters_on(free.len()), Vec::new());
        while chosen.len() < count {
            let rank = |store: StoreId| {
                let shared: u64 =
                    chosen.iter().map(|other| self.view.isolation_between(store, *other)).sum();
                let leads_badly = chosen.is_empty() && !self.view.prefers(of_region, store);
                let is_leader = now.leader() == Some(store);
                (leads_badly, shared, !is_leader, !now.has_voter(store), store)
            };
            let Some(best) = (0..free.len()).min_by_key(|index| rank(free[*index])) else { break };
            chosen.push(free.swap_remove(best));
        }
        if !chosen.is_empty() {
            for store in goal.stores().collect::<Vec<_>>() {
                goal.set(store, chosen.contains(&store));
            }
        }
    }

    /// The replica that a region can best do without: a learner, one that does not answer, one that
    /// shares a failure domain, or that of the fullest store.
    fn least_needed(&self, placement: &Placement) -> Option<StoreId> {
        placement.stores().max_by_key(|id| {
            let store = self.view.stores.get(id);
            let others = placement.voters().filter(|other| other != id);
            let shared: u64 = others.map(|other| self.view.isolation_between(*id, other)).sum();
            (
                store.is_none_or(|store| !store.is_connected()),
                !placement.has_voter(*id),
                shared,
                placement.leader() != Some(*id),
                store.map(Store::fullness),
                *id,
            )
        })
    }

    fn is_leaving(&self, id: StoreId) -> bool {
        let state = self.view.stores.get(&id).map(|store| store.config.state);
        !matches!(state, Some(StoreState::Serving | StoreState::Draining))
    }
}
