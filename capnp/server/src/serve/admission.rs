//! Decides whether a connection's call starts, and when.
//!
//! [`methods`] says what each method needs. A call then meets these rules, in this order:
//!
//! | rule | what waits or fails | module |
//! | --- | --- | --- |
//! | fairness | a heavy connection waits unread in a fair queue | [`fairness`] |
//! | rates | a message above its user's limit waits unread, and is then refused | [`throttle`] |
//! | rights | a call that the session may not make is denied | [`guard`], [`permits`] |
//! | priority | the future of a call of low priority waits for a burst | [`priority`] |
//!
//! The connection passes in what these rules need to know of it. They do not name its type.

mod audit;
mod backups;
pub(super) mod cost;
mod fairness;
pub(super) mod guard;
pub(super) mod methods;
pub(super) mod permits;
mod priority;
mod throttle;

pub(super) use fairness::FairQueue;
pub use priority::Activity;
pub use throttle::HeldBack;
pub(super) use throttle::{Arrival, Resumed};

use super::pool::Membership;
use super::work::{Answered, Task};
use super::{Presence, Weight};
use fairness::Usage;
use guard::Guard;
use methods::Rule;
use pinion_capnp::RequestLimits;
use pinion_capnp::convert::sight;
use pinion_capnp::frame::SendBuffer;
use pinion_runtime::Instant;
use pinion_security::Session;
use priority::Priority;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Context;
use throttle::Throttle;

/// The admission of one connection.
pub(super) struct Admission {
    guard: Guard,
    /// `None` unless the peer's user has a limit on its rates.
    throttle: Option<Box<Throttle>>,
    priority: Priority,
    usage: Usage,
}

/// Rights.
impl Admission {
    /// Without a session, the peer may do anything.
    pub(super) fn new(session: Option<Session>) -> Self {
        Self {
            guard: Guard::new(session),
            throttle: None,
            priority: Priority::default(),
            usage: Usage::default(),
        }
    }

    /// Brings the rights and the limit up to date. Until the result is dropped, errors are written
    /// for those rights.
    #[inline]
    pub(super) fn begin_iteration(
        &mut self,
        presence: &Presence,
        now: Instant,
    ) -> Option<sight::Loan> {
        let sight = self.guard.begin_iteration(now);
        self.review_limit(presence);
        sight
    }

    #[inline]
    pub(super) fn guard(&self) -> &Guard {
        &self.guard
    }

    /// Lets the peer try a token, which may give it another identity and limit.
    pub(super) fn try_token<T>(
        &mut self,
        presence: &Presence,
        present: impl FnOnce(&mut Guard) -> T,
    ) -> T {
        let tried = present(&mut self.guard);
        presence.caller().identify(self.guard.session());
        self.review_limit(presence);
        tried
    }
}

/// Fairness.
impl Admission {
    /// Whether the connection may run an iteration now. If not, it is woken when it may.
    #[inline]
    pub(super) fn may_run(
        &mut self,
        fair_queue: &Rc<FairQueue>,
        now: Instant,
        busy_percent: u32,
        context: &mut Context<'_>,
    ) -> bool {
        fair_queue.may_run(&mut self.usage, now, busy_percent, context)
    }

    /// Ends an iteration that began at `begun`.
    #[inline]
    pub(super) fn has_run(&mut self, fair_queue: &FairQueue, begun: Instant) {
        fair_queue.has_run(&mut self.usage, begun);
    }

    /// Notes that the peer is the core itself.
    pub(super) fn mark_as_own(&mut self) {
        self.usage.is_own = true;
    }

    /// Adds a call to the connection's load.
    #[inline]
    pub(super) fn count_call(&mut self, is_for_data: bool) {
        self.usage.add_call(is_for_data);
    }

    /// Adds bytes that came or went to the connection's load.
    #[inline]
    pub(super) fn count_bytes(&mut self, bytes: usize) {
        self.usage.add_bytes(bytes);
    }

    /// The recent calls. Within an iteration, this grows by one with each call.
    #[inline]
    pub(super) fn recent_calls(&self) -> usize {
        self.usage.calls()
    }

    #[inline]
    pub(super) fn weight(&self) -> Weight {
        self.usage.weight()
    }
}

/// Rates.
impl Admission {
    /// Whether the peer's user has a limit on its rates, or calls still wait for an earlier one.
    #[inline]
    pub(super) fn is_limited(&self) -> bool {
        self.throttle.is_some()
    }

    /// Pays for a point request of so many bytes, if it may start now.
    #[inline]
    pub(super) fn pay_point(&mut self, bytes: usize, now: Instant) -> bool {
        self.throttle.as_mut().is_none_or(|throttle| throttle.pay_point(bytes, now))
    }

    /// Undoes [`Self::pay_point`] for a call that the queue has not taken.
    pub(super) fn undo_point(&mut self, bytes: usize) {
        if let Some(throttle) = &mut self.throttle {
            throttle.undo_point(bytes);
        }
    }

    /// Pays for any other call, if it may start now. If not, it waits here, or its refusal is in
    /// `send`. The connection may have `bytes_max` bytes in flight.
    #[inline]
    pub(super) fn pay_call(
        &mut self,
        arrival: &Arrival<'_>,
        send: &mut SendBuffer,
        bytes_max: usize,
    ) -> bool {
        self.throttle.as_mut().is_none_or(|throttle| throttle.admit(arrival, send, bytes_max))
    }

