//! Calls of transactions. Each is for one region, and runs on the core that has it.
//!
//! The rules are in the crate `pinion-txn`. Here is what surrounds them: the latches, the region's
//! term and range, the lease, and the oracle's timestamps.
//! - `commands`: commands, from the latches to the answer;
//! - `starter`: the same without a future, for commands that need not wait;
//! - `atomic_write`: the timestamp of a write without a transaction;
//! - `cleanup`: resolving the locks of a transaction that has ended;
//! - `batch_call`: commands of many regions in one call;
//! - `facts`: the memory of what a command reads;
//! - `forward`: calls that name no region;
//! - `grace`: readers that wait before they push a commit again;
//! - `pessimistic`: locks in the leader's memory, and deadlocks;
//! - `large_values`: calls with large values;
//! - `proposal`: the checks and the proposal that `commands` and `starter` share;
//! - `read`: reads at a timestamp, and of the newest versions;
//! - `budget`: reads whose answers need budget in the connection;
//! - `reader`: a region's tree as the rules see it.

mod atomic_write;
mod batch_call;
mod budget;
mod cleanup;
mod commands;
pub(crate) mod expected_keys;
mod facts;
mod forward;
mod grace;
mod large_values;
pub(crate) mod outcomes;
mod page_reader;
mod pessimistic;
mod proposal;
mod read;
mod read_ahead;
mod reader;
mod starter;

pub(super) use self::read::changes::{ResolvedTs, read_versions};
pub(super) use self::read::replica::read_index_at;
pub(super) use self::read::values::read_value;

use self::commands::Started;
use self::forward::{anywhere, read_anywhere};
use crate::cluster::system_region::ClusterCall;
use crate::core::checks;
use crate::core::mailbox::NoAnswer;
use crate::core::metrics::CallKind;
use crate::core::waits::Waits;
use crate::frontend::Frontend;
use crate::frontend::calls::routing::{
    ROUTE_ATTEMPTS_MAX, ROUTE_WAIT, check_may_settle, has_met_change, is_unsettled,
};
use crate::replica::Peer;
use pinion_capnp::txn::{
    AskClocks, AtomicWrite, BatchRollback, CheckSecondaryLocks, CheckTxnStatus, ClaimKeys,
    ClockReport, CommandBatch, CommandResult, Commit, Cycle, FlatPage, Found, GcBarrier, Get,
    GetBatch, GetSafePoints, GetTimestamps, Header, Heartbeat, HeldLocks, InRegion, Leases,
    LockKeys, LockOutcome, LockPage, Locks, PastTimestamp, Prewrite, PrewriteComputed, Refresh,
    RegionLocator, RenewLocks, ResolveLock, Resolved, SafePointsReport, ScanCall, TimestampAgo,
    TxnCommand, UnlockKeys, answer_of,
};
use pinion_capnp::{Ticket, TxnAnswer};
use pinion_capnp_server::link::CleanReport;
use pinion_capnp_server::server_txn::Host;
use pinion_capnp_server::{AnswerBudget, TxnService};
use pinion_runtime::boxed;
use pinion_txn::Key;
use pinion_txn::command::{self, Command, Prewritten, SecondaryLocks, TxnStatus};
use pinion_txn::compute::ComputeError;
use pinion_txn::deadlock::Wait;
use pinion_txn::lease::LeaseCall;
use pinion_txn::lease::wait_queue::QueueCall;
use pinion_types::key::Zone;
use pinion_types::{CoreId, Issued, Oversized, Refusal, RegionId, Timestamp, TxnRefusal};
use std::ops::ControlFlow;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// Bytes that a call is counted with, besides those of its changes.
const CALL_BYTES: usize = 256;
/// How long a call waits for locks at most, whatever its header says.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(10);
/// Bytes of the copies of the primary key in the locks of one prewrite: 256 of the largest key.
const PRIMARY_COPIES_BYTES_MAX: usize = 4 << 20;
/// When a caller should come back whose region has no leader that serves yet.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// Whether a call may have written something when its core stopped before it answered.
#[derive(Clone, Copy)]
enum Effect {
    Reads,
    Writes,
}

