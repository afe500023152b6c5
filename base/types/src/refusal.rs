//! Why a call was refused. On the wire it is the schema's `Error`; this is the plain type that the
//! parts of a store and its clients share.

use crate::key::Escaped;
use crate::{ErrorCode, Oversized, Peer, Region, RegionId, StoreId};
use std::time::Duration;

/// Why a call failed. A client acts on the variant; the text is for people. A write was not
/// done, unless the variant says that it [may be](Self::may_be_done).
///
/// The enum is exhaustive on purpose: the compiler then finds the conversions that lack a new
/// variant.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The peer does not lead the region.
    #[error("{}", not_leader(*.region, .leader.as_ref()))]
    NotLeader {
        /// The region that was asked for.
        region: RegionId,
        /// Who leads it, as far as the answerer knows.
        leader: Option<Peer>,
    },
    /// The store has no such region.
    #[error("region {0} is not on this store; ask for the regions again")]
    RegionNotFound(RegionId),
    /// The store has no region for the key.
    #[error("this store has no region for the key; ask for the regions again")]
    NoRegionForKey,
    /// The store has reached no majority of the stores for some seconds.
    #[error("the store reaches no majority of the stores; use another one")]
    CutOff,
    /// The key is not within the region of the context.
    #[error(
        "key {:?} is not in region {region} [{:?}, {:?})",
        Escaped(.key),
        Escaped(.start),
        Escaped(.end)
    )]
    KeyNotInRegion {
        /// The caller's key, without zone byte.
        key: Vec<u8>,
        /// The region of the context.
        region: RegionId,
        /// First stored key of the region.
        start: Vec<u8>,
        /// First stored key after the region.
        end: Vec<u8>,
    },
    /// The region changed since the caller learned of it.
    #[error("the region's epoch changed; it is now {current:?}")]
    EpochNotMatch {
        /// The region as it is now, and its right neighbour.
        current: Vec<Region>,
    },
    /// Leadership changed meanwhile; the call was not done.
    #[error("leadership changed meanwhile; call again")]
    StaleCommand,
    /// The call was meant for another store.
    #[error("meant for store {requested}, arrived at store {actual}")]
    StoreNotMatch {
        /// The store of the context.
        requested: StoreId,
        /// The store that answers.
        actual: StoreId,
    },
    /// Too much is in flight. Nothing was done.
    #[error("the server is busy; come back in {} ms", .retry_after.as_millis())]
    ServerBusy {
        /// When to come back.
        retry_after: Duration,
    },
    /// The user is over its limit of calls or bytes a second. The store is healthy, and has done no
    /// part of the call.
    #[error(
        "the server is busy: the user is over its limit of calls or bytes a second; come back in \
         {} ms",
        .retry_after.as_millis()
    )]
    RateLimited {
        /// When to come back.
        retry_after: Duration,
    },
    /// Writes are refused until the disk has free space.
    #[error("the disk is full; writes are refused until there is room")]
    DiskFull,
    /// The keys with a prefix take more space than their quota allows.
    #[error(
        "quota exceeded: {quota} allows no more data under its prefix; raise the quota, or delete \
         keys (transactional ones count until their retention ends)"
    )]
    QuotaExceeded {
        /// The quota's name.
        quota: String,
        /// Its prefix.
        prefix: Option<Box<[u8]>>,
    },
    /// The call makes no sense.
    #[error("{0}")]
    InvalidArgument(String),
    /// A key, a value or a list is over its limit.
    #[error("{}", .what.message(*.got, *.limit))]
    TooLarge {
        /// The thing that is too large.
        what: Oversized,
        /// The limit.
        limit: u64,
        /// What came.
        got: u64,
    },
    /// Stored data failed its checksum.
    #[error("damaged data in {file} at offset {offset}: {message}")]
    Corruption {
        /// The damaged file.
        file: String,
        /// Where in it.
        offset: u64,
        /// What is wrong.
        message: String,
    },
    /// The batch has keys of several regions and asked to be one atomic whole.
    #[error(
        "the batch's keys are of several regions; nothing was written; ask for atomicity per region"
    )]
    BatchSpansRegions,
    /// The call's time was over; a write may still be done.
    #[error("the call's time was over")]
    TimedOut,
    /// The store is stopping.
    #[error("the store is stopping")]
    ShuttingDown,
    /// The peer lost its region or stopped while the write was under way; it may or may not be
    /// done.
    #[error(
        "the peer lost its region or stopped while the write was under way: it may or may not be \
         done"
    )]
    Undetermined,
    /// A store of another cluster.
    #[error("meant for cluster {requested:#x}, arrived at cluster {actual:#x}")]
    ClusterNotMatch {
        /// The cluster of the call.
        requested: u64,
        /// The cluster of the store that answers.
        actual: u64,
    },
    /// A defect or a failure of the store's hardware.
    #[error("internal error: {0}")]
    Internal(String),
}

impl Refusal {
    /// An `InvalidArgument` with this text.
    pub fn invalid(text: impl Into<String>) -> Self {
        Self::InvalidArgument(text.into())
    }

    /// The code that this refusal has on the wire, if it has one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::CutOff => Some(ErrorCode::CutOff),
            Self::RateLimited { .. } => Some(ErrorCode::RateLimited),
            Self::QuotaExceeded { .. } => Some(ErrorCode::QuotaExceeded),
            Self::TooLarge { what, .. } => what.code(),
            _ => None,
        }
    }

    /// The name of the exceeded quota, if one has refused the write.
    pub fn quota(&self) -> Option<&str> {
        if let Self::QuotaExceeded { quota, .. } = self { Some(quota) } else { None }
    }

    /// The prefix of that quota.
    pub fn quota_prefix(&self) -> Option<&[u8]> {
        if let Self::QuotaExceeded { prefix, .. } = self { prefix.as_deref() } else { None }
    }

    /// The pause that the store asks for, if it is busy or the user is over its limit.
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::ServerBusy { retry_after } | Self::RateLimited { retry_after } => {
                Some(*retry_after)
            }
            _ => None,
        }
    }

    /// Whether a write that a store has answered with this may be done, now or later.
    ///
    /// All parts of Pinion decide that here. Tests hold the manual and the Python package to it.
    pub fn may_be_done(&self) -> bool {
        match self {
            // A failure or damage at one replica does not keep the others from applying the write.
            Self::Internal(_) | Self::Corruption { .. } | Self::TimedOut | Self::Undetermined => {
                true
            }
            Self::NotLeader { .. }
            | Self::RegionNotFound(_)
            | Self::NoRegionForKey
            | Self::CutOff
            | Self::KeyNotInRegion { .. }
            | Self::EpochNotMatch { .. }
            | Self::StaleCommand
            | Self::StoreNotMatch { .. }
            | Self::ServerBusy { .. }
            | Self::RateLimited { .. }
            | Self::DiskFull
            | Self::QuotaExceeded { .. }
            | Self::InvalidArgument(_)
            | Self::TooLarge { .. }
            | Self::BatchSpansRegions
            | Self::ShuttingDown
            | Self::ClusterNotMatch { .. } => false,
        }
    }
}

fn not_leader(region: RegionId, leader: Option<&Peer>) -> String {
    let hint = match leader {
        None => "no leader is known, come back later".into(),
        Some(peer) => format!("ask peer {} on store {}", peer.id, peer.store),
    };
    format!("not the leader of region {region}; {hint}")
}
