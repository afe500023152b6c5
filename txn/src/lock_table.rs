//! The locks of a region in memory. Every peer has them, and keeps them up to date as it applies
//! entries: so reads need no lookup for locks.
//!
//! A leader also keeps the values of the small locks of async commits, whose cleanups follow soon.
//! Of the end records, which are in the same family, the table keeps only a summary.

use crate::Key;
use crate::record::{InlineRecord, Lock, LockSummary, OutcomeRecord, RecordError};
use crate::value::{ReplacedValues, Sweep, ValueRef};
use pinion_types::{LockInfo, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Deref, Range};
use std::sync::Arc;

/// What a lock takes in memory besides its keys, in bytes: two entries of B-trees with their
/// shares of nodes.
const OVERHEAD_BYTES: usize = 200;
/// Bytes of a record that is kept whole at most. A larger one costs more to copy than to look up.
const WHOLE_BYTES_MAX: usize = 2 << 10;
/// Transactions with outcome records that are known exactly. Too few: after rollbacks, older
/// transactions look for records that they do not have. Too many: each is compared with all.
const OUTCOMES_KEPT: usize = 8;

/// A region's locks, by key and by transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LockTable {
    by_key: BTreeMap<Key, KeptLock>,
    by_transaction: BTreeSet<(Timestamp, Key)>,
    bytes: usize,
    /// The starts of the latest transactions that have or had an outcome record, oldest first.
    latest_outcomes: [Timestamp; OUTCOMES_KEPT],
    /// When a check of any key was last committed.
    latest_check: Timestamp,
    /// Covers all end records. Those that were deleted count until this peer completes a sweep.
    replaced: ReplacedValues,
    /// The end records that were written since the last sweep began.
    unswept: ReplacedValues,
    /// When keys of the region were last given up.
    lost_at: Timestamp,
}

/// What the table keeps of a lock.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum KeptLock {
    Summary(LockSummary),
    Whole(Arc<Lock<InlineRecord>>),
    /// Its value has a record of its own.
    Apart(Box<(LockSummary, ValueRef)>),
}

impl KeptLock {
    pub(crate) fn whole(&self) -> Option<&Lock<InlineRecord>> {
        match self {
            Self::Summary(_) | Self::Apart(_) => None,
            Self::Whole(lock) => Some(lock),
        }
    }

    pub(crate) fn reference(&self) -> Option<ValueRef> {
        if let Self::Apart(lock) = self { Some(lock.1) } else { None }
    }

    /// What the lock takes in memory, in bytes, at most.
    fn byte_len(&self, key: &Key) -> usize {
        let allocated = match self {
            Self::Summary(_) => 0,
            Self::Whole(lock) => size_of_val(&**lock) + lock.record().len(),
            Self::Apart(lock) => size_of_val(&**lock),
        };
        bytes_of(key, self) + allocated
    }
}

impl Deref for KeptLock {
    type Target = LockSummary;

    fn deref(&self) -> &LockSummary {
        match self {
            Self::Summary(summary) => summary,
            Self::Whole(lock) => &lock.summary,
            Self::Apart(lock) => &lock.0,
        }
    }
}

impl LockTable {
    /// The lock of a key.
    pub fn get(&self, key: &Key) -> Option<&LockSummary> {
        self.kept(key).map(KeptLock::deref)
    }

    pub(crate) fn kept(&self, key: &Key) -> Option<&KeptLock> {
        self.by_key.get(key)
    }

    /// The record of a stored key in the family `lock`, if the table has a copy of it.
    pub fn record(&self, stored: &[u8]) -> Option<&[u8]> {
        self.by_key.get(stored)?.whole().map(Lock::record)
    }

