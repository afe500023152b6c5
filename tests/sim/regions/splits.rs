//! Splits with writes in flight, and with a store that gets the region meanwhile.

use crate::support::client::connect;
use crate::support::cluster::{Cluster, Store};
use crate::support::latency::{SLOW_DISK, USUAL_DISK};
use crate::support::prewrites::{lock, prewrite};
use crate::support::scenario::{FAMILY, Scenario, WITHIN, region_of, run_with_replicas};
use crate::support::single_store;
use crate::support::store::limits;
use futures_util::future::join_all;
use pinion_capnp::admin;
use pinion_capnp::client::{Client, ClientError};
use pinion_capnp::{
    Atomicity, Context, OperationResult, Operations, PeerChangeKind, RawCall, RawReply, RawRequest,
    ReadFrom,
};
use pinion_runtime::sim::{Config, run};
use pinion_shard::ShardLimits;
use pinion_shard::testing::{self, PeerState};
use pinion_types::Refusal;
use pinion_types::key::Zone;
use std::cell::Cell;
use std::time::Duration;

const SEEDS: std::ops::Range<u64> = 1..4;
/// Who fills another region of the store, faster than a slow disk takes it.
const FILLERS: usize = 40;
/// Writes to the region while it is being split, one after the other.
const WRITES: u32 = 100;
const WRITE_EVERY: Duration = Duration::from_millis(20);
/// Who writes while a region is split again and again.
const WRITERS: usize = 40;
/// Who reads while a region is split.
const READERS: usize = 20;
/// How long new regions may have no leader. It is less than the least election timeout.
const LED_WITHIN: Duration = Duration::from_millis(300);
/// How long after a peer is made its region is split.
const SPLIT_AFTER_MS_MAX: u64 = 1500;
/// How long after a split the store hears of it that installs a snapshot meanwhile.
const HEARD_AFTER_MS_MAX: u64 = 600;
/// How long a slow disk may take to apply a split, and then to make a second peer.
const SLOW_SPLIT_WITHIN: Duration = Duration::from_secs(40);

