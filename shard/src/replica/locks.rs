//! The locks of a region's transactional keys in memory, and callers that wait for one to go.
//!
//! Every peer has the locks, not the leader alone: the next leader needs them at once. They follow
//! the family `lock` of the tree with each write.

use super::Peer;
use super::roster::Roster;
use crate::error::ShardError;
use pinion_engine::batch::{BatchView, Operation};
use pinion_engine::tree::{IterOptions, Tree};
use pinion_runtime::mailbox::oneshot;
use pinion_txn::record::RecordError;
use pinion_txn::value::{LARGE_BYTES_MIN, Sweep, ValueRef};
use pinion_txn::{DamagedRecord, Key, LockTable};
use pinion_types::key::Zone;
use pinion_types::{ColumnFamily, Region, Timestamp};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

/// A peer's locks.
pub(super) struct Locks {
    roster: Rc<Roster>,
    table: RefCell<LockTable>,
    waiting: RefCell<BTreeMap<Key, Vec<oneshot::Sender<()>>>>,
    /// How many callers wait, those that have gone included.
    waiters: Cell<usize>,
}

impl Locks {
    pub(super) fn new(roster: Rc<Roster>) -> Self {
        Self {
            roster,
            table: RefCell::default(),
            waiting: RefCell::default(),
            waiters: Cell::new(0),
        }
    }

    #[inline]
    pub(super) fn check_invariants(&self) {
        self.table.borrow().check_invariants();
        assert_eq!(
            self.waiting.borrow().values().map(Vec::len).sum::<usize>(),
            self.waiters.get(),
            "a peer counts the callers that wait for its locks"
        );
    }

    /// Changes the table, and keeps the core's total of its memory.
    fn change<T>(&self, change: impl FnOnce(&mut LockTable) -> T) -> T {
        let mut table = self.table.borrow_mut();
        let before = table.byte_len();
        let result = change(&mut table);
        self.roster.replace_locks_bytes(before, table.byte_len());
        result
    }
}

impl Drop for Locks {
    fn drop(&mut self) {
        self.change(std::mem::take);
    }
}

/// Callers that wait for the locks of a region at most. A further one is told of the lock at once.
const WAITERS_MAX: usize = 10_000;

/// Whether a region has transactional keys. A region's zone never changes.
pub(crate) fn is_transactional(region: &Region) -> bool {
    region.start.first() == Some(&Zone::Transactional.prefix())
}

/// Reads the locks of a region from its tree.
pub(crate) async fn read_locks(tree: &Tree, region: &Region) -> Result<LockTable, ShardError> {
    let mut locks = LockTable::default();
    if !is_transactional(region) {
        return Ok(locks);
    }
    let (start, end) = (&region.start, &region.end);
    let mut iterator = tree.iter(ColumnFamily::Lock, start, end, IterOptions::default());
    iterator.seek_to_first().await?;
    while iterator.is_valid() {
        let put = locks.apply_put(false, iterator.key(), iterator.value());
        put.map_err(|error| damaged(iterator.key(), error))?;
        iterator.next().await?;
    }
    Ok(locks)
}

fn damaged(key: &[u8], error: RecordError) -> ShardError {
    DamagedRecord { key: key.to_vec(), error }.into()
}

impl Peer {
    /// Looks at the region's locks.
    pub(crate) fn with_locks<T>(&self, look: impl FnOnce(&LockTable) -> T) -> T {
        look(&self.locks.table.borrow())
    }

    /// Takes over the locks that the tree has. Whoever waits for a lock looks again.
    pub(crate) fn set_locks(&self, locks: LockTable) {
        self.locks.change(|table| *table = locks);
        self.tell_all_waiting();
    }

    /// See [`LockTable::note_loss`].
    pub(crate) fn note_loss(&self, at: Timestamp) {
        self.locks.change(|table| table.note_loss(at));
    }

    /// See [`LockTable::begin_sweep`].
    pub(crate) fn begin_sweep(&self, gc_safe_point: Timestamp) -> Sweep {
        self.locks.change(|table| table.begin_sweep(gc_safe_point))
    }

    /// See [`LockTable::complete_sweep`].
    pub(crate) fn complete_sweep(&self, sweep: &Sweep) {
        self.locks.change(|table| table.complete_sweep(sweep));
    }

    /// Lets everybody look again who waits for a lock.
    pub(super) fn tell_all_waiting(&self) {
        self.locks.waiters.set(0);
        for waiting in std::mem::take(&mut *self.locks.waiting.borrow_mut()).into_values().flatten()
        {
            // The caller may have gone; ignore the error.
            let _ = waiting.send(());
        }
    }

    /// Follows the writes of an entry that is being applied.
    pub(super) fn follow_locks(&self, batch: BatchView<'_>) -> Result<(), ShardError> {
        if !is_transactional(&self.region()) {
            return Ok(());
        }
        for operation in &batch {
            match operation {
                Operation::Put { family: ColumnFamily::Lock, key, value } => {
                    let put =
                        self.locks.change(|table| table.apply_put(self.is_leader(), key, value));
                    put.map_err(|error| damaged(key, error))?;
                }
                Operation::Delete { family: ColumnFamily::Lock, key } => {
                    self.locks.change(|table| table.apply_delete(key));
                    self.tell_waiting(key);
                }
                Operation::Put { family: ColumnFamily::Default, key, value }
                    if value.len() >= LARGE_BYTES_MIN && ValueRef::split(key).is_some() =>
                {
                    self.locks.roster.values_written.update(|count| count + 1);
                }
                Operation::Delete { family: ColumnFamily::Default, key } => {
                    if let Some((_, reference)) = ValueRef::split(key) {
                        self.tree().note_deleted(reference.byte_len() as u64);
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Lets the callers look again that wait for the lock of a stored key.
    pub(crate) fn tell_waiting(&self, stored: &[u8]) {
        let waiting = self.locks.waiting.borrow_mut().remove(stored);
        for waiting in waiting.into_iter().flatten() {
            self.locks.waiters.set(self.locks.waiters.get().saturating_sub(1));
            let _ = waiting.send(());
        }
    }

    /// Whether a call waits for one of the region's locks.
    pub(crate) fn has_lock_waiters(&self) -> bool {
        self.locks.waiters.get() > 0
    }

    /// Waits until the lock of a key is gone, or may be. Returns at once if the key has none, and
    /// `false` if too many wait already.
    pub(crate) async fn wait_for_lock(&self, key: &Key) -> bool {
        if self.with_locks(|locks| locks.get(key).is_none()) {
            return true;
        }
        if self.locks.waiters.get() >= WAITERS_MAX {
            return false;
        }
        self.locks.waiters.set(self.locks.waiters.get() + 1);
        let (sender, gone) = oneshot::channel();
        self.locks.waiting.borrow_mut().entry(key.clone()).or_default().push(sender);
        // An error means that the peer was dropped: the caller looks again, and finds none.
        let _ = gone.await;
        true
    }

    /// Forgets the locks outside of the region's range, after a split.
    pub(super) fn narrow_locks(&self) {
        let end = self.region().end.clone();
        if !end.is_empty() {
            drop(self.locks.change(|table| table.split_off(&end)));
            self.tell_all_waiting();
        }
    }
}
