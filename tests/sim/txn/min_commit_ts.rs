//! Two-phase commits that readers push to later timestamps.

use crate::support::client::{put, with_two_regions};
use futures_util::future::join_all;
use futures_util::join;
use pinion_client::{Transaction, TxnOptions, TxnScan, Zone};
use std::cell::Cell;
use std::time::Duration;

#[test]
fn a_long_validation_ends_although_readers_keep_pushing_it() {
    with_two_regions(async |_, client| {
        // The validation asks these regions one after the other.
        let borders: Vec<Vec<u8>> = (10..50).map(|number| format!("n{number}").into()).collect();
        client.split_in(Zone::Transactional, &borders).await.unwrap();
        put(client, b"a", b"old").await;
        let is_done = Cell::new(false);
        let writer = async {
            let work = async |transaction: &Transaction| {
                transaction.set_serializable(true);
                transaction.scan(TxnScan { start: b"m".into(), end: Vec::new(), limit: 9 }).await?;
                transaction.put(b"a", b"new")
            };
            let committed = client.transact(TxnOptions::default(), work).await;
            is_done.set(true);
            committed.unwrap();
        };
        let reader = async |_| {
            while !is_done.get() {
                let hasty = TxnOptions { lock_wait: Duration::ZERO, ..TxnOptions::default() };
                let found = client.begin(hasty).await.unwrap().get(b"a").await.unwrap();
                assert!(matches!(found.as_deref(), Some(b"old" | b"new")));
            }
        };
        join!(writer, join_all((0..3).map(reader)));
    });
}
