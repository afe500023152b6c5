//! Sorts errors by what a caller can do about them.

use super::Error;
use pinion_capnp::{ClientError, Refusal};
use pinion_txn::lease::LeaseError;
use pinion_txn::lock_queue::LockWaitError;
use pinion_types::{ErrorCode, TxnRefusal};

/// A caller matches on the kind of an [`Error`] to decide what to do. [`Error::kind`] returns it.
///
/// A later release may give an error of the kind `Other` a kind of its own, so match those errors
/// with a wildcard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The write or the commit may have taken effect, or may still. Every error that
    /// [is undetermined](Error::is_undetermined) has this kind.
    Undetermined,
    /// The deadline has passed. Try again later.
    TimedOut,
    /// No store can be reached, or the cluster cannot serve the call now. Try again later.
    Unavailable,
    /// Another transaction was in the way, or the transaction was rolled back. Run it again.
    Conflict,
    /// The snapshot is older than the retention. Take a new one, or run the transaction again.
    TooOld,
    /// The condition on a key does not hold.
    ConditionFailed,
    /// A computed change has no result: the value is no number, or would leave its bounds.
    ComputeFailed,
    /// The call is wrong, and would be refused again.
    InvalidArgument,
    /// A key, a value, a call or a transaction is over its limit. [`Error::code`] may say which.
    TooLarge,
    /// The keys of an atomic write are in several regions. Use a transaction.
    SeveralRegions,
    /// The cluster has no such region or store.
    NotFound,
    /// The lease has ended, or was never granted.
    LeaseEnded,
    /// The lease is another user's.
    LeaseForeign,
    /// The lock still had a holder or earlier waiters when the wait was over.
    LockHeld,
    /// The watch cannot resume. Begin a new one, and scan the range again.
    WatchLost,
    /// The client lacks a right, or the cluster refuses its identity.
    PermissionDenied,
    /// The client and the store do not agree on TLS, or one refuses the other's certificate.
    Tls,
    /// The store belongs to another cluster.
    OtherCluster,
    /// A store is too old for the call.
    Unsupported,
    /// A store's disk is full, or a [quota](Error::quota) is exceeded. Reads and deletes still
    /// work.
    DiskFull,
    /// A store has damaged data.
    Corruption,
    /// The client has ended, or cannot start.
    Closed,
    /// A step of the transaction was dropped, so nothing was committed.
    Cancelled,
    /// Any other failure, such as an internal error of a store. See the message.
    Other,
}

impl Error {
    /// What this error means for the caller, whichever variant carries it.
    ///
    /// ```
    /// use pinion_client::{Error, ErrorKind};
    ///
    /// fn http_status(error: &Error) -> u16 {
    ///     match error.kind() {
    ///         ErrorKind::Conflict | ErrorKind::ConditionFailed => 409,
    ///         ErrorKind::TooLarge => 413,
    ///         ErrorKind::Unavailable | ErrorKind::TimedOut => 503,
    ///         _ => 500,
    ///     }
    /// }
    /// assert_eq!(http_status(&pinion_client::Refusal::ShuttingDown.into()), 503);
    /// ```
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Undetermined(_) | Self::TxnUndetermined { .. } | Self::Panicked(_) => {
                ErrorKind::Undetermined
            }
            Self::Refused(refusal) => of_refusal(refusal),
            Self::Txn(TxnRefusal::Store(Refusal::RateLimited { .. })) | Self::Deadlock(_) => {
                ErrorKind::Conflict
            }
            Self::Txn(refusal) => of_txn_refusal(refusal),
            Self::Failed(error) => of_client_error(error),
            Self::TimedOut { .. } => ErrorKind::TimedOut,
            Self::Unreachable { last: ClientError::Tls(_), .. } => ErrorKind::Tls,
            Self::Denied(_) | Self::Unreachable { last: ClientError::Denied(_), .. } => {
                ErrorKind::PermissionDenied
            }
            Self::Unreachable { .. } | Self::Resolve { .. } => ErrorKind::Unavailable,
            Self::SeveralRegions => ErrorKind::SeveralRegions,
            Self::OtherCluster { .. } => ErrorKind::OtherCluster,
            Self::NoSuchRegion(_) | Self::NoSuchStore(_) => ErrorKind::NotFound,
            Self::Machine(_) | Self::Ended => ErrorKind::Closed,
            Self::Compute(_) => ErrorKind::ComputeFailed,
            Self::WatchLost => ErrorKind::WatchLost,
            Self::Lease(LeaseError::Foreign(_)) => ErrorKind::LeaseForeign,
            Self::Lease(_) => ErrorKind::LeaseEnded,
            Self::LockHeld(_) | Self::LockWait(LockWaitError::WaitLimit(_)) => ErrorKind::LockHeld,
            Self::LockWait(_) => ErrorKind::Conflict,
            Self::Batch(batch) => batch.cause.kind(),
            Self::StepDropped => ErrorKind::Cancelled,
            Self::TxnTooOld(_) => ErrorKind::TooOld,
        }
    }

    /// The code of the store's error, if it has one. After several tries it is that of the last.
    /// For a batch it is that of the first failure.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused(refusal) => refusal.code(),
            Self::Txn(refusal) => refusal.code(),
            Self::LockWait(why) => Some(why.code()),
            Self::Batch(batch) => batch.results.first_error()?.code(),
            Self::Undetermined(last)
            | Self::Failed(last)
            | Self::TimedOut { last, .. }
            | Self::Unreachable { last, .. } => last.code(),
            _ => None,
        }
    }

    /// The name of the exceeded quota, if one has refused the write. The kind is then
    /// [`DiskFull`](ErrorKind::DiskFull).
    pub fn quota(&self) -> Option<&str> {
        match self {
            Self::Refused(refusal) | Self::Txn(TxnRefusal::Store(refusal)) => refusal.quota(),
            Self::Batch(batch) => batch.results.first_error()?.quota(),
            _ => None,
        }
    }
}

