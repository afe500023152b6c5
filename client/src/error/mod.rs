//! Why a call was not done, or may not have been.

mod kind;
mod panic;

pub use kind::ErrorKind;
pub(crate) use panic::catch_panic;

use pinion_capnp::txn::Failure;
use pinion_capnp::{ClientError, OperationResult, Refusal, Results};
use pinion_txn::compute::ComputeError;
use pinion_txn::deadlock::Deadlock;
use pinion_txn::lease::LeaseError;
use pinion_txn::lock_queue::LockWaitError;
use pinion_types::key::Escaped;
use pinion_types::{RegionId, StoreId, Timestamp, TxnRefusal};
use std::net::SocketAddr;
use std::time::Duration;

/// A call's failure. Unless it [is undetermined](Error::is_undetermined), nothing was done, except
/// where a batch or a range over several regions was done in part. To decide what to do, match on
/// its [kind](Error::kind).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The cluster refused the call, and would refuse it again.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The write may be done, or may yet be done, or not. It was not tried again.
    #[error("it is not known whether the write was done: {0}")]
    Undetermined(ClientError),
    /// The cluster refused something of a transaction.
    #[error(transparent)]
    Txn(TxnRefusal),
    /// The transaction may be committed, or may yet be, or not. Ask with
    /// [`Cluster::txn_outcome`](crate::Cluster::txn_outcome).
    #[error(
        "it is not known whether transaction {start_ts} is committed; its primary key is {:?}",
        Escaped(.primary)
    )]
    TxnUndetermined {
        /// The transaction.
        start_ts: Timestamp,
        /// The key at which to ask.
        primary: Vec<u8>,
    },
    /// The keys of an atomic write are in several regions. Change them in a transaction. A region
    /// is split when it grows, so this can happen to keys that were in one region before.
    #[error("the keys are in several regions: change them in a transaction")]
    SeveralRegions,
    /// Nothing was done until the call's deadline.
    #[error("not done within {after:?}; the last try ended with: {}", without_doubt(.last))]
    TimedOut {
        /// The time that the call had.
        after: Duration,
        /// What the last try came to.
        last: ClientError,
    },
    /// None of the addresses is a store's that can be reached.
    #[error("cannot reach a store at {}: {last}", listed(.addresses))]
    Unreachable {
        /// The addresses.
        addresses: Vec<SocketAddr>,
        /// What went wrong with the last one.
        last: ClientError,
    },
    /// The store at this address belongs to another cluster than the options name, or than the
    /// client's first one.
    #[error(
        "the store at {address} belongs to cluster {actual:016x}, not to {requested:016x}: give \
         the address of a store of that cluster, or the right id"
    )]
    OtherCluster {
        /// The store's address.
        address: SocketAddr,
        /// The id of the client's cluster.
        requested: u64,
        /// The store's cluster.
        actual: u64,
    },
    /// A store failed in a way that another try does not fix.
    #[error(transparent)]
    Failed(ClientError),
    /// No store has such a region.
    #[error("there is no region {0} in this cluster")]
    NoSuchRegion(RegionId),
    /// The cluster has no such store.
    #[error("there is no store {0} in this cluster")]
    NoSuchStore(StoreId),
    /// The client's thread can't run here.
    #[error("the client cannot start: {0}")]
    Machine(String),
    /// The client's thread has ended.
    #[error("the client has ended")]
    Ended,
    /// None of the stores' names has an address.
    #[error("cannot resolve {name:?} as HOST:PORT: {reason}")]
    Resolve {
        /// The first of the names.
        name: String,
        /// The resolver's error.
        reason: String,
    },
    /// The call panicked on the client's thread, with this message. The client still works. Writes
    /// that the call had sent before may be done.
    #[error(
        "the call panicked on the client's thread (`transact_with` runs a closure on the caller's \
         executor instead): {0}"
    )]
    Panicked(String),
    /// A computed change has no result, so nothing was changed.
    #[error(transparent)]
    Compute(#[from] ComputeError),
    /// The transaction waited for a lock in a cycle, and has ended so that the others can go on.
    #[error(transparent)]
    Deadlock(Deadlock),
    /// The logs no longer have the raw changes after a watch's position, or its position or mark is
    /// not of the cluster's history.
    #[error(
        "the stores no longer have the changes after this position, or the cluster has gone back, \
         was restored or was recovered since: begin a new watch, and scan the range again"
    )]
    WatchLost,
    /// The client lacks a right, or the cluster refuses its identity.
    #[error("permission denied: {0}")]
    Denied(String),
    /// A lease has ended, or is another user's.
    #[error(transparent)]
    Lease(#[from] LeaseError),
    /// When the time to wait was over, the lock of this name had a holder or earlier waiters.
    #[error("the lock {:?} is held by somebody else, or others wait for it", Escaped(.0))]
    LockHeld(Vec<u8>),
    /// Some operations of a batch have failed, and others may be done.
    #[error(transparent)]
    Batch(Box<BatchError>),
    /// The future of a read, a lock or a change was dropped before its end, so the transaction was
    /// rolled back.
    #[error(
        "the transaction was rolled back, because one of its steps was dropped before its end; \
         await every read, lock and change"
    )]
    StepDropped,
    /// The transaction has outlasted the retention, and has committed nothing. It may run again.
    /// The timestamp is the oldest that is still served.
    #[error("the transaction is too old: {}", TxnRefusal::TooOld(*.0))]
    TxnTooOld(Timestamp),
    /// A transaction's wait for a lock has ended early. `transact` does not try again.
    #[error(transparent)]
    LockWait(LockWaitError),
}

