//! Frees a lock whose lease is shared. No expiry would do that, so each step is repeated in the
//! background until it succeeds or the client ends.

use super::ThreadGuard;
use super::claim::Claim;
use super::lock_queues::PAUSE;
use crate::cluster::Cluster;
use crate::error::{Error, ErrorKind};
use pinion_runtime::sleep;
use pinion_txn::lease::LeaseId;
use pinion_types::Timestamp;

/// Work that [`Cluster::finish_cleanups`] waits for, and that keeps the thread of a client running.
pub(super) struct Cleanup {
    cluster: Cluster,
    _thread: Option<ThreadGuard>,
}

impl Cleanup {
    pub(super) fn new(cluster: &Cluster, thread: Option<ThreadGuard>) -> Self {
        cluster.known.cleanups.update(|count| count + 1);
        Self { cluster: cluster.clone(), _thread: thread }
    }

    /// Deletes the key of a lock. `report` gets the result of the first try.
    pub(super) async fn release(self, claim: &Claim, report: impl FnOnce(Result<bool, Error>)) {
        let cluster = self.cluster.clone();
        self.persist(async || claim.delete(&cluster).await, report).await;
    }

    /// Takes back the put of a lock's key by a transaction whose caller has not got the lock. The
    /// question for the outcome bars a commit that is still on its way.
    pub(super) async fn take_back(self, name: &[u8], lease: LeaseId, start_ts: Timestamp) {
        let cluster = self.cluster.clone();
        let undo = async || match cluster.commit_outcome(start_ts, name).await? {
            Some(fence) => Claim::shared(name, lease, fence).delete(&cluster).await,
            None => Ok(false),
        };
        self.persist(undo, drop).await;
    }

    /// Only the first try counts as a cleanup, so that a program can end while its cluster is away.
    async fn persist(
        self,
        step: impl AsyncFn() -> Result<bool, Error>,
        report: impl FnOnce(Result<bool, Error>),
    ) {
        let mut result = step().await;
        report(result.clone());
        drop(self);
        while result.is_err_and(|error| may_pass(&error)) {
            sleep(PAUSE).await;
            result = step().await;
        }
    }
}

/// Whether a later try may succeed, also after a failure of a store such as a full disk.
fn may_pass(error: &Error) -> bool {
    use ErrorKind::{Conflict, Corruption, DiskFull, Other, TimedOut, Unavailable, Undetermined};
    error.is_retryable()
        || matches!(
            error.kind(),
            Conflict | Corruption | DiskFull | Other | TimedOut | Unavailable | Undetermined
        )
}

impl Drop for Cleanup {
    fn drop(&mut self) {
        self.cluster.known.cleanups.update(|count| count - 1);
    }
}
