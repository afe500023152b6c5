//! Locks and elections. The holder has put the key of that name with a lease: one of its own, which
//! a release revokes, or a shared one, which outlives the lock.

use super::claim::Claim;
use super::holder::{self, Request};
use super::{Lease, LeaseClient, ThreadGuard};
use crate::{Error, Transaction};
use futures_channel::{mpsc, oneshot};
use std::sync::Arc;

/// A lock that is held, or an election that is won. Any thread may use it.
#[derive(Debug)]
#[must_use = "dropping a lock releases it"]
#[non_exhaustive]
pub struct Lock {
    lease: Lease,
    pub(crate) claim: Arc<Claim>,
    requests: mpsc::UnboundedSender<Request>,
}

impl Lock {
    /// The fencing number. It is larger than that of every earlier holder, so other systems can
    /// refuse the requests of those.
    pub fn fence(&self) -> u64 {
        self.claim.fence.0
    }

    /// The lock's handle of its lease. It [is lost](Lease::is_lost) when the lock is, even if a
    /// [shared lease](crate::LockOptions::lease) lives on.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// Changes the value of the lock's key, and keeps the fencing number.
    ///
    /// # Errors
    /// [`Error::Lease`] if the lock is lost. After any other error the call may be repeated.
    pub async fn proclaim(&self, value: &[u8]) -> Result<(), Error> {
        if self.lease.is_lost() {
            return Err(self.claim.lost());
        }
        let (caller, done) = oneshot::channel();
        // A task that has ended drops the caller.
        drop(self.requests.unbounded_send(Request::Proclaim(value.to_vec(), caller)));
        done.await.map_err(|_| self.claim.lost())?
    }

    /// Revokes its lease, or only deletes its key if the lease is shared.
    ///
    /// # Errors
    /// [`Error::Lease`] if the lock was lost before. If the cluster does not answer, the client
    /// goes on trying to delete the key of a shared lease.
    pub async fn release(self) -> Result<(), Error> {
        let Self { lease, claim, requests } = self;
        if claim.is_shared {
            let (caller, done) = oneshot::channel();
            // A task that has ended drops the caller.
            drop(requests.unbounded_send(Request::Release(caller)));
            let released = done.await.map_err(|_| claim.lost())?;
            // The handle has kept the lease alive until now.
            drop(lease);
            return released;
        }
        let ended = lease.end().await?;
        // An answer with no time left lists the keys that the lease had at its end.
        let was_lost = ended.left.is_zero() && !ended.keys.contains(&claim.name);
        if was_lost { Err(claim.lost()) } else { Ok(()) }
    }

    pub(super) fn new(
        leases: &LeaseClient,
        claim: Claim,
        mut lease: Lease,
        thread: Option<ThreadGuard>,
    ) -> Self {
        let claim = Arc::new(claim);
        let requests = holder::start(leases, claim.clone(), &mut lease, thread);
        Self { lease, claim, requests }
    }
}

impl Transaction {
    /// Makes the transaction commit while the lock is held, or not at all. It reads the lock's key.
    ///
    /// # Errors
    /// [`Error::Lease`] if the lock is lost. A later loss fails the commit.
    pub async fn demand_lock(&self, lock: &Lock) -> Result<(), Error> {
        lock.claim.demand(self, lock.lease.is_lost()).await
    }
}
