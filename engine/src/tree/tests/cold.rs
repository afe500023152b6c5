//! Reads from disk that gets take when the data is much larger than the cache, counted in the
//! simulator. Blocks have as many keys as with pairs of 120 bytes, but the values are empty.

use super::Fixture;
use crate::batch::WriteBatch;
use crate::cache::BlockCache;
use crate::manifest::TreeState;
use crate::table::{Compression, SharedReads, hash_key};
use crate::tree::{Cached, Get, Probe, SmallRead, TreeEnv, TreeOptions, get_many};
use futures_util::future::join_all;
use pinion_runtime::sim::{self, Host};
use pinion_runtime::{fs, now, sleep};
use pinion_types::ColumnFamily::Default as Values;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

const KEYS: usize = 240_000;
const GETS: usize = 2000;
/// 60 million keys at `--memory 256M` have so much cache for a key.
const TIGHT: usize = KEYS * 179 / 100;

pub(super) fn on_host<F: Future<Output = ()> + 'static>(test: impl FnOnce(Host) -> F + Send) {
    sim::run(sim::Config::new(48), |simulation| {
        let host = simulation.add_host("store");
        let test = test(host.clone());
        simulation
            .block_on(host.spawn_core(pinion_types::CoreId(0), async {
                fs::create_dir_durably("/", "tree").await.unwrap();
                test.await;
            }))
            .unwrap();
    });
}

fn key(number: usize) -> Vec<u8> {
    format!("user{:016x}", hash_key(&number.to_le_bytes())).into()
}

async fn open(budget: usize, state: TreeState) -> Fixture {
    let compression = Compression::Lz4;
    let options = TreeOptions {
        block_size_bytes: 680,
        compression,
        compression_bottom: compression,
        ..TreeOptions::default()
    };
    let env = TreeEnv::new(options, BlockCache::new(budget));
    Fixture::open("/tree".into(), Rc::new(env), state).await
}

async fn add_run(fixture: &mut Fixture, numbers: Range<usize>) {
    let mut batch = WriteBatch::new();
    numbers.for_each(|number| batch.put(Values, &key(number), b""));
    fixture.write(&batch);
    fixture.flush().await;
}

/// Reads for a thousand present keys and for a thousand absent ones, when memory is divided.
async fn reads(host: &Host, fixture: &Fixture) -> (u64, u64) {
    let count = async |first: usize| {
        let before = host.io_counts().reads;
        for number in (first..).step_by(KEYS / GETS).take(GETS) {
            let value = fixture.tree.get(Values, &key(number)).await.unwrap();
            assert_eq!(value.is_some(), number < KEYS);
        }
        (host.io_counts().reads - before) * 1000 / GETS as u64
    };
    count(0).await;
    sleep(Duration::from_secs(5)).await;
    let (reads, cache) = ((count(1).await, count(KEYS).await), &fixture.env.cache);
    let stats = cache.stats();
    println!("{reads:?}, filters {}, indexes {}", cache.filter_bytes(), cache.index_bytes());
    assert!(stats.used_bytes <= stats.budget_bytes, "{stats:?}");
    assert!(stats.reserved_bytes <= stats.budget_bytes / 4 * 3, "{stats:?}");
    reads
}

#[test]
fn a_cold_get_takes_about_one_read_and_filters_come_back_with_space() {
    on_host(async |host| {
        let mut fixture = open(TIGHT, TreeState::default()).await;
        add_run(&mut fixture, 0..KEYS).await;
        for run in 0..4 {
            add_run(&mut fixture, run * KEYS / 32..(run + 1) * KEYS / 32).await;
        }
        for _ in ["written", "opened again"] {
            let (present, absent) = reads(&host, &fixture).await;
            assert!(present <= 1100 && absent <= 100);
            assert!(fixture.env.cache.missing_bytes() > 0);
            fixture = open(TIGHT, fixture.tree.state()).await;
        }
        // These leave as much for a key as data of 60 and of 100 times the memory would.
        let cache = &fixture.env.cache;
        for (times, present_max, absent_max) in [(60, 1200, 700), (100, 1600, 1600)] {
            let taken = (TIGHT - TIGHT * 27 / times) / 4 * 3;
            let _others = cache.reserve(crate::cache::Purpose::Index, taken);
            cache.set_budget(TIGHT);
            let (present, absent) = reads(&host, &fixture).await;
            assert!(present <= present_max && absent <= absent_max);
        }
        for budget in [TIGHT * 9 / 5, 10 * TIGHT] {
            cache.set_budget(budget);
            assert!(reads(&host, &fixture).await.1 <= 70);
            assert_eq!(cache.missing_bytes(), 0);
        }
    });
}

#[test]
fn trees_with_the_same_tables_share_their_memory() {
    on_host(async |_| {
        let mut left = open(TIGHT, TreeState::default()).await;
        add_run(&mut left, 0..2000).await;
        left.get(&key(7)).await.unwrap();
        let (cache, before) = (left.env.cache.clone(), left.env.cache.stats().reserved_bytes);
        let right = Fixture::open("/tree".into(), left.env.clone(), left.tree.state()).await;
        assert_eq!((cache.stats().reserved_bytes, cache.open_files()), (before, 2));
        drop(left);
        assert!(right.tree.get_cached(Values, &key(7)).is_some());
        assert_eq!((right.content().await.len(), cache.open_files()), (2000, 1));
        drop(right);
        assert_eq!((cache.filter_bytes(), cache.index_bytes()), (0, 0));
    });
}

