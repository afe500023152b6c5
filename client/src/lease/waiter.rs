//! Taking a lock. A waiter joins a queue with its lease. The first one watches the key, and puts
//! it when it is absent. A waiter whose time is over makes a last try, which passes dead waiters.
//!
//! A waiter for a lock with a shared lease also queues with a new lease, and revokes that when its
//! wait ends. So the age of the shared lease does not count, and each caller has a position.

use super::claim::Claim;
use super::held::Origin;
use super::leader::version;
use super::lock_queues::{IsFirst, LockTicket, PAUSE, is_first_for_try};
use super::release::Cleanup;
use super::{Lease, LeaseClient, Lock, ThreadGuard};
use crate::txn::{At, Transaction, TxnOptions, WaitPolicy};
use crate::{Error, ErrorKind, Refusal, Timestamp, WatchFrom, WatchRange, Watcher};
use futures_channel::oneshot;
use futures_util::future::{Either, select};
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, compiled_once, now, sleep, spawn};
use pinion_txn::lease::{LeaseError, LeaseId, TTL_MAX};
use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

/// The default time to live of a waiter's lease.
const TTL: Duration = Duration::from_secs(10);
/// How long a caller waits for the revocation of a lease that was only its position in the queue.
const REVOCATION_WAIT_MAX: Duration = Duration::from_millis(500);

/// How to take a lock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
#[non_exhaustive]
pub struct LockOptions {
    ttl: Option<Duration>,
    lease: Option<LeaseId>,
    wait: Option<Duration>,
    value: Vec<u8>,
}

impl LockOptions {
    /// The time to live of its lease; 10 s by default. Shorter: an election among the stores may
    /// cost the lock. Longer: others wait longer for a holder that has died.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { ttl: Some(ttl), ..self }
    }

    /// Puts the key with this existing lease, such as a session's, and not with a new one. The lock
    /// keeps the lease alive while it waits or is held, and never revokes it. It also excludes the
    /// lease's other callers. It cannot have a [`ttl`](Self::ttl) of its own.
    pub fn lease(self, lease: LeaseId) -> Self {
        Self { lease: Some(lease), ..self }
    }

    /// How long to wait for other holders; for ever by default. With zero there is one try,
    /// which passes waiters that have not asked for 2 s. A wait that runs out ends with such a try.
    /// The wait goes on while the cluster is away.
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

impl Lock {
    pub(crate) async fn acquire(
        leases: &LeaseClient,
        name: &[u8],
        options: LockOptions,
        thread: Option<ThreadGuard>,
    ) -> Result<Self, Error> {
        let lock = Self::wait_for(leases, name, options, thread).await?;
        lock.map_err(|_| Error::LockHeld(name.to_vec()))
    }

    #[compiled_once(?Send)]
    pub(crate) async fn wait_for(
        leases: &LeaseClient,
        name: &[u8],
        options: LockOptions,
        thread: Option<ThreadGuard>,
    ) -> Result<Result<Self, LockObstacle>, Error> {
        if options.ttl.is_some() && options.lease.is_some() {
            let why = "a lock with an existing lease has that lease's time to live, and no other";
            return Err(Refusal::invalid(why).into());
        }
        let waiter = Waiter { leases, name, options, thread, begun: now() };
        if let Some(shared) = waiter.options.lease {
            return Box::pin(waiter.acquire_shared(shared)).await;
        }
        let (lease, tried) = waiter.queue().await?;
        match tried {
            Ok(fence) => {
                Ok(Ok(Self::new(leases, Claim::new(name, lease.id(), fence), lease, None)))
            }
            Err(obstacle) => {
                drop(lease.revoke().await);
                Ok(Err(obstacle))
            }
        }
    }
}

/// One caller's attempts to take a lock.
struct Waiter<'a> {
    leases: &'a LeaseClient,
    name: &'a [u8],
    options: LockOptions,
    thread: Option<ThreadGuard>,
    begun: Instant,
}

