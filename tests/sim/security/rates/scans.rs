//! Scans under a limit on bytes.

use super::super::{FAMILY, SECOND};
use super::{counter, limit, with_stores};
use crate::support::security::{connect, of};
use pinion_client::{Changes, Cluster as Client, Scan, TxnOptions, TxnScan};
use pinion_runtime::now;
use pinion_security::Kind;
use std::time::Duration;

const KEYS: u8 = 250;
const VALUE: [u8; 4000] = [7; 4000];
/// All keys take 20 s, and would fit into one page.
const BYTES_PER_SECOND: u64 = 50_000;

fn check_scan(scan: impl AsyncFn(&Client) -> usize + Sync) {
    with_stores(&[1], async |cluster, admin| {
        for key in (0..KEYS).map(|number| [b'm', b'/', number]) {
            admin.put(FAMILY, &key, &VALUE, None).await.unwrap();
            admin.atomic_write(Changes::default().put(&key, &VALUE)).await.unwrap();
        }
        limit(admin, None, Some(BYTES_PER_SECOND)).await;
        let app = connect(cluster, of(Kind::Client, "app")).await.unwrap();
        let begun = now();
        assert_eq!(scan(&app).await, usize::from(KEYS));
        let took = begun.elapsed();
        assert!((19 * SECOND..25 * SECOND).contains(&took), "{took:?}");
        app.get(FAMILY, b"m/a").await.unwrap();
        assert!(begun.elapsed() < took + SECOND, "the scan has left a long debt");
        assert_eq!(counter(cluster, "calls_limit_refused_total"), 0);
    });
}

#[test]
fn a_raw_scan_goes_on_at_its_users_rate() {
    check_scan(async |app| {
        let mut scan =
            Scan { start: b"m/".into(), end: b"m0".into(), limit: 1000, ..Scan::default() };
        let mut count = 0;
        loop {
            let page = app.scan(scan.clone()).await.unwrap();
            count += page.pairs.len();
            let Some(resume) = page.resume else { return count };
            scan.start = resume;
        }
    });
}

#[test]
fn a_scan_of_a_transaction_goes_on_at_its_users_rate() {
    check_scan(async |app| {
        let options = TxnOptions { timeout: Duration::from_mins(1), ..TxnOptions::default() };
        let transaction = app.begin(options).await.unwrap();
        let scan = TxnScan { start: b"m/".into(), end: b"m0".into(), limit: usize::MAX };
        transaction.scan(scan).await.unwrap().len()
    });
}
