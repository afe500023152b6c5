//! Single gets, puts and deletes that arrive together, in the core's queue and in forwarded
//! batches.

mod bounds;

use super::{Client, Cluster, FAMILY, Store, connect, keys, refusal, with_gateways};
use crate::support::store::{QUORUM_READS, WITH_GATEWAYS, limits};
use futures_util::future::join_all;
use futures_util::{FutureExt as _, join};
use pinion_capnp::{Client as Connection, ClientError};
use pinion_client::{PeerChange, PeerChangeKind, Refusal, WatchFrom, WatchRange};
use pinion_runtime::sim::{Config, meter, run};
use pinion_runtime::time::timeout;
use pinion_runtime::{now, sleep};
use pinion_shard::{ShardLimits, testing};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

const MS: Duration = Duration::from_millis(1);

/// A connection without deadlines, whose store knows the leaders of all [`keys`].
async fn warm(cluster: &Cluster<'_>, index: usize) -> Connection {
    let connection = Connection::connect(cluster.stores[index].address()).await.unwrap();
    for key in keys() {
        connection.put(FAMILY, &key, &key, None).await.unwrap();
    }
    connection
}

/// Lets a store find at once all the calls that `calls` begins with.
async fn together<T>(store: &Store, calls: impl Future<Output = T>) -> T {
    store.host.pause();
    join!(calls, sleep(5 * MS).map(|()| store.host.resume())).0
}

/// Runs a test through one store of three, and through one core of a store that is alone.
fn on_each_route(test: impl AsyncFn(&Cluster<'_>, &Client, Connection) + Sync) {
    with_gateways(1, limits(), async |cluster, client| {
        test(cluster, client, warm(cluster, 0).await).await;
    });
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[3]);
        simulation.block_on(async {
            let client = connect(&cluster).await;
            client.split(&keys()).await.unwrap();
            sleep(3000 * MS).await;
            test(&cluster, &client, warm(&cluster, 0).await).await;
        });
    });
}

