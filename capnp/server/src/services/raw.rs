//! The service of the interface `Raw`.

use crate::{AnswerRoom, Detour, PlainCalls, ReadyGets};
use pinion_capnp::raw::{Each, EachAnswer, RegionOperations};
use pinion_capnp::{OperationKind, RawAnswer, RawRequest, Refusal};

/// Serves the interface `Raw`. In a store, this is the shard of the connection's core.
///
/// Dropping the future gives up the answer and never undoes a write. The first poll should do all
/// that can be done without waiting: a connection polls calls in the order of their arrival, and
/// answers in one send all that are ready.
pub trait RawService: 'static {
    /// Does the call and answers it with the reply that belongs to it. A large answer that another
    /// core sends needs `room` first.
    fn call(
        &self,
        request: RawRequest,
        room: AnswerRoom,
    ) -> impl Future<Output = RawAnswer> + 'static;

    /// Runs operations of many regions. The default skips them all. The ticket of a pending write
    /// stands for a `Result<(), Refusal>`.
    fn run_each(
        &self,
        call: Each,
        room: &AnswerRoom,
    ) -> impl Future<Output = Result<EachAnswer, Refusal>> {
        let _ = room;
        std::future::ready(Ok(EachAnswer::skipped(call.operations.len())))
    }

    /// The queue in which connections gather gets for [`get_ready`](Self::get_ready). Without one,
    /// each get goes to [`call`](Self::call).
    fn ready_gets(&self) -> Option<&ReadyGets> {
        None
    }

    /// Calls `answer` with the index and the value of each get that needs no waiting. It returns
    /// whether the connection took the value. The other gets go to [`call`](Self::call) afterwards.
    fn get_ready(&self, gets: &RegionOperations, answer: impl FnMut(usize, Option<&[u8]>) -> bool) {
        let _ = (gets, answer);
    }

    /// Runs the queue's gets, puts and deletes without waiting. Those that stay open go to
    /// [`call`](Self::call) afterwards.
    fn run_plain(&self, calls: &PlainCalls) {
        let is_get = |index: &usize| calls.operation(*index).kind == OperationKind::Get;
        let indexes: Vec<_> = (0..calls.count()).filter(is_get).collect();
        let mut gets = RegionOperations::default();
        for &index in &indexes {
            gets.push(*calls.context(index), calls.operation(index));
        }
        if !gets.is_empty() {
            self.get_ready(&gets, |position, value| calls.answer(indexes[position], value));
        }
    }

    /// Counts a get, put or delete that goes to [`call`](Self::call) instead of the queue.
    fn count_detour(&self, why: Detour) {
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
