//! The space of deleted keys comes back without further writes.

mod replaced;

use super::*;
use crate::manifest::{LEVELS_MAX, TableRef};
use pinion_runtime::sleep;
use std::time::Duration;

const KEYS: u64 = 400;
const VALUE: [u8; 1000] = [7; 1000];
const MINUTE: Duration = Duration::from_mins(1);

/// Runs a test on a region of flushed keys: once with many tables, and once with one.
fn with_keys(test: impl AsyncFn(Engine, &sim::Host) + Send + Sync) {
    for table_bytes in [32 << 10, 64 << 20] {
        sim::run(sim::Config::new(table_bytes), |simulation| {
            let host = simulation.driver();
            simulation.block_on(async {
                fs::create_dir_durably("/", "store").await.unwrap();
                let tree = TreeOptions { table_bytes, ..TreeOptions::default() };
                let (memtables_bytes_max, replay_bytes_max) = (usize::MAX, u64::MAX);
                let options =
                    EngineOptions { tree, memtables_bytes_max, replay_bytes_max, ..options() };
                let opening = Opening::open(options).await.unwrap();
                let (engine, _) = opening.finish(|_| true).await.unwrap();
                engine.bootstrap(Bytes::from("identity"), vec![new_tree(FIRST)]).await.unwrap();
                for _ in 0..4 {
                    put(&engine, 0..KEYS, &VALUE).await;
                    engine.flush_region(FIRST).await.unwrap();
                }
                sleep(MINUTE).await;
                test(engine, host).await;
            });
        });
    }
}

async fn change(engine: &Engine, id: RegionId, make: impl FnOnce(&mut WriteBatch)) {
    let mut batch = WriteBatch::new();
    make(&mut batch);
    append(engine, id, &engine.tree(id).unwrap(), batch, Durability::Sync).await.unwrap();
}

async fn put(engine: &Engine, keys: impl Iterator<Item = u64>, value: &[u8]) {
    let keys: Vec<_> = keys.map(key).collect();
    for keys in keys.chunks((40_000 / value.len()).clamp(1, 1000)) {
        change(engine, FIRST, |batch| keys.iter().for_each(|it| batch.put(Values, it, value)))
            .await;
    }
}

async fn delete(engine: &Engine, keys: impl Iterator<Item = u64>) {
    change(engine, FIRST, |batch| keys.for_each(|it| batch.delete(Values, &key(it)))).await;
}

async fn split_at(engine: &Engine, number: u64) -> RegionId {
    let (position, id) = (engine.tree(FIRST).unwrap().applied(), RegionId(2));
    let parent = NewTree { end: key(number), ..new_tree(FIRST) };
    let child = NewTree { start: key(number), ..new_tree(id) };
    engine.split(FIRST, position, parent, vec![child], || {}).await.unwrap();
    id
}

fn table_bytes(host: &sim::Host) -> u64 {
    host.files().iter().filter(|(path, _)| path.contains(".sst")).map(|(_, bytes)| bytes).sum()
}

/// After a minute the region has so many keys and takes little more space. Then nothing happens.
async fn demand_left(engine: &Engine, host: &sim::Host, keys: u64) {
    sleep(MINUTE).await;
    let tree = engine.tree(FIRST).unwrap();
    assert_eq!(content(&tree).await.len() as u64, keys);
    assert!(table_bytes(host) <= keys * 1500, "{} bytes", table_bytes(host));
    assert!(tree.size().bytes() <= keys * 1500, "{:?}", tree.size());
    assert!(engine.needs().unexamined.is_empty());
}

#[test]
fn a_range_deletion_in_the_memtable_frees_its_space() {
    with_keys(async |engine, host| {
        change(&engine, FIRST, |batch| batch.delete_range(Values, &key(10), b"")).await;
        demand_left(&engine, host, 10).await;
    });
}

#[test]
fn single_deletes_free_their_space() {
    with_keys(async |engine, host| {
        delete(&engine, (0..KEYS).step_by(2)).await;
        demand_left(&engine, host, KEYS / 2).await;
        delete(&engine, 0..KEYS).await;
        demand_left(&engine, host, 0).await;
    });
}

#[test]
fn deletions_from_before_a_restart_free_their_space() {
    for is_flushed in [false, true] {
        with_keys(async |engine, host| {
            delete(&engine, 10..KEYS).await;
            if is_flushed {
                engine.flush_region(FIRST).await.unwrap();
            }
            engine.close().await.unwrap();
            demand_left(&start().await.engine, host, 10).await;
        });
    }
}

#[test]
fn a_few_large_values_free_their_space_beside_a_trickle_of_writes() {
    with_keys(async |engine, host| {
        write(&engine, FIRST, KEYS..KEYS + 10, &vec![1; 50_000]).await;
        engine.flush_region(FIRST).await.unwrap();
        delete(&engine, KEYS..KEYS + 10).await;
        for _ in 0..60 {
            write(&engine, FIRST, 0..1, b"small").await;
            sleep(Duration::from_secs(2)).await;
        }
        assert!(table_bytes(host) < KEYS * 1500, "{} bytes", table_bytes(host));
    });
}

#[test]
fn a_remainder_does_not_keep_a_shared_file() {
    for kept in [5, KEYS / 2] {
        with_keys(async |engine, host| {
            let child = split_at(&engine, kept).await;
            change(&engine, child, |batch| batch.delete_range(Values, &key(kept), b"")).await;
            demand_left(&engine, host, kept).await;
        });
    }
}

#[test]
fn a_shared_table_of_level_0_keeps_its_tombstones_when_it_is_rewritten() {
    with_keys(async |engine, _| {
        write(&engine, FIRST, KEYS..KEYS + 1, b"only in level 0").await;
        engine.flush_region(FIRST).await.unwrap();
        delete(&engine, KEYS..=KEYS).await;
        write(&engine, FIRST, 1000..1100, &VALUE).await;
        split_at(&engine, 1000).await;
        sleep(MINUTE).await;
        let tree = engine.tree(FIRST).unwrap();
        assert!(tree.version().tables().all(|table| !table.is_clipped));
        assert_eq!(content(&tree).await, pairs(0..KEYS, &VALUE));
    });
}

#[test]
fn overwrites_and_deletes_that_free_little_cause_no_work() {
    with_keys(async |engine, _| {
        let before = engine.tree(FIRST).unwrap().state();
        write(&engine, FIRST, 0..KEYS, &VALUE).await;
        delete(&engine, KEYS - 10..3 * KEYS).await;
        sleep(MINUTE).await;
        assert_eq!(engine.tree(FIRST).unwrap().state(), before);
        assert!(engine.needs().unexamined.is_empty());
    });
}

#[test]
fn many_tiny_tables_become_one() {
    with_keys(async |engine, _| {
        for number in KEYS..KEYS + 40 {
            write(&engine, FIRST, number..number + 1, &VALUE).await;
            engine.flush_region(FIRST).await.unwrap();
            // A merge of regions leaves such tables in the last level.
            let tree = engine.tree(FIRST).unwrap();
            let table = tree.version().family(Values).level(0)[0].clone();
            let moved =
                table.changed(TableRef { level: LEVELS_MAX - 1, ..table.reference.clone() });
            tree.commit(&[table.file()], &[moved], None).await.unwrap();
        }
        sleep(MINUTE).await;
        let tree = engine.tree(FIRST).unwrap();
        let fits_one = tree.size().bytes() < engine.options().tree.table_bytes;
        assert_eq!(tree.state().tables.len() == 1, fits_one);
        assert_eq!(content(&tree).await, pairs(0..KEYS + 40, &VALUE));
    });
}
