//! Connections of low priority (decision 0098).
//!
//! While an ordinary caller is active on any core of the store, their calls start in
//! [bursts]. A *held* call is a call in flight whose future first waits for a burst. So the
//! connection goes on reading, and calls that are never held ([`claim`]) pass the held ones.
//!
//! Invariants:
//! - A held call has done nothing, and holds nothing that another connection needs.
//! - The raw writes of a connection start in their order, also when its priority changes.
//!
//! Cost: an ordinary connection tests two flags for each turn, and one for each call.

mod bursts;
mod claim;

pub use bursts::Activity;
pub(super) use bursts::Bursts;

use super::connection::Connection;
use super::work::{Answered, Task};
use crate::calls::raw::answer::raw_answer;
use crate::client::scope::Scope;
use crate::{LinkHello, Refusal};
use claim::{Claim, Lines};
use futures_util::io::{AsyncRead, AsyncWrite};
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
    /// Whether new calls are held in this turn.
    pub(super) is_held: bool,
    /// Each held call has a clone.
    lines: Option<Rc<Lines>>,
    /// The timer of a change that waits. The two priorities are forwarded over different
    /// connections, so no call starts until the earlier ones have ended.
    change: Option<Pin<Box<dyn Future<Output = ()>>>>,
}

impl Priority {
    /// Whether a call waits for a burst.
    pub(super) fn has_held_calls(&self) -> bool {
        self.lines.as_ref().is_some_and(|lines| Rc::strong_count(lines) > 1)
    }
}

impl<S, F, M, J> Connection<S, F, M, J>
where
    S: AsyncRead + AsyncWrite + Unpin,
    F: Future<Output = Answered> + 'static,
    M: Fn(u32, Task) -> Pin<Box<F>>,
    J: Fn(&LinkHello, u64) -> Result<u64, Refusal>,
{
    /// Follows the caller's priority. It runs before a turn's calls, and after each call that may
    /// change the priority.
    #[inline]
    pub(super) fn review_priority(&mut self) {
        if self.priority.is_special || self.room.presence().caller().is_low_priority() {
            self.review_special_priority();
        }
    }

    #[cold]
    fn review_special_priority(&mut self) {
        let presence = self.room.presence();
        let is_low = presence.caller().is_low_priority();
        if is_low == presence.forwards_as_low() || !self.has_calls_to_keep_order_with() {
            presence.set_forwards_as_low(is_low);
            self.priority.change = None;
        } else {
            self.priority.change.get_or_insert_with(|| Box::pin(sleep(CHANGE_MAX)));
            self.bytes_in_flight_max = 0;
        }
        let is_contended = is_low && self.membership.turns().bursts.is_contended();
        self.priority.is_held = is_contended || self.priority.has_held_calls();
        self.priority.is_special =
            is_low || self.priority.is_held || self.priority.change.is_some();
        self.usage.is_low_priority = is_low;
    }

    fn has_calls_to_keep_order_with(&self) -> bool {
        self.plain.service_forwards()
            && self.calls.independent_bytes() + self.plain.inbox.borrow().bytes() > 0
    }

    /// Ends a change of priority that has waited long enough.
    #[inline]
    pub(super) fn poll_priority_change(&mut self, context: &mut Context<'_>) {
        let Some(timer) = &mut self.priority.change else { return };
        if timer.as_mut().poll(context).is_ready() || !self.has_calls_to_keep_order_with() {
            let presence = self.room.presence();
            presence.set_forwards_as_low(presence.caller().is_low_priority());
            self.priority.change = None;
            context.waker().wake_by_ref();
        }
    }

    /// The future of a call whose message has so many bytes.
    #[inline]
    pub(super) fn future_of(&mut self, question: u32, bytes: usize, task: Task) -> Pin<Box<F>> {
        let task = match self.priority.is_special {
            true => self.with_low_priority(question, bytes, task),
            false => task,
        };
        (self.start)(question, task)
    }

    #[cold]
    fn with_low_priority(&mut self, question: u32, bytes: usize, mut task: Task) -> Task {
        let bursts = self.membership.turns().bursts.clone();
        bursts.lockers.note(&task);
        let claim = match self.priority.is_held {
            true => Claim::of(&mut task, bytes, self.usage.bytes_per_call(), &bursts.lockers),
            false => None,
        };
        // The writes of `TxnKv` have no room, by which a forwarder would know their caller.
        let needs_scope = task.takes_latches() && self.plain.service_forwards();
        if claim.is_none() && !needs_scope {
            return task;
        }
        let lines = self.priority.lines.get_or_insert_default();
        let held = claim.map(|claim| (claim, lines.clone()));
        let limit = match &task {
            Task::Raw { method, request } => request.deadline.map(|deadline| (*method, deadline)),
            _ => None,
        };
        let mut call = (self.start)(question, task);
        Task::Hosted(Box::pin(async move {
            let _burst = match (held, limit) {
                (None, _) => None,
                (Some((claim, lines)), None) => claim.wait(lines, &bursts).await,
                // A write may stand behind calls without a deadline. It must not start late.
                (Some((claim, lines)), Some((method, deadline))) => {
                    let burst = timeout(deadline.since(now()), claim.wait(lines, &bursts)).await;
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
