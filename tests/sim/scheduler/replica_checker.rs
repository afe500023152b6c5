//! What the scheduler does by itself when stores come and go.

use crate::support::cluster::{Cluster, Store};
use crate::support::latency::{SLOW_DISK, USUAL_DISK};
use crate::support::seeds;
use crate::support::store::limits;
use pinion_capnp::admin;
use pinion_capnp::client::Client;
use pinion_capnp::{PeerChange, PeerChangeKind};
use pinion_runtime::sim::{Config, run};
use pinion_shard::{ShardLimits, testing};
use pinion_types::{ColumnFamily, PeerRole, Region, StoreId};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

/// The regions with the stores that lead them, as these see them.
fn led(cluster: &Cluster<'_>) -> Vec<(StoreId, Region)> {
    let indexes = (0..).zip(&cluster.stores);
    let peers = indexes.flat_map(|(index, store)| {
        let shards = store.shards().into_iter();
        shards.flat_map(|shard| testing::peers(&shard)).map(move |peer| (Store::id(index), peer))
    });
    let led = peers.filter(|(_, peer)| peer.serves);
    led.map(|(store, peer)| (store, peer.region)).collect()
}

/// Waits until it holds of all regions.
async fn demand(
    cluster: &Cluster<'_>,
    within: Duration,
    what: &str,
    holds: impl Fn(&[(StoreId, Region)]) -> bool,
) {
    let begun = pinion_runtime::now();
    while !holds(&led(cluster)) {
        assert!(begun.elapsed() < within, "{what}: {:#?}", led(cluster));
        pinion_runtime::sleep(Duration::from_millis(100)).await;
    }
}

/// Whether each region has three voters and nothing else, none of them on this store.
fn is_whole_without(dead: usize) -> impl Fn(&[(StoreId, Region)]) -> bool {
    move |led| {
        !led.is_empty()
            && led.iter().all(|(_, region)| {
                region.peers.len() == 3
                    && region.peers.iter().all(|peer| peer.role == PeerRole::Voter)
                    && region.peer_on(Store::id(dead)).is_none()
            })
    }
}

#[test]
fn a_store_that_stays_away_is_replaced_and_may_return() {
    let seed = seeds::from_environment("PINION_SIM_FROM").unwrap_or(1);
    run(Config::new(seed), |simulation| {
        let cluster = Cluster::start(simulation, &[1; 4]);
        cluster.wait_for_voters(3);
        simulation.block_on(async {
            let client = cluster.client(0).await;
            client.put(ColumnFamily::Default, b"key", b"value", None).await.unwrap();
            let on = |led: &[(StoreId, Region)], index| {
                led.iter().any(|(_, region)| region.peer_on(Store::id(index)).is_some())
            };
            let dead = (1..4).rev().find(|index| on(&led(&cluster), *index)).unwrap();
            cluster.cut_power(dead);
            pinion_runtime::sleep(Duration::from_secs(290)).await;
            assert!(on(&led(&cluster), dead), "it might return");
            let replaced = is_whole_without(dead);
            demand(&cluster, Duration::from_mins(1), "nobody replaces the store", replaced).await;
            cluster.restart(dead, 1).await;
            let away = |index: usize| {
                cluster.stores[index].shards().iter().all(|shard| testing::peers(shard).is_empty())
            };
            pinion_runtime::sleep(Duration::from_secs(20)).await;
            assert!(away(dead), "its old replicas are gone");
            let whole = is_whole_without(dead);
            demand(&cluster, Duration::from_secs(5), "the regions are as they were", whole).await;
        });
    });
}

#[test]
fn a_replica_that_is_removed_by_hand_is_replaced() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[1; 4]);
        cluster.wait_for_voters(3);
        simulation.block_on(async {
            for (leader, region) in led(&cluster) {
                let follower = region.peers.iter().find(|peer| peer.store != leader).unwrap();
                let gone = PeerChange { store: follower.store, kind: PeerChangeKind::Remove };
                let index = usize::try_from(leader.0 - 1).unwrap();
                let client = cluster.client(index).await.with_timeout(Duration::from_secs(20));
                let call = admin::ChangePeers { region: region.id, changes: vec![gone] };
                client.ask(&call).await.unwrap();
            }
            let whole = is_whole_without(usize::MAX - 1);
            demand(&cluster, Duration::from_secs(20), "a region lacks a voter", whole).await;
        });
    });
}

#[test]
fn a_store_with_a_full_disk_hands_its_leaders_over() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[1; 3]);
        cluster.wait_for_voters(3);
        simulation.block_on(async {
            let leads = |index: usize| {
                move |led: &[(StoreId, Region)]| led.iter().any(|(id, _)| *id == Store::id(index))
            };
            let minute = Duration::from_mins(1);
            demand(&cluster, minute, "store 3 leads nothing", leads(2)).await;
            cluster.stores[2].host.set_disk_size(Some(1 << 20));
            let gone = |led: &[(StoreId, Region)]| led.len() == 3 && !leads(2)(led);
            demand(&cluster, Duration::from_secs(2), "a full store leads", gone).await;
            cluster.stores[2].host.set_disk_size(None);
            demand(&cluster, 2 * minute, "the leaders do not return", leads(2)).await;
        });
    });
}

