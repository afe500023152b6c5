//! Random operations on a tree of tiny sizes, compared with a map.
//!
//! `PINION_ENGINE_SEEDS=1000` plays so many seeds, once with bursts of writes and once without.

use super::*;
use crate::compaction::CompactionStep;
use crate::formats::Format;
use crate::table::{Compression, FRAMED_LEN_MIN, SharedReads};
use crate::tree::{Probe, TreeSnapshot};
use std::collections::BTreeMap;
use std::ops::Bound;

/// Every other block of so many seeds has large values, and is allowed the new formats on its way.
const LARGE_SEEDS: u64 = 100;

fn has_large_values(seed: u64) -> bool {
    seed / LARGE_SEEDS % 2 == 1
}

/// The seeds that `PINION_ENGINE_SEEDS` asks for, and at least `least`.
fn seeds(least: u64) -> std::ops::Range<u64> {
    let asked = std::env::var("PINION_ENGINE_SEEDS").ok();
    0..asked.map_or(0, |it| it.parse().expect("PINION_ENGINE_SEEDS is a number")).max(least)
}

type Model = BTreeMap<(ColumnFamily, Vec<u8>), Vec<u8>>;

/// Numbers that look random, the same for a seed.
struct Numbers(u64);

impl Numbers {
    fn new(seed: u64) -> Self {
        Self((seed + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 11) % bound
    }

    fn family(&mut self) -> ColumnFamily {
        match self.below(6) {
            0 => ColumnFamily::Lock,
            1 => ColumnFamily::Write,
            _ => Values,
        }
    }
}

/// What the campaign must have met at least once.
#[derive(Default)]
struct Seen {
    flushes: u64,
    compactions: u64,
    steps: u64,
    reopens: u64,
    range_deletes: u64,
    levels_max: usize,
    steps_with_gaps: u64,
    bursts: u64,
}

struct Run {
    numbers: Numbers,
    seed: u64,
    keys: u64,
    fixture: Fixture,
    model: Model,
    snapshots: Vec<(TreeSnapshot, Model)>,
    iterators: Vec<OpenIterator>,
    /// Batches that no flush has put into tables yet, with their index.
    unflushed: Vec<(u64, WriteBatch)>,
    /// Whether writes come in bursts and few lookups follow a step, so that indexes fall behind.
    has_bursts: bool,
    seen: Seen,
}

/// An iterator, what it must show, and where it stands.
struct OpenIterator {
    iterator: TreeIterator,
    content: Vec<(Vec<u8>, Vec<u8>)>,
    at: Option<usize>,
}

fn range_of(
    model: &Model,
    family: ColumnFamily,
    start: &[u8],
    end: &[u8],
) -> Vec<(Vec<u8>, Vec<u8>)> {
    model
        .range((Bound::Included((family, start.to_vec())), Bound::Unbounded))
        .take_while(|((other, key), _)| {
            *other == family && (end.is_empty() || key.as_slice() < end)
        })
        .map(|((_, key), value)| (key.clone(), value.clone()))
        .collect()
}

impl OpenIterator {
    fn check(&self, seed: u64) {
        match self.at {
            Some(at) => {
                assert!(self.iterator.is_valid(), "seed {seed}: at {at} of {}", self.content.len());
                let got = (self.iterator.key().to_vec(), self.iterator.value().to_vec());
                assert_eq!(got, self.content[at], "seed {seed}: at {at} of {}", self.content.len());
            }
            None => assert!(!self.iterator.is_valid(), "seed {seed}: at {:?}", self.iterator.key()),
        }
    }

