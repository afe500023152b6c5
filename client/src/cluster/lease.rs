//! Watches, leases and locks.

use super::Cluster;
use crate::error::Error;
use crate::lease::{Leader, Lease, Lock, LockObstacle, LockOptions};
use crate::txn::{At, Caller};
use crate::watch::Watcher;
use pinion_capnp::watch::{WatchFrom, WatchRange};
use pinion_txn::lease::backlog::{Attempt, Cursor, Obstacle};
use pinion_txn::lease::wait_queue::QueueCall;
use pinion_txn::lease::{LeaseAction, LeaseCall, LeaseError, LeaseId, LeaseInfo, LeaseState};
use pinion_types::LockInfo;
use std::rc::Rc;
use std::time::Duration;

impl Cluster {
    /// Begins to watch a range of keys. With [`WatchFrom::Now`], every change that is made after
    /// this returns is delivered.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] for a position of another range or cluster.
    pub async fn watch(&self, range: &WatchRange, from: WatchFrom) -> Result<Watcher, Error> {
        self.watches().watch(range, from).await
    }

    /// Grants a lease of a second to 30 days. It ends unless [`Self::keep_alive`] prolongs it;
    /// [`Self::hold_lease`] does that by itself.
    pub async fn grant_lease(&self, ttl: Duration) -> Result<LeaseId, Error> {
        self.leases.grant_lease(ttl).await
    }

    /// Prolongs leases, and returns their states in the same order. Each that lives has its time
    /// to live from when this call began, unless it is revoked.
    pub async fn keep_alive(
        &self,
        ids: &[LeaseId],
    ) -> Result<Vec<Result<LeaseInfo, LeaseError>>, Error> {
        self.leases.keep_alive(ids).await
    }

    /// Ends a lease and deletes its keys.
    ///
    /// # Errors
    /// [`Error::Lease`] if it has ended before and its keys are gone, or if it is another user's.
    /// After [`Error::Undetermined`] it may have ended with keys left. The call may be repeated.
    pub async fn revoke_lease(&self, id: LeaseId) -> Result<(), Error> {
        self.leases.revoke_lease(id).await
    }

    /// The lease to which a key belongs, among those that the client may use. It searches them all.
    pub async fn lease_of(&self, key: &[u8]) -> Result<Option<LeaseInfo>, Error> {
        self.leases.lease_of(key).await
    }

    /// A lease with its keys. Beyond 1,024 keys, they are not those of one moment.
    pub async fn describe_lease(&self, id: LeaseId) -> Result<LeaseInfo, Error> {
        self.leases.describe_lease(id).await
    }

    /// The leases that the client may use, without their keys: a user's own, and all for an
    /// administrator.
    pub async fn leases(&self) -> Result<Vec<LeaseInfo>, Error> {
        self.leases.leases().await
    }

    /// Grants a lease of a second to 30 days, and prolongs it after each third of that time.
    pub async fn hold_lease(&self, ttl: Duration) -> Result<Lease, Error> {
        Lease::hold(&self.leases, ttl, None).await
    }

    /// The present holder of a lock.
    pub async fn leader(&self, name: &[u8]) -> Result<Option<Leader>, Error> {
        self.snapshot(At::Now).await?.leader(name).await
    }

    /// Reads whether the key of a lock is still this holder's, as the lock does once a second.
    pub async fn holds_lock(&self, lock: &Lock) -> Result<bool, Error> {
        lock.claim.holds(self.txns()).await
    }

    /// Waits until the transactional key `name` is absent, and puts it with a lease. As an
    /// election, the key's value names the leader: others get or watch it. Waiters are served in
    /// the order of their arrival, and outlast times in which the cluster is away. Nothing else may
    /// change the key: to break a lock, revoke its lease.
    ///
    /// # Errors
    /// [`Error::LockHeld`] if the time to wait is over.
    pub async fn lock(&self, name: &[u8], options: LockOptions) -> Result<Lock, Error> {
        Lock::acquire(&self.leases, name, options, None).await
    }

    /// Makes the keeper read the records of leases anew, after a restore has written some.
    #[doc(hidden)]
    pub async fn reload_leases(&self) -> Result<(), Error> {
        self.leases.own_leases(LeaseAction::Reload).await.map(drop)
    }

    /// Returns a state for each waiter, or none if the keeper has too many queues to add one.
    #[doc(hidden)]
    pub async fn queue_call(&self, call: QueueCall) -> Result<Vec<LeaseState>, Error> {
        self.leases.queue_call(call).await
    }

    /// Finds the leaders of the timestamps and of the leases' records. A new keeper does so first,
    /// because the cached ones may have failed together with the former keeper.
    #[doc(hidden)]
    pub async fn find_leaders_of_leases(&self) {
        self.leases.find_leaders_of_leases().await;
    }

    /// Like [`crate::Lock::proclaim`], for a caller that has only the lease's id. Returns false if
    /// the key does not belong to the lease.
    #[doc(hidden)]
    pub async fn proclaim(&self, name: &[u8], lease: LeaseId, value: &[u8]) -> Result<bool, Error> {
        self.leases.proclaim(name, lease, value).await
    }

    /// The lock that a commit has on a key.
    #[doc(hidden)]
    pub async fn prewritten_lock(
        &self,
        key: &[u8],
        timeout: Duration,
    ) -> Result<Option<LockInfo>, Error> {
        self.leases.prewritten_lock(key, timeout).await
    }

    /// Fails if a key's region does not answer, or a commit under way has the key. It spends no
    /// time on an obstacle that `is_known`.
    #[doc(hidden)]
    pub async fn check_way(
        &self,
        key: &[u8],
        attempt: Attempt,
        is_known: &dyn Fn(Obstacle) -> bool,
    ) -> Result<(), Obstacle> {
        self.leases.check_way(key, attempt, is_known).await
    }

    /// Deletes keys and remaining records of a lease that has ended, in one transaction.
    /// Only a try in [`AttemptClass::Queued`] waits for locks. If members are left, it returns the
    /// `cursor` for the next try.
    #[doc(hidden)]
    pub async fn try_delete_lease_keys(
        &self,
        attempt: Attempt,
        cursor: &Cursor,
        is_known: &dyn Fn(Obstacle) -> bool,
    ) -> Result<Option<Cursor>, Obstacle> {
        self.leases.try_delete_lease_keys(attempt, cursor, is_known).await
    }

    /// Does a call about leases for its user. A store passes the `caller` that it serves.
    #[doc(hidden)]
    pub async fn lease_call(
        &self,
        caller: Option<Rc<dyn Caller>>,
        call: LeaseCall,
    ) -> Result<Vec<LeaseState>, Error> {
        self.leases.lease_call(caller, call).await
    }

    /// Like [`Self::lock`], but it returns the cause in the place of [`Error::LockHeld`].
    #[doc(hidden)]
    pub async fn lock_or_obstacle(
        &self,
        name: &[u8],
        options: LockOptions,
    ) -> Result<Result<Lock, LockObstacle>, Error> {
        Lock::wait_for(&self.leases, name, options, None).await
    }
}
