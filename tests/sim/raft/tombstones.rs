//! Peers that were removed, and peers that have not heard of it.

use crate::support::convergence::CHECKER;
use crate::support::scenario::{LOOK_EVERY, Scenario, WITHIN, run_with_replicas};
use pinion_capnp::PeerChangeKind;
use pinion_capnp::admin;
use pinion_shard::testing::{self, PeerState};
use std::cell::Cell;
use std::time::Duration;

const SEEDS: std::ops::Range<u64> = 1..4;
/// How often a removal is cut short, and how much later each time.
const CUTS: u32 = 8;
const CUT_STEP: Duration = Duration::from_micros(100);

impl Scenario<'_> {
    /// A store's peer of the region.
    fn peer_on(&self, index: usize) -> Option<PeerState> {
        let shards = self.cluster.stores[index].shards();
        shards.iter().flat_map(testing::peers).find(|peer| peer.region.id == self.region)
    }
}

/// One store, cut off, does not hear that another's peer is removed, and asks it for its vote.
fn run_scenario(meanwhile: impl AsyncFn(&Scenario<'_>, usize) + Send + Sync) {
    run_with_replicas(SEEDS, 0, async |scenario| {
        let (removed, behind) = (4, 3);
        scenario.lead_from(0).await;
        scenario.put(b"k1", b"v1").await;
        scenario.part(|index| index == behind);
        scenario.remove(removed).await;
        scenario.demand_nothing_on(removed).await;
        meanwhile(&scenario, removed).await;
        scenario.cluster.simulation.heal_all();
        scenario.part(|index| index == behind || index == removed);
        let begun = pinion_runtime::now();
        while begun.elapsed() < WITHIN {
            if let Some(peer) = scenario.peer_on(removed) {
                panic!("the removed peer is there again: {}", peer.text);
            }
            pinion_runtime::sleep(LOOK_EVERY).await;
        }
        scenario.cluster.simulation.heal_all();
        scenario.demand_voters(&[0, 1, 2, 3]).await;
        scenario.put(b"k2", b"v2").await;
        scenario.demand_on(behind, &[(b"k1", b"v1"), (b"k2", b"v2")]).await;
        scenario.demand_nothing_on(removed).await;
    });
}

#[test]
fn a_removed_peer_is_not_made_again() {
    run_scenario(async |_, _| {});
}

#[test]
fn a_removed_peer_is_not_made_again_after_a_power_cut() {
    run_scenario(async |scenario, removed| {
        let shards = scenario.cluster.stores[removed].shards();
        let is_durable = || shards[0].engine().statistics().regions_removed > 0;
        scenario.wait_for("the disk has the removal", || is_durable().then_some(())).await;
        drop(shards);
        scenario.cluster.cut_power(removed);
        scenario.cluster.restart(removed, 1).await;
    });
}

#[test]
fn a_removed_peer_that_a_power_cut_left_behind_goes_when_it_is_told() {
    run_with_replicas(SEEDS, 0, async |scenario| {
        let (cluster, removed) = (scenario.cluster, 4);
        let store = &cluster.stores[removed];
        scenario.lead_from(0).await;
        scenario
            .ask("a split", async |client| {
                client.ask(&admin::Split::raw(vec![b"m".to_vec()])).await
            })
            .await;
        let other = scenario.half_with(b"m").await;
        for tried in 0..CUTS {
            // Whoever writes must not wait for the store whose power is cut.
            other.lead_from(0).await;
            let is_cut = Cell::new(false);
            // Another region writes to the store's log all the time.
            let traffic = async {
                while !is_cut.get() {
                    other.put(b"m1", b"v").await;
                }
            };
            let cut = async {
                // It can't be deleted while a snapshot of it is being made.
                let (engine, region) = (store.shards()[0].engine().clone(), scenario.region);
                drop(store.host.spawn_core(CHECKER, async move {
                    while let Ok(snapshot) = engine.make_snapshot(region).await {
                        drop(snapshot.release().await);
                    }
                }));
                scenario.remove(removed).await;
                while scenario.peer_on(removed).is_some() {
                    pinion_runtime::sleep(CUT_STEP).await;
                }
                pinion_runtime::sleep(CUT_STEP * tried).await;
                cluster.cut_power(removed);
                is_cut.set(true);
            };
            futures_util::join!(traffic, cut);
            // Nobody tells it.
            scenario.part(|index| index == removed);
            cluster.restart(removed, 1).await;
            // Its vote may still be needed, unless it had been told to go before.
            if scenario.peer_on(removed).is_none() {
                scenario.demand_nothing_on(removed).await;
            }
            cluster.simulation.heal_all();
            scenario.demand_nothing_on(removed).await;
            scenario.change(removed, PeerChangeKind::AddVoter).await;
        }
    });
}
