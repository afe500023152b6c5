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
    // The core may own the client.
    let core = Rc::downgrade(&shard.0);
    let open = move |store| {
        let shard = core.upgrade().map(Shard).ok_or(Refusal::ShuttingDown);
        async move {
            let shard = shard?;
            if store != shard.store() {
                return Ok(Dialer::new(&shard.0.transport, store).client(shard.core()).await?.0);
            }
            let server = shard.0.connections.server().ok_or(Refusal::ShuttingDown)?;
            Client::over(server.open_pipe()).await
        }
        .boxed_local()
    };
    let (place, routes) =
        ((shard.store(), shard.core()), shard.0.transport.reachability().route_changes());
    Cluster::within(place, Rc::new(open), Some(routes), shard.0.security.credentials())
}
