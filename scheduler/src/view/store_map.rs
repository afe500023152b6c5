//! The stores of the view, in the order of their ids.
//!
//! The scheduler looks up about twenty stores for each region that it examines. Store ids count up
//! from 1 and removed stores keep their record, so store n is normally at index n - 1. If ids are
//! missing, a binary search finds the store.

use super::Store;
use pinion_types::StoreId;
use std::ops::Index;

/// An ordered map from ids to stores.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoreMap {
    /// In ascending order. Each id has the same index as its store.
    ids: Vec<StoreId>,
    stores: Vec<Store>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "the signatures are those of `BTreeMap`")]
impl StoreMap {
    pub(crate) fn get(&self, id: &StoreId) -> Option<&Store> {
        self.index_of(*id).ok().map(|index| &self.stores[index])
    }

    pub(crate) fn get_mut(&mut self, id: &StoreId) -> Option<&mut Store> {
        self.index_of(*id).ok().map(|index| &mut self.stores[index])
    }

    /// Returns a store, and adds it first if it is new.
    pub(crate) fn get_or_add(&mut self, id: StoreId) -> &mut Store {
        let index = self.index_of(id).unwrap_or_else(|index| {
            self.ids.insert(index, id);
            self.stores.insert(index, Store::default());
            index
        });
        &mut self.stores[index]
    }

    pub(crate) fn contains_key(&self, id: &StoreId) -> bool {
        self.index_of(*id).is_ok()
    }

    pub(crate) fn len(&self) -> usize {
        self.ids.len()
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &StoreId> {
        self.ids.iter()
    }

    pub(crate) fn values(&self) -> std::slice::Iter<'_, Store> {
        self.stores.iter()
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut Store> {
        self.stores.iter_mut()
    }

    pub(crate) fn iter(&self) -> Iter<'_> {
        self.ids.iter().zip(&self.stores)
    }

    /// The index of a store, or the index at which it has to be inserted.
    fn index_of(&self, id: StoreId) -> Result<usize, usize> {
        match usize::try_from(id.0.wrapping_sub(1)) {
            Ok(index) if self.ids.get(index) == Some(&id) => Ok(index),
            _ => self.ids.binary_search(&id),
        }
    }
}

type Iter<'a> = std::iter::Zip<std::slice::Iter<'a, StoreId>, std::slice::Iter<'a, Store>>;

impl<'a> IntoIterator for &'a StoreMap {
    type Item = (&'a StoreId, &'a Store);
    type IntoIter = Iter<'a>;

    fn into_iter(self) -> Iter<'a> {
        self.iter()
    }
}

impl Index<&StoreId> for StoreMap {
    type Output = Store;

    fn index(&self, id: &StoreId) -> &Store {
        self.get(id).expect("the view has the store")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stores_are_found_and_ordered_when_ids_are_missing() {
        let mut map = StoreMap::default();
        for id in [u64::MAX, 3, 1, 4, 3] {
            map.get_or_add(StoreId(id)).bytes = id;
        }
        assert_eq!(map.keys().map(|id| id.0).collect::<Vec<_>>(), [1, 3, 4, u64::MAX]);
        assert!(map.keys().all(|id| map[id].bytes == id.0));
        assert!(!map.contains_key(&StoreId(0)) && !map.contains_key(&StoreId(2)));
    }
}
