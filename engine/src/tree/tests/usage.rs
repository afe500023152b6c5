//! Estimates of ranges, against trees that hold nothing but the range.

use super::cold::on_host;
use super::large::ALL;
use super::*;
use crate::formats::Format;
use crate::table::Compression;
use crate::table::tests::noise;
use crate::tree::{Amount, Samples};
use std::ops::Range;

fn keys_of(prefix: &str) -> Range<Vec<u8>> {
    format!("{prefix}/").into()..format!("{prefix}0").into()
}

async fn open(directory: &str, formats: &[Format], cache_bytes: usize) -> Fixture {
    let compression = Compression::Lz4;
    let options =
        TreeOptions { compression, compression_bottom: compression, ..TreeOptions::default() };
    let env = TreeEnv::new(options, BlockCache::new(cache_bytes));
    for format in formats {
        env.formats.allow(*format);
    }
    pinion_runtime::fs::create_dir_all(directory).await.unwrap();
    Fixture::open(directory.into(), Rc::new(env), TreeState::default()).await
}

impl Fixture {
    async fn usage(&self, prefix: &str) -> Amount {
        self.tree.usage(Values, &[keys_of(prefix)], &mut Samples::new(0, 0)).await.unwrap()[0]
    }

    /// Writes values of these lengths in turn. A quarter of each compresses away.
    fn fill(&mut self, prefix: &str, count: usize, lens: &[usize]) {
        for (number, len) in (0..count as u64).zip(lens.iter().cycle()) {
            let mut value = noise(number, len - len / 4);
            value.resize(*len, 0);
            self.put(format!("{prefix}/{number:06}").as_bytes(), &value);
        }
    }

    /// Brings all data to the last level.
    async fn settle(&mut self) {
        for _ in 0..self.env.options.level0_tables {
            self.put(b"a", b"");
            self.put(b"z", b"");
            self.flush().await;
        }
        self.compact_all().await;
    }
}

/// Each range has 20 MB in tables with `PINION_USAGE_FULL=1`, and otherwise a tenth of that. Its
/// neighbours have values of other sizes.
#[test]
fn the_estimate_is_within_five_percent_of_the_bytes_in_tables() {
    let scale = if std::env::var_os("PINION_USAGE_FULL").is_some() { 10 } else { 1 };
    on_host(async move |_| {
        let kinds: [(&str, usize, &[usize]); 5] = [
            ("huge", 4, &[(8 << 20) / 10 * scale]),
            ("kilo", 2700 * scale, &[1000]),
            ("large", 27 * scale, &[100_000]),
            ("mixed", 2700 * scale, &[[50; 299].as_slice(), &[300_000]].concat()),
            ("small", 12_500 * scale, &[200]),
        ];
        for (run, formats) in [ALL, &[]].into_iter().enumerate() {
            let mut all = open(&format!("/tree/{run}"), formats, 1 << 20).await;
            for (prefix, count, lens) in kinds {
                all.fill(prefix, count, lens);
            }
            all.settle().await;
            for (prefix, count, lens) in kinds {
                let mut alone = open(&format!("/tree/{run}{prefix}"), formats, 1 << 20).await;
                alone.fill(prefix, count, lens);
                alone.settle().await;
                let (Amount { bytes, keys }, real) = (all.usage(prefix).await, alone.tree.size());
                let permille = bytes * 1000 / real.table_bytes;
                println!("{formats:?} {prefix}: {permille} of 1000 bytes, {keys} of {count} keys");
                assert!(real.table_bytes >= 2_000_000 * scale as u64, "{prefix}: {real:?}");
                assert!((950..=1050).contains(&permille), "{prefix}: {bytes} for {real:?}");
            }
        }
    });
}

#[test]
fn a_large_range_needs_no_data_block_and_a_whole_table_no_index() {
    on_host(async |host| {
        let mut fixture = open("/tree", ALL, 1 << 20).await;
        for prefix in ["b", "c", "d"] {
            fixture.fill(prefix, 12_000, &[200]);
        }
        fixture.settle().await;
        let (sink, directory) = (fixture.sink.clone(), fixture.directory.clone());
        for (cache_bytes, reads_max) in [(1 << 20, 0), (0, 8)] {
            let env = Rc::new(TreeEnv::new(TreeOptions::default(), BlockCache::new(cache_bytes)));
            let state = sink.state.borrow().clone();
            let fixture = Fixture::open(directory.clone(), env, state).await;
            let (before, mut none) = (host.io_count(), Samples::new(0, 0));
            let everything = [b"a".to_vec()..b"zz".to_vec()];
            let whole = fixture.tree.usage(Values, &everything, &mut none).await.unwrap()[0];
            assert_eq!((whole.bytes, host.io_count()), (fixture.tree.size().table_bytes, before));
            let part = fixture.usage("c").await;
            assert!(host.io_count() - before <= reads_max, "{}", host.io_count() - before);
            assert!(part.bytes.abs_diff(whole.bytes / 3) < whole.bytes / 100, "{part:?}");
            assert!(part.keys.abs_diff(12_000) < 400, "{part:?}");

            let (before, mut samples) = (host.io_count(), Samples::new(whole.bytes / 300, 1000));
            fixture.tree.usage(Values, &everything, &mut samples).await.unwrap();
            let keys = samples.into_keys();
            let count = keys.iter().filter(|key| key.starts_with(b"c/")).count();
            assert!(count.abs_diff(100) <= 2, "{count} of {}", keys.len());
            assert!(reads_max > 0 || host.io_count() == before);
        }
    });
}

