//! The ranges that watches read in a region, each with the last entry that has concerned it.
//!
//! A reader needs the log only up to that entry. At the end of the log, it waits for the next write
//! to its range. Readers of the same range share one record.
//!
//! The ranges are grouped by the prefixes of their keys. So a write costs one lookup for each
//! length of prefix, however many readers watch other keys or prefixes.

use pinion_engine::batch::{BatchView, Operation};
use pinion_types::map::HashMap;
use pinion_types::small_map::SmallMap;
use pinion_types::{ColumnFamily, LogIndex, Term};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::hash::BuildHasher as _;
use std::rc::Rc;
use std::task::Waker;

/// Bytes of memory that a range takes besides its bounds, roughly.
const RANGE_OVERHEAD_BYTES: usize = 640;

/// The watched ranges of a peer.
pub(super) struct Ranges {
    index: RefCell<Index>,
}

/// A hold on a range. The peer notes the writes to a range while it has any.
pub(crate) struct Tracked {
    ranges: Rc<Ranges>,
    range: Rc<Range>,
}

/// A reader that waits for a write to its range. Dropping it ends the wait.
pub(crate) struct Waiter {
    tracked: Tracked,
    number: u64,
}

/// Why a waiter was woken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Woken {
    /// The entries after this one may concern it.
    After((LogIndex, Term)),
    /// The peer has left the core, or is frozen. No applied entry concerns the waiter.
    ByEnd,
}

/// The entries that a peer is applying in one step.
#[derive(Clone, Copy)]
pub(super) struct Step {
    /// The entry before them.
    pub(super) after: (LogIndex, Term),
    pub(super) through: LogIndex,
}

struct Index {
    by_bounds: BTreeMap<Rc<Bounds>, Rc<Range>>,
    /// The key is a salted hash of the prefix, so a collision only makes a group larger.
    by_prefix: HashMap<u64, SmallMap<u64, Rc<Range>>>,
    salt: u64,
    /// How many ranges have prefixes of each length.
    lengths: SmallMap<usize, usize>,
    last_number: u64,
}

/// The stored keys `[start, end)` of a family.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Bounds {
    family: ColumnFamily,
    start: Vec<u8>,
    end: Vec<u8>,
}

struct Range {
    bounds: Rc<Bounds>,
    number: u64,
    /// No applied entry after this one concerns the range.
    quiet_after: Cell<LogIndex>,
    holds: Cell<usize>,
    /// Whether a reader has asked for it since the last `take_use`.
    is_used: Cell<bool>,
    is_kept: Cell<bool>,
    waits: RefCell<BTreeMap<u64, Wait>>,
}

struct Wait {
    woken: Option<Woken>,
    task: Waker,
}

impl Ranges {
    pub(super) fn new(salt: u64) -> Rc<Self> {
        let index = Index {
            by_bounds: BTreeMap::new(),
            by_prefix: HashMap::default(),
            salt,
            lengths: SmallMap::new(),
            last_number: 0,
        };
        Rc::new(Self { index: RefCell::new(index) })
    }

    /// Holds a range. If it is new, any entry through `applied` may have concerned it.
    pub(super) fn track(
        self: &Rc<Self>,
        family: ColumnFamily,
        (start, end): (&[u8], &[u8]),
        applied: LogIndex,
    ) -> Tracked {
        let bounds = Bounds { family, start: start.to_vec(), end: end.to_vec() };
        let mut index = self.index.borrow_mut();
        let known = index.by_bounds.get(&bounds).cloned();
        let range = known.unwrap_or_else(|| index.insert(bounds, applied));
        range.is_used.set(true);
        Tracked::new(self, &range)
    }

    /// Notes the writes of a batch.
    pub(super) fn note_writes(&self, batch: BatchView<'_>, step: Step) {
        let index = self.index.borrow();
        if index.by_bounds.is_empty() {
            return;
        }
        for operation in &batch {
            let (family, key) = match operation {
                Operation::Put { family, key, .. } | Operation::Delete { family, key } => {
                    (family, key)
                }
                // A deletion meets the ranges that begin within it, and those that have its start.
                Operation::DeleteRange { family, start, end } => {
                    index.beginning_in(family, start, end).for_each(|range| range.note(step));
                    (family, start)
                }
            };
            let concerned = index.near(key).filter(|range| range.bounds.has(family, key));
            concerned.for_each(|range| range.note(step));
        }
    }

    /// Notes a step that concerns all ranges whose ends `is_meant` accepts.
    pub(super) fn note_by_end(&self, is_meant: impl Fn(&[u8]) -> bool, step: Step) {
        let index = self.index.borrow();
        let concerned = index.by_bounds.values().filter(|range| is_meant(&range.bounds.end));
        concerned.for_each(|range| range.note(step));
    }

    /// Wakes all waiters, although no entry concerns them.
    pub(super) fn dismiss(&self) {
        self.index.borrow().by_bounds.values().for_each(|range| range.wake(Woken::ByEnd));
    }
}

impl Tracked {
    fn new(ranges: &Rc<Ranges>, range: &Rc<Range>) -> Self {
        range.holds.update(|holds| holds + 1);
        Self { ranges: ranges.clone(), range: range.clone() }
    }

    /// No applied entry after this one concerns the range.
    pub(crate) fn quiet_after(&self) -> LogIndex {
        self.range.quiet_after.get()
    }

    /// Waits for the entries that the peer applies from now on.
    pub(crate) fn wait(self) -> Waiter {
        let number = self.ranges.index.borrow_mut().next_number();
        let wait = Wait { woken: None, task: Waker::noop().clone() };
        self.range.waits.borrow_mut().insert(number, wait);
        Waiter { tracked: self, number }
    }

