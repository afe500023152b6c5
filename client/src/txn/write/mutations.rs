//! Reads and changes in the terms of the wire: keys with their versions, changes with conditions.

use crate::Error;
use crate::txn::{
    Caller, Read, Snapshot, Transaction, TxnClient, TxnOptions, WaitPolicy, value_len,
};
use pinion_capnp::txn::{Found, LeasedEdit};
use pinion_runtime::compiled_once;
use pinion_txn::compute::Edit;
use pinion_txn::{Change, Condition, Key, Mutation};
use pinion_types::{Refusal, Timestamp};
use std::rc::Rc;
use std::time::Duration;

impl Snapshot {
    /// The values of keys with the timestamps of their commits, in the order of the keys.
    pub async fn versions(&self, keys: &[Key]) -> Result<Vec<Found>, Error> {
        if self.uses_gateway() {
            return self.find_at_gateway(keys).await;
        }
        if keys.len() > Read::KEYS_MAX {
            return self.find_in_regions(keys).await;
        }
        let mut read = self.find_few(keys.iter().map(|key| (key.clone(), None)).collect()).await?;
        Ok(read.take_found_in(0..keys.len()).expect("a read that has succeeded is complete"))
    }
}

impl Transaction {
    /// Like [`Snapshot::versions`], with the transaction's own writes. Their `commit_ts` is 0.
    pub async fn versions(&self, keys: Vec<Key>) -> Result<Vec<Found>, Error> {
        if self.must_enter() {
            self.enter(keys.first(), self.locking.is_pessimistic()).await?;
        }
        if self.reads_slowly() {
            self.prepare_read(&keys).await?;
        }
        self.own_or_read(keys).await
    }

    /// Like [`Self::versions`], but it takes no locks and computes nothing.
    pub(super) async fn own_or_read(&self, keys: Vec<Key>) -> Result<Vec<Found>, Error> {
        let own: Vec<_> = keys.iter().map(|key| self.own_version(key)).collect();
        let mut is_own = own.iter().map(Option::is_some);
        let mut keys = keys;
        keys.retain(|_| is_own.next() == Some(false));
        // A lock may move the snapshot meanwhile.
        let found = loop {
            let read_ts = self.read_ts();
            let found = match self.locking.versions(&keys, read_ts) {
                None => self.snapshot.versions(&keys).await?,
                Some(had) => {
                    let lacking = keys.iter().zip(&had).filter(|(_, had)| had.is_none());
                    let lacking: Vec<Key> = lacking.map(|(key, _)| key.clone()).collect();
                    filled(had, Box::pin(self.snapshot.versions(&lacking)).await?)
                }
            };
            if self.read_ts() == read_ts {
                break found;
            }
        };
        self.seen.borrow_mut().add_keys(keys);
        Ok(filled(own, found))
    }

    /// Whether a read needs more than the snapshot and the own writes.
    pub(in crate::txn) fn reads_slowly(&self) -> bool {
        self.locking.is_in_use() || !self.computed.borrow().is_empty()
    }

    #[compiled_once(?Send)]
    async fn prepare_read(&self, keys: &[Key]) -> Result<(), Error> {
        self.locking.check()?;
        if self.locking.is_pessimistic() {
            self.wait_for_locks(self.writable(keys.to_vec())).await?;
        }
        let mut computed = keys.to_vec();
        computed.retain(|key| self.computed.borrow().contains_key(key));
        self.compute_here(computed).await
    }

    pub(in crate::txn) fn own_version(&self, key: &Key) -> Option<Found> {
        version_after(self.writes.borrow().get(key)?)
    }

    /// Puts, deletes or checks a key. The commit fails unless the mutation's condition holds for
    /// the newest version that others have committed.
    ///
    /// # Errors
    /// As [`Self::put`], and for a condition on a key that the transaction has changed already.
    pub fn mutate(&self, mutation: Mutation) -> Result<(), Error> {
        if mutation.change == Change::Check {
            self.note_checked(mutation.key.clone());
        }
        self.mutate_blindly(mutation)
    }

