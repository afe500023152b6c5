//! A cluster that grows from one store, and stores that find each other again after all of them
//! have moved, or after one has lost its disk.

use crate::support::cluster::{Cluster, Store};
use crate::support::seeds;
use futures_util::future::join_all;
use pinion_capnp::client::Client;
use pinion_runtime::sim::{Config, Simulation, run};
use pinion_shard::testing;
use pinion_types::{ColumnFamily, PeerRole, Region};
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;
/// How long anything may take that is waited for.
const WITHIN: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_millis(1);
/// Seeds of a campaign at most.
const SEEDS_MAX: u64 = 20;

fn play(name: &str, few: u64, scenario: impl Fn(&Simulation, u64) + Sync) {
    let played = seeds::play(name, few, SEEDS_MAX, |seed| {
        run(Config::new(seed), |simulation| scenario(simulation, seed));
        1
    });
    assert!(played > 0);
}

fn count(region: &Region, role: PeerRole) -> usize {
    region.peers.iter().filter(|peer| peer.role == role).count()
}

impl Cluster<'_> {
    /// Waits until every region that a store leads is as it should be. No region may have two
    /// voters at any moment.
    async fn wait_for_regions(&self, what: &str, is_so: impl Fn(&Region) -> bool) {
        let begun = pinion_runtime::now();
        loop {
            let shards = self.stores.iter().flat_map(Store::shards);
            let peers: Vec<_> = shards.flat_map(|shard| testing::peers(&shard)).collect();
            for peer in peers.iter().filter(|peer| !peer.is_joint) {
                let voters = count(&peer.region, PeerRole::Voter);
                assert_ne!(voters, 2, "{what}: a region has two voters: {}", peer.text);
            }
            let led: Vec<_> = peers.iter().filter(|peer| peer.serves).collect();
            // Until a follower hears that a joint configuration was left, it can't do without the
            // voters of the earlier one.
            let is_joint = peers.iter().any(|peer| peer.is_joint);
            if led.len() == 3 && !is_joint && led.iter().all(|peer| is_so(&peer.region)) {
                return;
            }
            assert!(begun.elapsed() < WITHIN, "{what}: {:?}", peers.iter().map(|peer| &peer.text));
            pinion_runtime::sleep(LOOK_EVERY).await;
        }
    }

    async fn put(&self, key: &[u8]) {
        let put = async |client: &Client| client.put(FAMILY, key, b"value", None).await.ok();
        self.until_done("a put", put).await;
    }

    async fn demand(&self, key: &[u8]) {
        let get = async |client: &Client| client.get(FAMILY, key).await.ok();
        assert_eq!(self.until_done("a get", get).await.as_deref(), Some(&b"value"[..]));
    }
}

#[test]
fn one_voter_becomes_three_and_never_two() {
    play("one_voter_becomes_three_and_never_two", 5, |simulation, _| {
        let mut cluster = Cluster::start(simulation, &[2]);
        simulation.block_on(cluster.put(b"one"));
        cluster.add_store(1);
        let has = |voters: usize, learners: usize| {
            move |region: &Region| {
                count(region, PeerRole::Voter) == voters
                    && count(region, PeerRole::Learner) == learners
            }
        };
        simulation.block_on(async {
            cluster.wait_for_regions("the second store has copies", has(1, 1)).await;
            cluster.cut_power(1);
            // The first store does not miss it.
            let begun = pinion_runtime::now();
            cluster.put(b"two").await;
            assert!(begun.elapsed() < Duration::from_secs(1), "{:?}", begun.elapsed());
            cluster.restart(1, 1).await;
        });
        cluster.add_store(1);
        simulation.block_on(async {
            cluster.wait_for_regions("there are three voters", has(3, 0)).await;
            cluster.cut_power(0);
            cluster.demand(b"one").await;
            cluster.demand(b"two").await;
        });
    });
}

#[test]
fn stores_that_have_all_moved_find_each_other_by_the_list() {
    play("stores_that_have_all_moved_find_each_other_by_the_list", 5, |simulation, seed| {
        let mut cluster = Cluster::start(simulation, &[1; 3]);
        cluster.wait_for_voters(3);
        simulation.block_on(cluster.put(b"key"));
        (0..3).for_each(|index| cluster.cut_power(index));
        let mut list = Vec::new();
        for (number, store) in (0..).zip(&cluster.stores) {
            store.port.set(30_000 + 10 * number);
            let address = store.host.address(store.port.get());
            // By name, or by address.
            list.push(if seed % 2 == 0 {
                address.to_string()
            } else {
                let name = format!("moved-{number}.example");
                simulation.set_name(&name, address.ip());
                format!("{name}:{}", address.port())
            });
        }
        cluster.join_list = list;
        simulation.block_on(async {
            join_all((0..3).map(|index| cluster.restart(index, 1))).await;
            cluster.demand(b"key").await;
            cluster.put(b"more").await;
        });
    });
}

#[test]
fn an_empty_store_takes_the_place_of_the_one_that_lost_its_disk() {
    play("an_empty_store_takes_the_place_of_the_one_that_lost_its_disk", 5, |simulation, _| {
        let mut cluster = Cluster::start(simulation, &[1; 3]);
        cluster.wait_for_voters(3);
        simulation.block_on(cluster.put(b"key"));
        cluster.cut_power(2);
        // The same list as ever, and the same address.
        cluster.join_list =
            cluster.stores.iter().map(|store| store.address().to_string()).collect();
        simulation.block_on(async {
            cluster.lose_disk(2).await;
            cluster.restart(2, 1).await;
            let is_replaced = |region: &Region| {
                count(region, PeerRole::Voter) == 3 && region.peer_on(Store::id(2)).is_none()
            };
            cluster.wait_for_regions("the store is replaced", is_replaced).await;
            cluster.cut_power(0);
            cluster.demand(b"key").await;
        });
    });
}
