//! The addresses of the other stores, as far as this core knows them, and the core's links: one to
//! each other store, which ends on the core of the same number.

use crate::core::catch_up::CatchUp;
use crate::core::relay::Relay;
use crate::core::tunnels::Tunnels;
use pinion_capnp::dial::Endpoints;
use pinion_capnp::{LinkBudget, LinkSender};
use pinion_runtime::{Instant, now};
use pinion_types::{PeerId, StoreId, StoreRecord};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The links, and the addresses of the stores.
#[derive(Default)]
pub(crate) struct Links {
    /// The addresses of this store's own cores.
    pub(crate) own: RefCell<Vec<String>>,
    /// Whether this store has left the cluster.
    pub(crate) own_has_left: Cell<bool>,
    /// Whether this store was removed from the cluster for good.
    pub(crate) own_is_removed: Cell<bool>,
    /// The stores that know that this store has started. Only they are sent messages.
    pub(crate) introduced: RefCell<BTreeSet<StoreId>>,
    /// The stores that have started again since they were last sent a report.
    pub(crate) forgetful: RefCell<BTreeSet<StoreId>>,

    /// Peers of this store that are silent or forgotten, and wait to be replaced. Used on core 0
    /// only.
    pub(crate) own_doubted: RefCell<Vec<PeerId>>,
    /// How many messages of other stores were dropped because they could not be true.
    pub(crate) dropped: Cell<u64>,
    /// Where this store looks for the others if it cannot reach them: see
    /// [`join_list`](crate::cluster::join_list).
    pub(crate) join_list: RefCell<Vec<String>>,
    /// Set by tests: the core neither sends nor takes frames, like a store of an earlier release.
    pub(crate) lacks_frames: Cell<bool>,
    /// The store's disk hangs or fails. It sends neither messages of Raft nor signs of life, so the
    /// other stores go on as if it were down.
    pub(crate) is_withdrawn: Cell<bool>,
    pub(crate) catch_up: CatchUp,
    pub(crate) formats: crate::core::formats::FormatState,
    pub(crate) read_rounds: crate::core::read_rounds::ReadRounds,
    /// The features that all stores know, as far as this core has found out.
    pub(crate) agreed_features: Cell<u64>,
    /// The features that each other store has named last.
    pub(crate) known_features: RefCell<BTreeMap<StoreId, u64>>,
    /// What is known of the other stores.
    pub(crate) known: RefCell<BTreeMap<StoreId, Listed>>,
    pub(crate) senders: RefCell<BTreeMap<StoreId, LinkSender>>,
    /// The memory of their messages.
    pub(crate) budget: LinkBudget,
    pub(crate) relay: Relay,
    pub(crate) tunnels: Tunnels,
}

/// How long a core tries only its own port of another store.
const OWN_PORT_MAX: Duration = Duration::from_secs(5);

/// What this core knows of another store.
pub(crate) struct Listed {
    pub(crate) record: StoreRecord,
    /// Whether the store has left the cluster: its record in the metadata has no address.
    has_left: bool,
    endpoints: Endpoints,
    /// Since when this core has tried in vain to connect to the core of its own number.
    unanswered: Option<Instant>,
}

impl Listed {
    /// A store whose addresses are not known yet.
    fn new(id: StoreId) -> Self {
        let record = StoreRecord { id, ..StoreRecord::default() };
        Self { record, has_left: false, endpoints: Endpoints::default(), unanswered: None }
    }

    fn listen(&mut self, addresses: &[String]) {
        self.record.addresses = addresses.to_vec();
        (self.endpoints, self.unanswered) = (Endpoints::new(addresses), None);
    }
}

impl Links {
    /// All other stores that are known, without those that were removed.
    pub(crate) fn stores(&self) -> Vec<StoreId> {
        let known = self.known.borrow();
        let there = known.iter().filter(|(_, listed)| !listed.record.is_removed);
        there.map(|(store, _)| *store).collect()
    }

    /// Whether another store is on the cluster's list, as far as this core knows.
    pub(crate) fn is_listed(&self, store: StoreId) -> bool {
        self.known.borrow().contains_key(&store)
    }

    /// Whether a store was removed from the cluster for good.
    pub(crate) fn is_removed(&self, store: StoreId) -> bool {
        self.known.borrow().get(&store).is_some_and(|listed| listed.record.is_removed)
    }

