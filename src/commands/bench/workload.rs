//! Which operations a workload consists of: YCSB's core workloads.
//!
//! Source: Cooper et al., "Benchmarking Cloud Serving Systems with YCSB" (SoCC 2010).

use super::random::{Random, Zipfian, mix, unmix};
use super::records::Records;
use super::share::Share;
use crate::cli::bench::{BenchOptions, Distribution, Workload};
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::rc::Rc;

/// Pairs of the longest scan, as in YCSB.
const SCAN_MAX: u64 = 100;
/// YCSB draws a zipfian rank among so many items, whatever the number of records, and hashes it to
/// a record. The first rank gets 3.8 % of the draws.
const SCRAMBLED_ITEMS: u64 = 10_000_000_000;
/// One part in so many of the records is hot, and all operations but one in so many choose there.
const HOT_PARTS: u64 = 5;
/// Bytes that values are cut from: far more than any compressor looks back over.
const POOL_BYTES: usize = 1 << 20;
/// The bit that tells the records of counters from the others, whose values are no numbers.
const COUNTERS: u64 = 1 << 63;

/// One operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Read(u64),
    Update(u64),
    Insert(u64),
    Scan(u64, usize),
    ReadModifyWrite(u64),
    Transfer(u64, u64),
    Timestamp,
    Add(u64),
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Read(record) => write!(f, "read {record}"),
            Self::Update(record) => write!(f, "update {record}"),
            Self::Insert(record) => write!(f, "insert {record}"),
            Self::Scan(record, limit) => write!(f, "scan {record} {limit}"),
            Self::ReadModifyWrite(record) => write!(f, "read-modify-write {record}"),
            Self::Transfer(from, to) => write!(f, "transfer {from} {to}"),
            Self::Timestamp => write!(f, "timestamp"),
            Self::Add(record) => write!(f, "add {}", record ^ COUNTERS),
        }
    }
}

/// A value of a [`Generator`].
#[derive(Clone)]
pub(super) struct Value {
    pool: Rc<[u8]>,
    place: Range<usize>,
}

impl Value {
    pub(super) fn bytes(&self) -> &[u8] {
        &self.pool[self.place.clone()]
    }
}

/// A source of operations, the same for the same seed.
///
/// Each thread has one. It numbers its inserts as if it were alone, and [`Self::record`] turns
/// these numbers into records that no other thread inserts.
pub(super) struct Generator {
    workload: Workload,
    distribution: Distribution,
    across: bool,
    /// The number of records at the start. Inserts do not change it, so the same records stay
    /// popular.
    records: u64,
    share: Share,
    /// The end of this thread's records in a load.
    load_end: u64,
    /// The next insert takes the first absent record from this one on.
    next_insert: u64,
    /// The first record of each call with inserts that is not answered yet, in workload D.
    unanswered: BTreeSet<u64>,
    /// The first insert of the call that is being put together.
    first_in_call: Option<u64>,
    /// All inserts below this record are answered.
    answered: u64,
    known: Records,
    /// Whether an update may create its record, because the run did not load the records.
    updates_create: bool,
    zipfian: Zipfian,
    random: Random,
    pool: Rc<[u8]>,
    value_size: usize,
}

impl Generator {
    pub(super) fn new(arguments: &BenchOptions, known: Records, share: Share) -> Self {
        let mut random = Random(share.seed(arguments.seed));
        let value_size = usize::try_from(arguments.value_size).unwrap_or(usize::MAX).min(1 << 30);
        let pool =
            (0..=(POOL_BYTES + value_size) / 8).flat_map(|_| random.next().to_le_bytes()).collect();
        // A contiguous range keeps the thread's bitmap of written records dense.
        let to_load = match arguments.workload {
            Workload::Load => share.range(known.next_absent(0)..arguments.records),
            _ => arguments.records..arguments.records,
        };
        let reads_latest = arguments.workload == Workload::D;
        Self {
            workload: arguments.workload,
            distribution: arguments.distribution,
            across: arguments.across,
            records: arguments.records,
            share,
            load_end: to_load.end,
            next_insert: to_load.start,
            unanswered: BTreeSet::new(),
            first_in_call: None,
            answered: arguments.records,
            updates_create: arguments.no_load
                && (known.existing_below(arguments.records).count() as u64) < arguments.records,
            known,
            zipfian: Zipfian::new(if reads_latest { arguments.records } else { SCRAMBLED_ITEMS }),
            random,
            pool,
            value_size,
        }
    }

