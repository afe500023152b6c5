//! How long cold seeks and scans wait for a disk whose reads all take the same time.

use super::cold::on_host;
use super::large::ALL;
use super::*;
use crate::table::tests::noise;
use crate::table::{Compression, ReadOptions, hash_key};
use pinion_runtime::sim::{DiskError, Failing, Host};
use pinion_runtime::{now, sleep};
use std::time::Duration;

const READ: Duration = Duration::from_millis(1);
const BUDGET: usize = 64 << 20;

/// A tree with an empty cache.
async fn open(state: &TreeState, budget: usize) -> Fixture {
    let options = TreeOptions { table_bytes: 1 << 20, level0_tables: 2, ..TreeOptions::default() };
    open_with(state, budget, options).await
}

async fn open_with(state: &TreeState, budget: usize, options: TreeOptions) -> Fixture {
    let env = TreeEnv::new(options, BlockCache::new(budget));
    for format in ALL {
        env.formats.allow(*format);
    }
    Fixture::open("/tree".into(), Rc::new(env), state.clone()).await
}

/// Runs of one table each, over which the keys are spread.
async fn load(host: &Host, keys: u64, value_len: usize, runs: u64) -> Fixture {
    let mut fixture = open(&TreeState::default(), BUDGET).await;
    for run in 0..runs {
        for number in (0..keys).filter(|number| hash_key(&key(*number)) % runs == run) {
            fixture.put(&key(number), &noise(number, value_len));
        }
        fixture.flush().await;
    }
    host.set_io_latency(READ..READ + Duration::from_nanos(1));
    fixture
}

/// What some work took of the disk.
#[derive(Debug)]
struct Cost {
    /// Its time, in times of one read.
    time: f64,
    reads: u32,
    bytes: u64,
}

async fn cost(host: &Host, work: impl Future<Output = ()>) -> Cost {
    let (begun, reads, bytes) = (now(), host.io_counts().reads, host.bytes_read());
    work.await;
    Cost {
        time: begun.elapsed().div_duration_f64(READ),
        reads: u32::try_from(host.io_counts().reads - reads).unwrap(),
        bytes: host.bytes_read() - bytes,
    }
}

/// A scan from one end of the tree.
struct Scan {
    iterator: TreeIterator,
    is_reverse: bool,
}

impl Scan {
    /// Announces a page of so many pairs, or with 0 none, and goes to the first key.
    async fn begin(tree: &Tree, pairs: u64, is_reverse: bool) -> Self {
        let mut iterator = tree.iter(Values, b"", b"", IterOptions::default());
        iterator.expect_page(usize::try_from(pairs).unwrap(), 0);
        let found = match is_reverse {
            true => iterator.seek_to_last().await,
            false => iterator.seek_to_first().await,
        };
        assert!(found.unwrap());
        Self { iterator, is_reverse }
    }

    async fn step(&mut self) -> Result<bool, Error> {
        self.iterator.count_pair(0);
        if self.is_reverse { self.iterator.prev().await } else { self.iterator.next().await }
    }

    /// Takes so many steps, and checks that no key is left out.
    async fn steps(&mut self, count: u64, pause: Duration) {
        let first: u64 = str::from_utf8(&self.iterator.key()[2..]).unwrap().parse().unwrap();
        for step in 1..=count {
            assert!(self.step().await.unwrap());
            let number = if self.is_reverse { first - step } else { first + step };
            assert_eq!(self.iterator.key(), key(number));
            assert_eq!(self.iterator.value()[..64], noise(number, 64));
            if !pause.is_zero() {
                sleep(pause).await;
            }
        }
    }
}

#[test]
fn a_cold_seek_over_eight_runs_takes_little_more_than_one_read() {
    const SEEKS: u32 = 20;
    on_host(async |host| {
        let state = load(&host, 12_000, 112, 8).await.tree.state();
        for is_reverse in [false, true] {
            let tree = open(&state, BUDGET).await.tree;
            let seeks = cost(&host, async {
                for target in (0..SEEKS).map(|seek| key((300 + seek * 593).into())) {
                    let mut iterator = tree.iter(Values, b"", b"", IterOptions::default());
                    let found = match is_reverse {
                        true => iterator.seek_for_prev(&target).await,
                        false => iterator.seek(&target).await,
                    };
                    assert!(found.unwrap() && iterator.key() == target);
                }
            });
            let Cost { time, reads, .. } = seeks.await;
            let time = time / f64::from(SEEKS);
            println!("reverse {is_reverse}: a seek takes {time:.2} times one read");
            assert!(reads >= 8 * SEEKS && time <= 1.5);
        }
    });
}

