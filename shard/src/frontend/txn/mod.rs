//! Executes the calls of transactions on this store. Each is for one region, and runs on the core
//! that has it.
//!
//! The rules are in the crate `pinion-txn`. Here is what surrounds them: the latches, the region's
//! term and range, the lease, and the oracle's timestamps.
//! - `commands`: commands, from the latches to the answer;
//! - `starter`: the same without a future, for commands that need not wait;
//! - `atomic_write`: the timestamp of a write without a transaction;
//! - `cleanup`: resolving the locks of a transaction that has ended;
//! - `batch_call`: commands of many regions in one call;
//! - `facts`: the memory of what a command reads;
//! - `grace`: readers that wait before they push a commit again;
//! - `pessimistic`: locks in the leader's memory, and deadlocks;
//! - `large_values`: calls with large values;
//! - `proposal`: the checks and the proposal that `commands` and `starter` share;
//! - `read`: reads at a timestamp, and of the newest versions;
//! - `budget`: reads whose answers need budget in the connection;
//! - `reader`, `page_reader`: a region's tree as the rules see it;
//! - `expected_keys`, `read_ahead`: prefetching, from memory and from disk;
//! - `outcomes`: the counts of the transactions that clients run themselves.

mod atomic_write;
mod batch_call;
mod budget;
mod cleanup;
mod commands;
mod expected_keys;
mod facts;
mod grace;
mod large_values;
mod outcomes;
mod page_reader;
mod pessimistic;
mod proposal;
mod read;
mod read_ahead;
mod reader;
mod starter;

pub(super) use self::budget::BudgetedRead;
pub(super) use self::read::replica::read_index_at;
pub(super) use self::read::resolved_ts::ResolvedTs;
pub(super) use self::read::values::read_value;
pub(super) use self::reader::PeerReader;

use self::commands::Started;
use self::expected_keys::ExpectedKeys;
use self::outcomes::TxnOutcomes;
use crate::cluster::ClusterState;
use crate::core::mailbox::NoAnswer;
use crate::core::metrics::CallKind;
use crate::core::waits::Waits;
use crate::core::{Core, checks};
use crate::frontend::calls::Calls;
use crate::frontend::calls::routing::{
    ROUTE_ATTEMPTS_MAX, ROUTE_WAIT, check_may_settle, has_met_change, is_unsettled,
};
use crate::proposals::Proposer;
use crate::reads::Reads;
use crate::replica::Peer;
use pinion_capnp::TxnAnswer;
use pinion_capnp::txn::{
    AtomicWrite, CheckSecondaryLocks, CheckTxnStatus, ClaimKeys, Commit, Cycle, Found, Get, Header,
    HeldLocks, InRegion, LockKeys, LockOutcome, Prewrite, PrewriteComputed, Refresh, RegionLocator,
    RenewLocks, ResolveLock, Resolved, TxnCommand, UnlockKeys, answer_of,
};
use pinion_runtime::{Instant, boxed, now};
use pinion_txn::Key;
use pinion_txn::command::{self, Command, Prewritten, SecondaryLocks, TxnStatus};
use pinion_txn::compute::ComputeError;
use pinion_txn::deadlock::Wait;
use pinion_types::key::Zone;
use pinion_types::{CoreId, Oversized, Refusal, RegionId, Timestamp, TxnRefusal};
use std::ops::ControlFlow;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// Bytes that a call is counted with, besides those of its changes.
const CALL_BYTES: usize = 256;
/// How long a call waits for locks at most, whatever its header says.
pub(super) const LOCK_WAIT_MAX: Duration = Duration::from_secs(10);
/// Bytes of the copies of the primary key in the locks of one prewrite: 256 of the largest key.
const PRIMARY_COPIES_BYTES_MAX: usize = 4 << 20;
/// Retry delay while the core is busy, or the region's leader is not ready.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// Whether a call may have written something when its core stopped before it answered.
#[derive(Clone, Copy)]
enum Effect {
    Reads,
    Writes,
}

/// A handle to the calls of transactions that a core executes.
#[derive(Clone)]
pub(crate) struct Transactions(Rc<Inner>);

pub(crate) struct Inner {
    core: Core,
    reads: Reads,
    proposer: Proposer,
    cluster: ClusterState,
    calls: Calls,
    expected_keys: ExpectedKeys,
    outcomes: TxnOutcomes,
}

deref_to_inner!(Transactions);

