//! The locks of a region in memory, without their values. Every peer has them, and keeps them up to
//! date as it applies entries: so reads need no lookup for locks.

use crate::Key;
use crate::record::{Lock, LockSummary, RecordError};
use pinion_types::{LockInfo, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};

/// What a lock takes in memory besides its keys, in bytes: two entries of B-trees with their
/// shares of nodes.
const OVERHEAD_BYTES: usize = 200;

/// A region's locks, by key and by transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LockTable {
    by_key: BTreeMap<Key, LockSummary>,
    by_transaction: BTreeSet<(Timestamp, Key)>,
    bytes: usize,
    /// The start of the latest transaction that has an outcome record, or had one.
    latest_outcome: Timestamp,
}

impl LockTable {
    /// The lock of a key.
    pub fn get(&self, key: &Key) -> Option<&LockSummary> {
        self.by_key.get(key)
    }

    /// The locks of the stored keys in a range, in their order.
    pub fn range(
        &self,
        range: Range<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = (&Key, &LockSummary)> {
        // An excluded end at an included start is an empty range; one before it would panic.
        let end = range.end.max(range.start);
        let bounds = (Bound::Included(range.start), Bound::Excluded(end));
        self.by_key.range::<[u8], _>(bounds)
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

    /// What the locks of one transaction take in memory, in bytes. It walks over all of them.
    pub fn byte_len_of(&self, start_ts: Timestamp) -> usize {
        let first = Key::new(b"");
        let mut keys = self.of_transaction(start_ts, &first).peekable();
        // They all name the same primary key.
        let Some(lock) = keys.peek().and_then(|key| self.by_key.get(*key)) else { return 0 };
        keys.map(|key| bytes_of(key, lock)).sum()
    }

    /// Whether a transaction may have an outcome record on any key. Most transactions that ask are
    /// later than all that have one, and need no lookup.
    pub fn may_have_outcome(&self, start_ts: Timestamp) -> bool {
        start_ts <= self.latest_outcome
    }

    /// Follows a put in the family `lock`, where outcome records are too.
    ///
    /// # Errors
    /// If the value is no lock.
    pub fn apply_put(&mut self, stored: &[u8], value: &[u8]) -> Result<(), RecordError> {
        match Key::parse(stored) {
            Some((key, None)) => self.insert(key, Lock::decode(value)?.summary),
            Some((_, Some(start_ts))) => self.latest_outcome = self.latest_outcome.max(start_ts),
            None => {}
        }
        Ok(())
    }

    /// Follows a delete in the family `lock`.
    pub fn apply_delete(&mut self, stored: &[u8]) {
        if let Some((key, None)) = Key::parse(stored) {
            self.remove(&key);
        }
    }

    /// Removes the locks from a stored key on, which is where the region is split, and returns
    /// them.
    #[must_use]
    pub fn split_off(&mut self, at: &[u8]) -> Self {
        let mut right = Self { latest_outcome: self.latest_outcome, ..Self::default() };
        let from = (Bound::Included(at), Bound::Unbounded);
        let first = self.by_key.range::<[u8], _>(from).next().map(|(key, _)| key.clone());
        for (key, lock) in first.map(|first| self.by_key.split_off(&first)).unwrap_or_default() {
            self.forget(&key, &lock);
            right.insert(key, lock);
        }
        right
    }

    fn insert(&mut self, key: Key, lock: LockSummary) {
        self.remove(&key);
        self.bytes += bytes_of(&key, &lock);
        self.by_transaction.insert((lock.start_ts, key.clone()));
        self.by_key.insert(key, lock);
    }

    fn remove(&mut self, key: &Key) {
        if let Some(lock) = self.by_key.remove(key) {
            self.forget(key, &lock);
        }
    }

    /// Removes what is known of a lock besides its entry by key.
    fn forget(&mut self, key: &Key, lock: &LockSummary) {
        self.bytes -= bytes_of(key, lock);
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
        table.apply_put(Key::new(key).stored(), &lock.head()).unwrap();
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
        table.apply_put(&stored, &OutcomeRecord::RolledBack.encode()).unwrap();
        table.apply_delete(&stored);
        assert_eq!(table.len(), 1);
        table.apply_delete(Key::new(b"a").stored());
        assert_eq!((table.len(), table.byte_len()), (0, 0));
        let may_have = [7, 8].map(|start_ts| table.may_have_outcome(Timestamp(start_ts)));
        assert_eq!(may_have, [true, false], "a record that was removed counts too");
        assert!(table.apply_put(Key::new(b"a").stored(), b"?").is_err());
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