#[test]
fn the_runs_pass_a_deleted_range_together() {
    on_host(async |host| {
        let mut fixture = load(&host, 4000, 112, 8).await;
        fixture.delete_range(&key(2), &key(2000));
        fixture.delete_range(&key(2100), &key(3998));
        fixture.flush().await;
        for is_reverse in [false, true] {
            let tree = open(&fixture.tree.state(), BUDGET).await.tree;
            let mut scan = Scan::begin(&tree, 4, is_reverse).await;
            scan.steps(1, Duration::ZERO).await;
            let passed = cost(&host, async { assert!(scan.step().await.unwrap()) }).await;
            assert_eq!(scan.iterator.key(), key(if is_reverse { 2099 } else { 2000 }));
            assert!(passed.reads >= 6 && passed.time <= 2.5, "{passed:?}");
        }
    });
}

#[test]
fn the_runs_of_a_page_read_their_windows_together() {
    const PAIRS: u64 = 8192;
    on_host(async |host| {
        let state = load(&host, 12_000, 112, 8).await.tree.state();
        for is_reverse in [false, true] {
            let tree = open(&state, BUDGET).await.tree;
            let page = cost(&host, async {
                Scan::begin(&tree, PAIRS, is_reverse).await.steps(PAIRS - 1, Duration::ZERO).await;
            });
            let page = page.await;
            println!("reverse {is_reverse}: {page:?}");
            assert!(
                page.time <= f64::from(page.reads) / 3.0 && page.bytes <= PAIRS * 120 * 13 / 10
            );
        }
    });
}

/// Scans nearly all keys for a caller that takes as long for 64 KiB as the disk for a read. Returns
/// the share of the reads that it has waited for.
async fn waits(host: &Host, state: &TreeState, value_len: u32, pairs: u32, is_told: bool) -> f64 {
    let (pause, mut most) = (READ * value_len / (64 << 10), 0.0);
    for is_reverse in [false, true] {
        let tree = open(state, BUDGET).await.tree;
        let scan = cost(host, async {
            let page = if is_told { pairs.into() } else { 0 };
            Scan::begin(&tree, page, is_reverse).await.steps((pairs - 1).into(), pause).await;
        });
        let Cost { time, reads, bytes } = scan.await;
        let waits = time - (pause * (pairs - 1)).div_duration_f64(READ);
        println!("values of {value_len}, reverse {is_reverse}: {waits:.1} waits for {reads} reads");
        assert!(bytes <= u64::from(pairs * value_len) * 12 / 10, "{bytes}");
        most = f64::max(most, waits / f64::from(reads));
    }
    most
}

#[test]
fn a_long_scan_uses_one_window_while_the_next_is_read_also_in_the_next_table() {
    on_host(async |host| {
        let fixture = load(&host, 3000, 2000, 2).await;
        fixture.compact_all().await;
        let state = fixture.tree.state();
        assert!(state.tables.len() >= 5);
        assert!(waits(&host, &state, 2000, 2600, true).await <= 0.15);
        assert!(waits(&host, &state, 2000, 2600, false).await <= 0.5);
    });
}

#[test]
fn a_long_scan_of_large_values_keeps_a_window_in_flight() {
    for (value_len, keys) in [(20_000, 400), (300_000, 30)] {
        on_host(async move |host| {
            let state = load(&host, keys.into(), value_len as usize, 1).await.tree.state();
            assert!(waits(&host, &state, value_len, keys * 9 / 10, true).await <= 0.2);
        });
    }
}

/// With compression, a part of a value ends within a piece.
#[test]
fn the_parts_of_the_largest_values_are_read_once() {
    for compression in [Compression::None, Compression::Lz4] {
        on_host(async move |host| {
            let options =
                TreeOptions { compression, compression_bottom: compression, ..Default::default() };
            let mut fixture = open_with(&TreeState::default(), BUDGET, options.clone()).await;
            let values = [0, 1, 2].map(|number| {
                let mut value = noise(number, 8 << 20);
                value.chunks_mut(4096).for_each(|page| page[3000..].fill(0));
                value
            });
            (0..).zip(&values).for_each(|(number, value)| fixture.put(&key(number), value));
            fixture.flush().await;
            let stored = fixture.tree.size().table_bytes;
            let tree = open_with(&fixture.tree.state(), BUDGET, options).await.tree;
            let scan = cost(&host, async {
                let mut scan = Scan::begin(&tree, 3, false).await;
                for (number, value) in values.iter().enumerate() {
                    assert!(scan.iterator.value() == value);
                    assert_eq!(scan.step().await.unwrap(), number < 2);
                }
            });
            let Cost { bytes, .. } = scan.await;
            assert!(bytes <= stored * 11 / 10, "{bytes} for {stored}");
        });
    }
}

#[test]
fn a_pass_over_whole_tables_keeps_a_window_of_each_in_flight() {
    on_host(async |host| {
        let state = load(&host, 4000, 2000, 2).await.tree.state();
        let mut times = Vec::new();
        // The smaller cache has no space for an early read.
        for budget in [512 << 10, 32 << 20] {
            let fixture = open(&state, budget).await;
            let options = IterOptions { read: ReadOptions::Bulk, ..IterOptions::default() };
            let mut run = fixture.tree.iter(Values, b"", b"", options);
            let pass = cost(&host, async {
                let mut found = run.seek_to_first().await.unwrap();
                while found {
                    found = run.next().await.unwrap();
                }
            });
            times.push(pass.await);
        }
        println!("{times:?}");
        assert!(times[1].time < times[0].time / 2.0 && times[1].bytes == times[0].bytes);
    });
}

