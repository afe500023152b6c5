//! What flushes and compactions do to the cache, in reads of the simulator's disk.

use super::cold::on_host;
use super::*;
use crate::formats::Format;
use crate::table::tests::noise;
use crate::table::{Compression, ReadOptions};
use crate::tree::Measure;
use pinion_runtime::sim::Host;
use pinion_runtime::{fs, sleep};
use std::ops::Range;
use std::time::Duration;

const BUDGET: usize = 2 << 20;

/// Trees on one cache, whose values have one length.
struct Core {
    host: Host,
    env: Rc<TreeEnv>,
    len: usize,
}

impl Core {
    fn new(host: Host, len: usize) -> Self {
        let options = TreeOptions {
            compression: Compression::Lz4,
            compression_bottom: Compression::Lz4,
            table_bytes: 512 << 10,
            ..TreeOptions::default()
        };
        let env = Rc::new(TreeEnv::new(options, BlockCache::new(BUDGET)));
        for format in Format::ALL {
            env.formats.allow(format);
        }
        Self { host, env, len }
    }

    async fn tree(&self, name: &str) -> Fixture {
        fs::create_dir_durably("/", name).await.unwrap();
        Fixture::open(Path::new("/").join(name), self.env.clone(), TreeState::default()).await
    }

    /// The keys whose values take so many percent of the cache.
    fn keys(&self, percent: usize) -> Range<u64> {
        0..(BUDGET / 100 * percent / self.len) as u64
    }

    /// Every other value shrinks.
    fn value(&self, number: u64) -> Vec<u8> {
        let mut value = noise(number, self.len);
        value[self.len / 2..].iter_mut().filter(|_| number % 2 == 1).for_each(|byte| *byte = 0);
        value
    }

    fn put(&self, fixture: &mut Fixture, numbers: impl Iterator<Item = u64>) {
        numbers.for_each(|number| fixture.put(&key(number), &self.value(number)));
    }

    async fn load(&self, fixture: &mut Fixture, numbers: Range<u64>) {
        self.put(fixture, numbers);
        fixture.flush().await;
        self.assert_bound();
    }

    /// Adds a table that spans all others, and rewrites them all.
    async fn rewrite(&self, fixture: &mut Fixture) {
        let before: Vec<_> = fixture.tree.version().tables().map(|it| it.file()).collect();
        while fixture.tree.version().tables().any(|it| before.contains(&it.file())) {
            let mut batch = WriteBatch::new();
            batch.delete_range(Values, b"a", b"b");
            batch.delete(Values, b"z");
            fixture.write(&batch);
            fixture.put(b"c", &noise(0, 15_000));
            fixture.put(b"y", &noise(1, 15_000));
            fixture.flush().await;
            fixture.tree.settle().await.unwrap();
            self.assert_bound();
        }
        sleep(Duration::from_secs(1)).await;
        self.assert_bound();
    }

    /// The reads that gets of these keys take.
    async fn reads(&self, fixture: &Fixture, numbers: impl Iterator<Item = u64>) -> u64 {
        let before = self.host.io_counts().reads;
        for number in numbers {
            let value = fixture.tree.get(Values, &key(number)).await.unwrap().unwrap();
            assert!(*value == self.value(number), "key {number}");
        }
        self.host.io_counts().reads - before
    }

    fn assert_bound(&self) {
        let stats = self.env.cache.stats();
        assert!(stats.used_bytes <= stats.budget_bytes, "{stats:?}");
    }
}

#[test]
fn any_kind_of_read_of_the_memtable_keeps_later_tables_cached() {
    for (kind, len) in (0..5).zip([1000, 1000, 40_000, 1000, 100_000]) {
        on_host(async move |host| {
            let core = Core::new(host, len);
            let (mut fixture, keys) = (core.tree("a").await, core.keys(20));
            core.put(&mut fixture, 0..1);
            let tree = fixture.tree.clone();
            match kind {
                0 => get_many_cached([Get::new(&tree, Values, &key(0))], |_, _| {}),
                1 => drop(tree.probe(Values, &key(0))),
                2 => drop(tree.get_cached(Values, &key(0))),
                3 => drop(tree.snapshot().get(Values, &key(0)).await),
                _ => drop(fixture.content().await),
            }
            for _ in 0..12 {
                core.load(&mut fixture, keys.clone()).await;
                fixture.tree.settle().await.unwrap();
            }
            sleep(Duration::from_secs(1)).await;
            assert!(core.env.cache.block_bytes() < BUDGET / 2, "dead blocks have left");
            core.rewrite(&mut fixture).await;
            assert_eq!(core.reads(&fixture, keys).await, 0, "kind {kind}");
        });
    }
}

