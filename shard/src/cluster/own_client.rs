//! A store as a client of its own cluster.

use crate::core::Shard;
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
    let open = move || {
        let pipe = core.upgrade().and_then(|core| Some(core.connections.server()?.open_pipe()));
        async move { Client::over(pipe.ok_or(Refusal::ShuttingDown)?).await }.boxed_local()
    };
    Cluster::within((shard.store(), shard.core()), Rc::new(open), shard.0.security.credentials())
}