    async fn go(&mut self, numbers: &mut Numbers, keys: u64, seed: u64) {
        let target = key(numbers.below(keys + 10));
        let movement = numbers.below(10);
        let found = match movement {
            0 => {
                self.at = self.content.iter().position(|(key, _)| *key >= target);
                self.iterator.seek(&target).await.unwrap()
            }
            1 => {
                self.at = self.content.iter().rposition(|(key, _)| *key <= target);
                self.iterator.seek_for_prev(&target).await.unwrap()
            }
            2 if numbers.below(4) == 0 => {
                self.at = (!self.content.is_empty()).then_some(0);
                self.iterator.seek_to_first().await.unwrap()
            }
            3 if numbers.below(4) == 0 => {
                self.at = self.content.len().checked_sub(1);
                self.iterator.seek_to_last().await.unwrap()
            }
            2..=6 => {
                self.at = self.at.map(|at| at + 1).filter(|at| *at < self.content.len());
                match if numbers.below(2) == 0 { self.iterator.try_next() } else { None } {
                    Some(found) => found,
                    None => self.iterator.next().await.unwrap(),
                }
            }
            _ => {
                self.at = self.at.and_then(|at| at.checked_sub(1));
                match if numbers.below(2) == 0 { self.iterator.try_prev() } else { None } {
                    Some(found) => found,
                    None => self.iterator.prev().await.unwrap(),
                }
            }
        };
        assert_eq!(
            found,
            self.at.is_some(),
            "seed {seed}: {movement} {target:?} found {:?}",
            found.then(|| self.iterator.key().to_vec())
        );
        self.check(seed);
    }
}

impl Run {
    fn write(&mut self) {
        let mut batch = WriteBatch::new();
        for _ in 0..=self.numbers.below(12) {
            let (family, key_number) = (self.numbers.family(), self.numbers.below(self.keys));
            let key = key(key_number);
            match self.numbers.below(40) {
                0 => self.delete_range(&mut batch, family, key_number),
                1..=8 => {
                    batch.delete(family, &key);
                    self.model.remove(&(family, key));
                }
                _ => {
                    let len = usize::try_from(self.numbers.below(60)).unwrap();
                    let is_large = has_large_values(self.seed) && len < 10;
                    let len = if is_large { FRAMED_LEN_MIN + len.pow(5) - 9 } else { len };
                    let value = [&self.fixture.index.to_le_bytes()[..], &vec![7; len]].concat();
                    batch.put(family, &key, &value);
                    self.model.insert((family, key), value);
                }
            }
        }
        self.fixture.write(&batch);
        self.unflushed.push((self.fixture.index, batch));
    }

    fn delete_range(&mut self, batch: &mut WriteBatch, family: ColumnFamily, from: u64) {
        self.seen.range_deletes += 1;
        let width = if self.numbers.below(4) == 0 { self.keys / 2 } else { 20 };
        let (start, mut end) = (key(from), key(from + self.numbers.below(width)));
        if self.numbers.below(20) == 0 {
            end.clear();
        }
        batch.delete_range(family, &start, &end);
        let doomed = range_of(&self.model, family, &start, &end);
        for (key, _) in doomed {
            self.model.remove(&(family, key));
        }
    }

    fn check_many_gets(&self) {
        let mut numbers = Numbers::new(self.numbers.0 / 2);
        let count = numbers.below(70);
        let keys: Vec<_> =
            (0..count).map(|_| (numbers.family(), key(numbers.below(self.keys)))).collect();
        let tree = &self.fixture.tree;
        let gets = keys.iter().map(|(family, key)| Get::new(tree, *family, key));
        get_many_cached(gets, |position, got| {
            let name = &keys[position];
            let expected = self.model.get(name).map(Vec::as_slice);
            match got {
                Some(got) => assert_eq!(got, expected, "seed {} key {name:?}", self.seed),
                None => assert_eq!(tree.get_cached(name.0, &name.1), None),
            }
        });
    }

    async fn check_gets(&mut self) {
        for _ in 0..5 {
            let (family, key) = (self.numbers.family(), key(self.numbers.below(self.keys)));
            let expected = self.model.get(&(family, key.clone()));
            if let Probe::Small(read) = self.fixture.tree.probe(family, &key) {
                let mut check = |got: Option<&[u8]>| {
                    assert_eq!(got, expected.map(Vec::as_slice), "seed {} key {key:?}", self.seed);
                    true
                };
                read.answer(Some(&SharedReads::default()), &mut check).await;
            }
            let got = self.fixture.tree.get(family, &key).await.unwrap();
            assert_eq!(
                got.as_deref(),
                expected.map(Vec::as_slice),
                "seed {} key {key:?}",
                self.seed
            );
            for (snapshot, model) in &self.snapshots {
                let expected = model.get(&(family, key.clone()));
                let got = snapshot.get(family, &key).await.unwrap();
                let (seed, at) = (self.seed, snapshot.sequence());
                assert_eq!(
                    got.as_deref(),
                    expected.map(Vec::as_slice),
                    "seed {seed} key {key:?} at {at}"
                );
            }
        }
    }

