//! Calls that carry parts for many regions of one core.

mod across_cores;
mod cleanups;
mod faults;

use crate::support::client::{Client, begin, connect};
use crate::support::cluster::{Cluster, Store};
use crate::support::scenario::FAMILY;
use crate::support::single_store::{SHORT, SLOW_DISK, alone};
use crate::support::store::{QUORUM_READS, limits};
use futures_util::future::join_all;
use futures_util::join;
use pinion_capnp::raw::{OperationBatch, Progress, RegionOperations};
use pinion_capnp::{ClientError, Context, Operation, OperationKind, Ticket};
use pinion_client::{
    At, Error, OperationResult, Operations, PeerChange, PeerChangeKind, Refusal, Timestamp, Zone,
};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{now, sleep};
use pinion_shard::{Measured, ShardLimits, testing};
use std::time::Duration;

const PUT: OperationKind<'static> = OperationKind::Put { value: b"new", ttl: None };

/// The keys `a` to `t`. Each begins a region.
fn keys() -> Vec<Vec<u8>> {
    (b'a'..=b't').map(|letter| vec![letter]).collect()
}

fn puts(keys: &[Vec<u8>]) -> Operations {
    let mut operations = Operations::default();
    for key in keys {
        operations.put(FAMILY, key, key, None);
    }
    operations
}

/// Gives each key itself as its value, in one transaction.
async fn commit(client: &Client, keys: &[Vec<u8>]) -> Result<Timestamp, Error> {
    let transaction = begin(client).await;
    for key in keys {
        transaction.put(key, key).unwrap();
    }
    transaction.commit().await
}

/// Makes a region for each of the [`keys`] in both zones, and writes them.
async fn prepare(client: &Client) {
    client.split(&keys()).await.unwrap();
    client.split_in(Zone::Transactional, &keys()).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    assert_eq!(client.batch(puts(&keys())).await.unwrap().first_error(), None);
    commit(client, &keys()).await.unwrap();
    client.finish_cleanups().await.unwrap();
}

/// The result of some work, and the number of calls that the store admits meanwhile.
async fn counted<T>(store: &Store, work: impl Future<Output = T>) -> (T, u64) {
    let before = testing::calls_admitted(&store.shards()[0]);
    (work.await, testing::calls_admitted(&store.shards()[0]) - before)
}

/// The number of calls of a kind in the store's metrics.
fn reported(store: &Store, kind: &str) -> u64 {
    let samples = store.shards()[0].report().samples;
    match samples.into_iter().find(|sample| sample.label == Some(("call", kind))).unwrap().value {
        Measured::Times { counts, .. } => counts.iter().sum(),
        other => panic!("{other:?}"),
    }
}

