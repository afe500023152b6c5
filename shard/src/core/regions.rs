//! The peers of a core, and the cores of all regions of its store.

use crate::core::router::{Route, Router};
use crate::records::structures::{ALL_PEERS, Tombstone};
use crate::replica::Peer;
use crate::replica::roster::Roster;
use pinion_capnp_server::link::RegionMessage;
use pinion_engine::log::Log;
use pinion_txn::LockTable;
use pinion_types::map::{HashMap, HashSet};
use pinion_types::{CoreId, PeerId, Region, RegionId, StoreId};
use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

/// Requests for votes that are kept until their region is there. Of more, those of the lowest ids
/// are dropped, as any message may be.
const EARLY_REQUESTS_MAX: usize = 1024;
/// Bytes of keys and context of a request that is kept. Without it the election takes a second.
const EARLY_REQUEST_BYTES_MAX: usize = 4 << 10;

/// The regions of a store, as one core knows them.
#[derive(Default)]
pub(crate) struct Regions {
    peers: RefCell<HashMap<RegionId, Rc<Peer>>>,
    roster: Rc<Roster>,
    router: RefCell<Router>,
    /// The core of each region. This includes regions whose peer here is uninitialized, which have
    /// no route.
    homes: RefCell<HashMap<RegionId, CoreId>>,
    /// How many cores have opened all regions that the start found. Until all have, a core cannot
    /// know that a region is not on this store.
    cores_recovered: Cell<usize>,
    /// The latest removed peer of each region.
    tombstones: RefCell<HashMap<RegionId, Tombstone>>,
    /// Regions whose peer is being created or deleted.
    transitions: RefCell<HashSet<RegionId>>,
    /// The last request for a vote in each region that this store does not have yet, because it has
    /// not applied the split.
    early_requests: RefCell<BTreeMap<RegionId, RegionMessage>>,
}

impl Regions {
    /// Begins with the homes and the tombstones that the start has found.
    pub(crate) fn new(
        homes: HashMap<RegionId, CoreId>,
        tombstones: HashMap<RegionId, Tombstone>,
    ) -> Self {
        Self { homes: homes.into(), tombstones: tombstones.into(), ..Self::default() }
    }

    pub(crate) fn peer(&self, id: RegionId) -> Option<Rc<Peer>> {
        self.peers.borrow().get(&id).cloned()
    }

    /// The number of peers.
    pub(crate) fn count(&self) -> usize {
        self.peers.borrow().len()
    }

    /// Starts to load a peer into the processor's cache.
    pub(crate) fn prefetch(&self, id: RegionId) {
        if let Some(peer) = self.peers.borrow().get(&id) {
            pinion_runtime::prefetch_all(&**peer);
        }
    }

    /// All peers, in the order of their regions' ids.
    pub(crate) fn peers(&self) -> Vec<Rc<Peer>> {
        let mut peers: Vec<_> = self.peers.borrow().values().cloned().collect();
        peers.sort_by_cached_key(|peer| peer.id());
        peers
    }

    /// The memory of the locks of all peers, in bytes.
    pub(crate) fn locks_bytes(&self) -> usize {
        self.roster.locks_bytes()
    }

    /// The peers that are not hibernating, in the order of their regions' ids.
    pub(crate) fn awake(&self) -> Vec<Rc<Peer>> {
        self.roster.awake().into_iter().filter_map(|id| self.peer(id)).collect()
    }

    pub(crate) fn roster(&self) -> &Rc<Roster> {
        &self.roster
    }

    #[inline]
    pub(crate) fn check_invariants(&self, log: &Log) {
        let peers = self.peers.borrow();
        let mut locks_bytes: usize = 0;
        for (id, peer) in &*peers {
            assert_eq!(peer.id(), *id, "a peer is listed under its region");
            assert!(!peer.is_gone(), "region {id}: a peer that is gone has left its core");
            peer.check_invariants(log);
            locks_bytes += peer.with_locks(LockTable::byte_len);
        }
        // A peer that is gone counts until the last call has let go of it.
        assert!(locks_bytes <= self.locks_bytes(), "the core counts the bytes of all locks");
        assert_eq!(self.roster.count(), peers.len(), "each peer is either awake or hibernating");
    }

    /// Adds a peer without giving it a route.
    pub(crate) fn insert(&self, peer: &Rc<Peer>) {
        self.remove(peer.id());
        self.peers.borrow_mut().insert(peer.id(), peer.clone());
        peer.enter_roster();
    }

    pub(crate) fn remove(&self, id: RegionId) {
        if let Some(peer) = self.peers.borrow_mut().remove(&id) {
            peer.leave_roster();
        }
    }