impl TxnService for Frontend {
    async fn get(&self, call: Get, budget: &AnswerBudget) -> TxnAnswer<Vec<Found>> {
        read_anywhere(self, call, budget).await
    }

    fn host(&self, budget: &AnswerBudget) -> Option<Rc<dyn Host>> {
        Some(self.forwarding.gateway()?.txn_session(self.clone(), budget.clone()))
    }

    fn expect_read(&self, header: &Header, key: &Key) {
        if let Some(context) = &header.context {
            self.expect_key(context.region, key);
        }
    }

    fn get_at_once(&self, call: &Get) -> Option<Found> {
        self.prefetch_expected();
        let (begun, _admitted) = (self.core.metrics().arrived(), self.admit(CALL_BYTES).ok()?);
        let found = self.txn_get_at_once(&call.header, &call.command)?;
        let region = call.header.context.as_ref().map_or_default(|it| it.region);
        let waits = Waits::in_region(region).by(self.core.metrics().running());
        self.core.metrics().called(CallKind::TxnRead, begun, None, waits);
        Some(found)
    }

    async fn get_each(
        &self,
        call: GetBatch,
        budget: &AnswerBudget,
    ) -> TxnAnswer<Vec<Option<Found>>> {
        // It skips the keys that do not fit a small answer.
        read_anywhere(self, call, &budget.with_answer_limit(None)).await
    }

    async fn scan(&self, call: ScanCall, budget: &AnswerBudget) -> TxnAnswer<FlatPage> {
        read_anywhere(self, call, budget).await
    }

    async fn prewrite(&self, call: Prewrite) -> TxnAnswer<Prewritten> {
        let bytes = prewrite_bytes(&call.command)?;
        let here = |call| self.at_region(call, bytes, Effect::Writes, large_values::start_prewrite);
        anywhere(self, call, None, |call| self.counted(call, here)).await
    }

    async fn prewrite_computed(
        &self,
        call: PrewriteComputed,
    ) -> TxnAnswer<Result<Prewritten, ComputeError>> {
        let prewrite = call.command.prewrite();
        let bytes = change_bytes(&prewrite.mutations) + call.command.operand_bytes();
        let bytes = bytes.max(primary_copies_bytes(prewrite)?);
        let here = |call| self.at_region(call, bytes, Effect::Writes, large_values::start_computed);
        anywhere(self, call, None, |call| self.counted(call, here)).await
    }

    async fn lock_keys(&self, call: LockKeys) -> TxnAnswer<LockOutcome> {
        let bytes = call.command.keys.iter().map(|key| key.stored().len()).sum();
        let here = |call| self.at_region(call, bytes, Effect::Reads, pessimistic::lock_keys);
        anywhere(self, call, None, here).await
    }

    async fn claim_keys(&self, call: ClaimKeys) -> TxnAnswer<Vec<Key>> {
        let bytes = call.command.keys.iter().map(|key| key.stored().len()).sum();
        self.at_region(call, bytes, Effect::Reads, pessimistic::claim).await
    }

    async fn lease(&self, call: LeaseCall) -> TxnAnswer<Leases> {
        let states = self.cluster.at_coordinator(async |it| it.answer_lease(call).await).await;
        states.map(|states| Ok(Leases(states)))
    }

    async fn lock_line(&self, call: QueueCall) -> TxnAnswer<Leases> {
        let states = self.cluster.at_coordinator(async |it| it.answer_queue(call).await).await;
        states.map(|states| Ok(Leases(states)))
    }

    async fn renew_locks(&self, call: RenewLocks) -> TxnAnswer<()> {
        let renew = async |frontend: &Self, header: &Header, held: &HeldLocks<false>| {
            pessimistic::change_held(frontend, header, held)
        };
        anywhere(self, call, None, |call| self.at_region(call, 0, Effect::Reads, renew)).await
    }

