//! What must hold in every state.

use super::client::{FIRST_VALUE, TTL_MS, number};
use super::config::{KEYS, KeyCondition, Kind, bits};
use super::state::{ClientResult, Model, Phase, State, Txn};
use pinion_txn::command::{BlockedReader, CheckTxnStatus, TxnStatus};
use pinion_txn::lock_queue::PESSIMISTIC_TTL_MS;
use pinion_txn::read::{self, Fate};
use pinion_txn::record::{OutcomeRecord, Version};
use pinion_txn::testing::now;
use pinion_types::{ColumnFamily, Timestamp};
use smallvec::SmallVec;

/// What is wrong after write skew, or with a phantom.
pub(crate) const NOT_SERIAL: &str = "a serializable transaction's read does not hold at its commit";

impl Model {
    /// What is wrong with a state.
    pub(crate) fn check(&self, s: &State) -> Option<&'static str> {
        s.wrong
            .or_else(|| (0..s.txns.len()).find_map(|id| check_results(&s.txns[id])))
            .or_else(|| (0..s.txns.len()).find_map(|id| self.check_reads(s, id)))
            .or_else(|| (0..s.txns.len()).find_map(|id| self.check_commit(s, id)))
            .or_else(|| (0..s.txns.len()).find_map(|id| self.check_serial(s, id)))
            .or_else(|| (0..KEYS).find_map(|key| self.check_owner(s, key)))
    }

    /// A read is what its timestamp shows, now and after all that follows.
    fn check_reads(&self, s: &State, id: usize) -> Option<&'static str> {
        for (key, seen) in s.txns[id].seen.iter().enumerate() {
            if let Some(seen) = seen
                && seen.value != self.shown(s, key, seen.at, id)
            {
                return Some("a read is not what its timestamp shows");
            }
        }
        None
    }

    /// The value that the committed transactions but one give a key at a timestamp.
    pub(crate) fn shown(&self, s: &State, key: usize, at: Timestamp, reader: usize) -> u8 {
        let committed = s.txns.iter().enumerate().filter_map(|(id, txn)| {
            let is_change = id != reader && self.program(id).changes >> key & 1 == 1;
            Some((txn.truth.filter(|commit_ts| is_change && *commit_ts <= at)?, id))
        });
        let mut committed: SmallVec<_, 4> = committed.collect();
        committed.sort_unstable();
        committed.iter().fold(0, |value, (_, id)| match self.program(*id).adds >> key & 1 {
            1 => value + Self::amount_of(*id),
            _ => self.value_of(*id, key),
        })
    }

    /// The order of the commits is a serial one: a serializable transaction has read what all
    /// others that commit up to its own timestamp leave.
    fn check_serial(&self, s: &State, id: usize) -> Option<&'static str> {
        let (program, txn) = (self.program(id), &s.txns[id]);
        let commit_ts = txn.truth.filter(|_| program.is_serializable)?;
        let holds = |key: usize| txn.seen[key].unwrap().value == self.shown(s, key, commit_ts, id);
        (!bits(program.reads).all(holds)).then_some(NOT_SERIAL)
    }

    /// A pessimistic lock prevents conflicts unless it is lost, and a computed change has none.
    pub(crate) fn check_conflict(&self, s: &State, id: usize, key: &[u8]) -> Option<&'static str> {
        let (program, key) = (self.program(id), self.index_of(key));
        let is_kept =
            !self.config.lapses && s.changes == 0 && s.regions.len() == self.config.regions;
        if is_kept && s.txns[id].phase == Phase::Committing && program.locks >> key & 1 == 1 {
            return Some("a conflict on a key whose pessimistic lock was not lost");
        }
        (program.computed() >> key & 1 == 1)
            .then_some("a conflict on a key that the store computes")
    }

    /// Whether a key has the version or the outcome record of a transaction.
    pub(crate) fn has_ended_on(&self, s: &State, id: usize, key: usize) -> bool {
        let (txn, data) = (&s.txns[id], &s.regions[s.region_of(key)].data);
        let lock = data.lock_table().get(&self.keys[key]);
        let is_locked = lock.is_some_and(|lock| lock.start_ts == txn.start_ts);
        let is_committed = txn.truth.is_some() && self.program(id).keys() >> key & 1 == 1;
        let outcome = self.keys[key].at(txn.start_ts);
        is_committed && !is_locked
            || data.records().any(|(family, at, _)| family == ColumnFamily::Lock && **at == outcome)
    }

    /// A client of an earlier release takes a pessimistic lock for a primary key's, and asks there.
    /// However late that is, it changes nothing, and learns of an end that the key shows.
    fn check_owner(&self, s: &State, key: usize) -> Option<&'static str> {
        let region = &s.regions[s.region_of(key)];
        let (start_ts, _) = region.queues.line(key)?;
        let id = s.txns.iter().position(|txn| txn.start_ts == start_ts).unwrap();
        let reader = BlockedReader { read_ts: Timestamp::ZERO, ttl_ms: PESSIMISTIC_TTL_MS };
        let primary = self.keys[key].clone();
        let question = CheckTxnStatus { start_ts, primary, reader: Some(reader) };
        let mut clock = region.clock.clone();
        clock.learn_issued(Timestamp::from_ms(2 * TTL_MS));
        let is_right = region.data.decide(&question, &mut clock).is_ok_and(|(decided, writes)| {
            let is_true = match decided.answer {
                TxnStatus::Committed(commit_ts) => s.txns[id].truth == Some(commit_ts),
                TxnStatus::RolledBack => s.txns[id].truth.is_none(),
                _ => self.config.collects > 0 || !self.has_ended_on(s, id, key),
            };
            is_true && writes.0.is_empty()
        });
        (!is_right).then_some("a question about a pessimistic lock has a wrong answer, or writes")
    }

    /// Whether a transaction's condition on a key is true at a timestamp, by what is committed.
    fn holds(&self, s: &State, id: usize, key: usize, at: Timestamp) -> bool {
        let value = self.shown(s, key, at, id);
        match self.program(id).demands[key] {
            None => true,
            Some(KeyCondition::Absent) => value == 0,
            Some(KeyCondition::Exists) => value != 0,
            Some(KeyCondition::Equals) => value == FIRST_VALUE,
            Some(KeyCondition::Fits) => value + Self::amount_of(id) <= Self::bound_of(id),
            Some(KeyCondition::Unchanged) => s.txns.iter().enumerate().all(|(other, txn)| {
                let is_change = other != id && self.program(other).changes >> key & 1 == 1;
                let is_between = |ts| s.txns[id].first_read_ts < ts && ts <= at;
                !(is_change && txn.truth.is_some_and(is_between))
            }),
        }
    }

    /// A call is refused for a condition only if that is false now.
    pub(crate) fn check_failed_condition(
        &self,
        s: &State,
        id: usize,
        key: &[u8],
    ) -> Option<&'static str> {
        let key = self.index_of(key);
        // Behind the GC safe point, nobody knows whether a key without a version was changed.
        let is_unknown = self.program(id).demands[key] == Some(KeyCondition::Unchanged)
            && s.txns[id].first_read_ts < s.gc_safe_point;
        let is_wrong = !is_unknown && self.holds(s, id, key, Timestamp::MAX);
        is_wrong.then_some("refused for a condition that holds")
    }

    fn check_commit(&self, s: &State, id: usize) -> Option<&'static str> {
        let (program, txn) = (self.program(id), &s.txns[id]);
        let commit_ts = txn.truth?;
        let is_txn = txn.kind != Kind::AtomicWrite;
        if is_txn && commit_ts <= txn.read_ts {
            return Some("committed at or below its own snapshot");
        }
        for key in bits(program.keys()) {
            let others = s.txns.iter().enumerate().filter(|(other, _)| *other != id);
            let mut changes =
                others.filter(|(other, _)| self.program(*other).changes >> key & 1 == 1);
            let is_between = |other: Timestamp| txn.read_ts < other && other <= commit_ts;
            let has_snapshot = is_txn && !program.is_blind() && program.computed() >> key & 1 == 0;
            if has_snapshot && changes.any(|(_, other)| other.truth.is_some_and(is_between)) {
                return Some("another's commit lies between its snapshot and its commit");
            }
            let is_change = program.changes >> key & 1 == 1;
            if has_snapshot && is_change && self.guards(s, key).any(is_between) {
                return Some("another's check lies between a writer's snapshot and its commit");
            }
            if !self.holds(s, id, key, commit_ts) {
                return Some("a condition is false at the timestamp of its commit");
            }
            if let Some(wrong) = self.check_record(s, id, key, commit_ts) {
                return Some(wrong);
            }
            if program.adds >> key & 1 == 1 && !self.is_sum_right(s, id, key, commit_ts) {
                return Some("an addition is lost, or made twice");
            }
        }
        let (previous, is_same) = program.previous?;
        match s.txns[previous].told {
            Some(ClientResult::Committed(before)) if is_same && before >= commit_ts => {
                Some("one client's order is not kept")
            }
            _ => None,
        }
    }

    /// The commits that have checked a key, and changed another.
    fn guards(&self, s: &State, key: usize) -> impl Iterator<Item = Timestamp> {
        s.txns.iter().enumerate().filter_map(move |(id, txn)| {
            let program = self.program(id);
            txn.truth.filter(|_| program.checks >> key & 1 == 1 && program.changes != 0)
        })
    }

    /// Whether the version of a committed addition, if it is there, has the sum of all up to it.
    fn is_sum_right(&self, s: &State, id: usize, key: usize, commit_ts: Timestamp) -> bool {
        let data = &s.regions[s.region_of(key)].data;
        let version = now(read::version_at(data, &self.keys[key], commit_ts)).unwrap();
        let sum = self.shown(s, key, commit_ts, id) + Self::amount_of(id);
        let own = version.filter(|version| version.start_ts == s.txns[id].start_ts);
        own.is_none_or(|version| version.value().map(number) == Some(sum))
    }

    /// A committed change is locked, or a version at the commit's timestamp.
    fn check_record(
        &self,
        s: &State,
        id: usize,
        key: usize,
        commit_ts: Timestamp,
    ) -> Option<&'static str> {
        let start_ts = s.txns[id].start_ts;
        let data = &s.regions[s.region_of(key)].data;
        let stored = &self.keys[key];
        let lock = data.lock_table().get(stored);
        let mut is_there = lock.is_some_and(|lock| lock.start_ts == start_ts);
        for (family, at, value) in
            data.records().filter(|(_, at, _)| at.starts_with(stored.stored()))
        {
            let version = match family {
                ColumnFamily::Lock if **at == stored.at(start_ts) => {
                    match OutcomeRecord::decode(value).unwrap() {
                        OutcomeRecord::RolledBack => {
                            return Some("committed, and rolled back on one key");
                        }
                        OutcomeRecord::Committed(there) => Some((start_ts, there)),
                    }
                }
                ColumnFamily::Lock => None,
                ColumnFamily::Write => Version::newest(value.clone())
                    .ok()
                    .map(|there| (there.start_ts, there.commit_ts)),
                ColumnFamily::Default => {
                    let there = pinion_txn::Key::parse(at).unwrap().1.unwrap();
                    Version::past(there, value.clone()).ok().map(|past| (past.start_ts, there))
                }
            };
            if let Some((_, there)) = version.filter(|(start, _)| *start == start_ts) {
                let is_txn = s.txns[id].kind != Kind::AtomicWrite;
                if is_txn && there != commit_ts {
                    return Some("committed at another timestamp on one key");
                }
                is_there = true;
            }
        }
        let is_check = self.program(id).checks >> key & 1 == 1;
        let can_go = self.config.collects > 0 || is_check && s.txns[id].kind == Kind::AtomicWrite;
        (!is_there && !can_go).then_some("a committed change is neither locked nor there")
    }
}

/// What clients and others were told is true for good.
fn check_results(txn: &Txn) -> Option<&'static str> {
    match (txn.told, txn.truth) {
        (Some(ClientResult::Aborted), Some(_)) => return Some("told aborted, and is committed"),
        (Some(ClientResult::Committed(told)), truth) if truth != Some(told) => {
            return Some("told committed, and is not, or at another timestamp");
        }
        _ => {}
    }
    match (txn.fate, txn.truth) {
        (Some(Fate::Committed(known)), truth) if truth != Some(known) => {
            Some("others believe that it is committed, and it is not, or at another timestamp")
        }
        (Some(Fate::NotUntil(known)), Some(truth)) if truth <= known => {
            Some("others believe that it does not commit so early, and it has")
        }
        _ => None,
    }
}
