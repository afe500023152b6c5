//! What serializable transactions prevent, and snapshot isolation allows.

use super::contention::with_two_regions;
use super::transactions::Client;
use futures_util::future::join_all;
use pinion_client::{At, Transaction, TxnOptions, TxnScan};

const SEATS: usize = 3;

fn all() -> TxnScan {
    TxnScan { start: Vec::new(), end: Vec::new(), limit: usize::MAX }
}

async fn count(client: &Client) -> usize {
    client.snapshot(At::Now).await.unwrap().scan(all()).await.unwrap().len()
}

#[test]
fn no_phantom_gets_into_a_range_that_was_counted() {
    with_two_regions(async |_, client| {
        for is_serializable in [false, true] {
            client.delete_txn_range(b"", b"").await.unwrap();
            let book = async |guest: usize| {
                let work = async |transaction: &Transaction| {
                    transaction.set_serializable(is_serializable);
                    let seat = format!("{}{guest}", ["a", "z"][guest % 2]);
                    match transaction.scan(all()).await?.len() < SEATS {
                        true => transaction.put(seat.as_bytes(), b""),
                        false => Ok(()),
                    }
                };
                client.transact(TxnOptions::default(), work).await.unwrap();
            };
            join_all((0..10).map(book)).await;
            assert_eq!(count(client).await, if is_serializable { SEATS } else { 10 });
        }
    });
}

#[test]
fn of_two_that_read_what_the_other_writes_one_sees_the_other() {
    with_two_regions(async |_, client| {
        for is_serializable in [false, true] {
            client.delete_txn_range(b"", b"").await.unwrap();
            let claim = async |(own, other): (&[u8], &[u8])| {
                let work = async |transaction: &Transaction| {
                    transaction.set_serializable(is_serializable);
                    transaction
                        .get(other)
                        .await?
                        .map_or_else(|| transaction.put(own, b""), |_| Ok(()))
                };
                client.transact(TxnOptions::default(), work).await.unwrap();
            };
            join_all([(&b"a"[..], &b"z"[..]), (b"z", b"a")].map(claim)).await;
            assert_eq!(count(client).await, if is_serializable { 1 } else { 2 });
        }
    });
}
