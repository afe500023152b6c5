//! Routing: which store and core lead a region, and the connections to them.
//!
//! All that a [`Router`] knows may be out of date. A store that is asked wrongly says so, and the
//! caller corrects the router with that answer. Deadlines and tries belong to the folder `call`.

mod bootstrap;
mod cache;
mod connections;
mod discovery;
mod doubts;
mod elections;
mod failure;
mod in_store;
mod lookup;
mod pool;
mod replacement;
mod seeds;
mod store_list;
mod stores;
mod unlocated_calls;

pub(crate) use bootstrap::connect_to_seeds;
pub use cache::Entry;
pub(crate) use discovery::follow_stores;
pub(crate) use failure::{Failure, PAUSE_MAX, Pause};
pub(crate) use in_store::{Home, Open};
pub(crate) use lookup::regions_of;
pub(crate) use pool::Pool;
pub(crate) use replacement::find_replacement;
pub(crate) use seeds::Seeds;

use crate::notices::Failovers;
use cache::Cache;
use elections::Elections;
use in_store::SilentStores;
use pinion_capnp::identity::Identity;
use pinion_runtime::{DeadlineTimer, Instant};
use pinion_security::{Credentials, Prefixes};
use pinion_types::small_map::SmallMap;
use pinion_types::{CoreId, Region, RegionId, StoreId};
use pool::Dialer;
use std::cell::{Cell, Ref, RefCell};
use std::rc::Rc;
use store_list::StoreList;
use unlocated_calls::UnlocatedCalls;

/// Finds regions, stores and connections. Clones share what they know.
#[derive(Clone)]
pub(crate) struct Router {
    inner: Rc<Inner>,
    /// A client has several pools, because a connection handles its calls in turn.
    pool: Rc<Pool>,
}

/// What all pools of a client share.
#[derive(Default)]
struct Inner {
    id: u64,
    seeds: Seeds,
    dialer: Dialer,
    cache: RefCell<Cache>,
    stores: RefCell<StoreList>,
    /// When the list of stores was last asked for.
    stores_asked: Cell<Option<Instant>>,
    /// Stores that said that they stop, and when.
    leaving: RefCell<SmallMap<StoreId, Instant>>,
    silent_stores: SilentStores,
    elections: Elections,
    unlocated: UnlocatedCalls,
    failovers: Failovers,
}

impl Router {
    /// The same router with the connections of another pool.
    pub(crate) fn with_pool(&self, pool: Rc<Pool>) -> Self {
        Self { inner: self.inner.clone(), pool }
    }

    /// The cluster's id.
    pub(crate) fn id(&self) -> u64 {
        self.inner.id
    }

    /// The timer that all calls of the client share.
    #[inline]
    pub(crate) fn timer(&self) -> &DeadlineTimer {
        &self.inner.dialer.timer
    }

    /// The regions that are known. The borrow must end before the caller waits or notes anything.
    #[inline]
    pub(crate) fn cache(&self) -> Ref<'_, Cache> {
        self.inner.cache.borrow()
    }

    /// The stores that are known, on the same terms.
    #[inline]
    pub(crate) fn store_list(&self) -> Ref<'_, StoreList> {
        self.inner.stores.borrow()
    }

    /// See [`Cache::insert`].
    pub(crate) fn note_region(&self, region: Region, leader: Option<StoreId>) -> Rc<Entry> {
        self.inner.cache.borrow_mut().insert(region, leader)
    }

    pub(crate) fn forget_region(&self, entry: &Rc<Entry>) {
        self.inner.cache.borrow_mut().remove(entry);
    }

    pub(crate) fn note_core(&self, store: StoreId, region: RegionId, core: CoreId) {
        self.inner.stores.borrow_mut().note_core(store, region, core);
    }

    pub(crate) fn credentials(&self) -> &Credentials {
        &self.inner.dialer.credentials
    }

    /// The client's name and rights, as a store last reported them.
    pub(crate) fn known_identity(&self) -> Ref<'_, Option<Identity>> {
        self.inner.dialer.identity.borrow()
    }

    pub(crate) fn note_identity(&self, identity: Option<&Identity>) {
        self.inner.dialer.note(identity);
    }

    /// The prefixes to which the client has rights. `None` if it has all keys.
    pub(crate) fn prefixes(&self) -> Option<Ref<'_, Prefixes>> {
        Ref::filter_map(self.known_identity(), |it| it.as_ref()?.rights.prefixes()).ok()
    }

    /// Whether stores run the client's transactions and watches. Only a layer's `route.rs` asks.
    #[inline]
    pub(crate) fn is_confined(&self) -> bool {
        self.inner.dialer.is_confined.get()
    }

    /// The store in which the client runs, if any. Only a layer's `route.rs` asks.
    #[inline]
    pub(crate) fn own_store(&self) -> Option<StoreId> {
        self.inner.dialer.home.as_ref().map(|home| home.location.0)
    }
}