    /// The next operation; `None` when a load has no record left.
    pub(super) fn next(&mut self) -> Option<Action> {
        let percent = self.random.below(100);
        Some(match self.workload {
            Workload::A | Workload::F if percent < 50 => Action::Read(self.choose()),
            Workload::B if percent < 95 => Action::Read(self.choose()),
            Workload::A | Workload::B | Workload::Put => Action::Update(self.choose_to_write()),
            Workload::C | Workload::Get => Action::Read(self.choose()),
            Workload::D if percent < 95 => Action::Read(self.choose_latest()),
            Workload::E if percent < 95 => self.scan(),
            Workload::Scan => self.scan(),
            Workload::D | Workload::E => Action::Insert(self.insert()),
            Workload::F | Workload::Rmw => Action::ReadModifyWrite(self.choose_to_write()),
            Workload::Timestamp => Action::Timestamp,
            Workload::Add => {
                let counter = self.choose() ^ COUNTERS;
                self.known.note_write(counter);
                Action::Add(counter)
            }
            Workload::Transfer if self.across => {
                let (from, mut to) = (self.choose(), self.choose());
                // With few records, all keys may be in one half.
                for _ in 0..self.records {
                    if is_in_upper_half(to) != is_in_upper_half(from) {
                        break;
                    }
                    to = (to + 1) % self.records;
                }
                self.transfer(from, to)
            }
            Workload::Transfer => {
                let (from, to) = (self.choose(), self.choose());
                self.transfer(from, to)
            }
            Workload::Load => {
                self.next_insert = self.known.next_absent(self.next_insert);
                if self.next_insert >= self.load_end {
                    return None;
                }
                Action::Insert(self.insert())
            }
        })
    }

    /// Ends the operations of one call. If later reads depend on its inserts, returns the record
    /// to give to [`Self::acknowledge`] when the call is answered.
    pub(super) fn end_call(&mut self) -> Option<u64> {
        let first = self.first_in_call.take()?;
        self.unanswered.insert(first);
        Some(first)
    }

    /// Lets reads choose the records that a call has inserted, once all earlier ones are there.
    pub(super) fn acknowledge(&mut self, first: u64) {
        self.unanswered.remove(&first);
        self.answered = self.unanswered.first().copied().unwrap_or(self.next_insert);
        self.zipfian = Zipfian::new(self.answered);
    }

    /// Returns the records, with the writes of this generator noted.
    pub(super) fn take_records(&mut self) -> Records {
        std::mem::take(&mut self.known)
    }

    /// A value, different each time.
    pub(super) fn value(&mut self) -> &[u8] {
        let place = self.value_place();
        &self.pool[place]
    }

    /// The same without a copy, for a transaction that may need it again.
    pub(super) fn kept_value(&mut self) -> Value {
        Value { place: self.value_place(), pool: self.pool.clone() }
    }

    fn value_place(&mut self) -> Range<usize> {
        let start = usize::try_from(self.random.below(POOL_BYTES as u64)).unwrap_or(0);
        start..start + self.value_size
    }

    fn transfer(&self, from: u64, to: u64) -> Action {
        Action::Transfer(from, if from == to { (to + 1) % self.records } else { to })
    }

    fn scan(&mut self) -> Action {
        let length = 1 + self.random.below(SCAN_MAX);
        Action::Scan(self.choose(), usize::try_from(length).unwrap_or(1))
    }

    fn insert(&mut self) -> u64 {
        let mut number = self.next_insert;
        while self.known.existed(self.record(number)) {
            number += 1;
        }
        self.next_insert = number.saturating_add(1);
        if self.workload == Workload::D {
            self.first_in_call.get_or_insert(number);
        }
        let record = self.record(number);
        self.known.note_write(record);
        record
    }

    /// The record that has this number in this thread. Beyond `records`, the threads take turns.
    fn record(&self, number: u64) -> u64 {
        let beyond = number.checked_sub(self.records);
        beyond.map_or(number, |own| self.records.wrapping_add(self.share.item(own)))
    }

    fn choose_to_write(&mut self) -> u64 {
        let record = self.choose();
        if self.updates_create {
            self.known.note_write(record);
        }
        record
    }

    fn choose(&mut self) -> u64 {
        match self.distribution {
            Distribution::Uniform => self.random.below(self.records),
            Distribution::Hotspot => self.choose_hot(),
            // Scattered, so that the most popular records are not neighbours.
            Distribution::Zipfian => mix(self.zipfian.next(&mut self.random)) % self.records,
        }
    }

