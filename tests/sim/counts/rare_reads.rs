//! The first reads after many writes, which must not pay for the index of those writes.

use super::bed::{TestBed, key};
use pinion_client::{Scan, TxnOptions, TxnScan, Zone};
use pinion_engine::index_inserts;
use pinion_types::{ColumnFamily, StoreId};

const FAMILY: ColumnFamily = ColumnFamily::Default;
const RECORDS: u64 = 8000;
const VALUE: &[u8] = b"value";

/// Lets each store lead the region of the records in turn, and counts what `read` indexes.
async fn on_each_leader(bed: &TestBed, read: impl AsyncFn(u64)) {
    let client = &bed.ours[0];
    for store in 1..=3 {
        for info in client.regions().await.unwrap().iter().skip(1) {
            client.transfer_leader(info.region.id, StoreId(store)).await.unwrap();
        }
        let before = index_inserts();
        read(store).await;
        let inserts = index_inserts() - before;
        assert!(inserts < RECORDS / 4, "store {store}: {inserts} inserts");
    }
}

#[test]
fn raw_reads_and_swaps_of_old_and_new_leaders() {
    TestBed::run(3, Zone::Raw, 1, async |bed| {
        let client = &bed.ours[0];
        let put = async |_, record| client.put(FAMILY, &key(record), VALUE, None).await.unwrap();
        bed.load(RECORDS, 512, put).await;
        let read = async |record| {
            let key = key(record);
            assert_eq!(client.get(FAMILY, &key).await.unwrap().unwrap(), VALUE);
            let swap = client.compare_and_swap(FAMILY, &key, Some(VALUE), b"new", None);
            assert!(swap.await.unwrap().0);
            for reverse in [false, true] {
                let page = client.scan(Scan { limit: 10, reverse, ..Scan::default() }).await;
                assert_eq!(page.unwrap().pairs.len(), 10);
            }
        };
        on_each_leader(bed, read).await;
    });
}

#[test]
fn transactions_of_new_leaders() {
    TestBed::run(3, Zone::Transactional, 1, async |bed| {
        let client = &bed.ours[0];
        let commit = async |_, number: u64| {
            let transaction = client.begin(TxnOptions::default()).await.unwrap();
            for record in number * 250..(number + 1) * 250 {
                transaction.put(&key(record), VALUE).unwrap();
            }
            transaction.commit().await.unwrap();
        };
        bed.load(RECORDS / 250, 4, commit).await;
        client.finish_cleanups().await.unwrap();
        let read = async |record| {
            let transaction = client.begin(TxnOptions::default()).await.unwrap();
            assert_eq!(transaction.get(&key(record)).await.unwrap().unwrap(), VALUE);
            let scan = TxnScan { start: Vec::new(), end: Vec::new(), limit: 10 };
            assert_eq!(transaction.scan(scan).await.unwrap().len(), 10);
            transaction.put(&key(100 + record), b"new").unwrap();
            transaction.commit().await.unwrap();
        };
        on_each_leader(bed, read).await;
    });
}
