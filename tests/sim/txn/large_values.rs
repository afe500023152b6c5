//! Transactional values of more than 64 KiB, in a log whose segments are smaller than they are.

use crate::support::client::{Client, begin, read, with_client_of};
use crate::support::prewrites::blind_prewrite;
use crate::support::single_store::alone;
use crate::support::store::limits;
use bytes::Bytes;
use pinion_client::{At, Error, TxnRange};
use pinion_runtime::sleep;
use pinion_txn::command::{CommitPath, Prewrite};
use pinion_txn::{Change, Key, Mutation};
use std::time::Duration;

const LARGE: usize = 300 << 10;

async fn write(client: &Client, key: &[u8], value: &[u8]) -> Result<(), Error> {
    let transaction = begin(client).await;
    transaction.put(key, value)?;
    transaction.commit().await.map(drop)
}

#[test]
fn large_values_are_replaced_and_scanned_while_any_store_is_down() {
    with_client_of(limits(), async |cluster, client| {
        write(client, b"a", &vec![9; LARGE]).await.unwrap();
        let before = client.snapshot(At::Now).await.unwrap();
        for index in 0..3 {
            cluster.cut_power(index);
            let value = vec![u8::try_from(index).unwrap(); LARGE];
            let transaction = begin(client).await;
            for key in [b"a", b"b"] {
                transaction.put(key, &value).unwrap();
            }
            transaction.commit().await.unwrap();
            assert!(read(client, b"b").await == Some(value), "without store {index}");
            cluster.restart(index, 2).await;
            // The store has caught up when it commits with the one that stays next.
            sleep(Duration::from_secs(5)).await;
        }
        assert!(before.get(b"a").await.unwrap().unwrap() == vec![9; LARGE]);
        let snapshot = client.snapshot(At::Now).await.unwrap();
        let range = TxnRange::new(b"", b"").bytes_max(1000);
        let first = snapshot.scan_page(&range).await.unwrap();
        let second = snapshot.scan_page(&range.after(&first).unwrap()).await.unwrap();
        for (page, key) in [(first, b"a"), (second, b"b")] {
            assert!(matches!(&page.pairs[..], [it] if it.key == key && it.value == vec![2; LARGE]));
        }
    });
}

#[test]
fn the_first_large_value_is_written_while_a_store_is_down() {
    for index in 0..3 {
        with_client_of(limits(), async |cluster, client| {
            sleep(Duration::from_secs(2)).await;
            cluster.cut_power(index);
            write(client, b"a", &vec![9; LARGE]).await.unwrap();
        });
    }
}

#[test]
fn an_async_commit_of_large_values_is_completed_without_its_client() {
    alone(async |there| {
        let keys: [&[u8]; 4] = [b"a", b"b", b"c", b"d"];
        let secondaries: Vec<_> = keys[1..].iter().map(|key| Bytes::from_static(key)).collect();
        let start_ts = there.client.timestamp().await.unwrap();
        for (key, bytes) in keys.into_iter().zip([1, 6 << 20, 6 << 20, 6 << 20]) {
            let path = CommitPath::Async { secondaries: secondaries.clone() };
            let mutations = vec![Mutation::new(Key::new(key), Change::Put(vec![1; bytes].into()))];
            let prewrite = Prewrite { mutations, ..blind_prewrite(start_ts, &keys, path) };
            there.ask(prewrite).await.unwrap().unwrap();
        }
        assert_eq!(read(&there.client, b"a").await, Some(vec![1]));
    });
}
