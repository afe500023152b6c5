//! The side of a core that callers see: connections, the RPC interfaces, and the routes of calls.
//!
//! - `calls`: what the calls of all kinds share;
//! - `raw`, `txn`, `watch`, `usage`: the calls that this store executes;
//! - `gateway`: the calls whose regions other cores lead;
//! - `services`: the RPC interfaces;
//! - `connections`: the accepted connections, and how they end.

mod calls;
pub(crate) mod connections;
pub(crate) mod gateway;
mod raw;
pub(crate) mod services;
mod txn;
mod usage;
mod watch;

use crate::agent::ClusterAgent;
use crate::cluster::ClusterState;
use crate::core::Core;
use crate::driver::Driver;
use crate::proposals::Proposer;
use crate::reads::Reads;
use crate::region_changes::RegionChanges;
use crate::repair::Repairer;
use connections::Connections;
use gateway::forwarding::Forwarding;
use pinion_runtime::Semaphore;
use services::admin::SettingsSource;
use services::admin::counters::Counters;
use std::cell::OnceCell;
use std::ops::Deref;
use std::rc::Rc;
use txn::expected_keys::ExpectedKeys;
use txn::outcomes::TxnOutcomes;
use watch::recent_ranges::RecentRanges;

/// A handle to the connections of a core, and to the calls that it serves.
#[derive(Clone)]
pub(crate) struct Frontend(Rc<Inner>);

pub(crate) struct Inner {
    core: Core,
    reads: Reads,
    proposer: Proposer,
    cluster: ClusterState,
    changes: RegionChanges,
    driver: Driver,
    agent: ClusterAgent,
    repairer: Repairer,
    connections: Connections,
    forwarding: Forwarding,
    /// Calls in progress that other cores have sent here, or that this core has forwarded.
    calls_of_others: Semaphore,
    expected_keys: ExpectedKeys,
    recent_ranges: RecentRanges,
    /// The calls of watches that run on this core.
    watch_calls: Semaphore,
    txn_outcomes: TxnOutcomes,
    counters: Counters,
    settings: OnceCell<Rc<dyn SettingsSource>>,
}

impl Deref for Frontend {
    type Target = Inner;

    #[inline]
    fn deref(&self) -> &Inner {
        &self.0
    }
}

impl Frontend {
    #[expect(clippy::too_many_arguments, reason = "the services reach every lower part")]
    pub(crate) fn new(
        core: &Core,
        reads: &Reads,
        proposer: &Proposer,
        cluster: &ClusterState,
        changes: &RegionChanges,
        driver: &Driver,
        agent: &ClusterAgent,
        repairer: &Repairer,
    ) -> Self {
        Self(Rc::new(Inner {
            core: core.clone(),
            reads: reads.clone(),
            proposer: proposer.clone(),
            cluster: cluster.clone(),
            changes: changes.clone(),
            driver: driver.clone(),
            agent: agent.clone(),
            repairer: repairer.clone(),
            connections: Connections::default(),
            forwarding: Forwarding::new(core.limits().admission),
            calls_of_others: Semaphore::default(),
            expected_keys: ExpectedKeys::default(),
            recent_ranges: RecentRanges::new(core.limits().admission.bytes_max / 4),
            watch_calls: Semaphore::default(),
            txn_outcomes: TxnOutcomes::default(),
            counters: Counters::default(),
            settings: OnceCell::default(),
        }))
    }

    pub(crate) fn connections(&self) -> &Connections {
        &self.connections
    }

    pub(crate) fn forwarding(&self) -> &Forwarding {
        &self.forwarding
    }

    pub(crate) fn recent_ranges(&self) -> &RecentRanges {
        &self.recent_ranges
    }

    /// How many watches read or wait at the regions that this core leads.
    pub(crate) fn watch_count(&self) -> usize {
        self.watch_calls.taken()
    }

    pub(crate) fn counters(&self) -> &Counters {
        &self.counters
    }
}