fn run_scenario(scenario: impl AsyncFn(Scenario<'_>) + Send + Sync) {
    run_with_replicas(SEEDS, 0, scenario);
}

/// After this refusal a client looks the region up again, and retries.
#[test]
fn a_store_without_the_region_refuses_a_split_as_not_found() {
    run(Config::new(1), |simulation| {
        let by_hand = ShardLimits { replicas: 0, ..limits() };
        let cluster = Cluster::start_with(simulation, &[1; 3], by_hand);
        simulation.block_on(async {
            let split = admin::Split::raw(vec![b"m".to_vec()]);
            let error = cluster.client(2).await.ask(&split).await.unwrap_err();
            assert!(matches!(error, ClientError::Refused(Refusal::NoRegionForKey)), "{error}");
            cluster
                .until_done("a split", async |client: &Client| client.ask(&split).await.ok())
                .await;
        });
    });
}

/// A store that applies the split later must not miss that it is asked for its vote, and a region
/// that moves to another core must not lose its leader.
#[test]
fn the_regions_that_a_split_makes_have_leaders_at_once() {
    for (seed, cores) in [(1, 1), (2, 1), (3, 3), (4, 3)] {
        run(Config::new(seed), |simulation| {
            let cluster = Cluster::start(simulation, &[cores; 3]);
            cluster.wait_for_voters(3);
            simulation.block_on(async {
                let borders = [b"k3", b"k6", b"k9"].map(|key| key.to_vec());
                let split = admin::Split::raw(borders.to_vec());
                let ask = async |client: &Client| client.ask(&split).await.ok();
                cluster.until_done("a split", ask).await;
                let is_split = pinion_runtime::now();
                while borders.iter().any(|border| region_of(&cluster, border).is_none()) {
                    assert!(is_split.elapsed() < LED_WITHIN, "seed {seed}: no leader");
                    pinion_runtime::sleep(Duration::from_millis(5)).await;
                }
            });
        });
    }
}

#[test]
fn a_write_that_waited_for_space_while_its_region_was_split_is_not_lost() {
    run_scenario(async |scenario| {
        let leader = 1;
        scenario.lead_from(leader).await;
        scenario
            .ask("a split", async |client| {
                client.ask(&admin::Split::raw(vec![b"m".to_vec()])).await
            })
            .await;
        let host = &scenario.cluster.stores[leader].host;
        host.set_io_latency(SLOW_DISK);
        let client = scenario.cluster.client(leader).await.with_timeout(4 * WITHIN);
        let is_split = Cell::new(false);
        let split = async {
            scenario
                .ask("a split", async |client| {
                    client.ask(&admin::Split::raw(vec![b"k5".to_vec()])).await
                })
                .await;
            is_split.set(true);
        };
        let meanwhile = async {
            scenario.meet(leader, |peer| peer.is_applying).await;
            let fill = async |filler| {
                while !is_split.get() {
                    // It may be refused: there is no space.
                    drop(
                        client
                            .put(FAMILY, format!("m{filler}").as_bytes(), &[b'v'; 4000], None)
                            .await,
                    );
                }
            };
            // These are behind the key at which the region is split.
            let write = async |number| {
                pinion_runtime::sleep(WRITE_EVERY * number).await;
                let key = format!("k9{number}");
                let written = client.put(FAMILY, key.as_bytes(), b"v", None).await;
                written.is_ok().then_some(key)
            };
            let (_, written) = futures_util::join!(
                join_all((0..FILLERS).map(fill)),
                join_all((0..WRITES).map(write))
            );
            written
        };
        let ((), written) = futures_util::join!(split, meanwhile);
        host.set_io_latency(USUAL_DISK);
        let half = scenario.half_with(b"k9").await;
        for key in written.into_iter().flatten() {
            assert!(half.get(key.as_bytes()).await.is_some(), "{key} was acknowledged");
        }
    });
}

#[test]
fn a_batch_that_is_read_while_its_region_is_split_misses_nothing() {
    run_with_replicas(1..9, 0, async |scenario| {
        let slow = 0;
        scenario.lead_from(1).await;
        for number in 0..300 {
            scenario.put(format!("k{number}").as_bytes(), &[b'v'; 1000]).await;
        }
        let host = &scenario.cluster.stores[slow].host;
        host.set_io_latency(SLOW_DISK);
        let client = scenario.cluster.client(slow).await.with_timeout(4 * WITHIN);
        let is_over = Cell::new(false);
        let read = async |reader: usize| {
            let read_from = ReadFrom::Stale(4 * WITHIN);
            for round in 0.. {
                if is_over.get() {
                    break;
                }
                let mut operations = Operations::default();
                for number in 0..8 {
                    operations.get(
                        FAMILY,
                        format!("k{}", (reader * 7 + round + number * 37) % 300).as_bytes(),
                    );
                }
                let call = RawCall::Batch { operations, atomicity: Atomicity::Whole };
                let context = Context { region: scenario.region, read_from, ..Context::default() };
                let request =
                    RawRequest { context: Some(Box::new(context)), ..RawRequest::new(call) };
                match client.call(&request).await {
                    Ok(RawReply::Results(results)) => {
                        let is_there = |result| matches!(result, OperationResult::Value(_));
                        assert!(results.iter().all(is_there), "a key was not found");
                    }
                    // The region is another by now.
                    _ => pinion_runtime::sleep(WRITE_EVERY).await,
                }
            }
        };
        let split = async {
            scenario
                .ask("a split", async |client| {
                    client.ask(&admin::Split::raw(vec![b"k2".to_vec()])).await
                })
                .await;
            scenario.meet(slow, |peer| peer.region.epoch.version > 1 && !peer.is_applying).await;
            is_over.set(true);
        };
        futures_util::join!(join_all((0..READERS).map(read)), split);
        host.set_io_latency(USUAL_DISK);
    });
}

#[test]
fn writes_to_keys_that_a_split_gives_away_are_not_lost() {
    run_scenario(async |scenario| {
        let leader = 1;
        scenario.lead_from(leader).await;
        let client = scenario.cluster.client(leader).await.with_timeout(WITHIN);
        let is_over = Cell::new(false);
        // Each writes to a key of its own, and says what was acknowledged last.
        let write = async |writer| {
            let key = format!("k9{writer}");
            let mut acknowledged = 0;
            for number in 1u32.. {
                if is_over.get() {
                    break;
                }
                match client.put(FAMILY, key.as_bytes(), &number.to_le_bytes(), None).await {
                    Ok(()) => acknowledged = number,
                    Err(_) => pinion_runtime::sleep(WRITE_EVERY).await,
                }
            }
            (key, acknowledged)
        };
        let splits = async {
            for number in 1..6 {
                let half = scenario.half_with(b"k9").await;
                half.lead_from(leader).await;
                half.ask("a split", async |client| {
                    client.ask(&admin::Split::raw(vec![format!("k{number}").into()])).await
                })
                .await;
            }
            is_over.set(true);
        };
        let (written, ()) = futures_util::join!(join_all((0..WRITERS).map(write)), splits);
        let half = scenario.half_with(b"k9").await;
        for (key, acknowledged) in written {
            let found = half.get(key.as_bytes()).await.map_or(0, |value| {
                u32::from_le_bytes(value.try_into().expect("a value is a number"))
            });
            assert!(
                found >= acknowledged,
                "{key}: {acknowledged} was acknowledged, and {found} is there"
            );
        }
    });
}

#[test]
fn a_store_that_gets_a_region_while_it_is_split_gets_both_halves() {
    run_with_replicas(1..13, 0, async |scenario| {
        let (leader, late, cluster) = (1, 4, scenario.cluster);
        scenario.lead_from(leader).await;
        scenario.remove(late).await;
        scenario.demand_nothing_on(late).await;
        for number in 0..300 {
            scenario.put(format!("k{number}").as_bytes(), &[b'v'; 1000]).await;
        }
        let store = &cluster.stores[late];
        store.host.set_io_latency(SLOW_DISK);
        let split = async {
            // It waits for a snapshot, which is from before the split where that comes late.
            scenario.meet(late, |peer| peer.is_uninitialized).await;
            let after_ms = cluster.simulation.random_u64() % SPLIT_AFTER_MS_MAX;
            pinion_runtime::sleep(Duration::from_millis(after_ms)).await;
            scenario
                .ask("a split", async |client| {
                    client.ask(&admin::Split::raw(vec![b"k2".to_vec()])).await
                })
                .await;
        };
        futures_util::join!(scenario.change(late, PeerChangeKind::AddVoter), split);
        store.host.set_io_latency(USUAL_DISK);
        scenario.demand_on(late, &[(b"k1", &[b'v'; 1000])]).await;
        let half = scenario.half_with(b"k299").await;
        assert_ne!(half.region, scenario.region);
        half.demand_on(late, &[(b"k299", &[b'v'; 1000])]).await;
        assert_eq!(store.failure(), None);
    });
}

#[test]
fn a_store_that_is_split_while_it_installs_gets_both_halves() {
    run_with_replicas(1..25, 0, async |scenario| {
        let (leader, late, cluster) = (1, 4, scenario.cluster);
        scenario.lead_from(leader).await;
        scenario.remove(late).await;
        scenario.demand_nothing_on(late).await;
        for number in 0..300 {
            scenario.put(format!("k{number}").as_bytes(), &[b'v'; 1000]).await;
        }
        let store = &cluster.stores[late];
        store.host.set_io_latency(SLOW_DISK);
        let split = async {
            // It has a snapshot from before the split, and hears of the new half when that is about
            // to count.
            scenario.meet(late, |peer| peer.is_installing).await;
            scenario.part(|index| index == late);
            scenario
                .ask("a split", async |client| {
                    client.ask(&admin::Split::raw(vec![b"k2".to_vec()])).await
                })
                .await;
            let after_ms = cluster.simulation.random_u64() % HEARD_AFTER_MS_MAX;
            pinion_runtime::sleep(Duration::from_millis(after_ms)).await;
            cluster.simulation.heal_all();
        };
        futures_util::join!(scenario.change(late, PeerChangeKind::AddVoter), split);
        store.host.set_io_latency(USUAL_DISK);
        let half = scenario.half_with(b"k299").await;
        half.demand_on(late, &[(b"k299", &[b'v'; 1000])]).await;
        scenario.demand_on(late, &[(b"k1", &[b'v'; 1000])]).await;
        // Nor is anything else on its disk.
        cluster.cut_power(late);
        cluster.restart(late, 1).await;
        half.demand_on(late, &[(b"k299", &[b'v'; 1000])]).await;
        assert_eq!(store.failure(), None);
    });
}

#[test]
fn a_split_of_a_region_that_moves_to_another_core_is_tried_again() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[2]);
        let store = &cluster.stores[0];
        store.host.set_io_latency(SLOW_DISK);
        simulation.block_on(async {
            let options = pinion_client::Options::default();
            let client =
                pinion_client::Cluster::connect(&[store.address()], options).await.unwrap();
            // A new store has all its regions on core 0, and soon moves one.
            let before = client.region(b"k1").await.unwrap().core;
            let begun = pinion_runtime::now();
            while region_of(&cluster, b"k1").is_some() {
                assert!(begun.elapsed() < WITHIN, "the region stays on core {before}");
                pinion_runtime::sleep(WRITE_EVERY).await;
            }
            pinion_runtime::sleep(SLOW_DISK.start).await;
            assert_eq!(client.split(&[b"k5".to_vec()]).await.unwrap().len(), 2);
        });
    });
}

