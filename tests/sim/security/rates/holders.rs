//! A limited user's transactions that hold locks, for which other users may wait.

use super::super::{FAMILY, SECOND};
use super::{MS, assert_rate, count, is_done, limit, open, with_stores};
use futures_util::future::{join_all, select};
use pinion_capnp::Client as Connection;
use pinion_capnp::txn::server_txn::{Begin, Step};
use pinion_runtime::{now, sleep};
use pinion_txn::Key;
use std::pin::pin;
use std::time::Duration;

const CALLS_PER_SECOND: u64 = 500;

/// Locks a key in one of three ways, reads ten others, and returns how long the lock was held.
async fn hold_and_read(app: &Connection, way: usize) -> Duration {
    let keys = |number: u8| vec![Key::new(&[b'm', b'/', number])];
    let host = app.host().await.unwrap();
    let mut options = Begin::within(30 * SECOND);
    options.is_pessimistic = way == 1;
    let transaction = loop {
        let transaction = host.begin(options).unwrap();
        let first = if way == 0 { Step::Lock(keys(0)) } else { Step::Get(keys(0)) };
        if transaction.call(&first).await.unwrap().is_ok() {
            break transaction;
        }
    };
    if way == 2 {
        let check = pinion_txn::Mutation::new(keys(0).remove(0), pinion_txn::Change::Check);
        transaction.call(&Step::Write(vec![check])).await.unwrap().unwrap();
        transaction.call(&Step::Restart).await.unwrap().unwrap();
    }
    let begun = now();
    for number in 1..=10 {
        transaction.call(&Step::Get(keys(number))).await.unwrap().unwrap();
    }
    transaction.call(&Step::Commit).await.unwrap().unwrap();
    begun.elapsed()
}

#[test]
fn the_reads_of_a_holder_pass_the_flood_of_their_user() {
    with_stores(&[1], async |cluster, admin| {
        limit(admin, Some(CALLS_PER_SECOND), None).await;
        let flooders = join_all((0..8).map(|_| open(cluster, 0))).await;
        let keys: Vec<_> = (0..25).map(|number| vec![b'm', b'/', number]).collect();
        let flood = async |connection: &Connection| loop {
            is_done(connection.batch_get(FAMILY, &keys).await).await;
        };
        let holders = async {
            sleep(SECOND).await;
            // A connection of its own, and one that also floods.
            for app in [&open(cluster, 0).await, &flooders[0]] {
                for way in 0..3 {
                    let held = hold_and_read(app, way).await;
                    assert!(held < 100 * MS, "way {way}: {held:?}");
                }
            }
        };
        select(pin!(holders), join_all(flooders.iter().map(flood))).await;
    });
}

#[test]
fn busy_holders_keep_to_their_users_rate_and_leave_a_share_of_it() {
    with_stores(&[1], async |cluster, admin| {
        let app = open(cluster, 0).await;
        let host = app.host().await.unwrap();
        let transactions = [0, 1, 2, 3].map(|_| host.begin(Begin::within(30 * SECOND)).unwrap());
        for (number, transaction) in (0..).zip(&transactions) {
            let lock = Step::Lock(vec![Key::new(&[b'm', b'/', number])]);
            transaction.call(&lock).await.unwrap().unwrap();
        }
        limit(admin, Some(CALLS_PER_SECOND), None).await;
        let get = Step::Get(vec![Key::new(b"m/read")]);
        let other = open(cluster, 0).await;
        let read = async |caller: usize| match transactions.get(caller) {
            Some(holder) => holder.call(&get).await.unwrap().is_ok(),
            None => is_done(other.get(FAMILY, b"m/read").await).await,
        };
        // The holders' lead is paid back in this time.
        let counts = count(5, &read).await;
        assert!(counts.iter().sum::<u64>() < 4 * CALLS_PER_SECOND, "{counts:?}");
        assert!(counts[4] > CALLS_PER_SECOND / 2, "{counts:?}");
        assert_rate("reads beside holders", &count(5, &read).await, 1, CALLS_PER_SECOND);
    });
}
