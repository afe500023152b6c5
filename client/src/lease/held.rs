//! A lease that its client keeps alive. Each has a task, and those that are due share a call.
//!
//! A lock *joins* an existing lease: it gets a handle of its own, which never revokes the lease.
//! That handle is also lost with the *owner*, the handle that has granted the lease.

use super::LeaseClient;
use super::holder::KeyReads;
use super::keep_alive::{self, LastConnection};
use crate::{Error, LeaseId, LeaseInfo, notices};
use futures_channel::oneshot;
use futures_util::future::{OptionFuture, Shared};
use futures_util::{FutureExt as _, select_biased};
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, now, sleep, spawn};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// How long a keep-alive waits for others: a tenth of the shortest time to live.
const GATHER_FOR: Duration = Duration::from_millis(100);
/// How long the thread of held leases sleeps at most.
const SLEEP_MAX: Duration = Duration::from_millis(500);

type Revoked = oneshot::Sender<Result<LeaseInfo, Error>>;
/// Ends when a lease is lost. It is `Ok` if its holder has given it up.
pub(super) type Loss = Shared<oneshot::Receiver<()>>;

/// Keeps the thread of a [`Client`](crate::Client) running until it is dropped.
pub(crate) type ThreadGuard = Arc<dyn Send + Sync>;

/// A lease that is kept alive until it is lost, revoked or dropped. Any thread may use it.
///
/// A program may be paused between any check and its next step. So let each transaction that
/// depends on the lease [demand](crate::Transaction::demand_lease) it.
#[derive(Debug)]
#[must_use = "dropping a lease revokes it"]
#[non_exhaustive]
pub struct Lease {
    id: LeaseId,
    ttl: Duration,
    expiry: Arc<Expiry>,
    lost: Loss,
    /// The loss of the owner, if this handle has joined a lease that the same client holds.
    owner_lost: Option<Loss>,
    revoke: oneshot::Sender<Revoked>,
    /// The lease is lost when this is dropped.
    lose: Option<oneshot::Sender<()>>,
}

/// Until when a lease is certain to live, in nanoseconds of [`now`]; 0 once it is lost. The caller
/// reads the clock itself, because it may run before the lease's task after a suspension.
#[derive(Debug)]
struct Expiry(AtomicU64);

/// What the held leases of a client share.
#[derive(Default)]
pub(crate) struct Renewals {
    /// The keep-alives that have not left yet. Each is told when its call was sent if the lease
    /// lives, and nothing if the call has failed.
    due: RefCell<Vec<(LeaseId, oneshot::Sender<Option<Instant>>)>>,
    /// When the first of their leases ends.
    first_end: Cell<Instant>,
    pub(super) last: LastConnection,
    awake: RefCell<Weak<()>>,
    pub(super) key_reads: KeyReads,
    owners: RefCell<BTreeMap<LeaseId, Loss>>,
}

/// How a handle gets its lease.
#[derive(Clone, Copy)]
pub(super) enum Origin {
    /// It asks for a new one with this time to live.
    Grant(Duration),
    Join(LeaseId),
}

impl Lease {
    /// The `thread` runs until the lease is revoked.
    pub(crate) async fn hold(
        leases: &LeaseClient,
        ttl: Duration,
        thread: Option<ThreadGuard>,
    ) -> Result<Self, Error> {
        Self::open(leases, Origin::Grant(ttl), thread).await
    }

    pub(super) async fn open(
        leases: &LeaseClient,
        origin: Origin,
        thread: Option<ThreadGuard>,
    ) -> Result<Self, Error> {
        let ((caller, granted), leases) = (oneshot::channel(), leases.clone());
        // The task also revokes a lease whose caller has gone during the grant.
        leases.txns().begin_cleanup();
        drop(spawn(async move {
            match obtain(&leases, origin).await {
                Ok(lease) => tend(&leases, lease, origin, caller).await,
                Err(error) => drop(caller.send(Err(error))),
            }
            leases.txns().end_cleanup();
            drop(thread);
        }));
        granted.await.map_err(|_| Error::Ended)?
    }

