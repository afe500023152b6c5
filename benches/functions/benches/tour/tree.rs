//! A region's tree on disk: gets, scans, a flush and a compaction.
//!
//! The tree runs without an engine, which would flush and compact it in the background.

use crate::executor::{Sampler, on_core};
use crate::shared::{key, scattered, scratch, value};
use criterion::{Criterion, SamplingMode, Throughput};
use futures_util::future::LocalBoxFuture;
use pinion_engine::Error;
use pinion_engine::batch::WriteBatch;
use pinion_engine::cache::BlockCache;
use pinion_engine::log::{Durability, Log, LogConfig, Record};
use pinion_engine::manifest::{ManifestEdit, TreeState};
use pinion_engine::tree::{EditSink, IterOptions, Tree, TreeEnv, TreeOptions};
use pinion_runtime::now;
use pinion_types::{ColumnFamily, RegionId, Term};
use std::hint::black_box;
use std::rc::Rc;
use std::time::Duration;
use tempfile::TempDir;

const FAMILY: ColumnFamily = ColumnFamily::Default;
/// So many tables in level 0 make a compaction due.
const TABLES: u64 = 4;
const KEYS_PER_TABLE: u64 = 25_000;
const KEYS: u64 = TABLES * KEYS_PER_TABLE;
const SCANNED: u64 = 100;
/// A cache that holds all blocks, and one that holds a few per cent of them.
const LARGE_CACHE_BYTES: usize = 64 << 20;
const SMALL_CACHE_BYTES: usize = 512 << 10;

pub(crate) fn benches(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("tree");
    group.throughput(Throughput::Elements(1));
    group.bench_function("get-cached", on_core(get_cached));
    group.bench_function("get-from-disk", on_core(get_from_disk));
    group.throughput(Throughput::Elements(SCANNED)).bench_function("scan-100", on_core(scan));

    let pair_bytes = (key(0).len() + value(0).len()) as u64;
    group.sample_size(10).sampling_mode(SamplingMode::Flat);
    group.throughput(Throughput::Bytes(KEYS_PER_TABLE * pair_bytes));
    group.bench_function("flush", on_core(async |sampler| sampler.run_timed(flush).await));
    group.throughput(Throughput::Bytes(KEYS * pair_bytes));
    group.bench_function("compaction", on_core(async |sampler| sampler.run_timed(compact).await));
}

async fn get_cached(sampler: Sampler) {
    let region = Region::filled(LARGE_CACHE_BYTES).await;
    region.scan(0, KEYS).await;
    let get = async |number| {
        let found = region.tree.get_cached(FAMILY, &key(scattered(number) % KEYS));
        black_box(found.expect("the block is cached").expect("the key was written")[0]);
    };
    sampler.run(get).await;
    region.close().await;
}

async fn get_from_disk(sampler: Sampler) {
    let region = Region::filled(SMALL_CACHE_BYTES).await;
    let get = async |number| {
        let number = scattered(number) % KEYS;
        let found = region.tree.get(FAMILY, &key(number)).await.unwrap();
        assert_eq!(found.as_deref(), Some(&value(number)[..]));
    };
    sampler.run(get).await;
    let cache = region.cache.stats();
    assert!(cache.misses > cache.hits, "most gets read the disk: {cache:?}");
    region.close().await;
}

async fn scan(sampler: Sampler) {
    let region = Region::filled(LARGE_CACHE_BYTES).await;
    region.scan(0, KEYS).await;
    let scan = async |number| region.scan(scattered(number) % (KEYS - SCANNED), SCANNED).await;
    sampler.run(scan).await;
    region.close().await;
}

async fn flush() -> Duration {
    let region = Region::empty(LARGE_CACHE_BYTES).await;
    region.write(0);
    let start = now();
    region.tree.flush().await.unwrap();
    let time = start.elapsed();
    assert_eq!(region.entries_of_tables(), [KEYS_PER_TABLE]);
    region.close().await;
    time
}

async fn compact() -> Duration {
    let region = Region::filled(LARGE_CACHE_BYTES).await;
    let start = now();
    assert!(region.tree.compact_once().await.unwrap(), "a compaction is due");
    let time = start.elapsed();
    assert_eq!(region.entries_of_tables(), [KEYS]);
    region.close().await;
    time
}

/// A tree, and the log that keeps its manifest.
struct Region {
    tree: Tree,
    cache: Rc<BlockCache>,
    log: Log,
    _directories: [TempDir; 2],
}

impl Region {
    async fn empty(cache_bytes: usize) -> Self {
        let (segments, tables) = (scratch(), scratch());
        // The log fills its next segment in the background. A large one would delay the flush.
        let config = LogConfig { segment_bytes: 128 << 10, ..LogConfig::default() };
        let (log, _) = Log::open(segments.path(), config).await.unwrap();
        let cache = BlockCache::new(cache_bytes);
        let env = Rc::new(TreeEnv::new(TreeOptions::default(), cache.clone()));
        let manifest = Rc::new(Manifest(log.clone()));
        let tree = Tree::open(env, manifest, tables.path().to_owned(), TreeState::default());
        Self { tree: tree.await.unwrap(), cache, log, _directories: [segments, tables] }
    }

    /// A tree with all keys, in overlapping tables of level 0.
    async fn filled(cache_bytes: usize) -> Self {
        let region = Self::empty(cache_bytes).await;
        for table in 0..TABLES {
            region.write(table);
            region.tree.flush().await.unwrap();
        }
        region
    }

    /// Writes the keys of one table to the memtable.
    fn write(&self, table: u64) {
        let mut batch = WriteBatch::new();
        for number in (0..KEYS_PER_TABLE).map(|index| index * TABLES + table) {
            batch.put(FAMILY, &key(number), &value(number));
        }
        self.tree.write(&batch, (self.tree.applied().0.next(), Term(1)));
    }

    /// Reads `count` pairs, whose blocks then are in the cache.
    async fn scan(&self, first: u64, count: u64) {
        let mut pairs = self.tree.iter(FAMILY, &key(first), &[], IterOptions::default());
        assert!(pairs.seek_to_first().await.unwrap());
        for _ in 1..count {
            black_box(pairs.value()[0]);
            assert!(pairs.next().await.unwrap());
        }
        assert_eq!(pairs.key(), key(first + count - 1));
    }

    fn entries_of_tables(&self) -> Vec<u64> {
        self.tree.state().tables.iter().map(|table| table.meta.entries).collect()
    }

    async fn close(self) {
        self.log.close().await.unwrap();
    }
}

/// Makes each edit durable with a synced append, as the engine does.
struct Manifest(Log);

impl EditSink for Manifest {
    fn commit(&self, edit: ManifestEdit) -> LocalBoxFuture<'_, Result<(), Error>> {
        let record = Record::Edit { stream: RegionId(1), payload: &edit.to_bytes() };
        Box::pin(self.0.append(&[record], Durability::Sync))
    }
}
