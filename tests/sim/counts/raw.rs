//! Pipelined raw calls.

use super::bed::{Bed, Counts, key};
use pinion_client::Zone;
use pinion_runtime::random_u64;
use pinion_types::ColumnFamily;

const FAMILY: ColumnFamily = ColumnFamily::Default;
const RECORDS: u64 = 4000;
const VALUE: &[u8] = &[7; 100];
/// Operations, and those in flight on each connection.
const PIPELINED: (u64, usize) = (8000, 64);
const ANY: [f64; 6] = [1000.0; 6];

fn any_key() -> Vec<u8> {
    key(random_u64() % RECORDS)
}

async fn fill(bed: &Bed) {
    let put = async |at: usize, record| {
        bed.ours[at].put(FAMILY, &key(record), VALUE, None).await.unwrap();
    };
    bed.load(RECORDS, 64, put).await;
}

async fn our_puts(bed: &Bed, name: &str) -> Counts {
    let put = async |at: usize, _| bed.ours[at].put(FAMILY, &any_key(), VALUE, None).await.unwrap();
    bed.count(name, PIPELINED, put).await
}

async fn stock_puts(bed: &Bed, name: &str) -> Counts {
    let put =
        async |at: usize, _| bed.stock[at].put(FAMILY, &any_key(), VALUE, None).await.unwrap();
    bed.count(name, PIPELINED, put).await
}

async fn stock_gets(bed: &Bed, name: &str) -> Counts {
    let get = async |at: usize, _| {
        assert_eq!(bed.stock[at].get(FAMILY, &any_key()).await.unwrap().unwrap(), VALUE);
    };
    bed.count(name, PIPELINED, get).await
}

#[test]
fn one_store() {
    Bed::run(1, Zone::Raw, 1, async |bed| {
        fill(bed).await;
        our_puts(bed, "one store, a put").await.assert_within(ANY);
        stock_puts(bed, "one store, a stock put").await.assert_within(ANY);
        stock_gets(bed, "one store, a stock get").await.assert_within(ANY);
    });
}

#[test]
fn puts_in_one_region() {
    Bed::run(3, Zone::Raw, 1, async |bed| {
        our_puts(bed, "1 region, a put").await.assert_within(ANY);
    });
}

/// Both loads have a leader on each store, so they differ in little but their entries.
#[test]
fn puts_in_many_regions() {
    let [few, many] = [3, 64].map(|regions| {
        Bed::run(3, Zone::Raw, regions, async |bed| {
            our_puts(bed, &format!("{regions} regions, a put")).await
        })
    });
    let allocations = (many.allocations - few.allocations) / (many.entries - few.entries);
    println!("an entry on three stores: {allocations:.2} allocations");
    few.assert_within(ANY);
    many.assert_within(ANY);
    assert!(allocations <= 8.0);
}

#[test]
fn forwarded_puts() {
    Bed::run(3, Zone::Raw, 64, async |bed| {
        stock_puts(bed, "64 regions, a stock put").await.assert_within(ANY);
    });
}

#[test]
fn gets_in_many_regions() {
    Bed::run(3, Zone::Raw, 64, async |bed| {
        fill(bed).await;
        let get = async |at: usize, _| {
            assert_eq!(bed.ours[at].get(FAMILY, &any_key()).await.unwrap().unwrap(), VALUE);
        };
        bed.count("64 regions, a get", PIPELINED, get).await.assert_within(ANY);
        stock_gets(bed, "64 regions, a stock get").await.assert_within(ANY);
    });
}
