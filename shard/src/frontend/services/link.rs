//! The calls that other stores make over their links.

use crate::agent::access;
use crate::cluster::formats::StoreFormats;
use crate::cluster::system_region::ClusterCall;
use crate::cluster::{newcomers, quiet_leaders};
use crate::core::Shard;
use crate::records::formats::FormatSet;
use crate::region_changes::merge::Merger;
use crate::region_changes::split_flush::flush_follower;
use pinion_capnp::admin::{Measure, UsageReport};
use pinion_capnp::link::{
    AccessReply, AccessRequest, AdoptFormats, AllocateIds, AskFeatures, AskSpans, CleanReport,
    ClusterFormats, ConfirmTerms, Confirmed, Features, FirstId, FlushRegion, Frame, HoldRegion,
    LinkHello, LinkService, LinkTimestamps, MarkBorders, MergeFate, MergeStep, ReadIndex,
    ReadIndexAt, RecordFormats, SnapshotAbort, SnapshotChunk, SnapshotDone, SnapshotOffer,
    SpansRecord, Taken,
};
use pinion_capnp::txn::{GcBarrier, SafePointsReport};
use pinion_scheduler::{Directions, StoreReport};
use pinion_types::{Issued, Refusal, StoreId};

impl LinkService for Shard {
    fn hello(&self, hello: &LinkHello) -> Result<(), Refusal> {
        hello.check(self.cluster(), self.0.store)?;
        if self.0.transport.stores().is_removed(hello.from) {
            return Err(Refusal::invalid(format!("store {} was removed", hello.from)));
        }
        if !self.0.transport.stores().is_listed(hello.from) && !newcomers::admit(self, hello) {
            // One that has just joined is on the list, and this store hears of it in a moment.
            let text = format!("store {} is not known to be of this cluster yet", hello.from);
            return Err(Refusal::invalid(text));
        }
        self.0.transport.hear_store(hello.from, &hello.addresses);
        self.0.transport.refresh_features(hello.from, hello.from_core);
        Ok(())
    }

    fn compare_formats(&self, from: StoreId, known: u64) -> Result<u64, Refusal> {
        self.0.transport.check_formats(from, FormatSet(known))?;
        Ok(StoreFormats(self).adopted().0)
    }

    async fn record_formats(&self, call: RecordFormats) -> Result<ClusterFormats, Refusal> {
        let formats = StoreFormats(self);
        formats.record(FormatSet(call.0)).await.map(|()| ClusterFormats(formats.adopted().0))
    }

    async fn adopt_formats(&self, call: AdoptFormats) -> Result<ClusterFormats, Refusal> {
        let reply = self.cluster_call(ClusterCall::AdoptFormats(FormatSet(call.0))).await?;
        Ok(ClusterFormats(reply.formats()?.0))
    }

    async fn frame(&self, frame: Frame) -> Result<Taken, Refusal> {
        if let Some(liveness) = frame.liveness {
            self.0.transport.receive_heartbeat(liveness);
        }
        self.receive_messages(frame.messages);
        Ok(Taken)
    }

    async fn confirm_terms(&self, question: ConfirmTerms) -> Result<Confirmed, Refusal> {
        Ok(quiet_leaders::answer(self, &question).await)
    }

    async fn snapshot_offer(&self, offer: SnapshotOffer) -> Result<Vec<(u64, u64)>, Refusal> {
        self.snapshot_offered(offer).await
    }

    async fn snapshot_chunk(&self, chunk: SnapshotChunk) -> Result<(), Refusal> {
        self.snapshot_chunk_came(chunk).await
    }

    async fn snapshot_done(&self, SnapshotDone(key): SnapshotDone) -> Result<(), Refusal> {
        self.snapshot_is_whole(key).await
    }

    async fn snapshot_abort(&self, SnapshotAbort(key): SnapshotAbort) -> Result<Taken, Refusal> {
        let shard = self.clone();
        pinion_runtime::spawn(async move { shard.snapshot_given_up(key).await });
        Ok(Taken)
    }

    async fn allocate_ids(&self, AllocateIds { count }: AllocateIds) -> Result<FirstId, Refusal> {
        self.cluster_call(ClusterCall::AllocateIds(count)).await?.ids().map(FirstId)
    }

    async fn report_clean(&self, report: CleanReport) -> Result<SafePointsReport, Refusal> {
        self.cluster_call(ClusterCall::ReportClean(report)).await?.safe_points()
    }

    async fn set_gc_barrier(&self, barrier: GcBarrier) -> Result<SafePointsReport, Refusal> {
        self.cluster_call(ClusterCall::SetBarrier(barrier)).await?.safe_points()
    }

    async fn store_report(&self, report: StoreReport) -> Result<Directions, Refusal> {
        self.cluster_call(ClusterCall::Heartbeat(Box::new(report))).await?.heartbeat()
    }

    async fn merge_step(&self, step: MergeStep) -> Result<MergeFate, Refusal> {
        Merger(self.clone()).take(step).await
    }

    async fn flush_region(&self, FlushRegion(region): FlushRegion) -> Result<(), Refusal> {
        flush_follower(self, region).await
    }

    async fn mark_borders(&self, marks: MarkBorders) -> Result<(), Refusal> {
        self.cluster_call(ClusterCall::MarkBorders(marks)).await.map(drop)
    }

    async fn features(&self, _: AskFeatures) -> Result<Features, Refusal> {
        Ok(Features { formats: FormatSet::KNOWN.0 })
    }

    async fn read_index_at(&self, question: ReadIndexAt) -> Result<ReadIndex, Refusal> {
        let region = question.region;
        let answer = async move |shard: Self| super::txn::read_index_at(&shard, question).await;
        self.on_core_of(region, answer).await
    }

    async fn access(&self, request: AccessRequest) -> Result<AccessReply, Refusal> {
        match request {
            AccessRequest::Refresh => access::refresh(self).await.map(|()| AccessReply::Unchanged),
            _ => self.cluster_call(ClusterCall::Access(request)).await?.access(),
        }
    }

    async fn measure(&self, call: Measure) -> Result<UsageReport, Refusal> {
        Ok(super::usage::measure(self, call).await)
    }

    async fn time_spans(&self, _: AskSpans) -> Result<SpansRecord, Refusal> {
        self.cluster_call(ClusterCall::Spans).await?.spans()
    }

    async fn hold_region(&self, HoldRegion(region): HoldRegion) -> Result<(), Refusal> {
        self.cluster_call(ClusterCall::HoldRegion(region)).await.map(drop)
    }

    async fn get_timestamps(
        &self,
        LinkTimestamps(call): LinkTimestamps,
    ) -> Result<Issued, Refusal> {
        self.cluster_call(ClusterCall::Timestamps(call)).await?.timestamps()
    }
}
