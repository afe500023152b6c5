//! Disk space: that of deleted keys and replaced values comes back, and a snapshot gets that
//! of an old copy.

use crate::support::client::{begin, read, with_client_of};
use crate::support::cluster::{Cluster, Store};
use crate::support::data::noise;
use crate::support::scenario::{FAMILY, Scenario, run_with_limits};
use crate::support::store::{SEGMENT_BYTES, limits};
use pinion_capnp::PeerChangeKind;
use pinion_client::{Cluster as Client, Options};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{now, sleep};
use pinion_shard::ShardLimits;
use pinion_shard::testing::{self, PeerState};
use std::time::Duration;

const KEYS: u64 = 150;
const VALUE_BYTES: usize = 8 << 10;
const DATA_BYTES: u64 = KEYS * VALUE_BYTES as u64;
const WITHIN: Duration = Duration::from_mins(1);

async fn wait_until(what: &str, is_so: impl Fn() -> bool) {
    let deadline = now() + WITHIN;
    while !is_so() {
        assert!(now() < deadline, "{what} in time");
        sleep(Duration::from_millis(100)).await;
    }
}

fn table_bytes(store: &Store) -> u64 {
    let files = store.host.files();
    files.iter().filter(|(path, _)| path.contains(".sst")).map(|(_, bytes)| bytes).sum()
}

fn peer_on(scenario: &Scenario<'_>, index: usize) -> Option<PeerState> {
    let shards = scenario.cluster.stores[index].shards();
    shards.iter().flat_map(testing::peers).find(|peer| peer.region.id == scenario.region)
}

#[test]
fn deleted_transactional_keys_free_their_space_on_all_stores() {
    let limits = ShardLimits { retention: Duration::from_secs(15), ..limits() };
    with_client_of(limits, async |cluster, client| {
        for (first, is_put) in [(0, true), (1, false)] {
            for number in first..KEYS {
                let (transaction, key) = (begin(client).await, number.to_be_bytes());
                match is_put {
                    true => transaction.put(&key[..], &noise(VALUE_BYTES)[..]).unwrap(),
                    false => transaction.delete(&key[..]).unwrap(),
                }
                transaction.commit().await.unwrap();
            }
        }
        let full = cluster.stores.iter().filter(|store| table_bytes(store) > DATA_BYTES / 2);
        assert!(full.count() >= 3, "the past is kept");
        let is_small = |store| table_bytes(store) < DATA_BYTES / 50;
        wait_until("room", || cluster.stores.iter().all(is_small)).await;
        assert_eq!(read(client, &[0; 8]).await.map(|value| value.len()), Some(VALUE_BYTES));
    });
}

async fn write_all(scenario: &Scenario<'_>, keys: u64) {
    for number in 0..keys {
        scenario.put(&number.to_be_bytes(), &noise(VALUE_BYTES)).await;
    }
}

#[test]
fn values_that_shrank_free_their_space_on_all_stores() {
    run_scenario(100 * DATA_BYTES, async |scenario| {
        let stores = &scenario.cluster.stores[..3];
        assert!(stores.iter().all(|store| table_bytes(store) > DATA_BYTES / 2));
        for number in 0..KEYS {
            scenario.put(&number.to_be_bytes(), b"small").await;
        }
        wait_until("room", || stores.iter().all(|store| table_bytes(store) < DATA_BYTES / 20))
            .await;
    });
}

