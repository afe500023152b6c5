//! Readers that have read a region's log to its end, and wait for a write to their keys.
//!
//! Each key of a range begins with the bytes that the range's bounds have in common. The waiters
//! are grouped by that prefix. So a write costs one lookup for each length of prefix, however many
//! readers wait for other keys.

use crate::replica::Peer;
use pinion_engine::batch::{BatchView, Operation};
use pinion_types::small_map::SmallMap;
use pinion_types::{ColumnFamily, LogIndex, Term};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::Waker;

/// Why a waiter was woken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Woken {
    /// The entries after this one may concern it.
    After((LogIndex, Term)),
    /// The peer has left the core, or is frozen. No applied entry concerns the waiter.
    ByEnd,
}

/// A reader that waits for a range of stored keys.
pub(crate) struct Waiter {
    family: ColumnFamily,
    start: Vec<u8>,
    end: Vec<u8>,
    woken: Cell<Option<Woken>>,
    task: RefCell<Waker>,
}

/// The waiters of a peer.
#[derive(Default)]
pub(super) struct Waiters(RefCell<Index>);

#[derive(Default)]
struct Index {
    by_prefix: BTreeMap<Vec<u8>, BTreeMap<u64, Rc<Waiter>>>,
    /// How many waiters have a prefix of each length.
    lengths: SmallMap<usize, usize>,
    last_number: u64,
}

/// A waiter's registration. Dropping it ends the wait.
pub(crate) struct Registered {
    peer: Rc<Peer>,
    number: u64,
    waiter: Rc<Waiter>,
}

impl Waiter {
    /// A waiter for the stored keys `[start, end)` of a family.
    pub(crate) fn new(family: ColumnFamily, start: &[u8], end: &[u8]) -> Self {
        let (start, end, task) = (start.to_vec(), end.to_vec(), Waker::noop().clone().into());
        Self { family, start, end, woken: Cell::new(None), task }
    }

    /// Lets it wait for the entries that the peer applies from now on.
    pub(crate) fn register(self, peer: &Rc<Peer>) -> Registered {
        let waiter = Rc::new(self);
        Registered { peer: peer.clone(), number: peer.feed.waiters.insert(&waiter), waiter }
    }

    pub(super) fn end(&self) -> &[u8] {
        &self.end
    }

    fn prefix(&self) -> &[u8] {
        &self.start[..self.start.iter().zip(&self.end).take_while(|(a, b)| a == b).count()]
    }

    fn wake(&self, why: Woken) {
        // A frozen region may thaw before the reader has run.
        if matches!(self.woken.get(), None | Some(Woken::ByEnd)) {
            self.woken.set(Some(why));
            self.task.borrow().wake_by_ref();
        }
    }
}

impl Registered {
    /// Why the wait is over. If it is not, `task` is woken when it is.
    pub(crate) fn woken(&self, task: &Waker) -> Option<Woken> {
        self.waiter.task.borrow_mut().clone_from(task);
        self.waiter.woken.get()
    }

    pub(crate) fn peer(&self) -> &Peer {
        &self.peer
    }
}

impl Drop for Registered {
    fn drop(&mut self) {
        self.peer.feed.waiters.remove(self.number, &self.waiter);
    }
}

impl Waiters {
    fn insert(&self, waiter: &Rc<Waiter>) -> u64 {
        let index = &mut *self.0.borrow_mut();
        index.last_number += 1;
        let group = index.by_prefix.entry(waiter.prefix().to_vec()).or_default();
        group.insert(index.last_number, waiter.clone());
        *index.lengths.entry(waiter.prefix().len()).or_default() += 1;
        index.last_number
    }

    fn remove(&self, number: u64, waiter: &Waiter) {
        let (index, prefix) = (&mut *self.0.borrow_mut(), waiter.prefix());
        let group = index.by_prefix.get_mut(prefix).expect("the waiter is registered");
        group.remove(&number);
        if group.is_empty() {
            index.by_prefix.remove(prefix);
        }
        *index.lengths.entry(prefix.len()).or_default() -= 1;
        index.lengths.retain(|_, count| *count > 0);
    }

    /// Wakes those whose keys a batch writes. `applied` is the entry before the batch.
    pub(super) fn wake_for(&self, batch: BatchView<'_>, applied: (LogIndex, Term)) {
        let index = self.0.borrow();
        if index.lengths.is_empty() {
            return;
        }
        for operation in &batch {
            match operation {
                Operation::Put { family, key, .. } | Operation::Delete { family, key } => {
                    let prefixes = index.lengths.keys().map_while(|length| key.get(..*length));
                    let groups = prefixes.filter_map(|prefix| index.by_prefix.get(prefix));
                    for it in groups.flat_map(BTreeMap::values) {
                        if it.family == family && *it.start <= *key && *key < *it.end {
                            it.wake(Woken::After(applied));
                        }
                    }
                }
                Operation::DeleteRange { family, start, end } => {
                    let overlaps = |it: &Waiter| {
                        it.family == family
                            && *start < *it.end
                            && (end.is_empty() || *it.start < *end)
                    };
                    self.wake_those(overlaps, Woken::After(applied));
                }
            }
        }
    }

    pub(super) fn wake_those(&self, is_meant: impl Fn(&Waiter) -> bool, why: Woken) {
        let index = self.0.borrow();
        let all = index.by_prefix.values().flat_map(BTreeMap::values);
        all.filter(|waiter| is_meant(waiter)).for_each(|waiter| waiter.wake(why));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_engine::batch::WriteBatch;

    #[test]
    fn the_first_write_after_a_thaw_is_not_skipped() {
        let (waiter, after) = (Waiter::new(ColumnFamily::Default, b"a", b"b"), |it| {
            Woken::After((LogIndex(it), Term(1)))
        });
        for why in [Woken::ByEnd, after(7), after(8), Woken::ByEnd] {
            waiter.wake(why);
        }
        assert_eq!(waiter.woken.get(), Some(after(7)));
    }

    #[test]
    fn a_write_wakes_exactly_those_that_wait_for_its_key() {
        let letters = |length: u32| (0..1_u32 << length).map(move |bits| (length, bits));
        let spell =
            |(length, bits): (u32, u32)| (0..length).map(move |at| u8::from(bits >> at & 1 == 1));
        let keys: Vec<Vec<u8>> = (0..4).flat_map(letters).map(|it| spell(it).collect()).collect();
        for key in &keys {
            let waiters = Waiters::default();
            let ranges = keys.iter().flat_map(|start| keys.iter().map(move |end| (start, end)));
            let all: Vec<_> = ranges
                .filter(|(start, end)| start < end)
                .map(|(start, end)| Rc::new(Waiter::new(ColumnFamily::Default, start, end)))
                .map(|waiter| (waiters.insert(&waiter), waiter))
                .collect();
            let mut batch = WriteBatch::new();
            batch.put(ColumnFamily::Default, key, b"");
            batch.delete_range(ColumnFamily::Lock, b"", b"");
            waiters.wake_for(batch.view(), (LogIndex(1), Term(1)));
            for (number, waiter) in &all {
                let is_within = waiter.start <= *key && *key < waiter.end;
                assert_eq!(waiter.woken.get().is_some(), is_within, "{key:?}");
                waiters.remove(*number, waiter);
            }
            assert!(waiters.0.borrow().lengths.is_empty());
        }
    }
}