    fn open_iterator(&mut self) {
        let family = self.numbers.family();
        let (start, end) = match self.numbers.below(3) {
            0 => (Vec::new(), Vec::new()),
            _ => {
                let from = self.numbers.below(self.keys);
                (key(from), key(from + self.numbers.below(self.keys)))
            }
        };
        let options = IterOptions::default();
        let (iterator, model) = match self.snapshots.last() {
            Some((snapshot, model)) if self.numbers.below(2) == 0 => {
                (snapshot.iter(family, &start, &end, options), model)
            }
            _ => (self.fixture.tree.iter(family, &start, &end, options), &self.model),
        };
        let content = range_of(model, family, &start, &end);
        self.iterators.push(OpenIterator { iterator, content, at: None });
        if self.iterators.len() > 4 {
            self.iterators.remove(0);
        }
    }

    /// What an iterator finds that stops again and again, and goes on in a new one.
    async fn collect_in_pages(&self, family: ColumnFamily, entries_max: u64) -> Vec<Vec<u8>> {
        let options = IterOptions { entries_max: Some(entries_max), ..IterOptions::default() };
        let (mut keys, mut start) = (Vec::new(), Vec::new());
        loop {
            let mut iterator = self.fixture.tree.iter(family, &start, b"", options);
            let mut found = iterator.seek_to_first().await.unwrap();
            while found {
                keys.push(iterator.key().to_vec());
                found = iterator.next().await.unwrap();
            }
            match iterator.stopped_at() {
                Some(next) => start = next.to_vec(),
                None => return keys,
            }
        }
    }

    /// The same from the end.
    async fn collect_in_pages_back(&self, family: ColumnFamily, entries_max: u64) -> Vec<Vec<u8>> {
        let options = IterOptions { entries_max: Some(entries_max), ..IterOptions::default() };
        let (mut keys, mut end) = (Vec::new(), Vec::new());
        loop {
            let mut iterator = self.fixture.tree.iter(family, b"", &end, options);
            let mut found = iterator.seek_to_last().await.unwrap();
            while found {
                keys.push(iterator.key().to_vec());
                found = iterator.prev().await.unwrap();
            }
            match iterator.stopped_at() {
                Some(next) => end = [next, &[0]].concat(),
                None => break,
            }
        }
        keys.reverse();
        keys
    }

    async fn check_all(&self) {
        for (family, entries_max) in ColumnFamily::ALL.into_iter().zip([1, 7, 50]) {
            let expected = range_of(&self.model, family, b"", b"");
            let expected: Vec<_> = expected.into_iter().map(|(key, _)| key).collect();
            assert_eq!(self.collect_in_pages(family, entries_max).await, expected);
            assert_eq!(self.collect_in_pages_back(family, entries_max).await, expected);
        }
        for family in ColumnFamily::ALL {
            let iterator = self.fixture.tree.iter(family, b"", b"", IterOptions::default());
            let expected = range_of(&self.model, family, b"", b"");
            assert_eq!(collect(iterator).await, expected, "seed {}", self.seed);
            for (snapshot, model) in &self.snapshots {
                let iterator = snapshot.iter(family, b"", b"", IterOptions::default());
                let at = snapshot.sequence();
                assert_eq!(
                    collect(iterator).await,
                    range_of(model, family, b"", b""),
                    "seed {} at {at}",
                    self.seed
                );
            }
        }
    }

    async fn flush(&mut self) {
        self.fixture.flush().await;
        let flushed = self.fixture.tree.flushed().0.0;
        assert_eq!(flushed, self.fixture.index);
        self.unflushed.retain(|(index, _)| *index > flushed);
        self.seen.flushes += 1;
    }

    async fn reopen(mut self) -> Self {
        self.snapshots.clear();
        self.iterators.clear();
        let Self { fixture, .. } = self;
        let mut fixture = fixture.reopen().await;
        let named = fixture.tree.state().tables.len();
        assert_eq!(tables_in(&fixture.directory).await.len(), named, "strays are removed");
        for (index, batch) in &self.unflushed {
            assert_eq!(*index, fixture.index + 1);
            fixture.write(batch);
        }
        self.seen.reopens += 1;
        Self { fixture, ..self }
    }

