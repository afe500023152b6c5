//! Tables with all blocks cached: lookups, iteration, writing. Keys and values as in the engines'
//! comparison: 16 bytes of key behind family and zone, 100 bytes of value. Times are the thread's
//! processor time, so that other users of the machine disturb little.
#![expect(clippy::unwrap_used, reason = "a benchmark fails by panicking")]

mod shared;

use criterion::measurement::Measurement as _;
use criterion::{
    BenchmarkId, Criterion, SamplingMode, Throughput, criterion_group, criterion_main,
};
use pinion_engine::cache::BlockCache;
use pinion_engine::table::{
    Compression, EntryKind, EntryRef, Lookup, ReadOptions, Table, TableId, TableOptions,
    TableWriter, hash_key,
};
use pinion_runtime::executor;
use shared::{ProcessorTime, key, scattered, scratch, settings, value};
use std::cell::LazyCell;
use std::hint::black_box;
use std::path::{Path, PathBuf};

const KEYS: u64 = 2_000_000;
const WRITTEN: u64 = 200_000;
const WRITTEN_FILE: &str = "written.table";
const PROBES: u64 = 1 << 16;

async fn write(path: &Path, keys: u64, options: TableOptions) {
    let mut writer = TableWriter::create(path, options).await.unwrap();
    for number in 0..keys {
        let sequence = scattered(number) % KEYS;
        let entry = EntryRef {
            key: &key(2 * number),
            sequence,
            kind: EntryKind::Put,
            value: &value(number),
        };
        writer.add(entry).await.unwrap();
    }
    writer.finish().await.unwrap();
}

/// A table all of whose blocks are in the cache. It outlives the executor that it was made on, so
/// it is never dropped.
fn cached_table(keys: u64) -> Table {
    let scratch = scratch();
    let path = scratch.path().join("cached.table");
    executor::block_on(async move {
        write(&path, keys, TableOptions::default()).await;
        let cache = BlockCache::new(1 << 30);
        let table = Table::open(&path, TableId(1), &cache).await.unwrap();
        let mut iterator = table.iter(ReadOptions::Scan);
        iterator.seek_to_first().await.unwrap();
        while iterator.valid() {
            iterator.next().await.unwrap();
        }
        std::mem::forget(table.clone());
        table
    })
    .unwrap()
}

/// An endless sequence of keys among the first `keys`. The table has them if `odd` is 0.
fn probes(keys: u64, odd: u64) -> impl Iterator<Item = [u8; 18]> {
    let probes: Vec<_> =
        (0..PROBES).map(|number| key(scattered(number) % keys * 2 + odd)).collect();
    (0..probes.len()).cycle().map(move |index| probes[index])
}

fn lookups(criterion: &mut Criterion<ProcessorTime>) {
    let table = LazyCell::new(|| cached_table(KEYS));
    let mut group = criterion.benchmark_group("table");
    for (name, odd) in [("get-hit", 0), ("get-miss", 1)] {
        let mut next = None;
        group.throughput(Throughput::Elements(1)).bench_function(name, |bencher| {
            let (table, next) = (&*table, next.get_or_insert_with(|| probes(KEYS, odd)));
            bencher.iter(|| {
                let key = &next.next().unwrap();
                let lookup = table.get_cached(key, hash_key(key), u64::MAX);
                assert!(!matches!(lookup, Lookup::NeedsRead));
                assert_eq!(matches!(lookup, Lookup::Absent), odd == 1);
                black_box(matches!(lookup, Lookup::Found(found) if found.value[1] == 0))
            });
        });
    }
    let mut next = None;
    for (name, count) in [("seek", 1), ("scan-100", 100)] {
        group.throughput(Throughput::Elements(count)).bench_function(name, |bencher| {
            let next = next.get_or_insert_with(|| probes(KEYS - 100, 0));
            let mut iterator = table.iter(ReadOptions::Scan);
            bencher.iter(|| {
                assert!(iterator.try_seek(&next.next().unwrap(), u64::MAX));
                let mut bytes = 0;
                for _ in 0..count {
                    let entry = iterator.entry();
                    bytes += entry.key.len() + entry.value.len() + usize::from(entry.value[50]);
                    assert!(iterator.try_next());
                }
                black_box(bytes)
            });
        });
    }
    group.bench_function("scan-back-100", |bencher| {
        let next = next.get_or_insert_with(|| probes(KEYS - 100, 0));
        let mut iterator = table.iter(ReadOptions::Scan);
        bencher.iter(|| {
            assert!(iterator.try_seek(&next.next().unwrap(), u64::MAX));
            let mut bytes = 0;
            for _ in 0..100 {
                bytes += iterator.entry().value.len();
                if !iterator.try_prev() || !iterator.valid() {
                    break;
                }
            }
            black_box(bytes)
        });
    });
}

fn whole_tables(criterion: &mut Criterion<ProcessorTime>) {
    let mut group = criterion.benchmark_group("whole-table");
    group
        .sample_size(10)
        .sampling_mode(SamplingMode::Flat)
        .throughput(Throughput::Elements(WRITTEN));
    for (name, compression) in [("none", Compression::None), ("lz4", Compression::Lz4)] {
        let options = TableOptions { compression, ..TableOptions::default() };
        group.bench_function(BenchmarkId::new("write", name), |bencher| {
            let scratch = scratch();
            bencher.iter_custom(|rounds| {
                timed(scratch.path(), rounds, async move |path| {
                    let _ = pinion_runtime::fs::remove_file(&path).await;
                    let start = ProcessorTime.start();
                    write(&path, WRITTEN, options).await;
                    start
                })
            });
        });
        let written = LazyCell::new(|| {
            let scratch = scratch();
            let path = scratch.path().join(WRITTEN_FILE);
            executor::block_on(async move { write(&path, WRITTEN, options).await }).unwrap();
            scratch
        });
        group.bench_function(BenchmarkId::new("bulk-read", name), |bencher| {
            let scratch = &*written;
            bencher.iter_custom(|rounds| {
                timed(scratch.path(), rounds, async move |path| {
                    let table =
                        Table::open(&path, TableId(1), &BlockCache::new(64 << 20)).await.unwrap();
                    let start = ProcessorTime.start();
                    let mut iterator = table.iter(ReadOptions::Bulk);
                    iterator.seek_to_first().await.unwrap();
                    let mut entries = 0;
                    while iterator.valid() {
                        entries += 1;
                        if !iterator.try_next() {
                            iterator.next().await.unwrap();
                        }
                    }
                    assert_eq!(entries, WRITTEN);
                    start
                })
            });
        });
    }
}

/// Nanoseconds of `rounds` rounds, each from the moment that it gives to its end.
fn timed(directory: &Path, rounds: u64, round: impl AsyncFn(PathBuf) -> u64 + 'static) -> u64 {
    let path = directory.join(WRITTEN_FILE);
    executor::block_on(async move {
        let mut sum = 0;
        for _ in 0..rounds {
            let start = round(path.clone()).await;
            sum += ProcessorTime.end(start);
        }
        sum
    })
    .unwrap()
}

criterion_group!(
    name = benches;
    config = settings().with_measurement(ProcessorTime);
    targets = lookups, whole_tables
);
criterion_main!(benches);
