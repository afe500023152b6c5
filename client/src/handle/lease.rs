//! Held leases and locks for any executor, and for programs without one.

use super::{BlockingTransaction, Client, SendTransaction, block_on, blocking_calls};
use crate::lease::ThreadGuard;
use crate::{Cluster, Error, Lease, Lock, LockOptions};
use futures_channel::oneshot;
use futures_util::future::{Either, select};
use std::pin::pin;
use std::time::Duration;

/// # Leases and locks
impl Client {
    /// Grants a lease, and keeps it alive until it is revoked or dropped. If the program dies, the
    /// lease ends after `ttl`. The cluster then deletes its keys.
    ///
    /// # Errors
    /// [`InvalidArgument`](crate::ErrorKind::InvalidArgument) unless `ttl` is between a second and
    /// 30 days.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{At, TxnOptions};
    /// use std::time::Duration;
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let lease = client.hold_lease(Duration::from_secs(10)).await?;
    /// let txn = client.begin(TxnOptions::default()).await?;
    /// txn.put_leased(b"services/web/1", b"web-1:8080", lease.id()).await?;
    /// txn.commit().await?;
    ///
    /// lease.revoke().await?;
    /// assert_eq!(client.snapshot(At::Now).await?.get(b"services/web/1").await?, None);
    /// # Ok(()) });
    /// ```
    pub async fn hold_lease(&self, ttl: Duration) -> Result<Lease, Error> {
        let thread = Some(self.thread_guard());
        let hold =
            async move |cluster: Cluster| Lease::hold(cluster.lease_client(), ttl, thread).await;
        self.without_timeout().run(hold).await
    }

    /// Waits for a lock, or to be elected. Waiters are served in the order of their arrival, and
    /// dropping the future ends the wait.
    ///
    /// The lock is the transactional key `name`, with a new or [an existing](LockOptions::lease)
    /// lease that the client keeps alive. Nothing else may change that key. A holder may be paused
    /// and lose the lock at any time, so let its transactions demand the lock.
    ///
    /// # Errors
    /// [`Error::LockHeld`] if the time of [`LockOptions::wait`] is over. By default it has no end.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{ErrorKind, LockOptions, TxnOptions};
    /// use std::time::Duration;
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let lock = client.lock(b"locks/report", LockOptions::default()).await?;
    /// let rival = client.lock(b"locks/report", LockOptions::default().wait(Duration::ZERO)).await;
    /// assert_eq!(rival.unwrap_err().kind(), ErrorKind::LockHeld);
    ///
    /// let txn = client.begin(TxnOptions::default()).await?;
    /// txn.demand_lock(&lock).await?;
    /// txn.put(b"report", b"done")?;
    /// txn.commit().await?;
    /// lock.release().await?;
    /// # Ok(()) });
    /// ```
    pub async fn lock(&self, name: &[u8], options: LockOptions) -> Result<Lock, Error> {
        let name = name.to_vec();
        let thread = Some(self.thread_guard());
        let (mut caller, taken) = oneshot::channel();
        let wait = async move |cluster: Cluster| {
            let lock = pin!(Lock::acquire(cluster.lease_client(), &name, options, thread));
            if let Either::Left((lock, _)) = select(lock, caller.cancellation()).await {
                drop(caller.send(lock));
            }
        };
        self.spawn(wait).await;
        taken.await.map_err(|_| Error::Ended)?
    }

    /// The thread ends when the last sender of its queue is dropped.
    fn thread_guard(&self) -> ThreadGuard {
        self.queue.clone()
    }
}

/// # Locks
impl SendTransaction {
    /// Makes the transaction commit while the lock is held, or not at all. It reads the lock's key.
    /// [`Client::lock`] has an example.
    ///
    /// # Errors
    /// [`Error::Lease`] if the lock is lost. A later loss fails the commit.
    pub fn demand_lock(&self, lock: &Lock) -> impl Future<Output = Result<(), Error>> {
        self.open_steps.track(async move {
            let claim = lock.claim.clone();
            let is_lost = lock.lease().is_lost();
            self.read(async move |transaction| claim.demand(transaction, is_lost).await).await
        })
    }
}

/// # Locks
impl BlockingTransaction {
    /// Like [`SendTransaction::demand_lock`], but blocks the thread.
    #[inline]
    pub fn demand_lock(&self, lock: &Lock) -> Result<(), Error> {
        block_on(self.0.demand_lock(lock))
    }
}

blocking_calls! {
    hold_lease(ttl: Duration) -> Lease;
    lock(name: &[u8], options: LockOptions) -> Lock;
}

impl Lease {
    /// Like [`Self::revoke`], for a lease of a [`Client`]. It blocks the thread.
    #[inline]
    pub fn revoke_blocking(self) -> Result<(), Error> {
        block_on(self.revoke())
    }
}

impl Lock {
    /// Like [`Self::proclaim`], for a lock of a [`Client`]. It blocks the thread.
    #[inline]
    pub fn proclaim_blocking(&self, value: &[u8]) -> Result<(), Error> {
        block_on(self.proclaim(value))
    }

    /// Like [`Self::release`], for a lock of a [`Client`]. It blocks the thread.
    #[inline]
    pub fn release_blocking(self) -> Result<(), Error> {
        block_on(self.release())
    }
}
