//! What is known of stores: where each listens, and on which of its cores each region is.

use super::Home;
use super::in_store::OWN_CORE;
use pinion_capnp::dial::Endpoints;
use pinion_capnp::{RegionInfo, StoreInfo, StoreRecord};
use pinion_runtime::{Instant, now};
use pinion_types::map::HashMap;
use pinion_types::small_map::SmallMap;
use pinion_types::{CoreId, RegionId, StoreId};
use std::net::SocketAddr;
use std::time::Duration;

/// How long it is believed on which cores a store's regions are: regions change cores without
/// telling clients, and a call that comes to the wrong core is passed on, at a cost.
const CORES_FRESH: Duration = Duration::from_secs(10);

/// The cluster's stores.
#[derive(Default)]
pub(crate) struct StoreList {
    known: SmallMap<StoreId, KnownStore>,
    /// The core that the client runs on, if it is [in](super::in_store) a store.
    home: Option<Home>,
}

#[derive(Default)]
struct KnownStore {
    record: StoreRecord,
    endpoints: Endpoints,
    /// Where it was reached, whatever it says of itself.
    reached: Option<SocketAddr>,
    cores: HashMap<RegionId, CoreId>,
    /// Whether the store has ever listed all its regions.
    has_listed: bool,
    /// When the cores were asked for last.
    cores_asked: Option<Instant>,
    /// When a region was last seen to be new or on another core.
    cores_changed: Option<Instant>,
}

impl KnownStore {
    /// How long the cores are believed. Moves follow splits and other moves, so the time is short
    /// after a change, and then doubles. A long list is asked for less often.
    fn cores_fresh(&self) -> Duration {
        let (Some(asked), Some(changed)) = (self.cores_asked, self.cores_changed) else {
            return CORES_FRESH;
        };
        let least = CORES_FRESH / 20 + Duration::from_millis(self.cores.len() as u64);
        asked.since(changed).max(least).min(CORES_FRESH)
    }

    fn note_change(&mut self, region: RegionId, core: CoreId) {
        if self.has_listed && self.cores.get(&region) != Some(&core) {
            self.cores_changed = Some(now());
        }
    }
}

impl StoreList {
    pub(crate) fn new(home: Option<Home>) -> Self {
        Self { known: SmallMap::new(), home }
    }

    /// Whether the client's home opens the connections to a store.
    fn is_home(&self, store: StoreId) -> bool {
        self.home.as_ref().is_some_and(|home| home.opens(store))
    }

    /// The core of another store to which the calls for one of its cores go.
    fn endpoint_index(&self, known: &KnownStore, core: CoreId) -> usize {
        match &self.home {
            Some(home) => usize::from(home.location.1.0) % known.endpoints.names().len().max(1),
            None => usize::from(core.0),
        }
    }

    /// Notes a store of the cluster's list.
    pub(crate) fn note(&mut self, record: StoreRecord) {
        let known = self.known.entry(record.id).or_default();
        let is_as_new = known.record.version == record.version;
        // The removal of a store that has left does not change its record's version.
        known.record.is_removed |= record.is_removed;
        let names = known.endpoints.names();
        if (names.is_empty() && is_as_new) || known.record.version < record.version {
            // A store that has left may still lead regions.
            if !record.addresses.is_empty() && record.addresses != names {
                known.endpoints = Endpoints::new(&record.addresses);
            }
            known.record = record;
        }
    }

    /// Where a store listens, unless the client's home connects to it.
    pub(super) fn endpoints(&self, store: StoreId) -> Option<Endpoints> {
        Some(self.known.get(&store).filter(|_| !self.is_home(store))?.endpoints.clone())
    }

    /// Notes what a store says of itself, and where it was asked.
    pub(super) fn note_itself(&mut self, info: &StoreInfo, at: SocketAddr) {
        let addresses = info.addresses.clone();
        self.note(StoreRecord { id: info.store, addresses, ..StoreRecord::default() });
        if let Some(known) = self.known.get_mut(&info.store) {
            known.reached = Some(at);
        }
    }

    /// The stores, in the order of their ids.
    pub(crate) fn stores(&self) -> Vec<StoreId> {
        self.known.keys().copied().collect()
    }