impl Transactions {
    pub(super) fn new(
        core: &Core,
        reads: &Reads,
        proposer: &Proposer,
        cluster: &ClusterState,
        calls: &Calls,
    ) -> Self {
        Self(Rc::new(Inner {
            core: core.clone(),
            reads: reads.clone(),
            proposer: proposer.clone(),
            cluster: cluster.clone(),
            calls: calls.clone(),
            expected_keys: ExpectedKeys::default(),
            outcomes: TxnOutcomes::default(),
        }))
    }

    /// Answers a get of one key, if that needs no waiting.
    pub(super) fn get_at_once(&self, call: &Get) -> Option<Found> {
        self.prefetch_expected();
        let (begun, _admitted) =
            (self.core.metrics().arrived(), self.calls.admit(CALL_BYTES).ok()?);
        let found = self.txn_get_at_once(&call.header, &call.command)?;
        let region = call.header.context.as_ref().map_or_default(|it| it.region);
        let waits = Waits::in_region(region).by(self.core.metrics().running());
        self.core.metrics().called(CallKind::TxnRead, begun, None, waits);
        Some(found)
    }

    /// `bytes` must come from [`prewrite_bytes`].
    pub(super) fn prewrite(
        &self,
        call: Prewrite,
        bytes: usize,
    ) -> impl Future<Output = TxnAnswer<Prewritten>> {
        self.counted(call, move |call| {
            self.at_region(call, bytes, Effect::Writes, large_values::start_prewrite)
        })
    }

    /// `bytes` must come from [`computed_bytes`].
    pub(super) fn prewrite_computed(
        &self,
        call: PrewriteComputed,
        bytes: usize,
    ) -> impl Future<Output = TxnAnswer<Result<Prewritten, ComputeError>>> {
        self.counted(call, move |call| {
            self.at_region(call, bytes, Effect::Writes, large_values::start_computed)
        })
    }

    pub(super) fn lock_keys(&self, call: LockKeys) -> impl Future<Output = TxnAnswer<LockOutcome>> {
        let bytes = call.command.keys.iter().map(|key| key.stored().len()).sum();
        self.at_region(call, bytes, Effect::Reads, pessimistic::lock_keys)
    }

    pub(super) fn claim_keys(&self, call: ClaimKeys) -> impl Future<Output = TxnAnswer<Vec<Key>>> {
        let bytes = call.command.keys.iter().map(|key| key.stored().len()).sum();
        self.at_region(call, bytes, Effect::Reads, pessimistic::claim)
    }

    pub(super) fn renew_locks(&self, call: RenewLocks) -> impl Future<Output = TxnAnswer<()>> {
        let renew = async |txns: &Self, header: &Header, held: &HeldLocks<false>| {
            pessimistic::change_held(txns, header, held)
        };
        self.at_region(call, 0, Effect::Reads, renew)
    }

    pub(super) fn unlock_keys(&self, call: UnlockKeys) -> impl Future<Output = TxnAnswer<()>> {
        let end = async |txns: &Self, header: &Header, held: &HeldLocks<true>| {
            pessimistic::change_held(txns, header, held)
        };
        self.at_region(call, 0, Effect::Reads, end)
    }

    pub(super) fn commit(&self, call: Commit) -> impl Future<Output = TxnAnswer<()>> {
        self.counted(call, move |call| self.at_region(call, 0, Effect::Writes, grace::start_commit))
    }

    pub(super) fn check_txn_status(
        &self,
        call: CheckTxnStatus,
    ) -> impl Future<Output = TxnAnswer<TxnStatus>> {
        self.at_region(call, 0, Effect::Writes, grace::start_check)
    }

    pub(super) fn check_secondary_locks(
        &self,
        call: CheckSecondaryLocks,
    ) -> impl Future<Output = TxnAnswer<SecondaryLocks>> {
        self.at_region(call, 0, Effect::Writes, large_values::start_check)
    }

    pub(super) fn resolve_lock(
        &self,
        call: ResolveLock,
    ) -> impl Future<Output = TxnAnswer<Resolved>> {
        self.counted(call, move |call| self.at_region(call, 0, Effect::Writes, cleanup::start))
    }

    pub(super) fn refresh(&self, call: Refresh) -> impl Future<Output = TxnAnswer<()>> {
        self.counted(call, move |call| {
            self.at_region(call, 0, Effect::Reads, async |txns, header, refresh| {
                txns.txn_refresh(header, refresh).await.map(Started::Done)
            })
        })
    }

