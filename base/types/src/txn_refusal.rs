//! Why a transactional call was refused. On the wire it is an `Error` of the transactional schema.

use crate::key::Escaped;
use crate::{ErrorCode, Oversized, Refusal, Timestamp};

/// Why a transactional call was not done. Keys are the callers' keys.
///
/// The enum is exhaustive on purpose: the compiler then finds the conversions that lack a new
/// variant.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TxnRefusal {
    /// For a reason that raw calls have too.
    #[error(transparent)]
    Store(#[from] Refusal),
    /// Another transaction has locked the key.
    #[error("{0}")]
    Locked(LockInfo),
    /// Another transaction has committed a change of the key since the snapshot was taken, or a
    /// lock or check of a key that this one changes.
    #[error(
        "key {:?} was {} by another transaction, committed at {commit_ts}",
        Escaped(.key),
        if *.start_ts == Timestamp::ZERO { "changed, checked or locked" } else { "changed" }
    )]
    Conflict {
        /// The key.
        key: Vec<u8>,
        /// Which transaction changed it; 0 for a change outside of transactions, and for a check.
        start_ts: Timestamp,
        /// When it was committed.
        commit_ts: Timestamp,
    },
    /// The transaction of the call is committed already.
    #[error("the transaction is committed, at {0}")]
    Committed(Timestamp),
    /// The transaction of the call is rolled back already.
    #[error("the transaction is rolled back")]
    RolledBack,
    /// The key has no lock of the transaction, and nothing is known of the transaction there.
    #[error("key {:?} has no lock of the transaction", Escaped(.0))]
    LockNotFound(Vec<u8>),
    /// The transaction may not commit that early.
    #[error("the transaction can commit at {0} or later")]
    CommitTsTooLow(Timestamp),
    /// A condition on the key does not hold.
    #[error("the condition on key {:?} does not hold", Escaped(.0))]
    ConditionFailed(Vec<u8>),
    /// What the transaction has read was changed since.
    #[error("key {:?} was changed since the transaction read it", Escaped(.0))]
    RefreshFailed(Vec<u8>),
    /// The timestamp is older than the transactions that are still served, which begin here.
    #[error("the timestamp is too old: transactions from before {0} are no longer served")]
    TooOld(Timestamp),
    /// The timestamp was never issued; this is the latest that was.
    #[error("the timestamp is in the future: the latest one is {0}")]
    FromFuture(Timestamp),
    /// The transaction is over a limit.
    #[error("{}", .what.message(*.got, *.limit))]
    TooLarge {
        /// The thing that is too large.
        what: Oversized,
        /// The limit.
        limit: u64,
        /// What came.
        got: u64,
    },
}

impl TxnRefusal {
    /// The code that this refusal has on the wire, if it has one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Store(refusal) => refusal.code(),
            Self::TooLarge { what, .. } => what.code(),
            _ => None,
        }
    }
}

/// A lock that is in somebody's way.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("key {:?} is locked by transaction {start_ts}", Escaped(.key))]
pub struct LockInfo {
    /// The locked key.
    pub key: Vec<u8>,
    /// The key at which to ask what became of the transaction.
    pub primary: Vec<u8>,
    /// The transaction.
    pub start_ts: Timestamp,
    /// For how long the transaction lives after its start without a sign of its client, in
    /// milliseconds.
    pub ttl_ms: u64,
    /// The transaction commits at this timestamp or later.
    pub min_commit_ts: Timestamp,
    /// Whether the transaction is committed as soon as all its keys are locked.
    pub is_async: bool,
}

impl LockInfo {
    /// Whether the transaction's client has been silent for too long, `now` being the latest
    /// timestamp that was issued.
    pub fn is_expired(&self, now: Timestamp) -> bool {
        is_expired(self.start_ts, self.ttl_ms, now)
    }
}

/// Whether a transaction that lives for `ttl_ms` after its start is over at `now`, a timestamp that
/// was issued.
pub fn is_expired(start_ts: Timestamp, ttl_ms: u64, now: Timestamp) -> bool {
    start_ts.physical_ms().saturating_add(ttl_ms) <= now.physical_ms()
}
