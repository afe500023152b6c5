//! How many regions would have to move after a change of rules or labels.

use crate::rules::Rule;
use crate::view::ClusterView;
use pinion_types::StoreId;
use std::collections::BTreeMap;

/// Regions that are looked at, at most. Of more, the first stand for all: more would take too long.
const LOOKED_MAX: usize = 20_000;

/// A change that an administrator thinks of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Other rules.
    Rules(Vec<Rule>),
    /// Other labels of a store.
    Labels(StoreId, BTreeMap<String, String>),
}

impl ClusterView {
    /// About how many regions a change would give another placement, besides those that get one
    /// anyway. Changes nothing.
    pub fn regions_to_move(&mut self, change: Change) -> u64 {
        let before = self.count_defects();
        let back = self.exchange(change);
        let best = self.all_best_isolations();
        let best = std::mem::replace(&mut self.search.best, best);
        let after = self.count_defects();
        self.search.best = best;
        self.exchange(back);
        after.saturating_sub(before)
    }

    /// Makes a change, and returns the one that undoes it.
    fn exchange(&mut self, change: Change) -> Change {
        match change {
            Change::Rules(rules) => Change::Rules(std::mem::replace(&mut self.rules, rules)),
            Change::Labels(id, labels) => {
                let Some(store) = self.stores.get_mut(&id) else {
                    return Change::Labels(id, labels);
                };
                let before = std::mem::replace(&mut store.config.labels, labels);
                store.locate(&self.settings.location_labels);
                Change::Labels(id, before)
            }
        }
    }

    fn count_defects(&self) -> u64 {
        let looked_at = self.placed.keys().take(LOOKED_MAX);
        let wrong = looked_at.filter(|region| self.defect_of(**region).is_some()).count() as u64;
        wrong * self.placed.len() as u64 / self.placed.len().clamp(1, LOOKED_MAX) as u64
    }
}