    pub(super) fn atomic_write(
        &self,
        call: AtomicWrite,
    ) -> impl Future<Output = TxnAnswer<Timestamp>> {
        let bytes = change_bytes(&call.command.mutations);
        self.counted(call, move |call| {
            self.at_region(call, bytes, Effect::Writes, atomic_write::start)
        })
    }

    /// Notes who waits for whom, and returns the deadlock if there is one.
    pub(super) async fn report_wait(&self, wait: Wait) -> Result<Cycle, Refusal> {
        let cycle = pessimistic::report_wait(&self.cluster, wait).await?;
        if !cycle.0.is_empty() {
            self.core.metrics().txns().count_deadlock();
        }
        Ok(cycle)
    }

    /// Runs a command without values on the core of its region.
    pub(super) fn command_at_region<C>(
        &self,
        call: InRegion<C>,
    ) -> impl Future<Output = TxnAnswer<<C as Command>::Answer>>
    where
        C: TxnCommand + Command<Answer: Send + 'static> + Send,
    {
        self.at_region(call, 0, Effect::Writes, async |txns, header, command| {
            txns.start_command(header, command).await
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
        let starting = boxed(|| self.start_at_region(call, bytes, effect, deadline, start));
        async move {
            let running = pin!(async {
                let _admitted = self.calls.admit(CALL_BYTES + bytes)?;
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
        deadline: Option<Instant>,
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
            let is_changed = move |txns: &Self, refused: Option<&TxnRefusal>| match refused {
                Some(TxnRefusal::Store(refusal)) => has_met_change(&txns.core, region, refusal),
                _ => false,
            };
            if core == self.core.id() {
                let started = start(self, &call.header, &call.command).await;
                if !is_changed(self, started.as_ref().err()) {
                    return started;
                }
            } else {
                let answer = self.core.call(core, async move |txns: Transactions| {
                    let _under_way = txns.calls.enter();
                    if txns.core.admission().is_half_full() {
                        call.header.lock_wait = Duration::ZERO;
                    }
                    // This core admits the call too, or nothing here would bound the calls that
                    // other cores send.
                    let Some(_admitted) = txns.core.admission().admit(CALL_BYTES + bytes) else {
                        let busy = Refusal::ServerBusy { retry_after: RETRY_AFTER };
                        return ControlFlow::Break(Err(busy.into()));
                    };
                    let started = {
                        let starting = pin!(start(&txns, &call.header, &call.command));
                        txns.start_in_time(effect, deadline, starting).await
                    };
                    if is_changed(&txns, started.as_ref().err()) {
                        return ControlFlow::Continue(call);
                    }
                    // The wait for the entry may be long, and does not need the call's values.
                    drop(call);
                    ControlFlow::Break(txns.finish(started).await)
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
            // A call that has named no region finds it by its key again.
            call.header.context.take_if(|_| !has_context);
            check_may_settle(&self.core, region)?;
            pinion_runtime::sleep(ROUTE_WAIT).await;
        }
        Err(Refusal::ServerBusy { retry_after: RETRY_AFTER }.into())
    }

    /// Starts a call that another core has sent here. That core cannot cancel it, so this one
    /// drops a write that is not proposed by its deadline.
    async fn start_in_time<T>(
        &self,
        effect: Effect,
        deadline: Option<Instant>,
        starting: impl Future<Output = Result<T, TxnRefusal>> + Unpin,
    ) -> Result<T, TxnRefusal> {
        let (Effect::Writes, Some(deadline)) = (effect, deadline) else { return starting.await };
        if now() < deadline
            && let Some(started) = self.core.timer().until(deadline, starting).await
        {
            return started;
        }
        Err(Refusal::TimedOut.into())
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
pub(super) fn prewrite_bytes(prewrite: &command::Prewrite) -> Result<usize, Refusal> {
    Ok(change_bytes(&prewrite.mutations).max(primary_copies_bytes(prewrite)?))
}

/// The same for a prewrite with computed changes.
pub(super) fn computed_bytes(computed: &command::ComputedPrewrite) -> Result<usize, Refusal> {
    let prewrite = computed.prewrite();
    let bytes = change_bytes(&prewrite.mutations) + computed.operand_bytes();
    Ok(bytes.max(primary_copies_bytes(prewrite)?))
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
