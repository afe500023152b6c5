//! Errors of a core.

use crate::records::command::MalformedEntry;
use crate::records::meta::MalformedMeta;
use crate::records::structures::MalformedStructure;
use pinion_txn::DamagedRecord;
use pinion_types::{LogIndex, Oversized, Refusal, RegionId};
use thiserror::Error;

/// An error of a core. Callers get a `Refusal` instead.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ShardError {
    /// The engine has failed or has found damage.
    #[error(transparent)]
    Engine(#[from] pinion_engine::Error),
    /// A committed entry cannot be decoded.
    #[error("region {region}, entry {index}: {source}")]
    MalformedEntry {
        /// The region.
        region: RegionId,
        /// The entry's position.
        index: LogIndex,
        /// What is wrong.
        source: MalformedEntry,
    },
    /// An entry's kind is unknown to this version.
    #[error(
        "region {region}, entry {index} is of kind {got}, which this program does not know; use \
         the version that wrote it"
    )]
    UnknownEntryKind {
        /// The region.
        region: RegionId,
        /// The entry's position.
        index: LogIndex,
        /// The kind.
        got: u8,
    },
    /// A stored value has no envelope.
    #[error(
        "a stored value is not in an envelope of this format: it was written by another version, \
         or it is damaged"
    )]
    MalformedValue,
    /// A record of a transactional key cannot be decoded.
    #[error(transparent)]
    TxnRecord(#[from] DamagedRecord),
    /// The metadata of a region are damaged.
    #[error("region {region}: {source}")]
    MalformedMeta {
        /// The region.
        region: RegionId,
        /// What is wrong.
        source: MalformedMeta,
    },
    /// Raft refused something that it must not refuse.
    #[error("region {region}: {what}")]
    Raft {
        /// The region.
        region: RegionId,
        /// What it said.
        what: String,
    },
    /// A record of the store in the log cannot be decoded.
    #[error("a record of the store in the log of a core: {0}")]
    Structure(#[from] MalformedStructure),
    /// The store's identity is missing, damaged, or another store's.
    #[error("the store's identity: {0}")]
    Identity(String),
    /// The store belongs to no cluster, and was not told to join one.
    #[error(
        "the data directory belongs to no cluster: `pinion init --data-dir DIR` founds a new one, \
         and `pinion server --join HOST:PORT` joins the one of the store that listens there. If \
         the store has run before, its disk was replaced or is not mounted"
    )]
    NoCluster,
    /// The store was to found a cluster, and belongs to one.
    #[error("this is store {store} of cluster {cluster:016x} already; nothing was changed")]
    IsMember {
        /// The store's id.
        store: pinion_types::StoreId,
        /// The cluster's id.
        cluster: u64,
    },
    /// The store had asked to join a cluster when it stopped, and may be on that cluster's list.
    #[error(
        "the store was joining a cluster when it stopped: start it with --join again, or give it \
         an empty directory"
    )]
    IsJoining,
    /// The store was not taken into a cluster.
    #[error("the store can't join the cluster of {stores}: {what}")]
    Join {
        /// The stores that were asked.
        stores: String,
        /// Why not.
        what: String,
    },
    /// The store was removed from its cluster.
    #[error(
        "store {store} was removed from cluster {cluster:016x}, and its replicas were replaced. It \
         serves nothing, and deletes nothing: its files may hold the last copy of something. To \
         use the machine again, start a new store there, with an empty directory and --join"
    )]
    Removed {
        /// The store's id.
        store: pinion_types::StoreId,
        /// The cluster's id.
        cluster: u64,
    },
    /// The values that a command would replace take too much memory.
    #[error("the present values of a call's keys have {got} bytes; the limit is {limit}")]
    FactsTooLarge {
        /// Bytes that a command may read.
        limit: u64,
        /// Bytes that it had read when it gave up.
        got: u64,
    },
    /// Another core has stopped.
    #[error("core {0} has stopped")]
    CoreStopped(pinion_types::CoreId),
}

impl ShardError {
    /// Whether what failed may succeed later, or after the next start: another core has stopped, or
    /// something was short.
    pub(crate) fn may_pass(&self) -> bool {
        match self {
            Self::Engine(engine) => engine.may_pass(),
            Self::CoreStopped(_) => true,
            _ => false,
        }
    }

    /// Whether stored data is damaged. That concerns its region alone.
    pub(crate) fn is_damage(&self) -> bool {
        match self {
            Self::Engine(engine) => engine.damage().is_some(),
            Self::MalformedValue | Self::TxnRecord(_) => true,
            _ => false,
        }
    }

    /// The refusal that a caller gets.
    pub(crate) fn refusal(&self) -> Refusal {
        match self {
            Self::Engine(pinion_engine::Error::DiskFull { .. }) => Refusal::DiskFull,
            Self::Engine(engine) => match engine.damage() {
                Some((file, offset)) => Refusal::Corruption {
                    file: file.display().to_string(),
                    offset,
                    message: match file.extension().is_some_and(|end| end == "sst") {
                        true => format!("{engine}. If this lasts, run `pinion cluster recover`"),
                        false => engine.to_string(),
                    },
                },
                None => Refusal::Internal(self.to_string()),
            },
            &Self::FactsTooLarge { limit, got } => {
                Refusal::TooLarge { what: Oversized::PresentValues, limit, got }
            }
            _ => Refusal::Internal(self.to_string()),
        }
    }
}
