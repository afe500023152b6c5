//! The calls and changes of a seed, with the answers that a map gives.

use super::changes::Change;
use pinion_client::Refusal;
use pinion_types::ColumnFamily;
use pinion_workload::Random;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

/// The first bytes of the keys. Each begins a region.
pub(super) const LETTERS: [u8; 4] = *b"abcd";
/// Keys with each letter, in each family.
const KEYS_PER_LETTER: u8 = 6;
/// The most calls of a group.
const GROUP_CALLS_MAX: usize = 20;
/// A time to live that ends during the test.
pub(super) const SHORT_TTL: Duration = Duration::from_secs(1);
/// One that does not.
const LONG_TTL: Duration = Duration::from_hours(1);
/// The sizes of large values: around the largest write of a batch, around the largest value that a
/// batch reads, and more than the budget that a read from another core has at first.
const LARGE_BYTES: [usize; 5] = [8000, 9 << 10, 16 << 10, 17 << 10, 70 << 10];

type Key = (ColumnFamily, Vec<u8>);

/// Calls that are sent together. Their keys differ, so their order does not matter.
pub(super) type Group = Vec<Call>;

pub(super) struct Sequence {
    pub(super) phases: Vec<Phase>,
    /// What is stored after these phases.
    pub(super) model: BTreeMap<Key, StoredValue>,
    random: Random,
    is_disk_full: bool,
}

/// A change of the cluster, and the calls around it.
pub(super) struct Phase {
    pub(super) change: Change,
    /// These groups race with the change.
    pub(super) during: Vec<Group>,
    /// These are sent to where the regions were.
    pub(super) after: Vec<Group>,
    /// These are sent to where the regions are.
    pub(super) settled: Vec<Group>,
}

pub(super) struct StoredValue {
    pub(super) value: Vec<u8>,
    pub(super) ttl: Option<Duration>,
}

#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) family: ColumnFamily,
    pub(super) key: Vec<u8>,
    pub(super) action: Action,
    pub(super) expected: Answer,
}

#[derive(Clone)]
pub(super) enum Action {
    Get,
    Put { value: Vec<u8>, ttl: Option<Duration> },
    Delete,
}

#[derive(Clone, PartialEq, Eq)]
pub(super) enum Answer {
    Done,
    NotFound,
    Value(Vec<u8>),
    Refused(Refusal),
}

pub(super) fn all_keys() -> Vec<Key> {
    let of_letter = |letter| (0..KEYS_PER_LETTER).map(move |number| vec![letter, number]);
    let of_family = |family| LETTERS.into_iter().flat_map(of_letter).map(move |key| (family, key));
    ColumnFamily::ALL.into_iter().flat_map(of_family).collect()
}

impl Sequence {
    pub(super) fn new(seed: u64) -> Self {
        let random = Random::new(seed);
        let mut sequence =
            Self { phases: Vec::new(), model: BTreeMap::new(), random, is_disk_full: false };
        for letter in LETTERS {
            let border = 1 + sequence.random.below(u64::from(KEYS_PER_LETTER) - 1);
            sequence.add_race(Change::Split(vec![letter, u8::try_from(border).unwrap()]));
            for change in [Change::MoveToOtherCore, Change::TransferLeader] {
                let (_, key) = sequence.any_key();
                sequence.add_race(change(key));
            }
        }
        sequence.add_expiry();
        let (_, key) = sequence.any_key();
        sequence.add_race(Change::RestartLeader(key));
        for (change, is_disk_full) in [(Change::FillDisks, true), (Change::FreeDisks, false)] {
            sequence.is_disk_full = is_disk_full;
            let after = sequence.groups(8);
            sequence.phases.push(Phase { change, during: Vec::new(), after, settled: Vec::new() });
        }
        sequence.add_race(Change::Nothing);
        sequence
    }

    fn add_race(&mut self, change: Change) {
        let during = self.groups(4);
        let after = self.groups(2);
        let settled = self.groups(2);
        self.phases.push(Phase { change, during, after, settled });
    }

