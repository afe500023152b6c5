//! A core's connections to the other stores.
//!
//! - `stores`: their addresses;
//! - `reachability`: whether each is up, and by which route; `liveness` and `probes` find that out;
//! - `clocks`: their wall clocks, and the cluster's time;
//! - `dial`, `meet`, `tunnels`: how connections are opened;
//! - `links`, `relay`: the connections that carry Raft messages;
//! - `features`, `formats`: what the other stores support.
//!
//! The transport cannot reach regions, the engine or the mailbox. It reports [`Event`]s instead.

mod clocks;
mod dial;
mod features;
mod formats;
mod links;
mod liveness;
mod meet;
mod probes;
mod reachability;
mod relay;
mod stores;
mod tunnels;

pub(crate) use dial::{ASK_TIMEOUT, Dialer};
pub(crate) use formats::too_old;
pub(crate) use meet::{connect, is_any, meet};
pub(crate) use probes::PROBE_EVERY;
pub(crate) use reachability::Probed;

use crate::replica::roster::{Roster, StoreLiveness};
use pinion_security::{Credentials, Gate};
use pinion_types::{CoreId, PeerId, RegionId, StoreId};
use std::cell::Cell;
use std::rc::{Rc, Weak};
use std::sync::Arc;

pub(crate) struct Transport {
    store: StoreId,
    core: CoreId,
    cluster: Cell<u64>,
    credentials: Credentials,
    /// A handle for background tasks. The transport has no `Rc` of its own, which would cost every
    /// message an indirection.
    this: Weak<dyn AsRef<Self>>,
    report: Box<dyn Fn(Event)>,
    is_stopping: Cell<bool>,
    stores: stores::Stores,
    reachability: reachability::Reachability,
    detector: liveness::FailureDetector,
    clocks: clocks::Clocks,
    tunnels: tunnels::Tunnels,
    links: links::Links,
    relay: relay::Relay,
    features: features::KnownFeatures,
    formats: formats::LinkFormats,
}

/// Something that the transport's owner must handle at once.
pub(crate) enum Event {
    /// The transports of all other cores must apply this update.
    ForOtherCores(Arc<dyn Fn(&Transport) + Send + Sync>),
    /// The transport of core 0 must apply this update.
    ForFirstCore(Box<dyn FnOnce(&Transport) + Send>),
    MessageLost(RegionId, PeerId),
    LivenessChanged {
        store: StoreId,
        before: StoreLiveness,
        now: StoreLiveness,
    },
}

impl Transport {
    pub(crate) fn new(
        (cluster, store, core): (u64, StoreId, CoreId),
        (credentials, gate): (Credentials, Option<Gate>),
        roster: Rc<Roster>,
        this: Weak<dyn AsRef<Self>>,
        report: impl Fn(Event) + 'static,
    ) -> Self {
        Self {
            store,
            core,
            cluster: Cell::new(cluster),
            credentials,
            this,
            report: Box::new(report),
            is_stopping: Cell::new(false),
            stores: stores::Stores::default(),
            reachability: reachability::Reachability::new(roster.clone()),
            clocks: clocks::Clocks::new(roster.clock.clone(), gate),
            detector: liveness::FailureDetector::new(roster),
            tunnels: tunnels::Tunnels::default(),
            links: links::Links::default(),
            relay: relay::Relay::default(),
            features: features::KnownFeatures::default(),
            formats: formats::LinkFormats::default(),
        }
    }

    pub(crate) fn cluster(&self) -> u64 {
        self.cluster.get()
    }

    pub(crate) fn store(&self) -> StoreId {
        self.store
    }

    pub(crate) fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// A store with its version, for the refusal of a call that it does not know.
    pub(crate) fn with_version(&self, store: StoreId) -> String {
        match self.reachability().probed().version(store) {
            Some(version) => format!("store {store} of version {version}"),
            None => format!("store {store}"),
        }
    }

    pub(crate) fn stores(&self) -> &stores::Stores {
        &self.stores
    }

    pub(crate) fn reachability(&self) -> &reachability::Reachability {
        &self.reachability
    }

    pub(crate) fn links(&self) -> &links::Links {
        &self.links
    }

    pub(crate) fn relay(&self) -> &relay::Relay {
        &self.relay
    }

    fn on_other_cores(&self, update: impl Fn(&Self) + Send + Sync + 'static) {
        (self.report)(Event::ForOtherCores(Arc::new(update)));
    }

    fn on_all_cores(&self, update: impl Fn(&Self) + Send + Sync + 'static) {
        update(self);
        self.on_other_cores(update);
    }

    fn on_first_core(&self, update: impl FnOnce(&Self) + Send + 'static) {
        match self.core {
            CoreId(0) => update(self),
            _ => (self.report)(Event::ForFirstCore(Box::new(update))),
        }
    }

    fn spawn(&self, task: impl AsyncFnOnce(&Self) + 'static) {
        if let Some(this) = self.this.upgrade() {
            pinion_runtime::spawn(async move { task((*this).as_ref()).await });
        }
    }
}