#[test]
fn early_reads_take_a_bounded_part_of_the_cache_until_their_scans_end() {
    on_host(async |host| {
        let state = load(&host, 2000, 2000, 1).await.tree.state();
        let fixture = open(&state, 16 << 20).await;
        let cache = &fixture.env.cache;
        drop(Scan::begin(&fixture.tree, 1, false).await);
        let mut scans = Vec::new();
        for _ in 0..100 {
            let mut scan = Scan::begin(&fixture.tree, 2000, false).await;
            scan.steps(20, Duration::ZERO).await;
            scan.iterator.seek(&key(scans.len() as u64 * 19)).await.unwrap();
            scan.steps(20, Duration::ZERO).await;
            scans.push(scan);
        }
        let with_scans = cache.stats();
        drop(scans);
        let ahead = with_scans.used_bytes - cache.stats().used_bytes;
        assert!((512 << 10..=1 << 20).contains(&ahead), "{ahead}");
        assert_eq!(with_scans.reserved_bytes, cache.stats().reserved_bytes);
    });
}

/// facebook/rocksdb#10032 and #11793: a seek got the bytes of a window that was meant for another
/// place.
#[test]
fn a_scan_may_turn_and_seek_while_a_window_is_in_flight() {
    for (value_len, keys) in [(1000, 3000), (17_000, 300)] {
        on_host(async move |host| {
            let fixture = load(&host, keys, value_len, 2).await;
            fixture.compact_all().await;
            for round in 0..4 {
                let tree = open(&fixture.tree.state(), 8 << 20).await.tree;
                let mut scan = Scan::begin(&tree, 100 * keys, false).await;
                for turn in round * 10..(round + 1) * 10 {
                    let chance = hash_key(&key(turn));
                    if turn % 2 == 0 {
                        scan.iterator.seek(&key(keys / 5 + chance % (keys * 3 / 5))).await.unwrap();
                    }
                    scan.is_reverse = (chance >> 32).is_multiple_of(2);
                    scan.steps((chance >> 40) % (keys / 10), Duration::ZERO).await;
                }
            }
        });
    }
}

/// facebook/rocksdb#10890: an error in one of two buffers broke the other.
#[test]
fn a_scan_outlives_the_failure_of_a_window() {
    for (value_len, keys) in [(2000, 400), (17_000, 50)] {
        on_host(async move |host| {
            let state = load(&host, keys, value_len, 1).await.tree.state();
            let mut outlived = 0;
            for failing in 0..8 {
                let tree = open(&state, BUDGET).await.tree;
                let mut scan = Scan::begin(&tree, keys, false).await;
                let number = host.io_count() + failing;
                host.fail_io(Failing::Once(number), DiskError::Io);
                let mut pairs = 1;
                while let Ok(true) = scan.step().await {
                    assert!(scan.iterator.value() == noise(pairs, value_len));
                    pairs += 1;
                }
                let has_failed = host.io_count() > number;
                assert_eq!(tree.look_for_damage(), has_failed, "read {failing}");
                outlived += u32::from(has_failed && pairs == keys);
                host.clear_disk_faults();
            }
            assert!(outlived >= 3, "{outlived}");
        });
    }
}

#[test]
fn the_values_of_a_failed_window_are_read_one_by_one() {
    on_host(async |host| {
        let tree = open(&load(&host, 3, 17_000, 1).await.tree.state(), BUDGET).await.tree;
        let options = IterOptions { read: ReadOptions::Bulk, ..IterOptions::default() };
        // The first read is that of the block.
        host.fail_io(Failing::Once(host.io_count() + 1), DiskError::Io);
        let pass = cost(&host, async {
            assert_eq!(collect(tree.iter(Values, b"", b"", options)).await.len(), 3);
        });
        assert_eq!(pass.await.reads, 2 + 3);
    });
}

#[test]
fn damage_in_a_window_fails_only_the_scan_that_comes_to_it() {
    on_host(async |host| {
        let fixture = load(&host, 400, 2000, 1).await;
        let table = fixture.tree.version().tables().next().unwrap().table.clone();
        let content = host.file_content(table.path()).unwrap();
        let value = noise(200, 2000);
        let offset = content.windows(value.len()).position(|bytes| bytes == value).unwrap();
        host.flip_bit(table.path(), offset as u64, 0).unwrap();
        let tree = open(&fixture.tree.state(), BUDGET).await.tree;
        let mut scan = Scan::begin(&tree, 400, false).await;
        scan.steps(197, Duration::ZERO).await;
        assert!(!tree.look_for_damage());
        let error = loop {
            match scan.step().await {
                Ok(_) => assert!(*scan.iterator.key() < *key(200)),
                Err(error) => break error,
            }
        };
        assert!(matches!(error, Error::ChecksumMismatch { .. }) && tree.look_for_damage());
    });
}