    /// The records of all other stores that are known.
    pub(crate) fn records(&self) -> Vec<StoreRecord> {
        let record = |listed: &Listed| {
            let mut record = listed.record.clone();
            // A store that has left may still be running and sending its addresses.
            if listed.has_left {
                record.addresses.clear();
            }
            record
        };
        self.known.borrow().values().map(record).collect()
    }

    /// The address or name that another store gives to clients for its core 0.
    pub(crate) fn advertised(&self, store: StoreId) -> Option<String> {
        self.known.borrow().get(&store)?.record.addresses.first().cloned()
    }

    /// Where a store's cores listen.
    pub(crate) fn endpoints(&self, store: StoreId) -> Option<Endpoints> {
        Some(self.known.borrow().get(&store)?.endpoints.clone())
    }

    /// Notes an attempt to connect to a store's core other than the first. Returns whether such
    /// attempts have failed for long.
    pub(crate) fn is_unanswered(&self, store: StoreId) -> bool {
        let mut known = self.known.borrow_mut();
        let since = known.get_mut(&store).map(|listed| *listed.unanswered.get_or_insert_with(now));
        since.is_some_and(|since| since.elapsed() >= OWN_PORT_MAX)
    }

    /// Notes that such an attempt has succeeded.
    pub(crate) fn note_answered(&self, store: StoreId) {
        if let Some(listed) = self.known.borrow_mut().get_mut(&store) {
            listed.unanswered = None;
        }
    }

    /// The number of another store's cores.
    pub(crate) fn cores_of(&self, store: StoreId) -> Option<usize> {
        Some(self.known.borrow().get(&store)?.record.addresses.len())
    }

    /// Whether a store has left the cluster.
    pub(crate) fn has_left(&self, store: StoreId) -> bool {
        match self.known.borrow().get(&store) {
            Some(listed) => listed.has_left,
            // The copy has no entry of this store itself.
            None => self.own_has_left.get(),
        }
    }

    /// Takes over a record unless a newer one is known. Returns whether it was new.
    pub(crate) fn learn(&self, record: &StoreRecord) -> bool {
        let mut known = self.known.borrow_mut();
        let there = known.entry(record.id).or_insert_with(|| Listed::new(record.id));
        // If the versions are equal, the addresses that the store itself has sent are newer.
        let is_new = there.record.addresses.is_empty() && there.record.version == 0;
        let is_newer = is_new || record.version > there.record.version;
        if is_newer {
            there.has_left = record.addresses.is_empty();
            there.record.version = record.version;
            there.listen(&record.addresses);
            self.reset_backoff(record.id);
        }
        // This is for good, and does not change the version.
        let is_gone = record.is_removed && !there.record.is_removed;
        there.record.is_removed |= record.is_removed;
        is_newer || is_gone
    }

    /// Takes over the addresses that a store sends itself. The store may have moved while nobody
    /// could change the cluster metadata. Returns whether they are new.
    pub(crate) fn hear(&self, store: StoreId, addresses: &[String]) -> bool {
        let mut known = self.known.borrow_mut();
        let there = known.entry(store).or_insert_with(|| Listed::new(store));
        let is_news = there.record.addresses != addresses;
        if is_news {
            there.listen(addresses);
            self.reset_backoff(store);
        }
        is_news
    }

    /// Lets the link to a store connect without waiting for the end of its pause.
    pub(crate) fn reset_backoff(&self, store: StoreId) {
        if let Some(sender) = self.senders.borrow().get(&store) {
            sender.reset_backoff();
        }
    }

    /// Lets the link to a store connect again, by a new route.
    pub(crate) fn reconnect(&self, store: StoreId) {
        if let Some(sender) = self.senders.borrow().get(&store) {
            sender.reconnect();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_store_says_of_itself_counts_until_the_metadata_say_something_new() {
        let links = Links::default();
        let record = |version, port: u16| StoreRecord {
            id: StoreId(2),
            addresses: vec![format!("10.0.0.2:{port}")],
            version,
            ..StoreRecord::default()
        };
        let port = || Some(links.endpoints(StoreId(2))?.first(0)?.port());
        assert!(links.learn(&record(4, 1)));
        // The store has moved, and there is no leader that could record it.
        assert!(links.hear(StoreId(2), &record(0, 2).addresses));
        assert!(!links.learn(&record(4, 1)), "the metadata as they were before");
        assert_eq!(port(), Some(2));
        assert!(links.learn(&record(5, 3)));
        assert_eq!(port(), Some(3));
    }
}
