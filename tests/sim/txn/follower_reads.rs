//! Snapshots that followers answer, and snapshots of bounded age.

use crate::support::client::{Client, begin, with_client_of};
use crate::support::follower_reads::{is_sent_to_leader, leader, on_follower};
use crate::support::latency::USUAL_DISK;
use crate::support::prewrites::blind_prewrite;
use crate::support::single_store::{SHORT, SLOW_DISK};
use crate::support::store::limits;
use pinion_capnp::txn::{Header, InRegion};
use pinion_client::{Error, Snapshot, Timestamp, TxnRefusal, TxnScan, Zone};
use pinion_runtime::{now, sleep};
use pinion_shard::ShardLimits;
use pinion_txn::command::CommitPath;
use std::time::Duration;

const WITHIN: Duration = Duration::from_secs(30);

async fn write(client: &Client, key: &[u8], value: &[u8]) -> Timestamp {
    let transaction = begin(client).await;
    transaction.put(key, value).unwrap();
    transaction.commit().await.unwrap()
}

async fn from_replicas(client: &Client, age: Duration) -> Snapshot {
    let snapshot = client.snapshot_within(age).await.unwrap();
    snapshot.set_from_replicas(true);
    snapshot
}

fn all() -> TxnScan {
    TxnScan { start: Vec::new(), end: Vec::new(), limit: usize::MAX }
}

#[test]
fn a_follower_waits_for_a_one_phase_commit_in_flight() {
    with_client_of(limits(), async |cluster, client| {
        crate::support::regions::until_leaders_stay(client).await;
        write(client, b"a", b"old").await;
        let before = client.timestamp().await.unwrap();
        assert_eq!(on_follower(cluster, before).await.unwrap().unwrap(), "old");
        let disks = |latency: std::ops::Range<Duration>| {
            cluster.stores.iter().for_each(|store| store.host.set_io_latency(latency.clone()));
        };
        disks(SLOW_DISK);
        let read = async {
            sleep(SHORT).await;
            disks(USUAL_DISK);
            let at = client.timestamp().await.unwrap();
            (at, on_follower(cluster, at).await)
        };
        let (commit_ts, (at, read)) = futures_util::join!(write(client, b"a", b"new"), read);
        assert!(commit_ts <= at, "the test shows nothing");
        assert_eq!(read.unwrap().unwrap(), "new");
    });
}

#[test]
fn a_commit_is_above_what_a_follower_has_read() {
    with_client_of(limits(), async |cluster, client| {
        crate::support::regions::until_leaders_stay(client).await;
        write(client, b"a", b"old").await;
        let other = crate::support::client::connect(cluster).await;
        // It begins before the read, so its own timestamp does not put it above the read.
        let transaction = crate::support::client::begin(&other).await;
        transaction.put(b"a", b"new").unwrap();
        let at = client.timestamp().await.unwrap();
        assert_eq!(on_follower(cluster, at).await.unwrap().unwrap(), "old");
        assert!(transaction.commit().await.unwrap() > at);
        assert_eq!(on_follower(cluster, at).await.unwrap().unwrap(), "old");
    });
}

#[test]
fn a_lock_sends_the_reader_to_the_leader() {
    with_client_of(limits(), async |cluster, client| {
        write(client, b"a", b"old").await;
        let start_ts = client.timestamp().await.unwrap();
        let command = blind_prewrite(start_ts, &[b"a"], CommitPath::Async { secondaries: vec![] });
        let call = InRegion { header: Header::default(), command };
        cluster.client(leader(cluster).1).await.ask_txn(&call).await.unwrap().unwrap();
        let snapshot = from_replicas(client, Duration::ZERO).await;
        assert!(is_sent_to_leader(&on_follower(cluster, snapshot.read_ts()).await));
        assert_eq!(snapshot.get(b"a").await.unwrap().unwrap(), "value");
    });
}

#[test]
fn a_snapshot_of_bounded_age_is_read_without_the_leader_until_it_is_too_old() {
    with_client_of(limits(), async |cluster, client| {
        let age = Duration::from_secs(3);
        write(client, b"a", b"old").await;
        let first = from_replicas(client, age).await;
        assert_eq!(first.get(b"a").await.unwrap().unwrap(), "old");
        write(client, b"a", b"new").await;
        cluster.cut_power(leader(cluster).1);
        let second = from_replicas(client, age).await;
        assert_eq!(second.read_ts(), first.read_ts());
        // No election ends before this deadline.
        let second = second.with_deadline(now() + 5 * SHORT);
        assert_eq!(second.scan(all()).await.unwrap(), [(b"a".to_vec(), "old".into())]);
        let found = second.batch_get(&[b"a".into(), b"b".into()]).await.unwrap();
        assert_eq!(found, [Some("old".into()), None]);
        sleep(age).await;
        assert_eq!(from_replicas(client, age).await.get(b"a").await.unwrap().unwrap(), "new");
    });
}

#[test]
fn a_follower_does_not_answer_below_the_gc_safe_point() {
    let limits = ShardLimits { retention: Duration::from_secs(2), ..limits() };
    with_client_of(limits, async |cluster, client| {
        write(client, b"a", b"old").await;
        let snapshot = from_replicas(client, Duration::ZERO).await;
        assert_eq!(on_follower(cluster, snapshot.read_ts()).await.unwrap().unwrap(), "old");
        let deadline = now() + WITHIN;
        while !is_sent_to_leader(&on_follower(cluster, snapshot.read_ts()).await)
            || !matches!(snapshot.get(b"a").await, Err(Error::Txn(TxnRefusal::TooOld(_))))
        {
            assert!(now() < deadline, "the old snapshot is still read");
            write(client, b"a", b"new").await;
            sleep(10 * SHORT).await;
        }
    });
}

#[test]
fn followers_show_whole_transactions_over_splits_and_power_cuts() {
    with_client_of(limits(), async |cluster, client| {
        let keys = [b"a", b"h", b"p", b"z"].map(|key| key.to_vec());
        let (committed, is_over) = (std::cell::Cell::new(0), std::cell::Cell::new(false));
        let writer = async {
            for number in (1_u32..).take_while(|_| !is_over.get()) {
                let transaction = begin(client).await;
                for key in &keys {
                    transaction.put(key, &number.to_be_bytes()).unwrap();
                }
                if transaction.commit().await.is_ok() {
                    committed.set(number);
                }
                sleep(2 * SHORT).await;
            }
        };
        let reader = async {
            while !is_over.get() {
                let (least, snapshot) =
                    (committed.get(), from_replicas(client, Duration::ZERO).await);
                let values = snapshot.batch_get(&keys).await.unwrap();
                assert!(values.iter().all(|value| *value == values[0]), "{values:?}");
                assert!(values[0].as_deref().unwrap_or(&[0; 4]) >= &least.to_be_bytes()[..]);
                let scanned = snapshot.scan(all()).await.unwrap().into_iter().map(|pair| pair.1);
                assert!(scanned.eq(values.into_iter().flatten()));
                sleep(SHORT).await;
            }
        };
        let faults = async {
            for index in 0..3 {
                sleep(Duration::from_secs(2)).await;
                client.split_in(Zone::Transactional, &keys[index + 1..][..1]).await.unwrap();
                cluster.cut_power(index);
                sleep(Duration::from_secs(3)).await;
                cluster.restart(index, 2).await;
            }
            is_over.set(true);
        };
        futures_util::join!(writer, reader, faults);
        assert!(committed.get() > 20, "the test shows nothing");
    });
}