    pub(crate) fn router(&self) -> Ref<'_, Router> {
        self.router.borrow()
    }

    /// Records where a region is, unless something newer is known.
    pub(crate) fn learn_route(&self, route: Route) {
        let (region, core) = (route.region.id, route.core);
        let mut router = self.router.borrow_mut();
        if router.insert(route) || router.get(region).is_none() {
            self.set_home(region, core);
        }
    }

    /// Whether another region of this store has keys in this range.
    pub(crate) fn has_keys_of(&self, id: RegionId, start: &[u8], end: &[u8]) -> bool {
        let range = Region { start: start.to_vec(), end: end.to_vec(), ..Region::default() };
        self.router().overlapping(&range).any(|route| route.region.id != id)
    }

    /// Whether the snapshot of a message has keys of another region of this store. The right
    /// neighbour of an existing replica does not count if the snapshot is later: it was merged.
    pub(crate) fn is_in_way_of(&self, snapshot: &RegionMessage) -> bool {
        let (start, end) = (snapshot.start.clone(), snapshot.end.clone());
        let (range, router) = (Region { start, end, ..Region::default() }, self.router());
        let own_end = router.get(snapshot.region).map(|own| &own.region.end);
        router.overlapping(&range).map(|route| &route.region).any(|other| {
            let was_merged =
                Some(&other.start) == own_end && other.epoch.version < snapshot.epoch.version;
            other.id != snapshot.region && !was_merged
        })
    }

    pub(crate) fn home(&self, region: RegionId) -> Option<CoreId> {
        self.homes.borrow().get(&region).copied()
    }

    pub(crate) fn set_home(&self, region: RegionId, core: CoreId) {
        self.homes.borrow_mut().insert(region, core);
    }

    pub(crate) fn cores_recovered(&self) -> usize {
        self.cores_recovered.get()
    }

    pub(crate) fn count_recovered_core(&self) {
        self.cores_recovered.update(|cores| cores + 1);
    }

    /// Whether the store has removed this peer of a region, or a later one.
    pub(crate) fn is_buried(&self, region: RegionId, peer: PeerId) -> bool {
        peer <= self.tombstones.borrow().get(&region).copied().unwrap_or_default().peer
    }

    /// Whether a region is known to be merged into another one. `start` is its first key, which a
    /// region never gives away otherwise, and `version` one that it has had.
    pub(crate) fn was_merged(&self, region: RegionId, start: &[u8], version: u64) -> bool {
        let is_later = |it: &Route| it.region.id != region && it.region.epoch.version > version;
        self.is_buried(region, ALL_PEERS)
            || (!start.is_empty() && self.router().find(start).is_some_and(is_later))
    }

    /// The generation for a new peer of a region on this store.
    pub(crate) fn next_generation(&self, region: RegionId) -> u64 {
        self.tombstones.borrow().get(&region).map_or(0, |buried| buried.generation + 1)
    }

    /// Records that a peer of this store was removed, and forgets its route.
    pub(crate) fn bury(&self, store: StoreId, tombstone: Tombstone) {
        let Tombstone { region, peer, .. } = tombstone;
        self.homes.borrow_mut().remove(&region);
        let mut tombstones = self.tombstones.borrow_mut();
        let there = tombstones.entry(region).or_default();
        *there = there.later(tombstone);
        let mut router = self.router.borrow_mut();
        let is_own = |route: &Route| route.region.peer_on(store).is_none_or(|own| own.id <= peer);
        if router.get(region).is_some_and(is_own) {
            router.remove(region);
        }
    }

    /// Records that a region's peer is being created or deleted. Returns `false` if it was already.
    pub(crate) fn begin_transition(&self, region: RegionId) -> bool {
        self.transitions.borrow_mut().insert(region)
    }

    pub(crate) fn end_transition(&self, region: RegionId) {
        self.transitions.borrow_mut().remove(&region);
    }

    pub(crate) fn is_in_transition(&self, region: RegionId) -> bool {
        self.transitions.borrow().contains(&region)
    }

    pub(crate) fn transitions(&self) -> usize {
        self.transitions.borrow().len()
    }

    /// Keeps a request for a vote until this store has the region's peer. The store that applies a
    /// split first asks for votes at once. Without them the new region would have no leader until
    /// the next election, a second later.
    pub(crate) fn keep_early_request(&self, message: RegionMessage) {
        log::debug!("region {} is not here yet", message.region);
        let bytes = message.start.len() + message.end.len() + message.message.context.len();
        if bytes > EARLY_REQUEST_BYTES_MAX || message.message.snapshot.is_some() {
            return;
        }
        let mut early = self.early_requests.borrow_mut();
        early.insert(message.region, message);
        if early.len() > EARLY_REQUESTS_MAX {
            early.pop_first();
        }
    }

    pub(crate) fn take_early_request(&self, region: RegionId) -> Option<RegionMessage> {
        self.early_requests.borrow_mut().remove(&region)
    }
}

/// The core that creates the peer of a region, by Fibonacci hashing. Region ids have gaps of equal
/// length, because each peer takes an id too. Only the product's high bits spread them evenly.
/// The system region is on core 0, where the scheduler runs.
pub(super) fn default_core(region: RegionId, cores: usize) -> CoreId {
    if region == RegionId::SYSTEM {
        return CoreId(0);
    }
    let fraction = region.0.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
    let core = (fraction * cores as u64) >> 32;
    CoreId(u16::try_from(core).expect("cores are counted in u16"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_regions_are_spread_over_all_cores() {
        for (cores, replicas) in (1..=128).flat_map(|cores| (1..=7).map(move |it| (cores, it))) {
            let mut regions = vec![0; cores];
            for id in (100..).step_by(replicas + 1).take(32 * cores) {
                regions[usize::from(default_core(RegionId(id), cores).0)] += 1;
            }
            let is_even = regions.iter().all(|count| (24..=40).contains(count));
            assert!(is_even, "{replicas} replicas: {regions:?}");
        }
    }
}