/// A batch whose operations name a key, and another key whose region they claim to be in.
async fn each(client: &Client, list: &[(&str, &str, OperationKind<'_>)]) -> OperationBatch {
    let mut operations = RegionOperations::default();
    for &(key, region_of, kind) in list {
        let region = client.region(region_of.as_bytes()).await.unwrap().region;
        let context =
            Context { region: region.id, epoch: Some(region.epoch), ..Context::default() };
        operations.push(context, Operation { family: FAMILY, key: key.as_bytes(), kind });
    }
    OperationBatch::batch(operations, SHORT)
}

/// The first store leads all regions. Those of the key `a` also need the second, which is paused.
fn with_stuck_region(test: impl AsyncFnOnce(&Cluster<'_>, &Client) + Send) {
    with_stuck_region_and_reads(QUORUM_READS.get(), test);
}

/// The same with quorum reads or with lease reads.
fn with_stuck_region_and_reads(
    has_quorum_reads: bool,
    test: impl AsyncFnOnce(&Cluster<'_>, &Client) + Send,
) {
    run(Config::new(1), |simulation| {
        QUORUM_READS.set(has_quorum_reads);
        let limits = ShardLimits { replicas: 0, ..limits() };
        let cluster = Cluster::start_with(simulation, &[1, 1], limits);
        simulation.block_on(async {
            let client = connect(&cluster).await;
            prepare(&client).await;
            let stuck = [Zone::Raw.stored(b"a"), pinion_txn::Key::new(b"a").stored().to_vec()];
            for info in client.regions().await.unwrap() {
                if stuck.iter().any(|key| info.region.contains(key)) {
                    let change = PeerChange { store: Store::id(1), kind: PeerChangeKind::AddVoter };
                    client.change_peers(info.region.id, &[change]).await.unwrap();
                }
            }
            // The snapshot has flushed the key. A batch skips a key that needs the disk.
            client.get(FAMILY, b"a").await.unwrap();
            cluster.stores[1].host.pause();
            test(&cluster, &client).await;
        });
    });
}

#[test]
fn a_batch_of_many_regions_takes_one_call() {
    alone(async |there| {
        let (client, keys) = (&there.client, keys());
        prepare(client).await;
        let (results, calls) = counted(there.store, client.batch(puts(&keys))).await;
        assert_eq!((results.unwrap().first_error(), calls), (None, 1));
        let (results, calls) = counted(there.store, client.batch_get(FAMILY, &keys)).await;
        assert!(results.unwrap().iter().eq(keys.iter().map(|key| OperationResult::Value(key))));
        assert_eq!(calls, 1);
    });
}

#[test]
fn single_calls_that_start_together_take_one_call_and_are_reported_each() {
    alone(async |there| {
        let (client, keys) = (&there.client, keys());
        prepare(client).await;
        let puts = keys.iter().map(|key| client.put(FAMILY, key, key, Some(10 * SHORT)));
        assert_eq!(counted(there.store, join_all(puts)).await, (vec![Ok(()); 20], 1));
        let gets = || join_all(keys.iter().map(|key| client.get(FAMILY, key)));
        let values = keys.iter().map(|key| Ok(Some(key.clone().into()))).collect();
        assert_eq!(counted(there.store, gets()).await, (values, 1));
        sleep(10 * SHORT).await;
        assert_eq!(gets().await, vec![Ok(None); 20], "the keys have expired");
        assert_eq!(reported(there.store, "raw_write"), 20);
        assert_eq!(reported(there.store, "raw_get"), 40);
    });
}

#[test]
fn transactional_gets_of_many_regions_take_one_call() {
    alone(async |there| {
        let keys = keys();
        prepare(&there.client).await;
        let snapshot = there.client.snapshot(At::Now).await.unwrap();
        let values: Vec<_> = keys.iter().map(|key| Some(key.clone().into())).collect();
        assert_eq!(counted(there.store, snapshot.batch_get(&keys)).await, (Ok(values.clone()), 1));
        let gets = keys.iter().map(async |key| snapshot.get(key).await.unwrap());
        assert_eq!(counted(there.store, join_all(gets)).await, (values, 1));
    });
}

#[test]
fn plain_gets_of_many_connections_get_their_own_values() {
    alone(async |there| {
        prepare(&there.client).await;
        let large = vec![7; 20 << 10];
        there.client.put(FAMILY, b"large", &large, None).await.unwrap();
        let connections = join_all((0..20).map(|_| there.cluster.client(0))).await;
        let reads = connections.iter().zip(keys()).map(async |(connection, key)| {
            let gets = [&key[..], b"large", b"none"].map(|key| connection.get(FAMILY, key));
            let expected = [Some(key.clone().into()), Some(large.clone().into()), None];
            assert_eq!(join_all(gets).await, expected.map(Ok));
        });
        // The store finds the calls of all connections at the same time.
        there.store.host.pause();
        join!(join_all(reads), async {
            sleep(SHORT).await;
            there.store.host.resume();
        });
        assert_eq!(reported(there.store, "raw_get"), 60);
    });
}

#[test]
fn a_refused_call_does_not_fail_those_that_start_with_it() {
    alone(async |there| {
        prepare(&there.client).await;
        let put = |key| there.client.put(FAMILY, key, b"", None);
        let (good, bad) = join!(put(b"a"), put(&[b'b'; 5000]));
        assert_eq!(good, Ok(()));
        assert!(matches!(bad, Err(Error::Refused(Refusal::TooLarge { .. }))), "{bad:?}");
    });
}

#[test]
fn a_part_is_done_or_skipped_as_a_whole() {
    alone(async |there| {
        let (client, get) = (&there.client, OperationKind::Get);
        prepare(client).await;
        client.put(FAMILY, b"d large", &vec![0; 100 << 10], None).await.unwrap();
        let parts = [
            [("a", "a", PUT), ("a", "a", get)],
            [("b", "b", PUT), ("foreign", "b", PUT)],
            [("c", "c", PUT), ("foreign", "c", get)],
            [("d", "d", PUT), ("d large", "d", get)],
            [("e", "e", PUT), ("e1", "e", PUT)],
        ];
        let call = each(client, parts.as_flattened()).await;
        client.split(&[b"e2".to_vec()]).await.unwrap();
        let call = OperationBatch::batch(call.operations, 10 * SHORT);
        let answer = there.cluster.client(0).await.each(&call).await.unwrap();
        assert_eq!(answer.progress[..2], [Progress::Finished; 2]);
        assert_eq!(answer.progress[2..], [Progress::Skipped; 8]);
        assert_eq!(answer.results.at(1), OperationResult::Value(b"a"), "reads come first");
        for (key, value) in keys().iter().zip(["new", "b", "c", "d", "e"]) {
            assert_eq!(client.get(FAMILY, key).await.unwrap().unwrap(), value);
        }
    });
}

#[test]
fn gets_that_start_together_read_from_disk_together() {
    alone(async |there| {
        let (client, keys) = (&there.client, keys());
        prepare(client).await;
        // A split flushes the memtable.
        let borders: Vec<_> = keys.iter().map(|key| vec![key[0], b'z']).collect();
        client.split(&borders).await.unwrap();
        client.put(FAMILY, b"z", b"z", None).await.unwrap();
        sleep(Duration::from_secs(2)).await;
        there.store.host.set_io_latency(SLOW_DISK);
        let begun = now();
        let timed = async |key: &[u8]| {
            assert_eq!(client.get(FAMILY, key).await.unwrap().unwrap(), key);
            begun.elapsed()
        };
        let (cold, hot) = join!(join_all(keys.iter().map(|key| timed(key))), timed(b"z"));
        let slowest = cold.into_iter().max().unwrap();
        assert!((SLOW_DISK.start..4 * SLOW_DISK.end).contains(&slowest), "{slowest:?}");
        assert!(hot < SHORT, "{hot:?}");
    });
}

#[test]
fn a_stuck_region_delays_no_other_and_each_put_keeps_its_deadline() {
    with_stuck_region(async |cluster, client| {
        let (hasty, begun) = (client.with_timeout(10 * SHORT), now());
        let patient = client.put(FAMILY, b"a1", b"", None);
        let late = async {
            assert!(hasty.put(FAMILY, b"a2", b"", None).await.unwrap_err().is_undetermined());
            cluster.stores[1].host.resume();
        };
        let other = async {
            client.put(FAMILY, b"b", b"", None).await.unwrap();
            assert!(begun.elapsed() < 3 * SHORT, "{:?}", begun.elapsed());
        };
        let all = Box::pin(async { join!(patient, late, other).0 });
        assert_eq!(counted(&cluster.stores[0], all).await, (Ok(()), 1), "nothing is sent again");
    });
}

#[test]
fn only_the_stuck_part_of_a_batch_is_undetermined() {
    with_stuck_region(async |_, client| {
        let error = client.with_timeout(10 * SHORT).batch(puts(&keys())).await.unwrap_err();
        assert!(error.is_undetermined());
        let Error::Batch(error) = error else { panic!("{error}") };
        let results = error.results;
        assert_eq!(results.at(0), OperationResult::Error(&Refusal::Undetermined));
        assert!(results.iter().skip(1).all(|result| result == OperationResult::Done));
    });
}

#[test]
fn a_leader_without_a_lease_answers_no_shared_get() {
    with_stuck_region_and_reads(false, async |cluster, client| {
        let gets = each(client, &["a", "b"].map(|key| (key, key, OperationKind::Get))).await;
        let with_lease = cluster.client(0).await.each(&gets).await.unwrap();
        assert_eq!(with_lease.results.at(0), OperationResult::Value(b"a"));
        let mut has_waited = false;
        // The lease ends some time before the leader steps down.
        for _ in 0..200 {
            let connection = cluster.client(0).await;
            let begun = now();
            let answer = connection.each(&gets).await.unwrap();
            assert_eq!(answer.results.at(1), OperationResult::Value(b"b"));
            assert!(begun.elapsed() < 3 * SHORT);
            has_waited |= begun.elapsed() >= SHORT;
            assert!(!has_waited || answer.progress[0] == Progress::Skipped);
            sleep(SHORT).await;
        }
        assert!(has_waited);
    });
}

#[test]
fn a_pending_write_does_not_count_as_refused_when_its_store_stops() {
    with_stuck_region(async |cluster, client| {
        let connection = cluster.client(0).await;
        assert_eq!(connection.outcome(Ticket(9)).await, Err(Refusal::Undetermined.into()));
        let call = each(client, &[("a", "a", PUT), ("b", "b", PUT)]).await;
        let progress = connection.each(&call).await.unwrap().progress;
        let [Progress::Pending(ticket), Progress::Finished] = progress[..] else {
            panic!("{progress:?}")
        };
        cluster.stores[1].host.resume();
        // The store does not see the next call, and says that unanswered calls were not executed.
        let (simulation, delay) = (cluster.simulation, Duration::from_secs(20));
        simulation.set_network_delay(
            simulation.driver(),
            &cluster.stores[0].host,
            delay..2 * delay,
        );
        let (outcome, ()) = join!(connection.outcome(ticket), cluster.stop(0));
        assert!(matches!(outcome, Err(ClientError::Closed(_))), "{outcome:?}");
    });
}

#[test]
fn a_stuck_region_delays_no_commit_in_other_regions() {
    with_stuck_region(async |cluster, client| {
        let (keys, begun) = (keys(), now());
        let (stuck, ()) = join!(commit(client, &keys[..2]), async {
            commit(client, &keys[2..]).await.unwrap();
            assert!(begun.elapsed() < 3 * SHORT, "{:?}", begun.elapsed());
            cluster.stores[1].host.resume();
        });
        stuck.unwrap();
    });
}

#[test]
fn a_prewrite_waits_for_the_lock_of_another_one_in_its_call() {
    alone(async |there| {
        prepare(&there.client).await;
        let (keys, begun) = (keys(), now());
        let (first, second) =
            join!(commit(&there.client, &keys[..2]), commit(&there.client, &keys[1..3]));
        assert!(first.unwrap() < second.unwrap());
        assert!(begun.elapsed() < 5 * SHORT, "{:?}", begun.elapsed());
    });
}

#[test]
fn an_ordinary_call_does_not_overtake_an_earlier_shared_write() {
    alone(async |there| {
        let (client, large) = (&there.client, vec![7; 9 << 10]);
        prepare(client).await;
        let (first, second) =
            join!(client.put(FAMILY, b"a", b"small", None), client.put(FAMILY, b"a", &large, None));
        first.and(second).unwrap();
        assert_eq!(client.get(FAMILY, b"a").await.unwrap().unwrap().len(), large.len());
    });
}

#[test]
fn a_pending_part_holds_only_its_own_memory() {
    with_stuck_region(async |cluster, client| {
        let large = OperationKind::Put { value: &[7; 8000], ttl: None };
        let mut list = vec![("b", "b", large); 4];
        list.push(("a", "a", PUT));
        let answer = cluster.client(0).await.each(&each(client, &list).await).await.unwrap();
        assert!(matches!(answer.progress[4], Progress::Pending(_)), "{:?}", answer.progress);
        let bytes = testing::bytes_admitted(&cluster.stores[0].shards()[0]);
        assert!((1..1000).contains(&bytes), "{bytes} bytes");
    });
}
