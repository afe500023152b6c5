//! Reads and timestamps that ask a quorum.

mod forwarded;
mod routes;
mod snapshots;
mod stopped_clocks;

use crate::support::client::{Client, connect, connect_with_retries};
use crate::support::cluster::{Cluster, Store};
use crate::support::scenario::FAMILY;
use crate::support::store::{QUORUM_READS, WITH_GATEWAYS, limits};
use futures_util::future::join_all;
use futures_util::join;
use pinion_capnp::ReadFrom;
use pinion_capnp::txn::server_txn::{Reply, Single, Source};
use pinion_client::{Error, TxnOptions, Zone};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{now, sleep, wall_clock};
use pinion_shard::{ShardLimits, testing};
use pinion_txn::Key;
use pinion_types::{CoreId, Timestamp};
use routes::{ReadRoute, Reader};
use std::time::Duration;

const FAR: Duration = Duration::from_millis(10);

/// Runs a test on a cluster whose regions have a voter on each store.
fn with_cluster<T: Send>(
    seed: u64,
    cores: &[u16],
    has_quorum_reads: bool,
    test: impl AsyncFnOnce(&Cluster<'_>, &Client) -> T + Send,
) -> T {
    run(Config::new(seed), |simulation| {
        WITH_GATEWAYS.set(true);
        QUORUM_READS.set(has_quorum_reads);
        let mut limits = ShardLimits { replicas: cores.len(), ..limits() };
        limits.admission.calls_max = 2 * pinion_capnp::Limits::default().calls_in_flight_max;
        let cluster = Cluster::start_with(simulation, cores, limits);
        cluster.wait_for_voters(cores.len());
        simulation.block_on(async { Box::pin(test(&cluster, &connect(&cluster).await)).await })
    })
}

/// Gives the leadership of each region to the store at `place`.
async fn lead_from(client: &Client, mut index: impl FnMut() -> usize) {
    for info in client.regions().await.unwrap() {
        client.transfer_leader(info.region.id, Store::id(index())).await.unwrap();
    }
}

async fn write(client: &Client, zone: Zone, key: &[u8], value: &[u8]) -> Result<(), Error> {
    if zone == Zone::Raw {
        return client.put(FAMILY, key, value, None).await;
    }
    let transaction = client.begin(TxnOptions::default()).await?;
    transaction.put(key, value)?;
    transaction.commit().await.map(drop)
}

/// Gives each key a region on the first store and itself as its value, in both zones.
async fn prepare<'a>(cluster: &'a Cluster<'_>, client: &Client, keys: &[Vec<u8>]) -> Reader<'a> {
    for zone in [Zone::Raw, Zone::Transactional] {
        client.split_in(zone, keys).await.unwrap();
        for key in keys {
            write(client, zone, key, key).await.unwrap();
        }
    }
    lead_from(client, || 0).await;
    sleep(Duration::from_secs(2)).await;
    let reader = Reader::connect(&cluster.stores[0]).await;
    let at = reader.timestamp().await.unwrap();
    for route in [ReadRoute::Get, ReadRoute::TxnGet] {
        for key in keys {
            assert_eq!(reader.read(route, key, at).await.unwrap(), key);
        }
    }
    reader
}

/// Lets the last store lead the system region, whose calls take rounds of their own.
async fn move_oracle(cluster: &Cluster<'_>, client: &Client) {
    let system = client.regions().await.unwrap().remove(0).region.id;
    client.transfer_leader(system, Store::id(cluster.stores.len() - 1)).await.unwrap();
    client.timestamp().await.unwrap();
}

/// A timestamp of the near future. Stores accept it, but no round confirms it for later reads.
async fn unissued_timestamp(reader: &Reader<'_>) -> Timestamp {
    reader.timestamp().await.unwrap().plus_ms(700)
}

/// Cuts the first `count` stores off from the others.
fn cut_off(cluster: &Cluster<'_>, count: usize) {
    let (minority, majority) = cluster.stores.split_at(count);
    for near in minority {
        for far in majority {
            cluster.simulation.partition(&near.host, &far.host);
        }
    }
}

/// Stops the first store's clocks, until other leaders have given `k` the value `new`. The store
/// then still has its leases, and hears nothing from the others.
async fn depose_unnoticed(cluster: &Cluster<'_>, zone: Zone) {
    cluster.stores[0].host.pause_with_clocks();
    cut_off(cluster, 1);
    sleep(Duration::from_secs(5)).await;
    let others: Vec<_> = cluster.stores[1..].iter().map(Store::address).collect();
    let client = connect_with_retries(&others).await.with_timeout(Duration::from_millis(1500));
    let begun = now();
    while write(&client, zone, b"k", b"new").await.is_err() {
        assert!(begun.elapsed() < Duration::from_secs(30), "no other store leads");
        sleep(Duration::from_millis(50)).await;
    }
    cluster.stores[0].host.resume();
}

#[test]
fn the_clocks_of_a_paused_machine_stop_and_its_timers_are_late() {
    run(Config::new(1), |simulation| {
        let host = simulation.add_host("guest");
        let slept = host.spawn_core(CoreId(0), async {
            let (begun, wall) = (now(), wall_clock());
            sleep(Duration::from_secs(2)).await;
            (begun.elapsed().as_secs(), wall_clock().saturating_sub(wall).as_secs())
        });
        simulation.run_for(Duration::from_secs(1));
        host.pause_with_clocks();
        simulation.run_for(Duration::from_secs(5));
        host.resume();
        assert_eq!(simulation.block_on(slept), Some((2, 2)));
        assert_eq!(simulation.elapsed().as_secs(), 7);
    });
}

#[test]
fn a_minority_with_a_lease_answers_by_no_route() {
    for has_quorum_reads in [false, true] {
        with_cluster(1, &[1; 5], has_quorum_reads, async |cluster, client| {
            let leader = prepare(cluster, client, &[b"k".to_vec()]).await;
            let follower = Reader::connect(&cluster.stores[1]).await;
            let read = async |route: ReadRoute, at| {
                let reader =
                    if route.read_from() == ReadFrom::Leader { &leader } else { &follower };
                (route, reader.read(route, b"k", at).await.is_some())
            };
            let at = leader.timestamp().await.unwrap();
            let answers = join_all(ReadRoute::ALL.map(|route| read(route, at))).await;
            assert_eq!(answers, ReadRoute::ALL.map(|route| (route, true)));
            let at = unissued_timestamp(&leader).await;
            cut_off(cluster, 2);
            let (answers, ts) =
                join!(join_all(ReadRoute::ALL.map(|route| read(route, at))), leader.timestamp());
            assert_eq!(answers, ReadRoute::ALL.map(|route| (route, !has_quorum_reads)));
            assert_eq!(ts.is_some(), !has_quorum_reads);
        });
    }
}

#[test]
fn a_read_does_not_use_a_round_that_began_before_it() {
    with_cluster(1, &[1; 3], true, async |cluster, client| {
        let reader = prepare(cluster, client, &[b"k".to_vec()]).await;
        let (leader, followers) = cluster.stores.split_first().unwrap();
        for follower in followers {
            cluster.simulation.set_network_delay(&follower.host, &leader.host, FAR..2 * FAR);
        }
        let read = || reader.read(ReadRoute::Get, b"k", Timestamp::ZERO);
        let late = async {
            // The answer to the first read's round is on its way.
            sleep(FAR / 2).await;
            for follower in followers {
                follower.host.pause();
            }
            read().await
        };
        assert_eq!(join!(read(), late), (Some("k".into()), None));
    });
}

#[test]
fn a_paused_store_keeps_the_bound_on_the_age_of_a_snapshot() {
    for (has_quorum_reads, expected) in [(false, "k"), (true, "new")] {
        with_cluster(1, &[1; 3], has_quorum_reads, async |cluster, client| {
            prepare(cluster, client, &[b"k".to_vec()]).await;
            let gateway = cluster.client(2).await.host().await.unwrap();
            let mut source = Source::default();
            source.age_max = Duration::from_secs(1);
            let read = async || {
                let get = Single::Get(vec![Key::new(b"k")], Timestamp::ZERO, source);
                match gateway.call(get).await {
                    Ok(Ok(Reply::Found(mut found, _))) => found.remove(0).value.unwrap(),
                    other => panic!("{other:?}"),
                }
            };
            assert_eq!(read().await, "k");
            cluster.stores[2].host.pause_with_clocks();
            write(client, Zone::Transactional, b"k", b"new").await.unwrap();
            sleep(2 * source.age_max).await;
            cluster.stores[2].host.resume();
            assert_eq!(read().await, expected);
        });
    }
}

#[test]
fn gets_of_many_regions_share_their_rounds() {
    with_cluster(1, &[1, 2, 2], true, async |cluster, client| {
        let keys: Vec<_> = (b'a'..=b't').map(|letter| vec![letter]).collect();
        let reader = prepare(cluster, client, &keys).await;
        let shard = &cluster.stores[0].shards()[0];
        let counts = || {
            [
                testing::read_rounds(shard),
                testing::messages_sent(shard).0,
                testing::calls_admitted(shard),
            ]
        };
        for route in
            [ReadRoute::Get, ReadRoute::SharedGet, ReadRoute::TxnGet, ReadRoute::TxnSharedGet]
        {
            let at = unissued_timestamp(&reader).await;
            let before = counts();
            let read = async |key: &Vec<u8>| {
                assert_eq!(reader.read(route, key, at).await.unwrap(), key, "{route:?}");
            };
            for _ in 0..10 {
                join_all(keys.iter().cycle().take(100).map(read)).await;
            }
            let [rounds, messages, calls] = [0, 1, 2].map(|it| counts()[it] - before[it]);
            assert!((10..100).contains(&rounds), "{route:?}: {rounds} rounds");
            // With a read index for each region there would be 400, besides the heartbeats.
            assert!(messages < 200, "{route:?}: {messages} messages");
            assert!(route != ReadRoute::Get || calls < 200, "{calls} lookups");
        }
    });
}

#[test]
fn reads_go_on_when_a_follower_falls_silent() {
    for silent in [1, 2] {
        with_cluster(1, &[1; 3], true, async |cluster, client| {
            let reader = prepare(cluster, client, &[b"k".to_vec()]).await;
            cluster.stores[silent].host.pause();
            for _ in 0..3 {
                // More than a connection may have in flight.
                let gets = (0..2000).map(|_| reader.connection.get(FAMILY, b"k"));
                for value in join_all(gets).await {
                    assert_eq!(value.unwrap().unwrap(), "k");
                }
            }
        });
    }
}

#[test]
fn rounds_ask_the_nearer_follower() {
    for far in [1, 2] {
        with_cluster(1, &[1; 3], true, async |cluster, client| {
            let (leader, far) = (&cluster.stores[0].host, &cluster.stores[far].host);
            cluster.simulation.set_network_delay(far, leader, FAR..2 * FAR);
            let reader = prepare(cluster, client, &[b"k".to_vec()]).await;
            let begun = now();
            for _ in 0..100 {
                reader.connection.get(FAMILY, b"k").await.unwrap();
            }
            assert!(begun.elapsed() < 50 * FAR, "{:?} of simulated time", begun.elapsed());
        });
    }
}