#[test]
fn damage_in_a_filter_that_is_loaded_later_is_reported() {
    on_host(async |host| {
        let mut fixture = open(TIGHT, TreeState::default()).await;
        let others = fixture.env.cache.reserve(crate::cache::Purpose::Index, TIGHT);
        add_run(&mut fixture, 0..2000).await;
        let table = fixture.tree.version().tables().next().unwrap().table.clone();
        host.flip_bit(table.path(), table.meta().file_len - 1000, 0).unwrap();
        drop(others);
        sleep(Duration::from_secs(5)).await;
        assert!(fixture.tree.look_for_damage());
        assert!(fixture.get(&key(7)).await.is_some());
    });
}

#[test]
fn a_small_read_answers_as_of_its_probe_and_leaves_large_values_alone() {
    on_host(async |_| {
        let mut fixture = open(1 << 20, TreeState::default()).await;
        let cache = fixture.env.cache.clone();
        for (key, len) in [(b"a", 1000), (b"b", 1000), (b"c", 100_000)] {
            fixture.put(key, &vec![7; len]);
        }
        let _keeps_deleted = fixture.tree.snapshot();
        fixture.delete_range(b"b", b"c");
        fixture.flush().await;
        let _others = cache.reserve(crate::cache::Purpose::Index, 800 << 10);
        for (key, expected) in [(b"a", Some(Some(1000))), (b"b", Some(None)), (b"c", None)] {
            let Probe::Small(read) = fixture.tree.probe(Values, key) else { panic!("{key:?}") };
            fixture.put(key, b"later");
            assert_eq!(read.get().await.map(|value| value.map(|value| value.len())), expected);
        }
        assert_eq!(cache.stats().blocks, 2);
    });
}

#[test]
fn a_full_cache_takes_the_block_of_a_single_get_at_its_second_miss() {
    on_host(async |_| {
        let mut fixture = open(TIGHT / 2, TreeState::default()).await;
        add_run(&mut fixture, 0..KEYS / 4).await;
        let is_missed = async |number| {
            let Probe::Small(mut read) = fixture.tree.probe(Values, &key(number)) else {
                return false;
            };
            read.is_single = true;
            assert!(read.get().await.is_some() || fixture.get(&key(number)).await.is_some());
            true
        };
        let mut twice = 0;
        for number in 0..2000 {
            twice += usize::from(is_missed(number).await && is_missed(number).await);
            assert!(!is_missed(number).await);
        }
        assert!(twice > 1000, "{twice}");
    });
}

/// The reads that a lookup of these keys has left open.
fn misses(fixture: &Fixture, keys: &[Vec<u8>]) -> Vec<(usize, SmallRead)> {
    let mut reads = Vec::new();
    get_many(keys.iter().map(|key| Get::new(&fixture.tree, Values, key)), |index, cached| {
        if let Cached::Small(miss) = cached {
            reads.push((index, miss.read(true)));
        }
    });
    reads
}

async fn is_present(read: &SmallRead, shared: &SharedReads) -> bool {
    let mut found = false;
    let mut take = |value: Option<&[u8]>| {
        found = value.is_some_and(<[u8]>::is_empty);
        true
    };
    assert!(read.answer(Some(shared), &mut take).await);
    found
}

#[test]
fn a_small_read_goes_through_all_runs_of_its_lookup_without_filters_and_indexes() {
    on_host(async |host| {
        let mut fixture = open(1 << 20, TreeState::default()).await;
        let _others = fixture.env.cache.reserve(crate::cache::Purpose::Index, 1 << 20);
        for run in 0..4 {
            add_run(&mut fixture, run * 500..(run + 1) * 500).await;
        }
        let keys: Vec<_> = (0..2500).step_by(50).map(key).collect();
        let reads = misses(&fixture, &keys);
        assert_eq!(reads.len(), keys.len());
        for key in &keys {
            fixture.put(key, b"later");
        }
        fixture.flush().await;
        let (shared, before) = (SharedReads::default(), host.io_counts().reads);
        for (index, read) in &reads {
            assert_eq!(is_present(read, &shared).await, index * 50 < 2000, "{index}");
        }
        assert!(host.io_counts().reads - before > 3 * keys.len() as u64);
    });
}

#[test]
fn small_reads_of_one_block_share_it() {
    on_host(async |host| {
        let mut fixture = open(1 << 20, TreeState::default()).await;
        add_run(&mut fixture, 0..2000).await;
        let _others = fixture.env.cache.reserve(crate::cache::Purpose::Index, 790 << 10);
        let reads = misses(&fixture, &vec![key(7); 40]);
        let (shared, before) = (SharedReads::default(), host.io_counts().reads);
        let found = join_all(reads.iter().map(|(_, read)| is_present(read, &shared))).await;
        assert_eq!((found, host.io_counts().reads - before), (vec![true; 40], 1));
    });
}

#[test]
fn tables_are_opened_together() {
    on_host(async |host| {
        let (mut fixture, tables) = (open(TIGHT, TreeState::default()).await, 32);
        for number in 0..tables {
            add_run(&mut fixture, number..number + 1).await;
        }
        let latency = Duration::from_millis(1);
        host.set_io_latency(latency..latency + Duration::from_nanos(1));
        let (begun, before) = (now(), host.io_counts());
        open(TIGHT, fixture.tree.state()).await;
        assert_eq!(host.io_counts().reads - before.reads, tables as u64);
        let operations = u128::from(host.io_counts().total() - before.total());
        assert!(operations >= 6 * now().since(begun).as_millis());
    });
}
