//! One client against one store of many cores.

use super::bed::{Counts, TestBed, key};
use futures_util::future::join_all;
use pinion_client::Zone;
use pinion_runtime::{random_u64, sleep};
use pinion_types::ColumnFamily;
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;
const RECORDS: u64 = 1000;

async fn put(bed: &TestBed, record: u64, value_bytes: usize) {
    bed.ours[0].put(FAMILY, &key(record), &vec![7; value_bytes], None).await.unwrap();
}

async fn get_any(bed: &TestBed, value_bytes: usize) {
    let value = bed.ours[0].get(FAMILY, &key(random_u64() % RECORDS)).await.unwrap();
    assert_eq!(value.unwrap(), vec![7; value_bytes]);
}

async fn gets(bed: &TestBed, load: (u64, usize), value_bytes: usize) -> Counts {
    let name = format!("32 cores, a get of {value_bytes} bytes, {} in flight", load.1);
    bed.count(&name, load, async |_, _| get_any(bed, value_bytes).await).await
}

/// The counts for 256 gets that start together.
async fn waves(bed: &TestBed, value_bytes: usize) -> Counts {
    let wave = async |_, _| drop(join_all((0..256).map(|_| get_any(bed, value_bytes))).await);
    bed.count(&format!("32 cores, 256 gets of {value_bytes} bytes at once"), (16, 1), wave).await
}

async fn fill(bed: &TestBed, value_bytes: usize) {
    bed.load(RECORDS, 256, async |_, record| put(bed, record, value_bytes).await).await;
}

#[test]
fn a_few_calls_for_each_core_share_packets() {
    TestBed::run_with_cores((1, 32), Zone::Raw, 64, async |bed| {
        fill(bed, 100).await;
        let get = gets(bed, (32_768, 256), 100).await;
        let put_any = async |_, _| put(bed, random_u64() % RECORDS, 100).await;
        let put = bed.count("32 cores, a put", (8192, 256), put_any).await;
        let wave = waves(bed, 100).await;
        fill(bed, 300).await;
        let larger = waves(bed, 300).await;

        assert!(get.packets <= 0.01 && get.tasks <= 0.3 && get.allocations <= 6.0, "{get:?}");
        assert!(put.packets <= 0.015 && put.syncs <= 0.15, "{put:?}");
        assert!(wave.packets <= 4.0, "{wave:?}");
        // The store has memory for the values of a batch, so it skips none.
        assert!(larger.packets <= 10.0, "{larger:?}");
    });
}

/// A store starts two tasks whenever a core passes calls on.
#[test]
fn other_calls_go_to_their_own_cores() {
    TestBed::run_with_cores((1, 32), Zone::Raw, 64, async |bed| {
        fill(bed, 100).await;
        // Each core's log writes a marker when it falls idle, in a task.
        sleep(Duration::from_millis(200)).await;
        for load in [(500, 1), (2000, 32), (16_000, 4000)] {
            let get = gets(bed, load, 100).await;
            assert!(get.tasks <= 0.02, "{get:?}");
        }
        fill(bed, 2000).await;
        let large = gets(bed, (4000, 256), 2000).await;
        assert!(large.tasks <= 0.02, "{large:?}");
    });
}