#[test]
fn a_load_that_nobody_reads_caches_nothing() {
    on_host(async |host| {
        let core = Core::new(host, 1000);
        let (mut fixture, keys) = (core.tree("a").await, core.keys(10));
        let bulk = IterOptions { read: ReadOptions::Bulk, ..IterOptions::default() };
        assert_eq!(fixture.content().await, []);
        core.load(&mut fixture, keys.clone()).await;
        // None of these is a caller that reads data.
        assert_eq!(fixture.get(b"absent").await, None);
        assert_ne!(
            collect(fixture.tree.iter(Values, b"", b"", bulk)).await,
            [] as [(Vec<u8>, Vec<u8>); 0]
        );
        assert_ne!(fixture.tree.weights(Measure::Bytes).await.unwrap(), []);
        fixture.delete_range(b"a", b"b");
        waste_of(&fixture.tree).await;
        core.load(&mut fixture, keys).await;
        core.rewrite(&mut fixture).await;
        assert_eq!(core.env.cache.stats().blocks, 0);
    });
}

#[test]
fn a_compaction_reads_no_cached_input() {
    on_host(async |host| {
        let core = Core::new(host, 1000);
        let (mut fixture, keys) = (core.tree("a").await, core.keys(10));
        for _ in 0..4 {
            core.put(&mut fixture, keys.clone());
            core.reads(&fixture, 0..1).await;
            fixture.flush().await;
        }
        let before = core.host.io_counts().reads;
        assert!(fixture.tree.compact_once().await.unwrap());
        assert_eq!(core.host.io_counts().reads - before, 1, "the new table is opened");
    });
}

#[test]
fn data_that_fits_only_once_is_cached_again_after_a_compaction() {
    for len in [1000, 100_000] {
        on_host(async move |host| {
            let core = Core::new(host, len);
            let (mut fixture, keys) = (core.tree("a").await, core.keys(60));
            core.load(&mut fixture, keys.clone()).await;
            assert!(core.reads(&fixture, keys.clone()).await > 0);
            for _ in 0..2 {
                core.rewrite(&mut fixture).await;
            }
            assert_eq!(core.reads(&fixture, keys).await, 0, "values of {len} bytes");
        });
    }
}

#[test]
fn a_load_beyond_memory_evicts_nothing_that_was_read() {
    on_host(async |host| {
        let core = Core::new(host, 5000);
        let (mut hot, mut large) = (core.tree("hot").await, core.tree("large").await);
        core.load(&mut hot, core.keys(50)).await;
        core.reads(&hot, core.keys(50)).await;
        let step = core.keys(50).end;
        for start in (0..6).map(|round| round * step) {
            core.load(&mut large, start..start + step).await;
            core.reads(&large, start..start + 10).await;
        }
        core.rewrite(&mut large).await;
        assert_eq!(core.reads(&hot, core.keys(50)).await, 0);
    });
}

#[test]
fn hot_keys_of_a_tree_beyond_memory_stay_cached() {
    on_host(async |host| {
        let core = Core::new(host, 5000);
        let (mut fixture, all) = (core.tree("a").await, core.keys(200));
        core.load(&mut fixture, all.clone()).await;
        core.reads(&fixture, all.clone()).await;
        let hot = || all.clone().step_by(50).chain(all.end - 50..all.end);
        for _ in 0..4 {
            core.reads(&fixture, hot()).await;
        }
        core.rewrite(&mut fixture).await;
        assert_eq!(core.reads(&fixture, hot()).await, 0);
    });
}

#[test]
fn a_tree_whose_blocks_have_left_no_longer_counts_as_read() {
    on_host(async |host| {
        let core = Core::new(host, 1000);
        let mut fixture = core.tree("a").await;
        core.put(&mut fixture, 0..1);
        core.reads(&fixture, 0..1).await;
        core.load(&mut fixture, 0..100).await;
        assert!(fixture.tree.is_read(Values));
        drop(core.env.cache.reserve(crate::cache::Purpose::Index, BUDGET));
        core.load(&mut fixture, 0..100).await;
        assert_eq!(core.env.cache.stats().blocks, 0);
    });
}

