//! Stores of many cores: where connections land, and how many sockets and messages there are.

use crate::support::client::{Client, connect};
use crate::support::cluster::{Cluster, Store};
use crate::support::scenario::FAMILY;
use futures_util::AsyncWriteExt as _;
use futures_util::future::join_all;
use pinion_capnp::raw::{OperationBatch, Progress, RegionOperations};
use pinion_capnp::{Client as Connection, Context, Limits, Operation, OperationKind, admin};
use pinion_client::OperationResult;
use pinion_runtime::net::TcpStream;
use pinion_runtime::sim::{Config, run, set_work_cost};
use pinion_runtime::{now, sleep};
use pinion_shard::{Shard, testing};
use pinion_types::CoreId;
use std::collections::BTreeMap;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Stores with gateways, and a region for each first byte of a key below `regions`.
fn with_cores<T: Send>(
    cores: &[u16],
    regions: u8,
    test: impl AsyncFnOnce(&Cluster<'_>, &Client) -> T + Send,
) -> T {
    run(Config::new(1), |simulation| {
        set_work_cost(Duration::from_micros(10));
        let cluster = Cluster::start(simulation, cores);
        cluster.wait_for_voters(cores.len());
        for shard in cluster.stores.iter().flat_map(Store::shards) {
            shard.start_gateway(&Limits::default());
        }
        simulation.block_on(async {
            let client = connect(&cluster).await;
            client.split(&(1..regions).map(|first| vec![first]).collect::<Vec<_>>()).await.unwrap();
            sleep(3 * SECOND).await;
            test(&cluster, &client).await
        })
    })
}

fn by_core<T>(store: &Store, count: fn(&Shard) -> T) -> Vec<T> {
    let mut shards = store.shards();
    shards.sort_by_key(Shard::core);
    shards.iter().map(count).collect()
}

/// The result of some work, and how many connections each core has gained by it.
async fn gained<T>(store: &Store, work: impl Future<Output = T>) -> (T, Vec<usize>) {
    let before = by_core(store, testing::connections);
    let result = work.await;
    let after = by_core(store, testing::connections);
    (result, after.iter().zip(before).map(|(after, before)| after - before).collect())
}

async fn plain(cluster: &Cluster<'_>, index: usize, count: usize) -> Vec<Connection> {
    join_all((0..count).map(|_| cluster.client(index))).await
}

#[test]
fn plain_clients_are_spread_and_routing_ones_stay() {
    with_cores(&[4], 8, async |cluster, _| {
        let store = &cluster.stores[0];
        let (_routing, counts) = gained(store, join_all((0..8).map(|_| connect(cluster)))).await;
        assert_eq!(counts, [8, 0, 0, 0]);
        let (connections, counts) = gained(store, plain(cluster, 0, 8)).await;
        assert_eq!(counts, [2; 4]);
        for (key, connection) in (0..).zip(&connections) {
            connection.put(FAMILY, &[key], b"value", None).await.unwrap();
            assert!(connection.ask(&admin::Statistics).await.unwrap().contains("\ncore 0\n"));
        }
    });
}

#[test]
fn a_stalled_core_gets_no_connection_and_ended_ones_leave_nothing() {
    with_cores(&[4], 8, async |cluster, _| {
        let store = &cluster.stores[0];
        let ending = async {
            for length in 0..20 {
                let mut socket = TcpStream::connect(store.address()).await.unwrap();
                socket.write_all(&vec![0; length]).await.unwrap();
            }
            sleep(SECOND).await;
        };
        assert_eq!(gained(store, ending).await.1, [0; 4]);
        store.host.pause_core(CoreId(2));
        assert_eq!(gained(store, plain(cluster, 0, 9)).await.1, [3, 3, 0, 3]);
    });
}

#[test]
fn a_stalled_core_is_waited_for_once_and_gets_connections_when_it_runs_again() {
    with_cores(&[4], 8, async |cluster, _| {
        let store = &cluster.stores[0];
        store.host.pause_core(CoreId(2));
        let (mut open, mut delayed) = (Vec::new(), 0);
        for _ in 0..9 {
            let begun = now();
            open.push(cluster.client(0).await);
            delayed += usize::from(begun.elapsed() > SECOND / 10);
        }
        assert_eq!(delayed, 1);
        store.host.resume();
        sleep(SECOND).await;
        assert_eq!(gained(store, plain(cluster, 0, 3)).await.1, [0, 0, 3, 0]);
    });
}

#[test]
fn a_shared_call_reaches_all_cores_and_does_not_wait_for_a_stalled_one() {
    with_cores(&[4], 8, async |cluster, client| {
        let (store, connection) = (&cluster.stores[0], cluster.client(0).await);
        let regions = join_all((0..8).map(async |key| client.region(&[key]).await.unwrap())).await;
        let call = async |kind| {
            let mut operations = RegionOperations::default();
            for (key, info) in (0..).zip(&regions) {
                let (region, epoch) = (info.region.id, Some(info.region.epoch));
                let context = Context { region, epoch, ..Context::default() };
                operations.push(context, Operation { family: FAMILY, key: &[key], kind });
            }
            connection.each(&OperationBatch::batch(operations, SECOND / 10)).await.unwrap()
        };
        store.host.pause_core(CoreId(2));
        let puts = call(OperationKind::Put { value: b"new", ttl: None }).await.progress;
        let gets = call(OperationKind::Get).await.progress;
        store.host.resume();
        assert!(gets.contains(&Progress::Skipped));
        for (info, progress) in regions.iter().zip(puts.into_iter().zip(gets)) {
            match (info.core.0, progress) {
                (2, (Progress::Pending(ticket), Progress::Skipped)) => {
                    connection.outcome(ticket).await.unwrap();
                }
                _ => assert_eq!(progress, (Progress::Finished, Progress::Finished)),
            }
        }
        let found = call(OperationKind::Get).await.results;
        assert!(found.iter().eq([OperationResult::Value(b"new"); 8]));
    });
}

#[test]
fn sockets_grow_with_the_cores_and_none_leads_to_the_own_store() {
    for cores in [[8, 8, 8], [8, 3, 1]] {
        with_cores(&cores, 32, async |cluster, _| {
            for index in 0..3 {
                for connection in plain(cluster, index, 8).await {
                    let put = async |key| connection.put(FAMILY, &[key], b"", None).await.unwrap();
                    join_all((0..32).map(put)).await;
                }
            }
            for store in &cluster.stores {
                let to = |other: &Store| cluster.simulation.sockets(&store.host, &other.host);
                assert_eq!(to(store), 0);
                let sockets: usize = cluster.stores.iter().map(to).sum();
                assert!(sockets <= 6 * 8 * 2, "{sockets} sockets");
            }
        });
    }
}

/// The percentage of the regions that have one core number on all stores.
fn aligned_percent(cluster: &Cluster<'_>) -> usize {
    let mut cores = BTreeMap::<_, Vec<_>>::new();
    for shard in cluster.stores.iter().flat_map(Store::shards) {
        for peer in testing::peers(&shard) {
            cores.entry(peer.region.id).or_default().push(shard.core());
        }
    }
    100 * cores.values().filter(|cores| **cores == [cores[0]; 3]).count() / cores.len()
}

#[test]
fn followers_of_busy_regions_move_to_the_core_number_of_their_leaders() {
    with_cores(&[8; 3], 64, async |cluster, client| {
        let begun = now();
        // Leaders stay, so a core number with many of them has no capacity for all followers.
        while aligned_percent(cluster) < 60 {
            assert!(begun.elapsed() < 120 * SECOND, "{} % are aligned", aligned_percent(cluster));
            let put = async |key| client.put(FAMILY, &[key], b"", None).await.unwrap();
            join_all((0..64).map(put)).await;
            sleep(SECOND / 2).await;
        }
    });
}

#[test]
fn messages_for_a_put_do_not_grow_with_the_cores() {
    const ROUNDS: u32 = 10;
    let [few, many] = [2, 32].map(|cores: u8| {
        let regions = 4 * cores;
        with_cores(&[cores.into(); 3], regions, async |cluster, client| {
            let write = async |writer: u32, rounds| {
                for round in 0..rounds {
                    let key = [(writer + round) % u32::from(regions), writer].map(u32::to_le_bytes);
                    client.put(FAMILY, key.as_flattened(), b"", None).await.unwrap();
                }
            };
            for _ in 0..10 {
                join_all((0..regions).map(|writer| write(writer.into(), 1))).await;
                sleep(SECOND).await;
            }
            let shards = || cluster.stores.iter().flat_map(Store::shards);
            let sent = || shards().map(|shard| testing::messages_sent(&shard).1).sum::<u64>();
            let (before, writers) = (sent(), 32 * u32::from(cores));
            join_all((0..writers).map(|writer| write(writer, ROUNDS))).await;
            (sent() - before) * 1000 / u64::from(writers * ROUNDS)
        })
    });
    println!("messages for 1,000 puts: {few} with 2 cores, {many} with 32");
    assert!(2 * many <= 3 * few, "{few} with 2 cores, and {many} with 32");
}
