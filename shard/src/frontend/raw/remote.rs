//! The remote route: operations that another core or store leads. Each destination gets its gets in
//! one sub-batch and its writes in another, and runs each sub-batch as a `Raw.each`.
//!
//! This file sends the sub-batches for other cores. The gateway sends those for other stores.

use super::batch::{Access, BatchResponder, BatchSource, Part, is_get, operations_of};
use super::batch_call::Bounds;
use crate::core::Core;
use crate::core::admission::Admitted;
use crate::core::mailbox::NoAnswer;
use crate::core::metrics::CallKind;
use crate::frontend::raw::RawCalls;
use crate::proposals::writers::SlowedWrite;
use pinion_capnp::raw::{OperationBatch, OperationBatchAnswer, Progress};
use pinion_capnp::{Context, OperationResult, RawAnswer, RawRequest, Ticket};
use pinion_capnp_server::{CallContext, CallerId};
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::{Instant, compiled_once, spawn, spawn_in_order};
use pinion_types::{CoreId, Refusal};
use std::collections::BTreeMap;
use std::pin::pin;

/// The answer of a sub-batch to a write that is not done.
enum Unfinished {
    /// It has changed nothing.
    Skipped,
    /// It is under way.
    Pending(Ticket),
    /// It has failed, or its outcome is unknown.
    Refused(Refusal),
}

/// Answers the finished calls of a sub-batch. The other gets fall back, and `unfinished` must end
/// each of the other writes.
fn deliver(
    sub_batch: &impl BatchResponder,
    answer: &OperationBatchAnswer,
    unfinished: &mut dyn FnMut(usize, Unfinished),
) {
    // A sub-batch has only gets or only writes.
    let has_gets = is_get(sub_batch.operations().operations.operations().at(0));
    for (index, outcome) in answer.progress.iter().zip(answer.results.iter()).enumerate() {
        if has_gets {
            let is_answered = match outcome {
                (Progress::Finished, OperationResult::Value(it)) => {
                    sub_batch.value(index, Some(it))
                }
                (Progress::Finished, OperationResult::NotFound) => sub_batch.value(index, None),
                _ => false,
            };
            if !is_answered {
                sub_batch.fall_back(index);
            }
            continue;
        }
        match outcome {
            (Progress::Finished, OperationResult::Done) => sub_batch.done(index),
            (Progress::Skipped, _) => unfinished(index, Unfinished::Skipped),
            (Progress::Pending(ticket), _) => unfinished(index, Unfinished::Pending(*ticket)),
            (_, OperationResult::Error(it)) => unfinished(index, Unfinished::Refused(it.clone())),
            _ => unfinished(index, Unfinished::Refused(Refusal::Undetermined)),
        }
    }
}

/// The sub-batches of one batch for the other cores of this store.
pub(super) struct CoreBatches<R>(Vec<CoreBatch<R>>);

struct CoreBatch<R> {
    core: CoreId,
    is_write: bool,
    calls: R,
    /// It bounds what waits for a stalled core.
    admitted: Admitted,
    origin: BatchOrigin,
}

/// The connection of a sub-batch's first call, and when that came.
type BatchOrigin = (CallerId, Instant);

impl<R> Default for CoreBatches<R> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<R: BatchResponder> CoreBatches<R> {
    /// Moves a part to the sub-batch of a core. Returns `false` if it must fall back.
    pub(super) fn add(
        &mut self,
        raw: &RawCalls,
        (call, batch): (&OperationBatch, &mut impl BatchSource<SubBatch = R>),
        (part, access): (Part, Access),
        (core, context): (CoreId, Context),
    ) -> bool {
        // If the part were slow, its ticket could not bring the values of its gets.
        if access == Access::Both {
            return false;
        }
        let is_write = access == Access::Writes;
        let bytes = operations_of(call, part.clone()).map(|it| it.size_bytes()).sum();
        let known = self.0.iter_mut().find(|it| (it.core, it.is_write) == (core, is_write));
        let Some(sub_batch) = known else {
            let Some(mut calls) = batch.new_sub_batch(part.start, is_write) else { return false };
            let Ok(admitted) = raw.calls.admit(bytes) else { return false };
            let (mut caller, begun) = batch.origin(part.start);
            caller.core.get_or_insert(raw.core.id());
            batch.move_to(part, &mut calls, context);
            self.0.push(CoreBatch { core, is_write, calls, admitted, origin: (caller, begun) });
            return true;
        };
        // Two adjacent parts with one context would become one part.
        let previous = sub_batch.calls.operations().operations.contexts().last();
        let is_taken = !(call.is_batch && previous == Some(&context))
            && raw.core.admission().add(&sub_batch.admitted, bytes, 1);
        if is_taken {
            batch.move_to(part, &mut sub_batch.calls, context);
        }
        is_taken
    }

    pub(super) fn send(self, raw: &RawCalls) {
        for sub_batch in self.0 {
            spawn_in_order(sub_batch.run(raw.clone()));
        }
    }
}

impl<R: BatchResponder> CoreBatch<R> {
    async fn run(self, raw: RawCalls) {
        let mut sub_batch = self;
        for may_repeat in [true, false] {
            let Some(skipped) = sub_batch.send(&raw, may_repeat).await else { return };
            sub_batch.calls = skipped;
        }
    }

