//! The regions that have a replica on one store.
//!
//! A new scheduler adds each region to the sets of three stores. In a tree, each of these
//! insertions misses the processor's cache several times. This set collects new ids in a short list
//! and merges them into the long list in one pass.
//!
//! Cost: a removal and a merge move up to 8 bytes for each region of the store.

use pinion_types::RegionId;

/// How many ids are merged at once.
const RECENT_MAX: usize = 64;

/// An ordered set of region ids. Both lists are in ascending order, and no id is in both.
#[derive(Clone, Debug, Default)]
pub(crate) struct RegionSet {
    merged: Vec<RegionId>,
    recent: Vec<RegionId>,
}

impl RegionSet {
    /// Adds a region that is not in the set.
    pub(crate) fn add(&mut self, region: RegionId) {
        let index = self.recent.iter().take_while(|id| **id < region).count();
        self.recent.insert(index, region);
        if self.recent.len() == RECENT_MAX {
            self.merge();
        }
    }

    /// Removes a region, if it is in the set.
    pub(crate) fn remove(&mut self, region: RegionId) {
        for list in [&mut self.recent, &mut self.merged] {
            if let Ok(index) = list.binary_search(&region) {
                list.remove(index);
            }
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.merged.len() + self.recent.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &RegionId> {
        self.iter_from(RegionId(0))
    }

    /// The ids from `first` on, in ascending order.
    pub(crate) fn iter_from(&self, first: RegionId) -> impl Iterator<Item = &RegionId> {
        let [mut merged, mut recent] = [&self.merged, &self.recent]
            .map(|list| list[list.partition_point(|id| *id < first)..].iter().peekable());
        std::iter::from_fn(move || {
            merged
                .next_if(|id| recent.peek().is_none_or(|other| id < other))
                .or_else(|| recent.next())
        })
    }

    /// Merges from the highest id down, so that each id moves once.
    fn merge(&mut self) {
        let mut end = self.merged.len();
        self.merged.resize(self.len(), RegionId(0));
        while let Some(region) = self.recent.pop() {
            let higher = self.merged[..end].iter().rev().take_while(|id| **id > region).count();
            let index = end - higher + self.recent.len();
            self.merged.copy_within(end - higher..end, index + 1);
            self.merged[index] = region;
            end -= higher;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn the_set_agrees_with_a_tree() {
        let (mut set, mut tree) = (RegionSet::default(), BTreeSet::new());
        for step in 0..3000 {
            let region = RegionId(step * step * step % 1009);
            if tree.remove(&region) {
                set.remove(region);
            } else {
                tree.insert(region);
                set.add(region);
            }
            assert_eq!(set.len(), tree.len());
            assert!(set.iter().eq(&tree) && set.iter_from(region).eq(tree.range(region..)));
        }
    }
}
