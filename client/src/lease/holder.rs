//! The task of a held lock. It notices the loss of the key, changes the value, and frees a lock
//! whose lease is shared.
//!
//! A client reads the keys of all its locks together, once a second. A lock joins after half a
//! second, so a short hold costs no call.

use super::claim::Claim;
use super::held::Loss;
use super::release::Cleanup;
use super::{Lease, LeaseClient, ThreadGuard};
use crate::{At, Error};
use futures_channel::{mpsc, oneshot};
use futures_util::{FutureExt as _, StreamExt as _, select_biased};
use pinion_capnp::txn::Found;
use pinion_runtime::cold::join_all;
use pinion_runtime::time::timeout;
use pinion_runtime::{sleep, spawn};
use pinion_txn::Key;
use pinion_types::cold_sort::ColdSort as _;
use std::cell::RefCell;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// A lock pauses so long, and its read then waits so long for others.
const HALF_PERIOD: Duration = Duration::from_millis(500);
/// Keys of one read at most. A region that is away delays only the reads that have a key of it.
const KEYS_AT_ONCE: usize = 256;
/// How long the news of a loss waits for the revocation, which stops the holder's transactions.
const REVOCATION_WAIT_MAX: Duration = Duration::from_millis(500);

/// A caller that waits for a commit.
type Caller = oneshot::Sender<Result<(), Error>>;

/// A lock sends these requests to its task.
pub(super) enum Request {
    Proclaim(Vec<u8>, Caller),
    /// Only for a lock whose lease is shared.
    Release(Caller),
}

/// Why the task stops watching the key.
enum End {
    /// The lock is released or dropped, or its lease is lost.
    GivenUp(Option<Caller>),
    /// The key is no longer this holder's.
    TakenAway(Option<Caller>),
}

/// The reads of locks' keys that have not left yet.
#[derive(Default)]
pub(super) struct KeyReads(RefCell<Vec<(Key, oneshot::Sender<Found>)>>);

/// Starts the task, which ends with the lock. The `thread` runs until then.
pub(super) fn start(
    leases: &LeaseClient,
    claim: Arc<Claim>,
    lease: &mut Lease,
    thread: Option<ThreadGuard>,
) -> mpsc::UnboundedSender<Request> {
    let leases = leases.clone();
    let (lost, take_away) = lease.share_loss();
    let owner_lost = lease.owner_lost();
    let (sender, mut requests) = mpsc::unbounded();
    drop(spawn(async move {
        match serve(&leases, &claim, &mut requests, lost.clone()).await {
            End::GivenUp(caller) if claim.is_shared => {
                drop(requests);
                // A revocation deletes the key together with the lease's others. A lease that is
                // only lost may live on.
                if owner_lost.and_then(Loss::now_or_never) == Some(Ok(())) {
                    return;
                }
                let report = |deleted: Result<bool, Error>| {
                    let result = deleted.and_then(|it| it.ok_or_else(|| claim.lost()));
                    drop(caller.map(|caller| caller.send(result)));
                };
                Cleanup::new(leases.txns(), thread).release(&claim, report).await;
            }
            End::GivenUp(_) => {}
            End::TakenAway(caller) => {
                let mut revocation = pin!(leases.revoke_lease(claim.lease));
                let is_pending = !claim.is_shared
                    && timeout(REVOCATION_WAIT_MAX, &mut revocation).await.is_none();
                drop((take_away, requests, thread));
                // The lease's task drops the sender.
                let _ = lost.await;
                drop(caller.map(|caller| caller.send(Err(claim.lost()))));
                if is_pending {
                    drop(revocation.await);
                }
            }
        }
    }));
    sender
}

async fn serve(
    leases: &LeaseClient,
    claim: &Claim,
    requests: &mut mpsc::UnboundedReceiver<Request>,
    mut lost: Loss,
) -> End {
    loop {
        let request = select_biased! {
            _ = lost => None,
            request = requests.next() => request,
            () = taken_away(leases, claim).fuse() => return End::TakenAway(None),
        };
        let (value, caller) = match request {
            Some(Request::Proclaim(value, caller)) => (value, caller),
            Some(Request::Release(caller)) => return End::GivenUp(Some(caller)),
            None => return End::GivenUp(None),
        };
        match claim.proclaim(leases.txns(), &value).await {
            Ok(false) | Err(Error::Lease(_)) => return End::TakenAway(Some(caller)),
            done => drop(caller.send(done.map(drop))),
        }
    }
}

async fn taken_away(leases: &LeaseClient, claim: &Claim) {
    loop {
        sleep(HALF_PERIOD).await;
        if let Ok(found) = read(leases, Key::new(&claim.name)).await
            && !claim.is_unchanged(&found)
            && let Ok(false) | Err(Error::Lease(_)) = claim.holds(leases.txns()).await
        {
            return;
        }
    }
}

/// The receiver gets nothing if the read fails.
fn read(leases: &LeaseClient, key: Key) -> oneshot::Receiver<Found> {
    let ((sender, found), due) = (oneshot::channel(), &leases.inner.renewals.key_reads.0);
    due.borrow_mut().push((key, sender));
    if due.borrow().len() == 1 {
        drop(spawn(read_due(leases.clone())));
    }
    found
}

async fn read_due(leases: LeaseClient) {
    sleep(HALF_PERIOD).await;
    let (mut due, mut parts) = (leases.inner.renewals.key_reads.0.take(), Vec::new());
    due.retain(|(_, sender)| !sender.is_canceled());
    due.cold_sort_by(|a, b| a.0.cmp(&b.0));
    while !due.is_empty() {
        parts.push(due.split_off(due.len().saturating_sub(KEYS_AT_ONCE)));
    }
    let reads = parts.into_iter().map(async |part| {
        let (keys, senders): (Vec<_>, Vec<_>) = part.into_iter().unzip();
        let Ok(snapshot) = leases.txns().snapshot(At::Now).await else { return };
        let snapshot = snapshot.for_begun_work();
        let versions = snapshot.versions(&keys).await.unwrap_or_default();
        for (sender, found) in senders.into_iter().zip(versions) {
            // The lock may have been released.
            drop(sender.send(found));
        }
    });
    join_all(reads).await;
}
