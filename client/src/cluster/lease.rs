//! Watches, leases and locks.

use super::{Cluster, delegate};
use crate::{
    At, Caller, Error, Leader, Lease, Lock, LockInfo, LockObstacle, LockOptions, WatchFrom,
    WatchRange, Watcher,
};
use pinion_txn::lease::backlog::{Attempt, Cursor, Obstacle};
use pinion_txn::lease::wait_queue::QueueCall;
use pinion_txn::lease::{LeaseAction, LeaseCall, LeaseError, LeaseId, LeaseInfo, LeaseState};
use std::rc::Rc;
use std::time::Duration;

impl Cluster {
    delegate! {
        awaiting:

        /// Begins to watch a range of keys. With [`WatchFrom::Now`], every change that is made
        /// after this returns is delivered.
        ///
        /// # Errors
        /// [`Refusal::InvalidArgument`](crate::Refusal::InvalidArgument) for a position of another
        /// range or cluster.
        watches.watch(range: &WatchRange, from: WatchFrom) -> Result<Watcher, Error>;

        /// Grants a lease of a second to 30 days. It ends unless [`Self::keep_alive`] prolongs it;
        /// [`Self::hold_lease`] does that by itself.
        lease_client.grant_lease(ttl: Duration) -> Result<LeaseId, Error>;

        /// Prolongs leases, and returns their states in the same order. Each that lives has its
        /// time to live from when this call began, unless it is revoked.
        lease_client.keep_alive(ids: &[LeaseId])
            -> Result<Vec<Result<LeaseInfo, LeaseError>>, Error>;

        /// Ends a lease and deletes its keys.
        ///
        /// # Errors
        /// [`Error::Lease`] if it has ended before and its keys are gone, or if it is another
        /// user's. After [`Error::Undetermined`] it may have ended with keys left. The call may be
        /// repeated.
        lease_client.revoke_lease(id: LeaseId) -> Result<(), Error>;

        /// The lease to which a key belongs, among those that the client may use. It searches them
        /// all.
        lease_client.lease_of(key: &[u8]) -> Result<Option<LeaseInfo>, Error>;

        /// A lease with its keys. Beyond 1,024 keys, they are not those of one moment.
        lease_client.describe_lease(id: LeaseId) -> Result<LeaseInfo, Error>;

        /// The leases that the client may use, without their keys: a user's own, and all for an
        /// administrator.
        lease_client.leases() -> Result<Vec<LeaseInfo>, Error>;

        /// Returns a state for each waiter, or none if the keeper has too many queues to add one.
        #[doc(hidden)]
        lease_client.queue_call(call: QueueCall) -> Result<Vec<LeaseState>, Error>;

        /// Like [`crate::Lock::proclaim`], for a caller that has only the lease's id. Returns false
        /// if the key does not belong to the lease.
        #[doc(hidden)]
        lease_client.proclaim(name: &[u8], lease: LeaseId, value: &[u8]) -> Result<bool, Error>;

        /// The lock that a commit has on a key.
        #[doc(hidden)]
        lease_client.prewritten_lock(key: &[u8], timeout: Duration)
            -> Result<Option<LockInfo>, Error>;

        /// Fails if a key's region does not answer, or a commit under way has the key. It spends no
        /// time on an obstacle that `is_known`.
        #[doc(hidden)]
        lease_client.check_way(key: &[u8], attempt: Attempt, is_known: &dyn Fn(Obstacle) -> bool)
            -> Result<(), Obstacle>;

        /// Deletes keys and remaining records of a lease that has ended, in one transaction. Only a
        /// try in `AttemptClass::Queued` waits for locks. If members are left, it returns the
        /// `cursor` for the next try.
        #[doc(hidden)]
        lease_client.try_delete_lease_keys(
            attempt: Attempt, cursor: &Cursor, is_known: &dyn Fn(Obstacle) -> bool
        ) -> Result<Option<Cursor>, Obstacle>;

        /// Does a call about leases for its user. A store passes the `caller` that it serves.
        #[doc(hidden)]
        lease_client.lease_call(caller: Option<Rc<dyn Caller>>, call: LeaseCall)
            -> Result<Vec<LeaseState>, Error>;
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

    /// Finds the leaders of the timestamps and of the leases' records. A new keeper does so first,
    /// because the cached ones may have failed together with the former keeper.
    #[doc(hidden)]
    pub async fn find_leaders_of_leases(&self) {
        self.leases.find_leaders_of_leases().await;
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
