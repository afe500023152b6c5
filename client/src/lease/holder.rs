//! The task of a held lock. It notices when the key leaves the lease, and changes the value.
//!
//! A client reads the keys of all its locks together, once a second. A lock joins after half a
//! second, so a short hold costs no call.

use super::Lease;
use super::leader::Claim;
use crate::{At, Cluster, Error, LeaseError};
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
use std::time::Duration;

/// A lock pauses so long, and its read then waits so long for others.
const HALF_PERIOD: Duration = Duration::from_millis(500);
/// Keys of one read at most. A region that is away delays only the reads that have a key of it.
const KEYS_AT_ONCE: usize = 256;
/// How long the news of a loss waits for the revocation, which stops the holder's transactions.
const REVOCATION_WAIT_MAX: Duration = Duration::from_millis(500);

/// A new value, and the caller that waits for its commit.
pub(super) type Proclamation = (Vec<u8>, oneshot::Sender<Result<(), Error>>);

/// The reads of locks' keys that have not left yet.
#[derive(Default)]
pub(super) struct KeyReads(RefCell<Vec<(Key, oneshot::Sender<Found>)>>);

/// Starts the task, which ends with the lease.
pub(super) fn start(
    cluster: &Cluster,
    mut claim: Claim,
    lease: &mut Lease,
) -> mpsc::UnboundedSender<Proclamation> {
    let (cluster, (mut lost, take_away)) = (cluster.clone(), lease.share_loss());
    let (sender, mut proclamations) = mpsc::unbounded::<Proclamation>();
    drop(spawn(async move {
        let caller = loop {
            let next = select_biased! {
                _ = lost => return,
                next = proclamations.next() => if next.is_some() { next } else { return },
                () = taken_away(&cluster, &mut claim).fuse() => None,
            };
            let Some((value, caller)) = next else { break None };
            match claim.proclaim(&cluster, &value).await {
                Ok(false) | Err(Error::Lease(_)) => break Some(caller),
                done => drop(caller.send(done.map(drop))),
            }
        };
        let mut revocation = pin!(cluster.revoke_lease(claim.lease));
        let is_pending = timeout(REVOCATION_WAIT_MAX, &mut revocation).await.is_none();
        drop((take_away, proclamations));
        // The lease's task drops the sender.
        let _ = lost.await;
        drop(caller.map(|caller| caller.send(Err(LeaseError::Ended(claim.lease).into()))));
        if is_pending {
            drop(revocation.await);
        }
    }));
    sender
}

async fn taken_away(cluster: &Cluster, claim: &mut Claim) {
    loop {
        sleep(HALF_PERIOD).await;
        if let Ok(found) = read(cluster, Key::new(&claim.name)).await
            && let Ok(false) | Err(Error::Lease(_)) = claim.holds(cluster, found).await
        {
            return;
        }
    }
}

/// The receiver gets nothing if the read fails.
fn read(cluster: &Cluster, key: Key) -> oneshot::Receiver<Found> {
    let ((sender, found), due) = (oneshot::channel(), &cluster.known.renewals.key_reads.0);
    due.borrow_mut().push((key, sender));
    if due.borrow().len() == 1 {
        drop(spawn(read_due(cluster.clone())));
    }
    found
}

async fn read_due(cluster: Cluster) {
    sleep(HALF_PERIOD).await;
    let (mut due, mut parts) = (cluster.known.renewals.key_reads.0.take(), Vec::new());
    due.retain(|(_, sender)| !sender.is_canceled());
    due.cold_sort_by(|a, b| a.0.cmp(&b.0));
    while !due.is_empty() {
        parts.push(due.split_off(due.len().saturating_sub(KEYS_AT_ONCE)));
    }
    let reads = parts.into_iter().map(async |part| {
        let (keys, senders): (Vec<_>, Vec<_>) = part.into_iter().unzip();
        let Ok(snapshot) = cluster.snapshot(At::Now).await else { return };
        let snapshot = snapshot.for_begun_work();
        let versions = snapshot.versions(&keys).await.unwrap_or_default();
        for (sender, found) in senders.into_iter().zip(versions) {
            // The lock may have been released.
            drop(sender.send(found));
        }
    });
    join_all(reads).await;
}
