//! Long scans. A store allocates for a page, and not for its pairs.

use super::bed::{Counts, TestBed, key, key_at};
use pinion_capnp::txn::{Header, InRegion, ScanKeys};
use pinion_client::{At, ColumnFamily, Scan, ThinClient, TxnOptions, TxnRange, TxnScan, Zone};
use std::time::Duration;

const RECORDS: u32 = 4000;
const VALUE: &[u8] = &[7; 100];
/// Scans of all records, and those in flight.
const SCANS: (u64, usize) = (4, 1);
const PAIR_ALLOCATIONS_MAX: f64 = 0.05;

/// It is too long for a `Key` without an allocation.
fn long_key(record: u64) -> Vec<u8> {
    [key(record), key(record)].concat()
}

#[track_caller]
fn assert_flat(counts: Counts, bound: f64) {
    let allocations = counts.allocations / f64::from(RECORDS);
    println!("  {allocations:.4} allocations for a pair");
    assert!(allocations <= bound, "{allocations:.4} allocations for a pair");
}

#[test]
fn raw_scans() {
    for stores in [1, 3] {
        TestBed::run(stores, Zone::Raw, 1, async |bed| {
            let put = async |at: usize, record| {
                let key = long_key(record);
                bed.ours[at].put(ColumnFamily::Default, &key, VALUE, None).await.unwrap();
            };
            bed.load(RECORDS.into(), 256, put).await;
            for reverse in [false, true] {
                let all = Scan { limit: usize::MAX, reverse, ..Scan::default() };
                let scan = async |at: usize, _| {
                    let page = bed.stock[at].scan(all.clone()).await.unwrap();
                    assert_eq!(page.pairs.len(), RECORDS as usize);
                };
                let name = format!("{stores} stores, reverse {reverse}, a raw scan");
                assert_flat(bed.count(&name, SCANS, scan).await, PAIR_ALLOCATIONS_MAX);
            }
        });
    }
}

#[test]
fn transactional_scans() {
    let bounds = [PAIR_ALLOCATIONS_MAX, 0.058];
    TestBed::run_with_both_reads((3, 1), Zone::Transactional, 1, bounds, async |bed, bound| {
        let write = async |at: usize, number: u64| {
            let transaction = bed.ours[at].begin(TxnOptions::default()).await.unwrap();
            for record in number * 250..(number + 1) * 250 {
                transaction.put(&long_key(record), VALUE).unwrap();
            }
            transaction.commit().await.unwrap();
        };
        bed.load(u64::from(RECORDS) / 250, 1, write).await;
        let all = TxnRange::new(b"user", b"v");
        let snapshot = bed.ours[0].snapshot(At::Now).await.unwrap();
        let routed = async |_, _| {
            assert_eq!(snapshot.scan_page(&all).await.unwrap().pairs.len(), RECORDS as usize);
        };
        assert_flat(bed.count("a routed scan", SCANS, routed).await, bound);

        let command = ScanKeys {
            start: key_at(0),
            end: b"v".to_vec(),
            read_ts: snapshot.read_ts(),
            limit: usize::MAX,
            bytes_max: 0,
            is_reverse: false,
            keys_only: false,
        };
        let call = InRegion { header: Header::default(), command };
        let forwarded = async |at: usize, _| {
            let page = bed.stock[at].ask_txn(&call).await.unwrap().unwrap();
            assert_eq!(page.pairs().len(), RECORDS as usize);
        };
        assert_flat(bed.count("a forwarded scan", SCANS, forwarded).await, bound);

        let thin = ThinClient::connect(bed.address, Duration::from_secs(10)).await.unwrap();
        let transaction = thin.begin().unwrap();
        let server_txn = async |_, _| {
            let all = TxnScan { start: b"user".to_vec(), end: b"v".to_vec(), limit: usize::MAX };
            assert_eq!(transaction.scan(all).await.unwrap().len(), RECORDS as usize);
        };
        assert_flat(bed.count("a hosted scan", SCANS, server_txn).await, bound);
    });
}
