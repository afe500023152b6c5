//! A cluster as its client sees it: regions, stores, connections; and how any of them is found.

pub mod batcher;
mod expiry_clock;

pub use expiry_clock::ExpiryClock;

use crate::call::{ReadBudget, Retry};
use crate::error::Error;
use crate::lease::{LockQueues, Renewals};
use crate::notices::Failovers;
use crate::options::Options;
use crate::routing::{
    Cache, Dialer, Elections, Pool, Seeds, SilentStores, StoreList, UnlocatedCalls,
};
use crate::txn::{Capacity, Cleanups, Clocks, KeyQueues, RecordVisibility, Replicas};
use crate::watch::Slots;
use futures_util::future::LocalBoxFuture;
use pinion_runtime::{DeadlineTimer, Instant, now};
use pinion_security::Credentials;
use pinion_txn::lease::record::Since;
use pinion_types::StoreId;
use pinion_types::small_map::SmallMap;
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

/// How long after a store has said that it stops no call is sent to it.
const LEAVES_WITHIN: Duration = Duration::from_secs(1);

/// A cluster. Clones share what they know and their connections; runs on `pinion_runtime`.
#[derive(Clone)]
pub struct Cluster {
    pub(crate) known: Rc<Known>,
    pub(crate) pool: Rc<Pool>,
    pub(crate) held_cleanups: Rc<Cleanups>,
    pub(crate) options: Rc<Options>,
    pub(crate) shown: RecordVisibility,
}

/// What is known of the cluster.
#[derive(Default)]
pub(crate) struct Known {
    pub(crate) id: u64,
    /// The addresses that the client was given.
    pub(crate) seeds: Seeds,
    pub(crate) cache: RefCell<Cache>,
    pub(crate) stores: RefCell<StoreList>,
    pub(crate) timer: DeadlineTimer,
    pub(crate) dialer: Dialer,
    /// Which core runs the transactions of a client with prefixes; see [`crate::via_gateway`].
    pub(crate) gateway_cursor: Cell<Option<u64>>,

    pub(crate) stores_asked: Cell<Option<Instant>>,
    /// Stores that said that they stop, and when.
    pub(crate) leaving: RefCell<SmallMap<StoreId, Instant>>,
    pub(crate) silent_stores: SilentStores,
    pub(crate) elections: Elections,
    pub(crate) unlocated: UnlocatedCalls,
    pub(crate) failovers: Failovers,
    /// How often a store said that it was busy.
    pub(crate) busy: Cell<u64>,
    /// See [`Cluster::set_waits_for_limit`].
    pub(crate) waits_for_limit: Cell<bool>,
    /// Whether the user's limit has caused the last `serverBusy`.
    pub(crate) was_limited: Cell<bool>,
    pub(crate) clocks: Clocks,
    /// Tasks that remove the locks of transactions which are over.
    pub(crate) cleanups: Cell<usize>,
    pub(crate) read_budget: ReadBudget,
    pub(crate) replicas: Replicas,
    pub(crate) key_queues: KeyQueues,
    pub(crate) renewals: Renewals,
    pub(crate) leases_since: Cell<Option<Since>>,
    pub(crate) lease_capacity: Capacity,
    /// Whether the cluster is known to have adopted the marks of locks.
    pub(crate) has_lock_marks: Cell<bool>,
    pub(crate) lock_queues: LockQueues,
    /// The connections of watches. Their calls wait, and would use up those of other calls.
    pub(crate) watch_pool: Rc<Pool>,
    pub(crate) watch_slots: Slots,
}

impl Known {
    /// A store said that it stops.
    pub(crate) fn leaves(&self, store: StoreId) {
        self.leaving.borrow_mut().insert(store, now());
    }

    /// Whether a store said so a short while ago. What is sent to it now could be cut off without
    /// an answer.
    pub(crate) fn is_leaving(&self, store: StoreId) -> bool {
        self.leaving.borrow().get(&store).is_some_and(|told| told.elapsed() < LEAVES_WITHIN)
    }

    /// A store that has started since it said that it stops takes calls again.
    pub(crate) fn note_uptime(&self, store: StoreId, uptime: Duration) {
        self.leaving.borrow_mut().retain(|id, told| *id != store || told.elapsed() <= uptime);
    }
}

impl Cluster {
    /// Connects to the cluster of the first of these stores that can be reached, and that belongs
    /// to the cluster that the options name, if they name one. Each is tried once.
    pub fn connect(
        addresses: &[SocketAddr],
        options: Options,
    ) -> LocalBoxFuture<'_, Result<Self, Error>> {
        Self::connect_with(addresses, options, Credentials::default())
    }

    /// The same with certificates or a token. If these have the right to only some prefixes, the
    /// stores run the client's transactions and watches. The credentials also carry the client's
    /// [name](Credentials::with_name) and [priority](Credentials::with_low_priority).
    pub fn connect_with(
        addresses: &[SocketAddr],
        options: Options,
        credentials: Credentials,
    ) -> LocalBoxFuture<'_, Result<Self, Error>> {
        let dialer = Dialer { credentials: credentials.routing(), ..Dialer::default() };
        Box::pin(Self::connect_to_first(addresses, Seeds::new(addresses), options, dialer))
    }

    /// The cluster's id.
    pub fn id(&self) -> u64 {
        self.known.id
    }

    /// How often a store said that it was busy, and was asked again later.
    pub fn busy_count(&self) -> u64 {
        self.known.busy.get()
    }

    /// The same client with another limit on the time of each call.
    #[must_use]
    pub fn with_timeout(&self, call_timeout: Duration) -> Self {
        let options = Options { call_timeout, ..(*self.options).clone() };
        Self { options: Rc::new(options), ..self.clone() }
    }

    /// The same client with connections of its own: what goes over one connection is handled in
    /// turn.
    #[must_use]
    pub fn with_own_connections(&self) -> Self {
        Self { pool: Rc::default(), held_cleanups: Rc::default(), ..self.clone() }
    }

    pub(crate) fn retry(&self) -> Retry {
        Retry::new(self.options.call_timeout)
    }

    /// While this is set, the time in which stores answer `serverBusy` does not count towards a
    /// call's timeout. It is for bulk work of a user who has a limit.
    #[doc(hidden)]
    pub fn set_waits_for_limit(&self, waits: bool) {
        self.known.waits_for_limit.set(waits);
    }

    /// See [`Self::set_waits_for_limit`].
    #[doc(hidden)]
    pub fn waits_for_limit(&self) -> bool {
        self.known.waits_for_limit.get()
    }
}
