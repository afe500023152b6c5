//! The interface `Watch` of a core. The gateway serves `next` with the other two calls.

use crate::frontend::services::CoreServices;
use pinion_capnp::interface::AnswerOf;
use pinion_capnp::watch::{Next, ReadPieces, WaitForPieces};
use pinion_capnp_server::{CallContext, WatchService};
use pinion_types::Refusal;

impl WatchService for CoreServices {
    async fn next(&self, next: Next, call_context: &CallContext) -> AnswerOf<Next> {
        if !self.gateway.is_started() {
            return Err(Refusal::invalid("this store forwards no calls"));
        }
        self.gateway.watch(next, call_context.clone()).await
    }

    fn read(
        &self,
        call: ReadPieces,
        call_context: &CallContext,
    ) -> impl Future<Output = AnswerOf<ReadPieces>> {
        self.watches.read(call, call_context)
    }

    fn wait(&self, call: WaitForPieces) -> impl Future<Output = AnswerOf<WaitForPieces>> {
        self.watches.wait(call)
    }
}