    /// The locks of the stored keys in a range, in their order.
    pub fn range(
        &self,
        range: Range<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = (&Key, &LockSummary)> {
        // An excluded end at an included start is an empty range; one before it would panic.
        let end = range.end.max(range.start);
        let bounds = (Bound::Included(range.start), Bound::Excluded(end));
        self.by_key.range::<[u8], _>(bounds).map(|(key, lock)| (key, &**lock))
    }

    /// The keys that a transaction has locked, from `from` on.
    pub fn of_transaction(&self, start_ts: Timestamp, from: &Key) -> impl Iterator<Item = &Key> {
        self.by_transaction
            .range((start_ts, from.clone())..)
            .take_while(move |(transaction, _)| *transaction == start_ts)
            .map(|(_, key)| key)
    }

    /// The start of the oldest transaction that has a lock.
    pub fn oldest(&self) -> Option<Timestamp> {
        self.by_transaction.first().map(|(start_ts, _)| *start_ts)
    }

    /// Number of locks.
    pub fn len(&self) -> usize {
        self.by_key.len()
    }

    /// Whether nothing is locked.
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// A lock of each of the `count` oldest transactions that began before `ts`.
    pub fn transactions_before(&self, ts: Timestamp, count: usize) -> Vec<LockInfo> {
        let (mut found, first) = (Vec::new(), Key::new(b""));
        let mut from = Timestamp::ZERO;
        while found.len() < count {
            let next = self.by_transaction.range((from, first.clone())..).next();
            let Some((start_ts, key)) = next.filter(|(start_ts, _)| *start_ts < ts) else { break };
            found.extend(self.by_key.get(key).map(|lock| lock.info(key)));
            from = start_ts.next();
        }
        found
    }

    /// What the locks take in memory, in bytes.
    pub fn byte_len(&self) -> usize {
        self.bytes
    }

    /// What the locks of one transaction take in memory without their values, in bytes. It walks
    /// over all of them.
    pub fn byte_len_of(&self, start_ts: Timestamp) -> usize {
        let first = Key::new(b"");
        let mut keys = self.of_transaction(start_ts, &first).peekable();
        // They all name the same primary key.
        let Some(lock) = keys.peek().and_then(|key| self.by_key.get(*key)) else { return 0 };
        keys.map(|key| bytes_of(key, lock)).sum()
    }

    /// Whether a transaction may have an outcome record on any key. Most transactions that ask are
    /// recent, and need no lookup.
    pub(crate) fn may_have_outcome(&self, start_ts: Timestamp) -> bool {
        start_ts <= self.latest_outcomes[0] || self.latest_outcomes.contains(&start_ts)
    }

    /// Whether a check of any key may have been committed after `ts`. If not, writers with that
    /// snapshot need no lookup.
    pub(crate) fn may_have_check_after(&self, ts: Timestamp) -> bool {
        self.latest_check > ts
    }

    /// Follows a put in the family `lock`, where outcome records are too. A leader keeps small
    /// locks of async commits whole.
    ///
    /// # Errors
    /// If the value is no lock.
    pub fn apply_put(
        &mut self,
        is_leader: bool,
        stored: &[u8],
        value: &[u8],
    ) -> Result<(), RecordError> {
        match Key::parse(stored) {
            Some((key, None)) => {
                let lock = Lock::decode(value)?;
                if let Some(reference) = lock.reference() {
                    self.insert(key, KeptLock::Apart(Box::new((lock.summary, reference))));
                    return Ok(());
                }
                match is_leader && lock.summary.is_async && value.len() <= WHOLE_BYTES_MAX {
                    true => self.insert(key, KeptLock::Whole(Arc::new(lock.into_owned()))),
                    false => self.insert(key, KeptLock::Summary(lock.summary)),
                }
            }
            Some((_, Some(OutcomeRecord::LAST_CHECK))) => {
                // The writer of that key reports a damaged record, so all writers must look.
                let commit_ts = match OutcomeRecord::decode(value) {
                    Ok(OutcomeRecord::Committed(commit_ts)) => commit_ts,
                    Ok(OutcomeRecord::RolledBack) => Timestamp::ZERO,
                    Err(_) => Timestamp::MAX,
                };
                self.latest_check = self.latest_check.max(commit_ts);
            }
            // No transaction commits at its own start, so such a record can stand for a loss.
            Some((_, Some(at))) if *value == OutcomeRecord::Committed(at).encode() => {
                self.note_loss(at);
            }
            Some((_, Some(start_ts))) if !self.may_have_outcome(start_ts) => {
                self.latest_outcomes[0] = start_ts;
                self.latest_outcomes.sort_unstable();
            }
            None if let Some(replaced) = ReplacedValues::of(stored, value) => {
                self.replaced.add(replaced);
                self.unswept.add(replaced);
            }
            _ => {}
        }
        Ok(())
    }

    /// Follows a delete in the family `lock`.
    pub fn apply_delete(&mut self, stored: &[u8]) {
        if let Some((key, None)) = Key::parse(stored) {
            self.remove(&key);
        }
    }

    /// Notes that damaged keys were given up, so that the commits before `at` are incomplete.
    pub fn note_loss(&mut self, at: Timestamp) {
        self.lost_at = self.lost_at.max(at);
    }

    /// The time of the last [loss](Self::note_loss), or 0.
    pub fn lost_at(&self) -> Timestamp {
        self.lost_at
    }

    /// The large values that were replaced and may not be deleted yet.
    pub fn replaced_values(&self) -> ReplacedValues {
        self.replaced
    }

    /// Begins a sweep. The driver takes its view of the records in the same step.
    pub fn begin_sweep(&mut self, gc_safe_point: Timestamp) -> Sweep {
        self.unswept = ReplacedValues::default();
        Sweep { gc_safe_point, kept: ReplacedValues::default() }
    }

    /// Ends the last sweep, which has visited all records, and whose deletes are applied.
    pub fn complete_sweep(&mut self, sweep: &Sweep) {
        self.replaced = sweep.kept;
        self.replaced.add(self.unswept);
    }

    /// Removes the locks from a stored key on, which is where the region is split, and returns
    /// them.
    #[must_use]
    pub fn split_off(&mut self, at: &[u8]) -> Self {
        // Only a sweep can tell which end records each part has.
        self.replaced.due_from = self.replaced.due_from.and(Some(Timestamp::ZERO));
        let Self { latest_outcomes, latest_check, replaced, lost_at, .. } = *self;
        let mut right =
            Self { latest_outcomes, latest_check, replaced, lost_at, ..Self::default() };
        let from = (Bound::Included(at), Bound::Unbounded);
        let first = self.by_key.range::<[u8], _>(from).next().map(|(key, _)| key.clone());
        for (key, lock) in first.map_or_default(|first| self.by_key.split_off(&first)) {
            self.forget(&key, &lock);
            right.insert(key, lock);
        }
        right
    }

    /// Panics if the two indexes or the count of bytes disagree.
    #[inline]
    pub fn check_invariants(&self) {
        assert_eq!(self.by_transaction.len(), self.by_key.len(), "each lock is in both indexes");
        for (start_ts, key) in &self.by_transaction {
            let owner = self.get(key).map(|lock| lock.start_ts);
            assert_eq!(owner, Some(*start_ts), "a lock is listed under its own transaction");
        }
        assert_eq!(
            self.by_key.iter().map(|(key, lock)| lock.byte_len(key)).sum::<usize>(),
            self.bytes,
            "the table counts the bytes of its locks"
        );
        assert!(self.latest_outcomes.is_sorted(), "the oldest outcome comes first");
    }

    fn insert(&mut self, key: Key, lock: KeptLock) {
        let start_ts = lock.start_ts;
        self.bytes += lock.byte_len(&key);
        if let Some(replaced) = self.by_key.insert(key.clone(), lock) {
            self.forget(&key, &replaced);
        }
        self.by_transaction.insert((start_ts, key));
    }

    fn remove(&mut self, key: &Key) {
        if let Some(lock) = self.by_key.remove(key) {
            self.forget(key, &lock);
        }
    }

    /// Removes what is known of a lock besides its entry by key.
    fn forget(&mut self, key: &Key, lock: &KeptLock) {
        self.bytes -= lock.byte_len(key);
        self.by_transaction.remove(&(lock.start_ts, key.clone()));
    }
}

fn bytes_of(key: &Key, lock: &LockSummary) -> usize {
    key.stored().len() + lock.primary.len() + OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{LockKind, NewLock, OutcomeRecord};
    use bytes::Bytes;

    fn put(table: &mut LockTable, key: &[u8], start_ts: u64) {
        let summary = LockSummary {
            kind: LockKind::Delete,
            start_ts: Timestamp(start_ts),
            ttl_ms: 3,
            min_commit_ts: Timestamp(start_ts + 1),
            is_async: false,
            primary: Bytes::copy_from_slice(key),
        };
        let lock = NewLock { summary: &summary, secondaries: &[] };
        table.apply_put(false, Key::new(key).stored(), &lock.head()).unwrap();
    }

    fn keys<'a>(keys: impl Iterator<Item = &'a Key>) -> Vec<Vec<u8>> {
        keys.map(Key::caller_key).collect()
    }