    /// The same, but a check does not depend on the snapshot.
    pub(in crate::txn) fn mutate_blindly(&self, mutation: Mutation) -> Result<(), Error> {
        self.mutate_with(mutation, 0)
    }

    /// The same, and counts `more` bytes.
    pub(super) fn mutate_with(
        &self,
        Mutation { key, change, condition }: Mutation,
        more: usize,
    ) -> Result<(), Error> {
        let is_written = self.writes.borrow().contains_key(&key);
        if is_written && condition.is_some() {
            let text = format!("the condition on key {key:?} must come with its first change");
            return Err(Refusal::invalid(text).into());
        }
        if is_written && change == Change::Check {
            self.size.set(self.size.get().with_bytes(more)?);
            return Ok(());
        }
        let bytes = (value_len(&change), more + condition_bytes(condition.as_ref()));
        self.write(&key.caller_key_inline(), bytes, |_| change)?;
        self.conditions.borrow_mut().extend(condition.map(|condition| (key, condition)));
        Ok(())
    }

    /// Bytes of the value that the transaction has for a key, if it changes or checks the key.
    #[doc(hidden)]
    pub fn written_bytes(&self, key: &Key) -> Option<usize> {
        self.writes.borrow().get(key).map(value_len)
    }

    /// Takes the changes with their conditions, in the order of their keys.
    pub(in crate::txn) fn take_mutations(&self) -> Vec<Mutation> {
        let mut conditions = self.conditions.take();
        let whole = |(key, change)| Mutation { condition: conditions.remove(&key), key, change };
        self.writes.take().into_iter().map(whole).collect()
    }
}

/// The version that a transaction reads after a change of its own.
pub(in crate::txn) fn version_after(change: &Change) -> Option<Found> {
    let value = match change {
        Change::Put(value) => Some(value.clone()),
        Change::Delete => None,
        Change::Check => return None,
    };
    Some(Found { value, commit_ts: Timestamp::ZERO })
}

/// Fills the gaps of `some` with `rest`, in order.
fn filled(some: Vec<Option<Found>>, rest: Vec<Found>) -> Vec<Found> {
    let mut rest = rest.into_iter();
    some.into_iter().map(|found| found.or_else(|| rest.next()).unwrap_or_default()).collect()
}

/// Bytes of the value with which a condition compares.
pub(in crate::txn) fn condition_bytes(condition: Option<&Condition>) -> usize {
    if let Some(Condition::Equals(value)) = condition { value.len() } else { 0 }
}

impl TxnClient {
    /// Changes keys of any regions if all conditions hold, by a transaction that reads nothing.
    pub(crate) async fn write_all(
        &self,
        mutations: &[Mutation],
        timeout: Duration,
        lock_wait: Duration,
    ) -> Result<Timestamp, Error> {
        let edits: Vec<Edit> = mutations.iter().cloned().map(Edit::Given).collect();
        self.edit_all(&edits, timeout, lock_wait).await
    }

    /// Like [`Self::edit_all`], for a caller of a store and its user.
    pub(crate) async fn edit_for(
        &self,
        (caller, user): (Option<Rc<dyn Caller>>, &str),
        edits: &[LeasedEdit],
        timeout: Duration,
        lock_wait: Duration,
    ) -> Result<Timestamp, Error> {
        if edits.is_empty() {
            return Err(Refusal::invalid("there is nothing to change").into());
        }
        let options = TxnOptions { timeout, ..TxnOptions::default() };
        let write = async |transaction: &Transaction| {
            if transaction.wait_policy.caller.as_ref().is_some_and(|it| it.is_admitted()) {
                transaction.mark_admitted();
            }
            edits.iter().try_for_each(|edit| match edit.clone() {
                LeasedEdit { edit: Some(Edit::Given(mutation)), lease: None, .. } => {
                    transaction.mutate_blindly(mutation)
                }
                other => transaction.edit_leased(other, user),
            })
        };
        let wait_policy = WaitPolicy::until(pinion_runtime::now() + lock_wait, caller);
        Ok(self.run_until_committed(options, wait_policy, write).await?.1)
    }
}
