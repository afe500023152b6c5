//! The writes of a transaction as its open scans see them: as they were when each scan began.
//!
//! This is an undo log. Scans are numbered in the order in which they begin. The first write of a
//! key after a scan has begun saves the key's state under the number of the latest scan. A scan
//! reads the first saved state whose number is not below its own, or else the present one.
//!
//! Beginning a scan copies nothing, and a write saves at most one state, however many scans are
//! open. A state is freed once no open scan has its key in the rest of its range.

use crate::txn::Transaction;
use pinion_txn::compute::Operation;
use pinion_txn::{Change, Key};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};

/// Bytes that a scan or a saved state takes besides its keys and values.
const ENTRY_BYTES: usize = 128;
/// The log is swept when it has doubled, and grown by this much.
const SWEEP_BYTES_MIN: usize = 64 << 10;
/// If more scans than these may read a state, it is kept without a look at the others' ranges.
const PROBED_SCANS_MAX: usize = 16;

/// One scan within a transaction. The scan ends when the last clone is dropped.
#[derive(Clone, Debug, Default)]
pub struct OpenScan(Arc<OnceLock<u64>>);

/// What a transaction had done to a key.
#[derive(Clone)]
pub(in crate::txn) enum Saved {
    /// It had at most checked the key.
    Unchanged,
    Changed(Change),
    Computed(Vec<Operation>),
}

/// The open scans of a transaction, and the states that they may still read.
#[derive(Default)]
pub(in crate::txn) struct OpenScans {
    scans: BTreeMap<u64, RemainingRange>,
    latest: u64,
    /// The states of each key, in the order of their numbers.
    saved: BTreeMap<Key, Vec<(u64, Saved)>>,
    /// Bytes of the saved changes.
    replaced_bytes: usize,
    /// Bytes of everything here, and how many the last sweep has left.
    bytes: usize,
    swept_bytes: usize,
}

/// The part of its range that a scan may still read.
struct RemainingRange {
    handle: Weak<OnceLock<u64>>,
    start: Key,
    end: Option<Key>,
}

#[doc(hidden)]
impl Transaction {
    /// Begins a scan of `[start, end)`, whose pages show the writes that were made so far.
    pub fn begin_scan(&self, start: &[u8], end: &[u8]) -> OpenScan {
        let scan = OpenScan::default();
        self.begin_scan_as(&scan, start, end);
        scan
    }

    /// The same for a handle that another thread has made.
    pub(super) fn begin_scan_as(&self, scan: &OpenScan, start: &[u8], end: &[u8]) {
        self.scans.borrow_mut().begin(scan, start, end);
    }

    /// Bytes of the replaced changes that it keeps for scans.
    pub fn bytes_for_scans(&self) -> usize {
        self.scans.borrow().replaced_bytes
    }

    /// Frees the changes that no scan can read any more. This also happens by itself, but later.
    pub fn sweep_scans(&self) {
        self.scans.borrow_mut().sweep();
    }

    /// Must precede each change of a key. `change` is the key's present entry in `writes`.
    #[inline]
    pub(in crate::txn) fn save_for_scans(&self, key: &Key, change: Option<&Change>) {
        let mut scans = self.scans.borrow_mut();
        if scans.scans.is_empty() {
            return;
        }
        scans.save(key, &|| match (self.computed.borrow().get(key), change) {
            (Some(operations), _) => Saved::Computed(operations.clone()),
            (None, None | Some(Change::Check)) => Saved::Unchanged,
            (None, Some(change)) => Saved::Changed(change.clone()),
        });
    }
}

impl OpenScans {
    /// Notes that a scan reads no key outside `[start, end)` from now on, and returns its number.
    /// `None` if it is another transaction's scan, or has passed some of these keys.
    pub(in crate::txn) fn advance(
        &mut self,
        scan: &OpenScan,
        start: &[u8],
        end: &[u8],
    ) -> Option<u64> {
        let number = *scan.0.get()?;
        let rest = self.scans.get_mut(&number)?;
        let next = RemainingRange::new(scan, start, end);
        if !rest.handle.ptr_eq(&next.handle) || !rest.includes(&next) {
            return None;
        }
        *rest = next;
        Some(number)
    }

