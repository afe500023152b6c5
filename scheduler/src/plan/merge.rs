//! Prepares a merge: checks it, and brings the replicas of its regions to the same stores.
//!
//! The smaller region takes the placement of the other one, under the same rule. So the operator
//! raises only the cost of space and of leaders.

use super::{Component, Rejection};
use crate::merge::{MergeError, ReadyMerge, are_together, check_neighbours};
use crate::placement::Placement;
use crate::view::{ClusterView, RegionReport, Store};
use pinion_types::RegionId;
use pinion_types::cold_sort::ColdSort as _;
use std::time::Duration;

impl ClusterView {
    /// The merge of two regions, named in any order. `None` if their replicas have to be
    /// [brought together](Self::bring_together) first.
    pub fn ready_merge(
        &self,
        one: RegionId,
        other: RegionId,
    ) -> Result<Option<ReadyMerge>, MergeError> {
        let mut both = self.both(one, other)?;
        both.cold_sort_by_key(|report| &report.region.start);
        let [target, source] = both.map(|report| &report.region);
        check_neighbours(target, source)?;
        if self.rule_of(one) != self.rule_of(other) {
            return Err(MergeError::Rules(target.id, source.id));
        }
        let mut stores = target.peers.iter().chain(&source.peers).map(|peer| peer.store);
        if let Some(away) = stores.find(|id| !self.stores.get(id).is_some_and(Store::is_connected))
        {
            return Err(MergeError::StoreAway(away));
        }
        let is_settled = |it: &&RegionReport| {
            it.leader.is_some()
                && it.pending.is_empty()
                && !it.region.is_joint()
                && self.operators.get(it.region.id).is_none()
        };
        let leader = both[1].leader.filter(|_| both.iter().all(is_settled));
        let leader = leader.ok_or(MergeError::Busy)?;
        let ready = || ReadyMerge { target: target.clone(), source: source.clone(), leader };
        Ok(are_together(target, source).then(ready))
    }

    /// Begins an operator that gives the smaller of two regions the placement of the other one.
    pub fn bring_together(
        &mut self,
        one: RegionId,
        other: RegionId,
        now: Duration,
    ) -> Result<(), MergeError> {
        let mut both = self.both(other, one)?;
        both.cold_sort_by_key(|report| report.bytes);
        let (bytes, [moves, stays]) = (both[0].bytes, both.map(|report| report.region.id));
        let (from, mut goal, wanted) = (self.actual(moves), self.actual(stays), self.wanted(moves));
        let newcomers: Vec<_> = goal.stores().filter(|store| !from.has(*store)).collect();
        for &store in &newcomers {
            let alone = Placement::default();
            match self.check_target(&alone, store, bytes, Component::Space, wanted, None) {
                Ok(()) => {}
                Err(Rejection::NoSlot) => return Err(MergeError::Busy),
                Err(rejection) => return Err(MergeError::NoTarget(store, rejection)),
            }
        }
        let sender = from.leader().and_then(|leader| self.stores.get(&leader));
        let can_send = sender.is_some_and(|it| it.can_send(Component::Space, newcomers.len()));
        let leader = from.leader().filter(|leader| goal.has_voter(*leader));
        goal.set_leader(leader.or_else(|| self.successor(&from, &goal, Component::Space, wanted)));
        if !can_send || goal.leader().is_none() || self.operators.get(moves).is_some() {
            return Err(MergeError::Busy);
        }
        self.begin_operator(moves, Component::Space, goal, now);
        self.operators.set_purpose(moves, now, "merge");
        Ok(())
    }

    /// Whether the scheduler may move a region for a merge, or take its placement as a model.
    pub(crate) fn may_move_for_merge(&self, region: RegionId, now: Duration) -> bool {
        self.settings.replicas > 0
            && self.held.get(&region).is_none_or(|held| held.until <= now)
            && self.placed.get(&region).is_some_and(|placed| placed.defect.is_none())
    }

    fn both(&self, one: RegionId, other: RegionId) -> Result<[&RegionReport; 2], MergeError> {
        let report = |id| self.region(id).ok_or(MergeError::Unknown(id));
        Ok([report(one)?, report(other)?])
    }
}
