//! A holder's claim to the key of a lock: whether it still holds, and changes on that condition.
//!
//! A lease of the lock's own names its holder. A shared lease does not, because its other callers
//! may take the same lock, so there the fencing number does. Nothing here lists a lease's keys.
//!
//! To demand a lock is to read and check its key. A condition on the key's version would fail for
//! good after a proclamation.

use super::leader::version;
use crate::txn::{At, Transaction, TxnClient, TxnOptions, WaitPolicy};
use crate::{Error, Timestamp, TxnRefusal};
use bytes::Bytes;
use pinion_capnp::txn::{Found, LeasedEdit};
use pinion_runtime::{compiled_once, now};
use pinion_txn::compute::Edit;
use pinion_txn::lease::record::Record;
use pinion_txn::lease::{KEY_BYTES_MAX, LeaseError, LeaseId, fence};
use pinion_txn::{Change, Condition, Key, Mutation};
use std::sync::atomic::{AtomicU64, Ordering};

/// Versions of a lock's key that its holder searches for a deletion at most.
const VERSIONS_MAX: usize = 16;

/// A lock's key and the lease with which it was put. Any thread may use it.
#[derive(Debug)]
pub(crate) struct Claim {
    pub(super) name: Vec<u8>,
    pub(super) lease: LeaseId,
    pub(super) fence: Timestamp,
    /// Whether the lease existed before the lock, and outlives it.
    pub(super) is_shared: bool,
    /// The newest version of the key that is known to be this holder's.
    version: AtomicU64,
}

impl Claim {
    /// The claim of the holder whose commit at `fence` has put the key with a lease of its own.
    pub(super) fn new(name: &[u8], lease: LeaseId, fence: Timestamp) -> Self {
        Self { name: name.to_vec(), lease, fence, is_shared: false, version: fence.0.into() }
    }

    /// The same with an existing lease.
    pub(super) fn shared(name: &[u8], lease: LeaseId, fence: Timestamp) -> Self {
        Self { is_shared: true, ..Self::new(name, lease, fence) }
    }

    /// The error that reports the loss of the lock.
    pub(super) fn lost(&self) -> Error {
        let kind = if self.is_shared { LeaseError::LockLost } else { LeaseError::Ended };
        kind(self.lease).into()
    }

    pub(super) fn is_unchanged(&self, found: &Found) -> bool {
        found.value.is_some() && found.commit_ts == self.version()
    }

    /// Whether the lock is still held. Its key may have a newer version than the known one.
    #[compiled_once(?Send)]
    pub(crate) async fn holds(&self, txns: &TxnClient) -> Result<bool, Error> {
        let snapshot = txns.snapshot(At::Now).await?.for_begun_work();
        let found = snapshot.versions(&[Key::new(&self.name)]).await?.remove(0);
        if found.value.is_none() || found.commit_ts <= self.version() {
            return Ok(found.value.is_some());
        }
        let holds = if self.is_shared {
            snapshot.fence(&self.name, found.commit_ts).await? == self.fence.0
        } else {
            !self.was_deleted(txns, found.commit_ts).await?
                && self.is_member(txns, found.commit_ts).await?
        };
        if holds {
            self.advance(found.commit_ts);
        }
        Ok(holds)
    }

    /// Makes the transaction commit while the lock is held, or not at all.
    #[compiled_once(?Send)]
    pub(crate) async fn demand(
        &self,
        transaction: &Transaction,
        is_lost: bool,
    ) -> Result<(), Error> {
        let verified = if is_lost { Err(self.lost()) } else { self.verify(transaction).await };
        // The second lease is never granted, so a caller that ignores the error cannot commit.
        transaction.demand_lease(if verified.is_ok() { self.lease } else { fence::LEASE });
        verified
    }

    async fn verify(&self, transaction: &Transaction) -> Result<(), Error> {
        // Unlike a condition, this lets the transaction run again after a proclamation.
        transaction.check(&self.name)?;
        let found = transaction.versions(vec![Key::new(&self.name)]).await?.remove(0);
        let holds = self.is_unchanged(&found) || self.holds(transaction.txns()).await?;
        if holds { Ok(()) } else { Err(self.lost()) }
    }

    /// Changes the value. Returns false if the lock is lost.
    pub(super) async fn proclaim(&self, txns: &TxnClient, value: &[u8]) -> Result<bool, Error> {
        self.change(txns, Change::Put(Bytes::copy_from_slice(value))).await
    }

    /// Deletes the key, and never that of a later holder. Returns false if the lock is lost.
    pub(super) async fn delete(&self, txns: &TxnClient) -> Result<bool, Error> {
        match self.change(txns, Change::Delete).await {
            Err(Error::Lease(_)) => Ok(false),
            deleted => deleted,
        }
    }

    #[compiled_once(?Send)]
    async fn change(&self, txns: &TxnClient, change: Change) -> Result<bool, Error> {
        let retry = txns.calls().retry();
        let attached = matches!(change, Change::Put(_)).then_some(self.lease);
        while now() < retry.deadline {
            let write = async |transaction: &Transaction| {
                let edit = Some(Edit::Given(Mutation {
                    key: Key::new(&self.name),
                    change: change.clone(),
                    condition: Some(Condition::UnchangedSince(self.version())),
                }));
                transaction.demand_lease(self.lease);
                transaction.edit_leased(LeasedEdit { edit, lease: attached, is_lock: false }, "")
            };
            let timeout = retry.deadline.since(now());
            let options = TxnOptions { timeout, ..TxnOptions::default() };
            match txns.run_until_committed(options, WaitPolicy::default(), write).await {
                Err(Error::Txn(TxnRefusal::ConditionFailed(_))) => {}
                Err(error) => return Err(error),
                Ok(((), commit_ts)) => {
                    if attached.is_some() {
                        self.advance(commit_ts);
                    }
                    return Ok(true);
                }
            }
            if !self.holds(txns).await? {
                return Ok(false);
            }
        }
        Err(Error::timed_out(retry.timeout))
    }

    /// Whether others could take the lock between the known version and a later one.
    async fn was_deleted(&self, txns: &TxnClient, mut later: Timestamp) -> Result<bool, Error> {
        for _ in 0..VERSIONS_MAX {
            let before = At::Timestamp(Timestamp(later.0.saturating_sub(1)));
            match version(txns, &self.name, before).await {
                Err(Error::Txn(TxnRefusal::TooOld(_))) => break,
                Ok(earlier) if earlier.commit_ts <= self.version() => break,
                Ok(Found { value: None, .. }) => return Ok(true),
                earlier => later = earlier?.commit_ts,
            }
        }
        Ok(false)
    }

    /// Whether this version of the key, or a later one, was put with the lease.
    pub(super) async fn is_member(&self, txns: &TxnClient, put: Timestamp) -> Result<bool, Error> {
        if self.name.len() > KEY_BYTES_MAX {
            return Ok(false);
        }
        let member = version(txns, &Record::Member(self.lease, &self.name).key(), At::Now).await?;
        Ok(member.value.is_some() && member.commit_ts >= put)
    }

    fn version(&self) -> Timestamp {
        Timestamp(self.version.load(Ordering::SeqCst))
    }

    /// Notes a version, unless a concurrent call has noted a later one.
    fn advance(&self, version: Timestamp) {
        self.version.fetch_max(version.0, Ordering::SeqCst);
    }
}