    /// The state of a key when a scan began. `None` if that is its present state.
    pub(in crate::txn) fn state(&self, key: &Key, number: u64) -> Option<&Saved> {
        let states = self.saved.get(key)?;
        let first = states.partition_point(|(saved_as, _)| *saved_as < number);
        states.get(first).map(|(_, state)| state)
    }

    /// Whether all scans see the present writes.
    pub(super) fn has_saved_nothing(&self) -> bool {
        self.saved.is_empty()
    }

    fn begin(&mut self, scan: &OpenScan, start: &[u8], end: &[u8]) {
        self.tidy();
        self.latest += 1;
        scan.0.set(self.latest).expect("a scan begins once");
        let rest = RemainingRange::new(scan, start, end);
        self.bytes += rest.size_bytes();
        self.scans.insert(self.latest, rest);
    }

    fn save(&mut self, key: &Key, state: &dyn Fn() -> Saved) {
        self.tidy();
        let previous = self.saved.get(key).and_then(|states| states.last()).map_or(0, |it| it.0);
        if is_needed(&self.scans, key, previous, self.latest) {
            let state = state();
            self.bytes += state.size_bytes(key);
            self.replaced_bytes += state.replaced_bytes(key);
            self.saved.entry(key.clone()).or_default().push((self.latest, state));
        }
    }

    /// Frees what has ended, in amortised constant time.
    fn tidy(&mut self) {
        while let Some(last) = self.scans.last_entry()
            && !last.get().is_open()
        {
            last.remove();
        }
        if self.scans.is_empty() || self.bytes > 2 * self.swept_bytes + SWEEP_BYTES_MIN {
            self.sweep();
        }
    }

    fn sweep(&mut self) {
        self.scans.retain(|_, rest| rest.is_open());
        self.bytes = self.scans.values().map(RemainingRange::size_bytes).sum();
        self.replaced_bytes = 0;
        self.saved.retain(|key, states| {
            let mut previous = 0;
            states.retain(|(number, _)| {
                is_needed(&self.scans, key, std::mem::replace(&mut previous, *number), *number)
            });
            for (_, state) in states.iter() {
                self.bytes += state.size_bytes(key);
                self.replaced_bytes += state.replaced_bytes(key);
            }
            !states.is_empty()
        });
        self.swept_bytes = self.bytes;
    }
}

/// Whether a scan with a number above `previous`, and up to `number`, may still read a key.
fn is_needed(scans: &BTreeMap<u64, RemainingRange>, key: &Key, previous: u64, number: u64) -> bool {
    let readers = scans.range(previous + 1..).take_while(|(scan, _)| **scan <= number);
    readers.enumerate().any(|(index, (_, rest))| {
        index >= PROBED_SCANS_MAX || (rest.is_open() && rest.contains(key))
    })
}

impl Saved {
    fn size_bytes(&self, key: &Key) -> usize {
        let value_bytes = match self {
            Self::Unchanged => 0,
            Self::Changed(change) => change.value().map_or(0, <[u8]>::len),
            Self::Computed(operations) => {
                operations.iter().map(|operation| operation.byte_len() + ENTRY_BYTES).sum()
            }
        };
        key.stored().len() + ENTRY_BYTES + value_bytes
    }

    /// A key's first change replaces nothing, and its own bytes bound those of the saved state.
    fn replaced_bytes(&self, key: &Key) -> usize {
        if matches!(self, Self::Unchanged) { 0 } else { self.size_bytes(key) }
    }
}

impl RemainingRange {
    fn new(scan: &OpenScan, start: &[u8], end: &[u8]) -> Self {
        let end = (!end.is_empty()).then(|| Key::new(end));
        Self { handle: Arc::downgrade(&scan.0), start: Key::new(start), end }
    }

