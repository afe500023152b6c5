//! The core's queue of point requests (gets, puts and deletes) as a batch. Each operation is a call
//! of its own, and is answered as soon as it ends.

mod writes;

use self::writes::WriteGroups;
use super::batch::{BatchResponder, BatchSource, Part};
use super::local::LocalReads;
use super::lookup::Lookup;
use super::{RawCalls, route};
use crate::core::admission::Admitted;
use crate::core::metrics::CallKind;
use crate::core::waits::Waits;
use crate::frontend::calls::INITIAL_BUDGET_BYTES;
use crate::frontend::calls::raw_requests::take_skipped_gets;
use crate::frontend::calls::routing::has_moved;
use crate::replica::{Peer, ResultSender};
use pinion_capnp::Context;
use pinion_capnp::raw::{OperationBatch, OperationBatchAnswer};
use pinion_capnp_server::{CallerId, FallbackReason, PointRequests};
use pinion_runtime::{Instant, spawn};
use pinion_types::Refusal;
use std::pin::pin;
use std::time::Duration;

impl RawCalls {
    /// Runs the queue. The calls that stay open fall back. If the store forwards raw calls,
    /// `forward` offers the gateway a call with its stored key, and returns whether the gateway has
    /// taken it.
    pub(crate) fn run_queue(
        &self,
        calls: &PointRequests,
        forward: Option<impl Fn(usize, &[u8]) -> bool>,
    ) {
        let forwards = forward.is_some();
        let mut queue =
            QueueRun { raw: self, calls, forward, gets: None, writes: WriteGroups::default() };
        let mut reads = route::divide(self, calls.batch(), &mut queue, forwards);
        let Some(admitted) = queue.gets else { return };
        let begun = self.core.metrics().arrived();
        if let Some(region) = reads.ready.first_region() {
            answer_gets(self, &reads.ready, calls, begun, Waits::in_region(region));
        }
        if !reads.held.is_empty() {
            // The queue is used again at once, so these gets need a batch of their own.
            let mut held = calls.sized_for_rest(calls.count() - reads.held.len());
            reads.ready = Lookup::default();
            reads.held.renumber(|index| {
                calls.move_to(index, &mut held, *calls.context(index));
                held.count() - 1
            });
            spawn(answer_after_round(self.clone(), reads, held, begun, admitted));
        }
    }
}

async fn answer_after_round(
    raw: RawCalls,
    mut reads: LocalReads,
    calls: PointRequests,
    begun: Instant,
    _admitted: Admitted,
) {
    let metrics = raw.core.metrics();
    let confirming = async {
        metrics.is_for(reads.held.first_region().unwrap_or_default());
        reads.confirm(&raw, Duration::ZERO).await;
    };
    let ((), waits) = metrics.watch(begun, pin!(confirming)).await;
    answer_gets(&raw, &reads.held, &calls, begun, waits);
    let are_confirmed = reads.held.len() == calls.count();
    calls.fall_back_rest(if are_confirmed {
        FallbackReason::Large
    } else {
        FallbackReason::Leader
    });
}

/// Answers and counts the gets whose values are in memory. Those that need a small block leave the
/// batch, and are answered when it arrives.
fn answer_gets(raw: &RawCalls, gets: &Lookup, calls: &PointRequests, begun: Instant, waits: Waits) {
    let (mut count, mut last) = (0, 0);
    let missed = |index, get| raw.reads.cold_gets().add_call((calls, index), get, begun, waits);
    gets.run_or_miss(true, missed, |index, value| {
        count += usize::from(calls.answer(index, value));
        last = index;
    });
    let waits = waits.by(calls.caller_id(last));
    raw.core.metrics().called_together(CallKind::RawGet, count, begun, None, waits);
}

/// One run of the queue.
struct QueueRun<'a, F> {
    raw: &'a RawCalls,
    calls: &'a PointRequests,
    forward: Option<F>,
    /// The local gets are admitted as one call.
    gets: Option<Admitted>,
    writes: WriteGroups,
}

impl<F: Fn(usize, &[u8]) -> bool> BatchSource for QueueRun<'_, F> {
    type SubBatch = PointRequests;

    // The gets are of many callers.
    const WAITS_FOR_LEADERS: bool = false;

    #[inline]
    fn may_start(&self, index: usize, is_write: bool) -> bool {
        self.calls.is_open(index) && !(is_write && self.calls.follows_returned_write(index))
    }

    #[inline]
    fn admit_gets(&mut self) -> bool {
        if self.gets.is_none() {
            self.gets =
                self.raw.calls.admit(self.calls.batch().operations.operations().size_bytes()).ok();
        }
        self.gets.is_some()
    }

    #[inline]
    fn admit_writes(&mut self, part: Part, peer: &Peer) -> Result<ResultSender, FallbackReason> {
        self.writes.admit(self.raw, self.calls, part.start, peer.id())
    }

    fn new_sub_batch(&mut self, first: usize, _: bool) -> Option<PointRequests> {
        (self.calls.count() > 1).then(|| self.calls.sized_for_rest(first))
    }

    fn origin(&self, index: usize) -> (CallerId, Instant) {
        (self.calls.caller_id(index), self.raw.core.metrics().arrived())
    }

    #[inline]
    fn move_to(&mut self, part: Part, sub_batch: &mut PointRequests, context: Context) {
        self.calls.move_to(part.start, sub_batch, context);
    }

    #[inline]
    fn forward(&mut self, index: usize, stored_key: &[u8]) -> bool {
        self.forward.as_ref().is_some_and(|forward| forward(index, stored_key))
    }

    fn fall_back(&mut self, part: Part, why: FallbackReason) {
        self.calls.fall_back(part.start, why);
    }
}

impl BatchResponder for PointRequests {
    fn operations(&self) -> &OperationBatch {
        self.batch()
    }

    fn values_bytes_max(&self) -> usize {
        INITIAL_BUDGET_BYTES
    }

    fn may_wait_for_disk(&self) -> bool {
        true
    }

    fn take_skipped_gets(&self, answer: &OperationBatchAnswer) -> Option<Self> {
        take_skipped_gets(self, answer)
    }

    #[inline]
    fn value(&self, index: usize, value: Option<&[u8]>) -> bool {
        self.answer(index, value)
    }

    #[inline]
    fn done(&self, index: usize) {
        self.acknowledge(index);
    }

    fn refuse(&self, index: usize, refusal: Refusal) {
        if has_moved(&refusal) {
            return Self::fall_back(self, index, FallbackReason::Leader);
        }
        Self::refuse(self, index, refusal);
    }

    fn fall_back(&self, index: usize) {
        Self::fall_back(self, index, FallbackReason::Remote);
    }

    fn split_off(&self, index: usize) -> Self {
        Self::split_off(self, index)
    }
}
