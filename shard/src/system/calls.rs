//! Passes each call for the leader of the system region to the part that decides it.

use crate::cluster::system_region::{ClusterAnswer, ClusterCall, ClusterReply};
use crate::core::Shard;
use crate::core::mailbox::NoAnswer;
use pinion_capnp::link::{CleanReport, SpansRecord};
use pinion_capnp::txn::GetTimestamps;
use pinion_runtime::compiled_once;
use pinion_runtime::time::timeout;
use pinion_types::key::Zone;
use pinion_types::{Refusal, RegionId};
use std::time::Duration;

/// How long an administrator's call waits for the scheduler to hear of it.
const HOLD_WAIT: Duration = Duration::from_millis(500);

impl Shard {
    /// Tells the scheduler that an administrator is about to change a region. If it can't be
    /// reached, it can't interfere either.
    pub(crate) async fn hold_region(&self, region: RegionId) {
        if self.0.limits.replicas > 0 {
            let told = self.ask_system_region(ClusterCall::HoldRegion(region));
            if timeout(HOLD_WAIT, told).await.is_none() {
                log::debug!("region {region}: the scheduler has not heard of the change");
            }
        }
    }

    /// Does a call that stores may make over their links, on whichever store leads the system
    /// region. Tries again while nobody leads.
    #[compiled_once(?Send)]
    pub(crate) async fn ask_system_region(&self, call: ClusterCall) -> ClusterAnswer {
        let here = async |call: &mut ClusterCall| {
            if let ClusterCall::ReportClean(CleanReport { clock: Some((_, ms)), .. }) = call {
                // The oracle takes the reading for a fresh one.
                *ms = crate::coordinator::wall_ms();
            }
            self.cluster_call(call.clone()).await
        };
        self.ask_system_leader(call, here).await
    }

    /// Executes a cluster call if this store leads the system region. Otherwise the error names the
    /// leader.
    pub(crate) async fn cluster_call(&self, call: ClusterCall) -> ClusterAnswer {
        let core = self.router().find(&[Zone::System.prefix()]).map(|route| route.core);
        let core = core.ok_or(Refusal::RegionNotFound(RegionId(0)))?;
        let answer = self.call(core, async move |shard| shard.cluster_call_here(call).await).await;
        answer.map_err(NoAnswer::for_read)?
    }

    /// Executes a cluster call on the core that has the system region.
    pub(crate) async fn cluster_call_here(&self, call: ClusterCall) -> ClusterAnswer {
        let route = self.router().find(&[Zone::System.prefix()]).map(|route| route.region.id);
        let peer = self.leading(route.ok_or(Refusal::RegionNotFound(RegionId(0)))?)?;
        let coordinator = self.coordinator(peer);
        match call {
            ClusterCall::AllocateIds(count) => {
                coordinator.give_ids(count).await.map(ClusterReply::Ids)
            }
            ClusterCall::AdoptFormats(wanted) => {
                Box::pin(coordinator.adopt_formats(wanted)).await.map(ClusterReply::Formats)
            }
            ClusterCall::Join { token, addresses, id, known } => {
                let _no_adoption = coordinator.admit(known).await?;
                coordinator.enter(token, addresses, id).await.map(ClusterReply::Joined)
            }
            ClusterCall::Access(request) => {
                Box::pin(coordinator.answer_access(request)).await.map(ClusterReply::Access)
            }
            ClusterCall::Announce { store, addresses } => {
                coordinator.note_addresses(store, addresses).await.map(|()| ClusterReply::Announced)
            }
            ClusterCall::Stores => coordinator.store_records().await.map(ClusterReply::Stores),
            ClusterCall::Timestamps(GetTimestamps { count }) => {
                coordinator.issue_timestamps(count).await.map(ClusterReply::Timestamps)
            }
            ClusterCall::ReportClean(report) => {
                coordinator.take_clean_report(report).await.map(ClusterReply::SafePoints)
            }
            ClusterCall::SetBarrier(barrier) => {
                coordinator.set_barrier(barrier).await.map(ClusterReply::SafePoints)
            }
            ClusterCall::Heartbeat(report) => {
                coordinator.take_heartbeat(*report).await.map(ClusterReply::Heartbeat)
            }
            ClusterCall::MarkBorders(marks) => {
                coordinator.mark_borders(marks).await.map(|()| ClusterReply::Marked)
            }
            ClusterCall::Spans => {
                Ok(ClusterReply::Spans(SpansRecord(coordinator.oracle_record().await?)))
            }
            ClusterCall::HoldRegion(region) => {
                coordinator.hold_region(region).await.map(|()| ClusterReply::Held)
            }
        }
    }
}