    fn is_open(&self) -> bool {
        self.handle.strong_count() > 0
    }

    fn contains(&self, key: &Key) -> bool {
        self.start <= *key && self.end.as_ref().is_none_or(|end| key < end)
    }

    fn includes(&self, other: &Self) -> bool {
        let is_within = |end: &Key| other.end.as_ref().is_some_and(|other| other <= end);
        self.start <= other.start && self.end.as_ref().is_none_or(is_within)
    }

    fn size_bytes(&self) -> usize {
        let end_bytes = self.end.as_ref().map_or(0, |end| end.stored().len());
        self.start.stored().len() + end_bytes + ENTRY_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(value: &[u8]) -> Saved {
        Saved::Changed(Change::Put(value.to_vec().into()))
    }

    fn begin(log: &mut OpenScans, start: &[u8], end: &[u8]) -> OpenScan {
        let scan = OpenScan::default();
        log.begin(&scan, start, end);
        scan
    }

    fn value<'a>(log: &'a OpenScans, key: &Key, scan: &OpenScan) -> Option<&'a [u8]> {
        match log.state(key, *scan.0.get().unwrap())? {
            Saved::Changed(change) => change.value(),
            _ => panic!("only puts were saved"),
        }
    }

    #[test]
    fn each_scan_reads_the_state_of_its_beginning_whichever_others_end() {
        let (mut log, key) = (OpenScans::default(), Key::new(b"k"));
        let mut open = Vec::new();
        for round in 0..100_u8 {
            open.push((round, begin(&mut log, b"", b"")));
            open.push((round, begin(&mut log, b"a", b"z")));
            log.save(&key, &|| put(&[round]));
            log.save(&key, &|| put(b"no scan has begun since the last write"));
        }
        while !open.is_empty() {
            open.remove(open.len() * 2 / 3);
            log.sweep();
            for (round, scan) in &open {
                assert_eq!(value(&log, &key, scan), Some(&[*round][..]));
            }
        }
        assert!(log.has_saved_nothing());
    }

    #[test]
    fn a_write_saves_one_state_for_all_open_scans() {
        let mut log = OpenScans::default();
        let mut open = Vec::new();
        for number in 0..1000_u32 {
            open.push(begin(&mut log, b"", b""));
            log.save(&Key::new(&number.to_be_bytes()), &|| Saved::Unchanged);
        }
        assert_eq!(log.saved.values().map(Vec::len).sum::<usize>(), open.len());
    }

    #[test]
    fn the_states_of_ended_scans_do_not_pile_up_under_an_open_one() {
        let (mut log, key) = (OpenScans::default(), Key::new(b"k"));
        let outer = begin(&mut log, b"", b"");
        log.save(&key, &|| put(b"first"));
        for _ in 0..1000 {
            let _inner = begin(&mut log, b"", b"");
            log.save(&key, &|| put(&[0; 4096]));
            assert!(log.replaced_bytes < 2 * SWEEP_BYTES_MIN);
        }
        assert_eq!(value(&log, &key, &outer), Some(&b"first"[..]));
    }

    #[test]
    fn a_state_is_kept_only_within_the_rest_of_a_range() {
        let mut log = OpenScans::default();
        let scan = begin(&mut log, b"b", b"y");
        for key in [b"a", b"c", b"x", b"y"] {
            log.save(&Key::new(key), &|| put(b"old"));
        }
        assert_eq!(log.saved.len(), 2);
        assert!(log.advance(&scan, b"d", b"y").is_some());
        log.sweep();
        assert_eq!(log.saved.keys().collect::<Vec<_>>(), [&Key::new(b"x")]);
        assert_eq!(log.advance(&scan, b"c", b"y"), None);
        assert_eq!(log.advance(&scan, b"d", b""), None);
        let foreign = begin(&mut OpenScans::default(), b"b", b"y");
        assert_eq!(log.advance(&foreign, b"d", b"y"), None);
    }
}
