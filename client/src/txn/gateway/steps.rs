//! The steps in which the snapshots and transactions of a client with prefixes differ from others.

use super::{LockStep, ServerTxn, committed, page};
use crate::call::Retry;
use crate::txn::locks::unasked;
use crate::txn::{Snapshot, Transaction, TxnRange};
use crate::{Error, Timestamp, TxnRefusal};
use pinion_capnp::txn::server_txn::{Reply, Single, Source, Step};
use pinion_capnp::txn::{Found, LeasedEdit, ScanKeys, TxnPage, TxnPair};
use pinion_runtime::{compiled_once, now};
use pinion_security::{Access, Rights};
use pinion_txn::compute::Edit;
use pinion_txn::{Change, Key, Mutation};
use std::rc::Rc;
use std::time::Duration;

/// How long other stores are asked at least. One that hangs or is cut off takes all of a
/// transaction's time, although the cluster knows the outcome.
const ASK_OTHERS_MIN: Duration = Duration::from_secs(2);

impl Snapshot {
    #[compiled_once(?Send)]
    pub(in crate::txn) async fn find_at_gateway(&self, keys: &[Key]) -> Result<Vec<Found>, Error> {
        let mut retry = self.retry();
        let (found, read_ts) = match &self.server_txn {
            Some(server_txn) => server_txn.get(keys, &retry).await?,
            None => self.txns().gateway_get(keys, self.read_ts(), &mut retry).await?,
        };
        self.read_ts.update(|known| known.max(read_ts));
        Ok(found)
    }

    #[compiled_once(?Send)]
    pub(in crate::txn) async fn page_at_gateway(
        &self,
        range: &TxnRange,
        retry: &mut Retry,
    ) -> Result<TxnPage, Error> {
        let scan = ScanKeys { read_ts: self.read_ts(), ..range.0.clone() };
        Ok(page(match &self.server_txn {
            Some(server_txn) => server_txn.step(&Step::Scan(scan), retry).await?,
            None => {
                let mut source = Source::default();
                source.is_for_backup = self.txns().is_for_backup();
                self.txns().single(Single::Scan(scan, source), retry).await?
            }
        }))
    }
}

impl Transaction {
    #[compiled_once(?Send)]
    pub(in crate::txn) async fn lock_at_gateway(
        &self,
        server_txn: &ServerTxn,
        keys: Vec<Key>,
        step: LockStep,
    ) -> Result<(), Error> {
        let moved = server_txn.lock(keys, step, &self.snapshot.retry()).await?;
        self.snapshot.read_ts.update(|known| known.max(moved.unwrap_or_default()));
        Ok(())
    }

    /// Runs the transaction for somebody else, as a store does. It then takes no lock by itself on
    /// a key that these rights may not write.
    pub fn act_for(&self, rights: Rc<Rights>) {
        self.locking.rights.replace(Some(rights));
    }

    /// Those of the keys that the transaction may lock.
    pub fn writable(&self, mut keys: Vec<Key>) -> Vec<Key> {
        let own = self.snapshot.txns().router().prefixes();
        let other = self.locking.rights.borrow();
        for prefixes in
            own.as_deref().into_iter().chain(other.as_deref().and_then(Rights::prefixes))
        {
            keys.retain(|key| prefixes.has_key(Access::Write, &key.caller_key_inline()));
        }
        keys
    }

    #[compiled_once(?Send)]
    pub(in crate::txn) async fn commit_at_gateway(
        &self,
        server_txn: &ServerTxn,
    ) -> Result<Timestamp, Error> {
        self.compute_here(self.computed_and_seen()).await?;
        // The footprint needs the keys after a failure.
        let written: Vec<Key> = self.writes.borrow().keys().cloned().collect();
        if self.locking.is_pessimistic() {
            let keys = self.writable(written.clone());
            unasked(self.lock_at_gateway(server_txn, keys, LockStep::Asked).await)?;
        }
        self.footprint.borrow_mut().of_commit = written;
        let step = if self.is_serializable.get() { Step::CommitSerializable } else { Step::Commit };
        let (key, retry) = (self.changed_key(), self.snapshot.retry());
        match (server_txn.exchange(self.take_edits(server_txn), &step, &retry).await, key) {
            (Err(doubt), Some(key)) if doubt.is_undetermined() => {
                let time = retry.deadline.since(now()).max(ASK_OTHERS_MIN);
                self.find_out(key, time).await.unwrap_or(Err(doubt))
            }
            // It changes nothing, so it may run again.
            (Err(doubt), None) if doubt.is_undetermined() => {
                Err(Error::Txn(TxnRefusal::RolledBack))
            }
            (reply, _) => reply.map(committed).map_err(|error| server_txn.or_rolled_back(error)),
        }
    }

    /// Takes all that the store needs for the commit.
    fn take_edits(&self, server_txn: &ServerTxn) -> Vec<LeasedEdit> {
        let (mut computed, leases, checked) =
            (self.computed.take(), self.leasing.take(), server_txn.checked.take());
        let demand = |lease: &_| LeasedEdit { edit: None, lease: Some(*lease), is_lock: false };
        let mut edits: Vec<LeasedEdit> = leases.demanded.iter().map(demand).collect();
        for mut mutation in self.take_mutations() {
            let key = mutation.key.clone();
            if mutation.change != Change::Check && checked.contains(&key) {
                let (change, condition) = (Change::Check, mutation.condition.take());
                edits.push(Edit::Given(Mutation { key: key.clone(), change, condition }).into());
            }
            let Some(operations) = computed.remove(&key) else {
                let lease = leases.attached.get(&key).copied();
                let is_lock = leases.locks.contains(&key);
                edits.push(LeasedEdit { edit: Some(Edit::Given(mutation)), lease, is_lock });
                continue;
            };
            let edit =
                |operation| Edit::Computed(key.clone(), operation, mutation.condition.take());
            edits.extend(operations.into_iter().map(edit).map(LeasedEdit::from));
        }
        edits
    }

    pub(in crate::txn) async fn lock_free_at_gateway(
        &self,
        server_txn: &ServerTxn,
        range: &TxnRange,
    ) -> Result<Vec<TxnPair>, Error> {
        let (mut pairs, retry) = (Vec::new(), self.snapshot.retry());
        while let limit @ 1.. = range.0.limit.saturating_sub(pairs.len()) {
            let step = Step::LockFree(ScanKeys { limit, ..range.0.clone() });
            let Reply::Page(mut page, read_ts) = server_txn.step(&step, &retry).await? else {
                unreachable!("an answer is read by its method")
            };
            self.snapshot.read_ts.update(|known| known.max(read_ts));
            let is_last = page.pairs.len() < limit;
            // The store does not know the writes yet.
            page.pairs.retain(|pair| !self.writes.borrow().contains_key(&Key::new(&pair.key)));
            pairs.append(&mut page.pairs);
            if is_last {
                break;
            }
        }
        Ok(pairs)
    }
}