    /// Writes keys that soon expire, and reads them before and after that.
    fn add_expiry(&mut self) {
        let keys = self.distinct_keys(GROUP_CALLS_MAX);
        let mut puts = Group::new();
        for key in &keys {
            let put = Action::Put { value: self.value(), ttl: Some(SHORT_TTL) };
            puts.push(self.call(key, put));
        }
        let found = keys.iter().map(|key| self.call(key, Action::Get)).collect();
        self.model.retain(|key, _| !keys.contains(key));
        let expired = keys.iter().map(|key| self.call(key, Action::Get)).collect();
        for (change, settled) in
            [(Change::Nothing, vec![puts, found]), (Change::OutliveShortTtl, vec![expired])]
        {
            self.phases.push(Phase { change, during: Vec::new(), after: Vec::new(), settled });
        }
    }

    fn groups(&mut self, count: usize) -> Vec<Group> {
        (0..count).map(|_| self.group()).collect()
    }

    /// A lone call or several: only gets, only writes, or both.
    fn group(&mut self) -> Group {
        let is_lone = self.random.below(8) == 0;
        let size = if is_lone { 1 } else { 2 + self.random.index(GROUP_CALLS_MAX - 1) };
        let gets_percent = [0, 50, 50, 100][self.random.index(4)];
        let mut group = Group::new();
        for key in self.distinct_keys(size) {
            let action = if self.random.below(100) < gets_percent {
                Action::Get
            } else if self.random.below(4) == 0 {
                Action::Delete
            } else {
                let ttl = (self.random.below(4) == 0).then_some(LONG_TTL);
                Action::Put { value: self.value(), ttl }
            };
            group.push(self.call(&key, action));
        }
        // Neighbours then share their region, and form one part of a batch.
        if self.random.below(2) == 0 {
            group.sort_by(|one, other| one.key.cmp(&other.key));
        }
        group
    }

    fn any_key(&mut self) -> Key {
        let letter = LETTERS[self.random.index(LETTERS.len())];
        let number = u8::try_from(self.random.below(KEYS_PER_LETTER.into())).unwrap();
        (ColumnFamily::ALL[self.random.index(ColumnFamily::ALL.len())], vec![letter, number])
    }

    fn distinct_keys(&mut self, count: usize) -> BTreeSet<Key> {
        let mut keys = BTreeSet::new();
        while keys.len() < count {
            keys.insert(self.any_key());
        }
        keys
    }

    fn value(&mut self) -> Vec<u8> {
        let bytes = match self.random.below(12) {
            0 => 0,
            1 => LARGE_BYTES[self.random.index(LARGE_BYTES.len())],
            _ => 1 + self.random.index(200),
        };
        let mut value = self.random.number().to_le_bytes().repeat(bytes.div_ceil(8));
        value.truncate(bytes);
        value
    }

    /// Applies a call to the model.
    fn call(&mut self, key: &Key, action: Action) -> Call {
        let expected = match &action {
            Action::Get => {
                self.model.get(key).map_or(Answer::NotFound, |it| Answer::Value(it.value.clone()))
            }
            Action::Put { .. } if self.is_disk_full => Answer::Refused(Refusal::DiskFull),
            Action::Put { value, ttl } => {
                self.model.insert(key.clone(), StoredValue { value: value.clone(), ttl: *ttl });
                Answer::Done
            }
            Action::Delete => {
                self.model.remove(key);
                Answer::Done
            }
        };
        Call { family: key.0, key: key.1.clone(), action, expected }
    }
}

/// The length and the first bytes, which identify a value.
fn describe(value: &[u8]) -> String {
    format!("{} bytes {:02x?}", value.len(), &value[..value.len().min(8)])
}

impl fmt::Debug for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Get => write!(f, "Get"),
            Self::Put { value, ttl } => write!(f, "Put({}, ttl {ttl:?})", describe(value)),
            Self::Delete => write!(f, "Delete"),
        }
    }
}

impl fmt::Debug for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done => write!(f, "Done"),
            Self::NotFound => write!(f, "NotFound"),
            Self::Value(value) => write!(f, "Value({})", describe(value)),
            Self::Refused(refusal) => write!(f, "Refused({refusal:?})"),
        }
    }
}
