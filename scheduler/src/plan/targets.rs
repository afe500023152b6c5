//! Which stores can take a replica, and which of them is best.

use super::cost::FULL_PERCENT;
use super::{Component, Planner};
use crate::placement::Placement;
use crate::rules::Wanted;
use crate::view::{ClusterView, Condition, REGION_OVERHEAD_BYTES, Store, StoreState, millionths};
use pinion_types::StoreId;
use std::time::Duration;

/// How full a store may become by operators that are not repairs, in percent. It is below
/// [`FULL_PERCENT`], or the region would have to leave again.
const FILL_PERCENT: u64 = 80;
/// How full of data a store may become to give a region a lost voter back, in percent.
const LAST_RESORT_PERCENT: u64 = 95;

/// Why a store gets no replica of a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Rejection {
    /// It does not belong to the cluster any more.
    #[error("was removed")]
    Removed,
    /// Its disk is full, or it is stopping.
    #[error("refuses writes")]
    RefusesWrites,
    /// Its disk is much slower than those of the others.
    #[error("has a slow disk")]
    Slow,
    /// Its own replicas are moving away.
    #[error("is being drained")]
    Draining,
    /// It has not reported to this scheduler.
    #[error("has not reported yet")]
    Unheard,
    /// It does not report.
    #[error("disconnected for {} s", .0.as_secs())]
    Disconnected(Duration),
    /// It was away a moment ago.
    #[error("came back a short time ago")]
    Suspect,
    /// It has a replica already.
    #[error("has a replica")]
    HasReplica,
    /// It lacks labels that the rule for the region's keys asks for.
    #[error("lacks labels that the rule for these keys asks for")]
    Rule,
    /// It would be too full.
    #[error("would be {0} % full")]
    Full(u64),
    /// It receives as many snapshots as it can.
    #[error("receives as many snapshots as it can")]
    NoSlot,
    /// The rule for the region's keys keeps its replicas apart.
    #[error("stands where another replica is, and the rule for these keys forbids that")]
    Isolation,
}

/// Why there is no store for a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoTarget {
    /// The best store receives as many snapshots as it can. It will have a free slot soon.
    Busy,
    /// There is no such store.
    Nowhere,
}

impl ClusterView {
    /// Whether a store can take a replica of so many bytes that a region has not got there yet.
    /// `leaving` is the replica that it would replace, if there is one.
    pub(super) fn check_target(
        &self,
        placement: &Placement,
        id: StoreId,
        bytes: u64,
        component: Component,
        wanted: Wanted,
        leaving: Option<StoreId>,
    ) -> Result<(), Rejection> {
        let Some(store) = self.stores.get(&id) else { return Err(Rejection::Removed) };
        match store.config.state {
            StoreState::Serving => {}
            StoreState::Draining | StoreState::Leaving => return Err(Rejection::Draining),
            StoreState::Removed => return Err(Rejection::Removed),
        }
        match store.condition {
            Condition::Up => {}
            Condition::Suspect if component <= Component::Misplaced => {}
            Condition::Suspect => return Err(Rejection::Suspect),
            Condition::Unheard => return Err(Rejection::Unheard),
            Condition::Disconnected | Condition::Down => {
                return Err(Rejection::Disconnected(store.silence));
            }
        }
        if placement.has(id) {
            return Err(Rejection::HasReplica);
        }
        if !self.allows(wanted, id) {
            return Err(Rejection::Rule);
        }
        let mut staying = placement.stores().filter(|other| Some(*other) != leaving);
        if staying.any(|other| !self.are_apart(wanted, id, other)) {
            return Err(Rejection::Isolation);
        }
        if store.status.refuses_writes {
            return Err(Rejection::RefusesWrites);
        }
        // A replica on a slow disk is better than none, and the other voters need not wait for it.
        if store.is_slow && component != Component::Missing {
            return Err(Rejection::Slow);
        }
        let size = store.bytes + bytes + REGION_OVERHEAD_BYTES;
        let percent = millionths(size, store.status.capacity_bytes) / 10_000;
        let is_repair = component <= Component::Misplaced;
        if percent >= if is_repair { FULL_PERCENT } else { FILL_PERCENT } {
            return Err(Rejection::Full(percent));
        }
        if !store.has_slot(component) {
            return Err(Rejection::NoSlot);
        }
        Ok(())
    }

