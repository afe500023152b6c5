//! Frees a lock whose lease is shared. No expiry would do that, so each step is repeated in the
//! background until it succeeds or the client ends.

use super::ThreadGuard;
use super::claim::Claim;
use super::lock_queues::PAUSE;
use crate::txn::TxnClient;
use crate::{Error, ErrorKind, LeaseId, Timestamp};
use pinion_runtime::sleep;

/// Work that [`Cluster::finish_cleanups`](crate::Cluster::finish_cleanups) waits for, and that
/// keeps the thread of a client running.
pub(super) struct Cleanup {
    txns: TxnClient,
    _thread: Option<ThreadGuard>,
}

impl Cleanup {
    pub(super) fn new(txns: &TxnClient, thread: Option<ThreadGuard>) -> Self {
        txns.begin_cleanup();
        Self { txns: txns.clone(), _thread: thread }
    }

    /// Deletes the key of a lock. `report` gets the result of the first try.
    pub(super) async fn release(self, claim: &Claim, report: impl FnOnce(Result<bool, Error>)) {
        let txns = self.txns.clone();
        self.persist(async || claim.delete(&txns).await, report).await;
    }

    /// Takes back the put of a lock's key by a transaction whose caller has not got the lock. The
    /// question for the outcome bars a commit that is still on its way.
    pub(super) async fn take_back(self, name: &[u8], lease: LeaseId, start_ts: Timestamp) {
        let txns = self.txns.clone();
        let undo = async || match txns.commit_outcome(start_ts, name).await? {
            Some(fence) => Claim::shared(name, lease, fence).delete(&txns).await,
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
        self.txns.end_cleanup();
    }
}