    /// Its number.
    pub fn id(&self) -> LeaseId {
        self.id
    }

    /// For how long each keep-alive prolongs it.
    pub fn ttl(&self) -> Duration {
        self.ttl
    }

    /// Whether it has ended, or may have because no keep-alive was answered in its time to live.
    /// That of a [`Lock`](crate::Lock) is also lost soon after the key was deleted or overwritten.
    /// This handle does not prolong it after that.
    pub fn is_lost(&self) -> bool {
        self.time_left().is_zero()
    }

    /// For how long it is still certain to live unless it is revoked; zero if it is lost. The clock
    /// counts suspensions of the machine.
    #[doc(hidden)]
    pub fn time_left(&self) -> Duration {
        self.lost.clone().now_or_never().map_or_else(|| self.expiry.time_left(), |_| Duration::ZERO)
    }

    /// Waits until it [is lost](Self::is_lost).
    pub async fn lost(&self) {
        // The task drops the sender.
        let _ = self.lost.clone().await;
    }

    /// Ends it and deletes its keys; see [`Cluster::revoke_lease`](crate::Cluster::revoke_lease).
    /// Dropping it does so in the background, and
    /// [`Cluster::finish_cleanups`](crate::Cluster::finish_cleanups) waits for that.
    pub async fn revoke(self) -> Result<(), Error> {
        self.end().await.map(drop)
    }

    /// Returns a future of its loss, and a value whose drop makes it lost.
    pub(super) fn share_loss(&mut self) -> (Loss, Option<oneshot::Sender<()>>) {
        (self.lost.clone(), self.lose.take())
    }

    pub(super) fn owner_lost(&self) -> Option<Loss> {
        self.owner_lost.clone()
    }

    pub(super) async fn end(self) -> Result<LeaseInfo, Error> {
        let (caller, done) = oneshot::channel();
        drop(self.revoke.send(caller));
        done.await.map_err(|_| Error::Ended)?
    }
}

impl Expiry {
    /// Once this is zero, a late keep-alive does not change it.
    fn time_left(&self) -> Duration {
        let now = now();
        let expire = |end| (end <= now.as_nanos()).then_some(0);
        let (Ok(end) | Err(end)) = self.0.try_update(Ordering::SeqCst, Ordering::SeqCst, expire);
        Instant::from_nanos(end).since(now)
    }

    /// Returns false if the lease is lost.
    fn prolong(&self, until: Instant) -> bool {
        let prolong = |end| (end > 0).then_some(until.as_nanos());
        self.0.try_update(Ordering::SeqCst, Ordering::SeqCst, prolong).is_ok()
    }
}

/// Returns a lease, its time to live, and from when on it has that time.
async fn obtain(
    leases: &LeaseClient,
    origin: Origin,
) -> Result<(LeaseId, Duration, Instant), Error> {
    let mut asked = now();
    let (id, ttl) = match origin {
        Origin::Grant(ttl) => (leases.grant_lease(ttl).await?, ttl),
        Origin::Join(id) => (id, leases.keep_alive(&[id]).await?.remove(0)?.ttl),
    };
    // The call may have waited for an election.
    if asked.elapsed() > ttl / 3 {
        asked = now();
        leases.keep_alive(&[id]).await?.remove(0)?;
    }
    keep_alive::note_connection(leases);
    Ok((id, ttl, asked))
}

