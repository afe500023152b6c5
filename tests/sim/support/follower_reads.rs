//! Transactional reads that only a follower may answer.

use super::cluster::{Cluster, Store};
use bytes::Bytes;
use pinion_capnp::txn::{GetKeys, Header, InRegion};
use pinion_capnp::{ClientError, Context, ReadFrom};
use pinion_client::{Refusal, Timestamp};
use pinion_shard::testing;
use pinion_txn::Key;
use pinion_types::RegionId;

/// The region of the key `a`, and the index of its leader.
pub(crate) fn leader(cluster: &Cluster<'_>) -> (RegionId, usize) {
    let led = |(index, store): (usize, &Store)| {
        let mut peers = store.shards().into_iter().flat_map(|shard| testing::peers(&shard));
        let peer = peers.find(|peer| peer.serves && peer.region.contains(Key::new(b"a").stored()));
        Some((peer?.region.id, index))
    };
    cluster.stores.iter().enumerate().find_map(led).unwrap()
}

/// Reads the key `a` on a follower, without a second try at the leader.
pub(crate) async fn on_follower(
    cluster: &Cluster<'_>,
    at: Timestamp,
) -> Result<Option<Bytes>, ClientError> {
    let (region, leader) = leader(cluster);
    let context = Context { region, read_from: ReadFrom::Replica, ..Context::default() };
    let header = Header { context: Some(Box::new(context)), ..Header::default() };
    let command = GetKeys { keys: vec![Key::new(b"a")], read_ts: Some(at) };
    let follower = cluster.client((leader + 1) % 3).await;
    Ok(follower.ask_txn(&InRegion { header, command }).await?.unwrap().remove(0).value)
}

pub(crate) fn is_sent_to_leader(read: &Result<Option<Bytes>, ClientError>) -> bool {
    matches!(read, Err(ClientError::Refused(Refusal::NotLeader { .. })))
}
