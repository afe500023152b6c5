//! Chooses between this store and the gateway, for a call that names no region.
//!
//! The store tries a raw call itself if the core leads all its keys in one region. It tries a call
//! of `TxnKv` if the core leads the region of its first key, or if the store is alone. The gateway
//! gets all others, and those that meet a lock, keys of another region, or the limit on answers.

use crate::core::Core;
use crate::frontend::calls::raw_requests::request_bytes;
use crate::frontend::calls::routing::{has_moved, serving_peer_of};
use crate::frontend::gateway::ForwardedCommand;
use crate::frontend::services::CoreServices;
use crate::frontend::txn::{BudgetedRead, LOCK_WAIT_MAX};
use crate::reads::disk_reads::SMALL_ANSWER_BYTES_MAX;
use futures_util::future::{Either, LocalBoxFuture};
use pinion_capnp::interface::{Answer, Call, Method};
use pinion_capnp::txn::{InRegion, RegionLocator, TxnKv};
use pinion_capnp::{RawAnswer, RawRequest, TxnAnswer};
use pinion_capnp_server::CallContext;
use pinion_runtime::{boxed, now};
use pinion_types::TxnRefusal;
use std::time::Duration;

/// How long the store's own try waits for a lock. The gateway waits the rest of the time, and
/// finds out meanwhile whether the lock's client is gone.
const OWN_LOCK_WAIT_MAX: Duration = Duration::from_millis(100);

/// Does a call of `TxnKv` wherever its region is led. `here` does it on this store. A call whose
/// answer may be large needs its context.
pub(super) fn anywhere<'a, C, F>(
    services: &'a CoreServices,
    call: InRegion<C>,
    call_context: Option<&'a CallContext>,
    here: impl FnOnce(InRegion<C>) -> F + 'a,
) -> Either<F, LocalBoxFuture<'a, TxnAnswer<C::Answer>>>
where
    C: ForwardedCommand,
    InRegion<C>: Method<TxnKv> + Call<Answer = Result<C::Answer, TxnRefusal>>,
    Result<C::Answer, TxnRefusal>: Answer,
    F: Future<Output = TxnAnswer<C::Answer>> + 'a,
{
    let may_forward = call.header.context.is_none() && services.gateway.is_started();
    let Some(locator) = may_forward.then(|| call.command.locator()).flatten() else {
        return Either::Left(here(call));
    };
    Either::Right(boxed(|| async move {
        let (mut call, begun) = (call, now());
        let lock_wait = call.header.lock_wait.min(LOCK_WAIT_MAX);
        if may_be_led_here(&services.core, &locator) {
            call.header.lock_wait = lock_wait.min(OWN_LOCK_WAIT_MAX);
            match here(call.clone()).await {
                Ok(Err(TxnRefusal::Locked(_))) => {}
                Err(refusal) if has_moved(&refusal) => {}
                Err(refusal) if call_context.is_some_and(|it| it.is_over_limit(&refusal)) => {}
                answer => return answer,
            }
        }
        call.header.lock_wait = lock_wait.saturating_sub(begun.elapsed());
        call.header.timeout = call.header.timeout.map(|it| it.saturating_sub(begun.elapsed()));
        services.gateway.forward(call, call_context.cloned()).await
    }))
}

/// The same for a read whose answer may be large.
pub(super) async fn read_anywhere<C: BudgetedRead + ForwardedCommand>(
    services: &CoreServices,
    call: InRegion<C>,
    call_context: &CallContext,
) -> TxnAnswer<C::Answer>
where
    InRegion<C>: Method<TxnKv> + Call<Answer = Result<C::Answer, TxnRefusal>>,
    Result<C::Answer, TxnRefusal>: Answer,
{
    let own =
        call.header.context.is_none().then(|| limit_if_short_of_memory(services, call_context));
    let call_context = own.as_ref().unwrap_or(call_context);
    anywhere(services, call, Some(call_context), |call| {
        services.txns.read_with_budget(call, call_context)
    })
    .await
}

fn may_be_led_here(core: &Core, locator: &RegionLocator) -> bool {
    core.transport().stores().is_alone()
        || matches!(locator, RegionLocator::Of(key) if serving_peer_of(core, key).is_some())
}

/// The context of a read that names no region. If the core's connections are short of memory, a
/// store that forwards calls limits its own answers. A larger one then comes through the gateway,
/// which waits for budget.
pub(super) fn limit_if_short_of_memory(
    services: &CoreServices,
    call_context: &CallContext,
) -> CallContext {
    let is_limited = call_context.presence().is_memory_short() && services.gateway.forwards_raw();
    call_context
        .with_answer_limit(u32::try_from(SMALL_ANSWER_BYTES_MAX).ok().filter(|_| is_limited))
}

/// Does a raw call here if this core leads all its keys in one region, and otherwise forwards it.
pub(super) async fn raw_anywhere(
    services: &CoreServices,
    request: RawRequest,
    call_context: &CallContext,
) -> RawAnswer {
    if services.raw.is_led_here(&request.call) {
        let _admitted = services.calls.admit(request_bytes(&request.call))?;
        match Box::pin(services.raw.serve_in_region(&request, call_context)).await {
            Err(refusal) if has_moved(&refusal) || call_context.is_over_limit(&refusal) => {}
            answer => return answer,
        }
    }
    services.gateway.raw(request, call_context).await
}
