//! The interface `Watch` of a core. The gateway serves `next` with the other two calls.

use crate::frontend::services::CoreServices;
use pinion_capnp::interface::AnswerOf;
use pinion_capnp::watch::{Next, ReadPieces, WaitForPieces};
use pinion_capnp_server::{AnswerBudget, WatchService};
use pinion_types::Refusal;

impl WatchService for CoreServices {
    async fn next(&self, next: Next, budget: &AnswerBudget) -> AnswerOf<Next> {
        if !self.gateway.is_started() {
            return Err(Refusal::invalid("this store forwards no calls"));
        }
        self.gateway.watch(next, budget.clone()).await
    }

    fn read(
        &self,
        call: ReadPieces,
        budget: &AnswerBudget,
    ) -> impl Future<Output = AnswerOf<ReadPieces>> {
        self.watches.read(call, budget)
    }

    fn wait(&self, call: WaitForPieces) -> impl Future<Output = AnswerOf<WaitForPieces>> {
        self.watches.wait(call)
    }
}