    async fn unlock_keys(&self, call: UnlockKeys) -> TxnAnswer<()> {
        let end = async |frontend: &Self, header: &Header, held: &HeldLocks<true>| {
            pessimistic::change_held(frontend, header, held)
        };
        anywhere(self, call, None, |call| self.at_region(call, 0, Effect::Reads, end)).await
    }

    async fn report_wait(&self, wait: Wait) -> Result<Cycle, Refusal> {
        let cycle = pessimistic::report_wait(&self.cluster, wait).await?;
        if !cycle.0.is_empty() {
            self.core.metrics().txns().count_deadlock();
        }
        Ok(cycle)
    }

    async fn commit(&self, call: Commit) -> TxnAnswer<()> {
        let here = |call| self.at_region(call, 0, Effect::Writes, grace::start_commit);
        anywhere(self, call, None, |call| self.counted(call, here)).await
    }

    async fn batch_rollback(&self, call: BatchRollback) -> TxnAnswer<()> {
        anywhere(self, call, None, |call| self.command_at_region(call)).await
    }

    async fn check_txn_status(&self, call: CheckTxnStatus) -> TxnAnswer<TxnStatus> {
        let here = |call| self.at_region(call, 0, Effect::Writes, grace::start_check);
        anywhere(self, call, None, here).await
    }

    async fn check_secondary_locks(&self, call: CheckSecondaryLocks) -> TxnAnswer<SecondaryLocks> {
        let here = |call| self.at_region(call, 0, Effect::Writes, large_values::start_check);
        anywhere(self, call, None, here).await
    }

    async fn resolve_lock(&self, call: ResolveLock) -> TxnAnswer<Resolved> {
        self.counted(call, |call| self.at_region(call, 0, Effect::Writes, cleanup::start)).await
    }

    async fn each(
        &self,
        call: CommandBatch,
        budget: &AnswerBudget,
    ) -> Result<Vec<CommandResult>, Refusal> {
        Ok(batch_call::run(self, call, budget).await)
    }

    async fn outcome(
        &self,
        ticket: Ticket,
        budget: &AnswerBudget,
    ) -> Result<CommandResult, Refusal> {
        budget.tickets().redeem(ticket).await
    }

    async fn heartbeat(&self, call: Heartbeat) -> TxnAnswer<u64> {
        anywhere(self, call, None, |call| self.command_at_region(call)).await
    }

    async fn refresh(&self, call: Refresh) -> TxnAnswer<()> {
        let here = |call| {
            self.at_region(call, 0, Effect::Reads, async |frontend, header, refresh| {
                frontend.txn_refresh(header, refresh).await.map(Started::Done)
            })
        };
        anywhere(self, call, None, |call| self.counted(call, here)).await
    }

    async fn atomic_write(&self, call: AtomicWrite) -> TxnAnswer<Timestamp> {
        let bytes = change_bytes(&call.command.mutations);
        let here = |call| self.at_region(call, bytes, Effect::Writes, atomic_write::start);
        anywhere(self, call, None, |call| self.counted(call, here)).await
    }

