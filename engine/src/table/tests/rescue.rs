//! The sound entries of a damaged table are found, and every other key is in a hole.

use crate::cache::BlockCache;
use crate::table::{EntryKind, EntryRef, RangeTombstone, Table, TableId, TableMeta};
use crate::table::{TableOptions, TableWriter, hash_key};
use pinion_runtime::{fs, sim};
use std::path::Path;

const KEYS: u64 = 700;
/// Each key has so many versions, so that some keys span two blocks.
const VERSIONS: u64 = 3;

fn key(number: u64) -> Vec<u8> {
    format!("\0{number:05}-and-a-long-tail-{number:040}").into_bytes()
}

async fn write(path: &str, has_range: bool) -> TableMeta {
    let options = TableOptions { block_size_bytes: 256, ..TableOptions::default() };
    let mut writer = TableWriter::create(path, options).await.unwrap();
    for (number, sequence) in (0..KEYS).flat_map(|it| (1..=VERSIONS).rev().map(move |at| (it, at)))
    {
        let entry = EntryRef { key: &key(number), sequence, kind: EntryKind::Put, value: &[7; 40] };
        writer.add(entry).await.unwrap();
    }
    if has_range {
        writer.add_range_tombstone(RangeTombstone { start: key(3), end: key(5), sequence: 1 });
    }
    writer.finish().await.unwrap()
}

/// Rescues a table with these bytes, and counts the keys in its holes.
async fn lost_keys(bytes: &[u8], meta: &TableMeta) -> u64 {
    let cache = BlockCache::new(1 << 20);
    fs::write_atomically("/old", bytes).await.unwrap();
    let lost = || Table::lost(Path::new("/old"), TableId(1), meta.clone(), &cache);
    let old = Table::open("/old", TableId(1), &cache).await.unwrap_or_else(|_| lost());
    assert!(old.first_damage().await.unwrap().is_some());
    drop(fs::remove_file("/new").await);
    let mut writer = TableWriter::create("/new", TableOptions::default()).await.unwrap();
    let rescued = old.rescue(&[0][..]..&[1][..], Some(&mut writer)).await.unwrap();
    if !rescued.has_content {
        assert!([0, KEYS - 1].iter().all(|it| rescued.holes[0].keys.contains(&key(*it))));
        return KEYS;
    }
    assert_eq!(writer.finish().await.unwrap().range_tombstones, meta.range_tombstones);
    let (new, mut count) = (Table::open("/new", TableId(2), &cache).await.unwrap(), 0);
    for key in (0..KEYS).map(key) {
        let is_lost = rescued.holes.iter().any(|hole| hole.keys.contains(&key));
        let found = new.get(&key, hash_key(&key), u64::MAX).await.unwrap();
        assert_eq!(found.map(|found| found.sequence), (!is_lost).then_some(VERSIONS));
        count += u64::from(is_lost);
    }
    count
}

#[test]
fn damage_of_each_part_costs_only_the_keys_that_it_puts_in_doubt() {
    sim::run(sim::Config::new(1), |simulation| {
        simulation.block_on(async {
            let meta = write("/whole", true).await;
            let bytes = fs::read("/whole").await.unwrap();
            let (len, table) = (bytes.len(), BlockCache::new(1 << 20));
            let table = Table::open("/whole", TableId(0), &table).await.unwrap();
            let data_end = 16 + usize::try_from(table.approximate_size(&[0], None)).unwrap();
            let start = key(3);
            let range = bytes.windows(start.len()).rposition(|it| it == start).unwrap();
            let flipped = async |offsets: &[usize]| {
                let mut bytes = bytes.clone();
                for offset in offsets {
                    bytes[*offset] ^= 1;
                }
                lost_keys(&bytes, &meta).await
            };
            for offset in (16..data_end).step_by(data_end / 7) {
                assert!(flipped(&[offset]).await <= 3, "a block at {offset}");
            }
            // The header, two partitions, the filter, the properties and the footer.
            for offset in [3, data_end + 9, data_end + 9000, range - 99, len - 60, len - 39] {
                assert_eq!(flipped(&[offset]).await, 0, "at {offset}");
            }
            assert_eq!(flipped(&[range]).await, KEYS, "any entry may be deleted");
            assert!((2..KEYS).contains(&flipped(&[500, data_end + 9]).await));
            assert_eq!(lost_keys(&bytes[..data_end / 2], &meta).await, KEYS);

            let meta = write("/plain", false).await;
            let bytes = fs::read("/plain").await.unwrap();
            assert!(lost_keys(&bytes[..data_end / 2], &meta).await.abs_diff(KEYS / 2) < 5);
            assert_eq!(lost_keys(&bytes[..data_end], &meta).await, 0);
            assert_eq!(lost_keys(&[], &meta).await, KEYS);
        });
    });
}
