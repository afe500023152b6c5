//! Locks and elections. The holder has put the key of that name with a lease of its own.

use super::Lease;
use super::holder::{self, Proclamation};
use super::leader::Claim;
use crate::handle::block_on;
use crate::txn::Patience;
use crate::{
    Client, Cluster, Error, LeaseError, LeaseId, Timestamp, Transaction, TxnOptions, WatchFrom,
    WatchRange, Watcher,
};
use futures_channel::{mpsc, oneshot};
use pinion_runtime::time::timeout;
use pinion_runtime::{compiled_once, now, sleep};
use std::time::Duration;

/// The pause of a waiter after an error.
const PAUSE: Duration = Duration::from_millis(200);

/// How to take a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
#[non_exhaustive]
pub struct LockOptions {
    ttl: Duration,
    wait: Duration,
    value: Vec<u8>,
}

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

impl Default for LockOptions {
    fn default() -> Self {
        Self { ttl: Duration::from_secs(10), wait: Duration::MAX, value: Vec::new() }
    }
}

impl LockOptions {
    /// The time to live of its lease; 10 s by default. Shorter: an election among the stores may
    /// cost the lock. Longer: others wait longer for a holder that has died.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { ttl, ..self }
    }

    /// How long to wait for other holders; for ever by default. With zero there is one try.
    pub fn wait(self, wait: Duration) -> Self {
        Self { wait, ..self }
    }

    /// The value of the lock's key, such as a candidate's address; empty by default.
    pub fn value(self, value: &[u8]) -> Self {
        Self { value: value.to_vec(), ..self }
    }
}

impl Cluster {
    /// Waits until the transactional key `name` is absent, and puts it with a new lease. As an
    /// election, the key's value names the leader: others get or watch it. Waiters have no order,
    /// and outlast times in which the cluster is away. Nothing else may change the key: to break a
    /// lock, revoke its lease.
    ///
    /// # Errors
    /// [`Error::LockHeld`] if the time to wait is over.
    pub async fn lock(&self, name: &[u8], options: LockOptions) -> Result<Lock, Error> {
        Lock::acquire(self, name, options, None).await
    }
}

impl Lock {
    #[compiled_once(?Send)]
    pub(crate) async fn acquire(
        cluster: &Cluster,
        name: &[u8],
        options: LockOptions,
        client: Option<Client>,
    ) -> Result<Self, Error> {
        let grant = || Lease::hold(cluster, options.ttl, client.clone());
        let (begun, mut watcher, mut held) = (now(), None, Some(grant().await?));
        loop {
            // An error drops the lease, and so takes back a put whose outcome is unknown.
            let tried = async {
                let kept = held.take().filter(|lease| !lease.is_lost());
                let lease = if let Some(lease) = kept { lease } else { grant().await? };
                Ok((take(cluster, name, &options.value, lease.id()).await?, lease))
            };
            let (tried, left) = (tried.await, options.wait.saturating_sub(begun.elapsed()));
            match tried {
                Ok((Some(fence), lease)) => return Ok(Self::new(cluster, name, lease, fence)),
                Ok((None, lease)) if left.is_zero() => {
                    drop(lease.revoke().await);
                    return Err(Error::LockHeld(name.to_vec()));
                }
                Ok((None, lease)) => {
                    held = Some(lease);
                    let changed =
                        timeout(left.min(options.ttl), change(cluster, name, &mut watcher));
                    if let Some(Err(_)) = changed.await {
                        watcher = None;
                        sleep(PAUSE).await;
                    }
                }
                Err(error) if is_passing(&error) && !left.is_zero() => sleep(PAUSE).await,
                Err(error) => return Err(error),
            }
        }
    }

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

    /// The same for a lock of a [`Client`], blocking the thread.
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

    /// The same for a lock of a [`Client`], blocking the thread.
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

/// Puts the key if it is absent, and returns the timestamp of that commit.
async fn take(
    cluster: &Cluster,
    name: &[u8],
    value: &[u8],
    lease: LeaseId,
) -> Result<Option<Timestamp>, Error> {
    let put = async |transaction: &Transaction| match transaction.get(name).await? {
        None => transaction.put_leased(name, value, lease).map(|()| true),
        Some(_) => Ok(false),
    };
    let options = TxnOptions { timeout: cluster.options.call_timeout, ..TxnOptions::default() };
    let (is_put, commit_ts) =
        cluster.run_until_committed(options, Patience::default(), put).await?;
    Ok(is_put.then_some(commit_ts))
}

/// Waits until the key may have changed. It may have before a new watch.
async fn change(
    cluster: &Cluster,
    name: &[u8],
    watcher: &mut Option<Watcher>,
) -> Result<(), Error> {
    match watcher {
        Some(watcher) => while watcher.next().await?.events.is_empty() {},
        None => {
            let range = WatchRange::txn(name, &[name, &[0]].concat());
            *watcher = Some(cluster.watch(&range, WatchFrom::Now).await?);
        }
    }
    Ok(())
}

fn is_passing(error: &Error) -> bool {
    error.is_retryable()
        || error.is_undetermined()
        || matches!(error, Error::TimedOut { .. } | Error::Unreachable { .. } | Error::Lease(_))
}
