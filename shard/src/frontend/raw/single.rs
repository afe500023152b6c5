//! The single route: one call with a future of its own. It may wait, read from disk, and refuse.
//!
//! - This file finds the core that does a call.
//! - `execute` does a call in one region, and `swap` and `batch` have two such calls.
//! - `task` runs a call on another core or with reads from disk, and takes budget for its answer.
//! - `ranges` and `batch` divide a call without a context among the regions of a lone store.

mod batch;
mod execute;
mod ranges;
mod swap;
mod task;

use super::disk_gets::get_all;
use super::route::has_raw_key;
use crate::core::{Core, RETRY_AFTER};
use crate::frontend::calls::raw_requests::request_bytes;
use crate::frontend::calls::routing::{
    ROUTE_ATTEMPTS_MAX, ROUTE_WAIT, Reroute, check_may_settle, serving_peer_of,
};
use crate::frontend::raw::RawCalls;
use crate::reads::disk_reads::{Answer, Execution};
use pinion_capnp::{RawAnswer, RawCall, RawReply, RawRequest};
use pinion_capnp_server::CallContext;
use pinion_types::key::Zone;
use pinion_types::{CoreId, Refusal, RegionId};

/// The region is no longer on the core that was asked, or the call must wait for a moment.
#[derive(Clone, Copy, Debug)]
struct Moved;

impl RawCalls {
    /// Does a call on this store. The caller counts it.
    pub(crate) async fn serve(&self, request: RawRequest, call_context: CallContext) -> RawAnswer {
        // Each call in flight takes as much memory as the largest future that is not boxed. So all
        // that is rarer or larger than a call for one key has a box.
        let has_context = request.context.is_some();
        let _admitted = self.calls.admit(request_bytes(&request.call))?;
        match request.call {
            RawCall::Scan(_) | RawCall::ScanWithTtls(_)
                if has_context && call_context.answer_limit().is_some() =>
            {
                Box::pin(ranges::scan_within_limit(self, request, &call_context)).await
            }
            _ if has_context => in_region(self, &request, &call_context, Answer::Sent).await,
            RawCall::Scan(_) | RawCall::ScanWithTtls(_) => {
                Box::pin(ranges::scan(self, request, &call_context)).await
            }
            RawCall::DeleteRange { family, start, end } => {
                Box::pin(ranges::delete(self, family, start, end, &call_context)).await
            }
            RawCall::Batch { .. } => Box::pin(self.batch(request, &call_context)).await,
            _ => in_region(self, &request, &call_context, Answer::Sent).await,
        }
    }

    /// Does an admitted call that [is led here](Self::is_led_here).
    pub(crate) fn serve_in_region(
        &self,
        request: &RawRequest,
        call_context: &CallContext,
    ) -> impl Future<Output = RawAnswer> {
        in_region(self, request, call_context, Answer::Sent)
    }

    /// Whether this core leads one region that has all keys of a call. A range never counts.
    pub(crate) fn is_led_here(&self, call: &RawCall) -> bool {
        if matches!(call, RawCall::Scan(_) | RawCall::ScanWithTtls(_) | RawCall::DeleteRange { .. })
        {
            return false;
        }
        let Some(peer) = serving_peer_of(&self.core, &Zone::Raw.stored(call.first_key())) else {
            return false;
        };
        let RawCall::Batch { operations, .. } = call else { return true };
        operations.iter().all(|operation| has_raw_key(&peer.region(), operation.key))
    }
}

/// Does a call whose keys are in one region of this store. Tries again if the region moves to
/// another core or is split in the meantime.
async fn in_region(
    raw: &RawCalls,
    request: &RawRequest,
    call_context: &CallContext,
    answer: Answer,
) -> RawAnswer {
    for _ in 0..ROUTE_ATTEMPTS_MAX {
        let (region, core) = locate(&raw.core, request)?;
        if (answer, core) == (Answer::Sent, raw.core.id())
            && let Some(gets) = batch::gets_for_leader(request)
            && let Some(results) =
                get_all(raw, gets, request.context.as_deref(), call_context).await
        {
            return check_limit(request, Ok(RawReply::Results(results)), call_context);
        }
        let execution = Execution::in_connection(answer, call_context.answer_limit());
        let mut outcome = None;
        if core == raw.core.id() {
            let executed = raw.execute_for(region, request, &execution).await;
            // A call that cannot finish in its connection gives up, and runs again in a task.
            match execution.given_up() {
                Some(bytes) => call_context.check_answer(bytes)?,
                None => outcome = Some(executed),
            }
        }
        let outcome = match outcome {
            Some(outcome) => outcome,
            None => Box::pin(task::execute(raw, core, region, request, call_context)).await?,
        };
        match outcome {
            Ok(Err(refusal)) if finds_new_region(request, &refusal) => {}
            Ok(answer) => return check_limit(request, answer, call_context),
            Err(Moved) => {}
        }
        check_may_settle(&raw.core, region)?;
        pinion_runtime::sleep(ROUTE_WAIT).await;
    }
    Err(Refusal::ServerBusy { retry_after: RETRY_AFTER })
}

/// The region that a call is for, and the core that has it.
fn locate(core: &Core, request: &RawRequest) -> Result<(RegionId, CoreId), Refusal> {
    let router = core.router();
    let route = match &request.context {
        Some(context) if core.peer(context.region).is_some_and(|peer| peer.serves()) => {
            return Ok((context.region, core.id()));
        }
        Some(context) => router.get(context.region).ok_or(Refusal::RegionNotFound(context.region)),
        None => {
            let key = Zone::Raw.stored(request.call.first_key());
            router.find(&key).ok_or(Refusal::NoRegionForKey)
        }
    }?;
    Ok((route.region.id, route.core))
}

/// Whether a call that has met a split is routed again here. A caller that has named a region gets
/// the refusal. So does the function that has divided a range or a batch at the old border.
fn finds_new_region(request: &RawRequest, refusal: &Refusal) -> bool {
    let has_many_keys = matches!(
        request.call,
        RawCall::Batch { .. }
            | RawCall::DeleteRange { .. }
            | RawCall::Scan(_)
            | RawCall::ScanWithTtls(_)
    );
    request.context.is_none()
        && Reroute::of(refusal) == Some(Reroute::Range)
        && !(has_many_keys && matches!(refusal, Refusal::KeyNotInRegion { .. }))
}

/// Refuses an answer over the call's limit. A batch that writes has checked that before it wrote.
fn check_limit(request: &RawRequest, answer: RawAnswer, call_context: &CallContext) -> RawAnswer {
    if call_context.answer_limit().is_some()
        && !(matches!(request.call, RawCall::Batch { .. }) && request.call.is_write())
    {
        call_context.check_answer(answer_bytes(&answer))?;
    }
    answer
}

/// Bytes of the values in an answer. The previous value of a successful swap does not count: it is
/// the expected one, for which the connection was charged.
fn answer_bytes(answer: &RawAnswer) -> usize {
    match answer {
        Ok(
            RawReply::Value(Some(value)) | RawReply::Swap { swapped: false, previous: Some(value) },
        ) => value.len(),
        Ok(RawReply::Page(page)) => page.pairs.size_bytes(),
        Ok(RawReply::Results(results)) => results.size_bytes(),
        _ => 0,
    }
}
