//! Assembles the parts of a core, starts them and stops them. It also founds and joins a cluster,
//! and cleans up after an earlier start. No other folder names [`Shard`].
//!
//! A part never holds a higher one. These are all the ways in which it reaches one:
//!
//! | from | to | through |
//! | --- | --- | --- |
//! | `Transport` | `Core` | the `Event`s that `core/transport_events.rs` handles |
//! | `Coordinator` | `ClusterState` | the trait `SystemRegion` |
//! | `ClusterState` | `RegionChanges` | a weak `MergeParticipant`, for the merges that the coordinator plans |
//! | `ClusterState` | `Connections` | a weak `LocalServer`, for the store's calls of itself |
//! | `Driver` | `Monitor` | a function that runs with each tick, and sets the cache's budget |
//!
//! A stop, a merge and a follower's catch-up poll, because every call or message would have to
//! signal their events.

pub(crate) mod found;
pub(crate) mod join;
mod orphans;
mod start;
mod stop;
pub(crate) mod survey;
mod tasks;
pub mod testing;

use crate::agent::ClusterAgent;
use crate::cluster::ClusterState;
use crate::core::live::LiveLimits;
use crate::core::mailbox::Receiver;
use crate::core::router::Router;
use crate::core::{Core, CoreSetup};
use crate::driver::Driver;
use crate::error::ShardError;
use crate::frontend::Frontend;
use crate::frontend::services::admin::SettingsSource;
use crate::frontend::services::admin::counters::HostLines;
use crate::monitor::Monitor;
use crate::monitor::memory::MemoryLimit;
use crate::monitor::report::CoreReport;
use crate::proposals::Proposer;
use crate::reads::Reads;
use crate::region_changes::RegionChanges;
use crate::region_changes::transfer_limits::TransferLimits;
use crate::repair::Repairer;
use futures_util::future::LocalBoxFuture;
use pinion_engine::Engine;
use pinion_types::{CoreId, StoreId};
use std::any::Any;
use std::cell::Ref;
use std::ops::Deref;
use std::rc::{Rc, Weak};

/// One core of a store. It only holds the core's parts, each of which owns its state.
#[derive(Clone)]
pub struct Shard(Rc<Parts>);

/// The parts of a core. Each holds some of those before it, and none after it.
pub struct Parts {
    core: Core,
    reads: Reads,
    proposer: Proposer,
    cluster: ClusterState,
    changes: RegionChanges,
    driver: Driver,
    agent: ClusterAgent,
    repairer: Repairer,
    frontend: Frontend,
    monitor: Monitor,
}

macro_rules! receivers {
    ($($field:ident: $part:ty),*) => {$(
        impl Receiver for $part {
            #[inline]
            fn among(receivers: &dyn Any) -> &Self {
                &receivers.downcast_ref::<Parts>().expect("only a shard makes a core").$field
            }
        }
    )*};
}

receivers! {
    core: Core, cluster: ClusterState, changes: RegionChanges, driver: Driver, agent: ClusterAgent,
    repairer: Repairer, frontend: Frontend, monitor: Monitor
}

impl Deref for Shard {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        &self.0
    }
}

impl Shard {
    fn new(setup: CoreSetup) -> Self {
        Self(Rc::new_cyclic(|this: &Weak<Parts>| {
            let core = Core::new(setup, this.clone());
            let reads = Reads::new(&core);
            let proposer = Proposer::new(&core);
            let cluster = ClusterState::new(&core, &reads, &proposer);
            let changes = RegionChanges::new(&core, &reads, &proposer, &cluster);
            let driver = Driver::new(&core, &proposer, &cluster, &changes);
            let agent = ClusterAgent::new(&core, &reads, &proposer, &cluster, &changes);
            let repairer = Repairer::new(&core, &proposer, &cluster, &changes, &driver);
            let frontend = Frontend::new(
                &core, &reads, &proposer, &cluster, &changes, &driver, &agent, &repairer,
            );
            let monitor = Monitor::new(&core, &reads, &cluster, &changes, &driver, &frontend);
            Parts {
                core,
                reads,
                proposer,
                cluster,
                changes,
                driver,
                agent,
                repairer,
                frontend,
                monitor,
            }
        }))
    }

    /// The number of this core.
    pub fn core(&self) -> CoreId {
        self.core.id()
    }

    /// The store that the core belongs to.
    pub fn store(&self) -> StoreId {
        self.core.store()
    }

    /// The cluster's id.
    pub fn cluster(&self) -> u64 {
        self.core.cluster_id()
    }

    /// The regions of the store, as this core knows them.
    pub fn router(&self) -> Ref<'_, Router> {
        self.core.router()
    }

    /// The core's storage engine.
    pub fn engine(&self) -> &Engine {
        self.core.engine()
    }

    /// The state of the core now. It takes a few passes over the core's regions.
    pub fn report(&self) -> CoreReport {
        self.monitor.report()
    }

    /// Why the core has stopped serving, if it has.
    pub fn failure(&self) -> Option<String> {
        self.core.failure()
    }

    /// Waits until the core stops serving after an error, and returns the reason.
    pub async fn until_failed(&self) -> String {
        self.core.shutdown().until_failed().await
    }

    /// Checks that this store may serve at the addresses `own`.
    ///
    /// # Errors
    /// If it was removed, if it runs elsewhere already, or if `--join` names another cluster.
    pub fn check_is_the_only_one<'a>(
        &'a self,
        own: &'a [String],
    ) -> LocalBoxFuture<'a, Result<(), ShardError>> {
        self.cluster.check_is_the_only_one(own)
    }

    /// Lets a core that accepts connections keep these limits and rates from now on.
    pub fn set_live_limits(&self, limits: LiveLimits) {
        self.core.admission().set_limits(limits.admission);
        self.frontend.gateway().forwarding().set_limits(limits.admission);
        self.core.live().set(&limits);
        self.changes.snapshots().set_store_rate(limits.store_snapshot_bytes_per_second);
        self.core.repair().scrub().set_pace(limits.scrub_bytes_per_second, limits.scrub_interval);
        if let Some(pool) = self.frontend.connections().pool() {
            pool.set_limits(limits.connection);
        }
    }

    /// Bounds the messages and snapshots that the core sends to other stores.
    pub fn set_transfer_limits(&self, limits: TransferLimits) {
        self.core.transport().links().budget().set_bytes_max(limits.links_bytes_max);
        self.changes.snapshots().set_limits(limits);
    }

    /// Lets the cache shrink and new work wait, so that the core's shares keep this limit.
    pub fn set_memory_limit(&self, limit: MemoryLimit) {
        self.monitor.set_memory_limit(limit);
    }

    /// Adds the lines about the process and the machine to the core's statistics.
    pub fn set_host_lines(&self, lines: HostLines) {
        self.frontend.services().counters().set_host(lines);
    }

    /// Lets the core answer the calls about the store's settings.
    pub fn set_settings_source(&self, source: Rc<dyn SettingsSource>) {
        self.frontend.services().set_settings_source(source);
    }
}