/// A follower reads the locks of the new regions after it has announced that the old one is
/// smaller. Meanwhile their leaders' messages reach all of its cores.
#[test]
fn a_slow_split_makes_each_new_peer_on_one_core() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[3; 3]);
        cluster.wait_for_voters(3);
        simulation.block_on(async {
            let client = connect(&cluster).await;
            let keys: [&[u8]; 8] = [b"b", b"c", b"d", b"e", b"f", b"g", b"h", b"i"];
            lock(&cluster, prewrite(client.timestamp().await.unwrap(), keys[0], &keys)).await;
            let stored = Zone::Transactional.stored_start(keys[0]);
            let peers_of = |store: &Store| -> Vec<_> {
                store.shards().iter().flat_map(testing::peers).collect()
            };
            let leads = |peer: &PeerState| peer.is_leader && peer.region.contains(&stored);
            let slow = cluster.stores.iter().rfind(|it| !peers_of(it).iter().any(leads)).unwrap();
            let count = peers_of(slow).len() + keys.len();
            slow.host.set_io_latency(single_store::SLOW_DISK);
            client.split_in(Zone::Transactional, &keys.map(<[u8]>::to_vec)).await.unwrap();
            let begun = pinion_runtime::now();
            while begun.elapsed() < SLOW_SPLIT_WITHIN {
                pinion_runtime::sleep(WRITE_EVERY).await;
                let second = peers_of(slow).into_iter().find(|peer| peer.is_uninitialized);
                assert_eq!(second.map(|peer| peer.text), None, "a message has made a peer");
            }
            assert_eq!(peers_of(slow).len(), count);
            assert_eq!(slow.failure(), None);
        });
    });
}

#[test]
fn a_store_without_the_system_region_refuses_a_second_split_at_a_border() {
    run_with_replicas(1..2, 0, async |scenario| {
        let index = 4;
        scenario.lead_from(index).await;
        let store = scenario.cluster.client(index).await.with_timeout(WITHIN);
        let split = admin::Split::raw(vec![b"m".to_vec()]);
        store.ask(&split).await.unwrap();
        let peers = testing::peers(&scenario.cluster.stores[index].shards()[0]);
        assert!(peers.iter().all(|peer| !peer.region.contains(&[Zone::System.prefix()])));
        let error = store.ask(&split).await.unwrap_err().to_string();
        assert!(error.contains("begins at this key already"), "{error}");
    });
}
