//! What serializable transactions prevent, and snapshot isolation allows.

use crate::support::client::{Client, begin, with_two_regions};
use futures_util::future::join_all;
use futures_util::join;
use pinion_client::{At, Error, Transaction, TxnOptions, TxnRefusal, TxnScan};
use pinion_runtime::sleep;
use std::time::Duration;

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

#[test]
fn a_read_that_changes_while_a_prewrite_waits_fails_the_commit() {
    with_two_regions(async |_, client| {
        let claim = async |own: &[u8], other: &[u8]| {
            let transaction = begin(client).await;
            transaction.set_serializable(true);
            assert_eq!(transaction.get(other).await, Ok(None));
            transaction.put(own, b"").unwrap();
            transaction.commit().await
        };
        // This lock holds up the first one's prewrite until the second one has committed.
        let owner = begin(client).await;
        owner.lock(&[b"a"]).await.unwrap();
        let (first, ()) = join!(claim(b"a", b"z"), async {
            sleep(Duration::from_millis(200)).await;
            claim(b"z", b"a").await.unwrap();
            owner.rollback();
        });
        assert_eq!(count(client).await, 1, "write skew");
        assert_eq!(first, Err(Error::Txn(TxnRefusal::RefreshFailed(b"z".into()))));
    });
}
