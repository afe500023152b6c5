//! The interface `Raw` of a core. The module `request` has the routes of its calls.

use crate::core::metrics::CallKind;
use crate::frontend::Frontend;
use crate::frontend::raw::{batch_call, point, route, single};
use pinion_capnp::raw::{OperationBatch, OperationBatchAnswer, Progress};
use pinion_capnp::{RawAnswer, RawRequest};
use pinion_capnp_server::{AnswerBudget, FallbackReason, PointQueue, PointRequests, RawService};
use pinion_types::Refusal;
use std::pin::pin;

impl RawService for Frontend {
    fn call(
        &self,
        request: RawRequest,
        budget: AnswerBudget,
    ) -> impl Future<Output = RawAnswer> + 'static {
        let frontend = self.clone();
        async move {
            let kind = CallKind::of(&request.call);
            let begun = frontend.core.metrics().arrived();
            let caller = budget.presence().caller().id();
            let serving = pin!(single::serve(&frontend, request, budget));
            let (answer, waits) = frontend.core.metrics().watch(begun, serving).await;
            frontend.core.metrics().called(kind, begun, answer.as_ref().err(), waits.by(caller));
            answer
        }
    }

    async fn run_batch(
        &self,
        call: OperationBatch,
        budget: &AnswerBudget,
    ) -> Result<OperationBatchAnswer, Refusal> {
        let begun = self.core.metrics().arrived();
        let answer =
            batch_call::run(self, &call, budget, begun, batch_call::Bounds::OF_A_CALLER).await?;
        let skipped = answer.progress.iter().filter(|it| matches!(it, Progress::Skipped));
        self.core.metrics().count_fallbacks(FallbackReason::Skipped, skipped.count());
        Ok(answer)
    }

    fn count_fallback(&self, why: FallbackReason) {
        self.core.metrics().count_fallbacks(why, 1);
    }

    fn forwards(&self) -> bool {
        route::gateway(self).is_some()
    }

    fn address_of(&self, store: pinion_types::StoreId) -> Option<String> {
        self.core.transport().stores().advertised(store)
    }

    fn point_queue(&self) -> Option<&PointQueue> {
        Some(&self.expected_keys.raw_gets)
    }

    fn run_point_requests(&self, calls: &PointRequests) {
        point::run(self, calls);
    }
}
