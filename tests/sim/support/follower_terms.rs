//! Gets that carry a follower's term, as those of a forwarding store do.

use super::cluster::Store;
use super::scenario::FAMILY;
use bytes::Bytes;
use pinion_capnp::raw::{OperationBatch, Progress, RegionOperations};
use pinion_capnp::{Client as Connection, Context, Operation, OperationKind, OperationResult};
use pinion_shard::testing::{self, PeerState};
use pinion_types::key::Zone;
use pinion_types::{PeerId, Region, Term};
use std::time::Duration;

/// The store's peer of the region that has a raw key.
pub(crate) fn peer_of(store: &Store, key: &[u8]) -> PeerState {
    let stored = Zone::Raw.stored(key);
    let mut peers = store.shards().into_iter().flat_map(|shard| testing::peers(&shard));
    peers.find(|it| !it.is_uninitialized && it.region.contains(&stored)).unwrap()
}

/// The value of a key that exists. `None` if the store skips the get.
pub(crate) async fn get_with_term(
    connection: &Connection,
    region: &Region,
    key: &[u8],
    (follower, term): (PeerId, Term),
) -> Option<Bytes> {
    let context = Context { region: region.id, epoch: Some(region.epoch), ..Context::default() };
    let mut gets = RegionOperations::default();
    gets.push(context, Operation { family: FAMILY, key, kind: OperationKind::Get });
    let mut call = OperationBatch::batch(gets, Duration::from_millis(10));
    call.follower_terms.push((region.id, follower, term));
    let answer = connection.each(&call).await.unwrap();
    match (answer.progress[0], answer.results.at(0)) {
        (Progress::Skipped, _) => None,
        (Progress::Finished, OperationResult::Value(value)) => Some(value.to_vec().into()),
        other => panic!("{other:?}"),
    }
}
