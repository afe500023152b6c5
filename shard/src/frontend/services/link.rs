//! The calls that other stores make over their links.

use crate::cluster::system_region::ClusterCall;
use crate::cluster::{access, hibernating_leaders, newcomers};
use crate::frontend::services::CoreServices;
use crate::frontend::txn::{Transactions, read_index_at};
use crate::records::formats::FormatSet;
use crate::region_changes::merge::Merger;
use crate::region_changes::split_flush::flush_follower;
use pinion_capnp::admin::UsageReport;
use pinion_capnp::txn::{GcBarrier, Held, HoldCall, SafePointsReport};
use pinion_capnp::{LinkHello, TxnAnswer};
use pinion_capnp_server::LinkService;
use pinion_capnp_server::link::{
    AccessReply, AccessRequest, AdoptFormats, AllocateIds, AskFeatures, AskSpans, CleanReport,
    ClusterFormats, ConfirmTerms, Confirmed, Features, FirstId, FlushRegion, Frame, HoldRegion,
    LinkTimestamps, MarkBorders, Measure, MergeFate, MergeStep, ReadIndex, ReadIndexAt,
    ReceivedFiles, RecordFormats, ReportAnswer, SendReport, SnapshotAbort, SnapshotChunk,
    SnapshotDone, SnapshotOffer, SpansRecord, Taken,
};
use pinion_types::{Issued, Refusal, StoreId};

impl LinkService for CoreServices {
    fn hello(&self, hello: &LinkHello) -> Result<(), Refusal> {
        hello.check(self.core.cluster_id(), self.core.store())?;
        if self.core.transport().stores().is_removed(hello.from) {
            return Err(Refusal::invalid(format!("store {} was removed", hello.from)));
        }
        if !self.core.transport().stores().is_listed(hello.from)
            && !newcomers::admit(&self.core, hello)
        {
            // One that has just joined is on the list, and this store hears of it in a moment.
            let text = format!("store {} is not known to be of this cluster yet", hello.from);
            return Err(Refusal::invalid(text));
        }
        self.core.transport().hear_store(hello.from, &hello.addresses);
        self.core.transport().refresh_features(hello.from, hello.from_core);
        Ok(())
    }

    fn compare_formats(&self, from: StoreId, known: u64) -> Result<u64, Refusal> {
        self.core.transport().check_formats(from, FormatSet(known))?;
        Ok(self.cluster.formats().adopted().0)
    }

    async fn record_formats(&self, call: RecordFormats) -> Result<ClusterFormats, Refusal> {
        let formats = self.cluster.formats();
        formats.record(FormatSet(call.0)).await.map(|()| ClusterFormats(formats.adopted().0))
    }

    async fn adopt_formats(&self, call: AdoptFormats) -> Result<ClusterFormats, Refusal> {
        let reply = self.cluster.cluster_call(ClusterCall::AdoptFormats(FormatSet(call.0))).await?;
        Ok(ClusterFormats(reply.formats()?.0))
    }

    fn frame(&self, frame: Frame) -> impl Future<Output = Result<Taken, Refusal>> {
        if let Some(liveness) = frame.liveness {
            self.core.transport().receive_heartbeat(liveness);
        }
        self.driver.receive_messages(frame.messages);
        std::future::ready(Ok(Taken))
    }

    async fn confirm_terms(&self, question: ConfirmTerms) -> Result<Confirmed, Refusal> {
        Ok(hibernating_leaders::answer(&self.cluster, &question).await)
    }

    async fn snapshot_offer(&self, offer: SnapshotOffer) -> Result<ReceivedFiles, Refusal> {
        self.changes.snapshot_offered(offer).await.map(ReceivedFiles)
    }

    async fn snapshot_chunk(&self, chunk: SnapshotChunk) -> Result<(), Refusal> {
        self.changes.snapshot_chunk_came(chunk).await
    }

    async fn snapshot_done(&self, SnapshotDone(key): SnapshotDone) -> Result<(), Refusal> {
        self.driver.snapshot_is_whole(key).await
    }

    fn snapshot_abort(
        &self,
        SnapshotAbort(key): SnapshotAbort,
    ) -> impl Future<Output = Result<Taken, Refusal>> {
        let changes = self.changes.clone();
        pinion_runtime::spawn(async move { changes.snapshot_given_up(key).await });
        std::future::ready(Ok(Taken))
    }

    async fn allocate_ids(&self, AllocateIds { count }: AllocateIds) -> Result<FirstId, Refusal> {
        self.cluster.cluster_call(ClusterCall::AllocateIds(count)).await?.ids().map(FirstId)
    }

    async fn report_clean(&self, report: CleanReport) -> Result<SafePointsReport, Refusal> {
        self.cluster.cluster_call(ClusterCall::ReportClean(report)).await?.safe_points()
    }

    async fn set_gc_barrier(&self, barrier: GcBarrier) -> Result<SafePointsReport, Refusal> {
        self.cluster.cluster_call(ClusterCall::SetBarrier(barrier)).await?.safe_points()
    }

    async fn hold_snapshot(&self, call: HoldCall) -> TxnAnswer<Held> {
        self.cluster.cluster_call(ClusterCall::HoldSnapshot(call)).await?.snapshot()
    }

    async fn store_report(&self, report: SendReport) -> Result<ReportAnswer, Refusal> {
        let reply = self.cluster.cluster_call(ClusterCall::Heartbeat(Box::new(report))).await?;
        reply.heartbeat().map(ReportAnswer)
    }

    async fn merge_step(&self, step: MergeStep) -> Result<MergeFate, Refusal> {
        Merger(self.changes.clone()).take(step).await
    }

    async fn flush_region(&self, FlushRegion(region): FlushRegion) -> Result<(), Refusal> {
        flush_follower(&self.core, region).await
    }

    async fn mark_borders(&self, marks: MarkBorders) -> Result<(), Refusal> {
        self.cluster.cluster_call(ClusterCall::MarkBorders(marks)).await.map(drop)
    }

    fn features(&self, _: AskFeatures) -> impl Future<Output = Result<Features, Refusal>> {
        std::future::ready(Ok(Features { formats: FormatSet::KNOWN.0 }))
    }

    async fn read_index_at(&self, question: ReadIndexAt) -> Result<ReadIndex, Refusal> {
        let region = question.region;
        let answer = async move |txns: Transactions| read_index_at(&txns, question).await;
        self.core.on_core_of(region, answer).await
    }

    async fn access(&self, request: AccessRequest) -> Result<AccessReply, Refusal> {
        match request {
            AccessRequest::Refresh => {
                access::refresh(&self.core).await.map(|()| AccessReply::Unchanged)
            }
            _ => self.cluster.cluster_call(ClusterCall::Access(request)).await?.access(),
        }
    }

    async fn measure(&self, call: Measure) -> Result<UsageReport, Refusal> {
        Ok(self.estimator.measure(call).await)
    }

    async fn time_spans(&self, _: AskSpans) -> Result<SpansRecord, Refusal> {
        self.cluster.cluster_call(ClusterCall::Spans).await?.spans()
    }

    async fn hold_region(&self, HoldRegion(region): HoldRegion) -> Result<(), Refusal> {
        self.cluster.cluster_call(ClusterCall::HoldRegion(region)).await.map(drop)
    }

    async fn get_timestamps(
        &self,
        LinkTimestamps(call): LinkTimestamps,
    ) -> Result<Issued, Refusal> {
        self.cluster.cluster_call(ClusterCall::Timestamps(call)).await?.timestamps()
    }
}
