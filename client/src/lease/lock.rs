//! Locks and elections. The holder has put the key of that name with a lease of its own.

use super::Lease;
use super::holder::{self, Proclamation};
use super::leader::Claim;
use crate::handle::block_on;
use crate::{Cluster, Error, LeaseError, Timestamp};
use futures_channel::{mpsc, oneshot};

/// A lock that is held, or an election that is won. Any thread may use it.
#[derive(Debug)]
#[must_use = "dropping a lock releases it"]
#[non_exhaustive]
pub struct Lock {
    lease: Lease,
    fence: Timestamp,
    name: Vec<u8>,
    proclamations: mpsc::UnboundedSender<Proclamation>,
}

impl Lock {
    /// The fencing number. It is larger than that of every earlier holder, so other systems can
    /// refuse the requests of those.
    pub fn fence(&self) -> u64 {
        self.fence.0
    }

    /// The lock's lease. A transaction that demands it commits before any later holder's.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// Changes the value of the lock's key, and keeps the fencing number.
    ///
    /// # Errors
    /// [`Error::Lease`] if the lock is lost. After any other error the call may be repeated.
    pub async fn proclaim(&self, value: &[u8]) -> Result<(), Error> {
        let ((caller, done), lost) = (oneshot::channel(), LeaseError::Ended(self.lease.id()));
        if self.lease.is_lost() {
            return Err(lost.into());
        }
        self.proclamations.unbounded_send((value.to_vec(), caller)).map_err(|_| lost)?;
        done.await.map_err(|_| lost)?
    }

    /// The same for a lock of a [`Client`](crate::Client), blocking the thread.
    #[inline]
    pub fn proclaim_blocking(&self, value: &[u8]) -> Result<(), Error> {
        block_on(self.proclaim(value))
    }

    /// Revokes its lease. [`Error::Lease`] says that the lock was lost before.
    pub async fn release(self) -> Result<(), Error> {
        let ended = self.lease.end().await?;
        // An answer with no time left lists the keys that the lease had at its end.
        let was_lost = ended.left.is_zero() && !ended.keys.contains(&self.name);
        if was_lost { Err(LeaseError::Ended(ended.id).into()) } else { Ok(()) }
    }

    /// The same for a lock of a [`Client`](crate::Client), blocking the thread.
    #[inline]
    pub fn release_blocking(self) -> Result<(), Error> {
        block_on(self.release())
    }

    /// The lock whose key was put with `lease` by the commit at `fence`.
    pub(super) fn new(cluster: &Cluster, name: &[u8], mut lease: Lease, fence: Timestamp) -> Self {
        let claim = Claim { name: name.to_vec(), lease: lease.id(), version: fence };
        let proclamations = holder::start(cluster, claim, &mut lease);
        Self { lease, fence, name: name.to_vec(), proclamations }
    }
}
