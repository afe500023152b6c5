//! Watches of clusters that restart, go back to copies, or go on without a majority.

use super::{FAMILY, events_of, watch_now};
use crate::support::client::{Client, connect, put};
use crate::support::cluster::{Cluster, Store, restart_all};
use pinion_capnp::watch::Position;
use pinion_client::{Error, Options, Timestamp, WatchFrom, WatchRange, Watcher};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{now, sleep};
use std::time::Duration;

fn with_stores(count: usize, test: impl AsyncFnOnce(&Cluster<'_>, &Client) + Send) {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &vec![1; count]);
        cluster.wait_for_voters(count);
        simulation.block_on(async { test(&cluster, &connect(&cluster).await).await });
    });
}

fn ranges() -> [WatchRange; 2] {
    [WatchRange::raw(b"", b""), WatchRange::txn(b"", b"")]
}

/// Writes a raw and a transactional key.
async fn write(client: &Client, key: &[u8]) {
    let client = client.with_timeout(Duration::from_mins(1));
    // A write on a connection to a store that has lost its power has no known outcome.
    client.get(FAMILY, key).await.unwrap();
    client.put(FAMILY, key, b"", None).await.unwrap();
    put(&client, key, b"").await;
}

/// Reads a watch up to the change of a key, and the mark after it.
async fn read_through(watcher: &mut Watcher, key: &[u8]) {
    let event = events_of(watcher, 1).await.remove(0);
    assert_eq!(event.key, key);
    while watcher.mark() < event.commit_ts {
        watcher.next().await.unwrap();
    }
}

/// The error that ends a watch. It must come within a minute, and before any event.
async fn end_of(mut watcher: Watcher) -> Error {
    let begun = now();
    while begun.elapsed() < Duration::from_mins(1) {
        match watcher.poll(Duration::MAX).await {
            Ok(batch) => assert_eq!(batch.events, []),
            Err(Error::TimedOut { .. }) => {}
            Err(error) => return error,
        }
    }
    panic!("the watch goes on");
}

/// After a long pause an oracle stays behind the clocks, and so issues the times of the lost
/// history again. Both histories have the same indexes and terms too.
#[test]
fn watches_go_on_after_a_restart_and_end_after_going_back() {
    for (stores, pause, later) in [(1, 0, 0), (1, 8, 8), (1, 0, 100), (1, 100, 100), (3, 0, 8)] {
        with_stores(stores, async |cluster, client| {
            let mut watchers = Vec::new();
            for range in ranges() {
                watchers.push(watch_now(client, range).await);
            }
            let shared = client.timestamp().await.unwrap();
            let copies = restart_all(cluster, Duration::from_secs(pause), &[]).await;
            write(client, b"lost").await;
            for watcher in &mut watchers {
                read_through(watcher, b"lost").await;
            }
            restart_all(cluster, Duration::from_secs(later), &copies).await;
            // The old client writes only above its last commit, which the oracle has yet to reach.
            let writer = connect(cluster).await;
            write(&writer, b"kept").await;
            write(&writer, b"more").await;
            sleep(Duration::from_secs(10)).await;

            let [_, txn] = ranges();
            let after_mark = client.watch(&txn, WatchFrom::After(watchers[1].mark())).await;
            assert_eq!(end_of(after_mark.unwrap()).await, Error::WatchLost);
            for (range, watcher) in ranges().into_iter().zip(watchers) {
                let resumed = client.watch(&range, WatchFrom::Position(watcher.position())).await;
                assert_eq!(end_of(resumed.unwrap()).await, Error::WatchLost);
                assert_eq!(end_of(watcher).await, Error::WatchLost);
            }
            let mut earlier = client.watch(&txn, WatchFrom::After(shared)).await.unwrap();
            assert_eq!(events_of(&mut earlier, 1).await[0].key, b"kept");
        });
    }
}

#[test]
fn a_position_without_a_witness_goes_on_and_gets_one() {
    with_stores(1, async |_, client| {
        let [raw, _] = ranges();
        let mut old = Position::decode(&watch_now(client, raw.clone()).await.position()).unwrap();
        old.pieces[0].log.as_mut().unwrap().witness = Timestamp::ZERO;
        write(client, b"a").await;
        let mut watcher = client.watch(&raw, WatchFrom::Position(old.encode())).await.unwrap();
        read_through(&mut watcher, b"a").await;
        let new = Position::decode(&watcher.position()).unwrap();
        assert!(new.pieces[0].log.as_ref().unwrap().witness > Timestamp::ZERO);
    });
}

#[test]
fn watches_end_when_the_cluster_goes_on_without_a_majority() {
    with_stores(3, async |cluster, client| {
        let [raw, txn] = ranges();
        let watchers = [watch_now(client, raw).await, watch_now(client, txn.clone()).await];
        let mark = watchers[1].mark();
        sleep(Duration::from_secs(2)).await;
        for index in [1, 2] {
            cluster.cut_power(index);
        }
        let left = [cluster.stores[0].address()];
        let rest = Client::connect(&left, Options::default()).await.unwrap();
        let rest = rest.recover(&[1, 2].map(Store::id)).await.unwrap();
        let mut begun = watch_now(&rest, txn.clone()).await;
        write(&rest, b"new").await;
        read_through(&mut begun, b"new").await;
        for watcher in watchers {
            let end = end_of(watcher).await;
            assert!(matches!(end, Error::WatchLost | Error::OtherCluster { .. }), "{end}");
        }
        let after_mark = rest.watch(&txn, WatchFrom::After(mark)).await.unwrap();
        assert_eq!(end_of(after_mark).await, Error::WatchLost);
    });
}