    /// Whether a store can get the leadership of a region where it has a voter.
    pub(super) fn can_lead(&self, id: StoreId, component: Component) -> bool {
        self.stores.get(&id).is_some_and(|store| {
            store.is_fit_to_lead()
                && match store.condition {
                    Condition::Up => true,
                    Condition::Suspect => component <= Component::Misplaced,
                    _ => false,
                }
        })
    }

    /// The voter that should lead a region, for its weight the one that leads least. A voter that
    /// the region has already comes before one that it will get.
    pub(super) fn successor(
        &self,
        now: &Placement,
        goal: &Placement,
        component: Component,
        wanted: Wanted,
    ) -> Option<StoreId> {
        let able = goal.voters().filter(|voter| self.can_lead(*voter, component));
        able.min_by_key(|voter| {
            let is_new = !now.has_voter(*voter);
            let share = self.stores[voter].leader_share();
            (!self.prefers(wanted, *voter), is_new, share, *voter)
        })
    }
}

impl Store {
    /// Whether one more snapshot may come for this reason.
    pub(super) fn has_slot(&self, component: Component) -> bool {
        self.receiving < component.slots(self.status.receives_max)
    }

    /// Whether so many more snapshots may leave for this reason. If there are more than the store
    /// can send at the same time, they have to be the only ones.
    pub(super) fn can_send(&self, component: Component, count: usize) -> bool {
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        let slots = component.slots(self.status.sends_max);
        self.sending.saturating_add(count) <= slots || (self.sending == 0 && slots > 0)
    }
}

impl Planner<'_> {
    /// The emptiest store that is too full for [`best_target`](Self::best_target), but has space
    /// for the region's data. Stores grow past that bound by themselves, and a replica that is
    /// removed from one to be filled again must be able to come back.
    pub(super) fn last_resort(
        &mut self,
        rest: &Placement,
        bytes: u64,
        wanted: Wanted,
    ) -> Result<StoreId, NoTarget> {
        let mut why = NoTarget::Nowhere;
        for &id in &self.by_fullness {
            self.work += 1;
            let check = self.view.check_target(rest, id, bytes, Component::Missing, wanted, None);
            let Err(Rejection::Full(_)) = check else { continue };
            let store = &self.view.stores[&id];
            let data = store.bytes + bytes - store.regions.len() as u64 * REGION_OVERHEAD_BYTES;
            if data < store.exact_capacity_bytes / 100 * LAST_RESORT_PERCENT {
                if store.has_slot(Component::Missing) {
                    return Ok(id);
                }
                why = NoTarget::Busy;
            }
        }
        Err(why)
    }

    /// The best store for a replica of a region: one whose disk is not slow, where the fewest
    /// voters would share a failure domain, and of those the emptiest.
    ///
    /// `rest` is the region without the replica that is to be replaced, and `isolation_max` what
    /// the new one may add to the cost of isolation. If the replaced one's store must not be chosen
    /// again, it is in `rest`, and is `leaving`.
    pub(super) fn best_target(
        &mut self,
        rest: &Placement,
        bytes: u64,
        component: Component,
        isolation_max: u64,
        wanted: Wanted,
        leaving: Option<StoreId>,
    ) -> Result<StoreId, NoTarget> {
        // The least is best.
        type Harm = (bool, u64);
        let (mut best, mut busy): (Option<(Harm, StoreId)>, Option<Harm>) = (None, None);
        for &target in &self.by_fullness {
            self.work += 1;
            let check = self.view.check_target(rest, target, bytes, component, wanted, leaving);
            if !matches!(check, Ok(()) | Err(Rejection::NoSlot)) {
                continue;
            }
            let shared: u64 =
                rest.voters().map(|voter| self.view.isolation_between(target, voter)).sum();
            if shared > isolation_max {
                continue;
            }
            let harm = (self.view.stores[&target].is_slow, shared);
            if check.is_err() {
                busy = Some(busy.map_or(harm, |busy| busy.min(harm)));
            } else if best.is_none_or(|(least, _)| harm < least) {
                best = Some((harm, target));
            }
            if best.is_some_and(|(least, _)| least == Harm::default()) {
                break;
            }
        }
        match (best, busy) {
            // A worse target now would mean another move later.
            (Some((least, _)), Some(busy)) if busy < least => Err(NoTarget::Busy),
            (Some((_, target)), _) => Ok(target),
            (None, Some(_)) => Err(NoTarget::Busy),
            (None, None) => Err(NoTarget::Nowhere),
        }
    }
}