    async fn scan_locks(&self, call: Locks, budget: &AnswerBudget) -> TxnAnswer<LockPage> {
        read_anywhere(self, call, budget).await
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

impl Frontend {
    /// Runs a command without values on the core of its region.
    fn command_at_region<C>(
        &self,
        call: InRegion<C>,
    ) -> impl Future<Output = TxnAnswer<<C as Command>::Answer>>
    where
        C: TxnCommand + Command<Answer: Send + 'static> + Send,
    {
        self.at_region(call, 0, Effect::Writes, async |frontend, header, command| {
            frontend.start_command(header, command).await
        })
    }

    /// Does a call on the core of its region, within the call's time, and counts it.
    ///
    /// The future of `start` is large, and mostly ends at its first poll. So it is boxed and freed
    /// early, and the next call finds that memory in the processor's cache. A command that waits
    /// for its entry keeps only the small future around it.
    fn at_region<C: TxnCommand + Send, T: Send + 'static>(
        &self,
        call: InRegion<C>,
        bytes: usize,
        effect: Effect,
        start: impl AsyncFnOnce(&Self, &Header, &C) -> Result<Started<T>, TxnRefusal>
        + Copy
        + Send
        + 'static,
    ) -> impl Future<Output = TxnAnswer<T>> {
        let begun = self.core.metrics().arrived();
        let caller = self.core.metrics().running();
        let deadline = call.header.timeout.map(|timeout| begun + timeout);
        let starting = boxed(|| self.start_at_region(call, bytes, effect, start));
        async move {
            let running = pin!(async {
                let _admitted = self.admit(CALL_BYTES + bytes)?;
                let done = pin!(async {
                    let started = starting.await;
                    answer_of(self.finish(started).await)
                });
                let Some(deadline) = deadline else { return done.await };
                self.core.timer().until(deadline, done).await.unwrap_or(Err(Refusal::TimedOut))
            });
            let (answer, waits) = self.core.metrics().watch(begun, running).await;
            let kind = match effect {
                Effect::Reads => CallKind::TxnRead,
                Effect::Writes => CallKind::TxnWrite,
            };
            self.core.metrics().called(kind, begun, answer.as_ref().err(), waits.by(caller));
            answer
        }
    }

    /// Starts a call on the core of its region. If that is another core, it also ends there. A
    /// call that meets a move or a merge begins again.
    async fn start_at_region<C: TxnCommand + Send, T: Send + 'static>(
        &self,
        mut call: InRegion<C>,
        bytes: usize,
        effect: Effect,
        start: impl AsyncFnOnce(&Self, &Header, &C) -> Result<Started<T>, TxnRefusal>
        + Copy
        + Send
        + 'static,
    ) -> Result<Started<T>, TxnRefusal> {
        // Calls that wait for locks leave capacity for the others, above all for those that end
        // locks.
        let wait_max =
            if self.core.admission().is_half_full() { Duration::ZERO } else { LOCK_WAIT_MAX };
        call.header.lock_wait = call.header.lock_wait.min(wait_max);
        let has_context = call.header.context.is_some();
        for _ in 0..ROUTE_ATTEMPTS_MAX {
            let (region, core) = self.region_of(&call)?;
            call.header.context.get_or_insert_default().region = region;
            let is_changed = move |frontend: &Self, refused: Option<&TxnRefusal>| match refused {
                Some(TxnRefusal::Store(refusal)) => has_met_change(&frontend.core, region, refusal),
                _ => false,
            };
            if core == self.core.id() {
                let started = start(self, &call.header, &call.command).await;
                if !is_changed(self, started.as_ref().err()) {
                    return started;
                }
            } else {
                let answer = self.core.call(core, async move |frontend: Frontend| {
                    let _under_way = frontend.calls_of_others.enter();
                    if frontend.core.admission().is_half_full() {
                        call.header.lock_wait = Duration::ZERO;
                    }
                    let Some(_admitted) = frontend.core.admission().admit(CALL_BYTES + bytes)
                    else {
                        let busy = Refusal::ServerBusy { retry_after: RETRY_AFTER };
                        return ControlFlow::Break(Err(busy.into()));
                    };
                    let started = start(&frontend, &call.header, &call.command).await;
                    if is_changed(&frontend, started.as_ref().err()) {
                        return ControlFlow::Continue(call);
                    }
                    drop(call);
                    ControlFlow::Break(frontend.finish(started).await)
                });
                let refusal = match effect {
                    Effect::Reads => NoAnswer::for_read,
                    Effect::Writes => NoAnswer::for_write,
                };
                call = match Box::pin(answer).await.map_err(refusal)? {
                    ControlFlow::Break(answer) => return answer.map(Started::Done),
                    ControlFlow::Continue(again) => again,
                };
            }
            call.header.context.take_if(|_| !has_context);
            check_may_settle(&self.core, region)?;
            pinion_runtime::sleep(ROUTE_WAIT).await;
        }
        Err(Refusal::ServerBusy { retry_after: RETRY_AFTER }.into())
    }

