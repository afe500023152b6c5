//! A store as a client of its own cluster.

use crate::core::Shard;
use futures_util::future::LocalBoxFuture;
use pinion_client::{Cluster, Error, Options};
use pinion_runtime::net::resolve_all;
use pinion_types::Refusal;

/// Connects to the cluster of a core, through its own store if that can be reached.
pub fn connect(shard: &Shard) -> LocalBoxFuture<'_, Result<Cluster, Error>> {
    Box::pin(async move {
        let others = shard.0.links.records().into_iter().map(|record| record.addresses);
        let options = Options { cluster: Some(shard.cluster()), ..Options::default() };
        let mut last = Refusal::Internal("no store is known".to_owned()).into();
        // The name of a store that is gone may not resolve.
        for names in std::iter::once(shard.own_addresses()).chain(others) {
            let connected = match resolve_all(&names).await {
                Ok(addresses) => {
                    Cluster::connect_with(
                        &addresses,
                        options.clone(),
                        shard.0.security.credentials(),
                    )
                    .await
                }
                Err(error) => Err(Refusal::Internal(error.to_string()).into()),
            };
            match connected {
                Ok(cluster) => return Ok(cluster),
                Err(error) => last = error,
            }
        }
        Err(last)
    })
}
