//! Draws the operations of a workload from its [`Shape`].
//!
//! Source: Cooper et al., "Benchmarking Cloud Serving Systems with YCSB" (SoCC 2010).

use super::chooser::Chooser;
use super::keys::Keys;
use super::length;
use super::plan::{CHOSEN_BATCH_BYTES_MAX, Plan};
use super::random::{Random, mix};
use super::records::Records;
use super::request::{Request, Value, Values};
use super::script::Drawer;
use super::shape::{Kind, Shape};
use super::share::Share;
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

/// The bit that tells the records of counters from the others, whose values are no numbers.
const COUNTERS: u64 = 1 << 63;

/// One operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Read(u64),
    Update(u64),
    Insert(u64),
    Delete(u64),
    Scan(u64, usize),
    ReadModifyWrite(u64),
    Transfer(u64, u64),
    Timestamp,
    Add(u64),
    /// A transaction of a script. Its request draws the kind and the keys.
    Scripted,
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Read(record) => write!(f, "read {record}"),
            Self::Update(record) => write!(f, "update {record}"),
            Self::Insert(record) => write!(f, "insert {record}"),
            Self::Delete(record) => write!(f, "delete {record}"),
            Self::Scan(record, limit) => write!(f, "scan {record} {limit}"),
            Self::ReadModifyWrite(record) => write!(f, "read-modify-write {record}"),
            Self::Transfer(from, to) => write!(f, "transfer {from} {to}"),
            Self::Timestamp => write!(f, "timestamp"),
            Self::Add(record) => write!(f, "add {}", record ^ COUNTERS),
            Self::Scripted => write!(f, "transaction"),
        }
    }
}

/// A source of operations, the same for the same seed.
///
/// Each thread has one. It numbers its inserts as if it were alone, and [`Self::record`] turns
/// these numbers into records that no other thread inserts.
pub(super) struct Generator {
    shape: Shape,
    keys: Keys,
    across: bool,
    /// The number of records at the start. Inserts do not change it, so the same records stay
    /// popular.
    records: u64,
    share: Share,
    /// The end of this thread's records in a load.
    load_end: Option<u64>,
    /// The next insert takes the first absent record from this one on.
    next_insert: u64,
    /// The first record of each call with inserts that is not answered yet, if the latest
    /// records are preferred.
    unanswered: BTreeSet<u64>,
    /// The first insert of the call that is being put together.
    first_in_call: Option<u64>,
    /// The bytes that the load of a script has put into that call. Its sets differ in their sizes.
    loaded_in_call: u64,
    known: Records,
    /// Whether an update may create its record, because the run did not load the records.
    updates_create: bool,
    pub(super) chooser: Chooser,
    drawer: Option<Drawer>,
    random: Random,
    values: Values,
}

impl Generator {
    pub(super) fn new(plan: &Plan, known: Records, share: Share) -> Self {
        let Plan { options, shape, .. } = plan;
        let records = options.records;
        let mut random = Random(share.seed(options.seed));
        let largest = shape.value_size.max().max(plan.largest.value.0);
        // A contiguous range keeps the thread's bitmap of written records dense.
        let to_load = plan.is_load().then(|| share.range(known.next_absent(0)..records));
        Self {
            shape: shape.clone(),
            keys: plan.keys.clone(),
            across: options.across,
            records,
            share,
            load_end: to_load.as_ref().map(|range| range.end),
            next_insert: to_load.map_or(records, |range| range.start),
            unanswered: BTreeSet::new(),
            first_in_call: None,
            loaded_in_call: 0,
            updates_create: options.no_load
                && (known.existing_below(records).count() as u64) < records,
            known,
            chooser: Chooser::new(shape.choice, records, options.seed, share)
                .of_latest(shape.prefers_latest),
            drawer: shape.script.clone().map(|script| Drawer::new(script, plan, share)),
            values: Values::new(largest, shape.compressibility, &mut random),
            random,
        }
    }

    /// The next operation; `None` when a load has no record left, or its call is full.
    pub(super) fn next(&mut self) -> Option<Action> {
        Some(match self.shape.kind_at(self.random.fraction()) {
            Kind::Read => Action::Read(self.choose()),
            Kind::Update => Action::Update(self.choose_to_write()),
            Kind::Delete => Action::Delete(self.choose()),
            Kind::ReadModifyWrite => Action::ReadModifyWrite(self.choose_to_write()),
            Kind::Scan => {
                let pairs = length(self.shape.scan_length.draw(&mut self.random));
                Action::Scan(self.choose(), pairs)
            }
            Kind::Insert => {
                if let Some(end) = self.load_end {
                    self.next_insert = self.known.next_absent(self.next_insert);
                    if self.next_insert >= end || self.loaded_in_call >= CHOSEN_BATCH_BYTES_MAX {
                        return None;
                    }
                }
                Action::Insert(self.insert())
            }
            Kind::Transfer => self.transfer(),
            Kind::Timestamp => Action::Timestamp,
            Kind::Add => {
                let counter = self.choose() ^ COUNTERS;
                self.known.note_write(counter);
                Action::Add(counter)
            }
            Kind::Scripted => Action::Scripted,
            Kind::Batch | Kind::Lock | Kind::Check => unreachable!("no mix has it"),
        })
    }

