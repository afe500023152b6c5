//! What is known of stores: where each listens, and on which of its cores each region is.

use crate::within::OWN_CORE;
use pinion_capnp::{RegionInfo, StoreInfo, StoreRecord};
use pinion_runtime::{Instant, now};
use pinion_types::map::HashMap;
use pinion_types::{CoreId, RegionId, StoreId};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// How long it is believed on which cores a store's regions are: regions change cores without
/// telling clients, and a call that comes to the wrong core is passed on, at a cost.
const CORES_FRESH: Duration = Duration::from_secs(10);

/// How long the address counts that was found for a host's name.
const NAMES_FRESH: Duration = Duration::from_secs(5);

/// The cluster's stores.
#[derive(Debug)]
pub(crate) struct StoreList {
    known: BTreeMap<StoreId, Known>,
    /// The core that the client runs on, if it is [`within`](crate::within) a store.
    home: Option<(StoreId, CoreId)>,
}

#[derive(Debug, Default)]
struct Known {
    record: StoreRecord,
    addresses: Vec<SocketAddr>,
    /// Set if the record has names of hosts in place of IP addresses: when they are looked up next.
    lookup_at: Option<Instant>,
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

impl Known {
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
    pub(crate) fn new(home: Option<(StoreId, CoreId)>) -> Self {
        Self { known: BTreeMap::new(), home }
    }

    fn is_home(&self, store: StoreId) -> bool {
        self.home.is_some_and(|(home, _)| home == store)
    }

    /// Where the calls for a core of another store go.
    fn address_for(&self, known: &Known, core: CoreId) -> Option<SocketAddr> {
        let place = match self.home {
            Some((_, own)) => usize::from(own.0).checked_rem(known.addresses.len())?,
            None => usize::from(core.0),
        };
        known.addresses.get(place).copied()
    }

    /// Notes a store of the cluster's list.
    pub(crate) fn note(&mut self, record: StoreRecord) {
        let known = self.known.entry(record.id).or_default();
        let is_as_new = known.record.version == record.version;
        // The removal of a store that has left does not change its record's version.
        known.record.is_removed |= record.is_removed;
        if (known.addresses.is_empty() && is_as_new) || known.record.version < record.version {
            let parsed = record.addresses.iter().map(|text| text.parse()).collect();
            known.lookup_at = None;
            match parsed {
                Ok(addresses) if !record.addresses.is_empty() => known.addresses = addresses,
                Ok(_) => {}
                Err(_) => known.lookup_at = Some(now()),
            }
            known.record = record;
        }
    }

    /// The names under which a store listens, if it is time to look them up. The caller does so.
    pub(crate) fn take_turn_to_look_up(&mut self, store: StoreId) -> Option<Vec<String>> {
        let is_home = self.is_home(store);
        let known = self.known.get_mut(&store).filter(|_| !is_home)?;
        let is_due = known.lookup_at.is_some_and(|at| at <= now());
        if is_due {
            known.lookup_at = Some(now() + NAMES_FRESH);
        }
        is_due.then(|| known.record.addresses.clone())
    }

    /// Notes the addresses that a store's names stand for.
    pub(crate) fn looked_up(&mut self, store: StoreId, addresses: Vec<SocketAddr>) {
        if let Some(known) = self.known.get_mut(&store) {
            known.addresses = addresses;
        }
    }

    /// Notes what a store says of itself, and where it was asked.
    pub(crate) fn note_itself(&mut self, info: &StoreInfo, at: SocketAddr) {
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

    /// The core whose turn it is. The next turn is that of another store.
    pub(crate) fn in_turn(&self, turn: u64) -> (StoreId, CoreId) {
        let mut stores = self.stores();
        stores.retain(|store| !self.known[store].record.addresses.is_empty());
        let pick = |turn: u64, count: usize| turn.checked_rem(count as u64).unwrap_or(0);
        let store = usize::try_from(pick(turn, stores.len())).ok().and_then(|at| stores.get(at));
        let store = store.copied().unwrap_or_default();
        let cores = self.known.get(&store).map_or(0, |known| known.record.addresses.len());
        (store, CoreId(u16::try_from(pick(turn >> 32, cores)).unwrap_or(0)))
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
        if self.is_home(store) {
            return vec![OWN_CORE];
        }
        let Some(known) = self.known.get(&store) else { return Vec::new() };
        let own = self.address_for(known, core);
        let mut addresses: Vec<SocketAddr> = Vec::new();
        for address in own.iter().chain(known.addresses.first()).chain(&known.reached) {
            if !addresses.contains(address) {
                addresses.push(*address);
            }
        }
        addresses
    }

    /// Where the core of a region listens, unless the store's names are to be looked up first.
    pub(crate) fn fresh_address(&self, store: StoreId, region: RegionId) -> Option<SocketAddr> {
        if self.is_home(store) {
            return Some(OWN_CORE);
        }
        let known =
            self.known.get(&store).filter(|known| known.lookup_at.is_none_or(|at| at > now()))?;
        self.address_for(known, self.core_of(store, region))
    }

    /// The core of a store that a region is on; 0 where that is not known.
    pub(crate) fn core_of(&self, store: StoreId, region: RegionId) -> CoreId {
        let known = self.known.get(&store).and_then(|known| known.cores.get(&region));
        known.copied().unwrap_or_default()
    }

    /// Whether it is time to ask a store for its regions' cores. Who is told so does ask.
    pub(crate) fn take_turn_to_ask(&mut self, store: StoreId, region: RegionId) -> bool {
        let Some(known) = self.known.get_mut(&store) else { return false };
        // A store of one core has nothing to tell.
        if known.addresses.len().max(known.record.addresses.len()) < 2 {
            return false;
        }
        let patience =
            if known.cores.contains_key(&region) { known.cores_fresh() } else { CORES_FRESH / 20 };
        let is_due = known.cores_asked.is_none_or(|asked| asked.elapsed() >= patience);
        if is_due {
            known.cores_asked = Some(now());
        }
        is_due
    }

    /// Notes the cores of all of a store's regions.
    pub(crate) fn note_cores(&mut self, store: StoreId, regions: &[RegionInfo]) {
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
