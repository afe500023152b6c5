//! Cluster calls that go to another store over a link.

use crate::cluster::ClusterState;
use crate::cluster::system_region::{ClusterAnswer, ClusterCall, ClusterReply};
use crate::records::formats::FormatSet;
use crate::transport::{ASK_TIMEOUT, Dialer};
use pinion_capnp::{ClientError, JoinRequest, admin};
use pinion_capnp_server::link::{
    AdoptFormats, AllocateIds, AskSpans, FirstId, HoldRegion, LinkTimestamps,
};
use pinion_runtime::compiled_once;
use pinion_runtime::time::timeout;
use pinion_types::{Refusal, StoreId};
use std::time::Duration;

/// How long a store may take to issue timestamps. Later, another one may lead the system region.
/// A store that is far away has more.
const TIMESTAMPS_MAX: Duration = Duration::from_millis(500);

impl ClusterState {
    /// Does a cluster call over the link to another store, if links have it.
    #[compiled_once(?Send)]
    pub(crate) async fn ask_by_link(&self, store: StoreId, call: &ClusterCall) -> ClusterAnswer {
        let link = self.core.transport().link(store).ok_or_else(|| unreachable_store(store))?;
        let reply = match call {
            ClusterCall::AllocateIds(count) => {
                let first = link.ask(&AllocateIds { count: *count }).await;
                first.map(|FirstId(first)| ClusterReply::Ids(first))
            }
            ClusterCall::Timestamps(call) => {
                let round_trip = self.core.transport().reachability().round_trip(store);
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
            ClusterCall::HoldSnapshot(call) => {
                // A leader that hangs must not use up the time of the hold.
                let held = timeout(ASK_TIMEOUT, link.ask(call)).await;
                let late = || Err(ClientError::TimedOut(ASK_TIMEOUT));
                held.unwrap_or_else(late).map(ClusterReply::Snapshot)
            }
            ClusterCall::Heartbeat(report) => {
                let reply = timeout(ASK_TIMEOUT, Box::pin(link.ask(&**report))).await;
                let late = || Err(ClientError::TimedOut(ASK_TIMEOUT));
                reply.unwrap_or_else(late).map(|answer| ClusterReply::Heartbeat(answer.0))
            }
            ClusterCall::HoldRegion(region) => {
                link.ask(&HoldRegion(*region)).await.map(|()| ClusterReply::Held)
            }
            ClusterCall::Spans => link.ask(&AskSpans).await.map(ClusterReply::Spans),
            ClusterCall::AdoptFormats(wanted) => {
                let adopted = link.ask(&AdoptFormats(wanted.0)).await;
                adopted.map(|adopted| ClusterReply::Formats(FormatSet(adopted.0)))
            }
            ClusterCall::Access(request) => link.ask(request).await.map(ClusterReply::Access),
            ClusterCall::MarkBorders(marks) => link.ask(marks).await.map(|()| ClusterReply::Marked),
            _ => return Err(Refusal::Internal("a call that links do not have".to_owned())),
        };
        reply.map_err(|error| match error {
            ClientError::Unimplemented(_) => {
                let store = self.core.transport().with_version(store);
                Refusal::invalid(format!("{store} does not know this call: upgrade it"))
            }
            error => asked(store, error),
        })
    }

    /// Executes a cluster call here, or on the store that leads the system region.
    pub(crate) async fn cluster_anywhere(
        &self,
        call: ClusterCall,
    ) -> Result<ClusterReply, Refusal> {
        let refused = match self.cluster_call(call.clone()).await {
            Ok(reply) => return Ok(reply),
            Err(error) => error,
        };
        let asked = match &refused {
            Refusal::NotLeader { leader: Some(leader), .. } => vec![leader.store],
            Refusal::NotLeader { leader: None, .. }
            | Refusal::RegionNotFound(_)
            | Refusal::NoRegionForKey
            | Refusal::CutOff => self.core.transport().stores().others(),
            _ => return Err(refused),
        };
        let mut last = refused;
        for store in asked.into_iter().filter(|store| *store != self.core.store()) {
            match self.ask_store(store, &call).await {
                Ok(reply) => return Ok(reply),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    async fn ask_store(&self, store: StoreId, call: &ClusterCall) -> Result<ClusterReply, Refusal> {
        let failed = |error| asked(store, error);
        let client = Dialer::new(self.core.transport(), store).admin().await.map_err(failed)?;
        match call {
            ClusterCall::AllocateIds(_)
            | ClusterCall::Timestamps(_)
            | ClusterCall::ReportClean(_)
            | ClusterCall::SetBarrier(_)
            | ClusterCall::HoldSnapshot(_)
            | ClusterCall::Heartbeat(_)
            | ClusterCall::MarkBorders(_)
            | ClusterCall::Access(_)
            | ClusterCall::Spans
            | ClusterCall::AdoptFormats(_)
            | ClusterCall::HoldRegion(_) => self.ask_by_link(store, call).await,
            ClusterCall::Join { token, addresses, .. } => {
                let request = JoinRequest::new(*token, addresses.clone());
                let joined = client.ask(&request).await.map_err(failed)?;
                Ok(ClusterReply::Joined(joined.store))
            }
            ClusterCall::Announce { store, addresses } => {
                client
                    .ask(&admin::Announce {
                        store: *store,
                        addresses: addresses.clone(),
                        leaves: addresses.is_empty(),
                    })
                    .await
                    .map_err(failed)?;
                Ok(ClusterReply::Announced)
            }
            ClusterCall::Stores => {
                client.ask(&admin::Stores).await.map(ClusterReply::Stores).map_err(failed)
            }
        }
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
