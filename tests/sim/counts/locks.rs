//! Transactions that lock keys which nobody else wants, and write them.

use super::bed::{TestBed, key};
use pinion_capnp::txn::server_txn::{Begin, Step};
use pinion_client::{Transaction, TxnOptions, Zone};
use pinion_runtime::random_u64;
use pinion_txn::{Change, Key, Mutation};
use std::time::Duration;

/// Transactions, and those in flight.
const PIPELINED: (u64, usize) = (1000, 64);

#[test]
fn of_a_client_that_asks_the_leader() {
    TestBed::run(1, Zone::Transactional, 1, async |bed| {
        let lock_and_write = async |at: usize, _| {
            let key = key(random_u64());
            let work = async |transaction: &Transaction| {
                transaction.lock(&[&key]).await?;
                transaction.put(&key, b"value")
            };
            bed.ours[at].transact(TxnOptions::default(), work).await.unwrap();
        };
        let counts = bed.count("a lock and a write", PIPELINED, lock_and_write).await;
        counts.assert_within([35.0, 0.13, 0.055, 0.055, 0.0, 1.15]);
    });
}

#[test]
fn through_a_store() {
    TestBed::run(1, Zone::Transactional, 1, async |bed| {
        let lock_and_write = async |at: usize, _| {
            let key = Key::new(&key(random_u64()));
            let host = bed.stock[at].host().await.unwrap();
            let transaction = host.begin(Begin::within(Duration::from_secs(10))).unwrap();
            transaction.call(&Step::Lock(vec![key.clone()])).await.unwrap().unwrap();
            let put = Mutation::new(key, Change::Put("value".into()));
            drop(transaction.call(&Step::Write(vec![put])));
            transaction.call(&Step::Commit).await.unwrap().unwrap();
        };
        let counts = bed.count("the same through a store", PIPELINED, lock_and_write).await;
        counts.assert_within([142.0, 1.3, 0.046, 0.046, 0.0, 1.15]);
    });
}
