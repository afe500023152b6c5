//! Calls that concern the whole cluster: new ids, stores that join, the addresses of stores. The
//! leader of the system region decides. Every store accepts these calls and passes them on.
//!
//! The cluster metadata is changed by compare-and-swap, like a client's keys. So two successive
//! leaders cannot give out the same id.

use crate::core::Shard;
use crate::core::mailbox::NoAnswer;
use crate::records::command::CompareAndSwap;
use crate::records::formats::FormatSet;
use crate::records::metadata::{self, MalformedMetadata, StoreEntry};
use crate::records::value;
use crate::replica::{Peer, Proposal, ScanLimits};
use bytes::Bytes;
use pinion_capnp::RawReply;
use pinion_capnp::link::{AccessReply, AccessRequest, CleanReport, MarkBorders, SpansRecord};
use pinion_capnp::txn::{GcBarrier, GetTimestamps, SafePointsReport};
use pinion_scheduler::{Directions, StoreReport};
use pinion_types::key::Zone;
use pinion_types::{ColumnFamily, Issued, Refusal, RegionId, StoreId, StoreRecord};
use std::rc::Rc;
use std::time::Duration;

/// The most attempts to change an entry while other changes come first.
pub(crate) const TRIES_MAX: usize = 100;
/// The most attempts to reach the store that leads the system region.
const ASKED_MAX: usize = 40;
/// The greatest size of the list of stores, in bytes.
const METADATA_BYTES_MAX: usize = 16 << 20;
/// How long a caller should wait if nobody leads the system region.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(50);

/// A call to the leader of the system region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ClusterCall {
    /// Returns this many new ids.
    AllocateIds(u64),
    /// A new store joins the cluster, with the id of its certificate if it has one.
    Join { token: u64, addresses: Vec<String>, id: Option<StoreId>, known: FormatSet },
    /// A store has these addresses now. Without an address, it has left the cluster.
    Announce { store: StoreId, addresses: Vec<String> },
    /// Returns all stores.
    Stores,
    /// Issues timestamps.
    Timestamps(GetTimestamps),
    /// Says where no older transaction is left.
    ReportClean(CleanReport),
    /// Sets or removes a GC barrier.
    SetBarrier(GcBarrier),
    /// Says how a store stands, and asks what it is to do.
    Heartbeat(Box<StoreReport>),
    /// An administrator is about to change a region.
    HoldRegion(RegionId),
    /// Says whether borders between regions may go.
    MarkBorders(MarkBorders),
    /// Reads users, roles and tokens, or spends a join token.
    Access(AccessRequest),
    /// Reads the oracle's record, for its spans of time.
    Spans,
    /// Adopts those of the formats that all stores accept.
    AdoptFormats(FormatSet),
}

/// The answer to a [`ClusterCall`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ClusterReply {
    /// The first of the new ids.
    Ids(u64),
    /// The id of the new store.
    Joined(StoreId),
    /// The addresses are recorded.
    Announced,
    /// All stores.
    Stores(Vec<StoreRecord>),
    /// The timestamps.
    Timestamps(Issued),
    /// The safe points, after what the call has changed.
    SafePoints(SafePointsReport),
    /// What a store is to do.
    Heartbeat(Directions),
    /// The scheduler leaves the region alone.
    Held,
    /// The borders are recorded.
    Marked,
    /// The answer about users, roles and tokens.
    Access(AccessReply),
    /// The oracle's record.
    Spans(SpansRecord),
    /// The cluster's formats.
    Formats(FormatSet),
}

pub(crate) type ClusterAnswer = Result<ClusterReply, Refusal>;

/// What is in the answer to a call of that kind.
impl ClusterReply {
    pub(crate) fn ids(self) -> Result<u64, Refusal> {
        match self {
            Self::Ids(first) => Ok(first),
            _ => Err(other_than("ids")),
        }
    }

    pub(crate) fn timestamps(self) -> Result<Issued, Refusal> {
        match self {
            Self::Timestamps(issued) => Ok(issued),
            _ => Err(other_than("timestamps")),
        }
    }