#[test]
fn small_and_empty_ranges_get_nothing_of_their_neighbours() {
    on_host(async |_| {
        let mut fixture = open("/tree", ALL, 1 << 20).await;
        fixture.fill("b", 2, &[300_000]);
        fixture.fill("e", 3, &[40]);
        fixture.fill("g", 2000, &[100]);
        for is_flushed in [false, true] {
            if is_flushed {
                fixture.settle().await;
            }
            for prefix in ["a", "c", "d", "f", "h"] {
                assert_eq!(fixture.usage(prefix).await, Amount::default(), "{prefix}");
            }
            assert!((100..200).contains(&fixture.usage("e").await.bytes));
            assert_eq!((fixture.usage("b").await.keys, fixture.usage("e").await.keys), (2, 3));
            let mut samples = Samples::new(10, 100);
            fixture
                .tree
                .usage(Values, &[b"c".to_vec()..b"g".to_vec()], &mut samples)
                .await
                .unwrap();
            let keys = samples.into_keys();
            assert!(keys.len() >= 10 && keys.iter().all(|key| key.starts_with(b"e/00000")));
        }
    });
}

#[test]
fn the_two_sides_of_a_split_count_their_own_parts_of_a_table() {
    on_host(async |_| {
        let mut fixture = open("/tree", ALL, 1 << 20).await;
        fixture.fill("b", 4000, &[200]);
        fixture.settle().await;
        let (whole, state) = (fixture.usage("b").await, fixture.tree.state());
        for (start, end, quarters) in [(&b""[..], &b"b/001000"[..], 1), (b"b/001000", b"", 3)] {
            let (env, state) = (fixture.env.clone(), state.bounded(start, end));
            let part = Fixture::open("/tree".into(), env, state).await.usage("b").await;
            assert!(part.bytes.abs_diff(whole.bytes / 4 * quarters) < whole.bytes / 50, "{part:?}");
            assert!(part.keys.abs_diff(1000 * quarters) < 100, "{part:?}");
        }
    });
}

#[test]
fn what_a_range_deletion_covers_counts_no_longer() {
    on_host(async |_| {
        let mut fixture = open("/tree", ALL, 1 << 20).await;
        fixture.fill("b", 4000, &[200]);
        fixture.settle().await;
        let whole = fixture.usage("b").await;
        fixture.fill("c", 4000, &[200]);
        fixture.delete_range(b"b/001000", b"d");
        fixture.fill("c", 2, &[200]);
        for _ in 0..2 {
            let (left, new) = (fixture.usage("b").await, fixture.usage("c").await);
            assert!(left.bytes.abs_diff(whole.bytes / 4) < whole.bytes / 50, "{left:?}");
            assert!(new.keys == 2 && new.bytes < 1000, "{new:?}");
            fixture.flush().await;
        }
    });
}

#[test]
fn memtables_count_each_key_once() {
    on_host(async |_| {
        let mut fixture = open("/tree", ALL, 1 << 20).await;
        fixture.fill("once", 5000, &[88]);
        (0..5000).for_each(|_| fixture.fill("hot", 1, &[89]));
        fixture.fill("twice", 5000, &[87]);
        fixture.tree.rotate();
        fixture.fill("twice", 5000, &[87]);
        assert_eq!(fixture.usage("once").await, Amount { bytes: 500_000, keys: 5000 });
        assert_eq!(fixture.usage("twice").await, Amount { bytes: 500_000, keys: 5000 });
        assert_eq!(fixture.usage("hot").await, Amount { bytes: 100, keys: 1 });
        let mut batch = WriteBatch::new();
        for number in 0..2500 {
            batch.delete(Values, format!("once/{number:06}").as_bytes());
        }
        fixture.write(&batch);
        assert!(fixture.usage("once").await.keys.abs_diff(2500) < 250);
    });
}

#[test]
fn an_unchanged_memtable_is_not_passed_over_again() {
    use futures_util::FutureExt as _;
    on_host(async |_| {
        let mut fixture = open("/tree/0", ALL, 1 << 20).await;
        fixture.fill("a", 50_000, &[10]);
        assert!(fixture.usage("a").now_or_never().is_none(), "a pass lets others run");
        let whole = fixture.usage("a").await;
        assert_eq!(fixture.usage("a").now_or_never(), Some(whole));
        assert_eq!(fixture.usage("b").await, Amount::default());
        assert_eq!(fixture.usage("a").await, whole);
        fixture.put(b"a/new", b"value");
        assert_eq!(fixture.usage("a").await.keys, whole.keys + 1);
    });
}