    /// Pays for so many answers, which have so many bytes together.
    #[inline]
    pub(super) fn pay_answers(&mut self, count: usize, bytes: usize) {
        if let Some(throttle) = &mut self.throttle {
            throttle.pay_answers(count, bytes);
        }
    }

    /// The limits of a call, with pages that suit its user's rate.
    #[inline]
    pub(super) fn narrow(&self, limits: &RequestLimits) -> RequestLimits {
        let page = self.throttle.as_ref().and_then(|throttle| throttle.page_bytes_max());
        let scan_bytes_max = limits.scan_bytes_max.min(page.unwrap_or(usize::MAX));
        RequestLimits { scan_bytes_max, ..*limits }
    }

    /// The bytes of a watch's batch that suit its user's rate, if that has a limit on bytes.
    pub(super) fn batch_bytes_max(&self) -> Option<usize> {
        self.throttle.as_ref()?.page_bytes_max()
    }

    /// Takes a waiting call that may start now, and pays for it.
    pub(super) fn take_due(&mut self, now: Instant) -> Option<Resumed> {
        self.throttle.as_mut()?.take_due(now)
    }

    /// Refuses the calls whose wait is over.
    pub(super) fn refuse_overdue(&mut self, send: &mut SendBuffer, now: Instant) {
        if let Some(throttle) = &mut self.throttle {
            throttle.sweep(send, now);
        }
    }

    /// Drops a waiting read that the peer has finished. Returns whether there was one.
    pub(super) fn cancel(&mut self, question: u32) -> bool {
        self.throttle.as_mut().is_some_and(|throttle| throttle.cancel(question))
    }

    /// Bytes of memory that the waiting calls take.
    #[inline]
    pub(super) fn waiting_bytes(&self) -> usize {
        self.throttle.as_ref().map_or(0, |throttle| throttle.held_bytes())
    }

    /// Settles with the user's buckets, and reports the calls that were held back.
    #[inline(never)]
    pub(super) fn end_limited_iteration(
        &mut self,
        (presence, membership): (&Presence, &Membership),
        (calls_in_flight, is_at_bound): (usize, bool),
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let Some(throttle) = &mut self.throttle else { return };
        let held_back = throttle.settle(presence.take_skipped_parts(), calls_in_flight, now);
        throttle.set_timer(context, is_at_bound, now);
        presence.caller().count_delayed(held_back.delayed);
        presence.caller().count_refused(held_back.refused);
        membership.count_held_back(held_back);
    }

    #[inline]
    fn review_limit(&mut self, presence: &Presence) {
        let Some(session) = self.guard.session() else { return };
        let is_low = session.limit().is_some_and(|(_, limit)| limit.is_low_priority);
        presence.caller().set_limited_to_low(is_low);
        if session.limit().is_some() || self.throttle.is_some() {
            throttle::review(&mut self.throttle, session);
            presence.count_skipped_parts(self.throttle.is_some());
        }
    }
}

/// Priority. `has_forwarded` says whether calls are in flight that the store may have forwarded.
impl Admission {
    /// Follows the caller's priority, before an iteration's calls and after each call that may
    /// change it. Returns whether new calls must wait until those in flight have ended.
    #[inline]
    pub(super) fn review_priority(
        &mut self,
        presence: &Presence,
        fair_queue: &FairQueue,
        has_forwarded: impl FnOnce() -> bool,
    ) -> bool {
        let is_low = presence.caller().is_low_priority();
        if !is_low && !self.priority.is_special() {
            return false;
        }
        self.usage.is_low_priority = is_low;
        self.priority.review(presence, &fair_queue.bursts, has_forwarded())
    }

    /// Ends a change of priority that has waited long enough.
    #[inline]
    pub(super) fn poll_priority_change(
        &mut self,
        presence: &Presence,
        has_forwarded: impl FnOnce() -> bool,
        context: &mut Context<'_>,
    ) {
        self.priority.poll_change(presence, has_forwarded, context);
    }

    /// Whether new calls wait for a burst in this iteration.
    #[inline]
    pub(super) fn holds_new_calls(&self) -> bool {
        self.priority.is_held()
    }

    /// Whether a call waits for a burst.
    pub(super) fn has_held_calls(&self) -> bool {
        self.priority.has_held_calls()
    }

    /// Whether a new call must go through [`Self::with_low_priority`].
    #[inline]
    pub(super) fn has_special_priority(&self) -> bool {
        self.priority.is_special()
    }

    /// The task of a call of low priority, whose message has `bytes` bytes. `start` makes a task's
    /// future, and `forwards` says whether the store forwards calls.
    #[cold]
    pub(super) fn with_low_priority<F: Future<Output = Answered> + 'static>(
        &mut self,
        (question, bytes, rule): (u32, usize, Rule),
        mut task: Task,
        (fair_queue, forwards): (&FairQueue, bool),
        start: impl FnOnce(Task) -> Pin<Box<F>>,
    ) -> Task {
        let sizes = (bytes, self.usage.bytes_per_call());
        let claim = self.priority.claim(&mut task, rule.hold, sizes, &fair_queue.bursts);
        self.priority.hold((question, task), claim, (&fair_queue.bursts, forwards), start)
    }
}
