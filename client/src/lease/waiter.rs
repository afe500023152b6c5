//! Taking a lock. A waiter joins a queue with its lease. The first one watches the key, and puts
//! it when it is absent. A waiter whose time is over makes a last try, which passes dead waiters.

use super::leader::version;
use super::lock_queues::{IsFirst, LockTicket, PAUSE, is_first_for_try};
use super::{Lease, Lock};
use crate::txn::WaitPolicy;
use crate::{
    At, Client, Cluster, Error, ErrorCode, LeaseError, LeaseId, Timestamp, Transaction, TxnOptions,
    WatchFrom, WatchRange, Watcher,
};
use futures_util::future::select;
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, compiled_once, now, sleep};
use pinion_txn::lease::TTL_MAX;
use std::pin::pin;
use std::time::Duration;

/// How to take a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
#[non_exhaustive]
pub struct LockOptions {
    ttl: Duration,
    wait: Option<Duration>,
    value: Vec<u8>,
}

impl Default for LockOptions {
    fn default() -> Self {
        Self { ttl: Duration::from_secs(10), wait: None, value: Vec::new() }
    }
}

impl LockOptions {
    /// The time to live of its lease; 10 s by default. Shorter: an election among the stores may
    /// cost the lock. Longer: others wait longer for a holder that has died.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { ttl, ..self }
    }

    /// How long to wait for other holders; for ever by default. With zero there is one try,
    /// which passes waiters that have not asked for 2 s. A wait that runs out ends with such a try.
    /// A wait that is given also covers a cluster that does not answer at first.
    pub fn wait(self, wait: Duration) -> Self {
        Self { wait: Some(wait), ..self }
    }

    /// The value of the lock's key, such as a candidate's address; empty by default.
    pub fn value(self, value: &[u8]) -> Self {
        Self { value: value.to_vec(), ..self }
    }
}

/// Why a caller did not get a lock in its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LockObstacle {
    /// The lock's key exists.
    Holder,
    /// The key is absent, and an earlier waiter is in the queue.
    Waiters,
}

/// The fencing number of a lock that was taken, or why it was not.
type Tried = Result<Timestamp, LockObstacle>;

impl Cluster {
    /// Waits until the transactional key `name` is absent, and puts it with a new lease. As an
    /// election, the key's value names the leader: others get or watch it. Waiters are served in
    /// the order of their arrival, and outlast times in which the cluster is away. Nothing else may
    /// change the key: to break a lock, revoke its lease.
    ///
    /// # Errors
    /// [`Error::LockHeld`] if the time to wait is over.
    pub async fn lock(&self, name: &[u8], options: LockOptions) -> Result<Lock, Error> {
        Lock::acquire(self, name, options, None).await
    }

    /// Like [`Self::lock`], but it returns the cause in the place of [`Error::LockHeld`].
    #[doc(hidden)]
    pub async fn lock_or_obstacle(
        &self,
        name: &[u8],
        options: LockOptions,
    ) -> Result<Result<Lock, LockObstacle>, Error> {
        Lock::wait_for(self, name, options, None).await
    }
}

impl Lock {
    pub(crate) async fn acquire(
        cluster: &Cluster,
        name: &[u8],
        options: LockOptions,
        client: Option<Client>,
    ) -> Result<Self, Error> {
        let lock = Self::wait_for(cluster, name, options, client).await?;
        lock.map_err(|_| Error::LockHeld(name.to_vec()))
    }

    #[compiled_once(?Send)]
    async fn wait_for(
        cluster: &Cluster,
        name: &[u8],
        options: LockOptions,
        client: Option<Client>,
    ) -> Result<Result<Self, LockObstacle>, Error> {
        let waiter = Waiter { cluster, name, options, client, begun: now() };
        let mut lease = waiter.grant(waiter.options.wait.is_some()).await?;
        loop {
            match waiter.wait_in_queue(&lease).await {
                Ok(Ok(fence)) => return Ok(Ok(Self::new(cluster, name, lease, fence))),
                Ok(Err(obstacle)) => {
                    drop(lease.revoke().await);
                    return Ok(Err(obstacle));
                }
                // Dropping the lease takes back a put whose outcome is unknown.
                Err(error) if is_passing(&error) && !waiter.left().is_zero() => drop(lease),
                Err(error) => return Err(error),
            }
            sleep(PAUSE).await;
            lease = waiter.grant(true).await?;
        }
    }
}

/// One caller's attempts to take a lock.
struct Waiter<'a> {
    cluster: &'a Cluster,
    name: &'a [u8],
    options: LockOptions,
    client: Option<Client>,
    begun: Instant,
}

