//! Changes of one region's keys in one request, without a transaction.

use crate::Error;
use crate::call::NewWork;
use crate::routing::Failure;
use crate::txn::batches::Commit;
use crate::txn::leases::of_record_form;
use crate::txn::{TxnClient, TxnOptions, is_alive, value_len};
use bytes::Bytes;
use pinion_capnp::Client as Connection;
use pinion_capnp::txn::{AtomicWrite, InRegion};
use pinion_txn::compute::{Edit, Operation};
use pinion_txn::lock_queue::PESSIMISTIC_TTL_MS;
use pinion_txn::{Change, Condition, Key, Mutation, command};
use pinion_types::{Refusal, Timestamp, TxnRefusal};
use std::time::Duration;

/// Changes of keys, and conditions on them, all or nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes(Vec<Edit>);

impl Changes {
    /// Gives a key a value.
    #[must_use]
    pub fn put(self, key: &[u8], value: &[u8]) -> Self {
        self.with(key, Change::Put(Bytes::copy_from_slice(value)), None)
    }

    /// Deletes a key.
    #[must_use]
    pub fn delete(self, key: &[u8]) -> Self {
        self.with(key, Change::Delete, None)
    }

    /// Gives a key a value if a condition on it holds.
    #[must_use]
    pub fn put_if(self, condition: Condition, key: &[u8], value: &[u8]) -> Self {
        self.with(key, Change::Put(Bytes::copy_from_slice(value)), Some(condition))
    }

    /// Deletes a key if a condition on it holds.
    #[must_use]
    pub fn delete_if(self, condition: Condition, key: &[u8]) -> Self {
        self.with(key, Change::Delete, Some(condition))
    }

    /// Demands that a condition holds on a key that stays as it is.
    #[must_use]
    pub fn check(self, condition: Condition, key: &[u8]) -> Self {
        self.with(key, Change::Check, Some(condition))
    }

    fn with(mut self, key: &[u8], change: Change, condition: Option<Condition>) -> Self {
        self.0.push(Edit::Given(Mutation { key: Key::new(key), change, condition }));
        self
    }

    /// Lets the store compute a key's value from its newest one.
    #[must_use]
    pub fn compute(mut self, key: &[u8], operation: Operation) -> Self {
        self.0.push(Edit::Computed(Key::new(key), operation, None));
        self
    }

    pub(crate) fn size_bytes(&self) -> usize {
        let bytes = |edit: &Edit| match edit {
            Edit::Given(it) => it.key.stored().len() + value_len(&it.change),
            Edit::Computed(key, operation, _) => key.stored().len() + operation.byte_len(),
        };
        self.0.iter().map(bytes).sum()
    }

    /// The changes if all are given; otherwise they are the error.
    pub(in crate::txn) fn given(self) -> Result<Vec<Mutation>, Vec<Edit>> {
        if self.0.iter().any(|edit| matches!(edit, Edit::Computed(..))) {
            return Err(self.0);
        }
        let given = |edit| if let Edit::Given(mutation) = edit { Some(mutation) } else { None };
        Ok(self.0.into_iter().filter_map(given).collect())
    }

    pub(in crate::txn) fn into_edits(self) -> Vec<Edit> {
        self.0
    }
}

impl TxnClient {
    /// Changes keys of one region without a transaction, if all conditions hold.
    pub(crate) async fn atomic_write(&self, changes: Changes) -> Result<Timestamp, Error> {
        let timeout = self.calls.timeout();
        let mutations = match self.for_leader(changes) {
            Ok(mutations) => Mutation::normalized(mutations).map_err(Error::from_txn)?,
            Err(edits) => return Box::pin(self.edit_all(&edits, timeout, timeout)).await,
        };
        let Some(first) = mutations.first() else {
            return Err(Refusal::invalid("there is nothing to change").into());
        };
        // Only a transaction can tell a user's key from the record of a lease.
        if of_record_form(mutations.iter().map(|it| &it.key)).next().is_some() {
            let written = Box::pin(self.write_all(&mutations, timeout, timeout)).await;
            return written.map_err(|error| without_transaction(error, timeout));
        }
        let stored = first.key.stored().to_vec();
        let mut retry = self.calls.retry();
        loop {
            let command = command::AtomicWrite {
                observed_ts: self.inner.clocks.observed(),
                mutations: mutations.clone(),
            };
            let outcome = match self.router().locate(&stored).await {
                Err(failure) => Err(failure),
                Ok(entry)
                    if !command
                        .mutations
                        .iter()
                        .all(|there| entry.region.contains(there.key.stored())) =>
                {
                    return Err(Error::SeveralRegions);
                }
                Ok(entry) => {
                    let work = NewWork::write(Commit::bytes_of(&mutations));
                    let admitted = self.calls.admit(&entry, work, &retry).await?;
                    let header = self.txn_header(&entry, &retry, TxnOptions::default().lock_wait);
                    let call: AtomicWrite = InRegion { header, command };
                    let ask = async |connection: &Connection| connection.ask_txn(&call).await;
                    // The write has no start timestamp to identify it, so it must not be sent
                    // twice.
                    let outcome = self.calls.at_leader(&entry, true, &retry, ask).await;
                    outcome.inspect(|_| admitted.answer(retry.time()))
                }
            };
            match outcome {
                Ok(Ok(commit_ts)) => {
                    self.inner.clocks.observe(commit_ts);
                    return Ok(commit_ts);
                }
                _ if needs_transaction(&outcome, &mutations) => {
                    let left = retry.deadline.since(pinion_runtime::now());
                    let written = Box::pin(self.write_all(&mutations, left, timeout)).await;
                    return written.map_err(|error| without_transaction(error, timeout));
                }
                Ok(Err(TxnRefusal::Locked(lock))) => {
                    let fate = self.get_past(&lock, None, &mut retry).await?;
                    if is_alive(fate) {
                        self.wait_for(&lock, &mut retry).await?;
                    }
                }
                Ok(Err(refusal)) => return Err(Error::from_txn(refusal)),
                Err(failure) => retry.after(failure).await?,
            }
        }
    }
}

/// Whether a transaction may succeed where an atomic write was refused.
fn needs_transaction(
    outcome: &Result<Result<Timestamp, TxnRefusal>, Failure>,
    mutations: &[Mutation],
) -> bool {
    match outcome {
        // A transaction keeps its position in the queue for the key.
        Ok(Err(TxnRefusal::Locked(lock))) => lock.ttl_ms == PESSIMISTIC_TTL_MS,
        // It passes a quota if it deletes more than it writes.
        Err(Failure::Final(error)) => {
            error.quota().is_some() && mutations.iter().any(|it| it.change == Change::Delete)
        }
        _ => false,
    }
}

/// The error of a transaction, for a caller who has not asked for one.
fn without_transaction(error: Error, after: Duration) -> Error {
    match error {
        Error::TxnUndetermined { .. } => Error::Undetermined(Refusal::Undetermined.into()),
        error if error.is_retryable() => {
            let last = error.limit_pause().map(|retry_after| Refusal::RateLimited { retry_after });
            let last = last.unwrap_or_else(|| Refusal::invalid(error.to_string()));
            Error::TimedOut { after, last: last.into() }
        }
        other => other,
    }
}
