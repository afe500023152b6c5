//! The sets of a script, and the keys of their records.
//!
//! A key is `user#`, a checksum of the sets, the set's name, and an id for each level, from the
//! outermost parent on: `user#1f0c93ab/entry/042/17`. So the keys within one parent are neighbours,
//! and two files share their records only if they have the same sets.
//!
//! | id | form |
//! | --- | --- |
//! | of a record | its number, with as many digits as the set's last one |
//! | of an inserted key | `n`, 8 hexadecimal digits of the run's id, and 12 of a counter |
//!
//! The records of all sets are numbered in a row, so that a run finds, loads and removes them like
//! those of any workload.

use crate::bench::amounts::Amounts;
use crate::bench::random::Random;
use crate::bench::request::{Value, Values};
use crate::bench::shape::Choice;
use crate::options::bench::BenchOptions;
use std::time::Duration;

/// Bytes of an id at most. An inserted key's are the longest.
const ID_BYTES_MAX: usize = 21;
/// The numbers that a load or a put gives to counters are below this.
const COUNTER_END: u64 = 1000;

/// Keys that have a name, a distribution and a size of values in common.
pub(in crate::bench) struct Set {
    pub(in crate::bench) name: String,
    /// The set within each of whose keys this one has `records` records.
    pub(in crate::bench) parent: Option<usize>,
    pub(in crate::bench) records: u64,
    pub(in crate::bench) choice: Choice,
    pub(in crate::bench) value_size: Amounts,
    /// Whether a step adds to its keys. Its values are then numbers.
    pub(in crate::bench) has_counters: bool,
}

/// All sets of a file. There is at least one, and no set lies within itself.
pub(in crate::bench) struct Sets {
    all: Vec<Set>,
    /// The number of each set's first record, and last the number of all records.
    starts: Vec<u64>,
    prefix: String,
}

impl Set {
    pub(in crate::bench) fn value(&self, values: &mut Values, random: &mut Random) -> Value {
        if self.has_counters {
            return Value::number(random.below(COUNTER_END));
        }
        values.next(self.value_size.draw(random), Duration::ZERO, random)
    }

    /// The id of one of its records within their parent.
    pub(super) fn id(&self, number: u64) -> String {
        let digits = self.records.saturating_sub(1).checked_ilog10().unwrap_or(0) as usize + 1;
        format!("{number:0digits$}")
    }
}

impl Sets {
    pub(in crate::bench) fn new(all: Vec<Set>) -> Self {
        let mut sets = Self { all, starts: vec![0], prefix: String::new() };
        for set in 0..sets.all.len() {
            let records =
                sets.levels(set).fold(1, |product, it| it.records.saturating_mul(product));
            sets.starts.push(sets.records().saturating_add(records));
        }
        sets.choose_prefix();
        sets
    }

    /// Applies `--distribution` and `--value-size` to every set, if they are given.
    pub(in crate::bench) fn follow_flags(&mut self, options: &BenchOptions) {
        for set in &mut self.all {
            if options.given.has("distribution") {
                set.choice = options.distribution.into();
            }
            if options.given.has("value_size") {
                set.value_size = Amounts::fixed(options.value_size);
            }
        }
        self.choose_prefix();
    }

    pub(in crate::bench) fn all(&self) -> &[Set] {
        &self.all
    }

    /// The number of the records of all sets.
    pub(in crate::bench) fn records(&self) -> u64 {
        self.starts.last().copied().unwrap_or(0)
    }

    /// The beginning of all keys.
    pub(in crate::bench) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The beginning of a set's keys.
    pub(in crate::bench) fn prefix_of(&self, set: usize) -> String {
        format!("{}{}/", self.prefix, self.all[set].name)
    }

    pub(in crate::bench) fn key_bytes_max(&self) -> u64 {
        let bytes = |set| self.prefix_of(set).len() + self.levels(set).count() * (ID_BYTES_MAX + 1);
        (0..self.all.len()).map(bytes).max().unwrap_or(0) as u64
    }

    /// The sizes of the set with the largest values.
    pub(in crate::bench) fn largest_values(&self) -> Amounts {
        let sizes = self.all.iter().map(|set| &set.value_size);
        sizes.max_by_key(|sizes| sizes.max()).expect("there is a set").clone()
    }

    pub(in crate::bench) fn of_record(&self, record: u64) -> &Set {
        &self.all[self.index_of(record)]
    }

    /// The key of a record. A number beyond the last record gives a key that no record has.
    pub(in crate::bench) fn key(&self, record: u64) -> String {
        if record >= self.records() {
            return format!("{}{record}", self.prefix);
        }
        let set = self.index_of(record);
        let mut number = record - self.starts[set];
        let mut ids = Vec::new();
        for level in self.levels(set) {
            ids.push(level.id(number % level.records));
            number /= level.records;
        }
        ids.reverse();
        self.prefix_of(set) + &ids.join("/")
    }

    /// The only record that can have this key.
    pub(in crate::bench) fn record_of(&self, key: &[u8]) -> Option<u64> {
        let (name, ids) = str::from_utf8(key).ok()?.strip_prefix(&self.prefix)?.split_once('/')?;
        let set = self.all.iter().position(|set| set.name == name)?;
        let mut record = self.starts[set];
        let mut weight = 1;
        for (level, id) in self.levels(set).zip(ids.rsplit('/')) {
            record += weight * id.parse().ok().filter(|number: &u64| *number < level.records)?;
            weight *= level.records;
        }
        Some(record)
    }

    pub(super) fn describe(&self, set: &Set) -> String {
        format!("{}, {}", self.describe_records(set), set.choice)
    }

    /// All that decides the keys and values of a set's records.
    fn describe_records(&self, set: &Set) -> String {
        let within = set.parent.map_or_default(|it| format!(" within each {}", self.all[it].name));
        let values =
            if set.has_counters { "numbers".to_owned() } else { set.value_size.text() + " bytes" };
        format!("{}{within}, {values}", set.records)
    }

    fn choose_prefix(&mut self) {
        let described = self.all.iter().flat_map(|it| [it.name.clone(), self.describe_records(it)]);
        let checksum = crc32fast::hash(described.collect::<Vec<_>>().join("\n").as_bytes());
        self.prefix = format!("user#{checksum:08x}/");
    }

    /// The last set that begins at or before a record. Sets without records take no number.
    fn index_of(&self, record: u64) -> usize {
        self.starts[..self.all.len()].partition_point(|start| *start <= record) - 1
    }

    /// A set, its parent, and so on.
    fn levels(&self, set: usize) -> impl Iterator<Item = &Set> {
        std::iter::successors(Some(&self.all[set]), |set| Some(&self.all[set.parent?]))
    }
}

/// The id of the key that a run inserts with this number.
pub(super) fn inserted_id(run_id: u64, number: u64) -> String {
    format!("{}{number:012x}", run_mark(run_id))
}

/// Whether a run has inserted the key with these ids, or one of its parents.
pub(in crate::bench) fn is_inserted_by(run_id: u64, ids: &[u8]) -> bool {
    let mark = run_mark(run_id);
    ids.split(|byte| *byte == b'/').any(|id| id.starts_with(mark.as_bytes()))
}

fn run_mark(run_id: u64) -> String {
    format!("n{:08x}", run_id >> 32)
}