    /// Gives an operation its keys and its value.
    pub(super) fn request(&mut self, action: Action) -> Request {
        let key = |record| self.keys.key(record);
        match action {
            Action::Read(record) => Request::Read(key(record)),
            Action::Update(record) => Request::Update(key(record), self.drawn_value()),
            Action::Insert(record) => Request::Insert(key(record), self.inserted_value(record)),
            Action::Delete(record) => Request::Delete(key(record)),
            Action::Scan(record, pairs) => Request::Scan(key(record), pairs),
            Action::ReadModifyWrite(record) => {
                Request::ReadModifyWrite(key(record), self.drawn_value())
            }
            Action::Transfer(from, to) => Request::Transfer(key(from), key(to)),
            Action::Timestamp => Request::Timestamp,
            Action::Add(record) => Request::Add(key(record)),
            Action::Scripted => self.scripted(),
        }
    }

    /// Ends the operations of one call. If later reads depend on its inserts, returns the record
    /// to give to [`Self::acknowledge`] when the call is answered.
    pub(super) fn end_call(&mut self) -> Option<u64> {
        self.loaded_in_call = 0;
        let first = self.first_in_call.take()?;
        self.unanswered.insert(first);
        Some(first)
    }

    /// Lets reads choose the records that a call has inserted, once all earlier ones are there.
    pub(super) fn acknowledge(&mut self, first: u64) {
        self.unanswered.remove(&first);
        self.chooser.extend_to(self.unanswered.first().copied().unwrap_or(self.next_insert));
    }

    /// Returns the records, with the writes of this generator noted.
    pub(super) fn take_records(&mut self) -> Records {
        self.known.take_writes()
    }

    /// A value, different each time. With a `ttl` of zero it lives for ever.
    pub(super) fn value(&mut self, bytes: u64, ttl: Duration) -> Value {
        self.values.next(bytes, ttl, &mut self.random)
    }

    fn drawn_value(&mut self) -> Value {
        let bytes = self.shape.value_size.draw(&mut self.random);
        let ttl = Duration::from_millis(self.shape.ttl_ms.draw(&mut self.random));
        self.value(bytes, ttl)
    }

    fn inserted_value(&mut self, record: u64) -> Value {
        let Some(script) = &self.shape.script else { return self.drawn_value() };
        let value = script.sets.of_record(record).value(&mut self.values, &mut self.random);
        self.loaded_in_call += value.bytes().len() as u64;
        value
    }

    fn scripted(&mut self) -> Request {
        let drawer = self.drawer.as_mut().expect("only a script has this kind");
        let drawn = drawer.draw(&mut self.random, &mut self.values);
        if self.updates_create {
            let records = drawn.written_keys().filter_map(|key| self.keys.record_of(key));
            records.for_each(|record| self.known.note_write(record));
        }
        Request::Scripted(Box::new(drawn))
    }

    fn transfer(&mut self) -> Action {
        let (from, mut to) = (self.choose(), self.choose());
        // With few records, all keys may be in one half.
        for _ in 0..self.records {
            if !self.across || is_in_upper_half(to) != is_in_upper_half(from) {
                break;
            }
            to = (to + 1) % self.records;
        }
        Action::Transfer(from, if from == to { (to + 1) % self.records } else { to })
    }

    fn insert(&mut self) -> u64 {
        let mut number = self.next_insert;
        while self.known.existed(self.record(number)) {
            number += 1;
        }
        self.next_insert = number.saturating_add(1);
        if self.shape.prefers_latest {
            self.first_in_call.get_or_insert(number);
        }
        let record = self.record(number);
        self.known.note_write(record);
        record
    }

    /// The record that has this number in this thread. Beyond `records`, the threads take turns.
    fn record(&self, number: u64) -> u64 {
        let beyond = number.checked_sub(self.records);
        beyond.map_or(number, |own| {
            self.records.wrapping_add(self.known.insert_offset + self.share.item(own))
        })
    }

    fn choose_to_write(&mut self) -> u64 {
        let record = self.choose();
        if self.updates_create {
            self.known.note_write(record);
        }
        record
    }

    /// Draws a rank, which counts from the first record or back from the latest one.
    fn choose(&mut self) -> u64 {
        let rank = self.chooser.next(&mut self.random);
        match self.shape.prefers_latest {
            true => self.record((self.chooser.end() - 1).saturating_sub(rank)),
            false => rank,
        }
    }
}

/// Whether a record's key is `user8` or later.
fn is_in_upper_half(record: u64) -> bool {
    mix(record) >> 63 == 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::plan::tests::plan;

    fn generator(options: &str) -> Generator {
        generator_of(Share::WHOLE, options)
    }

    fn generator_of(share: Share, options: &str) -> Generator {
        Generator::new(&plan(&format!("txn {options}")).unwrap(), Records::default(), share)
    }

    fn key(record: u64) -> Vec<u8> {
        Keys::default().key(record).to_vec()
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
            assert_eq!(Keys::default().record_of(&key(record)), Some(record));
        }
        for other in ["user", "user1", "user+000000000000001", "user000000000000000A", "zebra"] {
            assert_eq!(Keys::default().record_of(other.as_bytes()), None, "{other}");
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
