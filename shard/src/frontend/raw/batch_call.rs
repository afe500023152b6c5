//! The call `Raw.each` as a batch. Its parts share one answer.
//!
//! 1. If the core's writers are slowed, the call waits like one of them.
//! 2. The parts take their routes. A part that falls back is *skipped*: its caller sends it again
//!    as a call of its own.
//! 3. The local gets are looked up, once their leaders are confirmed. Then the parts that have
//!    gets and writes are proposed.
//! 4. The call waits for its writes, for the other cores and for the disk, with
//!    [patience](crate::frontend::calls::patience).

mod sub_batch;

use self::sub_batch::{RawSubBatch, may_wait_as_sub_batch};
use super::batch::{BatchSource, Part, is_get, operations_of, part_at};
use super::batch_answer::Collected;
use super::disk_gets::{DiskGets, MissedGets};
use super::local::{LocalReads, LocalWriter};
use super::{RawCalls, route};
use crate::core::admission::Admitted;
use crate::core::metrics::CallKind;
use crate::core::waits::{Stage, Waits};
use crate::frontend::calls::INITIAL_BUDGET_BYTES;
use crate::frontend::calls::patience::{SlowWrite, wait_with_patience};
use crate::frontend::calls::routing::serving_peer;
use crate::proposals::writers::SlowedWrite;
use crate::reads::disk_reads::SMALL_ANSWER_BYTES_MAX;
use crate::replica::{Peer, ProposalResult, ProposalResults, ResultSender};
use pinion_capnp::Context;
use pinion_capnp::raw::{OperationBatch, OperationBatchAnswer, Progress, RegionOperations};
use pinion_capnp_server::{CallContext, CallerId, FallbackReason};
use pinion_runtime::{Instant, SemaphorePermit, compiled_once, now};
use pinion_types::{Outcome, Refusal, RegionId};
use std::cell::LazyCell;
use std::pin::pin;
use std::rc::Rc;

/// Bytes of the values in an answer that is sent at once. The gets of further values are skipped.
pub(super) const VALUES_BYTES_MAX: usize = 1 << 20;

/// Bytes that an operation holds besides those in its message.
const OPERATION_BYTES: usize = 192;

/// Single gets wait for the disk together only if at least this percentage of their batch needs it.
/// Too small: the callers of cached values wait for the disk. Too large: more gets are sent twice.
const COLD_PERCENT_MIN: usize = 75;

/// What the sender of a batch allows it.
#[derive(Clone, Copy)]
pub(crate) struct Bounds {
    pub(super) values_bytes_max: usize,
    pub(super) may_wait_for_disk: bool,
    /// Whether the store forwards raw calls. The batch then skips each part that names no region
    /// and is not led by this core.
    pub(super) forwards: bool,
}

impl Bounds {
    /// Those of a batch that a connection has received.
    pub(crate) fn of_a_caller(forwards: bool) -> Self {
        Self { values_bytes_max: VALUES_BYTES_MAX, may_wait_for_disk: true, forwards }
    }
}

impl RawCalls {
    /// Runs the call and counts it.
    #[compiled_once(?Send)]
    pub(crate) async fn run_batch(
        &self,
        call: &OperationBatch,
        call_context: &CallContext,
        begun: Instant,
        bounds: Bounds,
    ) -> Result<OperationBatchAnswer, Refusal> {
        let value_bytes_max =
            call_context.answer_limit().filter(|_| !call.is_batch).unwrap_or(usize::MAX);
        let collected = Rc::new(Collected::new(
            call.operations.len(),
            bounds.values_bytes_max,
            value_bytes_max,
        ));
        let mut running = RawBatchCall {
            raw: self,
            call,
            call_context,
            begun,
            collected,
            outcomes: None,
            started: Vec::new(),
            slowed: Vec::new(),
            waiting_permit: None,
            bounds,
            from_disk: None,
            counts: Counts::default(),
        };
        let (outcome, waits) = self.core.metrics().watch(begun, pin!(running.execute())).await;
        let answer = running.collected.take();
        running.count(
            &answer,
            outcome.as_ref().err(),
            waits.by(call_context.presence().caller().id()),
        );
        outcome?;
        // Only a batch that has written nothing may be refused for the size of its answer.
        if call.is_batch && running.started.iter().all(|started| started.part.is_empty()) {
            call_context.check_answer(answer.results.size_bytes())?;
        }
        Ok(answer)
    }
}

