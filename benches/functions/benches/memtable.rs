//! A tree whose data is all in the memtable: writes and lookups, with one version of each key and
//! with several.
#![expect(clippy::unwrap_used, reason = "a benchmark fails by panicking")]

mod shared;

use criterion::{
    BatchSize, BenchmarkId, Criterion, SamplingMode, Throughput, criterion_group, criterion_main,
};
use futures_util::future::LocalBoxFuture;
use pinion_engine::Error;
use pinion_engine::batch::WriteBatch;
use pinion_engine::cache::BlockCache;
use pinion_engine::manifest::{ManifestEdit, TreeState};
use pinion_engine::tree::{EditSink, IterOptions, Tree, TreeEnv, TreeOptions};
use pinion_runtime::executor;
use pinion_types::{ColumnFamily, LogIndex, Term};
use shared::{ProcessorTime, key, scattered, scratch, settings, value};
use std::cell::LazyCell;
use std::hint::black_box;
use std::rc::Rc;

const PROBES: u64 = 1 << 16;

/// Nothing is flushed here.
struct NoManifest;

impl EditSink for NoManifest {
    fn commit(&self, _: ManifestEdit) -> LocalBoxFuture<'_, Result<(), Error>> {
        unreachable!("nothing is flushed")
    }
}

/// A tree without tables needs its executor and its directory only while it opens.
fn empty_tree() -> Tree {
    let scratch = scratch();
    let directory = scratch.path().to_owned();
    executor::block_on(async {
        let options = TreeOptions { memtable_bytes: 1 << 30, ..TreeOptions::default() };
        let env = Rc::new(TreeEnv::new(options, BlockCache::new(1 << 20)));
        Tree::open(env, Rc::new(NoManifest), directory, TreeState::default()).await.unwrap()
    })
    .unwrap()
}

/// Writes `keys` keys, each `versions` times in scattered order.
fn fill(tree: Tree, keys: u64, versions: u64) -> Tree {
    let mut batch = WriteBatch::new();
    for number in 0..keys * versions {
        batch.clear();
        batch.put(ColumnFamily::Default, &name(scattered(number) % keys), &value(number));
        tree.write(&batch, (LogIndex(number + 1), Term(1)));
    }
    assert_eq!(tree.last_sequence(), keys * versions);
    tree
}

/// The first read indexes the memtable.
fn indexed(tree: Tree) -> Tree {
    futures_util::FutureExt::now_or_never(tree.get(ColumnFamily::Default, b"")).unwrap().unwrap();
    tree
}

/// A stored raw key.
fn name(number: u64) -> [u8; 20] {
    let mut name = *b"r0000000000000000000";
    // Digits in an order of their own, so that neighbours in number are nowhere near.
    name[2..].copy_from_slice(&key(scattered(number) % 1_000_000_000_000_000)[..18]);
    name
}

fn lookups(criterion: &mut Criterion<ProcessorTime>) {
    let mut group = criterion.benchmark_group("memtable");
    for (keys, versions) in [(100_000, 1), (100_000, 5), (500_000, 1)] {
        let tree = LazyCell::new(|| indexed(fill(empty_tree(), keys, versions)));
        let probes = LazyCell::new(|| {
            (0..PROBES).map(|number| name(scattered(number) % keys)).collect::<Vec<_>>()
        });
        let mut next = None;
        let id = format!("{keys}x{versions}");
        group.throughput(Throughput::Elements(1));
        group.bench_function(BenchmarkId::new("get", &id), |bencher| {
            let (tree, next) = (&*tree, next.get_or_insert_with(|| probes.iter().cycle()));
            bencher.iter(|| {
                let found = tree.get_cached(ColumnFamily::Default, next.next().unwrap()).unwrap();
                black_box(found.expect("the key was written")[1])
            });
        });
        group.throughput(Throughput::Elements(100));
        group.bench_function(BenchmarkId::new("scan-100", &id), |bencher| {
            let (tree, next) = (&*tree, next.get_or_insert_with(|| probes.iter().cycle()));
            bencher.iter(|| {
                let mut iterator = tree.iter(
                    ColumnFamily::Default,
                    next.next().unwrap(),
                    &[],
                    IterOptions::default(),
                );
                let mut bytes = 0;
                let mut there = futures_util::FutureExt::now_or_never(iterator.seek_to_first())
                    .unwrap()
                    .unwrap();
                assert!(there, "the first key was written");
                for _ in 0..100 {
                    if !there {
                        break;
                    }
                    bytes += iterator.value().len();
                    // Until the scans have indexed the memtable, a step may need a search.
                    there = iterator.try_next().unwrap_or_else(|| {
                        futures_util::FutureExt::now_or_never(iterator.next()).unwrap().unwrap()
                    });
                }
                black_box(bytes)
            });
        });
    }
}

fn writes(criterion: &mut Criterion<ProcessorTime>) {
    let mut group = criterion.benchmark_group("memtable");
    group
        .sample_size(10)
        .sampling_mode(SamplingMode::Flat)
        .throughput(Throughput::Elements(500_000));
    for (keys, versions) in [(100_000, 5), (500_000, 1)] {
        group.bench_function(BenchmarkId::new("write", format!("{keys}x{versions}")), |bencher| {
            bencher.iter_batched(
                empty_tree,
                |tree| fill(tree, keys, versions),
                BatchSize::PerIteration,
            );
        });
    }
}

criterion_group!(
    name = benches;
    config = settings().with_measurement(ProcessorTime);
    targets = lookups, writes
);
criterion_main!(benches);
