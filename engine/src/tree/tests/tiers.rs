//! Trees whose flushes are much smaller than they are.

use super::*;
use crate::table::Compression;
use std::collections::BTreeMap;

const KEYS: u64 = 2000;
const FLUSHED_KEYS: u64 = KEYS / 60;

async fn loaded(directory: PathBuf, compression_bottom: Compression) -> Fixture {
    let options = TreeOptions { table_bytes: 512 << 10, compression_bottom, ..Default::default() };
    let mut fixture = Fixture::new(directory, options).await;
    for number in 1..=KEYS {
        fixture.put(&key(number - 1), &[0; 1000]);
        if number % (KEYS / 4) == 0 {
            fixture.flush().await;
        }
    }
    fixture.compact_all().await;
    fixture
}

#[test]
fn small_flushes_are_rewritten_few_times_and_take_bounded_space() {
    simulated(1, async |directory| {
        let mut fixture = loaded(directory, Compression::None).await;
        let (size, mut files) = (fixture.tree.size().table_bytes, BTreeMap::new());
        let mut note = |tree: &Tree| {
            files.extend(tree.state().tables.iter().map(|it| (it.file, it.meta.file_len)));
        };
        for number in 0..2 * KEYS {
            fixture.put(&key(number * 617 % KEYS), &[1 + u8::from(number >= KEYS); 1000]);
            if number % FLUSHED_KEYS == 0 {
                fixture.flush().await;
                note(&fixture.tree);
                while fixture.tree.compact_once().await.unwrap() {
                    note(&fixture.tree);
                }
                assert!(fixture.shape()[0] < 8 && fixture.tree.size().table_bytes < size * 8 / 5);
            }
        }
        let written = files.values().sum::<u64>() - size;
        assert!(written < 4 * 2 * size, "{written} bytes for twice {size}");
        let expected: Vec<_> = (0..KEYS).map(|number| (key(number), vec![2; 1000])).collect();
        assert_eq!(fixture.content().await, expected);
    });
}

#[test]
fn tombstones_go_down_although_they_are_small() {
    simulated(1, async |directory| {
        let mut fixture = loaded(directory, Compression::None).await;
        let size = fixture.tree.size().table_bytes;
        for number in 0..KEYS * 2 / 3 {
            let mut batch = WriteBatch::new();
            batch.delete(Values, &key(number * 617 % KEYS));
            fixture.write(&batch);
            if number % FLUSHED_KEYS == 0 {
                fixture.flush().await;
                fixture.compact_all().await;
            }
        }
        assert!(fixture.tree.size().table_bytes < size / 2);
        assert_eq!(fixture.content().await.len() as u64, KEYS - KEYS * 2 / 3);
    });
}

#[test]
fn keys_that_arrive_in_order_are_compressed() {
    simulated(1, async |directory| {
        let fixture = loaded(directory, Compression::Lz4).await;
        assert!(fixture.tree.size().table_bytes < KEYS * 1000 / 10);
    });
}
