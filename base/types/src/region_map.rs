//! Regions by their first key: where a key belongs, as far as the owner of the map has heard.
//!
//! A store routes calls with it, a client remembers leaders in it, and each gets its news late, out
//! of order, or twice. So the map itself decides what is newest.
//!
//! Invariant: no two regions of the map overlap. Of two regions that share keys, the one with the
//! higher version stays; of two descriptions of one region, the one with the higher epoch.
//!
//! Cost: a search in an ordered map for each call; [`RegionMap::insert`] also removes each region
//! that the new one replaces.

use crate::map::HashMap;
use crate::{Region, RegionId};
use std::collections::BTreeMap;
use std::hash::BuildHasher as _;
use std::ops::Bound;
use std::rc::Rc;

/// Something that is known of one region.
pub trait HasRegion {
    /// The region.
    fn region(&self) -> &Region;

    /// Orders two descriptions of a region that have the same epoch: the higher one is newer.
    fn revision(&self) -> u64 {
        0
    }
}

impl HasRegion for Region {
    fn region(&self) -> &Region {
        self
    }
}

impl<T: HasRegion> HasRegion for Rc<T> {
    fn region(&self) -> &Region {
        T::region(self)
    }

    fn revision(&self) -> u64 {
        T::revision(self)
    }
}

impl<T: HasRegion> HasRegion for Box<T> {
    fn region(&self) -> &Region {
        T::region(self)
    }

    fn revision(&self) -> u64 {
        T::revision(self)
    }
}

/// Regions by their first stored key, none of which overlap.
///
/// The index by id consists of `TABLES` hash tables. A table that grows moves all its entries at
/// once, which takes about 100 ms for a million. With many tables each such pause is short; with
/// one table a lookup is fastest.
#[derive(Clone, Debug)]
pub struct RegionMap<T, const TABLES: usize = 1> {
    by_start: BTreeMap<Vec<u8>, T>,
    starts: [HashMap<RegionId, Vec<u8>>; TABLES],
}

impl<T, const TABLES: usize> Default for RegionMap<T, TABLES> {
    fn default() -> Self {
        Self { by_start: BTreeMap::new(), starts: std::array::from_fn(|_| HashMap::default()) }
    }
}

impl<T: HasRegion, const TABLES: usize> RegionMap<T, TABLES> {
    /// Adds a region in place of all older ones that it overlaps. Returns `false` and changes
    /// nothing when the map has something newer of the region or of a part of its range.
    pub fn insert(&mut self, item: T) -> bool {
        let region = item.region();
        let rank = |item: &T| {
            let epoch = item.region().epoch;
            (epoch.version, epoch.conf_ver, item.revision())
        };
        if self.get(region.id).is_some_and(|there| rank(there) > rank(&item)) {
            return false;
        }
        let mut replaced = Vec::new();
        for there in self.overlapping(region).map(HasRegion::region) {
            if there.epoch.version > region.epoch.version {
                return false;
            }
            replaced.push(there.id);
        }
        let (id, start) = (region.id, region.start.clone());
        for older in replaced {
            self.remove(older);
        }
        self.remove(id);
        self.starts[Self::table_of(id)].insert(id, start.clone());
        self.by_start.insert(start, item);
        true
    }

    /// Removes a region and returns what was known of it.
    pub fn remove(&mut self, id: RegionId) -> Option<T> {
        self.by_start.remove(&self.starts[Self::table_of(id)].remove(&id)?)
    }

    /// The region that a stored key lies in.
    pub fn find(&self, key: &[u8]) -> Option<&T> {
        let up_to_key = (Bound::Unbounded, Bound::Included(key));
        let (_, item) = self.by_start.range::<[u8], _>(up_to_key).next_back()?;
        item.region().contains(key).then_some(item)
    }

    /// The region that holds the stored keys just before `end`; an empty `end` is the end of the
    /// keyspace.
    pub fn find_before(&self, end: &[u8]) -> Option<&T> {
        let (_, item) = self.by_start.range::<[u8], _>(below(end)).next_back()?;
        let region = item.region();
        let reaches_end = match end.is_empty() {
            true => region.end.is_empty(),
            false => region.contains_inclusive(end),
        };
        reaches_end.then_some(item)
    }

    /// A region by its id.
    pub fn get(&self, id: RegionId) -> Option<&T> {
        self.by_start.get(self.starts[Self::table_of(id)].get(&id)?)
    }

