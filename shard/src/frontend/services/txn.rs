//! The interfaces `TxnKv` and `Txn` of a core. Each call goes to this store's transactions, to the
//! gateway, or to the coordinator.

use super::forward::{anywhere, read_anywhere};
use crate::cluster::system_region::ClusterCall;
use crate::frontend::gateway::Gateway;
use crate::frontend::services::CoreServices;
use crate::frontend::txn::{computed_bytes, prewrite_bytes};
use pinion_capnp::txn::{
    Admit, AskClocks, AtomicWrite, BatchRollback, CheckSecondaryLocks, CheckTxnStatus, ClaimKeys,
    ClockReport, CommandBatch, CommandResult, Commit, Cycle, FlatPage, Found, GcBarrier, Get,
    GetBatch, GetSafePoints, GetTimestamps, Granted, Header, Heartbeat, Leases, LockKeys,
    LockOutcome, LockPage, Locks, PastTimestamp, Prewrite, PrewriteComputed, Refresh, RenewLocks,
    ResolveLock, Resolved, SafePointsReport, ScanCall, TimestampAgo, UnlockKeys,
};
use pinion_capnp::{Ticket, TxnAnswer};
use pinion_capnp_server::link::CleanReport;
use pinion_capnp_server::server_txn::Host;
use pinion_capnp_server::{CallContext, TxnService};
use pinion_txn::Key;
use pinion_txn::command::{Prewritten, SecondaryLocks, TxnStatus};
use pinion_txn::compute::ComputeError;
use pinion_txn::deadlock::Wait;
use pinion_txn::lease::LeaseCall;
use pinion_txn::lease::wait_queue::QueueCall;
use pinion_types::{Issued, Refusal, Timestamp};
use std::rc::Rc;

impl TxnService for CoreServices {
    async fn get(&self, call: Get, call_context: &CallContext) -> TxnAnswer<Vec<Found>> {
        read_anywhere(self, call, call_context).await
    }

    fn host(&self, call_context: &CallContext) -> Option<Rc<dyn Host>> {
        self.gateway.is_started().then(|| self.gateway.txn_session(call_context.clone()))
    }

    fn expect_read(&self, header: &Header, key: &Key) {
        self.txns.expect_read(header, key);
    }

    fn get_at_once(&self, call: &Get) -> Option<Found> {
        self.txns.get_at_once(call)
    }

    async fn get_each(
        &self,
        call: GetBatch,
        call_context: &CallContext,
    ) -> TxnAnswer<Vec<Option<Found>>> {
        // It skips the keys that do not fit a small answer.
        read_anywhere(self, call, &call_context.with_answer_limit(None)).await
    }

    async fn scan(&self, call: ScanCall, call_context: &CallContext) -> TxnAnswer<FlatPage> {
        read_anywhere(self, call, call_context).await
    }

    async fn prewrite(&self, call: Prewrite) -> TxnAnswer<Prewritten> {
        let bytes = prewrite_bytes(&call.command)?;
        anywhere(self, call, None, |call| self.txns.prewrite(call, bytes)).await
    }

    async fn prewrite_computed(
        &self,
        call: PrewriteComputed,
    ) -> TxnAnswer<Result<Prewritten, ComputeError>> {
        let bytes = computed_bytes(&call.command)?;
        anywhere(self, call, None, |call| self.txns.prewrite_computed(call, bytes)).await
    }

    async fn lock_keys(&self, call: LockKeys) -> TxnAnswer<LockOutcome> {
        anywhere(self, call, None, |call| self.txns.lock_keys(call)).await
    }

    async fn claim_keys(&self, call: ClaimKeys) -> TxnAnswer<Vec<Key>> {
        self.txns.claim_keys(call).await
    }

    async fn lease(&self, call: LeaseCall) -> TxnAnswer<Leases> {
        let states = self.cluster.at_coordinator(async |it| it.answer_lease(call).await).await;
        states.map(|states| Ok(Leases(states)))
    }

    async fn lock_line(&self, call: QueueCall) -> TxnAnswer<Leases> {
        let states = self.cluster.at_coordinator(async |it| it.answer_queue(call).await).await;
        states.map(|states| Ok(Leases(states)))
    }

