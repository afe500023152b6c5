//! The connections of clients and of other stores, once the core accepts them.
//!
//! - `accept`: the listener, and the permits of connections;
//! - `spread`, `tunnel`: connections that go on to another core or store;
//! - `handshakes`: connections that are not served yet;
//! - `server`: the task of each connection;
//! - `closes`: the connections that the core ends.

mod accept;
mod closes;
mod handshakes;
pub(crate) mod server;
mod spread;
mod tunnel;

use crate::cluster::ClusterState;
use crate::core::Core;
use crate::frontend::calls::Calls;
use crate::frontend::services::CoreServices;
use closes::Closes;
use pinion_capnp_server::{Activity, Pool};
use server::CoreServer;
use std::cell::{OnceCell, RefCell};
use std::rc::{Rc, Weak};

/// A handle to the connections that a core accepts.
#[derive(Clone)]
pub(crate) struct Connections(Rc<Inner>);

pub(crate) struct Inner {
    core: Core,
    cluster: ClusterState,
    calls: Calls,
    services: CoreServices,
    /// All cores of the store have a clone.
    activity: RefCell<Activity>,
    /// The listener and the connections own it.
    server: OnceCell<Weak<CoreServer>>,
    closes: Closes,
}

deref_to_inner!(Connections);

impl Connections {
    pub(super) fn new(
        core: &Core,
        cluster: &ClusterState,
        calls: &Calls,
        services: &CoreServices,
    ) -> Self {
        Self(Rc::new(Inner {
            core: core.clone(),
            cluster: cluster.clone(),
            calls: calls.clone(),
            services: services.clone(),
            activity: RefCell::default(),
            server: OnceCell::new(),
            closes: Closes::default(),
        }))
    }

    /// The accepted connections, once the core accepts any.
    pub(crate) fn pool(&self) -> Option<&Rc<Pool>> {
        self.calls.pool()
    }

    /// Lets the connections see the activity of those of the other cores.
    pub(crate) fn share_activity(&self, activity: Activity) {
        self.activity.replace(activity);
    }

    pub(crate) fn closes(&self) -> &Closes {
        &self.closes
    }

    fn server(&self) -> Option<Rc<CoreServer>> {
        self.server.get()?.upgrade()
    }
}
