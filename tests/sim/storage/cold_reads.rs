//! Calls whose keys are on disk: how many reads they take, and how many of these are in flight.

use crate::support::hosts::connect;
use crate::support::store::Incarnation;
use futures_util::future::{Either, select};
use pinion_client::{Cluster, ColumnFamily, OperationResult, Scan, TxnOptions, TxnRange};
use pinion_runtime::sim::{Config, Host, run};
use pinion_runtime::sleep;
use std::pin::pin;
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;
const VALUE: &[u8] = &[7; 900];
/// The pairs take several times the cache.
const BATCHES: usize = 40;
const LATENCY: Duration = Duration::from_millis(10);

/// 32 keys, each in another block. Neighbouring batches have the same blocks.
fn keys(batch: usize) -> Vec<Vec<u8>> {
    (0..32).map(|number| format!("key{number:02}-{batch:02}").into()).collect()
}

fn with_store(
    fill: impl AsyncFn(&Cluster, usize) + Sync,
    test: impl AsyncFn(&Host, &Cluster) + Sync,
) {
    run(Config::new(1), |simulation| {
        let host = simulation.add_host("store");
        assert!(Incarnation::begin(&host, 1).wait(simulation, &host));
        simulation.block_on(async {
            let cluster = connect(&host).await;
            for batch in 0..BATCHES {
                fill(&cluster, batch).await;
            }
            sleep(Duration::from_secs(5)).await;
            host.set_io_latency(LATENCY..LATENCY + Duration::from_micros(1));
            test(&host, &cluster).await;
        });
    });
}

/// The most reads that began within the time of one, while `call` ran.
async fn in_flight(host: &Host, call: impl Future<Output = ()>) -> u64 {
    let (mut call, mut most) = (pin!(call), 0);
    loop {
        let (before, pause) = (host.io_counts().reads, pin!(sleep(LATENCY / 2)));
        let has_ended = matches!(select(&mut call, pause).await, Either::Left(_));
        most = most.max(host.io_counts().reads - before);
        if has_ended {
            return most;
        }
    }
}

async fn assert_one_read_each(host: &Host, get: impl AsyncFn(&[u8]) -> bool) {
    let before = host.io_counts().reads;
    for key in keys(10) {
        assert!(get(&key).await);
        assert!(!get(&[&key, &b"-absent"[..]].concat()).await);
    }
    let reads = host.io_counts().reads - before;
    assert!((16..=36).contains(&reads), "{reads} reads");
}

#[test]
fn raw_keys_are_read_together_and_once() {
    let fill = async |cluster: &Cluster, batch| {
        for key in keys(batch) {
            cluster.put(FAMILY, &key, VALUE, None).await.unwrap();
        }
    };
    with_store(fill, async |host, cluster| {
        let get = async {
            let values = cluster.batch_get(FAMILY, &keys(1)).await.unwrap();
            let values: Vec<_> = values.iter().collect();
            assert_eq!(values, vec![OperationResult::Value(VALUE); 32]);
        };
        let reads = in_flight(host, get).await;
        assert!(reads >= 16, "{reads} reads in flight");
        let get = async |key: &[u8]| cluster.get(FAMILY, key).await.unwrap().is_some();
        assert_one_read_each(host, get).await;
    });
}

#[test]
fn transactional_keys_are_read_together_and_once() {
    let write = async |cluster: &Cluster, batch| {
        let transaction = cluster.begin(TxnOptions::default()).await.unwrap();
        for key in keys(batch) {
            transaction.put(&key, VALUE).unwrap();
        }
        transaction.commit().await.unwrap();
    };
    with_store(write, async |host, cluster| {
        let transaction = cluster.begin(TxnOptions::default()).await.unwrap();
        let get = async {
            let values = transaction.batch_get(&keys(1)).await.unwrap();
            assert_eq!(values, vec![Some(VALUE.into()); 32]);
        };
        let of_get = in_flight(host, get).await;
        assert_one_read_each(host, async |key| transaction.get(key).await.unwrap().is_some()).await;
        let of_write = in_flight(host, write(cluster, 20)).await;
        assert!(of_get >= 16 && of_write >= 16, "{of_get} and {of_write} reads in flight");
    });
}

#[test]
fn scans_read_large_values_only_to_return_them() {
    const LEN: usize = 60_000;
    const PAIRS: usize = 12;
    let pair = |batch: usize| (keys(batch).remove(0), batch.to_le_bytes().repeat(LEN / 8));
    let fill = async |cluster: &Cluster, batch| {
        let (key, value) = pair(batch);
        cluster.put(FAMILY, &key, &value, Some(Duration::from_hours(1))).await.unwrap();
        let expired = [&key, &b"-expired"[..]].concat();
        cluster.put(FAMILY, &expired, &value, Some(Duration::from_secs(1))).await.unwrap();
        let transaction = cluster.begin(TxnOptions::default()).await.unwrap();
        transaction.put(&key, &value).unwrap();
        transaction.commit().await.unwrap();
    };
    with_store(fill, async |host, cluster| {
        for (reverse, keys_only) in [(false, true), (true, true), (false, false), (true, false)] {
            let batches = (0..PAIRS).map(|at| if reverse { BATCHES - 1 - at } else { at });
            let expected: Vec<_> = batches.map(pair).collect();
            let len = if keys_only { 0 } else { LEN };
            let before = host.bytes_read();
            let scan = Scan { limit: PAIRS, reverse, keys_only, ..Scan::default() };
            let page = cluster.scan(scan).await.unwrap();
            let expected = || expected.iter().map(|(key, value)| (&key[..], &value[..len]));
            assert!(page.pairs.iter().eq(expected()));
            let transaction = cluster.begin(TxnOptions::default()).await.unwrap();
            let range = TxnRange::new(b"", b"").limit(PAIRS).reverse(reverse).keys_only(keys_only);
            let page = transaction.scan_page(&range).await.unwrap();
            assert!(page.pairs.iter().map(|it| (&it.key[..], &it.value[..])).eq(expected()));
            // Tables are so small here that each key has a block of its own.
            let percent = (host.bytes_read() - before) * 100 / (2 * PAIRS * LEN) as u64;
            assert!(percent <= if keys_only { 20 } else { 130 }, "{percent} % were read");
        }
    });
}
