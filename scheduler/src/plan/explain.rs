//! Why a region or a store is as it is.

use super::{Component, Defect, Rejection};
use crate::operator::Operator;
use crate::placement::Placement;
use crate::view::ClusterView;
use pinion_types::{RegionId, StoreId};

/// Regions of a store that are looked at for a target, at most. More would take too long.
const CHECKED_MAX: usize = 10_000;

/// Why a region has its placement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// Where the region is.
    pub placement: Placement,
    /// What is wrong with it.
    pub defect: Option<Defect>,
    /// What is being done.
    pub operator: Option<Operator>,
    /// For each store that has no replica, why it gets none; `None` if it could.
    pub stores: Vec<(StoreId, Option<Rejection>)>,
}

impl ClusterView {
    /// Says why a region is where it is. `None` if there is no such region.
    pub fn explain(&self, region: RegionId) -> Option<Explanation> {
        let placed = self.placed.get(&region)?;
        let placement = self.actual(region);
        let component = placed.defect.map_or(Component::Space, Defect::component);
        let wanted = self.wanted(region);
        let others = self.stores.keys().filter(|store| !placement.has(**store));
        let stores = others.map(|store| {
            // A region that lacks no replica would give one up for that on this store.
            let mut replaced = placement.stores().filter(|_| component != Component::Missing);
            let replaced = replaced.find(|other| !self.are_apart(wanted, *store, *other));
            let check =
                self.check_target(&placement, *store, placed.bytes, component, wanted, replaced);
            (*store, check.err())
        });
        Some(Explanation {
            stores: stores.collect(),
            defect: placed.defect,
            operator: self.operators.get(region).cloned(),
            placement,
        })
    }

    /// The regions of a store that no other store can take, so many at most. A store that only
    /// receives as many snapshots as it can at the moment counts as a target.
    pub fn without_other_target(&self, store: StoreId, max: usize) -> Vec<RegionId> {
        let Some(there) = self.stores.get(&store) else { return Vec::new() };
        let has_no_target = |region: &&RegionId| {
            let Some(placed) = self.placed.get(region) else { return false };
            let wanted = self.wanted(**region);
            !self.stores.keys().any(|other| {
                let check = self.check_target(
                    &placed.placement,
                    *other,
                    placed.bytes,
                    Component::Misplaced,
                    wanted,
                    Some(store),
                );
                matches!(check, Ok(()) | Err(Rejection::NoSlot))
            })
        };
        there.regions.iter().take(CHECKED_MAX).filter(has_no_target).take(max).copied().collect()
    }

    /// What is wrong with regions, and which.
    pub fn defects(&self) -> impl Iterator<Item = (Defect, RegionId)> + '_ {
        self.search.defects.iter().copied().chain(self.search.parked.iter().filter_map(
            |(_, region)| self.placed.get(region)?.defect.map(|defect| (defect, *region)),
        ))
    }
}
