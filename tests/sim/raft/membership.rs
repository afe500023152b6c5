//! Membership changes on stores that leave them to the operator: rows of the course, and
//! regressions.

use crate::support::cluster::Store;
use crate::support::latency::{SLOW_DISK, USUAL_DISK};
use crate::support::scenario::{STORES, Scenario, WITHIN, region_of, run_with_replicas};
use pinion_capnp::admin;
use pinion_capnp::client::ClientError;
use pinion_capnp::{PeerChange, PeerChangeKind};
use pinion_shard::testing::{self};
use pinion_types::Refusal;
use pinion_types::key::Zone;
use std::cell::Cell;
use std::time::Duration;

const SEEDS: std::ops::Range<u64> = 1..6;

fn run_scenario(scenario: impl AsyncFn(Scenario<'_>) + Send + Sync) {
    run_with_replicas(SEEDS, 0, scenario);
}

#[test]
fn a_peer_that_waits_for_its_snapshot_is_not_taken_for_the_peer_of_any_key() {
    run_scenario(async |scenario| {
        let late = 4;
        scenario.lead_from(1).await;
        scenario.remove(late).await;
        scenario.demand_nothing_on(late).await;
        scenario.cluster.stores[late].host.set_io_latency(SLOW_DISK);
        let ask = async {
            scenario.meet(late, |peer| peer.is_uninitialized).await;
            let stored_key = Zone::Transactional.stored(b"k");
            let client = scenario.cluster.client(late).await.with_timeout(WITHIN);
            match client.ask(&admin::FindRegion { stored_key }).await {
                // The store may have no region of transactional keys at all.
                Err(ClientError::Refused(Refusal::NoRegionForKey)) => {}
                found => {
                    let region = found.map(|info| info.region.id);
                    assert!(region.as_ref().is_ok_and(|id| *id != scenario.region), "{region:?}");
                }
            }
        };
        futures_util::join!(scenario.change(late, PeerChangeKind::AddVoter), ask);
    });
}

#[test]
fn test_basic_conf_change_3b() {
    run_scenario(async |scenario| {
        scenario.lead_from(0).await;
        for index in 1..STORES {
            scenario.remove(index).await;
        }
        scenario.demand_voters(&[0]).await;
        scenario.put(b"k1", b"v1").await;
        assert_eq!(scenario.get(b"k1").await.as_deref(), Some(&b"v1"[..]));
        scenario.demand_nothing_on(1).await;

        // A new peer gets what there was by a snapshot, and what comes after.
        let before = scenario.installed(1);
        scenario.add(1).await;
        scenario.put(b"k2", b"v2").await;
        scenario.demand_on(1, &[(b"k1", b"v1"), (b"k2", b"v2")]).await;
        assert!(scenario.installed(1) > before, "it came by a snapshot");
        assert!(scenario.region().await.epoch.conf_ver > 1);
        let first = scenario.member(1).await;

        // Another, and the one before goes with all that it had.
        scenario.add(2).await;
        scenario.remove(1).await;
        scenario.put(b"k3", b"v3").await;
        scenario.demand_voters(&[0, 2]).await;
        scenario.demand_on(2, &[(b"k1", b"v1"), (b"k2", b"v2"), (b"k3", b"v3")]).await;
        scenario.demand_nothing_on(1).await;

        // It comes back as a new peer.
        let before = scenario.installed(1);
        scenario.add(1).await;
        assert!(scenario.member(1).await.id > first.id, "a peer that was removed never comes back");
        scenario.demand_on(1, &[(b"k1", b"v1"), (b"k2", b"v2"), (b"k3", b"v3")]).await;
        assert!(scenario.installed(1) > before, "it came by a snapshot");

        scenario.remove(2).await;
        scenario.put(b"k4", b"v4").await;
        scenario.demand_voters(&[0, 1]).await;
        scenario.demand_on(1, &[(b"k1", b"v1"), (b"k4", b"v4")]).await;
        scenario.demand_nothing_on(2).await;
    });
}

#[test]
fn test_conf_change_remove_leader_3b() {
    run_scenario(async |scenario| {
        scenario.lead_from(0).await;
        scenario.put(b"k0", b"v0").await;
        scenario.remove(0).await;
        scenario.put(b"k1", b"v1").await;
        scenario.demand_voters(&[1, 2, 3, 4]).await;
        assert_ne!(scenario.leader().await, 0);
        scenario.demand_nothing_on(0).await;

        scenario.add(0).await;
        scenario.demand_on(0, &[(b"k0", b"v0"), (b"k1", b"v1")]).await;
        scenario.lead_from(0).await;
        scenario.put(b"k2", b"v2").await;

        // Down to two; the one that leads goes, and the last goes on alone.
        for index in [1, 2, 3] {
            scenario.remove(index).await;
        }
        scenario.demand_voters(&[0, 4]).await;
        scenario.put(b"k3", b"v3").await;
        assert_eq!(scenario.leader().await, 0);
        scenario.remove(0).await;
        scenario.put(b"k4", b"v4").await;
        scenario.demand_voters(&[4]).await;
        assert_eq!(scenario.get(b"k3").await.as_deref(), Some(&b"v3"[..]));
        for index in 0..4 {
            scenario.demand_nothing_on(index).await;
        }

        scenario.add(0).await;
        scenario.put(b"k5", b"v5").await;
        scenario.demand_voters(&[0, 4]).await;
        let pairs: [(&[u8], &[u8]); 3] = [(b"k0", b"v0"), (b"k4", b"v4"), (b"k5", b"v5")];
        scenario.demand_on(0, &pairs).await;
    });
}

#[test]
fn two_who_add_a_peer_on_one_store_at_the_same_time_add_one() {
    run_scenario(async |scenario| {
        scenario.lead_from(1).await;
        scenario.remove(4).await;
        let client = scenario.cluster.client(scenario.leader().await).await.with_timeout(WITHIN);
        let changes = [PeerChange { store: Store::id(4), kind: PeerChangeKind::AddLearner }];
        let call = admin::ChangePeers { region: scenario.region, changes: changes.to_vec() };
        // The calls get their ids one after the other, so the last ones outlast the first change.
        let answers: Vec<Result<_, ClientError>> =
            futures_util::future::join_all((0..8).map(|_| client.ask(&call))).await;
        assert!(answers.iter().any(Result::is_ok), "{answers:?}");
        let peers = scenario.region().await.peers;
        assert_eq!(peers.iter().filter(|peer| peer.store == Store::id(4)).count(), 1, "{peers:?}");
    });
}

#[test]
fn learners_removed_together_leave_a_region_that_says_all_of_its_configuration() {
    run_scenario(async |scenario| {
        scenario.lead_from(1).await;
        let learners = [3, 4];
        for index in learners {
            scenario.remove(index).await;
            scenario.change(index, PeerChangeKind::AddLearner).await;
        }
        let client = scenario.cluster.client(1).await.with_timeout(WITHIN);
        let remove = |index| PeerChange { store: Store::id(index), kind: PeerChangeKind::Remove };
        let changes = learners.map(remove).to_vec();
        let call = admin::ChangePeers { region: scenario.region, changes };
        let done = Cell::new(false);
        let look = async {
            while !done.get() {
                let shards = scenario.cluster.stores.iter().flat_map(Store::shards);
                for peer in shards.flat_map(|shard| testing::peers(&shard)) {
                    assert!(peer.members_agree || peer.is_uninitialized, "{}", peer.text);
                }
                pinion_runtime::sleep(Duration::from_micros(50)).await;
            }
        };
        let change = async {
            client.ask(&call).await.expect("the leader removes them");
            done.set(true);
        };
        futures_util::join!(change, look);
        scenario.demand_voters(&[0, 1, 2]).await;
    });
}

#[test]
fn a_peer_that_is_removed_while_it_installs_a_snapshot_goes() {
    run_scenario(async |scenario| {
        let lone = (scenario.leader().await + 1) % STORES;
        scenario.put(b"k1", b"v1").await;
        scenario.part(|index| index == lone);
        for number in 0..300 {
            scenario.put(format!("k{number}").as_bytes(), &[b'v'; 1000]).await;
        }
        scenario.cluster.stores[lone].host.set_io_latency(SLOW_DISK);
        scenario.cluster.simulation.heal_all();
        scenario.meet(lone, |peer| peer.is_installing).await;
        scenario.remove(lone).await;
        scenario.cluster.stores[lone].host.set_io_latency(USUAL_DISK);
        scenario.demand_nothing_on(lone).await;
        assert_eq!(scenario.cluster.stores[lone].failure(), None);
        scenario.add(lone).await;
        scenario.demand_on(lone, &[(b"k1", &[b'v'; 1000])]).await;
    });
}

#[test]
fn a_peer_that_is_removed_while_it_splits_leaves_the_other_half_behind() {
    run_scenario(async |scenario| {
        scenario.lead_from(1).await;
        for number in 0..300 {
            scenario.put(format!("k{number}").as_bytes(), &[b'v'; 1000]).await;
        }
        let slow = 0;
        let store = &scenario.cluster.stores[slow];
        store.host.set_io_latency(SLOW_DISK);
        scenario
            .ask("a split", async |client| {
                client.ask(&admin::Split::raw(vec![b"k2".to_vec()])).await
            })
            .await;
        scenario.meet(slow, |peer| peer.is_applying).await;
        scenario.remove(slow).await;
        // Meanwhile the new region's leader writes to all its members.
        let right =
            scenario.wait_for("the right half", || region_of(scenario.cluster, b"k299")).await;
        assert_ne!(right, scenario.region);
        scenario
            .wait_for("the right half stays on the store", || {
                assert_eq!(store.failure(), None);
                let shards = store.shards();
                let mut peers = shards.iter().flat_map(testing::peers);
                peers.any(|peer| peer.region.id == right && !peer.is_uninitialized).then_some(())
            })
            .await;
        store.host.set_io_latency(USUAL_DISK);
        scenario.demand_nothing_on(slow).await;
        assert_eq!(store.failure(), None);
        let half = Scenario { region: right, ..scenario };
        half.demand_on(slow, &[(b"k299", &[b'v'; 1000])]).await;
    });
}

#[test]
fn a_follower_without_space_goes_on_when_it_has_some() {
    run_scenario(async |scenario| {
        scenario.lead_from(1).await;
        let full = 0;
        let store = &scenario.cluster.stores[full];
        store.host.set_disk_size(Some(store.host.disk_used()));
        let value = [b'v'; 4000];
        let takes_writes = || store.shards()[0].engine().accepts_writes();
        let mut number = 0;
        // Its log is full some time after it has no space for another segment.
        while takes_writes() || number < 1000 {
            scenario.put(format!("k{number}").as_bytes(), &value).await;
            number += 1;
            assert!(number < 3000, "the disk never filled");
        }
        assert_eq!(store.failure(), None, "no shortage ends a core");
        store.host.set_disk_size(None);
        scenario.put(b"last", &value).await;
        scenario.demand_on(full, &[(b"k0", &value), (b"last", &value)]).await;
        assert_eq!(store.failure(), None);
    });
}
