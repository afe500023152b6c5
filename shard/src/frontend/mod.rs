//! The side of a core that callers see. [`Frontend`] only assembles its parts.
//!
//! Each folder is a layer, and may use only those above it in this table. `raw`, `txn` and
//! `gateway` do not use each other: the services choose among them.
//!
//! | folder | owner | content |
//! | --- | --- | --- |
//! | `calls` | [`Calls`] | admission, and the rules that calls of all kinds share |
//! | `raw` | [`RawCalls`] | the three routes of raw calls on this store |
//! | `txn` | [`Transactions`] | the reads and commands of transactions on this store |
//! | `watch` | [`Watches`] | reading the changes of the regions that this store leads |
//! | `usage` | [`Estimator`] | estimates of what ranges of keys hold |
//! | `gateway` | [`Gateway`] | forwarded calls, and the transactions that the store runs |
//! | `services` | [`CoreServices`] | the RPC interfaces |
//! | `connections` | [`Connections`] | accepting, serving and closing connections |

/// Lets the code in a part's folder reach the private fields through the part's handle.
macro_rules! deref_to_inner {
    ($handle:ty) => {
        impl std::ops::Deref for $handle {
            type Target = Inner;

            #[inline]
            fn deref(&self) -> &Inner {
                &self.0
            }
        }
    };
}

mod calls;
pub(crate) mod connections;
mod gateway;
mod raw;
pub(crate) mod services;
mod txn;
mod usage;
mod watch;

use crate::agent::ClusterAgent;
use crate::cluster::ClusterState;
use crate::core::Core;
use crate::core::mailbox::Receiver;
use crate::driver::Driver;
use crate::proposals::Proposer;
use crate::reads::Reads;
use crate::region_changes::RegionChanges;
use crate::repair::Repairer;
use calls::Calls;
use connections::Connections;
use gateway::Gateway;
use raw::RawCalls;
use services::CoreServices;
use std::any::Any;
use std::rc::Rc;
use txn::Transactions;
use usage::Estimator;
use watch::Watches;

/// A handle to the connections of a core, and to the calls that it serves.
#[derive(Clone)]
pub(crate) struct Frontend(Rc<Inner>);

struct Inner {
    connections: Connections,
    services: CoreServices,
    gateway: Gateway,
    watches: Watches,
    txns: Transactions,
    raw: RawCalls,
    calls: Calls,
}

/// Lets messages between cores name these parts.
macro_rules! receivers {
    ($($field:ident: $part:ty),*) => {$(
        impl Receiver for $part {
            #[inline]
            fn among(receivers: &dyn Any) -> &Self {
                &Frontend::among(receivers).0.$field
            }
        }
    )*};
}

receivers! {
    connections: Connections, services: CoreServices, gateway: Gateway, watches: Watches,
    txns: Transactions, raw: RawCalls, calls: Calls
}

impl Frontend {
    #[expect(clippy::too_many_arguments, reason = "its parts reach every lower one")]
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
        let calls = Calls::new(core, reads);
        let raw = RawCalls::new(core, reads, proposer, &calls);
        let txns = Transactions::new(core, reads, proposer, cluster, &calls);
        let watches = Watches::new(core, reads, cluster, &calls, &txns);
        let estimator = Estimator::new(core, &calls);
        let gateway = Gateway::new(core, cluster, &calls);
        let services = CoreServices::new(
            core, cluster, changes, driver, agent, repairer, &calls, &raw, &txns, &watches,
            &estimator, &gateway,
        );
        let connections = Connections::new(core, cluster, &calls, &services);
        Self(Rc::new(Inner { connections, services, gateway, watches, txns, raw, calls }))
    }

    pub(crate) fn connections(&self) -> &Connections {
        &self.0.connections
    }

    pub(crate) fn services(&self) -> &CoreServices {
        &self.0.services
    }

    pub(crate) fn gateway(&self) -> &Gateway {
        &self.0.gateway
    }

    pub(crate) fn watches(&self) -> &Watches {
        &self.0.watches
    }

    pub(crate) fn calls(&self) -> &Calls {
        &self.0.calls
    }
}
