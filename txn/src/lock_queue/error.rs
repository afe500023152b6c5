//! Why a transaction has left a lock's queue before its deadline.

use super::PESSIMISTIC_TTL_MS;
use pinion_types::key::Escaped;
use pinion_types::{ErrorCode, LockInfo, Timestamp};

/// A wait for the lock of a key has ended early. Each variant has the caller's key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LockWaitError {
    /// The call's limit for its wait has passed. It has locked none of its keys, and the
    /// transaction goes on.
    #[error(
        "key {:?} is locked by another transaction for longer than the call may wait; the call \
         has locked nothing",
        Escaped(.0)
    )]
    WaitLimit(Vec<u8>),
    /// The transaction could not have finished in its time. It has ended, and changed nothing.
    #[error(
        "the queue for the lock of key {:?} is too long for the transaction's timeout; nothing \
         was changed, so try again later",
        Escaped(.0)
    )]
    QueueTooLong(Vec<u8>),
}

impl LockWaitError {
    /// The code that this error has on the wire.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::WaitLimit(_) => ErrorCode::WaitLimit,
            Self::QueueTooLong(_) => ErrorCode::QueueTooLong,
        }
    }

    /// The lock as the wire describes it. It names no owner.
    pub fn lock(&self) -> LockInfo {
        let (Self::WaitLimit(key) | Self::QueueTooLong(key)) = self;
        LockInfo {
            key: key.clone(),
            primary: key.clone(),
            start_ts: Timestamp::ZERO,
            ttl_ms: PESSIMISTIC_TTL_MS,
            min_commit_ts: Timestamp::ZERO.next(),
            is_async: false,
        }
    }
}
