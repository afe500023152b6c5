//! Changes that the store computes from a key's newest value.
//!
//! A transaction that reads such a key must see the result, and must commit what it has seen. So it
//! computes the value itself from its snapshot, and the key becomes an ordinary put.

use super::limits::check_value;
use crate::Error;
use crate::txn::Transaction;
use pinion_runtime::compiled_once;
use pinion_txn::compute::{self, Edit, Operation};
use pinion_txn::{Change, Key, Mutation};
use std::collections::BTreeMap;
use std::ops::Bound;

/// Bytes that an operation counts with, besides its operand.
const OPERATION_BYTES: usize = 128;

impl Transaction {
    /// Lets the store compute a key's value from its newest one, when the transaction commits. If
    /// the transaction does not read the key, others' changes of it are no conflict.
    ///
    /// # Errors
    /// As [`Self::put`]. [`Error::Compute`] comes from the commit or from a read of the key, and at
    /// once if the transaction has put or deleted the key.
    pub fn compute(&self, key: &[u8], operation: Operation) -> Result<(), Error> {
        self.edit(Edit::Computed(Key::new(key), operation, None))
    }

    /// Does what [`Self::mutate`] or [`Self::compute`] does.
    ///
    /// # Errors
    /// As these.
    pub fn edit(&self, edit: Edit) -> Result<(), Error> {
        let (key, operation, condition) = match edit {
            Edit::Given(mutation) => return self.mutate(mutation),
            Edit::Computed(key, operation, condition) => (key, operation, condition),
        };
        if let Some(own) = self.own_version(&key) {
            let value = compute::apply(&key, own.value.as_deref(), &[operation])?;
            return self.mutate(Mutation { key, change: Change::Put(value), condition });
        }
        check_value(operation.byte_len())?;
        let bytes = operation.byte_len() + OPERATION_BYTES;
        self.mutate_with(Mutation { key: key.clone(), change: Change::Check, condition }, bytes)?;
        self.save_for_scans(&key, None);
        self.computed.borrow_mut().entry(key).or_default().push(operation);
        Ok(())
    }

    /// Turns the computed changes of these keys into puts.
    #[compiled_once(?Send)]
    pub(in crate::txn) async fn compute_here(&self, keys: Vec<Key>) -> Result<(), Error> {
        if keys.is_empty() {
            return Ok(());
        }
        for (key, found) in keys.iter().zip(self.own_or_read(keys.clone()).await?) {
            let operations = self.computed.borrow().get(key).cloned();
            if let Some(operations) = operations {
                let value = compute::apply(key, found.value.as_deref(), &operations)?;
                self.mutate(Mutation::new(key.clone(), Change::Put(value)))?;
            }
        }
        Ok(())
    }

    /// The keys with computed changes that the transaction may have read before.
    pub(in crate::txn) fn computed_and_seen(&self) -> Vec<Key> {
        let (computed, seen) = (self.computed.borrow(), self.seen.borrow());
        let mut keys: Vec<Key> =
            computed.keys().filter(|key| seen.keys().contains(*key)).cloned().collect();
        keys.extend(seen.ranges().iter().flat_map(|(start, end)| within(&computed, start, end)));
        keys
    }

    /// Bytes that the computed changes of a key count with.
    pub(in crate::txn) fn operation_bytes(&self, key: &Key) -> usize {
        let bytes = |operation: &Operation| operation.byte_len() + OPERATION_BYTES;
        self.computed.borrow().get(key).map_or(0, |operations| operations.iter().map(bytes).sum())
    }
}

/// The keys of a map within a range of callers' keys.
pub(in crate::txn) fn within<T>(map: &BTreeMap<Key, T>, start: &[u8], end: &[u8]) -> Vec<Key> {
    let end = if end.is_empty() { Bound::Unbounded } else { Bound::Excluded(end.max(start)) };
    let range = (Bound::Included(Key::new(start)), end.map(Key::new));
    map.range(range).map(|(key, _)| key.clone()).collect()
}
