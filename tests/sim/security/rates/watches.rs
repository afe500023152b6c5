//! Watches of a user who has a limit.

use super::super::{FAMILY, SECOND};
use super::{MS, counter, limit, open, retry_after, with_stores};
use crate::support::security::{connect, of};
use futures_util::future::join_all;
use futures_util::join;
use pinion_capnp::Operations;
use pinion_client::{Changes, WatchFrom, WatchRange};
use pinion_runtime::{now, sleep};
use pinion_security::Kind;

pub(super) fn batch(keys: u32, value_bytes: usize) -> Operations {
    let mut operations = Operations::default();
    for number in 0..keys {
        operations.put(FAMILY, format!("m/b{number}").as_bytes(), &vec![7; value_bytes], None);
    }
    operations
}

#[test]
fn watches_deliver_during_a_debt_which_is_still_paid() {
    for (calls, bytes) in [(Some(200), None), (None, Some(7000))] {
        with_stores(&[1], async |cluster, admin| {
            let app = connect(cluster, of(Kind::Client, "app")).await.unwrap();
            let mut raw = app.watch(&WatchRange::raw_key(b"m/w"), WatchFrom::Now).await.unwrap();
            let mut txn = app.watch(&WatchRange::txn_key(b"m/w"), WatchFrom::Now).await.unwrap();
            limit(admin, calls, bytes).await;
            let writer = open(cluster, 0).await;
            writer.batch_put(batch(5000, 8)).await.unwrap();
            let debt = retry_after(writer.get(FAMILY, b"m/a").await);
            assert!(debt > 20 * SECOND, "{debt:?}");
            let paid = now() + debt;
            for _ in 0..5 {
                admin.put(FAMILY, b"m/w", b"", None).await.unwrap();
                admin.atomic_write(Changes::default().put(b"m/w", b"")).await.unwrap();
                let begun = now();
                assert_eq!(raw.next().await.unwrap().events.len(), 1);
                while txn.next().await.unwrap().events.is_empty() {}
                assert!(begun.elapsed() < 3 * SECOND, "{:?}", begun.elapsed());
            }
            let left = retry_after(writer.get(FAMILY, b"m/a").await);
            assert!(now() + left > paid + 25 * MS, "the polls have counted too");
        });
    }
}

#[test]
fn more_watches_than_the_rate_serves_neither_fail_nor_keep_the_debt_from_ending() {
    with_stores(&[1], async |cluster, admin| {
        let app = connect(cluster, of(Kind::Client, "app")).await.unwrap();
        let range = WatchRange::raw_key(b"m/w");
        let watchers = join_all((0..30).map(|_| app.watch(&range, WatchFrom::Now))).await;
        limit(admin, Some(10), None).await;
        let writer = open(cluster, 0).await;
        writer.batch_put(batch(120, 0)).await.unwrap();
        let watching = join_all(watchers.into_iter().map(async |watcher| {
            assert_eq!(watcher.unwrap().next().await.unwrap().events.len(), 1);
        }));
        let writing = async {
            // Polls take half of the rate at most, so the debt of 12 s ends within 24 s.
            sleep(25 * SECOND).await;
            assert_eq!(counter(cluster, "calls_limit_refused_total"), 0);
            app.with_own_connections().put(FAMILY, b"m/w", b"", None).await.unwrap();
        };
        join!(watching, writing);
    });
}

#[test]
fn a_watch_gets_many_changes_at_its_users_rate_in_small_batches() {
    with_stores(&[1], async |cluster, admin| {
        let app = connect(cluster, of(Kind::Client, "app")).await.unwrap();
        let mut watcher = app.watch(&WatchRange::raw(b"m/", b"m0"), WatchFrom::Now).await.unwrap();
        limit(admin, None, Some(10_000)).await;
        admin.batch_put(batch(200, 1000)).await.unwrap();
        let begun = now();
        let mut count = 0;
        while count < 200 {
            count += watcher.next().await.unwrap().events.len();
            let asked = now();
            app.get(FAMILY, b"m/a").await.unwrap();
            assert!(asked.elapsed() < 2 * SECOND, "a batch has left a long debt");
        }
        assert_eq!(count, 200);
        assert!((20 * SECOND..30 * SECOND).contains(&begun.elapsed()), "{:?}", begun.elapsed());
    });
}