    /// Mostly one of the first fifth.
    fn choose_hot(&mut self) -> u64 {
        let hot = (self.records / HOT_PARTS).max(1);
        match self.random.below(HOT_PARTS) {
            0 if hot < self.records => hot + self.random.below(self.records - hot),
            _ => self.random.below(hot),
        }
    }

    /// The newest records most often.
    fn choose_latest(&mut self) -> u64 {
        let age = match self.distribution {
            Distribution::Uniform => self.random.below(self.answered),
            Distribution::Hotspot => self.choose_hot(),
            Distribution::Zipfian => self.zipfian.next(&mut self.random),
        };
        self.record((self.answered - 1).saturating_sub(age))
    }
}

/// The key of a record: neighbours in number are nowhere near in order.
pub(super) fn key(record: u64) -> [u8; 20] {
    // `format!` would allocate twice, and shows in the profile of batches.
    let digit = |nibble: u8| b"0123456789abcdef"[usize::from(nibble)];
    let digits = mix(record).to_be_bytes().map(|byte| [digit(byte >> 4), digit(byte & 15)]);
    let mut key = *b"user0000000000000000";
    key[4..].copy_from_slice(digits.as_flattened());
    key
}

/// The record that has this key, if any.
pub(super) fn record_of(bytes: &[u8]) -> Option<u64> {
    let digits = str::from_utf8(bytes.strip_prefix(b"user")?).ok()?;
    let record = unmix(u64::from_str_radix(digits, 16).ok()?);
    (key(record) == bytes).then_some(record)
}

