//! What the client knows of regions and their leaders. It may be out of date: a store that is asked
//! wrongly says so, and what it answers corrects the cache.

use pinion_capnp::Context;
use pinion_capnp::client::scope::{Scope, TrafficClass};
use pinion_types::key::Zone;
use pinion_types::{HasRegion, Region, RegionId, RegionMap, StoreId, Term};
use std::cell::{Cell, OnceCell, RefCell};
use std::ops::Range;
use std::rc::Rc;

/// A region as it was when it was learned of.
#[derive(Debug)]
pub struct Entry {
    pub(crate) region: Region,
    leader: Cell<Option<StoreId>>,
    /// It stays while the leader is unknown.
    last_leader: Cell<Option<StoreId>>,
    /// The latest term in which a search has found a leader.
    term: Cell<Term>,
    /// The count of its leaders' answers, which wraps, and the traffic class of the last one.
    answers: Cell<(u32, TrafficClass)>,
}

impl Entry {
    fn new(region: Region, leader: Option<StoreId>) -> Self {
        Self {
            region,
            leader: Cell::new(leader),
            last_leader: Cell::new(leader),
            term: Cell::default(),
            answers: Cell::default(),
        }
    }

    /// The store to ask: the leader's, or where none is known the members in turn.
    pub(crate) fn target(&self, tries: u32) -> Option<StoreId> {
        let in_turn = || {
            let count = self.region.peers.len();
            let index = (tries as usize).checked_rem(count)?;
            Some(self.region.peers[index].store)
        };
        self.leader.get().or_else(in_turn)
    }

    /// The store of the leader, if it is known.
    pub(crate) fn leader(&self) -> Option<StoreId> {
        self.leader.get()
    }

    pub(crate) fn last_leader(&self) -> Option<StoreId> {
        self.leader().or(self.last_leader.get())
    }

    /// The context of a call for the region.
    #[inline]
    pub fn context(&self) -> Context {
        Context { region: self.region.id, epoch: Some(self.region.epoch), ..Context::default() }
    }

    /// This store leads the region.
    pub(crate) fn set_leader(&self, store: StoreId) {
        self.leader.set(Some(store));
        self.last_leader.set(Some(store));
    }

    /// This store has answered a call as the region's leader, on the connection of this class.
    pub(crate) fn note_answer(&self, store: StoreId, traffic_class: TrafficClass) {
        self.set_leader(store);
        self.answers.set((self.answers().wrapping_add(1), traffic_class));
    }

    pub(crate) fn answers(&self) -> u32 {
        self.answers.get().0
    }

    /// Whether a leader has answered on the caller's connection since there were so many `answers`.
    pub(crate) fn has_answered_since(&self, answers: u32) -> bool {
        let (count, traffic_class) = self.answers.get();
        count != answers && traffic_class == Scope::traffic_class()
    }

    /// This store does not lead the region.
    pub(crate) fn is_not_leader(&self, store: StoreId) {
        if self.leader.get() == Some(store) {
            self.leader.set(None);
        }
    }

    /// Takes the member after this store for the leader.
    pub(crate) fn guess_after(&self, store: StoreId) {
        let members = || self.region.peers.iter().map(|member| member.store);
        let mut in_turn = members().skip_while(|other| *other != store).chain(members());
        self.leader.set(in_turn.find(|other| *other != store));
    }

    /// Notes the term of a leader, and returns whether it is a new one.
    pub(super) fn note_term(&self, term: Term) -> bool {
        self.term.replace(term.max(self.term.get())) < term
    }
}

impl HasRegion for Entry {
    fn region(&self) -> &Region {
        &self.region
    }
}

/// The regions that calls have needed so far.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    regions: RegionMap<Rc<Entry>>,
    /// The regions in their order, by the prefixes of their borders. A search in it compares only
    /// integers.
    index: OnceCell<Vec<(Range<u128>, Rc<Entry>)>>,
    /// The searches since the last change. The index is built when they have cost as much as that.
    searches: Cell<usize>,
    stored_key: RefCell<Vec<u8>>,
}

/// The first bytes of a key. A key with a smaller prefix is smaller.
#[inline]
fn prefix_of(key: &[u8]) -> u128 {
    u128::from_be_bytes(key.first_chunk().copied().unwrap_or_else(|| {
        let mut padded = [0; size_of::<u128>()];
        padded[..key.len()].copy_from_slice(key);
        padded
    }))
}

impl Cache {
    /// The region that a stored key is in.
    pub(crate) fn find(&self, stored: &[u8]) -> Option<Rc<Entry>> {
        self.find_by_prefix(prefix_of(stored)).or_else(|| self.regions.find(stored)).cloned()
    }

    /// The region of a raw key.
    #[inline]
    pub(super) fn find_raw(&self, key: &[u8]) -> Option<Rc<Entry>> {
        self.find(Zone::Raw.stored_in(key, &mut self.stored_key.borrow_mut()))
    }

    /// The region that has all keys with this prefix.
    #[inline]
    fn find_by_prefix(&self, prefix: u128) -> Option<&Rc<Entry>> {
        let index = self.index.get().or_else(|| self.build_index())?;
        let (borders, entry) = index.get(index.partition_point(|it| it.0.end <= prefix))?;
        (borders.start < prefix).then_some(entry)
    }

    fn build_index(&self) -> Option<&Vec<(Range<u128>, Rc<Entry>)>> {
        let row = |entry: &Rc<Entry>| {
            let Region { start, end, .. } = &entry.region;
            let end = if end.is_empty() { u128::MAX } else { prefix_of(end) };
            (prefix_of(start)..end, entry.clone())
        };
        let is_due =
            self.searches.replace(self.searches.get() + 1) >= self.regions.iter().size_hint().0;
        is_due.then(|| self.index.get_or_init(|| self.regions.iter().map(row).collect()))
    }