    #[test]
    fn locks_are_found_by_key_and_by_transaction() {
        let mut table = LockTable::default();
        for (key, ts) in [(&b"c"[..], 7), (b"a", 7), (b"b", 5)] {
            put(&mut table, key, ts);
        }
        assert_eq!(table.oldest(), Some(Timestamp(5)));
        let first = Key::new(b"");
        assert_eq!(keys(table.of_transaction(Timestamp(7), &first)), [b"a", b"c"]);
        assert_eq!(keys(table.of_transaction(Timestamp(7), &Key::new(b"b"))), [b"c"]);
        let (from, to) = (Key::new(b"a"), Key::new(b"c"));
        let found = table.range(from.stored()..to.stored()).map(|(key, _)| key);
        assert_eq!(keys(found), [b"a", b"b"]);
        assert_eq!(table.range(to.stored()..from.stored()).count(), 0, "an empty range");
        // A second lock of the transaction on the key takes the place of the first.
        put(&mut table, b"a", 7);
        assert_eq!(table.len(), 3);
    }

    #[test]
    fn outcome_records_are_no_locks() {
        let mut table = LockTable::default();
        put(&mut table, b"a", 7);
        let stored = Key::new(b"a").at(Timestamp(7));
        table.apply_put(false, &stored, &OutcomeRecord::RolledBack.encode()).unwrap();
        table.apply_delete(&stored);
        assert_eq!(table.len(), 1);
        table.apply_delete(Key::new(b"a").stored());
        assert_eq!((table.len(), table.byte_len()), (0, 0));
        let may_have = [7, 8].map(|start_ts| table.may_have_outcome(Timestamp(start_ts)));
        assert_eq!(may_have, [true, false], "a record that was removed counts too");
        assert!(table.apply_put(false, Key::new(b"a").stored(), b"?").is_err());
    }

