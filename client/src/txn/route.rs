//! Decides for each kind of call whether the client routes it, or leaves it to a gateway.
//!
//! A client with prefixes is *confined*: it gets no `TxnKv`, so a store runs its transactions. Its
//! rights can change while it runs, so each call decides anew. A transaction that has begun at a
//! store stays there: its steps follow the `server_txn` of its snapshot.

use super::batches::Core;
use super::gateway::{ServerTxn, committed};
use super::{Changes, RecordVisibility, Snapshot, Transaction, TxnClient, TxnOptions};
use crate::call::Retry;
use crate::routing::Entry;
use crate::{Error, Timestamp, TxnRefusal};
use pinion_capnp::interface::Method;
use pinion_capnp::txn::server_txn::{Reply, Single};
use pinion_capnp::txn::{LeasedEdit, Leases, TxnKv, TxnReport};
use pinion_runtime::{Instant, compiled_once, now};
use pinion_txn::compute::Edit;
use pinion_txn::lease::LeaseState;
use pinion_txn::{Key, Mutation};
use std::rc::Rc;
use std::time::Duration;

impl TxnClient {
    /// Begins a transaction. A store that runs it is told of the deadline.
    pub(crate) async fn begin_until(
        &self,
        options: TxnOptions,
        deadline: Option<Instant>,
    ) -> Result<Transaction, Error> {
        let (server_txn, start_ts) = match self.router().is_confined() {
            true => {
                ServerTxn::begin(self, &options, deadline).await.map(|(it, ts)| (Some(it), ts))?
            }
            false => {
                let deadline = deadline.unwrap_or_else(|| now() + options.timeout);
                (None, self.timestamp_until(deadline).await?)
            }
        };
        let mut transaction = self.transaction_at(start_ts, options);
        transaction.snapshot.server_txn = server_txn.map(Box::new);
        Ok(transaction)
    }

    /// Whether a transaction may begin as a [`Draft`](super::Draft), whose steps the client routes.
    pub(crate) fn takes_drafts(&self) -> bool {
        !self.router().is_confined() && !self.calls.asks_leaders()
    }

    /// The core that has to admit a transaction for a key, with the key's region. A gateway's own
    /// core has done so already.
    pub(super) fn admitting_core(&self, key: &Key) -> Option<(Core, Rc<Entry>)> {
        let entry = self.router().cache().find(key.stored())?;
        // Timeouts put a leader in doubt, which must not end its admission.
        let store = entry.last_leader()?;
        let core = (store, self.router().store_list().core_of(store, entry.region.id));
        (self.router().own_core() != Some(core)).then_some((core, entry))
    }

    /// Whether the first try of a transaction may take its timestamp at its first step. A gateway
    /// takes no timestamp before its own core has admitted the transaction.
    pub(super) fn defers_snapshots(&self) -> bool {
        !self.router().is_confined() && self.router().own_store().is_none()
    }

    /// A timestamp that is issued after this call. A gateway gives one with a read of no keys.
    pub(super) async fn timestamp_until(&self, deadline: Instant) -> Result<Timestamp, Error> {
        if self.router().is_confined() {
            let mut retry = self.calls.retry();
            return Ok(Box::pin(self.gateway_get(&[], Timestamp::ZERO, &mut retry)).await?.1);
        }
        self.first_of(1, deadline).await
    }

    /// Like [`Self::write_all`], with changes that the store computes.
    pub(crate) async fn edit_all(
        &self,
        edits: &[Edit],
        timeout: Duration,
        lock_wait: Duration,
    ) -> Result<Timestamp, Error> {
        if self.router().is_confined() && !edits.is_empty() {
            let call = Single::AtomicEdit(edits.to_vec());
            return Box::pin(self.single(call, &mut Retry::new(timeout))).await.map(committed);
        }
        let edits: Vec<LeasedEdit> = edits.iter().cloned().map(LeasedEdit::from).collect();
        self.edit_for((None, ""), &edits, timeout, lock_wait).await
    }

    /// The changes of an atomic write if the client sends them to their region's leader. Otherwise
    /// they are the error, and go to [`Self::edit_all`].
    pub(super) fn for_leader(&self, changes: Changes) -> Result<Vec<Mutation>, Vec<Edit>> {
        if self.router().is_confined() { Err(changes.into_edits()) } else { changes.given() }
    }

    /// Finds out within `time` whether a transaction that changes `key` is committed.
    #[compiled_once(?Send)]
    pub(super) async fn outcome_within(
        &self,
        start_ts: Timestamp,
        key: Key,
        time: Duration,
    ) -> Result<Option<Timestamp>, Error> {
        let mut retry = Retry::until(time, now() + time);
        if !self.router().is_confined() {
            let outcome =
                self.router().timer().until(retry.deadline, self.outcome_at(start_ts, key, retry));
            return outcome.await.unwrap_or(Err(Error::timed_out(time)));
        }
        match self.single(Single::Outcome(start_ts, key), &mut retry).await {
            Ok(Reply::Committed(commit_ts)) => Ok(Some(commit_ts)),
            Ok(_) => unreachable!("an answer is read by its method"),
            Err(Error::Txn(TxnRefusal::RolledBack)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// How many of these ascending transactional keys are in the region of the first one, as far as
    /// this client knows.
    pub(crate) async fn count_in_first_region(&self, keys: &[&[u8]]) -> Option<usize> {
        let first = Key::new(keys.first().filter(|_| !self.router().is_confined())?);
        let entry = self.router().locate(first.stored()).await.ok()?;
        Some(keys.partition_point(|key| entry.region.contains(Key::new(key).stored())))
    }

    /// Makes a call at the lease keeper. `to_single` wraps it for a gateway.
    pub(crate) async fn lease_states<C>(
        &self,
        call: &C,
        to_single: fn(C) -> Single,
    ) -> Result<Vec<LeaseState>, Error>
    where
        C: Method<TxnKv, Answer = Result<Leases, TxnRefusal>> + Clone,
    {
        let Leases(states) = match self.router().is_confined() {
            false => self.calls.ask_scheduler(call).await?.map_err(Error::from_txn)?,
            true => match self.single(to_single(call.clone()), &mut self.calls.retry()).await? {
                Reply::Leases(leases) => leases,
                _ => unreachable!("an answer is read by its method"),
            },
        };
        Ok(states)
    }

    pub(super) fn shown(&self) -> RecordVisibility {
        if self.sees_no_records() { RecordVisibility::Nothing } else { self.shown }
    }

    /// Whether the store that reads for the client hides the records of leases from it.
    pub(super) fn sees_no_records(&self) -> bool {
        self.router().is_confined() && !self.is_for_backup()
    }

    /// The report in the header of a call. A store counts the transactions of its own client
    /// itself, so the leader must not.
    #[inline]
    pub(super) fn new_report(&self) -> TxnReport {
        TxnReport { is_counted: self.router().own_store().is_some(), ..TxnReport::default() }
    }
}

impl Snapshot {
    /// Whether a store does its reads.
    pub(super) fn uses_gateway(&self) -> bool {
        self.server_txn.is_some() || self.txns().router().is_confined()
    }
}
