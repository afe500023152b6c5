//! Calls that concern the whole cluster: new ids, stores that join, the addresses of stores. The
//! leader of the system region decides. Every store accepts these calls and passes them on.
//!
//! The cluster metadata is changed by compare-and-swap, like a client's keys. So two successive
//! leaders cannot give out the same id.

use crate::coordinator::{Coordinator, RETRY_AFTER};
use crate::core::Shard;
use crate::core::led_region::LedRegion;
use crate::core::mailbox::NoAnswer;
use crate::records::formats::FormatSet;
use pinion_capnp::link::{AccessReply, AccessRequest, CleanReport, MarkBorders, SpansRecord};
use pinion_capnp::txn::{GcBarrier, GetTimestamps, SafePointsReport};
use pinion_scheduler::{Directions, StoreReport};
use pinion_types::key::Zone;
use pinion_types::{Issued, Refusal, RegionId, StoreId, StoreRecord};
use std::rc::Rc;

/// The most attempts to reach the store that leads the system region.
const ASKED_MAX: usize = 40;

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
    /// Runs a call on the coordinator, if this store leads the system region.
    pub(crate) async fn at_coordinator<T: Send + 'static>(
        &self,
        what: impl AsyncFnOnce(Rc<Coordinator<LedRegion>>) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        let (core, region) = {
            let router = self.router();
            let route = router.find(&[Zone::System.prefix()]);
            let found = route.map(|route| (route.core, route.region.id));
            found.ok_or(Refusal::RegionNotFound(RegionId(0)))?
        };
        let run = async move |shard: Self| what(shard.coordinator(shard.leading(region)?)).await;
        self.call(core, run).await.map_err(NoAnswer::for_read)?
    }

    /// Returns the first of `count` new ids.
    pub(crate) async fn allocate_ids(&self, count: u64) -> Result<u64, Refusal> {
        let here = async |_: &mut ClusterCall| {
            self.at_coordinator(async move |it| it.give_ids(count).await)
                .await
                .map(ClusterReply::Ids)
        };
        self.ask_system_leader(ClusterCall::AllocateIds(count), here).await?.ids()
    }

    /// Has borders marked by whichever store leads the system region.
    pub(crate) async fn mark_borders(&self, marks: MarkBorders) -> Result<(), Refusal> {
        let here = async |_: &mut ClusterCall| {
            let marks = marks.clone();
            self.at_coordinator(async |it| it.mark_borders(marks).await).await?;
            Ok(ClusterReply::Marked)
        };
        self.ask_system_leader(ClusterCall::MarkBorders(marks.clone()), here).await.map(drop)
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
}
