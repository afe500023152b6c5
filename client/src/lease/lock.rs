//! Locks and elections. The holder has put the key of that name with a lease of its own.

use super::Lease;
use crate::{Error, Timestamp};

/// A lock that is held, or an election that is won. Any thread may use it.
#[derive(Debug)]
#[must_use = "dropping a lock releases it"]
#[non_exhaustive]
pub struct Lock {
    pub(super) lease: Lease,
    pub(super) fence: Timestamp,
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

    /// Revokes its lease. [`Error::Lease`] says that the lock was lost before.
    pub async fn release(self) -> Result<(), Error> {
        self.lease.revoke().await
    }

    /// The same for a lock of a [`Client`], blocking the thread.
    pub fn release_blocking(self) -> Result<(), Error> {
        self.lease.revoke_blocking()
    }
}