    /// The core at `cursor`. The next cursor gives a core of another store.
    pub(crate) fn round_robin(&self, cursor: u64) -> (StoreId, CoreId) {
        let mut stores = self.stores();
        stores.retain(|store| !self.known[store].record.addresses.is_empty());
        let pick = |cursor: u64, count: usize| cursor.checked_rem(count as u64).unwrap_or(0);
        let store = usize::try_from(pick(cursor, stores.len())).ok().and_then(|at| stores.get(at));
        let store = store.copied().unwrap_or_default();
        let cores = self.known.get(&store).map_or(0, |known| known.record.addresses.len());
        (store, CoreId(u16::try_from(pick(cursor >> 32, cores)).unwrap_or(0)))
    }

    /// What the cluster says of its stores.
    pub(crate) fn records(&self) -> Vec<StoreRecord> {
        self.known
            .iter()
            .map(|(id, known)| StoreRecord { id: *id, ..known.record.clone() })
            .collect()
    }

    /// Where a core of a store listens, and where else the store may be reached.
    pub(crate) fn addresses(&self, store: StoreId, core: CoreId) -> Vec<SocketAddr> {
        self.ways(store, core).concat()
    }

    /// The same in groups. The addresses of a group lead to the same core, and an earlier group is
    /// better.
    pub(super) fn ways(&self, store: StoreId, core: CoreId) -> Vec<Vec<SocketAddr>> {
        if self.is_home(store) {
            return vec![vec![OWN_CORE]];
        }
        let Some(known) = self.known.get(&store) else { return Vec::new() };
        let [own, first] =
            [self.endpoint_index(known, core), 0].map(|it| known.endpoints.known(it));
        let mut ways: Vec<Vec<SocketAddr>> = Vec::new();
        for mut way in [own, first, known.reached.into_iter().collect()] {
            way.retain(|address| !ways.iter().any(|earlier| earlier.contains(address)));
            ways.extend(Some(way).filter(|way| !way.is_empty()));
        }
        ways
    }

    /// Where the core of a region was reached last, or is looked for first.
    pub(crate) fn first_address(&self, store: StoreId, region: RegionId) -> Option<SocketAddr> {
        if self.is_home(store) {
            return Some(OWN_CORE);
        }
        let known = self.known.get(&store)?;
        known.endpoints.first(self.endpoint_index(known, self.core_of(store, region)))
    }

    /// The core of a store that a region is on; 0 where that is not known.
    pub(crate) fn core_of(&self, store: StoreId, region: RegionId) -> CoreId {
        let known = self.known.get(&store).and_then(|known| known.cores.get(&region));
        known.copied().unwrap_or_default()
    }

    /// The same; `None` if the store has several cores, and has not named the region's.
    #[inline]
    pub(super) fn known_core_of(&self, store: StoreId, region: RegionId) -> Option<CoreId> {
        match self.known.get(&store) {
            Some(known) if known.endpoints.names().len() > 1 => known.cores.get(&region).copied(),
            _ => Some(CoreId(0)),
        }
    }

    /// To how many cores of a store the client has connections of their own.
    pub(crate) fn cores_addressed(&self, store: StoreId) -> usize {
        let known = self.known.get(&store).filter(|_| self.home.is_none());
        known.map_or(1, |known| known.endpoints.names().len())
    }

    /// Whether it is time to ask a store for its regions' cores. If so, the caller must ask.
    pub(super) fn try_begin_refresh(&mut self, store: StoreId, region: RegionId) -> bool {
        let Some(known) = self.known.get_mut(&store) else { return false };
        // A store of one core has nothing to tell.
        if known.endpoints.names().len() < 2 {
            return false;
        }
        let interval =
            if known.cores.contains_key(&region) { known.cores_fresh() } else { CORES_FRESH / 20 };
        let is_due = known.cores_asked.is_none_or(|asked| asked.elapsed() >= interval);
        if is_due {
            known.cores_asked = Some(now());
        }
        is_due
    }

    /// Notes the cores of all of a store's regions.
    pub(super) fn note_cores(&mut self, store: StoreId, regions: &[RegionInfo]) {
        if let Some(known) = self.known.get_mut(&store) {
            for info in regions {
                known.note_change(info.region.id, info.core);
            }
            known.has_listed = true;
            known.cores = regions.iter().map(|info| (info.region.id, info.core)).collect();
        }
    }

    /// Notes the core of one region.
    pub(crate) fn note_core(&mut self, store: StoreId, region: RegionId, core: CoreId) {
        if let Some(known) = self.known.get_mut(&store) {
            known.note_change(region, core);
            known.cores.insert(region, core);
        }
    }
}