#[test]
fn a_store_with_a_slow_disk_hands_its_leaders_over() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[1; 3]);
        cluster.wait_for_voters(3);
        simulation.block_on(async {
            let leads = |index: usize| {
                move |led: &[(StoreId, Region)]| led.iter().any(|(id, _)| *id == Store::id(index))
            };
            let minute = Duration::from_mins(1);
            demand(&cluster, minute, "store 3 leads nothing", leads(2)).await;
            let ends = Cell::new(false);
            let write = async {
                let mut number = 0_u32;
                while !ends.get() {
                    let key = (number % 100).to_le_bytes();
                    let put = async |client: &Client| {
                        client.put(ColumnFamily::Default, &key, b"value", None).await.ok()
                    };
                    cluster.until_done("a put", put).await;
                    number += 1;
                }
            };
            let look = async {
                cluster.stores[2].host.set_io_latency(SLOW_DISK);
                let gone = |led: &[(StoreId, Region)]| led.len() == 3 && !leads(2)(led);
                demand(&cluster, Duration::from_secs(2), "a slow store leads", gone).await;
                cluster.stores[2].host.set_io_latency(USUAL_DISK);
                demand(&cluster, 2 * minute, "the leaders do not return", leads(2)).await;
                ends.set(true);
            };
            futures_util::join!(write, look);
        });
    });
}

#[test]
fn regions_that_arrive_are_spread_over_the_cores() {
    run(Config::new(1), |simulation| {
        let mut cluster = Cluster::start(simulation, &[1]);
        simulation.block_on(async {
            let keys = (b'b'..b'n').map(|key| vec![key]).collect();
            let split = admin::Split { keys, zone: pinion_types::key::Zone::Raw };
            cluster.client(0).await.ask(&split).await.unwrap();
        });
        cluster.add_store(4);
        cluster.add_store(4);
        cluster.wait_for_voters(3);
        simulation.block_on(async {
            pinion_runtime::sleep(Duration::from_secs(20)).await;
            for index in [1, 2] {
                let shards = cluster.stores[index].shards();
                let counts: Vec<usize> =
                    shards.iter().map(|shard| testing::peers(shard).len()).collect();
                assert!(counts.iter().all(|count| (3..=5).contains(count)), "{counts:?}");
            }
        });
    });
}

#[test]
fn leaders_are_spread_and_return_to_a_store_that_was_restarted() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[1; 3]);
        cluster.wait_for_voters(3);
        simulation.block_on(async {
            let keys = (b'b'..b'h').map(|key| vec![key]).collect();
            let split = admin::Split { keys, zone: pinion_types::key::Zone::Raw };
            let ask = async |client: &Client| client.ask(&split).await.ok();
            cluster.until_done("a split", ask).await;
            let is_even = |led: &[(StoreId, Region)]| {
                let mut leaders: BTreeMap<StoreId, usize> =
                    (0..3).map(|index| (Store::id(index), 0)).collect();
                for (leader, _) in led {
                    *leaders.entry(*leader).or_default() += 1;
                }
                let (most, least) = (leaders.values().max(), leaders.values().min());
                led.len() >= 9 && most.copied() <= least.map(|least| least + 1)
            };
            let minute = Duration::from_mins(1);
            demand(&cluster, minute, "a store leads more than others", is_even).await;
            cluster.cut_power(2);
            pinion_runtime::sleep(Duration::from_secs(5)).await;
            cluster.restart(2, 1).await;
            demand(&cluster, 3 * minute, "the leaders do not return", is_even).await;
        });
    });
}

/// Of two voters one is replaced, and the leader loses its power at that moment. The other voters
/// may not know yet that the change is committed: then they need the vote of the one that leaves.
#[test]
fn a_removed_voter_stays_until_the_others_know_of_it() {
    for seed in crate::support::seeds::fixed(1..=20) {
        run(Config::new(seed), |simulation| {
            let by_hand = ShardLimits { replicas: 0, ..limits() };
            let cluster = Cluster::start_with(simulation, &[1; 3], by_hand);
            simulation.block_on(async {
                let client = cluster.client(0).await.with_timeout(Duration::from_secs(20));
                client.put(ColumnFamily::Default, b"key", b"value", None).await.unwrap();
                let region = led(&cluster)
                    .iter()
                    .find(|(_, region)| region.contains(b"rkey"))
                    .map(|(_, region)| region.id)
                    .unwrap();
                let change = async |changes: &[(usize, PeerChangeKind)]| {
                    let change = |(index, kind): &(usize, PeerChangeKind)| PeerChange {
                        store: Store::id(*index),
                        kind: *kind,
                    };
                    let changes = changes.iter().map(change).collect();
                    client.ask(&admin::ChangePeers { region, changes }).await
                };
                // The stores hear of each other first.
                while change(&[(1, PeerChangeKind::AddVoter)]).await.is_err() {
                    pinion_runtime::sleep(Duration::from_millis(100)).await;
                }
                pinion_runtime::sleep(Duration::from_secs(1)).await;
                let is_gone = async || {
                    let has_region = || {
                        let shards = cluster.stores[1].shards();
                        let peers = shards.iter().flat_map(testing::peers);
                        peers.into_iter().any(|peer| peer.region.id == region)
                    };
                    while has_region() {
                        pinion_runtime::sleep(Duration::from_micros(20)).await;
                    }
                };
                let replaced = [(2, PeerChangeKind::AddVoter), (1, PeerChangeKind::Remove)];
                // The answer may come, or not.
                let _ = futures_util::future::join(change(&replaced), async {
                    is_gone().await;
                    cluster.cut_power(0);
                })
                .await;
                cluster.restart(0, 1).await;
                demand(&cluster, Duration::from_secs(20), "the region has no leader", |led| {
                    led.iter().any(|(_, there)| there.id == region)
                })
                .await;
            });
        });
    }
}
