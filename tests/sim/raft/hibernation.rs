//! Hibernating regions, and the messages that busy regions share.

use crate::support::client::{Client, begin, connect, with_client_of};
use crate::support::cluster::{Cluster, Store};
use crate::support::scenario::{FAMILY, STORES, Scenario, WITHIN, run_with_replicas};
use crate::support::store::limits;
use futures_util::future::join_all;
use pinion_capnp::PeerChangeKind;
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{now, sleep};
use pinion_shard::{Shard, ShardLimits, testing};
use pinion_types::key::Zone;
use std::time::Duration;

fn run_scenario(scenario: impl AsyncFn(Scenario<'_>) + Send + Sync) {
    run_with_replicas(1..4, 0, async |told| {
        told.lead_from(1).await;
        told.put(b"k1", b"v1").await;
        told.until_hibernating(STORES).await;
        scenario(told).await;
    });
}

impl Scenario<'_> {
    fn hibernating_peers(&self) -> usize {
        shards(self.cluster).filter(|shard| testing::is_hibernating(shard, self.region)).count()
    }

    async fn until_hibernating(&self, peers: usize) {
        self.wait_for("hibernating peers", || (self.hibernating_peers() == peers).then_some(()))
            .await;
    }

    async fn successor_of(&self, old: usize) -> usize {
        self.wait_for("another leader", || self.leader_among(self.region, |it| it != old)).await
    }
}

fn shards(cluster: &Cluster<'_>) -> impl Iterator<Item = Shard> {
    cluster.stores.iter().flat_map(Store::shards)
}

/// The messages that all stores send during `work`, and their frames.
async fn sent_during<T>(cluster: &Cluster<'_>, work: impl Future<Output = T>) -> (u64, u64) {
    let sent = || {
        let each = shards(cluster).map(|shard| testing::messages_sent(&shard));
        each.fold((0, 0), |sum, sent| (sum.0 + sent.0, sum.1 + sent.1))
    };
    let before = sent();
    work.await;
    (sent().0 - before.0, sent().1 - before.1)
}

/// Waits until all regions but the system region hibernate, and stay so.
async fn until_all_hibernate(cluster: &Cluster<'_>) -> u64 {
    let is_hibernating = |shard: Shard| {
        let mut peers = testing::peers(&shard).into_iter().map(|peer| peer.region);
        peers.all(|region| region.start.is_empty() || testing::is_hibernating(&shard, region.id))
    };
    let count = || shards(cluster).map(|shard| testing::hibernation_count(&shard)).sum();
    for _ in 0..20 {
        let before = count();
        sleep(3 * WITHIN).await;
        if shards(cluster).all(is_hibernating) && count() == before {
            return before;
        }
    }
    panic!("the regions do not stay in hibernation");
}

/// Runs a test on three stores of one core, with a hibernating region for each key.
fn with_regions(count: u16, test: impl AsyncFnOnce(&Cluster<'_>, &Client, &[Vec<u8>]) + Send) {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[1; 3]);
        cluster.wait_for_voters(3);
        simulation.block_on(async {
            let client = connect(&cluster).await;
            let keys: Vec<_> = (0..count).map(|number| number.to_be_bytes().to_vec()).collect();
            for some in keys.chunks(16) {
                client.split(some).await.unwrap();
            }
            until_all_hibernate(&cluster).await;
            test(&cluster, &client, &keys).await;
        });
    });
}

async fn put_all(client: &Client, keys: &[Vec<u8>]) {
    join_all(keys.iter().map(async |key| client.put(FAMILY, key, b"v", None).await.unwrap())).await;
}

#[test]
fn idle_regions_send_nothing_and_take_writes_after_a_store_dies() {
    with_regions(64, async |cluster, client, keys| {
        // The system region has ten heartbeats a second for each follower, and their responses.
        let (messages, _) = sent_during(cluster, sleep(Duration::from_secs(10))).await;
        assert!(messages <= 420, "{messages} messages");
        cluster.end_incarnation(0);
        cluster.stores[0].host.kill();
        let begun = now();
        // The client must see its connection end, or its writes would have unknown outcomes.
        sleep(Duration::from_millis(10)).await;
        put_all(client, keys).await;
        assert!(begun.elapsed() < WITHIN, "{:?}", begun.elapsed());
    });
}

#[test]
fn an_entry_costs_two_messages_for_each_follower_and_regions_share_frames() {
    with_regions(64, async |cluster, client, keys| {
        put_all(client, keys).await;
        let rounds = async {
            for _ in 0..20 {
                put_all(client, keys).await;
            }
        };
        let begun = now();
        let (messages, frames) = sent_during(cluster, rounds).await;
        let heartbeats = u64::try_from(begun.elapsed().as_millis() / 100 + 2).unwrap();
        assert!(messages <= (20 + heartbeats) * 65 * 4, "{messages} messages");
        assert!(frames * 8 < messages, "{frames} frames for {messages} messages");
    });
}