/// The first store leads all regions. That of `b` also needs the second store, and that of `a` the
/// third, which is paused. The test runs through the first store, and through the second.
fn with_stuck_region(quorum_reads: bool, test: impl AsyncFn(&Cluster<'_>, Connection) + Sync) {
    for index in [0, 1] {
        run(Config::new(1), |simulation| {
            WITH_GATEWAYS.set(true);
            QUORUM_READS.set(quorum_reads);
            let limits = ShardLimits { replicas: 0, ..limits() };
            let cluster = Cluster::start_with(simulation, &[1; 3], limits);
            simulation.block_on(async {
                let client = connect(&cluster).await;
                client.split(&keys()).await.unwrap();
                for (key, store) in [(b"a", Store::id(2)), (b"b", Store::id(1))] {
                    let region = client.region(key).await.unwrap().region.id;
                    let change = PeerChange { store, kind: PeerChangeKind::AddVoter };
                    client.change_peers(region, &[change]).await.unwrap();
                }
                sleep(2000 * MS).await;
                let connection = warm(&cluster, index).await;
                cluster.stores[2].host.pause();
                test(&cluster, connection).await;
            });
        });
    }
}

#[test]
fn each_call_has_its_own_answer() {
    on_each_route(async |cluster, _, connection| {
        let large = vec![7; 20 << 10];
        let calls = async |key: Vec<u8>| {
            let [new, gone, big] = [1, 2, 3].map(|last| [key[0], last]);
            let long = vec![key[0]; 5000];
            let (put, too_long, empty, deleted, got, _) = join!(
                connection.put(FAMILY, &new, b"", Some(500 * MS)),
                connection.put(FAMILY, &long, b"", None),
                connection.delete(FAMILY, b""),
                connection.delete(FAMILY, &gone),
                connection.get(FAMILY, &key),
                connection.put(FAMILY, &big, &large, None),
            );
            assert_eq!((put, deleted, got), (Ok(()), Ok(()), Ok(Some(key.clone().into()))));
            assert!(matches!(refusal(too_long), Refusal::TooLarge { .. }));
            assert!(matches!(refusal(empty), Refusal::InvalidArgument(_)));
            let values = join_all([&new, &gone, &big].map(|it| connection.get(FAMILY, it))).await;
            assert_eq!(values, [Some("".into()), None, Some(large.clone().into())].map(Ok));
            sleep(1000 * MS).await;
            assert_eq!(connection.get(FAMILY, &new).await, Ok(None), "it has expired");
        };
        together(&cluster.stores[0], join_all(keys().into_iter().map(calls))).await;
    });
}

/// A large put is an ordinary call. As in twemproxy's issue 353, two routes could change the order.
#[test]
fn writes_of_one_key_keep_their_order_in_the_queue_and_beside_it() {
    on_each_route(async |cluster, _, connection| {
        const LARGE: usize = 9 << 10;
        // A real core starts its tasks in their order.
        meter::run_steadily();
        for key in keys() {
            for sizes in [[1, 2, 3], [1, 2, LARGE], [LARGE, 1, 2], [1, LARGE, 0], [1, 0, 2]] {
                let write = async |size| match size {
                    0 => connection.delete(FAMILY, &key).await.unwrap(),
                    _ => connection.put(FAMILY, &key, &vec![0; size], None).await.unwrap(),
                };
                together(&cluster.stores[0], join_all(sizes.map(write))).await;
                let value = connection.get(FAMILY, &key).await.unwrap().unwrap_or_default();
                assert_eq!(value.len(), sizes[2], "{key:?}: {sizes:?}");
            }
        }
    });
}

/// As in ioredis's issue 2075, a batch has writes that succeed, and writes whose keys have moved.
#[test]
fn no_write_is_lost_or_done_twice_while_keys_move_and_a_leader_dies() {
    with_gateways(1, limits(), async |cluster, client| {
        let (connection, done) = (warm(cluster, 1).await, RefCell::new(BTreeSet::new()));
        let mut watcher = client.watch(&WatchRange::raw(b"a", b"i"), WatchFrom::Now).await.unwrap();
        let seen = RefCell::new(BTreeSet::new());
        let mut unknown = 0;
        for round in 0..8 {
            let put = async |key: Vec<u8>| match connection.put(FAMILY, &key, b"", None).await {
                Ok(()) => done.borrow_mut().insert(key),
                failed => {
                    assert_eq!((refusal(failed), round), (Refusal::Undetermined, 7));
                    false
                }
            };
            let write = async |writer: u8| {
                let mut unknown = 0;
                for step in 0..4 {
                    unknown += u32::from(!put(vec![b'a' + writer % 8, writer, round, step]).await);
                }
                unknown
            };
            let region = client.region(&[b'a' + round]).await.unwrap().region.id;
            let change = async {
                match round {
                    0..3 => drop(client.split(&[vec![b'a' + round, 12]]).await.unwrap()),
                    3..7 => client.transfer_leader(region, Store::id(2)).await.unwrap(),
                    _ => sleep(2 * MS).map(|()| cluster.cut_power(2)).await,
                }
            };
            let mut read = async || {
                for event in watcher.next().await.unwrap().events {
                    assert!(
                        seen.borrow_mut().insert(event.key.clone()),
                        "{event:?} was done twice"
                    );
                }
            };
            // A raw watch that is not read for seconds may be lost.
            let watch = async {
                loop {
                    read().await;
                }
            };
            let writes = async { join!(join_all((0..24).map(write)), change).0 };
            unknown += futures_util::select_biased! {
                counts = writes.fuse() => counts.iter().sum::<u32>(),
                never = watch.fuse() => never,
            };
            while !seen.borrow().is_superset(&done.borrow()) {
                read().await;
            }
        }
        assert!(unknown > 0, "no write was under way");
    });
}

#[test]
fn a_region_without_a_quorum_holds_no_other_call_and_its_own_keep_their_deadlines() {
    for quorum_reads in [false, true] {
        with_stuck_region(quorum_reads, async |cluster, connection| {
            let (begun, within) = (now(), |ms| connection.with_timeout(ms * MS));
            let stuck_put = async |ms| {
                assert!(refusal(within(ms).put(FAMILY, b"a1", b"", None).await).may_be_done());
                assert!((ms * MS..(ms + 20) * MS).contains(&begun.elapsed()));
            };
            let stuck_get = async {
                assert_eq!(within(400).get(FAMILY, b"a").await.is_err(), quorum_reads);
            };
            let put = async |key| {
                within(400).put(FAMILY, &[key, 1], b"", None).await.unwrap();
                assert!(begun.elapsed() < 40 * MS, "{:?}", begun.elapsed());
            };
            let get = async |key| {
                assert_eq!(within(400).get(FAMILY, &[key]).await, Ok(Some(vec![key].into())));
                let bound = if quorum_reads { 250 * MS } else { 20 * MS };
                assert!(begun.elapsed() < bound, "{:?}", begun.elapsed());
            };
            let hasty = async {
                let (puts, gets) = (join_all(b"bc".map(put)), join_all(b"bc".map(get)));
                join!(join_all([300, 100, 200].map(stuck_put)), stuck_get, puts, gets);
                cluster.stores[2].host.resume();
            };
            assert_eq!(join!(hasty, connection.put(FAMILY, b"a2", b"", None)).1, Ok(()));
        });
    }
}

#[test]
fn finish_cancels_a_get_but_no_write_and_a_late_answer_reaches_no_later_call() {
    with_stuck_region(true, async |cluster, connection| {
        assert_eq!(connection.put(FAMILY, b"c1", b"1", None).now_or_never(), None);
        let put = connection.put(FAMILY, b"a1", b"1", None);
        let gets = join_all((0..4).map(|_| connection.get(FAMILY, b"a")));
        assert_eq!(timeout(10 * MS, async { join!(put, gets) }).await, None);
        sleep(30 * MS).await;
        assert_eq!(connection.calls_under_way(), 1, "only the stuck put has no answer");
        // These have the questions of the canceled gets.
        let later = join_all((0..5).map(|_| connection.get(FAMILY, b"a9")));
        let resume = sleep(10 * MS).map(|()| cluster.stores[2].host.resume());
        assert_eq!(join!(later, resume).0, vec![Ok(None); 5]);
        while connection.calls_under_way() > 0 {
            sleep(MS).await;
        }
        for key in [b"a1", b"c1"] {
            assert_eq!(connection.get(FAMILY, key).await.unwrap().unwrap(), "1");
        }
    });
}

#[test]
fn a_stuck_write_is_not_admitted_after_its_connection_has_ended() {
    with_stuck_region(false, async |cluster, _| {
        let (connection, store) = (cluster.client(0).await, &cluster.stores[0]);
        let admitted = || testing::bytes_admitted(&store.shards()[0]);
        let puts = [b"a", b"b", b"c"].map(|key| connection.put(FAMILY, key, &[0; 999], None));
        assert_eq!(timeout(50 * MS, together(store, join_all(puts))).await, None);
        assert_eq!(admitted(), 1000);
        drop(connection);
        sleep(50 * MS).await;
        assert_eq!(admitted(), 0);
    });
}

#[test]
fn connections_that_end_with_calls_in_the_queue_lose_no_acknowledged_write() {
    on_each_route(async |cluster, _, _| {
        let connections = join_all((0..6).map(|_| warm(cluster, 0))).await;
        let key = |writer: u8| [b'a' + writer % 8, writer];
        let write = async |writer: u8| {
            let (connection, mut done) = (&connections[usize::from(writer) % 6], 0);
            while connection.put(FAMILY, &key(writer), &[done + 1], None).await.is_ok() {
                done += 1;
            }
            done
        };
        let (simulation, host) = (cluster.simulation, &cluster.stores[0].host);
        let cut = sleep(60 * MS).map(|()| simulation.cut_connections(simulation.driver(), host));
        let (done, ()) = join!(join_all((0..48).map(write)), cut);
        let reader = cluster.client(0).await;
        for (writer, done) in (0..).zip(done) {
            let value = reader.get(FAMILY, &key(writer)).await.unwrap().unwrap()[0];
            assert!(done > 0 && (done..=done + 1).contains(&value), "{value} after {done}");
        }
    });
}

#[test]
fn a_hundred_times_the_callers_are_served_or_told_that_nothing_was_done() {
    on_each_route(async |cluster, client, _| {
        let connections = join_all((0..100).map(|_| cluster.client(0))).await;
        let keys: Vec<_> =
            (0..100).flat_map(|at| (0..64).map(move |it| vec![b'a' + it % 8, at, it])).collect();
        let put = async |key: &Vec<u8>| match connections[usize::from(key[1])]
            .put(FAMILY, key, b"", None)
            .await
        {
            Err(ClientError::Refused(Refusal::ServerBusy { .. })) => false,
            outcome => outcome.map(|()| true).unwrap(),
        };
        let done = together(&cluster.stores[0], join_all(keys.iter().map(put))).await;
        assert!(done.contains(&true) && done.contains(&false));
        let found = client.batch_get(FAMILY, &keys).await.unwrap();
        assert!(found.iter().map(|it| it == pinion_client::OperationResult::Value(b"")).eq(done));
    });
}
