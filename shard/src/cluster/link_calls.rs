//! Cluster calls that go to another store over a link.

use crate::cluster::system_region::{ClusterAnswer, ClusterCall, ClusterReply};
use crate::core::Shard;
use crate::records::formats::FormatSet;
use crate::records::metadata;
use crate::transport::ASK_TIMEOUT;
use pinion_capnp::link::{
    AdoptFormats, AllocateIds, AskSpans, FirstId, HoldRegion, LinkTimestamps, SpansRecord,
};
use pinion_capnp::system_records::{SystemRecord as _, TimestampBound};
use pinion_capnp::txn::GetTimestamps;
use pinion_capnp::{ClientError, LinkSender};
use pinion_runtime::compiled_once;
use pinion_runtime::time::timeout;
use pinion_scheduler::{Directions, StoreReport};
use pinion_types::{Refusal, StoreId};
use std::time::Duration;

/// How long a store may take to issue timestamps. Later, another one may lead the system region.
/// A store that is far away has more.
const TIMESTAMPS_MAX: Duration = Duration::from_millis(500);

impl Shard {
    /// Does a cluster call over the link to another store, if links have it.
    #[compiled_once(?Send)]
    pub(crate) async fn ask_by_link(&self, store: StoreId, call: &ClusterCall) -> ClusterAnswer {
        let link = self.0.transport.link(store).ok_or_else(|| unreachable_store(store))?;
        let reply = match call {
            ClusterCall::AllocateIds(count) => {
                let first = link.ask(&AllocateIds { count: *count }).await;
                first.map(|FirstId(first)| ClusterReply::Ids(first))
            }
            ClusterCall::Timestamps(call) => {
                let round_trip = self.0.transport.reachability().round_trip(store);
                let patience = TIMESTAMPS_MAX + 2 * round_trip;
                let issued = timeout(patience, link.ask(&LinkTimestamps(*call))).await;
                let late = || Err(ClientError::TimedOut(patience));
                issued.unwrap_or_else(late).map(ClusterReply::Timestamps)
            }
            ClusterCall::ReportClean(report) => {
                link.ask(report).await.map(ClusterReply::SafePoints)
            }
            ClusterCall::SetBarrier(barrier) => {
                link.ask(barrier).await.map(ClusterReply::SafePoints)
            }
            ClusterCall::Heartbeat(report) => {
                let reply = timeout(ASK_TIMEOUT, Box::pin(send_report(&link, report))).await;
                let late = || Err(ClientError::TimedOut(ASK_TIMEOUT));
                reply.unwrap_or_else(late).map(ClusterReply::Heartbeat)
            }
            ClusterCall::HoldRegion(region) => {
                link.ask(&HoldRegion(*region)).await.map(|()| ClusterReply::Held)
            }
            ClusterCall::Spans => match link.ask(&AskSpans).await {
                // An oracle of an earlier version keeps no spans, so all time counts.
                Err(ClientError::Unimplemented(_)) => {
                    let issued = link.ask(&LinkTimestamps(GetTimestamps { count: 1 })).await;
                    issued.map(|issued| {
                        let bound = TimestampBound { bound_ms: issued.first.physical_ms() + 1 };
                        ClusterReply::Spans(SpansRecord(bound.encode_over(None).ok()))
                    })
                }
                record => record.map(ClusterReply::Spans),
            },
            ClusterCall::AdoptFormats(wanted) => {
                let adopted = link.ask(&AdoptFormats(wanted.0)).await;
                adopted.map(|adopted| ClusterReply::Formats(FormatSet(adopted.0)))
            }
            ClusterCall::Access(request) => link.ask(request).await.map(ClusterReply::Access),
            ClusterCall::MarkBorders(marks) => match link.ask(marks).await {
                // A scheduler of an earlier version keeps all borders.
                Err(ClientError::Unimplemented(_)) => match (marks.cause, marks.regions.first()) {
                    (None, Some(region)) => return Err(metadata::begins_there_already(*region)),
                    _ => Ok(ClusterReply::Marked),
                },
                answer => answer.map(|()| ClusterReply::Marked),
            },
            _ => return Err(Refusal::Internal("a call that links do not have".to_owned())),
        };
        reply.map_err(|error| match error {
            ClientError::Unimplemented(_) => {
                let store = self.0.transport.with_version(store);
                Refusal::invalid(format!("{store} does not know this call: upgrade it"))
            }
            error => asked(store, error),
        })
    }
}

/// Sends a store's report, or only its heartbeat to a scheduler of an earlier version.
async fn send_report(link: &LinkSender, report: &StoreReport) -> Result<Directions, ClientError> {
    match link.ask(report).await {
        Err(ClientError::Unimplemented(_)) => link.ask(&report.heartbeat).await.map(Into::into),
        answer => answer,
    }
}

fn unreachable_store(store: StoreId) -> Refusal {
    // It may be in a moment, so the caller tries again.
    Refusal::Internal(format!("store {store} is not known here"))
}

/// Translates another store's error for the caller of this store.
pub(crate) fn asked(store: StoreId, error: ClientError) -> Refusal {
    match error {
        ClientError::Refused(refused) => refused,
        other => Refusal::Internal(format!("store {store}: {other}")),
    }
}