impl Waiter<'_> {
    fn left(&self) -> Duration {
        self.options.wait.unwrap_or(Duration::MAX).saturating_sub(self.begun.elapsed())
    }

    /// The first try has its whole time. Later ones end with the wait.
    async fn grant(&self, retries: bool) -> Result<Lease, Error> {
        let hold = || Lease::hold(self.cluster, self.options.ttl, self.client.clone());
        let mut granted = hold().await;
        while retries && granted.as_ref().is_err_and(is_passing) && !self.left().is_zero() {
            let again = async {
                sleep(PAUSE).await;
                hold().await
            };
            granted = timeout(self.left().min(TTL_MAX), again).await.unwrap_or(granted);
        }
        granted
    }

    /// Returns an obstacle only when the wait is over.
    async fn wait_in_queue(&self, lease: &Lease) -> Result<Tried, Error> {
        let (ticket, mut watcher) = (LockTicket::new(self.cluster, self.name, lease.id()), None);
        let is_due =
            |is_first: &IsFirst| is_first.as_ref().map_or_else(|it| !keeps_lease(it), |it| *it);
        loop {
            timeout(
                self.left().min(TTL_MAX),
                select(pin!(ticket.wait_for(is_due)), pin!(lease.lost())),
            )
            .await;
            let tried = match ticket.wait_for(|_| true).await {
                Ok(false) if self.left().is_zero() => Box::pin(self.last_try(lease.id())).await,
                Err(error) if self.left().is_zero() => return Err(error),
                _ if lease.is_lost() => return Err(LeaseError::Ended(lease.id()).into()),
                Ok(false) => continue,
                Ok(true) => take(self.cluster, self.name, &self.options.value, lease.id()).await,
                Err(error) => Err(error),
            };
            match tried {
                _ if self.left().is_zero() => return tried,
                Ok(Err(_)) => {
                    let changed = change(self.cluster, self.name, &mut watcher);
                    if let Some(Err(_)) = timeout(self.left().min(self.options.ttl), changed).await
                    {
                        watcher = None;
                        sleep(PAUSE).await;
                    }
                }
                Err(error) if keeps_lease(&error) => sleep(PAUSE).await,
                tried => return tried,
            }
        }
    }

    /// Takes a free lock if all earlier waiters have stopped asking for it.
    async fn last_try(&self, lease: LeaseId) -> Result<Tried, Error> {
        if version(self.cluster, self.name, At::Now).await?.value.is_some() {
            return Ok(Err(LockObstacle::Holder));
        }
        if !is_first_for_try(self.cluster, self.name, lease).await? {
            return Ok(Err(LockObstacle::Waiters));
        }
        take(self.cluster, self.name, &self.options.value, lease).await
    }
}

/// Puts the key if it is absent. The fencing number is the timestamp of that commit.
async fn take(
    cluster: &Cluster,
    name: &[u8],
    value: &[u8],
    lease: LeaseId,
) -> Result<Tried, Error> {
    let put = async |transaction: &Transaction| match transaction.get(name).await? {
        None => transaction.put_leased(name, value, lease).map(|()| true),
        Some(_) => Ok(false),
    };
    let options = TxnOptions { timeout: cluster.options.call_timeout, ..TxnOptions::default() };
    let (is_put, commit_ts) =
        cluster.run_until_committed(options, WaitPolicy::default(), put).await?;
    Ok(is_put.then_some(commit_ts).ok_or(LockObstacle::Holder))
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

/// Whether nothing was put, and a later try with the same lease may succeed.
fn keeps_lease(error: &Error) -> bool {
    error.is_retryable()
        || error.kind() == crate::ErrorKind::TooOld
        || matches!(error, Error::TimedOut { .. } | Error::Unreachable { .. })
}

/// Whether a later try with a new lease may succeed.
fn is_passing(error: &Error) -> bool {
    match error {
        Error::Lease(_) => true,
        // A store of 0.5.0 grants the first lease only when all stores have answered.
        _ if error.code() == Some(ErrorCode::LeasesNotReady) => true,
        _ => keeps_lease(error) || error.is_undetermined(),
    }
}

#[cfg(test)]
mod tests {
    use super::{Error, is_passing, keeps_lease};
    use pinion_types::Refusal;

    #[test]
    fn a_waiter_asks_for_a_new_lease_while_leases_are_not_ready() {
        let why = "the first lease needs all stores";
        let not_ready = Error::Refused(Refusal::LeasesNotReady(why.to_owned()));
        assert!(is_passing(&not_ready));
        assert!(!keeps_lease(&not_ready));
        // On the wire, only the code tells the two refusals apart.
        assert!(!is_passing(&Error::Refused(Refusal::invalid(why))));
    }
}