    /// Returns a hold that may outlast the reader's call. A range has only one such hold.
    pub(crate) fn keep(&self) -> Option<Self> {
        (!self.range.is_kept.replace(true)).then(|| Self::new(&self.ranges, &self.range))
    }

    /// Gives up the hold from [`Self::keep`].
    pub(crate) fn release(self) {
        self.range.is_kept.set(false);
    }

    /// Whether a reader has asked for the range since the last call.
    pub(crate) fn take_use(&self) -> bool {
        self.range.is_used.take()
    }

    /// Bytes of memory that the range takes, roughly.
    pub(crate) fn byte_len(&self) -> usize {
        RANGE_OVERHEAD_BYTES + self.range.bounds.start.len() + self.range.bounds.end.len()
    }
}

impl Drop for Tracked {
    fn drop(&mut self) {
        self.range.holds.update(|holds| holds - 1);
        if self.range.holds.get() == 0 {
            self.ranges.index.borrow_mut().remove(&self.range);
        }
    }
}

impl Waiter {
    pub(crate) fn tracked(&self) -> &Tracked {
        &self.tracked
    }

    /// Why the wait is over. If it is not, `task` is woken when it is.
    pub(crate) fn woken(&self, task: &Waker) -> Option<Woken> {
        let mut waits = self.tracked.range.waits.borrow_mut();
        let wait = waits.get_mut(&self.number).expect("the waiter is registered");
        wait.task.clone_from(task);
        wait.woken
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.tracked.range.waits.borrow_mut().remove(&self.number);
    }
}

impl Index {
    fn insert(&mut self, bounds: Bounds, applied: LogIndex) -> Rc<Range> {
        let range = Rc::new(Range {
            bounds: Rc::new(bounds),
            number: self.next_number(),
            quiet_after: Cell::new(applied),
            holds: Cell::new(0),
            is_used: Cell::new(false),
            is_kept: Cell::new(false),
            waits: RefCell::default(),
        });
        for prefix in range.bounds.prefixes() {
            let hash = self.hash(prefix);
            self.by_prefix.entry(hash).or_default().insert(range.number, range.clone());
            *self.lengths.entry(prefix.len()).or_default() += 1;
        }
        self.by_bounds.insert(range.bounds.clone(), range.clone());
        range
    }

    fn remove(&mut self, range: &Range) {
        for prefix in range.bounds.prefixes() {
            let hash = self.hash(prefix);
            // Both prefixes may have the same hash.
            if let Some(group) = self.by_prefix.get_mut(&hash) {
                group.remove(&range.number);
                if group.is_empty() {
                    self.by_prefix.remove(&hash);
                }
            }
            *self.lengths.entry(prefix.len()).or_default() -= 1;
        }
        self.lengths.retain(|_, count| *count > 0);
        self.by_bounds.remove(&range.bounds);
        if self.by_prefix.len() < self.by_prefix.capacity() / 8 {
            self.by_prefix.shrink_to_fit();
        }
    }

    /// The ranges that may have a key.
    fn near(&self, key: &[u8]) -> impl Iterator<Item = &Rc<Range>> {
        let prefixes = self.lengths.keys().map_while(|length| key.get(..*length));
        let groups = prefixes.filter_map(|prefix| self.by_prefix.get(&self.hash(prefix)));
        groups.flat_map(SmallMap::values)
    }

    /// The ranges whose first keys lie in `[start, end)`. An empty `end` is no end.
    fn beginning_in(
        &self,
        family: ColumnFamily,
        start: &[u8],
        end: &[u8],
    ) -> impl Iterator<Item = &Rc<Range>> {
        let first = Bounds { family, start: start.to_vec(), end: Vec::new() };
        let later = self.by_bounds.range::<Bounds, _>(first..).map(|(_, range)| range);
        later.take_while(move |range| {
            range.bounds.family == family && (end.is_empty() || *range.bounds.start < *end)
        })
    }

    fn hash(&self, prefix: &[u8]) -> u64 {
        self.by_prefix.hasher().hash_one((self.salt, prefix))
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

impl Bounds {
    fn has(&self, family: ColumnFamily, key: &[u8]) -> bool {
        self.family == family && *self.start <= *key && *key < *self.end
    }

    /// One or two prefixes. Each key of the range begins with one of them.
    fn prefixes(&self) -> impl Iterator<Item = &[u8]> {
        let Self { start, end, .. } = self;
        let common = start.iter().zip(end).take_while(|(a, b)| a == b).count();
        let (first, second) = match (start.get(common), end.get(common)) {
            // A watch of a prefix has such bounds. Its siblings share all of their common bytes.
            (Some(low), Some(high)) if low.checked_add(1) == Some(*high) => {
                (&start[..=common], (end.len() > common + 1).then(|| &end[..=common]))
            }
            _ => (&start[..common], None),
        };
        std::iter::once(first).chain(second)
    }
}

impl Range {
    fn note(&self, step: Step) {
        self.quiet_after.set(step.through);
        self.wake(Woken::After(step.after));
    }

    fn wake(&self, why: Woken) {
        for wait in self.waits.borrow_mut().values_mut() {
            // A frozen region may thaw before the reader has run.
            if matches!(wait.woken, None | Some(Woken::ByEnd)) {
                wait.woken = Some(why);
                wait.task.wake_by_ref();
            }
        }
    }
}

#[cfg(test)]
mod tests;
