//! The value of a lock: reading it with the fencing number, and changing it.

use crate::handle::handles;
use crate::txn::WaitPolicy;
use crate::{At, Cluster, Error, LeaseId, Snapshot, Transaction, TxnOptions};
use bytes::Bytes;
use pinion_capnp::txn::{Found, LeasedEdit};
use pinion_runtime::{compiled_once, now};
use pinion_txn::compute::Edit;
use pinion_txn::lease::{KEY_BYTES_MAX, fence};
use pinion_txn::{Change, Condition, Key, Mutation};
use pinion_types::{Timestamp, TxnRefusal};

/// Versions of a lock's key that its holder searches for a deletion at most.
const VERSIONS_MAX: usize = 16;

/// The holder of a lock, as others see it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leader {
    /// The value with which it has taken the lock, or that it has proclaimed last.
    pub value: Bytes,
    /// Its [fencing number](crate::Lock::fence).
    pub fence: u64,
}

/// A lock's key and the lease with which it was put.
pub(super) struct Claim {
    pub(super) name: Vec<u8>,
    pub(super) lease: LeaseId,
    /// The newest version of the key that is known to belong to the lease.
    pub(super) version: Timestamp,
}

handles! {
    //! # Elections

    /// Returns the present holder of a lock, or `None` if it is free.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::LockOptions;
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let lock = client.lock(b"primary", LockOptions::default().value(b"db-1:5432")).await?;
    /// let leader = client.leader(b"primary").await?.unwrap();
    /// assert_eq!((leader.value, leader.fence), ("db-1:5432".into(), lock.fence()));
    /// # Ok(()) });
    /// ```
    leader(name: &[u8] => name.to_vec(), &name) -> Option<Leader>;
}

impl Cluster {
    /// The present holder of a lock.
    pub async fn leader(&self, name: &[u8]) -> Result<Option<Leader>, Error> {
        self.snapshot(At::Now).await?.leader(name).await
    }

    /// Like [`crate::Lock::proclaim`], for a caller that has only the lease's id. Returns false if
    /// the key does not belong to the lease.
    #[doc(hidden)]
    pub async fn proclaim(&self, name: &[u8], lease: LeaseId, value: &[u8]) -> Result<bool, Error> {
        let version = version(self, name, At::Now).await?.commit_ts;
        let mut claim = Claim { name: name.to_vec(), lease, version };
        Ok(claim.is_member(self).await? && claim.proclaim(self, value).await?)
    }
}

impl Snapshot {
    /// The holder of a lock. A watcher of the key reads this at an event's `commit_ts`.
    pub async fn leader(&self, name: &[u8]) -> Result<Option<Leader>, Error> {
        let Found { value, commit_ts } = self.versions(&[Key::new(name)]).await?.remove(0);
        let Some(value) = value else { return Ok(None) };
        Ok(Some(Leader { value, fence: self.fence(name, commit_ts).await? }))
    }

    /// The fencing number of a lock whose key has this version.
    pub(crate) async fn fence(&self, name: &[u8], version: Timestamp) -> Result<u64, Error> {
        if name.len() > KEY_BYTES_MAX {
            return Ok(version.0);
        }
        let record = self.versions(&[Key::new(&fence::key(name))]).await?.remove(0);
        let value = record.value.filter(|_| record.commit_ts >= version);
        Ok(value.and_then(|value| fence::decode(&value)).unwrap_or(version.0))
    }
}

impl Claim {
    /// Whether the lock is still held, now that its key was found so. The holder may have put the
    /// key with the lease again, but others could take the lock if it was absent in between.
    #[compiled_once(?Send)]
    pub(super) async fn holds(&mut self, cluster: &Cluster, found: Found) -> Result<bool, Error> {
        if found.value.is_none() || found.commit_ts == self.version {
            return Ok(found.value.is_some());
        }
        let mut later = found.commit_ts;
        for _ in 0..VERSIONS_MAX {
            let before = At::Timestamp(Timestamp(later.0.saturating_sub(1)));
            match version(cluster, &self.name, before).await {
                Err(Error::Txn(TxnRefusal::TooOld(_))) => break,
                Ok(earlier) if earlier.commit_ts <= self.version => break,
                Ok(Found { value: None, .. }) => return Ok(false),
                earlier => later = earlier?.commit_ts,
            }
        }
        let is_member = self.is_member(cluster).await?;
        if is_member {
            self.version = found.commit_ts;
        }
        Ok(is_member)
    }

    /// Changes the value. Returns false if the key has left the lease.
    #[compiled_once(?Send)]
    pub(super) async fn proclaim(
        &mut self,
        cluster: &Cluster,
        value: &[u8],
    ) -> Result<bool, Error> {
        let retry = cluster.retry();
        while now() < retry.deadline {
            let put = async |transaction: &Transaction| {
                let edit = Some(Edit::Given(Mutation {
                    key: Key::new(&self.name),
                    change: Change::Put(Bytes::copy_from_slice(value)),
                    condition: Some(Condition::UnchangedSince(self.version)),
                }));
                transaction.edit_leased(LeasedEdit { edit, lease: Some(self.lease) }, "")
            };
            let timeout = retry.deadline.since(now());
            let options = TxnOptions { timeout, ..TxnOptions::default() };
            match cluster.run_until_committed(options, WaitPolicy::default(), put).await {
                Err(Error::Txn(TxnRefusal::ConditionFailed(_))) => {}
                committed => {
                    self.version = committed?.1;
                    return Ok(true);
                }
            }
            let found = version(cluster, &self.name, At::Now).await?;
            if !self.holds(cluster, found).await? {
                return Ok(false);
            }
        }
        Err(Error::timed_out(retry.timeout))
    }

    async fn is_member(&self, cluster: &Cluster) -> Result<bool, Error> {
        Ok(cluster.describe_lease(self.lease).await?.keys.contains(&self.name))
    }
}

#[compiled_once(?Send)]
pub(super) async fn version(cluster: &Cluster, key: &[u8], at: At) -> Result<Found, Error> {
    Ok(cluster.snapshot(at).await?.for_begun_work().versions(&[Key::new(key)]).await?.remove(0))
}