#[test]
fn a_write_wakes_a_region_for_a_few_heartbeats_and_a_read_for_a_second() {
    with_regions(64, async |cluster, client, keys| {
        let cost = async |work| {
            let until_hibernating = async {
                Box::into_pin(work).await;
                sleep(WITHIN).await;
            };
            sent_during(cluster, until_hibernating).await.0
        };
        let idle = cost(Box::new(async {}) as Box<dyn Future<Output = ()> + '_>).await;
        // A round of heartbeats takes four messages, and so does an entry.
        let rounds = |messages: u64| (messages - idle) / (64 * 4);
        let written = rounds(cost(Box::new(put_all(client, keys))).await);
        assert!(written <= 7, "{written} rounds");
        let read = async { drop(client.batch_get(FAMILY, keys).await.unwrap()) };
        let read = rounds(cost(Box::new(read)).await);
        assert!(read >= 10, "{read} rounds");
    });
}

#[test]
fn a_new_client_looks_up_the_regions_of_a_batch_in_few_round_trips() {
    with_regions(128, async |cluster, client, keys| {
        client.batch_get(FAMILY, keys).await.unwrap();
        let time_of = async |step| {
            let (client, begun) = (connect(cluster).await, now());
            for some in keys.chunks(step) {
                assert_eq!(client.batch_get(FAMILY, some).await.unwrap().first_error(), None);
            }
            begun.elapsed()
        };
        // A key alone takes two round trips.
        let (together, alone) = (time_of(keys.len()).await, time_of(1).await);
        assert!(together * 8 < alone, "{together:?} and {alone:?} of simulated time");
    });
}

#[test]
fn a_hibernating_region_elects_a_leader_when_its_store_dies() {
    run_scenario(async |scenario| {
        scenario.cluster.cut_power(1);
        scenario.successor_of(1).await;
        scenario.put(b"k1", b"v2").await;
        scenario.until_hibernating(STORES - 1).await;
    });
}

#[test]
fn a_hibernating_region_elects_a_leader_when_its_leader_stops_on_a_live_store() {
    run_scenario(async |scenario| {
        testing::doubt(&scenario.cluster.stores[1].shards()[0], scenario.region);
        scenario.successor_of(1).await;
    });
}

#[test]
fn a_hibernating_leader_reads_nothing_by_a_lease_that_has_run_out() {
    run_scenario(async |scenario| {
        sleep(WITHIN).await;
        let (asked, host) = (scenario.cluster.client(1).await, &scenario.cluster.stores[1].host);
        host.pause();
        scenario.part(|index| index == 1);
        let new = scenario.successor_of(1).await;
        scenario.cluster.client(new).await.put(FAMILY, b"k1", b"v2", None).await.unwrap();
        // The old leader still takes the other stores for live.
        host.resume();
        let read = asked.get(FAMILY, b"k1").await;
        assert!(read.is_err(), "a replaced leader has answered {read:?}");
    });
}

#[test]
fn reads_wake_a_hibernating_region_without_an_election() {
    run_scenario(async |scenario| {
        let applied = scenario.applied_on(1);
        for index in [1, 3] {
            sleep(WITHIN).await;
            assert_eq!(scenario.hibernating_peers(), STORES);
            assert_eq!(scenario.get_on(index, b"k1").await.as_deref(), Some(&b"v1"[..]));
            scenario.until_hibernating(0).await;
        }
        assert_eq!((scenario.leader().await, scenario.applied_on(1)), (1, applied));
    });
}

#[test]
fn a_hibernating_leader_without_a_quorum_steps_down() {
    run_scenario(async |scenario| {
        scenario.part(|index| index == 1);
        let leads = || scenario.leader_among(scenario.region, |index| index == 1).is_some();
        scenario.wait_for("the end of its leadership", || (!leads()).then_some(())).await;
    });
}

#[test]
fn a_hibernating_region_wakes_for_a_learner_that_comes_back_behind() {
    run_scenario(async |scenario| {
        scenario.change(4, PeerChangeKind::AddLearner).await;
        scenario.until_hibernating(STORES).await;
        scenario.cluster.stores[4].host.pause();
        scenario.part(|index| index == 4);
        scenario.put(b"k1", b"v2").await;
        sleep(WITHIN).await;
        assert_eq!(scenario.hibernating_peers(), STORES);
        scenario.cluster.simulation.heal_all();
        scenario.cluster.stores[4].host.resume();
        let has_all = || (scenario.applied_on(4) == scenario.applied_on(1)).then_some(());
        scenario.wait_for("the learner's entries", has_all).await;
    });
}

#[test]
fn safe_points_advance_while_regions_hibernate() {
    let limits = ShardLimits { retention: Duration::from_secs(2), ..limits() };
    with_client_of(limits, async |cluster, client| {
        client.split_in(Zone::Transactional, &[b"b".to_vec(), b"c".to_vec()]).await.unwrap();
        let transaction = begin(client).await;
        for key in [b"a", b"b", b"c"] {
            transaction.put(key, b"v").unwrap();
        }
        transaction.commit().await.unwrap();
        let hibernations = until_all_hibernate(cluster).await;
        let (later, begun) = (client.timestamp().await.unwrap(), now());
        while client.safe_points().await.unwrap().gc <= later {
            assert!(begun.elapsed() < 4 * WITHIN, "the safe point stands still");
            client.timestamp().await.unwrap();
            sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(until_all_hibernate(cluster).await, hibernations, "a region has woken");
    });
}
