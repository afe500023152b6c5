//! The value of a lock: reading it with the fencing number, and changing it.

use super::LeaseClient;
use super::claim::Claim;
use crate::txn::{At, Snapshot, Transaction, TxnClient, TxnOptions};
use crate::{Error, LeaseId};
use bytes::Bytes;
use pinion_capnp::txn::Found;
use pinion_runtime::compiled_once;
use pinion_txn::Key;

/// The holder of a lock, as others see it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leader {
    /// The value with which it has taken the lock, or that it has proclaimed last.
    pub value: Bytes,
    /// Its [fencing number](crate::Lock::fence).
    pub fence: u64,
}

impl LeaseClient {
    /// Like [`crate::Lock::proclaim`], for a caller that has only the lease's id. Returns false if
    /// the key does not belong to the lease.
    pub(crate) async fn proclaim(
        &self,
        name: &[u8],
        lease: LeaseId,
        value: &[u8],
    ) -> Result<bool, Error> {
        let found = version(self.txns(), name, At::Now).await?;
        let claim = Claim::new(name, lease, found.commit_ts);
        if found.value.is_none() || !claim.is_member(self.txns(), found.commit_ts).await? {
            // A transaction that only demands the lease tells why it cannot be used.
            let demand = async |transaction: &Transaction| {
                transaction.demand_lease(lease);
                Ok(false)
            };
            let timeout = self.calls().timeout();
            return self
                .txns()
                .transact(TxnOptions { timeout, ..TxnOptions::default() }, demand)
                .await;
        }
        claim.proclaim(self.txns(), value).await
    }
}

impl Transaction {
    /// The holder of a lock in the snapshot. [Check](Self::check) the key to commit only under it.
    pub async fn leader(&self, name: &[u8]) -> Result<Option<Leader>, Error> {
        // The read may move the snapshot. A user with prefixes gets fence records only outside it.
        self.get(name).await?;
        let snapshot = self.txns().snapshot(At::Timestamp(self.read_ts())).await?;
        snapshot.for_begun_work().leader(name).await
    }
}

impl Snapshot {
    /// The holder of a lock. A watcher of the key reads this at an event's `commit_ts`.
    pub async fn leader(&self, name: &[u8]) -> Result<Option<Leader>, Error> {
        let Found { value, commit_ts } = self.versions(&[Key::new(name)]).await?.remove(0);
        let Some(value) = value else { return Ok(None) };
        Ok(Some(Leader { value, fence: self.fence(name, commit_ts).await? }))
    }
}

#[compiled_once(?Send)]
pub(crate) async fn version(txns: &TxnClient, key: &[u8], at: At) -> Result<Found, Error> {
    Ok(txns.snapshot(at).await?.for_begun_work().versions(&[Key::new(key)]).await?.remove(0))
}
