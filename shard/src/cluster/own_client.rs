//! A store as a client of its own cluster.

use crate::cluster::ClusterState;
use crate::cluster::pipe::Pipe;
use crate::transport::Dialer;
use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use pinion_capnp::Client;
use pinion_client::{Cluster, Error};
use pinion_types::Refusal;
use std::rc::{Rc, Weak};

/// Serves the calls that a core makes of its own store.
pub(crate) trait LocalServer {
    /// Opens a connection for the core itself, which has all rights.
    fn open_pipe(self: Rc<Self>) -> Pipe;
}

impl ClusterState {
    /// Lets the core's own clients reach this store.
    pub(crate) fn set_local_server(&self, server: Weak<dyn LocalServer>) {
        self.local_server.get_or_init(|| server);
    }
}

/// Connects to the cluster of a core, through that core. It needs no address of its own store.
pub(crate) fn connect(cluster: &ClusterState) -> LocalBoxFuture<'_, Result<Cluster, Error>> {
    connect_with_priority(cluster, false)
}

/// The same for a client whose calls may have a low priority.
pub(crate) fn connect_with_priority(
    cluster: &ClusterState,
    is_low: bool,
) -> LocalBoxFuture<'_, Result<Cluster, Error>> {
    // The core may own the client.
    let weak = Rc::downgrade(&cluster.0);
    let open = move |store| {
        let cluster = weak.upgrade().map(ClusterState).ok_or(Refusal::ShuttingDown);
        async move {
            let cluster = cluster?;
            let connection = if store == cluster.core.store() {
                let server = cluster.local_server.get().and_then(Weak::upgrade);
                let server = server.ok_or(Refusal::ShuttingDown)?;
                Client::over(server.open_pipe()).await?
            } else {
                Dialer::new(cluster.core.transport(), store).client(cluster.core.id()).await?.0
            };
            if is_low {
                connection.describe("", true)?;
            }
            Ok(connection)
        }
        .boxed_local()
    };
    let location = (cluster.core.store(), cluster.core.id());
    let routes = cluster.core.transport().reachability().route_changes();
    let credentials = cluster.core.credentials();
    let connecting = Cluster::within(location, Rc::new(open), Some(routes), credentials);
    Box::pin(async move {
        let client = connecting.await?;
        let weak = Rc::downgrade(&cluster.0);
        client.avoid_stores(Box::new(move |store| {
            weak.upgrade().is_some_and(|it| it.core.transport().reachability().is_silent(store))
        }));
        Ok(client)
    })
}

/// Lets the calls of a core's client end at once, if they lack a leader while the store is cut off.
pub(crate) fn refuse_when_cut_off(cluster: &ClusterState, client: &Cluster) {
    let weak = Rc::downgrade(&cluster.0);
    client.give_up_while(Box::new(move || {
        weak.upgrade().is_some_and(|it| it.core.transport().reachability().is_cut_off())
    }));
}
