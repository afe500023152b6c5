//! Rolling restarts under callers who must not notice. Nothing else goes wrong, but disks and
//! networks may be slow, and each store stops as soon as the one before it serves again.

use crate::support::cluster::{Cluster, Store};
use crate::support::nemesis::CORES_MAX;
use crate::support::scenario::{FAMILY, region_of};
use crate::support::seeds;
use crate::support::store::REPLICAS;
use futures_util::future::join_all;
use pinion_client::Options;
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{now, sleep};
use pinion_workload::Random;
use std::cell::Cell;
use std::time::Duration;

const STORES: usize = 3;
const CALLERS: u64 = 8;
/// The keys of the callers are in so many regions.
const REGIONS: u64 = 4;
/// How long an operation of a disk and a message may take in the slowest seed, in microseconds.
const DISK_MAX_US: u64 = 30_000;
const NETWORK_MAX_US: u64 = 10_000;
/// How long a store is down at most, in microseconds. The others' backoff grows meanwhile.
const DOWN_MAX_US: u64 = 5_000_000;
/// How long a caller thinks at most between two calls, in microseconds.
const THINKS_MAX_US: u64 = 200_000;
const HEALTHY_WITHIN: Duration = Duration::from_secs(10);
/// How long a put may take if it waits for no backoff.
const PUT_WITHIN: Duration = Duration::from_millis(100);
const LOOK_EVERY: Duration = Duration::from_millis(20);

fn below(random: &mut Random, max_us: u64) -> Duration {
    Duration::from_micros(1 + random.below(max_us))
}

/// Writes a key again and again until `ends`.
async fn call(client: &pinion_client::Cluster, caller: u64, mut random: Random, ends: &Cell<bool>) {
    let thinks_max_us = 1 + random.below(THINKS_MAX_US);
    while !ends.get() {
        let (key, begun) = (format!("k{}-{caller}", caller % REGIONS), now());
        let put = client.put(FAMILY, key.as_bytes(), b"value", None).await;
        assert!(put.is_ok(), "a put of caller {caller} after {:?}: {put:?}", begun.elapsed());
        sleep(below(&mut random, thinks_max_us)).await;
    }
}

/// Restarts each store, and waits for what an operator waits for.
async fn restart_each(cluster: &Cluster<'_>, client: &pinion_client::Cluster, mut random: Random) {
    let borders: Vec<_> = (1..REGIONS).map(|number| format!("k{number}").into_bytes()).collect();
    client.split(&borders).await.unwrap();
    for (index, store) in cluster.stores.iter().enumerate() {
        let region = client.region(b"k0").await.unwrap().region.id;
        // It may be refused while the store catches up.
        let _ = client.transfer_leader(region, Store::id(index)).await;
        log::debug!("-- store {} stops", Store::id(index));
        cluster.stop(index).await;
        sleep(below(&mut random, DOWN_MAX_US)).await;
        if random.below(2) == 0 {
            store.port.update(|port| port + 100);
        }
        log::debug!("-- store {} starts", Store::id(index));
        cluster.restart(index, store.cores.get()).await;
        let begun = now();
        while !is_healthy(client, index).await {
            assert!(begun.elapsed() < HEALTHY_WITHIN, "the cluster does not get well");
            sleep(LOOK_EVERY).await;
        }
    }
}

/// Whether the store at an index answers, and every region has a leader.
async fn is_healthy(client: &pinion_client::Cluster, index: usize) -> bool {
    client.regions().await.unwrap().iter().all(|info| info.is_leader)
        && client.store(Store::id(index)).await.is_ok()
}

/// Makes the disks and the network slow, each to a degree of its own.
fn slow_down(cluster: &Cluster<'_>, random: &mut Random) {
    for store in &cluster.stores {
        store.host.set_io_latency(Duration::ZERO..below(random, DISK_MAX_US));
        for other in &cluster.stores {
            let delay = Duration::ZERO..below(random, NETWORK_MAX_US);
            cluster.simulation.set_network_delay(&store.host, &other.host, delay);
        }
    }
}

fn play(seed: u64) -> u64 {
    run(Config::new(seed), |simulation| {
        crate::support::store::choose_retention(seed);
        let mut random = Random::new(seed);
        let mut any_cores = || u16::try_from(1 + random.below(CORES_MAX)).unwrap();
        let cores: Vec<u16> = (0..STORES).map(|_| any_cores()).collect();
        let cluster = Cluster::start(simulation, &cores);
        cluster.wait_for_voters(REPLICAS);
        slow_down(&cluster, &mut random);
        simulation.block_on(async {
            let stores: Vec<_> = cluster.stores.iter().map(Store::address).collect();
            let client =
                pinion_client::Cluster::connect(&stores, Options::default()).await.unwrap();
            let ends = Cell::new(false);
            let callers = (0..CALLERS).map(|caller| call(&client, caller, random.fork(), &ends));
            let callers = join_all(callers);
            let operator = async {
                restart_each(&cluster, &client, random).await;
                ends.set(true);
            };
            futures_util::join!(callers, operator);
        });
        1
    })
}

#[test]
fn rolling_restarts_go_unnoticed() {
    seeds::play("rolling_restarts", 5, 20, play);
}

#[test]
fn a_store_that_was_down_for_long_counts_for_the_quorum_as_soon_as_it_is_back() {
    for seed in crate::support::seeds::fixed(1..=6) {
        run(Config::new(seed), |simulation| {
            let cluster = Cluster::start(simulation, &[2; STORES]);
            cluster.wait_for_voters(REPLICAS);
            simulation.block_on(async {
                let (leader, returning, lost) = (0, 1, 2);
                let region = region_of(&cluster, b"k1").unwrap();
                let stores = [cluster.stores[leader].address()];
                let client = pinion_client::Cluster::connect(&stores, Options::default()).await;
                let client = client.unwrap();
                client.transfer_leader(region, Store::id(leader)).await.unwrap();
                cluster.stop(returning).await;
                sleep(Duration::from_micros(DOWN_MAX_US)).await;
                cluster.restart(returning, 2).await;
                cluster.stop(lost).await;
                let begun = now();
                client.put(FAMILY, b"k1", b"value", None).await.unwrap();
                assert!(begun.elapsed() < PUT_WITHIN, "seed {seed}: {:?}", begun.elapsed());
            });
        });
    }
}
