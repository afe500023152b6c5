//! The interface `Raw` of a core. Each call goes to this store's routes, or to the gateway.

use super::forward::{limit_if_short_of_memory, raw_anywhere};
use crate::core::metrics::CallKind;
use crate::frontend::raw::Bounds;
use crate::frontend::services::CoreServices;
use pinion_capnp::raw::{OperationBatch, OperationBatchAnswer, Progress};
use pinion_capnp::{RawAnswer, RawRequest};
use pinion_capnp_server::{CallContext, FallbackReason, PointQueue, PointRequests, RawService};
use pinion_types::Refusal;
use std::pin::pin;

impl RawService for CoreServices {
    fn call(
        &self,
        request: RawRequest,
        mut call_context: CallContext,
    ) -> impl Future<Output = RawAnswer> + 'static {
        let services = self.clone();
        async move {
            let kind = CallKind::of(&request.call);
            let begun = services.core.metrics().arrived();
            let caller = call_context.presence().caller().id();
            let has_context = request.context.is_some();
            if !has_context {
                call_context = limit_if_short_of_memory(&services, &call_context);
            }
            let (answer, waits) = if has_context || !services.gateway.forwards_raw() {
                let serving = pin!(services.raw.serve(request, call_context));
                services.core.metrics().watch(begun, serving).await
            } else {
                // The box keeps this future small for the calls that are not forwarded.
                let mut serving = Box::pin(raw_anywhere(&services, request, &call_context));
                services.core.metrics().watch(begun, serving.as_mut()).await
            };
            services.core.metrics().called(kind, begun, answer.as_ref().err(), waits.by(caller));
            answer
        }
    }

    async fn run_batch(
        &self,
        call: OperationBatch,
        call_context: &CallContext,
    ) -> Result<OperationBatchAnswer, Refusal> {
        let begun = self.core.metrics().arrived();
        let bounds = Bounds::of_a_caller(self.gateway.forwards_raw());
        let answer = self.raw.run_batch(&call, call_context, begun, bounds).await?;
        let skipped = answer.progress.iter().filter(|it| matches!(it, Progress::Skipped));
        self.core.metrics().count_fallbacks(FallbackReason::Skipped, skipped.count());
        Ok(answer)
    }

    fn count_fallback(&self, why: FallbackReason) {
        self.core.metrics().count_fallbacks(why, 1);
    }

    fn forwards(&self) -> bool {
        self.gateway.forwards_raw()
    }

    fn address_of(&self, store: pinion_types::StoreId) -> Option<String> {
        self.core.transport().stores().advertised(store)
    }

    fn point_queue(&self) -> Option<&PointQueue> {
        Some(self.raw.queue())
    }

    fn run_point_requests(&self, calls: &PointRequests) {
        let forward = |index, key: &[u8]| self.gateway.add_to_batch(calls, index, key).is_some();
        self.raw.run_queue(calls, self.gateway.forwards_raw().then_some(forward));
    }
}
