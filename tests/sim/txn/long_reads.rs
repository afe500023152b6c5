//! Transactions of the Rust client that read more than they track, or for longer than the
//! retention.

use crate::support::client::{begin, number, put, read, with_client_of, with_two_regions};
use crate::support::store::limits;
use pinion_client::{At, ErrorKind, Operation, Transaction, TxnOptions, TxnScan};
use pinion_runtime::sleep;
use pinion_shard::ShardLimits;
use std::cell::Cell;
use std::time::Duration;

/// Reads the key `read`, and more than a transaction tracks.
async fn read_much(transaction: &Transaction) {
    transaction.get(b"read").await.unwrap();
    let keys: Vec<Vec<u8>> =
        (0..4200).map(|number| format!("inode/{number:04000}").into()).collect();
    transaction.batch_get(&keys).await.unwrap();
}

#[test]
fn after_too_many_reads_whatever_would_move_the_snapshot_is_a_conflict() {
    with_two_regions(async |_, client| {
        let tries = Cell::new(0);
        let work = async |it: &Transaction| {
            tries.update(|count| count + 1);
            read_much(it).await;
            match tries.get() {
                1 => put(client, b"locked", b"other").await,
                2 => put(client, b"blind", b"other").await,
                // The retry has locked the keys that were in the way, and none that was only read.
                _ => put(client, b"read", b"other").await,
            }
            let locked = it.lock(&[b"locked"]).await;
            assert_eq!(locked.is_err(), tries.get() == 1);
            assert_eq!(locked?, [Some("other".into())]);
            it.put(b"blind", b"own")
        };
        let options = TxnOptions { timeout: Duration::from_mins(1), ..TxnOptions::default() };
        client.transact(options, work).await.unwrap();
        assert_eq!(tries.get(), 3);
        assert_eq!(read(client, b"blind").await, Some(b"own".to_vec()));
    });
}

#[test]
fn after_too_many_reads_an_addition_conflicts_only_if_its_key_was_read() {
    with_two_regions(async |_, client| {
        for (key, expected) in [(&b"sum"[..], Ok(())), (b"read", Err(ErrorKind::Conflict))] {
            let transaction = begin(client).await;
            read_much(&transaction).await;
            put(client, key, b"10").await;
            transaction.compute(key, Operation::add(1)).unwrap();
            assert_eq!(transaction.commit().await.map(drop).map_err(|it| it.kind()), expected);
        }
        assert_eq!(number(client, b"sum").await, 11);
    });
}

#[test]
fn a_read_at_a_timestamp_that_is_gone_is_final_and_a_transaction_runs_again() {
    let retention = Duration::from_secs(2);
    with_client_of(ShardLimits { retention, ..limits() }, async |_, client| {
        let old = client.snapshot(At::Now).await.unwrap();
        let wait_until_gone = async |ts| {
            let snapshot = client.snapshot(At::Timestamp(ts)).await.unwrap();
            while snapshot.get(b"k").await.is_ok() {
                put(client, b"other", b"").await;
                sleep(retention / 4).await;
            }
        };
        let tries = Cell::new(0);
        let work = async |it: &Transaction| {
            tries.update(|count| count + 1);
            if tries.get() <= 3 {
                wait_until_gone(it.start_ts()).await;
            }
            match tries.get() {
                1 => it.get(b"k").await.map(drop),
                2 => it.lock(&[b"k"]).await.map(drop),
                _ => it.put(b"k", b""),
            }
        };
        let options = TxnOptions { timeout: Duration::from_mins(2), ..TxnOptions::default() };
        client.transact(options.clone(), work).await.unwrap();
        assert_eq!(tries.replace(0), 4);

        let all = TxnScan { start: Vec::new(), end: Vec::new(), limit: 1 };
        let reads_the_past = async |_: &Transaction| {
            tries.update(|count| count + 1);
            old.get(b"k").await
        };
        let within = client.transact(options, reads_the_past).await.unwrap_err();
        for error in [within, old.scan(all).await.unwrap_err()] {
            assert!(error.kind() == ErrorKind::TooOld && !error.is_retryable(), "{error}");
        }
        assert_eq!(tries.get(), 1);
    });
}
