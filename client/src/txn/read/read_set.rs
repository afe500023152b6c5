//! What a transaction has read: its read set.
//!
//! A [refresh](super::refresh) needs all of it. Under snapshot isolation a transaction may read
//! any number of keys, so beyond a bound only an [`Outline`] is kept, and its snapshot stays put.

mod outline;

use crate::txn::Transaction;
use outline::Outline;
use pinion_txn::Key;
use std::collections::BTreeSet;

/// Bytes of the reads that a transaction with snapshot isolation tracks at most.
const BYTES_MAX: usize = 16 << 20;
/// Bytes that a tracked key or range counts with, besides its own.
const ENTRY_BYTES: usize = 128;

/// The start and the end of a range of callers' keys. An empty end is that of all keys.
pub(in crate::txn) type Bounds = (Vec<u8>, Vec<u8>);

/// Keys and ranges.
#[derive(Clone, Default)]
pub(in crate::txn) struct ReadSet {
    pub(in crate::txn) keys: BTreeSet<Key>,
    pub(in crate::txn) ranges: Vec<Bounds>,
}

/// The reads of one try.
#[derive(Default)]
pub(in crate::txn) struct TrackedReads {
    /// Empty if there is an outline.
    exact: ReadSet,
    /// Bytes of `exact`.
    bytes: usize,
    count: usize,
    /// Covers all reads, once they are too many to track.
    outline: Option<Box<Outline>>,
    /// Whether it has no bound, because the commit is going to validate the reads.
    keeps_all: bool,
}

impl ReadSet {
    pub(in crate::txn) fn has_any(&self) -> bool {
        !self.keys.is_empty() || !self.ranges.is_empty()
    }
}

impl TrackedReads {
    pub(in crate::txn) fn set_keeps_all(&mut self, keeps_all: bool) {
        self.keeps_all = keeps_all;
    }

    pub(in crate::txn) fn add_key(&mut self, key: Key) {
        if let Some(outline) = &mut self.outline {
            self.count += 1;
            return outline.add_key(&key.caller_key_inline());
        }
        let bytes = key.caller_len();
        if self.exact.keys.insert(key) {
            self.count_entry(bytes);
        }
    }

    pub(in crate::txn) fn add_keys(&mut self, keys: impl IntoIterator<Item = Key>) {
        for key in keys {
            self.add_key(key);
        }
    }

    pub(super) fn add_range(&mut self, (start, end): Bounds) {
        if let Some(outline) = &mut self.outline {
            self.count += 1;
            return outline.add_range(&start, &end);
        }
        let bytes = start.len() + end.len();
        self.exact.ranges.push((start, end));
        self.count_entry(bytes);
    }

    fn count_entry(&mut self, bytes: usize) {
        self.count += 1;
        self.bytes += bytes + ENTRY_BYTES;
        if self.bytes > BYTES_MAX && !self.keeps_all {
            self.condense();
        }
    }

    /// Replaces the keys and ranges by their outline.
    #[cold]
    fn condense(&mut self) {
        let ReadSet { keys, ranges } = std::mem::take(&mut self.exact);
        let outline = self.outline.get_or_insert_default();
        for key in keys {
            outline.add_key(&key.caller_key_inline());
        }
        for (start, end) in ranges {
            outline.add_range(&start, &end);
        }
        self.bytes = 0;
    }

    /// Whether the transaction has read anything.
    pub(in crate::txn) fn has_any(&self) -> bool {
        self.count > 0
    }

    /// A number that grows with each read of something new.
    pub(in crate::txn) fn count(&self) -> usize {
        self.count
    }

    /// Bytes of the keys and ranges that are tracked.
    pub(in crate::txn) fn byte_len(&self) -> usize {
        self.bytes
    }

    /// Exactly what was read; `None` if that is too much to track.
    pub(in crate::txn) fn exact(&self) -> Option<&ReadSet> {
        self.outline.is_none().then_some(&self.exact)
    }

    /// The keys that are tracked.
    pub(in crate::txn) fn keys(&self) -> &BTreeSet<Key> {
        &self.exact.keys
    }

    /// Ranges that cover all reads but those of [`Self::keys`].
    pub(in crate::txn) fn ranges(&self) -> &[Bounds] {
        self.outline.as_ref().map_or(&self.exact.ranges, |outline| outline.ranges())
    }

    /// Whether it may have read a key by its name.
    pub(in crate::txn) fn may_have(&self, key: &Key) -> bool {
        match &self.outline {
            None => self.exact.keys.contains(key),
            Some(outline) => outline.covers(&key.caller_key_inline()),
        }
    }

    /// The keys and ranges that are tracked.
    pub(in crate::txn) fn into_tracked(self) -> ReadSet {
        self.exact
    }
}

/// # For a store that runs the transaction
impl Transaction {
    /// Bytes that it takes to track its reads: each key or range counts with 128 more.
    pub fn tracked_read_bytes(&self) -> usize {
        self.seen.borrow().byte_len()
    }

    /// Frees those bytes, and tracks no further reads. Whatever would move its snapshot is then a
    /// conflict, and a serializable commit validates a few ranges that cover all reads.
    pub fn stop_tracking_reads(&self) {
        self.seen.borrow_mut().condense();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: usize) -> Key {
        Key::new(format!("inode/{number:03962}").as_bytes())
    }

    #[test]
    fn reads_are_exact_up_to_the_bound_and_covered_beyond() {
        let fitting = BYTES_MAX / 4096;
        let mut reads = TrackedReads::default();
        reads.add_keys((0..fitting).chain(0..10).map(key));
        assert_eq!(reads.exact().map(|exact| exact.keys.len()), Some(fitting));
        reads.add_range((b"x".to_vec(), b"y".to_vec()));
        assert!(reads.exact().is_none() && reads.has_any());
        let before = reads.count();
        reads.add_key(Key::new(b"later"));
        assert!(reads.count() > before);
        assert_eq!(reads.byte_len(), 0);
        assert!([key(7), Key::new(b"xx"), Key::new(b"later")].iter().all(|it| reads.may_have(it)));
        assert!(!reads.may_have(&Key::new(b"counter")));
    }

    #[test]
    fn a_serializable_transaction_tracks_all_reads() {
        let mut reads = TrackedReads::default();
        reads.set_keeps_all(true);
        reads.add_keys((0..=BYTES_MAX / 4096).map(key));
        assert!(reads.exact().is_some());
    }
}
