//! Merges that meet a partition, a slow or dead store, or a power cut.

use super::*;
use crate::support::client::with_lease_reads;
use crate::support::interrupted_change::cut_power_at_each_operation;
use crate::support::latency::USUAL_DISK;
use pinion_capnp::{Context, RawRequest, ReadFrom};
use pinion_shard::testing::{self, PeerState};

const MOMENT: Duration = Duration::from_micros(20);

fn peer(store: &Store, region: RegionId) -> Option<PeerState> {
    store.shards().iter().flat_map(testing::peers).find(|peer| peer.region.id == region)
}

fn is_frozen(store: &Store, region: RegionId) -> bool {
    store.shards().iter().any(|shard| testing::is_merging(shard, region))
}

/// Two regions with the key `x` in the right one. Store 1 leads the left one and the system
/// region, and store 2 the right one.
async fn prepare(client: &Client) -> [RegionId; 2] {
    let both = split(client, Zone::Raw, b"m").await;
    for (region, store) in [(RegionId(1), 1), (both[0], 1), (both[1], 2)] {
        client.transfer_leader(region, StoreId(store)).await.unwrap();
    }
    sleep(2 * SECOND).await;
    client.put(FAMILY, b"x", b"old", None).await.unwrap();
    both
}

/// Asks for one attempt of the merge, and waits until the log of a region's leader has grown.
async fn merge_until_proposed(cluster: &Cluster<'_>, regions: [RegionId; 2], index: usize) {
    let shards = cluster.stores[index].shards();
    let is_busy = async || !peer(&cluster.stores[index], regions[index]).unwrap().is_drained;
    assert!(!shards.is_empty() && !is_busy().await);
    let connection = cluster.client(0).await;
    pinion_runtime::spawn(async move {
        drop(connection.ask(&MergeRegions { regions, dry_run: false }).await);
    });
    until("the merge goes on", MOMENT, is_busy).await;
}

fn isolate(cluster: &Cluster<'_>, index: usize) {
    for other in (0..cluster.stores.len()).filter(|other| *other != index) {
        cluster.simulation.block(&cluster.stores[index].host, &cluster.stores[other].host);
        cluster.simulation.block(&cluster.stores[other].host, &cluster.stores[index].host);
    }
}

#[test]
fn the_leader_of_a_merged_region_answers_no_read_by_its_lease() {
    with_lease_reads(async |cluster, client| {
        let both = prepare(client).await;
        merge_until_proposed(cluster, both, 0).await;
        isolate(cluster, 1);
        until("the merge", MOMENT, async || peer(&cluster.stores[0], both[1]).is_none()).await;
        cluster.client(0).await.put(FAMILY, b"x", b"new", None).await.unwrap();
        assert!(peer(&cluster.stores[1], both[1]).unwrap().is_leader);
        let old = cluster.client(1).await;
        let get = async |read_from| {
            let context = Context { region: both[1], read_from, ..Context::default() };
            let call = RawCall::Get { family: FAMILY, key: b"x".into() };
            let request = RawRequest { context: Some(context.into()), ..RawRequest::new(call) };
            let answer = old.call(&request).await;
            assert!(answer.is_err(), "a stale read from {read_from:?}: {answer:?}");
        };
        futures_util::join!(get(ReadFrom::Leader), get(ReadFrom::Replica));
        cluster.simulation.heal_all();
        convergence::demand(cluster, &mut Observer::default()).await;
    });
}

#[test]
fn a_merge_with_a_lagging_replica_is_rolled_back() {
    with_client_of(limits(), async |cluster, client| {
        let both = prepare(client).await;
        merge_until_proposed(cluster, both, 1).await;
        isolate(cluster, 2);
        until("the freeze", MOMENT, async || is_frozen(&cluster.stores[1], both[1])).await;
        client.put(FAMILY, b"x", b"new", None).await.unwrap();
        assert_eq!(borders(client).await.len(), 2, "they merged without a replica");
        cluster.simulation.heal_all();
        convergence::demand(cluster, &mut Observer::default()).await;
        until("no table stays", SECOND, async || !cluster.stores.iter().any(has_staged)).await;
        merge(client, both).await.unwrap();
        assert_eq!(client.get(FAMILY, b"x").await.unwrap().unwrap(), "new");
    });
}

