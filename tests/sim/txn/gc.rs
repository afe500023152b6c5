//! Old versions of transactional keys: they go after the retention, and not before anybody who may
//! read them.

mod clocks;
mod queues;
mod values;

use crate::support::client::{Client, begin, read, with_client_of};
use crate::support::cluster::Store;
use crate::support::prewrites::{lock, prewrite};
use crate::support::store::limits;
use pinion_client::{At, Error, GcBarrier, SafePointsReport, Snapshot, Timestamp, TxnRefusal};
use pinion_runtime::{now, sleep};
use pinion_shard::{ShardLimits, testing};
use pinion_txn::Key;
use std::time::Duration;

const RETENTION: Duration = Duration::from_secs(2);
/// How long it may take until a change of the safe points has reached all regions.
const WITHIN: Duration = Duration::from_secs(15);

fn short_retention() -> ShardLimits {
    ShardLimits { retention: RETENTION, ..limits() }
}

async fn write(client: &Client, key: &[u8], value: Option<&[u8]>) -> Timestamp {
    let transaction = begin(client).await;
    match value {
        Some(value) => transaction.put(key, value).unwrap(),
        None => transaction.delete(key).unwrap(),
    }
    transaction.commit().await.unwrap()
}

/// Waits until the safe points are as they should be.
async fn wait_for_points(client: &Client, wanted: impl Fn(&SafePointsReport) -> bool) {
    let deadline = now() + WITHIN;
    loop {
        let points = client.safe_points().await.unwrap();
        if wanted(&points) {
            return;
        }
        assert!(now() < deadline, "the safe points stay at {points:?}");
        // An idle cluster keeps its safe points.
        client.timestamp().await.unwrap();
        sleep(Duration::from_millis(100)).await;
    }
}

/// Why a snapshot is not served any more. The region's leader hears of it a little later.
async fn refusal(snapshot: &Snapshot) -> Error {
    let deadline = now() + WITHIN;
    loop {
        match snapshot.get(b"k").await {
            Err(error) => return error,
            Ok(_) => assert!(now() < deadline, "it is still served"),
        }
        sleep(Duration::from_millis(100)).await;
    }
}

#[test]
fn versions_go_after_the_retention_and_what_is_held_stays() {
    with_client_of(short_retention(), async |_, client| {
        for number in 0..50_u32 {
            write(client, b"k", Some(&number.to_le_bytes())).await;
        }
        let held = client.timestamp().await.unwrap();
        let barrier = |ttl_ms| GcBarrier { owner: "backup".to_owned(), ts: held, ttl_ms };
        client.set_gc_barrier(barrier(60_000)).await.unwrap();
        write(client, b"k", None).await;
        write(client, b"k", Some(b"new")).await;
        // All but what the barrier holds goes.
        wait_for_points(client, |points| points.gc == held).await;
        let then = client.snapshot(At::Timestamp(held)).await.unwrap();
        assert_eq!(then.get(b"k").await.unwrap().as_deref(), Some(&49_u32.to_le_bytes()[..]));
        let earlier = client.snapshot(At::Timestamp(held.minus_ms(1))).await.unwrap();
        assert_eq!(refusal(&earlier).await, Error::Txn(TxnRefusal::TooOld(held)));
        let history = client.history(b"k", 100).await.unwrap();
        let values: Vec<_> = history.iter().map(|version| version.value.as_deref()).collect();
        assert_eq!(values, [Some(&b"new"[..]), None, Some(&49_u32.to_le_bytes()[..])]);
        let late = GcBarrier { owner: "late".to_owned(), ts: held.minus_ms(1), ttl_ms: 1000 };
        assert!(client.set_gc_barrier(late).await.is_err(), "what it would keep is gone");
        let points = client.set_gc_barrier(barrier(0)).await.unwrap();
        assert_eq!(points.barriers, []);
        wait_for_points(client, |points| points.gc > held).await;
        assert_eq!(read(client, b"k").await.as_deref(), Some(&b"new"[..]));
        let refused = refusal(&then).await;
        assert!(matches!(refused, Error::Txn(TxnRefusal::TooOld(_))), "{refused}");
    });
}

#[test]
fn a_new_leader_does_not_show_what_may_be_removed() {
    with_client_of(short_retention(), async |cluster, client| {
        write(client, b"k", Some(b"1")).await;
        let then = client.snapshot(At::Now).await.unwrap();
        write(client, b"k", Some(b"2")).await;
        wait_for_points(client, |points| points.gc > then.read_ts()).await;
        let leads = |store: &Store| {
            let mut peers = store.shards().into_iter().flat_map(|shard| testing::peers(&shard));
            peers.any(|peer| peer.is_leader && peer.region.contains(Key::new(b"k").stored()))
        };
        for _ in &cluster.stores {
            let index = cluster.stores.iter().position(leads).unwrap();
            let store = &cluster.stores[index];
            cluster.cut_power(index);
            // Whoever leads now is asked before its next look at the safe points.
            let refused = then.get(b"k").await;
            assert!(matches!(refused, Err(Error::Txn(TxnRefusal::TooOld(_)))), "{refused:?}");
            cluster.restart(index, store.cores.get()).await;
        }
    });
}

/// Waits until nobody can read as of `ts`, and makes sure that two locks from then are gone.
async fn outlive_locks(client: &Client, ts: Timestamp) {
    assert_eq!(client.locks(Timestamp::MAX, 10).await.unwrap().len(), 2);
    wait_for_points(client, |points| points.gc > ts).await;
    assert_eq!(client.locks(Timestamp::MAX, 10).await.unwrap(), []);
    assert_eq!(read(client, b"a").await, None);
    write(client, b"a", Some(b"2")).await;
}

#[test]
fn a_lock_whose_client_is_gone_does_not_outlive_the_retention() {
    with_client_of(short_retention(), async |cluster, client| {
        let start_ts = client.timestamp().await.unwrap();
        lock(cluster, prewrite(start_ts, b"a", &[b"a", b"b"])).await;
        outlive_locks(client, start_ts).await;
    });
}

#[test]
fn locks_that_name_each_other_as_primary_do_not_outlive_the_retention() {
    with_client_of(short_retention(), async |cluster, client| {
        let start_ts = client.timestamp().await.unwrap();
        lock(cluster, prewrite(start_ts, b"b", &[b"a"])).await;
        lock(cluster, prewrite(start_ts, b"a", &[b"b"])).await;
        outlive_locks(client, start_ts).await;
    });
}
