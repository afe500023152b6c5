//! Calls that concern the whole cluster: new ids, stores that join, the addresses of stores. The
//! leader of the system region decides. Every store accepts these calls and passes them on.
//!
//! The cluster metadata is changed by compare-and-swap, like a client's keys. So two successive
//! leaders cannot give out the same id.

use crate::cluster::ClusterState;
use crate::cluster::led_region::LedRegion;
use crate::coordinator::{Coordinator, RETRY_AFTER};
use crate::core::mailbox::NoAnswer;
use crate::records::formats::FormatSet;
use crate::replica::clock::wall_time;
use pinion_capnp::txn::{GcBarrier, GetTimestamps, Held, HoldCall, SafePointsReport};
use pinion_capnp_server::link::{
    AccessReply, AccessRequest, CleanReport, MarkBorders, SendReport, SpansRecord,
};
use pinion_runtime::compiled_once;
use pinion_runtime::time::timeout;
use pinion_scheduler::HeartbeatReply;
use pinion_types::key::Zone;
use pinion_types::{Issued, Refusal, RegionId, StoreId, StoreRecord, TxnRefusal};
use std::rc::Rc;
use std::time::Duration;

/// How long an administrator's call waits for the scheduler to hear of it.
const HOLD_WAIT: Duration = Duration::from_millis(500);
/// The most attempts to reach the store that leads the system region.
const ASKED_MAX: u32 = 45;
/// The pause between two attempts doubles from this to [`RETRY_AFTER`]. It begins short because
/// transactions wait for the answer, and a leader transfer takes only a few milliseconds.
const FIRST_PAUSE: Duration = Duration::from_millis(1);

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
    /// Takes, renews or releases a user's hold of a snapshot.
    HoldSnapshot(HoldCall),
    /// Says how a store stands, and asks what it is to do.
    Heartbeat(Box<SendReport>),
    /// An administrator is about to change a region.
    HoldRegion(RegionId),
    /// Says whether borders between regions may go.
    MarkBorders(MarkBorders),
    /// Reads users, roles and tokens, or spends a join token.
    Access(AccessRequest),
    /// Reads the oracle's record, for its spans of time.
    Spans,
    /// Adopts formats, which all stores must accept.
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
    /// The snapshot that is held, or why its timestamp cannot be.
    Snapshot(Result<Held, TxnRefusal>),
    /// What a store is to do.
    Heartbeat(HeartbeatReply),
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

/// Defines the methods that take the expected value out of a reply.
macro_rules! accessors {
    ($($name:ident: $variant:ident($value:ty),)*) => {$(
        pub(crate) fn $name(self) -> Result<$value, Refusal> {
            let Self::$variant(value) = self else {
                let text = concat!("a call for ", stringify!($name), " got another kind of answer");
                return Err(Refusal::Internal(text.to_owned()));
            };
            Ok(value)
        }
    )*};
}

impl ClusterReply {
    accessors! {
        ids: Ids(u64),
        timestamps: Timestamps(Issued),
        safe_points: SafePoints(SafePointsReport),
        snapshot: Snapshot(Result<Held, TxnRefusal>),
        access: Access(AccessReply),
        spans: Spans(SpansRecord),
        formats: Formats(FormatSet),
        heartbeat: Heartbeat(HeartbeatReply),
    }
}