/// Runs a scenario on three voters with data. The one at index 2 has so many bytes of free space.
fn run_scenario(free_bytes: u64, scenario: impl AsyncFn(Scenario<'_>) + Send + Sync) {
    run_with_limits(1..2, ShardLimits { replicas: 0, ..limits() }, async |told| {
        told.lead_from(0).await;
        told.remove(3).await;
        told.remove(4).await;
        write_all(&told, KEYS).await;
        sleep(Duration::from_secs(1)).await;
        let host = &told.cluster.stores[2].host;
        host.set_disk_size(Some(host.disk_used() + free_bytes));
        scenario(told).await;
    });
}

/// That voter is cut off, and needs a snapshot of which two thirds fit.
fn run_with_outdated_follower(scenario: impl AsyncFn(Scenario<'_>) + Send + Sync) {
    run_scenario(DATA_BYTES * 2 / 3, async |told| {
        told.part(|index| index == 2);
        // Until its links have ended, entries would only be late.
        sleep(Duration::from_secs(4)).await;
        write_all(&told, KEYS).await;
        scenario(told).await;
    });
}

async fn demand_caught_up(scenario: &Scenario<'_>) {
    let applied = peer_on(scenario, 0).unwrap().applied;
    let has_all = |peer: PeerState| peer.applied >= applied && !peer.is_doubted;
    wait_until("a follower with all data", || peer_on(scenario, 2).is_some_and(has_all)).await;
}

#[test]
fn a_follower_without_space_for_two_copies_is_filled_again() {
    run_with_outdated_follower(async |scenario| {
        let (old, value) = (peer_on(&scenario, 2).unwrap().own, scenario.get(&[0; 8]).await);
        scenario.cluster.simulation.heal_all();
        demand_caught_up(&scenario).await;
        assert_ne!(peer_on(&scenario, 2).unwrap().own, old);
        scenario.lead_from(2).await;
        assert_eq!(scenario.get(&[0; 8]).await, value);
    });
}

#[test]
fn a_follower_without_any_space_is_filled_again_when_keys_are_deleted() {
    run_scenario(0, async |scenario| {
        write_all(&scenario, 4 * KEYS).await;
        sleep(Duration::from_secs(2)).await;
        let from = 10_u64.to_be_bytes();
        scenario.ask("a deletion", async |it| it.delete_range(FAMILY, &from, b"z").await).await;
        demand_caught_up(&scenario).await;
        let is_small = |store| table_bytes(store) < DATA_BYTES / 4;
        wait_until("room", || scenario.cluster.stores.iter().all(is_small)).await;
    });
}

#[test]
fn an_outdated_follower_that_the_quorum_needs_keeps_its_copy() {
    run_with_outdated_follower(async |scenario| {
        let old = peer_on(&scenario, 2).unwrap();
        scenario.cluster.cut_power(1);
        scenario.cluster.simulation.heal_all();
        sleep(WITHIN / 3).await;
        let kept = peer_on(&scenario, 2).unwrap();
        assert_eq!((kept.own, kept.applied, kept.is_doubted), (old.own, old.applied, false));
        scenario.cluster.stores[2].host.set_disk_size(None);
        demand_caught_up(&scenario).await;
        scenario.put(b"k1", b"two voters serve").await;
    });
}

#[test]
fn a_snapshot_that_loses_its_space_does_not_keep_the_disk_full() {
    run_scenario(DATA_BYTES, async |scenario| {
        scenario.demand_nothing_on(3).await;
        let host = &scenario.cluster.stores[3].host;
        let received = || -> u64 {
            let files = host.files();
            files.iter().filter(|(path, _)| path.contains("/incoming/")).map(|file| file.1).sum()
        };
        host.set_io_latency(Duration::from_millis(10)..Duration::from_millis(11));
        scenario.change(3, PeerChangeKind::AddLearner).await;
        wait_until("a part of the snapshot", || received() > DATA_BYTES / 8).await;
        host.set_disk_size(Some(host.disk_used()));
        wait_until("its removal", || received() == 0).await;
        assert_eq!(peer_on(&scenario, 3).unwrap().applied.0, 0);
        host.set_disk_size(None);
        wait_until("the data", || peer_on(&scenario, 3).unwrap().applied.0 > KEYS).await;
    });
}

/// With larger segments, the follower stops taking entries before its log is full.
#[test]
fn a_follower_whose_log_is_full_takes_no_turns_until_it_has_space() {
    run(Config::new(1), |simulation| {
        SEGMENT_BYTES.set(32 << 10);
        let cluster = Cluster::start(simulation, &[1, 1, 1]);
        cluster.wait_for_voters(3);
        simulation.block_on(async {
            let addresses: Vec<_> = cluster.stores.iter().map(Store::address).collect();
            let client = Client::connect(&addresses, Options::default()).await.unwrap();
            let full = &cluster.stores[2];
            let log = full.shards()[0].engine().log().clone();
            full.host.set_disk_size(Some(0));
            let mut puts_past_full = 0;
            for number in 0..1000_u64 {
                client.put(FAMILY, &number.to_be_bytes(), &[b'v'; 1000], None).await.unwrap();
                puts_past_full += u32::from(!log.takes_records());
            }
            assert!(puts_past_full > 100, "the log has not filled");
            assert_eq!(full.failure(), None, "no shortage ends a core");
            full.host.set_disk_size(None);
            crate::support::convergence::demand(
                &cluster,
                &mut crate::support::observer::Observer::default(),
            )
            .await;
        });
    });
}