    /// The region that a call is for, and its core.
    fn region_of<C: TxnCommand>(&self, call: &InRegion<C>) -> Result<(RegionId, CoreId), Refusal> {
        let router = self.core.router();
        let missing = Refusal::NoRegionForKey;
        let route = match &call.header.context {
            Some(context) if self.core.peer(context.region).is_some_and(|peer| peer.serves()) => {
                return Ok((context.region, self.core.id()));
            }
            Some(context) => {
                router.get(context.region).ok_or(Refusal::RegionNotFound(context.region))
            }
            None => match call.command.locator() {
                Some(RegionLocator::Of(key)) => router.find(&key).ok_or(missing),
                Some(RegionLocator::Before(end)) => router.find_before(&end).ok_or(missing),
                None => Err(Refusal::invalid(
                    "the header names no region, and the call has no key that would tell it",
                )),
            },
        }?;
        Ok((route.region.id, route.core))
    }

    /// Refuses a call that names a timestamp which cannot be issued yet. `latest_ts` is the latest
    /// one that it names outside of its header.
    async fn check_header(&self, header: &Header, latest_ts: Timestamp) -> Result<(), TxnRefusal> {
        self.cluster.check_issued(latest_named(header, latest_ts)).await
    }

    /// The peer that leads the region of a call, if the call knows the region as it is.
    fn txn_peer(&self, header: &Header) -> Result<Rc<Peer>, Refusal> {
        let context = header.context.as_deref().expect("the call was routed");
        self.core.metrics().is_for(context.region);
        let peer = self.core.peer(context.region).filter(|peer| !is_unsettled(peer));
        let peer = peer.ok_or(Refusal::RegionNotFound(context.region))?;
        self.core.check_failure()?;
        checks::context(&peer, self.core.store(), Some(context))?;
        if peer.region().start.first() != Some(&Zone::Transactional.prefix()) {
            return Err(Refusal::invalid(format!(
                "region {} has no transactional keys",
                context.region
            )));
        }
        match peer.serves() {
            true => Ok(peer),
            false => Err(Refusal::ServerBusy { retry_after: RETRY_AFTER }),
        }
    }
}

/// The latest of `ts` and of the timestamps in a header.
fn latest_named(header: &Header, ts: Timestamp) -> Timestamp {
    ts.max(header.known.latest_commit_ts()).max(header.issued_ts).max(header.observed_ts)
}

fn change_bytes(mutations: &[pinion_txn::Mutation]) -> usize {
    mutations.iter().map(|mutation| mutation.change.value().map_or(0, <[u8]>::len)).sum()
}

/// Bytes that a prewrite is admitted with.
fn prewrite_bytes(prewrite: &command::Prewrite) -> Result<usize, Refusal> {
    Ok(change_bytes(&prewrite.mutations).max(primary_copies_bytes(prewrite)?))
}

/// Each lock has a copy of the primary key, so a small prewrite can write many bytes.
fn primary_copies_bytes(prewrite: &command::Prewrite) -> Result<usize, Refusal> {
    if prewrite.path == command::CommitPath::OnePhase {
        return Ok(0);
    }
    let bytes = prewrite.primary.caller_key_inline().len() * prewrite.mutations.len();
    if bytes > PRIMARY_COPIES_BYTES_MAX {
        let what = Oversized::other("the primary key's bytes times the keys of a prewrite");
        let limit = PRIMARY_COPIES_BYTES_MAX as u64;
        return Err(Refusal::TooLarge { what, limit, got: bytes as u64 });
    }
    Ok(bytes)
}