/// A batch of which some operations have failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not all {} operations of the batch have succeeded: {cause}", .results.len())]
#[non_exhaustive]
pub struct BatchError {
    /// A result for each operation, in their order.
    pub results: Results,
    /// The failure of a write whose outcome is unknown, or else the first failure. The error has
    /// its kind.
    pub cause: Error,
}

impl Error {
    /// Whether a write may have been done.
    pub fn is_undetermined(&self) -> bool {
        match self {
            Self::Undetermined(_) | Self::TxnUndetermined { .. } | Self::Panicked(_) => true,
            Self::Batch(batch) => batch.cause.is_undetermined(),
            _ => false,
        }
    }

    /// Whether nothing was committed, and the same transaction may succeed if it is run again from
    /// its beginning. A snapshot, a watch or a question for an outcome that is too old is not
    /// retryable, because its timestamp does not come back.
    pub fn is_retryable(&self) -> bool {
        let Self::Txn(refusal) = self else {
            return matches!(
                self,
                Self::Deadlock(_)
                    | Self::TxnTooOld(_)
                    | Self::LockWait(LockWaitError::QueueTooLong(_))
            );
        };
        matches!(
            refusal,
            TxnRefusal::Locked(_)
                | TxnRefusal::Conflict { .. }
                | TxnRefusal::RolledBack
                | TxnRefusal::RefreshFailed(_)
        ) || self.limit_pause().is_some()
    }

    /// The pause that the store asks for, if the user's limit has ended a transaction.
    pub(crate) fn limit_pause(&self) -> Option<Duration> {
        match self {
            Self::Txn(TxnRefusal::Store(Refusal::RateLimited { retry_after })) => {
                Some(*retry_after)
            }
            _ => None,
        }
    }

    /// The failure of a call that has changed nothing, and got no answer in its time.
    pub(crate) fn timed_out(after: Duration) -> Self {
        Self::TimedOut { after, last: ClientError::TimedOut(after) }
    }

    /// Replaces a try's timeout by the error that has left it too little time, if there is one.
    pub(crate) fn unless_late_for(self, cause: Option<Self>) -> Self {
        cause.filter(|_| matches!(self, Self::TimedOut { .. })).unwrap_or(self)
    }

    /// The failure of a call that is not tried again.
    pub(crate) fn from_failed(error: ClientError) -> Self {
        match error {
            ClientError::Denied(why) => Self::Denied(why),
            other => Self::Failed(other),
        }
    }

    /// The failure of a call that was sent, and is not tried again.
    pub(crate) fn from_sent(error: ClientError, is_write: bool) -> Self {
        match error {
            error if is_write && error.may_be_done() => Self::Undetermined(error),
            ClientError::Refused(refusal) => Self::Refused(refusal),
            other => Self::from_failed(other),
        }
    }

    /// Fails if one of a batch's writes has. An unknown outcome matters more to the caller than a
    /// refusal in another region.
    #[doc(hidden)]
    pub fn check_writes(results: &Results) -> Result<(), Self> {
        let unknown = results.iter().find_map(|result| match result {
            OperationResult::Error(why) if why.may_be_done() => Some(why),
            _ => None,
        });
        let worst = unknown.or(results.first_error());
        worst.map_or(Ok(()), |why| Err(Self::from_sent(why.clone().into(), true)))
    }

    /// A transaction's refusal; what raw calls have too is the same error as theirs.
    pub(crate) fn from_txn(refusal: TxnRefusal) -> Self {
        match refusal {
            TxnRefusal::Store(refusal) => Self::Refused(refusal),
            refusal => Self::Txn(refusal),
        }
    }

    /// The same error from a step of a transaction, whose next try would have a new snapshot.
    pub(crate) fn in_transaction(self) -> Self {
        if let Self::Txn(TxnRefusal::TooOld(oldest)) = self {
            Self::TxnTooOld(oldest)
        } else {
            self
        }
    }

    /// The failure of a transaction that a store runs.
    pub(crate) fn from_gateway(failure: Failure) -> Self {
        match failure {
            Failure::Refused(refusal) => Self::from_txn(refusal),
            Failure::Compute(error) => Self::Compute(error),
            Failure::Deadlock(deadlock) => Self::Deadlock(deadlock),
            Failure::LockWait(error) => Self::LockWait(error),
            Failure::Lease(error) => Self::Lease(error),
            other => Self::Refused(Refusal::Internal(other.to_string())),
        }
    }
}

/// Why a try has failed, for a call that is known not to be done: it only reads, or it was rolled
/// back. The store did not know that when it chose its words.
fn without_doubt(last: &ClientError) -> String {
    match last {
        ClientError::Refused(Refusal::Undetermined) => {
            "the peer lost its region or stopped".to_owned()
        }
        ClientError::StoppedDuringCall => {
            "the connection is closed: the store stopped during this call".to_owned()
        }
        _ => last.to_string(),
    }
}

fn listed(addresses: &[SocketAddr]) -> String {
    addresses.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(", ")
}
