//! Held leases and locks for any executor, and for programs without one.

use super::{Blocking, Client, block_on};
use crate::{Error, Lease, Lock, LockOptions};
use futures_channel::oneshot;
use futures_util::future::{Either, select};
use std::pin::pin;
use std::time::Duration;

impl Client {
    /// Grants a lease and keeps it alive; see [`Cluster::hold_lease`](crate::Cluster::hold_lease).
    pub async fn hold_lease(&self, ttl: Duration) -> Result<Lease, Error> {
        let client = Some(self.clone());
        self.run(async move |cluster| Lease::hold(&cluster, ttl, client).await).await
    }

    /// Waits for a lock, or to be elected; see [`Cluster::lock`](crate::Cluster::lock). Dropping
    /// the future ends the wait.
    pub async fn lock(&self, name: &[u8], options: LockOptions) -> Result<Lock, Error> {
        let (name, client) = (name.to_vec(), Some(self.clone()));
        let (mut caller, taken) = oneshot::channel();
        let wait = async move |cluster| {
            let lock = pin!(Lock::acquire(&cluster, &name, options, client));
            if let Either::Left((lock, _)) = select(lock, caller.cancellation()).await {
                drop(caller.send(lock));
            }
        };
        self.spawn(wait).await;
        taken.await.map_err(|_| Error::Ended)?
    }
}

impl Blocking<'_> {
    /// Grants a lease and keeps it alive; see [`Client::hold_lease`].
    pub fn hold_lease(&self, ttl: Duration) -> Result<Lease, Error> {
        block_on(self.0.hold_lease(ttl))
    }

    /// Waits for a lock, or to be elected; see [`Client::lock`].
    pub fn lock(&self, name: &[u8], options: LockOptions) -> Result<Lock, Error> {
        block_on(self.0.lock(name, options))
    }
}
