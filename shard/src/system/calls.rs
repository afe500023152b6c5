//! Passes each call for the leader of the system region to the part that decides it.

use crate::cluster::system_region::{ClusterAnswer, ClusterCall, ClusterReply};
use crate::coordinator::access::AccessRecord;
use crate::coordinator::formats::Adoption;
use crate::coordinator::scheduler::borders::Borders;
use crate::core::Shard;
use crate::core::mailbox::NoAnswer;
use crate::records::metadata;
use pinion_capnp::link::{CleanReport, SpansRecord};
use pinion_capnp::txn::GetTimestamps;
use pinion_runtime::compiled_once;
use pinion_types::key::Zone;
use pinion_types::{Refusal, RegionId};

impl Shard {
    /// Does a call that stores may make over their links, on whichever store leads the system
    /// region. Tries again while nobody leads.
    #[compiled_once(?Send)]
    pub(crate) async fn ask_system_region(&self, call: ClusterCall) -> ClusterAnswer {
        let here = async |call: &mut ClusterCall| {
            if let ClusterCall::ReportClean(CleanReport { clock: Some((_, ms)), .. }) = call {
                // The oracle takes the reading for a fresh one.
                *ms = crate::coordinator::oracle::wall_ms();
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
        match call {
            ClusterCall::AllocateIds(count) => {
                self.give_ids(&peer, count).await.map(ClusterReply::Ids)
            }
            ClusterCall::AdoptFormats(wanted) => {
                let adoption = Adoption { shard: self, system: &peer };
                Box::pin(adoption.adopt(wanted)).await.map(ClusterReply::Formats)
            }
            ClusterCall::Join { token, addresses, id, known } => {
                let _no_adoption = Adoption { shard: self, system: &peer }.admit(known).await?;
                self.enter(&peer, token, addresses, id).await.map(ClusterReply::Joined)
            }
            ClusterCall::Access(request) => {
                let record = AccessRecord { shard: self, system: &peer };
                Box::pin(record.answer(request)).await.map(ClusterReply::Access)
            }
            ClusterCall::Announce { store, addresses } => {
                self.note_addresses(&peer, store, addresses).await.map(|()| ClusterReply::Announced)
            }
            ClusterCall::Stores => self.stores_here(&peer).await.map(ClusterReply::Stores),
            ClusterCall::Timestamps(GetTimestamps { count }) => {
                self.issue_timestamps(&peer, count).await.map(ClusterReply::Timestamps)
            }
            ClusterCall::ReportClean(report) => {
                self.take_clean_report(&peer, report).await.map(ClusterReply::SafePoints)
            }
            ClusterCall::SetBarrier(barrier) => {
                self.set_barrier(&peer, barrier).await.map(ClusterReply::SafePoints)
            }
            ClusterCall::Heartbeat(report) => {
                self.take_heartbeat(&peer, *report).await.map(ClusterReply::Heartbeat)
            }
            ClusterCall::MarkBorders(marks) => {
                Borders { shard: self, system: &peer }.mark(marks).await
            }
            ClusterCall::Spans => {
                let record = self.read_metadata(&peer, &metadata::timestamp_bound_key()).await?;
                Ok(ClusterReply::Spans(SpansRecord(record)))
            }
            ClusterCall::HoldRegion(region) => {
                self.hold_region_here(&peer, region).await.map(|()| ClusterReply::Held)
            }
        }
    }
}
