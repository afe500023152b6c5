//! Answers the waiters for locks. A call that waits holds no permit, and ends with the keeper.

use super::{BUSY, Keeper};
use crate::coordinator::{Coordinator, SystemRegion, monotonic};
use pinion_runtime::time::timeout;
use pinion_txn::lease::LeaseState;
use pinion_txn::lease::wait_queue::QueueCall;
use pinion_types::Refusal;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

pub(super) async fn answer(
    coordinator: &Coordinator<impl SystemRegion>,
    keeper: Rc<Keeper>,
    call: &QueueCall,
) -> Result<Vec<LeaseState>, Refusal> {
    if !keeper.table.borrow_mut().enqueue(call, monotonic()) {
        return Ok(Vec::new());
    }
    let found = states(coordinator, &keeper, call).await?;
    let is_behind = |state: &LeaseState| state.as_ref().is_ok_and(|info| !info.is_first);
    if !call.may_wait() || !found.iter().all(is_behind) {
        return Ok(found);
    }
    let (weak, mut unregistered) = (Rc::downgrade(&keeper), Some(keeper));
    let woken = poll_fn(|context| {
        let Some(keeper) = unregistered.take() else { return Poll::Ready(()) };
        keeper.table.borrow_mut().wake_on_change(&call.waiting, context.waker());
        Poll::Pending
    });
    timeout(call.wait, woken).await;
    let keeper = weak.upgrade().ok_or(BUSY)?;
    states(coordinator, &keeper, call).await
}

async fn states(
    coordinator: &Coordinator<impl SystemRegion>,
    keeper: &Keeper,
    call: &QueueCall,
) -> Result<Vec<LeaseState>, Refusal> {
    let mut states = coordinator.states(keeper, &call.waiting, &call.user).await?;
    let table = keeper.table.borrow();
    let first = table.first_in_queue(call, monotonic());
    if let Some(info) = states.iter_mut().flatten().find(|info| Some(info.id) == first) {
        if table.expects_waiter_before(info.id, monotonic()) {
            return Err(BUSY);
        }
        info.is_first = true;
    }
    Ok(states)
}
