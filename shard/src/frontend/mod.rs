//! The side of a core that callers see: connections, the RPC interfaces, and the routes of calls.
//!
//! - `connections`, `closes`, `drain`: the accepted connections, and how they end;
//! - `services`: the RPC interfaces; `counters`: the figures that a benchmark reads;
//! - `request`: the routes of a raw request; `expected_keys`: prefetching for calls;
//! - `gateway`, `forwarding`: the calls whose regions other cores lead, and their admission;
//! - `recent_ranges`: the ranges of watches between their calls;
//! - `txn_outcomes`: the counts of the transactions that clients run themselves.

pub(crate) mod closes;
pub(crate) mod connections;
pub(crate) mod counters;
mod drain;
pub(crate) mod expected_keys;
pub(crate) mod forwarding;
pub(crate) mod gateway;
mod recent_ranges;
pub(crate) mod request;
pub(crate) mod services;
mod txn_outcomes;

use crate::agent::ClusterAgent;
use crate::cluster::ClusterState;
use crate::core::Core;
use crate::driver::Driver;
use crate::proposals::Proposer;
use crate::reads::Reads;
use crate::region_changes::RegionChanges;
use crate::repair::Repairer;
use connections::Connections;
use counters::Counters;
use expected_keys::ExpectedKeys;
use forwarding::Forwarding;
use pinion_runtime::Semaphore;
use recent_ranges::RecentRanges;
use services::admin::SettingsSource;
use std::cell::OnceCell;
use std::ops::Deref;
use std::rc::Rc;
use txn_outcomes::TxnOutcomes;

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
