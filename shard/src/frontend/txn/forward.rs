//! Calls of `TxnKv` without a context, on a store that has a gateway.
//!
//! The store tries a call itself if the core leads the region of its first key, or if the store is
//! alone. The gateway gets all others, and those that meet a lock or keys of another region.

use super::LOCK_WAIT_MAX;
use super::budget::BudgetedRead;
use crate::core::Core;
use crate::frontend::Frontend;
use crate::frontend::calls::routing::{has_moved, serving_peer_of};
use crate::frontend::gateway::ForwardedCommand;
use crate::frontend::raw::single::budget_without_context;
use futures_util::future::{Either, LocalBoxFuture};
use pinion_capnp::TxnAnswer;
use pinion_capnp::interface::{Answer, Call, Method};
use pinion_capnp::txn::{InRegion, RegionLocator, TxnKv};
use pinion_capnp_server::AnswerBudget;
use pinion_runtime::{boxed, now};
use pinion_types::TxnRefusal;
use std::time::Duration;

/// How long the store's own try waits for a lock. The gateway waits the rest of the time, and
/// finds out meanwhile whether the lock's client is gone.
const OWN_LOCK_WAIT_MAX: Duration = Duration::from_millis(100);

/// Does a call wherever its region is led. `here` does it on this store. A call whose answer may be
/// large needs `budget`.
pub(super) fn anywhere<'a, C, F>(
    frontend: &'a Frontend,
    call: InRegion<C>,
    budget: Option<&'a AnswerBudget>,
    here: impl FnOnce(InRegion<C>) -> F + 'a,
) -> Either<F, LocalBoxFuture<'a, TxnAnswer<C::Answer>>>
where
    C: ForwardedCommand,
    InRegion<C>: Method<TxnKv> + Call<Answer = Result<C::Answer, TxnRefusal>>,
    Result<C::Answer, TxnRefusal>: Answer,
    F: Future<Output = TxnAnswer<C::Answer>> + 'a,
{
    let gateway = frontend.forwarding.gateway().filter(|_| call.header.context.is_none());
    let Some((gateway, locator)) = gateway.and_then(|it| Some((it, call.command.locator()?)))
    else {
        return Either::Left(here(call));
    };
    Either::Right(boxed(|| async move {
        let (mut call, begun) = (call, now());
        let lock_wait = call.header.lock_wait.min(LOCK_WAIT_MAX);
        if may_be_led_here(&frontend.core, &locator) {
            call.header.lock_wait = lock_wait.min(OWN_LOCK_WAIT_MAX);
            match here(call.clone()).await {
                Ok(Err(TxnRefusal::Locked(_))) => {}
                Err(refusal) if has_moved(&refusal) => {}
                Err(refusal) if budget.is_some_and(|budget| budget.is_over_limit(&refusal)) => {}
                answer => return answer,
            }
        }
        // The gateway takes budget when it knows the size of the answer.
        let taken = budget.map(|budget| budget.charge(0));
        call.header.lock_wait = lock_wait.saturating_sub(begun.elapsed());
        call.header.timeout = call.header.timeout.map(|it| it.saturating_sub(begun.elapsed()));
        gateway.forward(frontend.clone(), call, taken).await
    }))
}

/// The same for a read whose answer may be large.
pub(super) async fn read_anywhere<C: BudgetedRead + ForwardedCommand>(
    frontend: &Frontend,
    call: InRegion<C>,
    budget: &AnswerBudget,
) -> TxnAnswer<C::Answer>
where
    InRegion<C>: Method<TxnKv> + Call<Answer = Result<C::Answer, TxnRefusal>>,
    Result<C::Answer, TxnRefusal>: Answer,
{
    let own = call.header.context.is_none().then(|| budget_without_context(frontend, budget));
    let budget = own.as_ref().unwrap_or(budget);
    anywhere(frontend, call, Some(budget), |call| frontend.read_with_budget(call, budget)).await
}

fn may_be_led_here(core: &Core, locator: &RegionLocator) -> bool {
    core.transport().stores().is_alone()
        || matches!(locator, RegionLocator::Of(key) if serving_peer_of(core, key).is_some())
}
