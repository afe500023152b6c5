//! Tables against a model in memory.

mod damage;
mod framed;
mod model;
mod remains;
mod rescue;

use super::{
    Compression, Encoding, EntryKind, EntryRef, FRAMED_LEN_MIN, Lookup, RangeTombstone,
    ReadOptions, Table, TableId, TableMeta, TableOptions, TableWriter, hash_key,
};
use crate::cache::{BUDGET_MIN, BlockCache, Purpose};
use crate::error::Result;
use crate::formats::{Format, Formats};
use pinion_runtime::fs::{ALIGNMENT, Buffer, OpenOptions};
use pinion_runtime::sim;
use pinion_runtime::time::timeout;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

/// An entry with bytes of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    key: Vec<u8>,
    sequence: u64,
    kind: EntryKind,
    value: Vec<u8>,
}

impl Entry {
    fn put(key: impl AsRef<[u8]>, sequence: u64, value: impl AsRef<[u8]>) -> Self {
        let (key, value) = (key.as_ref().to_vec(), value.as_ref().to_vec());
        Self { key, sequence, kind: EntryKind::Put, value }
    }

    fn borrowed(&self) -> EntryRef<'_> {
        EntryRef { key: &self.key, sequence: self.sequence, kind: self.kind, value: &self.value }
    }
}

/// Runs a test on an executor of its own, with a directory.
fn on_core<F: Future<Output = ()> + 'static>(test: impl FnOnce(PathBuf) -> F) {
    let directory = tempfile::tempdir().unwrap();
    pinion_runtime::executor::block_on(test(directory.path().to_owned())).unwrap();
}

async fn write(
    path: &Path,
    options: TableOptions,
    entries: &[Entry],
    ranges: &[RangeTombstone],
) -> TableMeta {
    let mut writer = TableWriter::create(path, options).await.unwrap();
    for entry in entries {
        writer.add(entry.borrowed()).await.unwrap();
    }
    for range in ranges {
        writer.add_range_tombstone(range.clone());
    }
    writer.finish().await.unwrap()
}

/// The same with zstd and framed values.
async fn write_new(path: &Path, options: TableOptions, entries: &[Entry]) -> TableMeta {
    let (formats, value_compression) = (Rc::new(Formats::default()), options.compression);
    formats.allow(Format::Zstd);
    let encoding =
        Encoding { formats, zstd: super::ZstdUse::Always, value_compression, table_bytes: 4 << 20 };
    let mut writer = TableWriter::create(path, options).await.unwrap().with_encoding(&encoding);
    for entry in entries {
        match entry.value.len() >= FRAMED_LEN_MIN {
            true => writer.add_framed(entry.borrowed(), None).await.unwrap(),
            false => writer.add(entry.borrowed()).await.unwrap(),
        }
    }
    writer.finish().await.unwrap()
}

/// A block for the tests of the cache.
pub(crate) fn block_of(len: usize) -> super::Block {
    super::Block::new(vec![0; len].into())
}

