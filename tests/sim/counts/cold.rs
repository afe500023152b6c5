//! Raw gets whose blocks are on disk.

use super::bed::{Counts, TestBed, key, key_at};
use futures_util::future::join;
use pinion_client::{OperationResult, Operations, Zone};
use pinion_runtime::{random_u64, sleep};
use pinion_types::ColumnFamily;
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;
/// The pairs have 120 bytes, and take about ten times a core's cache.
const RECORDS: u64 = 20_000;
const VALUE: &[u8] = &[7; 100];
const REGIONS: u64 = 4;
/// Gets, and those in flight.
const GETS: (u64, usize) = (1500, 32);

fn any_key() -> Vec<u8> {
    key(random_u64() % RECORDS)
}

async fn fill(bed: &TestBed) {
    let put = async |at: usize, batch: u64| {
        let mut puts = Operations::default();
        (500 * batch..500 * (batch + 1)).for_each(|it| puts.put(FAMILY, &key(it), VALUE, None));
        assert_eq!(bed.ours[at].batch(puts).await.unwrap().first_error(), None);
    };
    bed.load(RECORDS / 500, 4, put).await;
    // A split flushes the memtable.
    let borders: Vec<_> = (0..REGIONS).map(|it| key_at(u64::MAX / REGIONS * it + 1)).collect();
    bed.ours[0].split(&borders).await.unwrap();
    bed.shrink_caches();
    sleep(Duration::from_secs(1)).await;
}

/// Counts calls with `keys` gets each, and bounds the allocations and tasks for one get.
async fn count(bed: &TestBed, name: &str, keys: u16, bounds: [f64; 2], call: impl AsyncFn(usize)) {
    let calls = (GETS.0 / u64::from(keys), GETS.1.div_ceil(keys.into()));
    let before = bed.cache_misses();
    let Counts { allocations, tasks, .. } =
        bed.count(name, calls, async |at, _| call(at).await).await;
    let [allocations, tasks] = [allocations, tasks].map(|count| count / f64::from(keys));
    println!("{name}: {allocations:.2} allocations for a cold get");
    assert!(bed.cache_misses() - before >= GETS.0, "most gets read from disk");
    assert!(allocations <= bounds[0] && tasks <= bounds[1], "{name}: {allocations}, {tasks}");
}

async fn stock_get(bed: &TestBed, at: usize) {
    assert_eq!(bed.stock[at].get(FAMILY, &any_key()).await.unwrap().unwrap(), VALUE);
}

#[test]
fn cold_gets_on_one_store() {
    TestBed::run(1, Zone::Raw, REGIONS, async |bed| {
        fill(bed).await;
        count(bed, "a stock get", 1, [1.0, 0.01], async |at| stock_get(bed, at).await).await;
        let get = async |_| {
            assert_eq!(bed.ours[0].get(FAMILY, &any_key()).await.unwrap().unwrap(), VALUE);
        };
        count(bed, "a get in a list", 1, [1.5, 0.01], get).await;
        let batch = async |at: usize| {
            let values = bed.ours[at].batch_get(FAMILY, &[(); 50].map(|()| any_key())).await;
            assert!(values.unwrap().iter().all(|it| it == OperationResult::Value(VALUE)));
        };
        count(bed, "a batch of 50", 50, [2.0, 0.01], batch).await;
        let batch = async |at: usize| {
            let values = bed.stock[at].batch_get(FAMILY, &[(); 50].map(|()| any_key())).await;
            assert!(values.unwrap().iter().all(|it| it == OperationResult::Value(VALUE)));
        };
        count(bed, "a stock batch of 50", 50, [2.0, 0.01], batch).await;
    });
}

#[test]
fn cold_gets_through_another_core_and_store() {
    let layouts = [((1, 2), [[9.0, 0.6]; 2]), ((3, 2), [[16.0, 0.55], [25.5, 0.55]])];
    for ((stores, cores), bounds) in layouts {
        TestBed::run_with_both_reads(
            (stores, cores),
            Zone::Raw,
            REGIONS,
            bounds,
            async |bed, bounds| {
                fill(bed).await;
                let name = format!("{stores} stores of {cores} cores, a stock get");
                count(bed, &name, 1, bounds, async |_| stock_get(bed, 0).await).await;
                let hot = |number: u64| key(RECORDS + number % 64);
                for number in 0..64 {
                    bed.ours[0].put(FAMILY, &hot(number), VALUE, None).await.unwrap();
                }
                // The cold gets of a mixed batch are sent again as a batch, and not one by one.
                let both = async |_| {
                    let hot = hot(random_u64());
                    let (value, ()) = join(bed.stock[0].get(FAMILY, &hot), stock_get(bed, 0)).await;
                    assert_eq!(value.unwrap().unwrap(), VALUE);
                };
                count(
                    bed,
                    &format!("{name} and a cached one"),
                    1,
                    bounds.map(|bound| 2.0 * bound),
                    both,
                )
                .await;
            },
        );
    }
}
