//! Transactional values of more than 64 KiB, in a log whose segments are smaller than they are.

use crate::support::client::{Client, begin, read, with_client_of};
use crate::support::cluster::Store;
use crate::support::prewrites::blind_prewrite;
use crate::support::single_store::alone;
use crate::support::store::limits;
use bytes::Bytes;
use pinion_client::{At, Changes, Error, Refusal, TxnRange};
use pinion_runtime::{now, sleep};
use pinion_shard::testing;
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
        for place in 0..3 {
            cluster.cut_power(place);
            let value = vec![u8::try_from(place).unwrap(); LARGE];
            let transaction = begin(client).await;
            for key in [b"a", b"b"] {
                transaction.put(key, &value).unwrap();
            }
            transaction.commit().await.unwrap();
            assert!(read(client, b"b").await == Some(value), "without store {place}");
            cluster.restart(place, 2).await;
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
    for place in 0..3 {
        with_client_of(limits(), async |cluster, client| {
            sleep(Duration::from_secs(2)).await;
            cluster.cut_power(place);
            write(client, b"a", &vec![9; LARGE]).await.unwrap();
        });
    }
}

#[test]
fn large_values_are_refused_until_all_stores_know_them() {
    with_client_of(limits(), async |cluster, client| {
        let olds = || cluster.stores[1..].iter().flat_map(Store::shards);
        olds().for_each(|shard| testing::go_without_frames(&shard));
        // A link finds out only when it connects whether the other store takes frames.
        for (one, other) in [(0, 1), (0, 2), (1, 2)] {
            let (one, other) = (&cluster.stores[one].host, &cluster.stores[other].host);
            cluster.simulation.cut_connections(one, other);
        }
        sleep(Duration::from_secs(5)).await;
        let large = vec![1; (64 << 10) + 1];
        let alone = client.atomic_write(Changes::default().put(b"a", &large)).await.map(drop);
        for refused in [alone, write(client, b"a", &large).await] {
            let error = refused.unwrap_err();
            assert!(matches!(error, Error::Refused(Refusal::TooLarge { .. })), "{error}");
            assert!(error.to_string().contains("of an earlier release"), "{error}");
        }
        assert_eq!(read(client, b"a").await, None);
        write(client, b"a", &large[1..]).await.unwrap();
        for place in 1..3 {
            cluster.cut_power(place);
            cluster.restart(place, 2).await;
        }
        let deadline = now() + Duration::from_secs(30);
        while let Err(error) = write(client, b"a", &large).await {
            assert!(now() < deadline, "{error}");
            sleep(Duration::from_millis(100)).await;
        }
        assert!(read(client, b"a").await == Some(large));
    });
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
