//! Links that work in one direction only, or at one end only.

use crate::support::cluster::{Cluster, Store};
use crate::support::scenario::{FAMILY, STORES, Scenario, WITHIN, region_of, run_with_replicas};
use crate::support::store::limits;
use pinion_capnp::client::ClientError;
use pinion_capnp::{PeerChange, PeerChangeKind, Refusal, admin};
use pinion_runtime::sim::{Config, run};
use pinion_shard::{ShardLimits, testing};

const SEEDS: std::ops::Range<u64> = 1..4;

fn run_scenario(scenario: impl AsyncFn(Scenario<'_>) + Send + Sync) {
    run_with_replicas(SEEDS, 0, scenario);
}

impl Scenario<'_> {
    /// Waits until a follower has what was written, by a leader that stays the leader.
    async fn demand_followed(&self, (leader, follower): (usize, usize), value: &[u8]) {
        self.put(b"k1", value).await;
        let through = self.applied_on(self.leader().await);
        self.wait_for("the follower gets what was written since", || {
            (self.applied_on(follower) >= through).then_some(())
        })
        .await;
        assert!(self.leads(leader), "the leader is the same");
    }

    /// Whether a store's peer takes itself for the leader.
    fn leads(&self, index: usize) -> bool {
        let shards = self.cluster.stores[index].shards();
        let mut peers = shards.iter().flat_map(testing::peers);
        peers.any(|peer| peer.region.id == self.region && peer.is_leader)
    }
}

#[test]
fn a_leader_that_hears_nobody_leads_no_more() {
    run_scenario(async |scenario| {
        scenario.put(b"k1", b"v1").await;
        let old = scenario.leader().await;
        let hosts = || scenario.cluster.stores.iter().map(|store| &store.host).enumerate();
        // What it says is heard; what is said to it is not.
        for (_, host) in hosts().filter(|(index, _)| *index != old) {
            scenario.cluster.simulation.block(host, &scenario.cluster.stores[old].host);
        }
        scenario
            .wait_for("it knows that it leads no more", || (!scenario.leads(old)).then_some(()))
            .await;
        let new = scenario
            .wait_for("another leader", || {
                scenario.leader_among(scenario.region, |index| index != old)
            })
            .await;
        scenario.cluster.client(new).await.put(FAMILY, b"k1", b"v2", None).await.unwrap();
        scenario.cluster.simulation.heal_all();
        scenario.transfer(Store::id(old)).await;
        assert_eq!(scenario.get(b"k1").await.as_deref(), Some(&b"v2"[..]));
    });
}

#[test]
fn members_that_have_just_joined_elect_a_leader_without_the_system_region() {
    for (seed, cores) in SEEDS.zip([1, 1, 2]) {
        run(Config::new(seed), |simulation| {
            let limits = ShardLimits { replicas: 0, ..limits() };
            let cluster = Cluster::start_with(simulation, &[cores; STORES], limits);
            cluster.wait_for_voters(1);
            simulation.block_on(async {
                let region = region_of(&cluster, b"k1").expect("a region has the key");
                let scenario = Scenario { cluster: &cluster, region };
                let voter =
                    |index| PeerChange { store: Store::id(index), kind: PeerChangeKind::AddVoter };
                let changes = (0..STORES).map(voter).collect();
                let call = admin::ChangePeers { region, changes };
                scenario.ask("five voters", async |client| client.ask(&call).await).await;
                scenario.put(b"k1", b"v1").await;
                let through = scenario.applied_on(0);
                let have_it = || (0..STORES).all(|index| scenario.applied_on(index) >= through);
                scenario.wait_for("all have it", || have_it().then_some(())).await;
                // No store has read the list of stores again since the last one joined.
                scenario.part(|index| index < 2);
                let others = || scenario.leader_among(region, |index| index >= 2);
                let new = scenario.wait_for("another leader", others).await;
                cluster.client(new).await.put(FAMILY, b"k1", b"v2", None).await.unwrap();
            });
        });
    }
}

#[test]
fn links_that_one_end_has_forgotten_are_replaced() {
    run_scenario(async |scenario| {
        scenario.put(b"k1", b"v1").await;
        let leader = scenario.leader().await;
        let follower = (leader + 1) % STORES;
        let host = |index: usize| &scenario.cluster.stores[index].host;
        for (gone, other) in [(follower, leader), (leader, follower)] {
            scenario.cluster.simulation.half_open_connections(host(gone), host(other));
            scenario.demand_followed((leader, follower), b"v2").await;
        }
        pinion_runtime::sleep(WITHIN / 2).await;
        assert!(scenario.leads(leader), "and stays it");
    });
}

#[test]
fn links_on_which_nothing_arrives_any_more_are_replaced() {
    run_scenario(async |scenario| {
        scenario.put(b"k1", b"v1").await;
        let leader = scenario.leader().await;
        let follower = (leader + 1) % STORES;
        let host = |index: usize| &scenario.cluster.stores[index].host;
        // Neither end is told: nothing but the silence says so.
        scenario.cluster.simulation.silence_connections(host(follower), host(leader));
        scenario.demand_followed((leader, follower), b"v2").await;
        pinion_runtime::sleep(WITHIN / 2).await;
        scenario.demand_followed((leader, follower), b"v3").await;
    });
}

#[test]
fn a_write_that_the_others_have_committed_is_not_said_to_be_undone() {
    run_scenario(async |scenario| {
        scenario.put(b"k1", b"v1").await;
        let (old, cluster) = (scenario.leader().await, scenario.cluster);
        let host = |index: usize| &cluster.stores[index].host;
        // Its entry gets to the others, and what they say of it does not come back.
        (0..STORES)
            .filter(|index| *index != old)
            .for_each(|index| cluster.simulation.block(host(index), host(old)));
        let asked = cluster.client(old).await.with_timeout(4 * WITHIN);
        let meanwhile = async {
            let new = scenario
                .wait_for("another leader", || {
                    scenario.leader_among(scenario.region, |index| index != old)
                })
                .await;
            let client = cluster.client(new).await;
            for number in 0..300 {
                client
                    .put(FAMILY, format!("k{number}").as_bytes(), &[b'v'; 1000], None)
                    .await
                    .unwrap();
            }
            cluster.simulation.heal_all();
        };
        let (answer, ()) =
            futures_util::join!(asked.put(FAMILY, b"once", b"done", None), meanwhile);
        assert_eq!(scenario.get(b"once").await.as_deref(), Some(&b"done"[..]));
        assert!(
            matches!(answer, Ok(()) | Err(ClientError::Refused(Refusal::Undetermined))),
            "it was done: {answer:?}"
        );
    });
}