    fn regions_mut(&mut self) -> &mut RegionMap<Rc<Entry>> {
        self.index.take();
        self.searches.set(0);
        &mut self.regions
    }

    /// The region of the keys just before a stored key.
    pub(crate) fn find_before(&self, stored: &[u8]) -> Option<Rc<Entry>> {
        self.regions.find_before(stored).cloned()
    }

    /// The region with this id.
    pub(crate) fn of(&self, region: RegionId) -> Option<Rc<Entry>> {
        self.regions.get(region).cloned()
    }

    /// Notes a region and returns the entry to go on with. A leader that was known stays, unless
    /// the caller names another one. Where something newer is known of the region's keys, the entry
    /// is not kept.
    pub(crate) fn insert(&mut self, region: Region, leader: Option<StoreId>) -> Rc<Entry> {
        let known = self.regions.get(region.id).cloned();
        if let Some(same) = known.as_ref().filter(|known| known.region == region) {
            if leader.is_some() {
                same.leader.set(leader);
            }
            return same.clone();
        }
        let leader = leader.or_else(|| known.and_then(|known| known.leader.get()));
        let entry = Rc::new(Entry::new(region, leader));
        self.regions_mut().insert(entry.clone());
        entry
    }

    /// Takes the next member for the leader of each region of a store that cannot be reached. That
    /// member names the real one, so a scan does not wait for the store once for each region.
    pub(crate) fn avoid(&self, store: StoreId) {
        for entry in self.regions.iter().filter(|entry| entry.leader() == Some(store)) {
            entry.guess_after(store);
        }
    }

    /// Forgets a region that turned out not to be so.
    pub(crate) fn remove(&mut self, entry: &Rc<Entry>) {
        if self.regions.get(entry.region.id).is_some_and(|there| Rc::ptr_eq(there, entry)) {
            self.regions_mut().remove(entry.region.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_types::{Epoch, Peer, PeerId};

    fn region(id: u64, start: &str, end: &str, version: u64) -> Region {
        let peers = (1..=3).map(|store| Peer {
            id: PeerId(store),
            store: StoreId(store),
            ..Peer::default()
        });
        Region {
            id: RegionId(id),
            start: start.into(),
            end: end.into(),
            epoch: Epoch { conf_ver: 1, version },
            peers: peers.collect(),
        }
    }

    fn found(cache: &Cache, key: &str) -> Option<u64> {
        cache.find(key.as_bytes()).map(|entry| entry.region.id.0)
    }

    #[test]
    fn a_split_replaces_what_it_divides_and_an_old_region_does_not_come_back() {
        let mut cache = Cache::default();
        cache.insert(region(1, "a", "z", 1), Some(StoreId(2)));
        cache.insert(region(1, "a", "m", 2), None);
        assert_eq!((found(&cache, "b"), found(&cache, "m")), (Some(1), None));
        assert_eq!(cache.find(b"b").unwrap().target(0), Some(StoreId(2)));
        cache.insert(region(5, "m", "", 2), Some(StoreId(2)));
        assert_eq!((found(&cache, "m"), found(&cache, "zz")), (Some(5), Some(5)));
        cache.insert(region(1, "a", "z", 1), None);
        assert_eq!((found(&cache, "b"), found(&cache, "n")), (Some(1), Some(5)));
        assert_eq!(cache.find_before(b"m").unwrap().region.id, RegionId(1));
        assert_eq!(cache.find_before(b"ma").unwrap().region.id, RegionId(5));
    }

    #[test]
    fn the_index_finds_the_region_that_has_the_key() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut key = || {
            let shared = "a".repeat([0, 13, 15, 16][random.usize(..4)]);
            let rest = (0..random.usize(..4)).map(|_| ['\0', 'a', 'b'][random.usize(..3)]);
            shared.chars().chain(rest).collect::<String>()
        };
        let mut cache = Cache::default();
        for version in 1..200 {
            let (start, end) = (key(), key());
            if start < end || end.is_empty() {
                cache.insert(region(version, &start, &end, version), None);
            }
            for key in [(); 100].map(|()| key()) {
                let expected = cache.regions.iter().find(|it| it.region.contains(key.as_bytes()));
                assert_eq!(found(&cache, &key), expected.map(|it| it.region.id.0), "{key:?}");
            }
            assert!(cache.index.get().is_some());
        }
    }

    #[test]
    fn the_regions_of_an_unreachable_store_go_to_the_members_in_turn() {
        let mut cache = Cache::default();
        let entry = cache.insert(region(1, "", "", 1), Some(StoreId(1)));
        for (unreached, asked) in [(3, 1), (1, 2), (2, 3), (3, 1)] {
            cache.avoid(StoreId(unreached));
            assert_eq!(entry.target(0), Some(StoreId(asked)));
        }
    }

    #[test]
    fn where_no_leader_is_known_members_are_asked_in_turn() {
        let mut cache = Cache::default();
        let entry = cache.insert(region(1, "", "", 1), None);
        let asked: Vec<_> =
            (0..4).filter_map(|tries| entry.target(tries)).map(|store| store.0).collect();
        assert_eq!(asked, [1, 2, 3, 1]);
        entry.set_leader(StoreId(3));
        entry.is_not_leader(StoreId(1));
        assert_eq!(entry.target(0), Some(StoreId(3)));
        entry.is_not_leader(StoreId(3));
        assert_eq!(entry.target(0), Some(StoreId(1)));
    }
}