    /// All regions in the order of their keys.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &T> {
        self.by_start.values()
    }

    /// The regions that have keys of this one's range, from the last to the first.
    pub fn overlapping(&self, region: &Region) -> impl Iterator<Item = &T> {
        let starts_before_end = self.by_start.range::<[u8], _>(below(&region.end)).rev();
        starts_before_end.map(|(_, item)| item).take_while(move |item| {
            let end = &item.region().end;
            end.is_empty() || *end > region.start
        })
    }

    /// The table that has a region's id. A hash chooses it: if consecutive ids took turns, all
    /// tables would grow at the same moment.
    fn table_of(id: RegionId) -> usize {
        if TABLES == 1 {
            return 0;
        }
        let hash = foldhash::quality::FixedState::with_seed(1).hash_one(id);
        usize::try_from(hash % TABLES as u64).expect("it is less than the number of tables")
    }
}

/// The keys below `end`; an empty `end` is no bound.
fn below(end: &[u8]) -> (Bound<&[u8]>, Bound<&[u8]>) {
    let upper = if end.is_empty() { Bound::Unbounded } else { Bound::Excluded(end) };
    (Bound::Unbounded, upper)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Epoch;

    fn region(id: u64, start: &str, end: &str, version: u64) -> Region {
        Region {
            id: RegionId(id),
            start: start.into(),
            end: end.into(),
            epoch: Epoch { conf_ver: 1, version },
            peers: Vec::new(),
        }
    }

    fn map(regions: impl IntoIterator<Item = Region>) -> RegionMap<Region> {
        let mut map = RegionMap::default();
        for region in regions {
            map.insert(region);
        }
        map
    }

    fn ids<'a>(regions: impl IntoIterator<Item = &'a Region>) -> Vec<u64> {
        regions.into_iter().map(|region| region.id.0).collect()
    }

    #[test]
    fn a_key_belongs_to_the_region_that_begins_before_it() {
        let map = map([region(1, "", "m", 1), region(2, "p", "", 1)]);
        let found = |key: &str| ids(map.find(key.as_bytes()));
        assert_eq!((found("a"), found("m"), found("p")), (vec![1], vec![], vec![2]));
        let before = |key: &str| ids(map.find_before(key.as_bytes()));
        assert_eq!((before("m"), before("n"), before("p")), (vec![1], vec![], vec![]));
        assert_eq!((before("q"), before("")), (vec![2], vec![2]));
    }

    #[test]
    fn a_split_replaces_its_parent_in_either_order() {
        let (left, right) = (region(1, "", "m", 2), region(2, "m", "", 2));
        for halves in [[left.clone(), right.clone()], [right, left]] {
            let mut map = map([region(1, "", "", 1)]);
            for half in halves {
                assert!(map.insert(half));
            }
            assert_eq!(ids(map.iter()), [1, 2]);
            assert!(!map.insert(region(1, "", "", 1)), "the parent comes back");
            assert_eq!(ids(map.iter()), [1, 2]);
        }
    }

    #[test]
    fn a_region_that_overlaps_a_newer_one_is_not_taken() {
        let mut map = map([region(2, "m", "", 5)]);
        assert!(!map.insert(region(1, "", "", 4)));
        assert_eq!(ids(map.iter()), [2]);
    }

    #[test]
    fn of_one_epoch_the_higher_revision_stays() {
        struct Moved(Region, u64);
        impl HasRegion for Moved {
            fn region(&self) -> &Region {
                &self.0
            }
            fn revision(&self) -> u64 {
                self.1
            }
        }
        let mut map = RegionMap::<Moved>::default();
        assert!(map.insert(Moved(region(1, "", "", 1), 3)));
        assert!(!map.insert(Moved(region(1, "", "", 1), 2)));
        assert!(map.insert(Moved(region(1, "", "", 2), 0)));
        assert_eq!(map.get(RegionId(1)).map(|moved| moved.1), Some(0));
    }

    #[test]
    fn what_overlaps_a_range_is_found_without_looking_at_the_rest() {
        let bounds = ["", "b", "d", "f", "h", ""];
        let regions =
            (1..).zip(bounds.windows(2)).map(|(id, ends)| region(id, ends[0], ends[1], 1));
        let map = map(regions);
        let overlapping = |start, end| ids(map.overlapping(&region(9, start, end, 1)));
        assert_eq!(overlapping("c", "f"), [3, 2]);
        assert_eq!(overlapping("f", ""), [5, 4]);
        assert_eq!(overlapping("", "a"), [1]);
        assert_eq!(overlapping("", ""), [5, 4, 3, 2, 1]);
    }

    #[test]
    fn a_removed_region_is_found_neither_by_key_nor_by_id() {
        let mut map = map([region(1, "", "m", 1), region(2, "m", "", 1)]);
        assert_eq!(map.remove(RegionId(1)).map(|region| region.id), Some(RegionId(1)));
        assert!(map.find(b"a").is_none() && map.get(RegionId(1)).is_none());
        assert!(map.remove(RegionId(1)).is_none());
        assert_eq!(ids(map.iter()), [2]);
    }
}
