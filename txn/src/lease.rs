//! Leases: what callers ask about them, and what they are told.
//!
//! - `backlog`: the leases whose grants or keys the lease keeper has yet to delete;
//! - [`checkpoints`]: the time that unrenewed leases have left, for the next keeper;
//! - `fence`: the record of a lock's fencing number;
//! - [`wait_queue`]: the order of the waiters for locks;
//! - [`record`]: the transactional keys in which leases are stored;
//! - [`table`]: the time that each lease has left, in the memory of the lease keeper.

pub mod backlog;
pub mod checkpoints;
pub mod fence;
pub mod record;
pub mod table;
pub mod wait_queue;

use pinion_types::Refusal;
use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;
use std::time::Duration;

/// The shortest time to live.
const TTL_MIN: Duration = Duration::from_secs(1);
/// The longest time to live.
pub const TTL_MAX: Duration = Duration::from_hours(30 * 24);
/// Keys of one lease at most, once the cluster has adopted large leases.
pub const KEYS_MAX: usize = 100_000;
/// Keys of a lease that one transaction deletes, and that one answer lists. Until that adoption, a
/// lease has no more.
pub const KEYS_AT_ONCE_MAX: usize = 1024;
/// Bytes of such a key at most, so that a small core has memory for that transaction's locks.
pub const KEY_BYTES_MAX: usize = 512;
/// Leases of a cluster at most. The keeper has them all in memory.
pub const LEASES_MAX: usize = 100_000;
/// Leases in one call or answer at most.
pub const AT_ONCE_MAX: usize = 4096;

/// The number of a lease. A cluster uses none twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct LeaseId(u64);

/// A lease that lives.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeaseInfo {
    /// Its number.
    pub id: LeaseId,
    /// For how long each keep-alive prolongs it.
    pub ttl: Duration,
    /// It lives at least so long without a keep-alive.
    pub left: Duration,
    /// The user who has asked for it; empty for an administrator.
    pub owner: String,
    /// Its keys, if the call lists them.
    pub keys: Vec<Vec<u8>>,
    /// Where the next page of its keys begins, in the answer to a call for one page.
    pub resume_key: Option<Vec<u8>>,
    /// Whether it is first in the queue that the call names.
    pub is_first: bool,
}

/// Why a lease cannot be used. Nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LeaseError {
    /// It has expired, was revoked, or was never granted. That is final.
    #[error("lease {0} has ended, or was never granted")]
    Ended(LeaseId),
    /// It is another user's.
    #[error("lease {0} is another user's")]
    Foreign(LeaseId),
    /// A lock that shares it is lost. The lease itself may still live.
    #[error("the lock is lost: its key was deleted or overwritten, or lease {0} may have ended")]
    LockLost(LeaseId),
}

/// What an answer says of one lease.
pub type LeaseState = Result<LeaseInfo, LeaseError>;

/// A call about leases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseCall {
    /// What it asks for.
    pub action: LeaseAction,
    /// The caller's user name; empty for an administrator.
    pub user: String,
}

/// The members of the schema's `LeaseRequest`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseAction {
    /// Prolongs leases.
    KeepAlive(Vec<LeaseId>),
    /// Makes a lease with this time to live.
    Grant(Duration),
    /// Ends a lease.
    Revoke(LeaseId),
    /// Describes a lease.
    Describe(LeaseId),
    /// Describes a lease, with a page of its keys from this one on.
    DescribeFrom(LeaseId, Box<[u8]>),
    /// Lists the leases after this one.
    ListAfter(LeaseId),
    /// Reads the records anew.
    Reload,
    /// Makes the cluster adopt large leases. The answer has one state if it has, and else none.
    AllowLarge,
    /// The same for the marks of locks.
    AllowLockMarks,
}

impl LeaseAction {
    /// The leases that it names.
    pub fn ids(&self) -> &[LeaseId] {
        match self {
            Self::KeepAlive(ids) => ids,
            Self::Revoke(id) | Self::Describe(id) | Self::DescribeFrom(id, _) => {
                std::slice::from_ref(id)
            }
            Self::Grant(_)
            | Self::ListAfter(_)
            | Self::Reload
            | Self::AllowLarge
            | Self::AllowLockMarks => &[],
        }
    }
}

/// Refuses a time to live that is out of bounds.
pub fn check_ttl(ttl: Duration) -> Result<Duration, Refusal> {
    let refusal =
        || Refusal::invalid(format!("a lease lives for a second to 30 days, not for {ttl:?}"));
    (TTL_MIN..=TTL_MAX).contains(&ttl).then_some(ttl).ok_or_else(refusal)
}

impl LeaseError {
    /// The lease.
    pub fn id(self) -> LeaseId {
        let (Self::Ended(id) | Self::Foreign(id) | Self::LockLost(id)) = self;
        id
    }
}

impl From<u64> for LeaseId {
    fn from(number: u64) -> Self {
        Self(number)
    }
}

impl From<LeaseId> for u64 {
    fn from(id: LeaseId) -> Self {
        id.0
    }
}

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for LeaseId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        text.parse().map(Self)
    }
}
