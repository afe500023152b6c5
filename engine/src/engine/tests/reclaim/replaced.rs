//! The space of replaced values comes back, and steady overwrites cause no more compactions.

use super::*;
use std::ops::Range;

const SECOND: Duration = Duration::from_secs(1);

async fn put_flushed(engine: &Engine, keys: Range<u64>, value: &[u8]) {
    put(engine, keys, value).await;
    engine.flush_region(FIRST).await.unwrap();
}

/// After a minute the tables take at most so many bytes. Then nothing is read or written.
async fn demand_space(engine: &Engine, host: &sim::Host, bytes_max: u64) {
    sleep(MINUTE).await;
    assert!(table_bytes(host) <= bytes_max, "{} bytes", table_bytes(host));
    sleep(MINUTE).await;
    let before = (host.bytes_read(), engine.statistics());
    assert!(engine.needs().unexamined.is_empty());
    sleep(MINUTE).await;
    assert_eq!((host.bytes_read(), engine.statistics()), before);
}

/// Keeps the core from resting for so many seconds, with many small values and one large one.
async fn write_steadily(engine: &Engine, id: RegionId, seconds: u32) {
    for _ in 0..seconds * 3 {
        change(engine, id, |batch| {
            (1000..1010).for_each(|number| batch.put(Values, &key(number), b"hot"));
            batch.put(Values, &key(1010), &vec![0; 50_000]);
        })
        .await;
        sleep(SECOND / 3).await;
    }
}

#[test]
fn values_that_shrank_free_their_space() {
    for (is_flushed, restarts) in [(false, false), (true, false), (false, true), (true, true)] {
        with_keys(async |mut engine, host| {
            put(&engine, 0..KEYS, b"small").await;
            if is_flushed {
                engine.flush_region(FIRST).await.unwrap();
            }
            if restarts {
                engine.close().await.unwrap();
                engine = start().await.engine;
            }
            demand_space(&engine, host, KEYS * 100).await;
            assert_eq!(content(&engine.tree(FIRST).unwrap()).await, pairs(0..KEYS, b"small"));
        });
    }
}

#[test]
fn a_few_large_values_that_shrank_free_their_space_among_many_small_ones() {
    with_keys(async |engine, host| {
        let large = || (0..KEYS).step_by(50);
        put(&engine, large(), &vec![1; 50_000]).await;
        engine.flush_region(FIRST).await.unwrap();
        sleep(MINUTE).await;
        assert!(table_bytes(host) > KEYS * 1900);
        put(&engine, large(), &VALUE).await;
        demand_space(&engine, host, KEYS * 1200).await;
    });
}

#[test]
fn values_that_shrank_free_their_space_several_levels_down() {
    sim::run(sim::Config::new(1), |simulation| {
        let host = simulation.driver();
        simulation.block_on(async {
            let engine = start_with_first().await.engine;
            write(&engine, FIRST, 0..2 * KEYS, &VALUE).await;
            sleep(MINUTE).await;
            let levels = engine.tree(FIRST).unwrap().bytes_by_level();
            assert!(levels[1..].iter().filter(|bytes| **bytes > 0).count() > 1, "{levels:?}");
            put(&engine, 0..2 * KEYS, b"small").await;
            demand_space(&engine, host, KEYS * 400).await;
        });
    });
}

#[test]
fn values_that_shrank_free_their_space_in_tables_that_a_split_shares() {
    with_keys(async |engine, host| {
        put_flushed(&engine, 0..KEYS / 2, b"small").await;
        split_at(&engine, KEYS / 2).await;
        demand_space(&engine, host, KEYS * 600).await;
    });
}

#[test]
fn values_that_shrank_free_their_space_while_their_region_is_written() {
    with_keys(async |engine, host| {
        put(&engine, 0..KEYS, b"small").await;
        write_steadily(&engine, FIRST, 45).await;
        assert!(table_bytes(host) < KEYS * 300, "{} bytes", table_bytes(host));
    });
}

#[test]
fn values_that_shrank_free_their_space_on_a_full_disk() {
    with_keys(async |engine, host| {
        put(&engine, 0..KEYS, b"small").await;
        host.set_disk_size(Some(host.disk_used() + 100_000));
        sleep(SECOND).await;
        assert!(!engine.accepts_writes());
        demand_space(&engine, host, KEYS * 100).await;
        assert!(engine.accepts_writes());
    });
}

#[test]
fn values_of_the_same_size_free_their_space_only_when_the_core_rests() {
    with_keys(async |engine, host| {
        let other = split_at(&engine, 1000).await;
        write_steadily(&engine, other, 30).await;
        put_flushed(&engine, 0..KEYS, &[8; 1000]).await;
        let tables = engine.tree(FIRST).unwrap().state().tables;
        write_steadily(&engine, other, 15).await;
        let read = host.bytes_read();
        write_steadily(&engine, other, 30).await;
        assert_eq!(engine.tree(FIRST).unwrap().state().tables, tables);
        assert_eq!(host.bytes_read(), read, "a tree that waits is not examined again");
        demand_space(&engine, host, KEYS * 1200).await;
    });
}

#[test]
fn a_core_at_rest_frees_a_quarter_and_leaves_a_twentieth() {
    with_keys(async |engine, host| {
        put_flushed(&engine, 0..KEYS / 20, &VALUE).await;
        let before = engine.statistics();
        demand_space(&engine, host, KEYS * 1200).await;
        assert_eq!(engine.statistics().compactions, before.compactions);
        put_flushed(&engine, KEYS / 20..KEYS / 3, &VALUE).await;
        demand_space(&engine, host, KEYS * 1200).await;
    });
}

#[test]
fn nothing_is_rewritten_while_a_snapshot_needs_the_replaced_values() {
    with_keys(async |engine, host| {
        let snapshot = engine.tree(FIRST).unwrap().snapshot_without_garbage();
        put(&engine, 0..KEYS, b"small").await;
        let before = engine.statistics();
        sleep(5 * MINUTE).await;
        assert_eq!(engine.statistics(), before);
        assert_eq!(snapshot.get(Values, &key(0)).await.unwrap().as_deref(), Some(&VALUE[..]));
        // A later snapshot needs none of them.
        let _later = engine.tree(FIRST).unwrap().snapshot_without_garbage();
        drop(snapshot);
        demand_space(&engine, host, KEYS * 100).await;
    });
}

#[test]
fn replaced_values_that_a_snapshot_has_kept_in_the_last_level_free_their_space() {
    with_keys(async |engine, host| {
        let tree = engine.tree(FIRST).unwrap();
        let snapshot = tree.snapshot();
        for _ in 0..4 {
            put_flushed(&engine, 0..KEYS, &[8; 200]).await;
        }
        sleep(MINUTE).await;
        assert_eq!(tree.bytes_by_level()[0], 0);
        assert!(table_bytes(host) > KEYS * 1200);
        drop(snapshot);
        demand_space(&engine, host, KEYS * 300).await;
    });
}

#[test]
fn a_sample_caches_no_block_indexes_no_memtable_and_reads_no_large_value() {
    with_keys(async |engine, host| {
        engine.log().formats().allow(crate::formats::Format::ValueFrames);
        put_flushed(&engine, KEYS..KEYS + 40, &vec![1; 50_000]).await;
        put(&engine, 1000..3000, b"new").await;
        let state = || (engine.0.cache.stats().blocks, crate::memtable::index_inserts());
        let (before, read) = (state(), host.bytes_read());
        sleep(MINUTE).await;
        assert_eq!(state(), before);
        let read = host.bytes_read() - read;
        assert!((1..300_000).contains(&read), "{read} bytes");
    });
}