fn of_refusal(refusal: &Refusal) -> ErrorKind {
    match refusal {
        Refusal::NotLeader { .. }
        | Refusal::RegionNotFound(_)
        | Refusal::NoRegionForKey
        | Refusal::CutOff
        | Refusal::KeyNotInRegion { .. }
        | Refusal::EpochNotMatch { .. }
        | Refusal::StaleCommand
        | Refusal::StoreNotMatch { .. }
        | Refusal::ServerBusy { .. }
        | Refusal::RateLimited { .. }
        | Refusal::ShuttingDown => ErrorKind::Unavailable,
        Refusal::DiskFull | Refusal::QuotaExceeded { .. } => ErrorKind::DiskFull,
        Refusal::InvalidArgument(_) => ErrorKind::InvalidArgument,
        Refusal::TooLarge { .. } => ErrorKind::TooLarge,
        Refusal::Corruption { .. } => ErrorKind::Corruption,
        Refusal::BatchSpansRegions => ErrorKind::SeveralRegions,
        Refusal::TimedOut => ErrorKind::TimedOut,
        Refusal::Undetermined => ErrorKind::Undetermined,
        Refusal::ClusterNotMatch { .. } => ErrorKind::OtherCluster,
        Refusal::Internal(_) => ErrorKind::Other,
    }
}

fn of_txn_refusal(refusal: &TxnRefusal) -> ErrorKind {
    match refusal {
        TxnRefusal::Store(refusal) => of_refusal(refusal),
        TxnRefusal::Locked(_)
        | TxnRefusal::Conflict { .. }
        | TxnRefusal::RolledBack
        | TxnRefusal::RefreshFailed(_) => ErrorKind::Conflict,
        TxnRefusal::TooOld(_) => ErrorKind::TooOld,
        TxnRefusal::ConditionFailed(_) => ErrorKind::ConditionFailed,
        TxnRefusal::FromFuture(_) | TxnRefusal::Committed(_) => ErrorKind::InvalidArgument,
        TxnRefusal::TooLarge { .. } => ErrorKind::TooLarge,
        TxnRefusal::LockNotFound(_) | TxnRefusal::CommitTsTooLow(_) => ErrorKind::Other,
    }
}

fn of_client_error(error: &ClientError) -> ErrorKind {
    match error {
        ClientError::Refused(refusal) => of_refusal(refusal),
        ClientError::Overloaded(_)
        | ClientError::RightsChanged
        | ClientError::StoppedDuringCall
        | ClientError::Closed(_)
        | ClientError::Io(_)
        | ClientError::TooManyCalls(_)
        | ClientError::NoRoom(_) => ErrorKind::Unavailable,
        ClientError::TimedOut(_) => ErrorKind::TimedOut,
        ClientError::Unimplemented(_) => ErrorKind::Unsupported,
        ClientError::Denied(_) | ClientError::NoAuthorityKey(_) => ErrorKind::PermissionDenied,
        ClientError::Tls(_) => ErrorKind::Tls,
        _ => ErrorKind::Other,
    }
}
