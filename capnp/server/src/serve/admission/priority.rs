//! Connections of low priority.
//!
//! While an ordinary caller is active on any core of the store, their calls start in
//! [bursts]. A *held* call is a call in flight whose future first waits for a burst. So the
//! connection goes on reading, and calls that are never held ([`claim`]) pass the held ones.
//!
//! Invariants:
//! - A held call has done nothing, and holds nothing that another connection needs.
//! - The raw writes of a connection start in their order, also when its priority changes.
//!
//! Cost: an ordinary connection tests two flags for each iteration, and one for each call.
//!
//! Each core has its own bursts, so that their share grows with the cores. The priority belongs to
//! the connection, or it would be a new field in many structs.

mod bursts;
mod claim;

pub use bursts::Activity;
pub(super) use bursts::Bursts;

use super::methods::Hold;
use crate::serve::Presence;
use crate::serve::work::{Answered, Task};
use claim::{Claim, HoldQueues};
use pinion_capnp::Refusal;
use pinion_capnp::client::scope::Scope;
use pinion_capnp::raw::answer::raw_answer;
use pinion_runtime::time::timeout;
use pinion_runtime::{now, sleep};
use std::pin::Pin;
use std::rc::Rc;
use std::task::Context;
use std::time::Duration;

/// How long a change of priority waits for the calls in flight. By then a forwarded write with the
/// default timeout has ended, however long it was held.
const CHANGE_MAX: Duration = Duration::from_secs(11);

/// A connection's state. It stays at the default if the connection never has a low priority.
#[derive(Default)]
pub(super) struct Priority {
    /// Whether the priority is low, or has been until lately.
    is_special: bool,
    /// Whether new calls are held in this iteration.
    is_held: bool,
    /// Each held call has a clone.
    queues: Option<Rc<HoldQueues>>,
    /// The timer of a change that waits. The two priorities are forwarded over different
    /// connections, so no call starts until the earlier ones have ended.
    change: Option<Pin<Box<dyn Future<Output = ()>>>>,
}

impl Priority {
    /// Whether a call waits for a burst.
    pub(super) fn has_held_calls(&self) -> bool {
        self.queues.as_ref().is_some_and(|queues| Rc::strong_count(queues) > 1)
    }

    #[inline]
    pub(super) fn is_special(&self) -> bool {
        self.is_special
    }

    #[inline]
    pub(super) fn is_held(&self) -> bool {
        self.is_held
    }

    /// Follows the caller's priority. Returns whether a change waits for the calls in flight.
    #[cold]
    pub(super) fn review(
        &mut self,
        presence: &Presence,
        bursts: &Bursts,
        has_forwarded: bool,
    ) -> bool {
        let is_low = presence.caller().is_low_priority();
        if is_low == presence.forwards_as_low() || !has_forwarded {
            presence.set_forwards_as_low(is_low);
            self.change = None;
        } else {
            self.change.get_or_insert_with(|| Box::pin(sleep(CHANGE_MAX)));
        }
        self.is_held = (is_low && bursts.is_contended()) || self.has_held_calls();
        self.is_special = is_low || self.is_held || self.change.is_some();
        self.change.is_some()
    }

    #[inline]
    pub(super) fn poll_change(
        &mut self,
        presence: &Presence,
        has_forwarded: impl FnOnce() -> bool,
        context: &mut Context<'_>,
    ) {
        let Some(timer) = &mut self.change else { return };
        if timer.as_mut().poll(context).is_ready() || !has_forwarded() {
            presence.set_forwards_as_low(presence.caller().is_low_priority());
            self.change = None;
            context.waker().wake_by_ref();
        }
    }

    /// What a new call waits for, if it is held. `sizes` are those of [`Claim::of`].
    pub(super) fn claim(
        &self,
        task: &mut Task,
        hold: Hold,
        sizes: (usize, usize),
        bursts: &Bursts,
    ) -> Option<Claim> {
        bursts.lockers.note(task);
        self.is_held.then(|| Claim::of(task, hold, sizes, &bursts.lockers))?
    }

    /// A task that waits for its claim, and then runs this one with a low priority.
    pub(super) fn hold<F: Future<Output = Answered> + 'static>(
        &mut self,
        (question, task): (u32, Task),
        claim: Option<Claim>,
        (bursts, forwards): (&Rc<Bursts>, bool),
        start: impl FnOnce(Task) -> Pin<Box<F>>,
    ) -> Task {
        // The writes of `TxnKv` get no call context, by which a forwarder would know their caller.
        let needs_scope = task.takes_latches() && forwards;
        if claim.is_none() && !needs_scope {
            return task;
        }
        let queues = self.queues.get_or_insert_default();
        let held = claim.map(|claim| (claim, queues.clone()));
        let limit = match &task {
            Task::Raw { method, request } => request.deadline.map(|deadline| (*method, deadline)),
            _ => None,
        };
        let bursts = bursts.clone();
        let mut call = start(task);
        Task::ServerTxn(Box::pin(async move {
            let _burst = match (held, limit) {
                (None, _) => None,
                (Some((claim, queues)), None) => claim.wait(queues, &bursts).await,
                // A write may stand behind calls without a deadline. It must not start late.
                (Some((claim, queues)), Some((method, deadline))) => {
                    let burst = timeout(deadline.since(now()), claim.wait(queues, &bursts)).await;
                    let Some(burst) = burst.filter(|_| now() < deadline) else {
                        let late = Err(Refusal::TimedOut);
                        return Answered::Message(raw_answer(question, method, &late));
                    };
                    burst
                }
            };
            match needs_scope {
                true => Scope::of_low_priority().run(call.as_mut()).await,
                false => call.await,
            }
        }))
    }
}
