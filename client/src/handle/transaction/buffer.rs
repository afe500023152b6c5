//! Writes on their way from the caller's thread to a transaction on the client's thread.
//!
//! The limits are checked here, so that a write fails at once or not at all. The client's thread
//! empties the buffer itself: writes that travelled with a call would be lost if it was dropped.

#![expect(clippy::disallowed_types, reason = "neither of the two threads is a store's core")]

use crate::txn::Size;
use crate::{Error, Transaction, TxnRange};
use pinion_txn::{Change, Key, Mutation};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

type SetOption = Box<dyn FnOnce(&Transaction) + Send>;

/// Clones share the writes.
#[derive(Clone, Default)]
pub(super) struct Buffer(Arc<Mutex<Writes>>);

#[derive(Default)]
struct Writes {
    /// Changes that the transaction does not have yet.
    changes: BTreeMap<Key, Change>,
    /// Checked keys that the transaction does not count as read yet.
    checked: BTreeSet<Key>,
    /// Bytes of the value of every key written so far, moved or not.
    sizes: BTreeMap<Key, usize>,
    size: Size,
    /// Options that the transaction does not have yet, and scans with the changes before them.
    options: Vec<SetOption>,
}

impl Buffer {
    /// The buffer that has the writes of a draft.
    pub(super) fn with(mutations: Vec<Mutation>) -> Self {
        let mut writes = Writes::default();
        for Mutation { key, change, .. } in mutations {
            writes.insert(&key.caller_key_inline(), change).expect("a draft is within the limits");
        }
        Self(Arc::new(Mutex::new(writes)))
    }

    /// Puts, deletes or checks a key. A check replaces nothing.
    pub(super) fn write(&self, key: &[u8], change: Change) -> Result<(), Error> {
        if change != Change::Check {
            return self.lock().insert(key, change);
        }
        let (checked, mut writes) = (Key::new(key), self.lock());
        if !writes.sizes.contains_key(&checked) {
            writes.insert(key, Change::Check)?;
        }
        writes.checked.insert(checked);
        Ok(())
    }

    pub(super) fn set(&self, option: impl FnOnce(&Transaction) + Send + 'static) {
        self.lock().options.push(Box::new(option));
    }

    /// Begins a scan after the changes so far, and returns the range of its first page.
    pub(super) fn begin_scan(&self, range: TxnRange) -> TxnRange {
        let (range, begin) = range.into_scan();
        let mut writes = self.lock();
        let changes = take(&mut writes.changes);
        writes.options.push(Box::new(move |transaction| {
            transaction.take_over(changes);
            begin(transaction);
        }));
        range
    }

    /// Moves the waiting writes into the transaction.
    pub(super) fn move_to(&self, transaction: &Transaction) {
        let (changes, checked) = {
            let mut writes = self.lock();
            writes.options.drain(..).for_each(|set| set(transaction));
            (take(&mut writes.changes), take(&mut writes.checked))
        };
        transaction.take_over(changes);
        for key in checked {
            transaction.note_checked(key);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Writes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Writes {
    fn insert(&mut self, key: &[u8], change: Change) -> Result<(), Error> {
        let (bytes, stored) = (change.value().map_or(0, <[u8]>::len), Key::new(key));
        self.size = self.size.with_write(key, self.sizes.get(&stored).copied(), bytes)?;
        self.sizes.insert(stored.clone(), bytes);
        self.changes.insert(stored, change);
        Ok(())
    }
}
