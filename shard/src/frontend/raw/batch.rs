//! The routes use this interface for a batch of gets, puts and deletes from any sender. The
//! operations for one destination form a *sub-batch*.

use crate::replica::{Peer, ResultSender};
use pinion_capnp::raw::{OperationBatch, OperationBatchAnswer};
use pinion_capnp::{Context, Operation, OperationKind};
use pinion_capnp_server::{CallerId, FallbackReason};
use pinion_runtime::Instant;
use pinion_types::Refusal;
use std::ops::Range;

/// The indexes of operations that succeed or fail together. They have one context.
pub(super) type Part = Range<usize>;

/// The callers of a batch, while it is divided among the routes. Operations are named by their
/// indexes.
pub(super) trait BatchSource {
    /// The operations of one destination on the remote route.
    type SubBatch: BatchResponder;

    /// Whether a get may wait for a leader that has no lease. The gets of the batch then wait too.
    const WAITS_FOR_LEADERS: bool;

    /// Whether the operation may take the local or the remote route.
    fn may_start(&self, index: usize, is_write: bool) -> bool;

    /// Admits the gets of the local route. It is called before each of them.
    fn admit_gets(&mut self) -> bool;

    /// Admits the writes of a part, and returns where their outcome goes. The caller must then
    /// propose them.
    fn admit_writes(&mut self, part: Part, peer: &Peer) -> Result<ResultSender, FallbackReason>;

    /// An empty sub-batch for operations from `first` on. `None` if a sub-batch would save nothing.
    fn new_sub_batch(&mut self, first: usize, is_write: bool) -> Option<Self::SubBatch>;

    /// The connection that an operation has come from, and when it came.
    fn origin(&self, index: usize) -> (CallerId, Instant);

    /// Moves a part to the end of a sub-batch, where it has this context.
    fn move_to(&mut self, part: Part, sub_batch: &mut Self::SubBatch, context: Context);

    /// Gives the operation to the core's gateway. Returns `false` if that does not take it.
    fn forward(&mut self, index: usize, stored_key: &[u8]) -> bool;

    /// Sends a part to the single route.
    fn fall_back(&mut self, part: Part, why: FallbackReason);
}

/// A sub-batch that answers the callers of its operations, by their indexes in it. Each operation
/// gets one outcome.
pub(super) trait BatchResponder: Sized + 'static {
    fn operations(&self) -> &OperationBatch;

    /// Bytes of the values that the sub-batch's answer may have.
    fn values_bytes_max(&self) -> usize;

    /// Whether the sub-batch's gets may wait for the disk.
    fn may_wait_for_disk(&self) -> bool;

    /// Moves the gets that an answer has skipped to a sub-batch of their own, if that is worth a
    /// try.
    fn take_skipped_gets(&self, answer: &OperationBatchAnswer) -> Option<Self>;

    /// Answers a get. Returns `false` if the caller has no budget for the value.
    fn value(&self, index: usize, value: Option<&[u8]>) -> bool;

    /// Answers that a write is durable.
    fn done(&self, index: usize);

    fn refuse(&self, index: usize, refusal: Refusal);

    /// Sends an operation that has changed nothing to the single route.
    fn fall_back(&self, index: usize);

    /// Moves a write to a sub-batch of its own, so that it does not keep the others in memory.
    fn split_off(&self, index: usize) -> Self;
}

/// The part that begins at `first`.
#[inline]
pub(super) fn part_at(call: &OperationBatch, first: usize) -> Part {
    if !call.is_batch {
        return first..first + 1;
    }
    let rest = &call.operations.contexts()[first..];
    first..first + rest.iter().take_while(|context| **context == rest[0]).count()
}

/// The operations of a part.
#[inline]
pub(super) fn operations_of(
    call: &OperationBatch,
    part: Part,
) -> impl Iterator<Item = Operation<'_>> {
    part.map(|index| call.operations.operations().at(index))
}

#[inline]
pub(super) fn is_get(operation: Operation<'_>) -> bool {
    matches!(operation.kind, OperationKind::Get)
}

/// Says whether the operations of a part read, write, or do both.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Reads,
    Writes,
    Both,
}

impl Access {
    #[inline]
    pub(super) fn of(call: &OperationBatch, part: Part) -> Self {
        match operations_of(call, part.clone()).filter(|it| is_get(*it)).count() {
            0 => Self::Writes,
            gets if gets == part.len() => Self::Reads,
            _ => Self::Both,
        }
    }
}