/// Bytes that do not compress. A fixture depends on them.
pub(crate) fn noise(seed: u64, len: usize) -> Vec<u8> {
    let (mut bytes, mut state) = (Vec::new(), (seed + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    while bytes.len() < len {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        bytes.extend_from_slice(&state.to_le_bytes());
    }
    bytes.truncate(len);
    bytes
}

async fn open(path: &Path, cache: &Rc<BlockCache>) -> Result<Table> {
    Table::open(path, TableId(1), cache).await
}

fn owned(entry: EntryRef<'_>) -> Entry {
    Entry {
        key: entry.key.to_vec(),
        sequence: entry.sequence,
        kind: entry.kind,
        value: entry.value.to_vec(),
    }
}

async fn collect(table: &Table, options: ReadOptions) -> Result<Vec<Entry>> {
    let mut entries = Vec::new();
    let mut iterator = table.iter(options);
    iterator.seek_to_first().await?;
    while iterator.valid() {
        entries.push(owned(iterator.entry()));
        iterator.next().await?;
    }
    Ok(entries)
}

async fn collect_backward(table: &Table) -> Result<Vec<Entry>> {
    let mut entries = Vec::new();
    let mut iterator = table.iter(ReadOptions::Scan);
    iterator.seek_to_last().await?;
    while iterator.valid() {
        entries.push(owned(iterator.entry()));
        iterator.prev().await?;
    }
    entries.reverse();
    Ok(entries)
}

#[test]
fn a_second_lookup_waits_for_nothing() {
    on_core(|directory| async move {
        let entries: Vec<_> =
            (0..1000).map(|key| Entry::put(format!("key{key:06}"), 7, "value")).collect();
        let path = directory.join("1.sst");
        let meta = write(&path, TableOptions::default(), &entries, &[]).await;
        assert_eq!(
            (meta.entries, &*meta.smallest, &*meta.largest),
            (1000, &b"key000000"[..], &b"key000999"[..])
        );
        let cache = BlockCache::new(1 << 20);
        let table = open(&path, &cache).await.unwrap();
        assert_eq!(*table.meta(), meta);
        let (key, hash) = (b"key000500", hash_key(b"key000500"));
        assert!(matches!(table.get_cached(key, hash, 9), Lookup::NeedsRead));
        let found = table.get(key, hash, 9).await.unwrap().unwrap();
        assert_eq!((found.sequence, &*found.value), (7, &b"value"[..]));
        let again = table.get_cached(key, hash, 9);
        assert!(matches!(again, Lookup::Found(again) if again.value == found.value));
        assert!(matches!(table.get_cached(key, hash, 6), Lookup::Absent));
        assert!(matches!(table.get_cached(b"key000500+", hash, 9), Lookup::Absent));
        assert_eq!(table.verify().await.unwrap().entries, 1000);
    });
}

#[test]
fn a_table_of_range_tombstones_alone_has_a_range_and_no_entry() {
    on_core(|directory| async move {
        let path = directory.join("1.sst");
        let ranges = [
            RangeTombstone { start: b"m".to_vec(), end: b"p".to_vec(), sequence: 4 },
            RangeTombstone { start: b"a".to_vec(), end: b"z".to_vec(), sequence: 3 },
        ];
        let meta = write(&path, TableOptions::default(), &[], &ranges).await;
        assert_eq!((&*meta.smallest, &*meta.largest), (&b"a"[..], &b"z"[..]));
        assert_eq!(
            (meta.smallest_sequence, meta.largest_sequence, meta.range_tombstones),
            (3, 4, 2)
        );
        let table = open(&path, &BlockCache::new(1 << 20)).await.unwrap();
        assert_eq!(table.range_tombstones(), [ranges[1].clone(), ranges[0].clone()]);
        assert_eq!(
            table.get(b"n", hash_key(b"n"), 9).await.unwrap().map(|found| found.sequence),
            None
        );
        assert_eq!(collect(&table, ReadOptions::Bulk).await.unwrap(), []);
        let mut iterator = table.iter(ReadOptions::Scan);
        iterator.seek_for_prev(b"n", 0).await.unwrap();
        assert!(!iterator.valid());
    });
}

#[test]
fn large_index_and_filter_give_way_when_the_cache_is_small() {
    on_core(|directory| async move {
        let entries: Vec<_> =
            (0..60_000).map(|key| Entry::put(format!("key{key:09}"), 1, [7; 100])).collect();
        let path = directory.join("1.sst");
        write(&path, TableOptions::default(), &entries, &[]).await;
        let cache = BlockCache::new(BUDGET_MIN);
        let mut tables = vec![open(&path, &cache).await.unwrap()];
        for taken in [60 << 10, 200 << 10] {
            let _others = cache.reserve(Purpose::Index, taken);
            let path = directory.join(format!("{taken}.sst"));
            write(&path, TableOptions::default(), &entries, &[]).await;
            tables.push(open(&path, &cache).await.unwrap());
        }
        assert!(tables[2].may_contain(0), "one table goes without its filter");
        for table in &tables {
            for entry in entries.iter().step_by(997) {
                let found = table.get(&entry.key, hash_key(&entry.key), 9).await.unwrap().unwrap();
                assert_eq!(&*found.value, &entry.value);
            }
            assert_eq!(collect(table, ReadOptions::Scan).await.unwrap().len(), entries.len());
            assert_eq!(collect_backward(table).await.unwrap().len(), entries.len());
        }
        let stats = cache.stats();
        assert!(stats.used_bytes <= stats.budget_bytes, "{stats:?}");
    });
}

#[test]
fn a_scan_crosses_partitions_of_the_index_while_the_cache_has_no_space() {
    let scan = async || {
        let entries: Vec<_> =
            (0..400).map(|key| Entry::put(format!("{key:060}"), 1, [7; 200])).collect();
        let options = TableOptions { block_size_bytes: 256, ..TableOptions::default() };
        write(Path::new("/1.sst"), options, &entries, &[]).await;
        let cache = BlockCache::new(BUDGET_MIN);
        let _others = cache.reserve(Purpose::Index, BUDGET_MIN);
        let table = open(Path::new("/1.sst"), &cache).await.unwrap();
        assert!(table.children() > 1);
        for options in [ReadOptions::Scan, ReadOptions::Bulk] {
            assert_eq!(collect(&table, options).await.unwrap(), entries);
        }
        assert_eq!(collect_backward(&table).await.unwrap(), entries);
    };
    sim::run(sim::Config::new(1), |simulation| {
        let ended = simulation.block_on(async { timeout(Duration::from_secs(1), scan()).await });
        ended.expect("the scans end");
    });
}

#[test]
fn a_get_caches_undamaged_neighbours_only_while_the_cache_has_space() {
    on_core(|directory| async move {
        let key = |number: u8| [b'k', number];
        // Each entry fills a block, and each block a page.
        let entries: Vec<_> = (0..24).map(|at| Entry::put(key(at), 7, [at; 4000])).collect();
        let path = directory.join("1.sst");
        let options = TableOptions { compression: Compression::None, ..TableOptions::default() };
        write(&path, options, &entries, &[]).await;
        // This damages block 3.
        let file = OpenOptions::write().open(&path).await.unwrap();
        file.write_at(Buffer::zeroed(ALIGNMENT), 3 * ALIGNMENT as u64).await.unwrap();
        let cache = BlockCache::new(1 << 20);
        let table = open(&path, &cache).await.unwrap();
        let get = async |at| table.get(&key(at), hash_key(&key(at)), 9).await;
        let is_cached = |at: &u8| {
            matches!(table.get_cached(&key(*at), hash_key(&key(*at)), 9), Lookup::Found(_))
        };
        assert_eq!(*get(6).await.unwrap().unwrap().value, [6; 4000]);
        assert!(get(3).await.is_err());
        let _others = cache.reserve(crate::cache::Purpose::Index, 800 << 10);
        assert!(get(20).await.unwrap().is_some());
        assert_eq!((0..24).filter(is_cached).collect::<Vec<_>>(), [0, 1, 2, 4, 5, 6, 7, 20]);
    });
}

#[test]
fn a_block_of_large_values_does_not_fill_a_second_page() {
    on_core(|directory| async move {
        let entries: Vec<_> = (0..200).map(|at| Entry::put([b'k', at], 7, [at; 1024])).collect();
        let path = directory.join("1.sst");
        write(&path, TableOptions::default(), &entries, &[]).await;
        let table = open(&path, &BlockCache::new(1 << 20)).await.unwrap();
        let distance = |at: u8| table.approximate_size(&[b'k', at], Some(&[b'k', at + 1]));
        let longest = (0..200).map(distance).max().unwrap();
        assert!((3 << 10..5 << 10).contains(&longest), "a block of {longest} bytes");
    });
}