struct RawBatchCall<'a> {
    raw: &'a RawCalls,
    call: &'a OperationBatch,
    call_context: &'a CallContext,
    begun: Instant,
    collected: Rc<Collected>,
    /// One for each of `started`. `None` until the first.
    outcomes: Option<ProposalResults>,
    started: Vec<StartedPart>,
    /// The regions whose writes would hold up the others for too long.
    slowed: Vec<RegionId>,
    /// The permit for the values while the call waits.
    waiting_permit: Option<SemaphorePermit>,
    bounds: Bounds,
    from_disk: Option<Rc<DiskGets>>,
    counts: Counts,
}

/// What the call waits for: the writes of a part, the gets of another core, or a get from disk.
struct StartedPart {
    /// It is empty for gets.
    part: Part,
    /// The region, if this core has proposed the part.
    local: Option<RegionId>,
}

/// Operations that this core has ended.
#[derive(Default)]
struct Counts {
    gets: usize,
    writes: usize,
    refused: Vec<Refusal>,
    /// Operations that were sent to other cores, which count them.
    remote: usize,
    /// Gets that have gone to the disk.
    cold: usize,
}

impl RawBatchCall<'_> {
    async fn execute(&mut self) -> Result<(), Refusal> {
        let Self { raw, call, .. } = *self;
        let bytes = call.operations.message_bytes() + call.operations.len() * OPERATION_BYTES;
        // A call that fits a message must be admitted by an idle core.
        let admitted = raw.calls.admit(bytes.min(raw.core.admission().limits().bytes_max))?;
        if let Some(write) = SlowedWrite::of(&raw.core) {
            let writes = self.local_writes();
            // The caller should hear at once if other stores lead the regions now.
            if !write.try_pass(&writes) {
                self.slowed = write.wait_for_most(writes, call.patience).await?;
            }
        }
        let mut reads = route::divide(raw, call, self, self.bounds.forwards);
        if let Some(region) = reads.ready.first_region().or(reads.held.first_region()) {
            raw.core.metrics().is_for(region);
        }
        if !reads.held.is_empty() {
            reads.confirm(raw, call.patience).await;
        }
        self.read(reads);
        if let Some(outcomes) = self.outcomes.take() {
            self.wait_for(&outcomes).await;
            self.take_outcomes(&outcomes, admitted);
        }
        self.skip_incomplete_parts();
        Ok(())
    }

    /// The bytes that the call writes to the regions that this core serves.
    fn local_writes(&self) -> Vec<(RegionId, usize)> {
        let mut operations = self.call.operations.operations().iter();
        let runs = self.call.operations.contexts().chunk_by(|a, b| a == b);
        let writes = runs.filter_map(|same| {
            let writes = operations.by_ref().take(same.len()).filter(|it| !is_get(*it));
            let bytes: usize = writes.map(RegionOperations::message_bytes_of).sum();
            Some((serving_peer(&self.raw.core, &same[0])?.id(), bytes))
        });
        writes.filter(|(_, bytes)| *bytes > 0).collect()
    }

    /// Lowers the bound on the values to what may stay in memory while the call waits.
    fn limit_waiting_values(&mut self) {
        if self.waiting_permit.is_some() {
            return;
        }
        let spare = self.call_context.budget().try_take_spare(INITIAL_BUDGET_BYTES);
        let bytes = if spare.is_some() { INITIAL_BUDGET_BYTES } else { SMALL_ANSWER_BYTES_MAX };
        self.collected.bytes_max.update(|bytes_max| bytes_max.min(bytes));
        self.waiting_permit = Some(spare.unwrap_or_else(|| self.call_context.budget().charge(0)));
    }

    /// Looks up the local gets, and proposes the parts that have waited for them.
    fn read(&mut self, reads: LocalReads) {
        let has_gets = !reads.ready.is_empty() || !reads.held.is_empty();
        if has_gets && (self.outcomes.is_some() || !reads.mixed.is_empty()) {
            self.limit_waiting_values();
        }
        let mut missed = MissedGets::new();
        for gets in [&reads.ready, &reads.held] {
            gets.run_for_batch(!self.call.is_batch, &mut missed, |index, value| {
                self.counts.gets += usize::from(self.collected.add(index, value));
            });
        }
        // The writes of a part cannot wait for its gets, or later writes would overtake them.
        if !missed.is_empty() && reads.mixed.is_empty() {
            self.read_from_disk(missed);
        }
        let mut writer = LocalWriter::new(self.raw, self.call);
        for (part, peer) in reads.mixed {
            if self.has_all_values(part.clone()) {
                // A part that is not proposed stays skipped.
                let _ = writer.propose(self, part, &peer);
            }
        }
    }

    /// Starts the reads of the missed gets, unless the other callers should not wait for them.
    fn read_from_disk(&mut self, missed: MissedGets) {
        let Self { raw, call, call_context, .. } = *self;
        let is_sub_batch = may_wait_as_sub_batch(self.is_forwarded(), missed.len());
        let all = call.operations.len() - if is_sub_batch { self.counts.remote } else { 0 };
        let is_cold = 100 * missed.len() >= COLD_PERCENT_MIN * all;
        if !(self.bounds.may_wait_for_disk && (call.is_batch || is_cold)) {
            return;
        }
        let (collected, count) = (self.collected.clone(), missed.len());
        self.started.reserve(count);
        self.outcomes.get_or_insert_with(|| ProposalResults::with_capacity(count));
        let sender = || self.start(0..0, None);
        self.from_disk = DiskGets::start(&raw.reads, (&collected, call_context), missed, sender);
        self.counts.cold = if self.from_disk.is_some() { count } else { 0 };
    }

    /// Only a store that forwards limits the answers to its batches.
    fn is_forwarded(&self) -> bool {
        self.call_context.answer_limit().is_some()
    }

    fn has_all_values(&self, part: Part) -> bool {
        let answer = self.collected.answer.borrow();
        let mut operations = operations_of(self.call, part.clone()).zip(&answer.progress[part]);
        operations
            .all(|(operation, progress)| !is_get(operation) || *progress == Progress::Finished)
    }

    fn start(&mut self, part: Part, local: Option<RegionId>) -> ResultSender {
        let rest = if self.call.is_batch { 0 } else { self.call.operations.len() - part.start };
        let outcomes = self.outcomes.get_or_insert_with(|| {
            self.started.reserve_exact(rest);
            ProposalResults::with_capacity(rest)
        });
        self.started.push(StartedPart { part, local });
        outcomes.sender()
    }

    /// Waits for all that has started, or until a finished or skipped part has waited long enough.
    async fn wait_for(&mut self, outcomes: &ProposalResults) {
        let local = self.started.iter().filter(|started| started.local.is_some());
        let waiting = self.counts.remote
            + self.counts.cold
            + local.map(|started| started.part.len()).sum::<usize>();
        // The parts that have ended or were skipped count as one that is no longer open.
        let count = self.started.len() + usize::from(waiting < self.call.operations.len());
        let wait = async |open_max| outcomes.wait(open_max).await;
        let begun = (self.counts.cold > 0 && !self.call.is_write()).then(now);
        let has_ended =
            wait_with_patience(&self.raw.core, count, self.call.patience, None, wait).await;
        if let Some(begun) = begun {
            self.raw.core.metrics().has_waited(Stage::Read, begun);
        }
        // A store that stops waits for pending parts, and then for their callers to ask.
        if !has_ended && !self.call_context.tickets().can_issue(outcomes.open()) {
            outcomes.wait(0).await;
        }
        self.raw
            .core
            .metrics()
            .proposed(ProposalResult { outcome: Outcome::Done, times: outcomes.times() });
    }

    /// Sets the results of the writes. Those that are still under way get tickets, and stay
    /// admitted until they end.
    fn take_outcomes(&mut self, outcomes: &ProposalResults, admitted: Admitted) {
        let Self { raw, call, begun, .. } = *self;
        let writes = || self.started.iter().enumerate().filter(|(_, it)| !it.part.is_empty());
        let admitted = LazyCell::new(|| {
            let pending = writes().filter(|(number, _)| outcomes.outcome(*number).is_none());
            let pending = pending.flat_map(|(_, it)| operations_of(call, it.part.clone()));
            let bytes = pending.map(|it| RegionOperations::message_bytes_of(it) + OPERATION_BYTES);
            admitted.shrink_to(bytes.sum());
            Rc::new(admitted)
        });
        let kind = if call.is_batch { CallKind::RawBatch } else { CallKind::RawWrite };
        let OperationBatchAnswer { progress, results, .. } =
            &mut *self.collected.answer.borrow_mut();
        for (number, StartedPart { part, local }) in writes() {
            let Some(outcome) = outcomes.outcome(number) else {
                let admitted = admitted.clone();
                let result = outcomes.forward(number);
                let counted_as = local.map(|region| (kind, region));
                let caller = self.call_context.presence().caller().id();
                let write = SlowWrite { result, begun, caller, deadline: None, counted_as };
                let raw = raw.clone();
                let ticket = self.call_context.tickets().issue(async move {
                    let _admitted = admitted;
                    write.finish(&raw.core).await
                });
                let indexes = part.clone().zip(operations_of(call, part.clone()));
                for (index, _) in indexes.filter(|(_, operation)| !is_get(*operation)) {
                    progress[index] = Progress::Pending(ticket);
                }
                continue;
            };
            match outcome {
                Ok(()) => self.counts.writes += usize::from(local.is_some()),
                // Another core has changed nothing, so the part stays skipped.
                Err(Refusal::ServerBusy { .. }) if local.is_none() => continue,
                Err(refusal) => {
                    part.clone().for_each(|index| results.set_error(index, refusal.clone()));
                    self.counts.refused.extend(local.map(|_| refusal));
                }
            }
            progress[part.clone()].fill(Progress::Finished);
        }
    }

    /// Skips each part that has a skipped operation. Such a part has written nothing.
    fn skip_incomplete_parts(&self) {
        if !self.call.is_batch {
            return;
        }
        let progress = &mut self.collected.answer.borrow_mut().progress;
        let mut part = 0..0;
        while part.end < progress.len() {
            part = part_at(self.call, part.end);
            if progress[part.clone()].contains(&Progress::Skipped) {
                progress[part.clone()].fill(Progress::Skipped);
            }
        }
    }

    /// Counts a client's `batch` as one call, and single operations as the calls that they stand
    /// for. Skipped and pending parts are counted when they end.
    fn count(&self, answer: &OperationBatchAnswer, refused: Option<&Refusal>, waits: Waits) {
        let metrics = self.raw.core.metrics();
        let Counts { mut gets, mut writes, remote, .. } = self.counts;
        if self.call.is_batch {
            if remote < answer.progress.len() {
                let refused = refused.or(self.counts.refused.first());
                metrics.called(CallKind::RawBatch, self.begun, refused, waits);
            }
            return;
        }
        gets += self.from_disk.as_ref().map_or(0, |gets| gets.answered());
        if refused.is_some() {
            gets = self.call.operations.operations().iter().filter(|it| is_get(*it)).count();
            writes = self.call.operations.len() - gets;
        }
        for refusal in &self.counts.refused {
            metrics.called(CallKind::RawWrite, self.begun, Some(refusal), waits);
        }
        metrics.called_together(CallKind::RawGet, gets, self.begun, refused, waits);
        metrics.called_together(CallKind::RawWrite, writes, self.begun, refused, waits);
    }
}