/// Whether a record's key is `user8` or later.
fn is_in_upper_half(record: u64) -> bool {
    mix(record) >> 63 == 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{Cli, Mode};
    use clap::Parser;

    fn generator(options: &str) -> Generator {
        generator_of(Share::WHOLE, options)
    }

    fn generator_of(share: Share, options: &str) -> Generator {
        let line = format!("pinion bench raw {options}");
        let Mode::Bench(arguments) = Cli::parse_from(line.split_whitespace()).mode else {
            panic!("{line}")
        };
        let crate::cli::bench::BenchTarget::Raw(arguments) = arguments.target else {
            panic!("{line}")
        };
        Generator::new(&arguments, Records::default(), share)
    }

    #[test]
    fn transfers_across_have_an_account_on_each_side_of_user8() {
        let mut generator = generator("--workload transfer --across --records 100");
        for _ in 0..1000 {
            let Some(Action::Transfer(from, to)) = generator.next() else { panic!("no transfer") };
            assert_eq!(key(from), format!("user{:016x}", mix(from)).as_bytes());
            assert_ne!(key(from)[..] < b"user8"[..], key(to)[..] < b"user8"[..]);
        }
    }

    #[test]
    fn the_same_seed_gives_the_same_operations() {
        let actions = |seed| {
            let mut generator = generator(&format!("--workload a --seed {seed}"));
            (0..1000).map(|_| generator.next()).collect::<Vec<_>>()
        };
        assert_eq!(actions(1), actions(1));
        assert_ne!(actions(1), actions(2));
    }

    #[test]
    fn threads_make_different_choices() {
        let first =
            |index| generator_of(Share { index, count: 2 }, "--distribution uniform").next();
        assert_eq!(first(0), generator("--distribution uniform").next());
        assert_ne!(first(0), first(1));
    }

    #[test]
    fn threads_insert_different_records_and_read_only_their_own_inserts() {
        let mut inserters = std::collections::BTreeMap::new();
        for index in 0..3 {
            let mut generator =
                generator_of(Share { index, count: 3 }, "--workload d --records 10");
            for _ in 0..1000 {
                match generator.next().unwrap() {
                    Action::Insert(record @ 10..) => {
                        assert_eq!(inserters.insert(record, index), None);
                    }
                    Action::Read(record) => assert!(record < 10 || inserters[&record] == index),
                    other => panic!("{other}"),
                }
                if let Some(first) = generator.end_call() {
                    generator.acknowledge(first);
                }
            }
        }
    }

    #[test]
    fn mixes_have_their_shares() {
        let share = |workload: &str, is: fn(&Action) -> bool| {
            let mut generator = generator(&format!("--workload {workload}"));
            (0..10_000).filter(|_| is(&generator.next().unwrap())).count()
        };
        assert!((4800..5200).contains(&share("a", |action| matches!(action, Action::Read(_)))));
        assert!((9400..9600).contains(&share("b", |action| matches!(action, Action::Read(_)))));
        assert_eq!(share("c", |action| matches!(action, Action::Read(_))), 10_000);
        assert!((400..600).contains(&share("d", |action| matches!(action, Action::Insert(_)))));
        assert!(
            (9400..9600).contains(&share("e", |action| matches!(action, Action::Scan(_, 1..=100))))
        );
        assert!(
            (4800..5200)
                .contains(&share("f", |action| matches!(action, Action::ReadModifyWrite(_))))
        );
    }

    #[test]
    fn a_load_writes_every_record_once() {
        let mut generator = generator("--workload load --records 500");
        let mut records = Vec::new();
        while let Some(Action::Insert(record)) = generator.next() {
            records.push(record);
        }
        records.sort_unstable();
        assert_eq!(records, (0..500).collect::<Vec<_>>());
    }

    #[test]
    fn zipfian_prefers_a_few_and_stays_in_range() {
        let mut generator = generator("--workload c --records 1000");
        let mut counts = vec![0_u32; 1000];
        for _ in 0..100_000 {
            let Some(Action::Read(record)) = generator.next() else { panic!("workload c reads") };
            counts[usize::try_from(record).unwrap()] += 1;
        }
        counts.sort_unstable_by(|a, b| b.cmp(a));
        // The first rank has 3.8 %, and each record about 0.1 % from the other ranks.
        assert!((3600..4300).contains(&counts[0]), "{}", counts[0]);
    }

    #[test]
    fn the_top_record_has_the_share_that_ycsb_gives_it() {
        for workload in ["a", "b", "c", "e", "f"] {
            let mut generator = generator(&format!("--workload {workload}"));
            let mut counts = vec![0_u32; 100_000];
            let chosen =
                std::iter::from_fn(|| generator.next()).filter_map(|action| match action {
                    Action::Read(record) | Action::Scan(record, _) => Some(record),
                    _ => None,
                });
            chosen.take(100_000).for_each(|record| counts[usize::try_from(record).unwrap()] += 1);
            let top = counts.iter().max().unwrap();
            assert!((3600..4000).contains(top), "{workload}: {top}");
        }
    }

    #[test]
    fn workload_d_reads_the_latest_records_whose_inserts_are_answered() {
        let mut generator = generator("--workload d --records 1000");
        let newest_read = |generator: &mut Generator| {
            let reads = (0..1000).filter_map(|_| match generator.next() {
                Some(Action::Read(record)) => Some(record),
                _ => None,
            });
            (reads.max().unwrap(), generator.end_call().unwrap())
        };
        let (_, first) = newest_read(&mut generator);
        let (_, second) = newest_read(&mut generator);
        generator.acknowledge(second);
        let (newest, third) = newest_read(&mut generator);
        assert_eq!(newest, 999);
        generator.acknowledge(first);
        assert_eq!(newest_read(&mut generator).0, third - 1);
    }

    #[test]
    fn the_hot_fifth_gets_four_of_five_operations() {
        let mut generator = generator("--workload c --records 100 --distribution hotspot");
        let hot = (0..10_000).filter(|_| matches!(generator.next(), Some(Action::Read(..20))));
        assert!((7850..8150).contains(&hot.count()));
    }

    #[test]
    fn only_the_key_of_a_record_names_a_record() {
        for record in (0..1000).chain((0..1000).map(mix)) {
            assert_eq!(record_of(&key(record)), Some(record));
        }
        for other in ["user", "user1", "user+000000000000001", "user000000000000000A", "zebra"] {
            assert_eq!(record_of(other.as_bytes()), None, "{other}");
        }
    }

    #[test]
    fn transfers_are_between_two_records() {
        let mut generator = generator("--workload transfer --records 2 --distribution hotspot");
        for _ in 0..1000 {
            let Some(Action::Transfer(from, to)) = generator.next() else { panic!("a transfer") };
            assert!(from != to && from < 2 && to < 2, "{from} {to}");
        }
    }

    #[test]
    fn uniform_prefers_none() {
        let mut generator = generator("--workload c --records 10 --distribution uniform");
        let mut counts = [0_u32; 10];
        for _ in 0..10_000 {
            let Some(Action::Read(record)) = generator.next() else { panic!("workload c reads") };
            counts[usize::try_from(record).unwrap()] += 1;
        }
        assert!(counts.iter().all(|count| (850..1150).contains(count)), "{counts:?}");
    }
}