/// Hands a lease to its caller, keeps it alive, and revokes it unless it was joined. It counts as a
/// cleanup, except while the caller has the lease.
async fn tend(
    leases: &LeaseClient,
    (id, ttl, since): (LeaseId, Duration, Instant),
    origin: Origin,
    caller: oneshot::Sender<Result<Lease, Error>>,
) {
    let ((is_held, lost), (revoke, mut revoked)) = (oneshot::channel(), oneshot::channel());
    let expiry = Arc::new(Expiry(AtomicU64::new((since + ttl).as_nanos())));
    let ((take_away, mut key_gone), lost) = (oneshot::channel(), lost.shared());
    let owners = &leases.inner.renewals.owners;
    let is_owner = matches!(origin, Origin::Grant(_));
    let owner_lost = owners.borrow().get(&id).cloned();
    if is_owner {
        owners.borrow_mut().insert(id, lost.clone());
    }
    drop(caller.send(Ok(Lease {
        id,
        ttl,
        expiry: expiry.clone(),
        lost,
        owner_lost: owner_lost.clone(),
        revoke,
        lose: Some(take_away),
    })));
    leases.txns().end_cleanup();
    // A receiver whose sender is gone counts as terminated, and would not be polled.
    let caller = select_biased! {
        caller = (&mut revoked).fuse() => Some(caller),
        _ = OptionFuture::from(owner_lost) => Some(Err(oneshot::Canceled)),
        _ = (&mut key_gone).fuse() => None,
        () = keep(leases, id, ttl, since, &expiry).fuse() => None,
    };
    if caller.is_none() {
        let notify = if is_owner { notices::lost_lease } else { notices::lost_lock };
        notify(id);
    }
    if caller.is_some() {
        // The send fails only if no handle waits for the loss.
        let _ = is_held.send(());
    } else {
        drop(is_held);
    }
    if !is_owner {
        return leases.txns().begin_cleanup();
    }
    owners.borrow_mut().remove(&id);
    let caller = if let Some(caller) = caller { caller } else { revoked.await };
    leases.txns().begin_cleanup();
    let done = leases.end_lease(id).await;
    drop(caller.map(|caller| caller.send(done)));
}

/// Prolongs a lease until it is lost. It lives for `ttl` from `since` on.
async fn keep(
    leases: &LeaseClient,
    id: LeaseId,
    ttl: Duration,
    mut since: Instant,
    expiry: &Expiry,
) {
    let _awake = stay_awake(leases);
    loop {
        sleep((since + ttl / 3).since(now())).await;
        match timeout((since + ttl).since(now()), renew(leases, id, since + ttl)).await {
            Some(Ok(Some(sent))) if expiry.prolong(sent + ttl) => since = sent,
            Some(Err(_)) if since.elapsed() < ttl => {}
            _ => return,
        }
    }
}

/// Wakes the thread regularly until the result is dropped. The system's timers may stand still
/// during a suspension, so a long sleep would end long after the lease.
fn stay_awake(leases: &LeaseClient) -> Rc<()> {
    let renewals = &leases.inner.renewals;
    let running = renewals.awake.borrow().upgrade();
    running.unwrap_or_else(|| {
        let awake = Rc::new(());
        let wanted = Rc::downgrade(&awake);
        renewals.awake.replace(wanted.clone());
        let inner = Rc::downgrade(&leases.inner);
        drop(spawn(async move {
            while wanted.strong_count() > 0 {
                sleep(SLEEP_MAX).await;
            }
            // No lease needs the connection any more, unless a new one is held by now.
            if let Some(inner) = inner.upgrade()
                && inner.renewals.awake.borrow().strong_count() == 0
            {
                inner.renewals.last.forget();
            }
        }));
        awake
    })
}

fn renew(leases: &LeaseClient, id: LeaseId, end: Instant) -> oneshot::Receiver<Option<Instant>> {
    let (sender, renewed) = oneshot::channel();
    let mut due = leases.inner.renewals.due.borrow_mut();
    due.push((id, sender));
    let (is_first, leases) = (due.len() == 1, leases.clone());
    drop(due);
    leases.inner.renewals.first_end.update(|first| if is_first { end } else { first.min(end) });
    if is_first {
        drop(spawn(async move {
            sleep(GATHER_FOR).await;
            let (ids, senders): (Vec<_>, Vec<_>) =
                leases.inner.renewals.due.take().into_iter().unzip();
            let left = leases.inner.renewals.first_end.get().since(now());
            let (sent, states) = keep_alive::send(&leases, &ids, left).await.unwrap_or_default();
            for (sender, state) in senders.into_iter().zip(states) {
                // The lease may have been dropped.
                let _ = sender.send(state.is_ok().then_some(sent));
            }
        }));
    }
    renewed
}
