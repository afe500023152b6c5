//! Pipelined raw calls.

use super::bed::{Counts, TestBed, key, key_at};
use futures_util::future::join_all;
use pinion_client::Zone;
use pinion_runtime::random_u64;
use pinion_types::ColumnFamily;

const FAMILY: ColumnFamily = ColumnFamily::Default;
const RECORDS: u64 = 4000;
const VALUE: &[u8] = &[7; 100];
/// Operations, and those in flight.
const PIPELINED: (u64, usize) = (8000, 256);

fn any_key() -> Vec<u8> {
    key(random_u64() % RECORDS)
}

async fn fill(bed: &TestBed) {
    let put = async |at: usize, record| {
        bed.ours[at].put(FAMILY, &key(record), VALUE, None).await.unwrap();
    };
    bed.load(RECORDS, 256, put).await;
}

async fn our_puts(bed: &TestBed, name: &str) -> Counts {
    let put = async |at: usize, _| bed.ours[at].put(FAMILY, &any_key(), VALUE, None).await.unwrap();
    bed.count(name, PIPELINED, put).await
}

async fn stock_puts(bed: &TestBed, name: &str) -> Counts {
    let put =
        async |at: usize, _| bed.stock[at].put(FAMILY, &any_key(), VALUE, None).await.unwrap();
    bed.count(name, PIPELINED, put).await
}

async fn stock_gets(bed: &TestBed, name: &str) -> Counts {
    let get = async |at: usize, _| {
        assert_eq!(bed.stock[at].get(FAMILY, &any_key()).await.unwrap().unwrap(), VALUE);
    };
    bed.count(name, PIPELINED, get).await
}

#[test]
fn one_store() {
    TestBed::run(1, Zone::Raw, 1, async |bed| {
        fill(bed).await;
        our_puts(bed, "one store, a put").await.assert_within([0.7, 0.02, 0.016, 0.016, 0.0, 0.0]);
        stock_puts(bed, "one store, a stock put")
            .await
            .assert_within([0.7, 0.02, 0.016, 0.016, 0.0, 0.0]);
        stock_gets(bed, "one store, a stock get")
            .await
            .assert_within([0.3, 0.005, 0.001, 0.001, 0.0, 0.0]);
    });
}

#[test]
fn puts_in_one_region() {
    TestBed::run(3, Zone::Raw, 1, async |bed| {
        our_puts(bed, "1 region, a put")
            .await
            .assert_within([1.5, 0.035, 0.011, 0.033, 0.044, 0.0]);
    });
}

#[test]
fn puts_in_many_regions() {
    TestBed::run(3, Zone::Raw, 64, async |bed| {
        our_puts(bed, "64 regions, a put")
            .await
            .assert_within([10.0, 0.07, 0.42, 0.065, 0.09, 0.0]);
    });
}

/// Both loads make the same calls and rounds, and differ only in their entries.
#[test]
fn an_entry_on_three_stores() {
    let [few, many] = [3, 63].map(|regions| {
        TestBed::run(3, Zone::Raw, regions, async |bed| {
            let put = async |part: u64| {
                let key = key_at(u64::MAX / 126 * (2 * part + 1));
                bed.ours[0].put(FAMILY, &key, VALUE, None).await.unwrap();
            };
            let wave = async |_, _| drop(join_all((0..63).map(put)).await);
            bed.count(&format!("{regions} regions, 63 puts at once"), (400, 1), wave).await
        })
    });
    let allocations = (many.allocations - few.allocations) / (many.entries - few.entries);
    println!("an entry on three stores: {allocations:.2} allocations");
    assert!((1.0..=8.0).contains(&allocations));
}

#[test]
fn forwarded_puts() {
    TestBed::run(3, Zone::Raw, 64, async |bed| {
        stock_puts(bed, "64 regions, a stock put")
            .await
            .assert_within([9.0, 0.12, 0.47, 0.075, 0.105, 0.0]);
    });
}

#[test]
fn gets_in_many_regions() {
    let lease = [[6.0, 0.005, 0.001, 0.001, 0.002, 0.0], [2.8, 0.05, 0.001, 0.001, 0.002, 0.0]];
    let quorum = [[6.1, 0.105, 0.001, 0.001, 0.002, 0.0], [3.6, 0.075, 0.001, 0.001, 0.002, 0.0]];
    TestBed::run_with_both_reads(
        (3, 1),
        Zone::Raw,
        64,
        [lease, quorum],
        async |bed, [ours, stock]| {
            fill(bed).await;
            let get = async |at: usize, _| {
                assert_eq!(bed.ours[at].get(FAMILY, &any_key()).await.unwrap().unwrap(), VALUE);
            };
            bed.count("64 regions, a get", PIPELINED, get).await.assert_within(ours);
            stock_gets(bed, "64 regions, a stock get").await.assert_within(stock);
        },
    );
}
