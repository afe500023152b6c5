//! The RPC interfaces of a core. Each method chooses the part that does its call.
//!
//! - `raw`, `txn`, `watch`: the calls of clients;
//! - `forward`: the choice between this store and the gateway;
//! - `admin`: the calls of administrators;
//! - `link`: the calls of other stores.

pub(crate) mod admin;
mod forward;
mod link;
mod raw;
mod txn;
mod watch;

use crate::agent::ClusterAgent;
use crate::cluster::ClusterState;
use crate::core::Core;
use crate::driver::Driver;
use crate::frontend::calls::Calls;
use crate::frontend::gateway::Gateway;
use crate::frontend::raw::RawCalls;
use crate::frontend::txn::Transactions;
use crate::frontend::usage::Estimator;
use crate::frontend::watch::Watches;
use crate::region_changes::RegionChanges;
use crate::repair::Repairer;
use admin::SettingsSource;
use admin::counters::Counters;
use std::cell::OnceCell;
use std::rc::Rc;

/// A handle to the RPC interfaces of a core.
#[derive(Clone)]
pub(crate) struct CoreServices(Rc<Inner>);

pub(crate) struct Inner {
    core: Core,
    cluster: ClusterState,
    changes: RegionChanges,
    driver: Driver,
    agent: ClusterAgent,
    repairer: Repairer,
    calls: Calls,
    raw: RawCalls,
    txns: Transactions,
    watches: Watches,
    estimator: Estimator,
    gateway: Gateway,
    counters: Counters,
    settings: OnceCell<Rc<dyn SettingsSource>>,
}

deref_to_inner!(CoreServices);

impl CoreServices {
    #[expect(clippy::too_many_arguments, reason = "the services choose among the lower parts")]
    pub(super) fn new(
        core: &Core,
        cluster: &ClusterState,
        changes: &RegionChanges,
        driver: &Driver,
        agent: &ClusterAgent,
        repairer: &Repairer,
        calls: &Calls,
        raw: &RawCalls,
        txns: &Transactions,
        watches: &Watches,
        estimator: &Estimator,
        gateway: &Gateway,
    ) -> Self {
        Self(Rc::new(Inner {
            core: core.clone(),
            cluster: cluster.clone(),
            changes: changes.clone(),
            driver: driver.clone(),
            agent: agent.clone(),
            repairer: repairer.clone(),
            calls: calls.clone(),
            raw: raw.clone(),
            txns: txns.clone(),
            watches: watches.clone(),
            estimator: estimator.clone(),
            gateway: gateway.clone(),
            counters: Counters::default(),
            settings: OnceCell::new(),
        }))
    }

    pub(crate) fn counters(&self) -> &Counters {
        &self.counters
    }
}