    async fn admit(&self, call: Admit) -> Result<Granted, Refusal> {
        let admit = async move |gateway: Gateway| Ok(gateway.admit(call).await);
        self.core.on_core_of(call.region, admit).await
    }

    async fn renew_locks(&self, call: RenewLocks) -> TxnAnswer<()> {
        anywhere(self, call, None, |call| self.txns.renew_locks(call)).await
    }

    async fn unlock_keys(&self, call: UnlockKeys) -> TxnAnswer<()> {
        anywhere(self, call, None, |call| self.txns.unlock_keys(call)).await
    }

    fn report_wait(&self, wait: Wait) -> impl Future<Output = Result<Cycle, Refusal>> {
        self.txns.report_wait(wait)
    }

    async fn commit(&self, call: Commit) -> TxnAnswer<()> {
        anywhere(self, call, None, |call| self.txns.commit(call)).await
    }

    async fn batch_rollback(&self, call: BatchRollback) -> TxnAnswer<()> {
        anywhere(self, call, None, |call| self.txns.command_at_region(call)).await
    }

    async fn check_txn_status(&self, call: CheckTxnStatus) -> TxnAnswer<TxnStatus> {
        anywhere(self, call, None, |call| self.txns.check_txn_status(call)).await
    }

    async fn check_secondary_locks(&self, call: CheckSecondaryLocks) -> TxnAnswer<SecondaryLocks> {
        anywhere(self, call, None, |call| self.txns.check_secondary_locks(call)).await
    }

    async fn resolve_lock(&self, call: ResolveLock) -> TxnAnswer<Resolved> {
        self.txns.resolve_lock(call).await
    }

    async fn each(
        &self,
        call: CommandBatch,
        call_context: &CallContext,
    ) -> Result<Vec<CommandResult>, Refusal> {
        Ok(self.txns.run_batch(self, call, call_context).await)
    }

    async fn outcome(
        &self,
        ticket: Ticket,
        call_context: &CallContext,
    ) -> Result<CommandResult, Refusal> {
        call_context.tickets().redeem(ticket).await
    }

    async fn heartbeat(&self, call: Heartbeat) -> TxnAnswer<u64> {
        anywhere(self, call, None, |call| self.txns.command_at_region(call)).await
    }

    async fn refresh(&self, call: Refresh) -> TxnAnswer<()> {
        anywhere(self, call, None, |call| self.txns.refresh(call)).await
    }

    async fn atomic_write(&self, call: AtomicWrite) -> TxnAnswer<Timestamp> {
        anywhere(self, call, None, |call| self.txns.atomic_write(call)).await
    }

    async fn scan_locks(&self, call: Locks, call_context: &CallContext) -> TxnAnswer<LockPage> {
        read_anywhere(self, call, call_context).await
    }

    async fn get_timestamps(&self, call: GetTimestamps) -> Result<Issued, Refusal> {
        self.cluster.timestamps(call).await
    }

    async fn timestamp_ago(
        &self,
        TimestampAgo(age): TimestampAgo,
    ) -> Result<PastTimestamp, Refusal> {
        self.cluster
            .at_coordinator(async move |it| it.timestamp_ago(age).await)
            .await
            .map(PastTimestamp)
    }

    async fn clock_report(&self, _: AskClocks) -> Result<ClockReport, Refusal> {
        self.cluster.at_coordinator(async move |it| it.clock_report().await).await
    }

    async fn safe_points(&self, _: GetSafePoints) -> Result<SafePointsReport, Refusal> {
        let question = ClusterCall::ReportClean(CleanReport::default());
        self.cluster.ask_system_region(question).await?.safe_points()
    }

    async fn set_gc_barrier(&self, barrier: GcBarrier) -> Result<SafePointsReport, Refusal> {
        // It would replace the owner's barrier, and keep nothing.
        if barrier.ttl_ms > 0 && barrier.ts > self.cluster.timestamp().await?.first {
            return Err(Refusal::invalid(format!("timestamp {} is in the future", barrier.ts)));
        }
        self.cluster.ask_system_region(ClusterCall::SetBarrier(barrier)).await?.safe_points()
    }
}
