//! The service of the interface `Raw`.

use crate::{CallContext, FallbackReason, PointQueue, PointRequests};
use pinion_capnp::raw::{OperationBatch, OperationBatchAnswer};
use pinion_capnp::{RawAnswer, RawRequest, Refusal};

/// Serves the interface `Raw`. In a store, this is the shard of the connection's core.
///
/// Dropping the future gives up the answer and never undoes a write. The first poll should do all
/// that can be done without waiting: a connection polls calls in the order of their arrival, and
/// answers in one send all that are ready.
pub trait RawService: 'static {
    /// Does the call and answers it with the reply that belongs to it. A large answer that another
    /// core sends needs a permit of the context's budget first.
    fn call(
        &self,
        request: RawRequest,
        call_context: CallContext,
    ) -> impl Future<Output = RawAnswer> + 'static;

    /// Runs operations of many regions. The default skips them all. The ticket of a pending write
    /// stands for a `Result<(), Refusal>`.
    fn run_batch(
        &self,
        call: OperationBatch,
        call_context: &CallContext,
    ) -> impl Future<Output = Result<OperationBatchAnswer, Refusal>> {
        let _ = call_context;
        std::future::ready(Ok(OperationBatchAnswer::skipped(call.operations.len())))
    }

    /// The queue in which connections collect calls for
    /// [`run_point_requests`](Self::run_point_requests). Without one, each of them goes to
    /// [`call`](Self::call).
    fn point_queue(&self) -> Option<&PointQueue> {
        None
    }

    /// Runs the queue's gets, puts and deletes without waiting. Those that stay open go to
    /// [`call`](Self::call) afterwards.
    fn run_point_requests(&self, calls: &PointRequests) {
        let _ = calls;
    }

    /// Counts a get, put or delete that goes to [`call`](Self::call) instead of the queue.
    fn count_fallback(&self, why: FallbackReason) {
        let _ = why;
    }

    /// Whether scans without a context are forwarded. The forwarder then bounds their pages.
    fn forwards(&self) -> bool {
        false
    }

    /// The address of another store, which `notLeader` names in the answers of all interfaces.
    fn address_of(&self, store: pinion_types::StoreId) -> Option<String> {
        let _ = store;
        None
    }
}
