//! A store as a client of its own cluster.

use crate::core::Shard;
use crate::transport::Dialer;
use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use pinion_capnp::Client;
use pinion_client::{Cluster, Error};
use pinion_types::Refusal;
use std::rc::Rc;

/// Connects to the cluster of a core, through that core. It needs no address of its own store.
pub fn connect(shard: &Shard) -> LocalBoxFuture<'_, Result<Cluster, Error>> {
    connect_with_priority(shard, false)
}

/// The same for a client whose calls may have a low priority.
#[doc(hidden)]
pub fn connect_with_priority(
    shard: &Shard,
    is_low: bool,
) -> LocalBoxFuture<'_, Result<Cluster, Error>> {
    // The core may own the client.
    let core = Rc::downgrade(&shard.0);
    let open = move |store| {
        let shard = core.upgrade().map(Shard).ok_or(Refusal::ShuttingDown);
        async move {
            let shard = shard?;
            let connection = if store == shard.store() {
                let server = shard.0.connections.server().ok_or(Refusal::ShuttingDown)?;
                Client::over(server.open_pipe()).await?
            } else {
                Dialer::new(&shard.0.transport, store).client(shard.core()).await?.0
            };
            if is_low {
                connection.describe("", true)?;
            }
            Ok(connection)
        }
        .boxed_local()
    };
    let (place, routes) =
        ((shard.store(), shard.core()), shard.0.transport.reachability().route_changes());
    let credentials = shard.0.security.credentials();
    let connecting = Cluster::within(place, Rc::new(open), Some(routes), credentials);
    Box::pin(async move {
        let cluster = connecting.await?;
        let core = Rc::downgrade(&shard.0);
        cluster.avoid_stores(Box::new(move |store| {
            core.upgrade().is_some_and(|core| core.transport.reachability().is_silent(store))
        }));
        Ok(cluster)
    })
}

/// Lets the calls of a core's client end at once, if they lack a leader while the store is cut off.
#[doc(hidden)]
pub fn refuse_when_cut_off(shard: &Shard, cluster: &Cluster) {
    let core = Rc::downgrade(&shard.0);
    cluster.give_up_while(Box::new(move || {
        core.upgrade().is_some_and(|core| core.transport.reachability().is_cut_off())
    }));
}