impl BatchSource for RawBatchCall<'_> {
    type SubBatch = RawSubBatch;

    const WAITS_FOR_LEADERS: bool = true;

    fn origin(&self, _: usize) -> (CallerId, Instant) {
        (self.call_context.presence().caller().id(), self.begun)
    }

    #[inline]
    fn may_start(&self, _: usize, _: bool) -> bool {
        true
    }

    #[inline]
    fn admit_gets(&mut self) -> bool {
        true
    }

    #[inline]
    fn admit_writes(&mut self, part: Part, peer: &Peer) -> Result<ResultSender, FallbackReason> {
        if self.slowed.contains(&peer.id()) {
            return Err(FallbackReason::Slowed);
        }
        if self.started.is_empty() {
            self.raw.core.metrics().is_for(peer.id());
        }
        Ok(self.start(part, Some(peer.id())))
    }

    fn new_sub_batch(&mut self, _: usize, is_write: bool) -> Option<RawSubBatch> {
        if !is_write {
            self.limit_waiting_values();
        }
        let bytes_each = self.collected.bytes_max.get() / self.call.operations.len();
        Some(RawSubBatch::new(self.call, self.collected.clone(), bytes_each, self.is_forwarded()))
    }

    fn move_to(&mut self, part: Part, sub_batch: &mut RawSubBatch, context: Context) {
        self.counts.remote += part.len();
        let operations = part.clone().zip(operations_of(self.call, part.clone()));
        if is_get(self.call.operations.operations().at(part.start)) {
            if sub_batch.is_empty() {
                sub_batch.expect(self.start(part.start..part.start, None));
            }
            operations.for_each(|(index, get)| sub_batch.push_get(index, context, get));
        } else {
            sub_batch.expect(self.start(part, None));
            operations.for_each(|(_, write)| sub_batch.push_write(context, write));
        }
    }

    fn forward(&mut self, _: usize, _: &[u8]) -> bool {
        false
    }

    // Operations are skipped until they have an outcome.
    fn fall_back(&mut self, _: Part, _: FallbackReason) {}
}