impl Waiter<'_> {
    fn left(&self) -> Duration {
        self.options.wait.unwrap_or(Duration::MAX).saturating_sub(self.begun.elapsed())
    }

    fn ttl(&self) -> Duration {
        self.options.ttl.unwrap_or(TTL)
    }

    /// Whether the wait goes on after an error. Nothing replaces a shared lease that has ended.
    fn outlasts(&self, error: &Error) -> bool {
        let is_final = matches!(error, Error::Lease(it) if Some(it.id()) == self.options.lease);
        !is_final && is_passing(error) && !self.left().is_zero()
    }

    async fn acquire_shared(&self, id: LeaseId) -> Result<Result<Lock, LockObstacle>, Error> {
        let shared = self.hold(Origin::Join(id)).await?;
        let (position, tried) = match select(pin!(self.queue()), pin!(shared.lost())).await {
            Either::Left((queued, _)) => queued?,
            Either::Right(_) => return Err(LeaseError::Ended(id).into()),
        };
        let claim = tried.map(|fence| Claim::shared(self.name, id, fence));
        let lock = claim.map(|claim| Lock::new(self.leases, claim, shared, self.thread.clone()));
        // The caller's next try must not find this lease in the queue.
        drop(timeout(REVOCATION_WAIT_MAX, position.revoke()).await);
        Ok(lock)
    }

    /// Waits with one lease after another, and returns the last one.
    #[compiled_once(?Send)]
    async fn queue(&self) -> Result<(Lease, Tried), Error> {
        loop {
            let lease = self.hold(Origin::Grant(self.ttl())).await?;
            match self.wait_in_queue(&lease).await {
                Ok(tried) => return Ok((lease, tried)),
                // Dropping the lease takes back its put whose outcome is unknown.
                Err(error) if self.outlasts(&error) => drop(lease),
                Err(error) => return Err(error),
            }
            sleep(PAUSE).await;
        }
    }

    /// The first try has its whole time. Later ones end with the wait.
    async fn hold(&self, origin: Origin) -> Result<Lease, Error> {
        let hold = || Lease::open(self.leases, origin, self.thread.clone());
        let mut granted = hold().await;
        while granted.as_ref().is_err_and(|error| self.outlasts(error)) {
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
        let (ticket, mut watcher) = (LockTicket::new(self.leases, self.name, lease.id()), None);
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
                Ok(true) => self.take(lease.id()).await,
                Err(error) => Err(error),
            };
            match tried {
                _ if self.left().is_zero() => return tried,
                Ok(Err(_)) => {
                    let changed = change(self.leases, self.name, &mut watcher);
                    if let Some(Err(_)) = timeout(self.left().min(self.ttl()), changed).await {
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
        if version(self.leases.txns(), self.name, At::Now).await?.value.is_some() {
            return Ok(Err(LockObstacle::Holder));
        }
        if !is_first_for_try(self.leases, self.name, lease).await? {
            return Ok(Err(LockObstacle::Waiters));
        }
        self.take(lease).await
    }

    /// Puts the key with the shared lease, or else with the waiter's own.
    async fn take(&self, own: LeaseId) -> Result<Tried, Error> {
        let Some(shared) = self.options.lease else {
            return put(self.leases, self.name, &self.options.value, own, &Cell::default()).await;
        };
        let leases = self.leases.clone();
        let name = self.name.to_vec();
        let value = self.options.value.clone();
        let cleanup = Cleanup::new(leases.txns(), self.thread.clone());
        let (caller, answer) = oneshot::channel();
        let (accept, accepted) = oneshot::channel();
        // A task of its own goes on when the caller's future is dropped.
        drop(spawn(async move {
            let start_ts = Cell::default();
            let tried = put(&leases, &name, &value, shared, &start_ts).await;
            let has_failed = tried.is_err();
            drop(caller.send(tried));
            if let Some(start_ts) = start_ts.get()
                && (has_failed || accepted.await.is_err())
            {
                cleanup.take_back(&name, shared, start_ts).await;
            }
        }));
        let tried = answer.await.map_err(|_| Error::Ended)?;
        // The task has ended if it has put nothing.
        let _ = accept.send(());
        tried
    }
}

/// Puts the key if it is absent. The fencing number is the timestamp of that commit. `start_ts`
/// gets the start of the last try that was about to commit.
#[compiled_once(?Send)]
async fn put(
    leases: &LeaseClient,
    name: &[u8],
    value: &[u8],
    lease: LeaseId,
    start_ts: &Cell<Option<Timestamp>>,
) -> Result<Tried, Error> {
    let put = async |transaction: &Transaction| {
        if transaction.get(name).await?.is_some() {
            return Ok(false);
        }
        transaction.put_lock(name, value, lease)?;
        start_ts.set(Some(transaction.start_ts()));
        Ok(true)
    };
    let options = TxnOptions { timeout: leases.calls().timeout(), ..TxnOptions::default() };
    let (is_put, commit_ts) =
        leases.txns().run_until_committed(options, WaitPolicy::default(), put).await?;
    Ok(is_put.then_some(commit_ts).ok_or(LockObstacle::Holder))
}

/// Waits until the key may have changed. It may have before a new watch.
async fn change(
    leases: &LeaseClient,
    name: &[u8],
    watcher: &mut Option<Watcher>,
) -> Result<(), Error> {
    match watcher {
        Some(watcher) => while watcher.next().await?.events.is_empty() {},
        None => {
            let range = WatchRange::txn(name, &[name, &[0]].concat());
            *watcher = Some(leases.watches.watch(&range, WatchFrom::Now).await?);
        }
    }
    Ok(())
}

/// Whether nothing was put, and a later try with the same lease may succeed.
fn keeps_lease(error: &Error) -> bool {
    error.is_retryable()
        || error.kind() == ErrorKind::TooOld
        || matches!(error, Error::TimedOut { .. } | Error::Unreachable { .. })
}

/// Whether a later try with a new lease may succeed.
fn is_passing(error: &Error) -> bool {
    matches!(error, Error::Lease(_)) || keeps_lease(error) || error.is_undetermined()
}