    /// Ends the calls of the sub-batch. With `may_repeat`, it may return skipped gets instead.
    async fn send(&mut self, raw: &RawCalls, may_repeat: bool) -> Option<R> {
        let Self { core, is_write, calls, admitted, origin } = self;
        let call = calls.operations();
        let count = call.operations.len();
        let bounds = Bounds {
            values_bytes_max: calls.values_bytes_max(),
            may_wait_for_disk: calls.may_wait_for_disk(),
            // Each part of a sub-batch names its region.
            forwards: false,
        };
        let mut reply = match ask(raw, *core, call.clone(), bounds, *origin).await {
            Ok(reply) => reply,
            // The other core may have proposed the writes before it stopped.
            Err(NoAnswer::Lost) if *is_write => {
                (0..count).for_each(|index| calls.refuse(index, Refusal::Undetermined));
                return None;
            }
            Err(_) => CoreReply::skipped(count),
        };
        let skipped = may_repeat.then(|| calls.take_skipped_gets(&reply.answer)).flatten();
        deliver(calls, &reply.answer, &mut |index, unfinished| match unfinished {
            Unfinished::Skipped => calls.fall_back(index),
            Unfinished::Refused(refusal) => calls.refuse(index, refusal),
            Unfinished::Pending(ticket) => {
                // The first write of a part stands for all of them.
                let Some(outcome) = reply.pending.remove(&ticket) else { return };
                let part = operations_of(call, super::batch::part_at(call, index));
                let admitted = admitted.split_off(part.map(|it| it.size_bytes()).sum());
                let write = calls.split_off(index);
                spawn(async move {
                    match outcome.await.unwrap_or(Err(Refusal::Undetermined)) {
                        Ok(()) => write.done(0),
                        Err(refusal) => write.refuse(0, refusal),
                    }
                    drop(admitted);
                });
            }
        });
        skipped
    }
}

/// A core's answer to a sub-batch.
struct CoreReply {
    answer: OperationBatchAnswer,
    /// The outcomes of that core's tickets.
    pending: BTreeMap<Ticket, oneshot::Receiver<Result<(), Refusal>>>,
}

impl CoreReply {
    fn skipped(count: usize) -> Self {
        Self { answer: OperationBatchAnswer::skipped(count), pending: BTreeMap::new() }
    }
}

#[compiled_once(?Send)]
async fn ask(
    raw: &RawCalls,
    core: CoreId,
    call: OperationBatch,
    bounds: Bounds,
    origin: BatchOrigin,
) -> Result<CoreReply, NoAnswer> {
    let run = async move |raw: RawCalls| {
        if !call.is_batch && call.is_write() && must_wait(&raw.core, &call) {
            return start_single_writes(&raw, &call, origin.0);
        }
        run_sub_batch(&raw, &call, bounds, origin).await
    };
    raw.core.call(core, run).await
}

fn must_wait(core: &Core, call: &OperationBatch) -> bool {
    let Some(write) = SlowedWrite::of(core) else { return false };
    call.operations.contexts().chunk_by(|a, b| a == b).any(|same| write.must_wait(same[0].region))
}

/// Runs a sub-batch that another core has sent.
async fn run_sub_batch(
    raw: &RawCalls,
    call: &OperationBatch,
    bounds: Bounds,
    (caller, begun): BatchOrigin,
) -> CoreReply {
    let call_context = CallContext::new(bounds.values_bytes_max);
    call_context.presence().caller().set_id(caller);
    let Ok(answer) = raw.run_batch(call, &call_context, begun, bounds).await else {
        return CoreReply::skipped(call.operations.len());
    };
    let mut pending = BTreeMap::new();
    for progress in &answer.progress {
        let Progress::Pending(ticket) = *progress else { continue };
        pending.entry(ticket).or_insert_with(|| {
            let (sender, outcome) = oneshot::channel();
            let call_context = call_context.clone();
            spawn(async move {
                drop(sender.send(call_context.tickets().redeem(ticket).await.flatten()));
            });
            outcome
        });
    }
    CoreReply { answer, pending }
}

/// Starts each write on the single route. A sub-batch would skip the writes of a slowed region, and
/// later writes could overtake them.
fn start_single_writes(raw: &RawCalls, call: &OperationBatch, caller: CallerId) -> CoreReply {
    let mut reply = CoreReply::skipped(call.operations.len());
    let call_context = CallContext::new(0);
    call_context.presence().caller().set_id(caller);
    for (index, progress) in reply.answer.progress.iter_mut().enumerate() {
        let (sender, outcome) = oneshot::channel();
        let ticket = Ticket(index as u64);
        let write = write_single(raw.clone(), call.operations.request(index), call_context.clone());
        spawn_in_order(async move { drop(sender.send(write.await.map(drop))) });
        *progress = Progress::Pending(ticket);
        reply.pending.insert(ticket, outcome);
    }
    reply
}

/// Does a write that names its region, and counts it like a call that a connection has received.
async fn write_single(raw: RawCalls, request: RawRequest, call_context: CallContext) -> RawAnswer {
    let metrics = raw.core.metrics();
    let kind = CallKind::of(&request.call);
    let begun = metrics.arrived();
    let caller = call_context.presence().caller().id();
    let (answer, waits) = metrics.watch(begun, pin!(raw.serve(request, call_context))).await;
    metrics.called(kind, begun, answer.as_ref().err(), waits.by(caller));
    answer
}