    pub(crate) fn safe_points(self) -> Result<SafePointsReport, Refusal> {
        match self {
            Self::SafePoints(report) => Ok(report),
            _ => Err(other_than("safe points")),
        }
    }

    pub(crate) fn access(self) -> Result<AccessReply, Refusal> {
        match self {
            Self::Access(reply) => Ok(reply),
            _ => Err(other_than("users")),
        }
    }

    pub(crate) fn spans(self) -> Result<SpansRecord, Refusal> {
        match self {
            Self::Spans(record) => Ok(record),
            _ => Err(other_than("spans of time")),
        }
    }

    pub(crate) fn formats(self) -> Result<FormatSet, Refusal> {
        match self {
            Self::Formats(formats) => Ok(formats),
            _ => Err(other_than("formats")),
        }
    }

    pub(crate) fn heartbeat(self) -> Result<Directions, Refusal> {
        match self {
            Self::Heartbeat(reply) => Ok(reply),
            _ => Err(other_than("steps")),
        }
    }
}

fn other_than(wanted: &str) -> Refusal {
    Refusal::Internal(format!("a call for {wanted} was answered with something else"))
}

impl Shard {
    /// Runs something on the core that leads the system region, if this store does.
    pub(crate) async fn at_system_leader<T: Send + 'static>(
        &self,
        what: impl AsyncFnOnce(Self, Rc<Peer>) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        let (core, region) = {
            let router = self.router();
            let route = router.find(&[Zone::System.prefix()]);
            let found = route.map(|route| (route.core, route.region.id));
            found.ok_or(Refusal::RegionNotFound(RegionId(0)))?
        };
        let run = async move |shard: Self| {
            let peer = shard.leading(region)?;
            what(shard, peer).await
        };
        self.call(core, run).await.map_err(NoAnswer::for_read)?
    }

    /// Returns the first of `count` new ids.
    pub(crate) async fn allocate_ids(&self, count: u64) -> Result<u64, Refusal> {
        let give = async move |shard: Self, peer| shard.give_ids(&peer, count).await;
        let here =
            async |_: &mut ClusterCall| self.at_system_leader(give).await.map(ClusterReply::Ids);
        self.ask_system_leader(ClusterCall::AllocateIds(count), here).await?.ids()
    }

    /// Does a call that stores may make over their links, on whichever store leads the system
    /// region. Tries again while nobody leads. Each attempt begins with `here`, which executes the
    /// call on this store and may update it.
    pub(crate) async fn ask_system_leader(
        &self,
        mut call: ClusterCall,
        here: impl AsyncFn(&mut ClusterCall) -> ClusterAnswer,
    ) -> ClusterAnswer {
        let mut refused = Refusal::ServerBusy { retry_after: RETRY_AFTER };
        for _ in 0..ASKED_MAX {
            let answer = match here(&mut call).await {
                Err(Refusal::NotLeader { leader: Some(leader), .. })
                    if leader.store != self.0.store =>
                {
                    self.ask_by_link(leader.store, &call).await
                }
                // This store's peer may be silent, and not know who leads.
                Err(Refusal::RegionNotFound(_) | Refusal::NotLeader { leader: None, .. }) => {
                    self.ask_elsewhere(&call).await
                }
                answer => answer,
            };
            match answer {
                Ok(reply) => return Ok(reply),
                Err(error @ (Refusal::InvalidArgument(_) | Refusal::TooLarge { .. })) => {
                    return Err(error);
                }
                Err(error) => refused = error,
            }
            pinion_runtime::sleep(RETRY_AFTER).await;
        }
        Err(refused)
    }

    /// Asks the other stores one after the other. This store has no peer of the system region.
    async fn ask_elsewhere(&self, call: &ClusterCall) -> ClusterAnswer {
        let mut refused = Refusal::RegionNotFound(RegionId(0));
        for store in self.0.transport.stores().others() {
            match self.ask_by_link(store, call).await {
                Ok(reply) => return Ok(reply),
                // The leader has refused a join token, and the other stores only name the leader.
                Err(error @ Refusal::InvalidArgument(_))
                    if matches!(call, ClusterCall::Access(AccessRequest::Spend(..))) =>
                {
                    return Err(error);
                }
                Err(error) => refused = error,
            }
        }
        Err(refused)
    }

    pub(crate) async fn give_ids(&self, peer: &Rc<Peer>, count: u64) -> Result<u64, Refusal> {
        /// More than any split needs. An id is never given out again.
        const IDS_AT_ONCE_MAX: u64 = 1 << 20;
        if count > IDS_AT_ONCE_MAX {
            let what = "the number of new ids".to_owned();
            return Err(Refusal::TooLarge { what, limit: IDS_AT_ONCE_MAX, got: count });
        }
        for _ in 0..TRIES_MAX {
            let there = self.read_metadata(peer, &metadata::ids_key()).await?;
            let first = match &there {
                Some(bytes) => metadata::decode_id(bytes).map_err(|error| damaged(&error))?,
                // The first ids were given out when the cluster was founded.
                None => metadata::FIRST_IDS_END + 1,
            };
            let first = first.max(self.0.ids.floor());
            let next = first
                .checked_add(count)
                .ok_or_else(|| Refusal::invalid("there are no such ids"))?;
            if self.swap(peer, metadata::ids_key(), there, metadata::encode_id(next)).await? {
                return Ok(first);
            }
        }
        Err(Refusal::ServerBusy { retry_after: RETRY_AFTER })
    }

    /// All stores in the metadata, in the order of their ids.
    pub(crate) async fn entries(
        &self,
        peer: &Rc<Peer>,
    ) -> Result<Vec<(StoreId, StoreEntry)>, Refusal> {
        self.wait_until_readable(peer).await?;
        let (start, end) = metadata::stores_range();
        let limits = ScanLimits {
            pairs: metadata::ENTRIES_MAX,
            bytes: METADATA_BYTES_MAX,
            entries: None,
            keys_only: false,
            reverse: false,
        };
        let scanned = peer.scan(ColumnFamily::Default, &start, &end, limits).await;
        let scanned = scanned.map_err(|error| error.refusal())?;
        let entry = |(key, value): &(Vec<u8>, Vec<u8>)| {
            let store = metadata::store_of(key)
                .ok_or_else(|| Refusal::Internal("a key of no store".into()))?;
            Ok((store, StoreEntry::decode(value).map_err(|error| damaged(&error))?))
        };
        scanned.pairs.iter().map(entry).collect()
    }

    pub(crate) async fn read_metadata(
        &self,
        peer: &Rc<Peer>,
        key: &[u8],
    ) -> Result<Option<Bytes>, Refusal> {
        self.wait_until_readable(peer).await?;
        let found = peer.get(ColumnFamily::Default, key).await.map_err(|error| error.refusal())?;
        Ok(found.map(|found| Bytes::copy_from_slice(&found)))
    }

    pub(crate) async fn swap(
        &self,
        peer: &Rc<Peer>,
        key: Bytes,
        expected: Option<Bytes>,
        new: Bytes,
    ) -> Result<bool, Refusal> {
        let new = Some([&value::envelope(None)[..], &new].concat().into());
        self.swap_or_remove(peer, key, expected, new).await
    }

    /// Removes an entry of the metadata, if it is the expected one.
    pub(crate) async fn remove(
        &self,
        peer: &Rc<Peer>,
        key: Bytes,
        expected: Option<Bytes>,
    ) -> Result<bool, Refusal> {
        self.swap_or_remove(peer, key, expected, None).await
    }

    async fn swap_or_remove(
        &self,
        peer: &Rc<Peer>,
        key: Bytes,
        expected: Option<Bytes>,
        new: Option<Bytes>,
    ) -> Result<bool, Refusal> {
        let command = CompareAndSwap { family: ColumnFamily::Default, key, expected, new };
        let basis = peer.basis();
        match self.propose_at_once(peer, basis, Proposal::CompareAndSwap(command)).await? {
            RawReply::Swap { swapped, .. } => Ok(swapped),
            _ => Err(Refusal::Internal("a swap was answered with something else".to_owned())),
        }
    }
}

pub(crate) fn damaged(error: &MalformedMetadata) -> Refusal {
    Refusal::Internal(error.to_string())
}