impl ClusterState {
    /// Runs a call on the coordinator, if this store leads the system region.
    pub(crate) async fn at_coordinator<T: Send + 'static>(
        &self,
        what: impl AsyncFnOnce(Rc<Coordinator<LedRegion>>) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        let route =
            self.core.router().find(&[Zone::System.prefix()]).map(|it| (it.core, it.region.id));
        let (core, region) = route.ok_or(Refusal::NoRegionForKey)?;
        let run = async move |cluster: ClusterState| {
            what(cluster.coordinator(cluster.leading(region)?)).await
        };
        self.core.call(core, run).await.map_err(NoAnswer::for_read)?
    }

    /// Returns the first of `count` new ids.
    pub(crate) async fn allocate_ids(&self, count: u64) -> Result<u64, Refusal> {
        self.ask_system_region(ClusterCall::AllocateIds(count)).await?.ids()
    }

    /// Tells the scheduler that an administrator is about to change a region. If it can't be
    /// reached, it can't interfere either.
    pub(crate) async fn hold_region(&self, region: RegionId) {
        if self.core.limits().replicas > 0 {
            let told = self.ask_system_region(ClusterCall::HoldRegion(region));
            if timeout(HOLD_WAIT, told).await.is_none() {
                log::debug!("region {region}: the scheduler has not heard of the change");
            }
        }
    }

    /// Executes a call if this store leads the system region. Otherwise the error names the leader.
    pub(crate) async fn cluster_call(&self, call: ClusterCall) -> ClusterAnswer {
        self.at_coordinator(async |it| dispatch(&it, call).await).await
    }

    /// Does a call that stores may make over their links, on whichever store leads the system
    /// region. Tries again while nobody leads.
    #[compiled_once(?Send)]
    pub(crate) async fn ask_system_region(&self, call: ClusterCall) -> ClusterAnswer {
        let mut call = call;
        let mut refused = Refusal::ServerBusy { retry_after: RETRY_AFTER };
        let mut pause = FIRST_PAUSE;
        for _ in 0..ASKED_MAX {
            if let ClusterCall::ReportClean(CleanReport { clock: Some((_, clock)), .. }) = &mut call
            {
                // The oracle takes the reading for a fresh one.
                *clock = wall_time();
            }
            let answer = match self.cluster_call(call.clone()).await {
                // Another try would only hide the damage from the client that waits.
                Err(error @ Refusal::Corruption { .. })
                    if matches!(call, ClusterCall::Timestamps(_)) =>
                {
                    return Err(error);
                }
                // A client waits for this call, and should go to another store.
                Err(error)
                    if matches!(call, ClusterCall::Timestamps(_))
                        && self.core.transport().reachability().is_cut_off() =>
                {
                    pinion_runtime::sleep(RETRY_AFTER).await;
                    return Err(error);
                }
                Err(Refusal::NotLeader { leader: Some(leader), .. })
                    if leader.store != self.core.store() =>
                {
                    self.ask_by_link(leader.store, &call).await
                }
                // This store's peer may be silent, and not know who leads.
                Err(
                    Refusal::RegionNotFound(_)
                    | Refusal::NoRegionForKey
                    | Refusal::CutOff
                    | Refusal::NotLeader { leader: None, .. },
                ) => self.ask_elsewhere(&call).await,
                answer => answer,
            };
            match answer {
                Ok(reply) => return Ok(reply),
                Err(
                    error @ (Refusal::InvalidArgument(_)
                    | Refusal::QuotaExceeded { .. }
                    | Refusal::TooLarge { .. }),
                ) => {
                    return Err(error);
                }
                Err(error) => refused = error,
            }
            pinion_runtime::sleep(pause).await;
            pause = (2 * pause).min(RETRY_AFTER);
        }
        Err(refused)
    }

    /// Asks the other stores one after the other. This store has no peer of the system region.
    async fn ask_elsewhere(&self, call: &ClusterCall) -> ClusterAnswer {
        let mut refused = Refusal::NoRegionForKey;
        for store in self.core.transport().stores().others() {
            match self.ask_by_link(store, call).await {
                Ok(reply) => return Ok(reply),
                // The leader has refused the call, and the other stores only name the leader.
                Err(error @ Refusal::InvalidArgument(_))
                    if matches!(
                        call,
                        ClusterCall::Access(AccessRequest::Spend(..))
                            | ClusterCall::MarkBorders(_)
                            | ClusterCall::SetBarrier(_)
                            | ClusterCall::HoldSnapshot(_)
                    ) =>
                {
                    return Err(error);
                }
                Err(error) => refused = error,
            }
        }
        Err(refused)
    }
}

async fn dispatch(it: &Coordinator<LedRegion>, call: ClusterCall) -> ClusterAnswer {
    match call {
        ClusterCall::AllocateIds(count) => it.give_ids(count).await.map(ClusterReply::Ids),
        ClusterCall::AdoptFormats(wanted) => {
            Box::pin(it.adopt_formats(wanted)).await.map(ClusterReply::Formats)
        }
        ClusterCall::Join { token, addresses, id, known } => {
            let _no_adoption = it.admit(known).await?;
            it.enter(token, addresses, id).await.map(ClusterReply::Joined)
        }
        ClusterCall::Access(request) => {
            Box::pin(it.answer_access(request)).await.map(ClusterReply::Access)
        }
        ClusterCall::Announce { store, addresses } => {
            it.note_addresses(store, addresses).await.map(|()| ClusterReply::Announced)
        }
        ClusterCall::Stores => it.store_records().await.map(ClusterReply::Stores),
        ClusterCall::Timestamps(GetTimestamps { count }) => {
            it.issue_timestamps(count).await.map(ClusterReply::Timestamps)
        }
        ClusterCall::ReportClean(report) => {
            it.take_clean_report(report).await.map(ClusterReply::SafePoints)
        }
        ClusterCall::SetBarrier(barrier) => {
            it.set_barrier(barrier).await.map(ClusterReply::SafePoints)
        }
        ClusterCall::HoldSnapshot(call) => {
            Box::pin(it.hold_snapshot(call)).await.map(ClusterReply::Snapshot)
        }
        ClusterCall::Heartbeat(report) => {
            it.take_heartbeat(report.0).await.map(ClusterReply::Heartbeat)
        }
        ClusterCall::MarkBorders(marks) => {
            it.mark_borders(marks).await.map(|()| ClusterReply::Marked)
        }
        ClusterCall::Spans => Ok(ClusterReply::Spans(SpansRecord(it.oracle_record().await?))),
        ClusterCall::HoldRegion(region) => {
            it.hold_region(region).await.map(|()| ClusterReply::Held)
        }
    }
}