    async fn step(mut self) -> Self {
        match self.numbers.below(100) {
            0..60 => self.write(),
            60..65 => self.check_gets().await,
            65..70 => self.open_iterator(),
            70..85 => {
                for open in &mut self.iterators {
                    for _ in 0..self.numbers.below(8) {
                        open.go(&mut self.numbers, self.keys, self.seed).await;
                    }
                }
            }
            85..88 => self.flush().await,
            88 => self.fixture.tree.rotate(),
            89..93 => {
                let step = self.fixture.tree.compact_step(2000).await.unwrap();
                self.seen.steps += u64::from(matches!(step, CompactionStep::Progress(_)));
            }
            93 => {
                self.seen.compactions += u64::from(self.fixture.tree.compact_once().await.unwrap());
            }
            94 | 95 => {
                self.snapshots.push((self.fixture.tree.snapshot(), self.model.clone()));
                if self.snapshots.len() > 3 {
                    self.snapshots.remove(0);
                }
            }
            96 => self.snapshots.clear(),
            97 => self.check_all().await,
            98 if self.numbers.below(4) == 0 => return self.reopen().await,
            _ => {}
        }
        if !self.has_bursts || self.numbers.below(20) == 0 {
            self.check_many_gets();
        }
        if self.has_bursts && self.numbers.below(40) == 0 {
            (0..self.numbers.below(500)).for_each(|_| self.write());
            self.seen.bursts += 1;
        }
        self.seen.steps_with_gaps += u64::from(self.fixture.tree.0.gaps.count() > 0);
        let shape = self.fixture.shape();
        self.seen.levels_max =
            self.seen.levels_max.max(shape.iter().filter(|tables| **tables > 0).count());
        self
    }
}

async fn run(directory: PathBuf, seed: u64, steps: u64, has_bursts: bool) -> Seen {
    let mut options = if seed.is_multiple_of(2) { tiny() } else { deep() };
    if has_large_values(seed) {
        (options.compression, options.compression_bottom) = (Compression::Lz4, Compression::Lz4);
    }
    let fixture = Fixture::new(directory, options).await;
    let mut run = Run {
        numbers: Numbers::new(seed),
        seed,
        keys: 50 + 150 * (seed % 4),
        fixture,
        model: Model::new(),
        snapshots: Vec::new(),
        iterators: Vec::new(),
        unflushed: Vec::new(),
        has_bursts,
        seen: Seen::default(),
    };
    for step in 0..steps {
        for (format, from) in [(Format::ValueFrames, steps / 8), (Format::Zstd, steps / 2)] {
            if has_large_values(seed) && step == from {
                run.fixture.env.formats.allow(format);
            }
        }
        run = run.step().await;
    }
    run.check_all().await;
    run.snapshots.clear();
    run.iterators.clear();
    run.flush().await;
    run.fixture.tree.settle().await.unwrap();
    run.check_all().await;
    let named = run.fixture.tree.state().tables.len();
    assert_eq!(
        tables_in(&run.fixture.directory).await.len(),
        named,
        "seed {seed}: what nobody reads is removed"
    );
    run.seen
}

#[test]
fn a_tree_is_what_a_map_is() {
    let mut seen = Seen::default();
    for seed in seeds(24) {
        let one = simulated(seed, |directory| run(directory, seed, 600, false));
        seen.flushes += one.flushes;
        seen.compactions += one.compactions;
        seen.steps += one.steps;
        seen.reopens += one.reopens;
        seen.range_deletes += one.range_deletes;
        seen.steps_with_gaps += one.steps_with_gaps;
        seen.levels_max = seen.levels_max.max(one.levels_max);
    }
    assert!(seen.flushes > 100 && seen.compactions > 20 && seen.steps > 20, "there was work to do");
    assert!(
        seen.reopens > 10 && seen.range_deletes > 100 && seen.levels_max > 3,
        "everything happened"
    );
    assert!(seen.steps_with_gaps > 100, "{} steps had gaps", seen.steps_with_gaps);
}

#[test]
fn a_tree_is_what_a_map_is_with_framed_values_and_zstd() {
    let compactions =
        |seed| simulated(seed, |directory| run(directory, seed, 600, false)).compactions;
    assert!((LARGE_SEEDS..LARGE_SEEDS + 6).map(compactions).sum::<u64>() > 10);
}

#[test]
fn a_tree_is_what_a_map_is_after_bursts_of_writes() {
    let bursts = |seed| simulated(seed, |directory| run(directory, seed, 300, true)).bursts;
    assert!(seeds(8).map(bursts).sum::<u64>() > 30);
}