#[test]
fn the_blocks_of_a_flush_that_fails_leave() {
    on_host(async |host| {
        let core = Core::new(host, 1000);
        let mut fixture = core.tree("a").await;
        core.put(&mut fixture, core.keys(50));
        core.reads(&fixture, 0..1).await;
        core.host.set_disk_size(Some(core.host.disk_used() + (300 << 10)));
        assert!(fixture.tree.flush().await.unwrap_err().is_disk_full());
        core.host.set_disk_size(None);
        fixture.flush().await;
        assert!(core.env.cache.block_bytes() < BUDGET / 4 * 3);
        assert_eq!(core.reads(&fixture, core.keys(50)).await, 0);
    });
}

#[test]
fn the_blocks_of_an_input_leave_although_the_other_part_of_a_split_keeps_it_open() {
    on_host(async |host| {
        let core = Core::new(host, 1000);
        let (mut whole, keys) = (core.tree("a").await, core.keys(40));
        core.load(&mut whole, keys.clone()).await;
        core.reads(&whole, keys.clone()).await;
        let table = whole.tree.version().tables().next().unwrap().table.clone();
        let (before, middle) = (core.env.cache.block_bytes(), keys.end / 2);
        let state = whole.tree.state().bounded(&key(middle), b"");
        *whole.sink.state.borrow_mut() = state.clone();
        whole.tree.install(state).await.unwrap();
        core.load(&mut whole, middle..keys.end).await;
        whole.tree.settle().await.unwrap();
        sleep(Duration::from_secs(1)).await;
        let is_cached = |number| {
            let tree_key = [&[Values.as_byte()], &key(number)[..]].concat();
            table.search_cached(&tree_key, u64::MAX).is_ok()
        };
        assert!((0..middle).all(is_cached) && !(middle + 10..keys.end).any(is_cached));
        assert!(core.env.cache.block_bytes() < before / 4 * 5);
    });
}

#[test]
fn values_that_are_too_large_for_the_cache_leave_the_others_in_it() {
    on_host(async |host| {
        let core = Core::new(host, 1000);
        let (mut fixture, keys) = (core.tree("a").await, core.keys(50));
        core.put(&mut fixture, keys.clone());
        core.reads(&fixture, 0..1).await;
        fixture.put(b"large", &noise(0, BUDGET / 4));
        fixture.flush().await;
        core.rewrite(&mut fixture).await;
        assert_eq!(core.reads(&fixture, keys).await, 0);
        assert!(fixture.tree.get_cached(Values, b"large").is_none());
    });
}

#[test]
fn overwritten_data_gives_its_space_to_a_flush_and_other_data_does_not() {
    for (len, step) in [(200, 1), (1000, 7919), (100_000, 7919)] {
        on_host(async move |host| {
            let core = Core::new(host, len);
            let (mut fixture, all) = (core.tree("a").await, core.keys(55));
            let changed = all.end / 5 * 4;
            core.load(&mut fixture, all.clone()).await;
            core.reads(&fixture, all.clone()).await;
            for third in 0..6 {
                let positions = third * changed / 3..(third + 1) * changed / 3;
                core.put(&mut fixture, positions.map(|position| position * step % changed));
                fixture.flush().await;
                sleep(Duration::from_secs(1)).await;
                core.assert_bound();
            }
            let is_cold = |number: &u64| fixture.tree.get_cached(Values, &key(*number)).is_none();
            let cold = (0..changed).filter(is_cold).count() as u64;
            assert!(cold <= changed / 10, "{cold} of {changed} values of {len} bytes");
            assert_eq!(core.reads(&fixture, changed + all.end / 50..all.end).await, 0);
        });
    }
}

#[test]
fn one_get_from_disk_is_enough_to_count_as_read() {
    on_host(async |host| {
        let core = Core::new(host, 1000);
        let mut fixture = core.tree("a").await;
        core.load(&mut fixture, 0..100).await;
        get_many_cached([Get::new(&fixture.tree, Values, &key(0))], |_, it| assert!(it.is_none()));
        core.load(&mut fixture, 0..100).await;
        assert_eq!(core.reads(&fixture, 0..100).await, 0);
    });
}
