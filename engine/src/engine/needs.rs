//! The regions that need maintenance, and totals over all regions.
//!
//! Trees report their changes, and only the changed ones are looked at again. So the cost of a
//! question does not grow with the number of regions.

use super::Engine;
use super::region::OpenRegion;
use crate::compaction::CROWDED_SHARE;
use crate::tree::{Changed, Tree};
use pinion_types::RegionId;
use pinion_types::map::HashMap;
use std::cell::RefMut;
use std::collections::BTreeSet;
use std::rc::Rc;

/// The needs of a core's regions.
#[derive(Default)]
pub(crate) struct Needs {
    changed: Changed,
    pub(super) memtable_bytes: Ranking,
    /// The trees whose compaction is due, in the order of their pressure.
    pub(super) urgency: Ranking,
    /// The bytes of tables in the last level, and above it.
    last_bytes: Ranking,
    upper_bytes: Ranking,
    pub(super) obsolete_files: Ranking,
    /// The bits of each tree's pressure. They have the same order, because none is negative.
    pressure: Ranking,
    /// The trees with a pressure over 1. Usually there is none, so writes look nothing up.
    behind: BTreeSet<RegionId>,
    pub(super) full: BTreeSet<RegionId>,
    pub(super) damaged: BTreeSet<RegionId>,
    /// The trees that have changed since their waste was estimated.
    pub(super) unexamined: BTreeSet<RegionId>,
}

impl Needs {
    /// The highest [`Tree::write_pressure`].
    pub(super) fn pressure(&self) -> f64 {
        self.pressure.order.last().map_or(0.0, |(bits, _)| f64::from_bits(*bits))
    }

    /// The [`Tree::write_pressure`] of one region if that is over 1, otherwise 0.
    pub(super) fn pressure_of(&self, id: RegionId) -> f64 {
        if !self.behind.contains(&id) {
            return 0.0;
        }
        self.pressure.amounts.get(&id).map_or(0.0, |bits| f64::from_bits(*bits))
    }

    /// Whether the tables above the last levels take more than their share of the core's space.
    pub(super) fn is_crowded(&self) -> bool {
        self.upper_bytes.total * u128::from(CROWDED_SHARE) > self.last_bytes.total
    }

    /// Records what a region needs now. One without a tree has left the core.
    fn update(&mut self, id: RegionId, tree: Option<&Tree>) {
        self.memtable_bytes.set(id, tree.map_or(0, Tree::memtable_bytes) as u64);
        let (upper, last) = tree.map_or((0, 0), Tree::upper_and_last_bytes);
        self.upper_bytes.set(id, upper);
        self.last_bytes.set(id, last);
        self.obsolete_files.set(id, tree.map_or(0, Tree::obsolete_count) as u64);
        let pressure = tree.map_or(0.0, Tree::write_pressure).to_bits();
        self.pressure.set(id, pressure);
        let is_due = tree.is_some_and(|tree| tree.compaction_debt() > 0);
        self.urgency.set(id, if is_due { pressure.max(1) } else { 0 });
        let (is_full, is_damaged) =
            (tree.is_some_and(Tree::wants_flush), tree.is_some_and(Tree::is_damaged));
        let has_changed = tree.is_some_and(|tree| !tree.0.estimated.is_current.get());
        for (set, belongs) in [
            (&mut self.behind, f64::from_bits(pressure) > 1.0),
            (&mut self.full, is_full),
            (&mut self.damaged, is_damaged),
            (&mut self.unexamined, has_changed),
        ] {
            match belongs {
                true => set.insert(id),
                false => set.remove(&id),
            };
        }
        if let Some(tree) = tree {
            tree.0.files.notifier.arm(id, self.changed.clone());
        }
    }
}

/// Regions in the order of an amount. Those with an amount of 0 are left out.
#[derive(Default)]
pub(super) struct Ranking {
    amounts: HashMap<RegionId, u64>,
    order: BTreeSet<(u64, RegionId)>,
    total: u128,
}

impl Ranking {
    /// The sum of all amounts.
    pub(super) fn total(&self) -> usize {
        usize::try_from(self.total).unwrap_or(usize::MAX)
    }

    /// The regions, from the one with the largest amount on.
    pub(super) fn descending(&self) -> impl Iterator<Item = RegionId> {
        self.order.iter().rev().map(|(_, id)| *id)
    }

    fn set(&mut self, id: RegionId, amount: u64) {
        let old =
            if amount == 0 { self.amounts.remove(&id) } else { self.amounts.insert(id, amount) };
        let old = old.unwrap_or(0);
        if old != amount {
            self.total = self.total + u128::from(amount) - u128::from(old);
            self.order.remove(&(old, id));
            self.order.extend((amount > 0).then_some((amount, id)));
        }
    }
}

impl Engine {
    /// The needs as they are now. The result must be dropped before the next call.
    #[inline]
    pub(super) fn needs(&self) -> RefMut<'_, Needs> {
        let mut needs = self.0.needs.borrow_mut();
        if !needs.changed.borrow().is_empty() {
            self.update_needs(&mut needs);
        }
        needs
    }

    /// The list of changes keeps its memory.
    #[cold]
    fn update_needs(&self, needs: &mut Needs) {
        loop {
            let Some(id) = needs.changed.borrow_mut().pop() else { return };
            needs.update(id, self.tree(id).as_ref());
        }
    }

    /// Adds a region to the core, in place of one with the same id.
    pub(super) fn register(&self, region: Rc<OpenRegion>) {
        self.needs().update(region.id, Some(&region.tree));
        self.0.regions.borrow_mut().insert(region.id, region);
    }

    /// Takes a region from the core.
    pub(super) fn unregister(&self, id: RegionId) {
        self.0.regions.borrow_mut().remove(&id);
        self.needs().update(id, None);
    }
}