    #[test]
    fn no_outcome_is_forgotten_and_the_latest_are_known_exactly() {
        let mut table = LockTable::default();
        let starts: Vec<_> = (0..50).map(|it| Timestamp(it * 37 % 50 * 2)).collect();
        for (count, start_ts) in starts.iter().enumerate() {
            let record = OutcomeRecord::RolledBack.encode();
            table.apply_put(false, &Key::new(b"a").at(*start_ts), &record).unwrap();
            assert!(starts[..=count].iter().all(|it| table.may_have_outcome(*it)));
        }
        assert!(!table.may_have_outcome(Timestamp(91)));
    }

    #[test]
    fn a_leader_keeps_and_counts_small_records_until_they_are_replaced() {
        let (mut table, key) = (LockTable::default(), Key::new(b"a"));
        put(&mut table, b"a", 7);
        let (bytes, plain) = (table.byte_len(), table.get(&key).unwrap().clone());
        let summary = LockSummary { kind: LockKind::Put, is_async: true, ..plain };
        let head = NewLock { summary: &summary, secondaries: &[] }.head();
        let cases = [(true, 1, true), (false, 2, false), (true, 999, true), (true, 9999, false)];
        for (is_leader, len, is_kept) in cases {
            let record = [head.clone(), vec![7; len]].concat();
            table.apply_put(is_leader, key.stored(), &record).unwrap();
            assert_eq!(table.record(key.stored()), is_kept.then_some(&record[..]));
            assert_eq!(table.byte_len() > bytes + len, is_kept);
            assert_eq!(table.byte_len_of(Timestamp(7)), bytes);
        }
        assert_eq!(table.byte_len(), bytes);
    }

    #[test]
    fn a_split_divides_the_locks() {
        let mut table = LockTable::default();
        for (key, ts) in [(&b"a"[..], 7), (b"b", 5), (b"c", 7)] {
            put(&mut table, key, ts);
        }
        let bytes = table.byte_len();
        let right = table.split_off(Key::new(b"b").stored());
        assert_eq!((table.len(), right.len()), (1, 2));
        assert_eq!((table.oldest(), right.oldest()), (Some(Timestamp(7)), Some(Timestamp(5))));
        assert_eq!(table.byte_len() + right.byte_len(), bytes);
        assert!(table.split_off(Key::new(b"b").stored()).is_empty());
    }
}
