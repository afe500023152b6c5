//! Membership changes on stores that leave them to the operator: rows of the course, and
//! regressions.

use crate::support::cluster::Store;
use crate::support::latency::{SLOW_DISK, USUAL_DISK};
use crate::support::scenario::{STORES, Scenario, WITHIN, region_of, tell_of};
use pinion_capnp::admin;
use pinion_capnp::client::ClientError;
use pinion_capnp::{PeerChange, PeerChangeKind};
use pinion_shard::testing::{self};
use pinion_types::Refusal;
use pinion_types::key::Zone;
use std::cell::Cell;
use std::time::Duration;

const SEEDS: std::ops::Range<u64> = 1..6;

fn tell(story: impl AsyncFn(Scenario<'_>) + Send + Sync) {
    tell_of(SEEDS, 0, story);
}

#[test]
fn a_peer_that_waits_for_its_snapshot_is_not_taken_for_the_peer_of_any_key() {
    tell(async |story| {
        let late = 4;
        story.lead_from(1).await;
        story.remove(late).await;
        story.demand_nothing_on(late).await;
        story.cluster.stores[late].host.set_io_latency(SLOW_DISK);
        let ask = async {
            story.meet(late, |peer| peer.is_uninitialized).await;
            let stored_key = Zone::Transactional.stored(b"k");
            let client = story.cluster.client(late).await.with_timeout(WITHIN);
            match client.ask(&admin::FindRegion { stored_key }).await {
                // The store may have no region of transactional keys at all.
                Err(ClientError::Refused(Refusal::NoRegionForKey)) => {}
                found => {
                    let region = found.map(|info| info.region.id);
                    assert!(region.as_ref().is_ok_and(|id| *id != story.region), "{region:?}");
                }
            }
        };
        futures_util::join!(story.change(late, PeerChangeKind::AddVoter), ask);
    });
}

#[test]
fn test_basic_conf_change_3b() {
    tell(async |story| {
        story.lead_from(0).await;
        for place in 1..STORES {
            story.remove(place).await;
        }
        story.demand_voters(&[0]).await;
        story.put(b"k1", b"v1").await;
        assert_eq!(story.get(b"k1").await.as_deref(), Some(&b"v1"[..]));
        story.demand_nothing_on(1).await;

        // A new peer gets what there was by a snapshot, and what comes after.
        let before = story.installed(1);
        story.add(1).await;
        story.put(b"k2", b"v2").await;
        story.demand_on(1, &[(b"k1", b"v1"), (b"k2", b"v2")]).await;
        assert!(story.installed(1) > before, "it came by a snapshot");
        assert!(story.region().await.epoch.conf_ver > 1);
        let first = story.member(1).await;

        // Another, and the one before goes with all that it had.
        story.add(2).await;
        story.remove(1).await;
        story.put(b"k3", b"v3").await;
        story.demand_voters(&[0, 2]).await;
        story.demand_on(2, &[(b"k1", b"v1"), (b"k2", b"v2"), (b"k3", b"v3")]).await;
        story.demand_nothing_on(1).await;

        // It comes back as a new peer.
        let before = story.installed(1);
        story.add(1).await;
        assert!(story.member(1).await.id > first.id, "a peer that was removed never comes back");
        story.demand_on(1, &[(b"k1", b"v1"), (b"k2", b"v2"), (b"k3", b"v3")]).await;
        assert!(story.installed(1) > before, "it came by a snapshot");

        story.remove(2).await;
        story.put(b"k4", b"v4").await;
        story.demand_voters(&[0, 1]).await;
        story.demand_on(1, &[(b"k1", b"v1"), (b"k4", b"v4")]).await;
        story.demand_nothing_on(2).await;
    });
}

#[test]
fn test_conf_change_remove_leader_3b() {
    tell(async |story| {
        story.lead_from(0).await;
        story.put(b"k0", b"v0").await;
        story.remove(0).await;
        story.put(b"k1", b"v1").await;
        story.demand_voters(&[1, 2, 3, 4]).await;
        assert_ne!(story.leader().await, 0);
        story.demand_nothing_on(0).await;

        story.add(0).await;
        story.demand_on(0, &[(b"k0", b"v0"), (b"k1", b"v1")]).await;
        story.lead_from(0).await;
        story.put(b"k2", b"v2").await;

        // Down to two; the one that leads goes, and the last goes on alone.
        for place in [1, 2, 3] {
            story.remove(place).await;
        }
        story.demand_voters(&[0, 4]).await;
        story.put(b"k3", b"v3").await;
        assert_eq!(story.leader().await, 0);
        story.remove(0).await;
        story.put(b"k4", b"v4").await;
        story.demand_voters(&[4]).await;
        assert_eq!(story.get(b"k3").await.as_deref(), Some(&b"v3"[..]));
        for place in 0..4 {
            story.demand_nothing_on(place).await;
        }

        story.add(0).await;
        story.put(b"k5", b"v5").await;
        story.demand_voters(&[0, 4]).await;
        let pairs: [(&[u8], &[u8]); 3] = [(b"k0", b"v0"), (b"k4", b"v4"), (b"k5", b"v5")];
        story.demand_on(0, &pairs).await;
    });
}

#[test]
fn two_who_add_a_peer_on_one_store_at_the_same_time_add_one() {
    tell(async |story| {
        story.lead_from(1).await;
        story.remove(4).await;
        let client = story.cluster.client(story.leader().await).await.with_timeout(WITHIN);
        let changes = [PeerChange { store: Store::id(4), kind: PeerChangeKind::AddLearner }];
        let call = admin::ChangePeers { region: story.region, changes: changes.to_vec() };
        // The calls get their ids one after the other, so the last ones outlast the first change.
        let answers: Vec<Result<_, ClientError>> =
            futures_util::future::join_all((0..8).map(|_| client.ask(&call))).await;
        assert!(answers.iter().any(Result::is_ok), "{answers:?}");
        let peers = story.region().await.peers;
        assert_eq!(peers.iter().filter(|peer| peer.store == Store::id(4)).count(), 1, "{peers:?}");
    });
}

#[test]
fn learners_removed_together_leave_a_region_that_says_all_of_its_configuration() {
    tell(async |story| {
        story.lead_from(1).await;
        let learners = [3, 4];
        for place in learners {
            story.remove(place).await;
            story.change(place, PeerChangeKind::AddLearner).await;
        }
        let client = story.cluster.client(1).await.with_timeout(WITHIN);
        let remove = |place| PeerChange { store: Store::id(place), kind: PeerChangeKind::Remove };
        let changes = learners.map(remove).to_vec();
        let call = admin::ChangePeers { region: story.region, changes };
        let done = Cell::new(false);
        let look = async {
            while !done.get() {
                let shards = story.cluster.stores.iter().flat_map(Store::shards);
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
        story.demand_voters(&[0, 1, 2]).await;
    });
}

#[test]
fn a_peer_that_is_removed_while_it_installs_a_snapshot_goes() {
    tell(async |story| {
        let lone = (story.leader().await + 1) % STORES;
        story.put(b"k1", b"v1").await;
        story.part(|place| place == lone);
        for number in 0..300 {
            story.put(format!("k{number}").as_bytes(), &[b'v'; 1000]).await;
        }
        story.cluster.stores[lone].host.set_io_latency(SLOW_DISK);
        story.cluster.simulation.heal_all();
        story.meet(lone, |peer| peer.is_installing).await;
        story.remove(lone).await;
        story.cluster.stores[lone].host.set_io_latency(USUAL_DISK);
        story.demand_nothing_on(lone).await;
        assert_eq!(story.cluster.stores[lone].failure(), None);
        story.add(lone).await;
        story.demand_on(lone, &[(b"k1", &[b'v'; 1000])]).await;
    });
}

#[test]
fn a_peer_that_is_removed_while_it_splits_leaves_the_other_half_behind() {
    tell(async |story| {
        story.lead_from(1).await;
        for number in 0..300 {
            story.put(format!("k{number}").as_bytes(), &[b'v'; 1000]).await;
        }
        let slow = 0;
        let store = &story.cluster.stores[slow];
        store.host.set_io_latency(SLOW_DISK);
        story
            .ask("a split", async |client| {
                client.ask(&admin::Split::raw(vec![b"k2".to_vec()])).await
            })
            .await;
        story.meet(slow, |peer| peer.is_applying).await;
        story.remove(slow).await;
        // Meanwhile the new region's leader writes to all its members.
        let right = story.wait_for("the right half", || region_of(story.cluster, b"k299")).await;
        assert_ne!(right, story.region);
        story
            .wait_for("the right half stays on the store", || {
                assert_eq!(store.failure(), None);
                let shards = store.shards();
                let mut peers = shards.iter().flat_map(testing::peers);
                peers.any(|peer| peer.region.id == right && !peer.is_uninitialized).then_some(())
            })
            .await;
        store.host.set_io_latency(USUAL_DISK);
        story.demand_nothing_on(slow).await;
        assert_eq!(store.failure(), None);
        let half = Scenario { region: right, ..story };
        half.demand_on(slow, &[(b"k299", &[b'v'; 1000])]).await;
    });
}

#[test]
fn a_follower_without_room_goes_on_when_it_has_some() {
    tell(async |story| {
        story.lead_from(1).await;
        let full = 0;
        let store = &story.cluster.stores[full];
        store.host.set_disk_size(Some(store.host.disk_used()));
        let value = [b'v'; 4000];
        let takes_writes = || store.shards()[0].engine().accepts_writes();
        let mut number = 0;
        // Its log is full some time after it has no room for another segment.
        while takes_writes() || number < 1000 {
            story.put(format!("k{number}").as_bytes(), &value).await;
            number += 1;
            assert!(number < 3000, "the disk never filled");
        }
        assert_eq!(store.failure(), None, "no shortage ends a core");
        store.host.set_disk_size(None);
        story.put(b"last", &value).await;
        story.demand_on(full, &[(b"k0", &value), (b"last", &value)]).await;
        assert_eq!(store.failure(), None);
    });
}
