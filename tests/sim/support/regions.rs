//! Splits, merges and leader transfers, and the waits for their results.

use super::client::Client;
use super::cluster::Cluster;
use pinion_client::{Error, MergeRegions, RegionInfo};
use pinion_runtime::{now, sleep};
use pinion_shard::testing;
use pinion_types::RegionId;
use pinion_types::key::Zone;
use std::time::Duration;

pub(crate) const STORES: usize = 3;
const SECOND: Duration = Duration::from_secs(1);

/// Waits until the scheduler has spread the leaders. A leader that moves loses its memory.
pub(crate) async fn until_leaders_stay(client: &Client) {
    let mut before = Vec::new();
    loop {
        let regions = client.regions().await.unwrap();
        let leaders: Vec<_> = regions.iter().map(|info| info.leader).collect();
        if leaders == before {
            return;
        }
        before = leaders;
        sleep(Duration::from_secs(2)).await;
    }
}

/// Hands the region of a stored key to another store.
pub(crate) async fn move_leader(client: &Client, stored: &[u8]) {
    let mut regions = client.regions().await.unwrap().into_iter();
    let info = regions.find(|info| info.region.contains(stored)).unwrap();
    let before = info.leader.unwrap().store;
    let next = info.region.peers.iter().find(|peer| peer.store != before).unwrap();
    client.transfer_leader(info.region.id, next.store).await.unwrap();
}

/// The index of the store that issues timestamps, unless it is this one.
fn oracle_but(cluster: &Cluster<'_>, not: Option<usize>) -> Option<usize> {
    let leads = |index: &usize| {
        let shards = cluster.stores[*index].shards();
        let mut peers = shards.iter().flat_map(testing::peers);
        peers.any(|peer| peer.serves && peer.region.contains(&[Zone::System.prefix()]))
    };
    (0..STORES).filter(|index| Some(*index) != not).find(leads)
}

pub(crate) async fn next_oracle(cluster: &Cluster<'_>, not: Option<usize>) -> usize {
    loop {
        if let Some(index) = oracle_but(cluster, not) {
            return index;
        }
        sleep(Duration::from_millis(10)).await;
    }
}

/// Splits a region in two, and waits until the scheduler knows both.
pub(crate) async fn split(client: &Client, zone: Zone, at: &[u8]) -> [RegionId; 2] {
    let made = client.split_in(zone, &[at.to_vec()]).await.unwrap();
    sleep(2 * SECOND).await;
    [made[0].region.id, made[1].region.id]
}

pub(crate) async fn merge(client: &Client, regions: [RegionId; 2]) -> Result<RegionInfo, Error> {
    client.merge(MergeRegions { regions, dry_run: false }).await
}

pub(crate) async fn until(what: &str, look_every: Duration, is_so: impl AsyncFn() -> bool) {
    let begun = now();
    while !is_so().await {
        assert!(begun.elapsed() < look_every * 100 + 30 * SECOND, "{what}");
        sleep(look_every).await;
    }
}
