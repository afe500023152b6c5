//! Rows of the course that go step by step. [`super::course`] has those with random faults, and
//! [`super::membership`] those about members.

use crate::support::cluster::Store;
use crate::support::latency::FAR;
use crate::support::scenario::{
    FAMILY, STORES, Scenario, WITHIN, region_of, run_with_limits, run_with_replicas,
};
use crate::support::store::{REPLICAS, limits};
use futures_util::future::join_all;
use pinion_capnp::admin;
use pinion_capnp::client::ClientError;
use pinion_capnp::{PeerChangeKind, RawCall, Refusal};
use pinion_shard::{ShardLimits, testing};
use pinion_types::key::Zone;
use pinion_types::{Epoch, StoreId};
use std::time::Duration;

const SEEDS: std::ops::Range<u64> = 1..3;
/// Entries that a log keeps, where it is to be short.
const SHORT_LOG_ENTRIES: u64 = 20;

fn run_scenario(scenario: impl AsyncFn(Scenario<'_>) + Send + Sync) {
    run_with_replicas(SEEDS, REPLICAS, scenario);
}

#[test]
fn test_transfer_leader_3b() {
    run_scenario(async |scenario| {
        for index in 0..STORES {
            scenario.transfer(Store::id(index)).await;
            scenario
                .wait_for("the new leader", || {
                    scenario.leader_among(scenario.region, |there| there == index)
                })
                .await;
        }
    });
}

#[test]
fn test_one_partition_2b() {
    run_scenario(async |scenario| {
        scenario.put(b"k1", b"v1").await;
        // The leader is with the majority: the minority hears of nothing.
        let leader = scenario.leader().await;
        let few = [(leader + 1) % STORES, (leader + 2) % STORES];
        scenario.part(|index| few.contains(&index));
        scenario.put(b"k1", b"changed").await;
        assert_eq!(scenario.get(b"k1").await.as_deref(), Some(&b"changed"[..]));
        scenario.cluster.simulation.heal_all();
        // The leader is with the minority: the others have another, and what it says does not
        // count.
        let old = scenario.leader().await;
        let few = [old, (old + 1) % STORES];
        let alone = scenario.cluster.client(old).await;
        scenario.part(|index| few.contains(&index));
        let new = scenario
            .wait_for("another leader", || {
                scenario.leader_among(scenario.region, |index| !few.contains(&index))
            })
            .await;
        scenario.cluster.client(new).await.put(FAMILY, b"k1", b"again", None).await.unwrap();
        // At once: soon it knows itself that it leads no more.
        assert!(alone.get(FAMILY, b"k1").await.is_err(), "a minority answered a read");
        assert!(alone.put(FAMILY, b"k1", b"never", None).await.is_err(), "a minority took a write");
        scenario.cluster.simulation.heal_all();
        scenario.transfer(Store::id(old)).await;
        assert_eq!(
            scenario.get(b"k1").await.as_deref(),
            Some(&b"again"[..]),
            "the old leader has caught up"
        );
    });
}

#[test]
fn test_one_split_3b() {
    run_scenario(async |scenario| {
        let lone = (scenario.leader().await + 1) % STORES;
        scenario.part(|index| index == lone);
        for number in 0..100 {
            scenario.put(format!("k{number:02}").as_bytes(), &[b'v'; 100]).await;
        }
        let whole = scenario.region_at(scenario.region).await;
        scenario
            .ask("a split", async |client| {
                client.ask(&admin::Split::raw(vec![b"k50".to_vec()])).await
            })
            .await;
        let left = scenario.wait_for("the left half", || region_of(scenario.cluster, b"k10")).await;
        let right =
            scenario.wait_for("the right half", || region_of(scenario.cluster, b"k60")).await;
        assert_ne!(left, right);
        let halves = [scenario.region_at(left).await, scenario.region_at(right).await];
        assert_eq!(halves[0].end, halves[1].start);
        assert_eq!(halves[0].end, Zone::Raw.stored(b"k50"));
        let next = Epoch { version: whole.epoch.version + 1, ..whole.epoch };
        assert_eq!(
            halves.each_ref().map(|half| half.epoch),
            [next; 2],
            "both are of the next version"
        );
        // A key of the right half, asked of the left one.
        let get = |key: &[u8]| RawCall::Get { family: FAMILY, key: key.to_vec() };
        for key in [b"k50", b"k60"] {
            let asked = scenario.call_region(left, None, get(key)).await;
            assert!(
                matches!(asked, Err(ClientError::Refused(Refusal::KeyNotInRegion { .. }))),
                "{asked:?}"
            );
        }
        // Who knows the region as it was learns what it is, though its key is still there.
        let put =
            RawCall::Put { family: FAMILY, key: b"k10".to_vec(), value: b"v".to_vec(), ttl: None };
        for call in [get(b"k10"), put] {
            let asked = scenario.call_region(left, Some(whole.epoch), call.clone()).await;
            match asked {
                Err(ClientError::Refused(Refusal::EpochNotMatch { current })) => {
                    assert_eq!(current, [halves[0].clone()]);
                }
                other => panic!("an old epoch was answered with {other:?}"),
            }
            scenario.call_region(left, Some(next), call).await.unwrap();
        }
        scenario.cluster.simulation.heal_all();
        scenario
            .wait_for("the store that was alone catches up", || {
                let shards = scenario.cluster.stores[lone].shards();
                let mut peers = shards.iter().flat_map(testing::peers);
                peers.any(|peer| peer.region.id == right && !peer.is_uninitialized).then_some(())
            })
            .await;
    });
}

#[test]
fn test_one_snapshot_2c() {
    run_scenario(async |scenario| {
        let lone = (scenario.leader().await + 1) % STORES;
        let installed = || {
            let shards = scenario.cluster.stores[lone].shards();
            shards.iter().map(|shard| shard.engine().statistics().snapshots_installed).sum::<u64>()
        };
        scenario.put(b"k1", b"v1").await;
        scenario.put(b"k2", b"v2").await;
        let before = installed();
        scenario.part(|index| index == lone);
        // The log is kept for those who can be reached.
        pinion_runtime::sleep(WITHIN).await;
        for number in 0..300 {
            scenario.put(format!("k{number}").as_bytes(), &[b'v'; 1000]).await;
        }
        scenario.ask("a delete", async |client| client.delete(FAMILY, b"k2").await).await;
        scenario.cluster.simulation.heal_all();
        scenario.wait_for("a snapshot", || (installed() > before).then_some(())).await;
        // What the snapshot brought is there after a power cut, too.
        scenario.cluster.cut_power(lone);
        scenario.cluster.restart(lone, 1).await;
        scenario.transfer(Store::id(lone)).await;
        assert_eq!(scenario.get(b"k2").await, None);
        assert_eq!(scenario.get(b"k1").await.as_deref(), Some(&[b'v'; 1000][..]));
    });
}

#[test]
fn a_learner_and_a_stranger_are_not_given_leadership() {
    run_scenario(async |scenario| {
        scenario.put(b"k1", b"v1").await;
        let leader = scenario.leader().await;
        let learner = (leader + 1) % STORES;
        scenario.change(learner, PeerChangeKind::AddLearner).await;
        for (to, said) in [(Store::id(learner), "no voter"), (StoreId(99), "no peer on store 99")] {
            let leader = scenario.leader().await;
            let asked = scenario
                .cluster
                .client(leader)
                .await
                .ask(&admin::TransferLeader { region: scenario.region, to })
                .await;
            let refused = asked.unwrap_err().to_string();
            assert!(refused.contains(said), "{refused}");
            assert_eq!(scenario.leader().await, leader);
        }
        scenario.put(b"k1", b"v2").await;
    });
}

#[test]
fn a_log_is_compacted_again_after_a_transfer_that_came_to_nothing() {
    let entries_max = SHORT_LOG_ENTRIES;
    let limits = ShardLimits { replicas: 0, log_entries_max: entries_max, ..limits() };
    run_with_limits(SEEDS, limits, async |scenario| {
        let (leader, paused, cluster) = (1, 2, scenario.cluster);
        scenario.lead_from(leader).await;
        let client = cluster.client(leader).await.with_timeout(WITHIN);
        let host = |index: usize| &cluster.stores[index].host;
        host(paused).pause();
        for index in (0..STORES).filter(|index| *index != leader) {
            cluster.simulation.set_network_delay(host(leader), host(index), FAR..FAR + FAR / 10);
        }
        // Each is an entry of its own. The log is kept for the paused store until that counts as
        // unreachable, which is during the transfer. Then the log is due to be compacted.
        let swap = async |number| {
            let key = format!("k{number}");
            client.compare_and_swap(FAMILY, key.as_bytes(), None, b"v", None).await
        };
        let transfer = async {
            pinion_runtime::sleep(FAR / 2).await;
            assert!(
                client
                    .ask(&admin::TransferLeader { region: scenario.region, to: Store::id(paused) })
                    .await
                    .is_err()
            );
        };
        let (swapped, ()) = futures_util::join!(join_all((0..entries_max * 2).map(swap)), transfer);
        assert!(swapped.iter().any(Result::is_ok), "entries are committed meanwhile: {swapped:?}");
        host(paused).resume();
        cluster.simulation.heal_all();
        let log = cluster.stores[leader].shards().remove(0).engine().log().clone();
        for number in 0..entries_max * 6 {
            scenario.put(format!("k{number}").as_bytes(), b"v").await;
        }
        let entries = log.last_index(scenario.region).0 - log.first_index(scenario.region).0;
        assert!(entries < 5 * entries_max, "the log holds {entries} entries");
    });
}

#[test]
fn a_transfer_succeeds_only_if_its_target_is_elected() {
    run_with_replicas(SEEDS, 0, async |scenario| {
        let (leader, target, cluster) = (1, 2, scenario.cluster);
        let host = |index: usize| &cluster.stores[index].host;
        scenario.lead_from(leader).await;
        scenario.put(b"k1", b"v1").await;
        // The target's request for votes deposes the leader, and reaches no other voter.
        for other in (0..STORES).filter(|index| ![leader, target].contains(index)) {
            cluster.simulation.block(host(target), host(other));
        }
        let transfer = admin::TransferLeader { region: scenario.region, to: Store::id(target) };
        let answer = cluster.client(leader).await.with_timeout(2 * WITHIN).ask(&transfer).await;
        assert!(matches!(answer, Err(ClientError::Refused(_))), "{answer:?}");
        assert_ne!(scenario.leader().await, target);

        cluster.simulation.heal_all();
        let client = crate::support::hosts::connect(host(0)).await;
        client.transfer_leader(scenario.region, Store::id(target)).await.unwrap();
        assert_eq!(scenario.leader_among(scenario.region, |_| true), Some(target));
    });
}

#[test]
fn a_leader_that_hands_over_does_not_confirm_a_transfer_to_itself() {
    run_with_replicas(SEEDS, 0, async |scenario| {
        let (leader, next, cluster) = (1, 2, scenario.cluster);
        let host = |index: usize| &cluster.stores[index].host;
        scenario.lead_from(leader).await;
        cluster.simulation.set_network_delay(host(leader), host(next), FAR..FAR + FAR / 10);
        let client = cluster.client(leader).await.with_timeout(WITHIN);
        let transfer = async |index, after| {
            pinion_runtime::sleep(after).await;
            client
                .ask(&admin::TransferLeader { region: scenario.region, to: Store::id(index) })
                .await
        };
        let (away, stay) =
            futures_util::join!(transfer(next, Duration::ZERO), transfer(leader, FAR / 2));
        assert!(away.is_ok() && stay.is_err(), "{away:?}, {stay:?}");
    });
}