#[test]
fn a_split_of_the_target_ends_the_merge() {
    with_client_of(limits(), async |cluster, client| {
        let both = prepare(client).await;
        merge_until_proposed(cluster, both, 1).await;
        cluster.stores[2].host.set_io_latency(SECOND / 20..SECOND / 19);
        client.split(&[b"c".into()]).await.unwrap();
        cluster.stores[2].host.set_io_latency(USUAL_DISK);
        assert_eq!(client.get(FAMILY, b"x").await.unwrap().unwrap(), "old");
        convergence::demand(cluster, &mut Observer::default()).await;
        assert_eq!(borders(client).await, [&b""[..], b"c", b"m"]);
    });
}

#[test]
fn a_store_that_misses_the_merge_catches_up_by_snapshots() {
    for splits_again in [false, true] {
        with_client_of(limits(), async |cluster, client| {
            let both = prepare(client).await;
            merge_until_proposed(cluster, both, 0).await;
            cluster.cut_power(2);
            client.put(FAMILY, b"x", b"new", None).await.unwrap();
            if splits_again {
                client.split(&[b"m".into()]).await.unwrap();
            }
            fill(client, 0..500).await;
            let before = cluster.snapshots_installed();
            cluster.restart(2, 1).await;
            assert!(is_frozen(&cluster.stores[2], both[1]));
            convergence::demand(cluster, &mut Observer::default()).await;
            assert!(cluster.snapshots_installed() > before);
            assert_eq!(client.get(FAMILY, b"x").await.unwrap().unwrap(), "new");
            until("no table stays", SECOND, async || !cluster.stores.iter().any(has_staged)).await;
        });
    }
}

#[test]
fn a_majority_that_is_lost_during_a_merge_loses_no_key() {
    for (stays, delay) in [(0, 0), (0, 50), (1, 0), (1, 50), (2, 100)] {
        with_client_of(limits(), async |cluster, client| {
            let both = prepare(client).await;
            merge_until_proposed(cluster, both, 0).await;
            sleep(MOMENT * delay).await;
            let lost: Vec<_> = (0..3).filter(|index| *index != stays).collect();
            for index in &lost {
                cluster.cut_power(*index);
            }
            sleep(5 * SECOND).await;
            let (lost, left) = (lost.into_iter().map(Store::id), [cluster.stores[stays].address()]);
            let connect = async || Client::connect(&left, pinion_client::Options::default()).await;
            connect().await.unwrap().recover(&lost.collect::<Vec<_>>()).await.unwrap();
            assert_eq!(connect().await.unwrap().get(FAMILY, b"x").await.unwrap().unwrap(), "old");
        });
    }
}

#[test]
fn a_backup_whose_copies_span_merges_is_restored() {
    with_client_of(limits(), async |cluster, client| {
        let [left, middle] = prepare(client).await;
        let [_, right] = split(client, Zone::Raw, b"w").await;
        let mut copies = Vec::new();
        for (index, store) in cluster.stores.iter().enumerate() {
            if index == 2 {
                merge(client, [left, middle]).await.unwrap();
                merge(client, [left, right]).await.unwrap();
            }
            client.put(FAMILY, b"a", b"", None).await.unwrap();
            sleep(3 * SECOND).await;
            cluster.stop(index).await;
            copies.push(store.host.copy_disk());
            cluster.restart(index, 2).await;
            sleep(5 * SECOND).await;
        }
        (0..3).for_each(|index| cluster.cut_power(index));
        crate::support::observer::allow_forks();
        for (index, copy) in copies.iter().enumerate() {
            cluster.stores[index].host.restore_disk(copy);
            cluster.restart(index, 2).await;
        }
        sleep(5 * SECOND).await;
        convergence::demand(cluster, &mut Observer::default()).await;
        assert_eq!(connect(cluster).await.get(FAMILY, b"x").await.unwrap().unwrap(), "old");
    });
}

#[test]
fn a_power_cut_at_any_step_of_a_merge_loses_nothing() {
    cut_power_at_each_operation(async |client, regions| merge(client, regions).await.is_ok());
}
