//! The memory budget for large answers that come from another core of the store.
//!
//! The connection takes an answer only when its peer has taken those before it. Until then an
//! answer from another core would wait in memory, and a peer can ask for a thousand of them at
//! once. So a caller takes a permit before it fetches a large answer. A core bounds its reads from
//! disk in the same way.

use super::unsent::KeptPermit;
use super::{Presence, Tickets};
use pinion_capnp::Refusal;
use pinion_types::Oversized;
use std::any::Any;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// The memory budget for the answers that other cores send a connection. Clones share it.
#[derive(Clone, Debug)]
pub struct AnswerBudget(Rc<Inner>, AnswerLimit);

/// Bytes of the answer to one call at most, if its caller has set a limit.
type AnswerLimit = Option<std::num::NonZeroU32>;

#[derive(Debug)]
struct Inner {
    max: usize,
    /// The part of the budget that answers which are ready may take now, and what they have taken.
    ready_max: Cell<usize>,
    ready: Cell<usize>,
    taken: Cell<usize>,
    /// The part of it that was taken for answers of a known size.
    known: Cell<usize>,
    /// Bytes that were taken for answers of unknown size. They hold up no other answer.
    estimated: Cell<usize>,
    /// Callers that wait, with their numbers, in the order in which they came.
    waiting: RefCell<VecDeque<(u64, Waker)>>,
    next: Cell<u64>,
    tickets: Tickets,
    presence: Presence,
    /// The limit for the calls that start from now on.
    next_limit: Cell<AnswerLimit>,
    /// The permit of the answer that a call has just returned.
    kept: RefCell<Option<KeptPermit>>,
    /// The forwarder's state for the connection.
    caller: OnceCell<Rc<dyn Any>>,
}

impl AnswerBudget {
    /// A budget of `bytes_max` bytes. One answer always fits.
    pub fn new(bytes_max: usize) -> Self {
        Self(
            Rc::new(Inner {
                max: bytes_max,
                ready_max: Cell::new(bytes_max),
                ready: Cell::new(0),
                taken: Cell::new(0),
                known: Cell::new(0),
                waiting: RefCell::default(),
                next: Cell::new(0),
                tickets: Tickets::default(),
                presence: Presence::default(),
                estimated: Cell::new(0),
                next_limit: Cell::new(None),
                kept: RefCell::default(),
                caller: OnceCell::new(),
            }),
            None,
        )
    }

    /// The results that the connection's peer has yet to ask for.
    pub fn tickets(&self) -> &Tickets {
        &self.0.tickets
    }

    /// The state of the connection that has this budget.
    pub fn presence(&self) -> &Presence {
        &self.0.presence
    }

    /// Waits until `bytes` more bytes fit, and takes them until the permit is dropped. Callers get
    /// permits in the order in which they came.
    pub async fn take(&self, bytes: usize) -> AnswerPermit {
        let waiter = Waiter { budget: self, number: self.0.next.replace(self.0.next.get() + 1) };
        poll_fn(|context| waiter.poll(bytes, true, context)).await
    }

    /// The same for an answer that waits for nothing but a permit. Such answers also keep to the
    /// connection's allowance. Others do not, since one that is stuck would hold up all.
    pub async fn take_for_ready(&self, bytes: usize) -> AnswerPermit {
        let Inner { next, ready, ready_max, .. } = &*self.0;
        let waiter = Waiter { budget: self, number: next.replace(next.get() + 1) };
        let is_allowed = || ready.get() == 0 || ready.get() + bytes <= ready_max.get();
        let mut taken = poll_fn(|context| waiter.poll(bytes, is_allowed(), context)).await;
        ready.update(|ready| ready + bytes);
        taken.ready = bytes;
        taken
    }

    /// Takes a permit for an answer of at most `bytes` bytes, if they fit and nobody waits. Most
    /// answers are much smaller, so the connection is not charged for it.
    pub fn try_take(&self, bytes: usize) -> Option<AnswerPermit> {
        (self.0.waiting.borrow().is_empty() && self.fits(bytes)).then(|| self.taken(bytes, 0))
    }

    /// The same for a call that may wait long. It uses only the spare part of the budget, and
    /// answers that are ready do not wait for it.
    pub fn try_take_spare(&self, bytes: usize) -> Option<AnswerPermit> {
        let Inner { waiting, estimated, taken, max, .. } = &*self.0;
        let used = taken.get() + estimated.get();
        if !waiting.borrow().is_empty() || (used > 0 && used + bytes > *max) {
            return None;
        }
        estimated.update(|estimated| estimated + bytes);
        let mut taken = self.taken(0, 0);
        taken.estimated = bytes;
        Some(taken)
    }

    /// Charges the connection for the part of an answer that a call has collected. This takes
    /// nothing from the budget, because the call may need that for the other parts.
    pub fn charge(&self, bytes: usize) -> AnswerPermit {
        self.taken(0, bytes)
    }

    /// The limit on the bytes of this call's answer. See `boundAnswers` in the schema.
    pub fn answer_limit(&self) -> Option<usize> {
        self.1.map(|limit| limit.get() as usize)
    }

    /// The same budget for a call whose answer has this limit.
    #[must_use]
    pub fn with_answer_limit(&self, bytes_max: Option<u32>) -> Self {
        Self(self.0.clone(), bytes_max.and_then(std::num::NonZeroU32::new))
    }

    /// Refuses an answer that is over the call's limit.
    #[inline]
    pub fn check_answer(&self, bytes: usize) -> Result<(), Refusal> {
        match self.answer_limit() {
            Some(limit) if bytes > limit => {
                Err(pinion_capnp::convert::too_large(Oversized::Answer, limit, bytes))
            }
            _ => Ok(()),
        }
    }

    /// Whether a refusal comes from [`check_answer`](Self::check_answer).
    pub fn is_over_limit(&self, refusal: &Refusal) -> bool {
        let own = self.1.map(|limit| u64::from(limit.get()));
        matches!(
            refusal,
            Refusal::TooLarge { what: Oversized::Answer, limit, .. } if Some(*limit) == own
        )
    }

    /// Keeps `permit` until the socket has taken the answer that the call returns in this poll. The
    /// connection is not charged for so many `bytes` meanwhile.
    pub fn keep_until_sent(&self, bytes: usize, permit: Box<dyn Any>) {
        self.0.kept.replace(Some(KeptPermit { bytes, _permit: permit }));
    }

    /// The forwarder's state for this connection. It must not hold the budget.
    #[inline]
    pub fn caller<T: 'static>(&self, new: impl FnOnce() -> T) -> Rc<T> {
        let caller = self.0.caller.get_or_init(|| Rc::new(new())).clone();
        caller.downcast().unwrap_or_else(|_| unreachable!("a core has one forwarder"))
    }

    /// Bytes of answers that the connection may hold now.
    pub fn allowance(&self) -> usize {
        self.0.ready_max.get()
    }

    /// Limits the answers of the calls that start from now on.
    pub(super) fn limit_later_answers(&self, bytes_max: u32) {
        self.0.next_limit.set(std::num::NonZeroU32::new(bytes_max));
    }

    pub(super) fn limits_later_answers(&self) -> bool {
        self.0.next_limit.get().is_some()
    }

    /// The budget for a call that starts now.
    pub(super) fn for_new_call(&self) -> Self {
        Self(self.0.clone(), self.0.next_limit.get())
    }

    #[inline]
    pub(super) fn take_kept(&self) -> Option<KeptPermit> {
        self.0.kept.take()
    }

    /// Bytes of the answers that have permits, as far as their size is known.
    pub(super) fn bytes(&self) -> usize {
        self.0.known.get()
    }

    /// Sets the allowance. Callers that wait see it when the next answer leaves.
    pub(super) fn set_ready_max(&self, bytes_max: usize) {
        self.0.ready_max.set(bytes_max);
    }

    fn fits(&self, bytes: usize) -> bool {
        let taken = self.0.taken.get();
        taken == 0 || taken.saturating_add(bytes) <= self.0.max
    }

    fn taken(&self, bytes: usize, known: usize) -> AnswerPermit {
        self.0.taken.set(self.0.taken.get() + bytes);
        self.0.known.set(self.bytes() + known);
        AnswerPermit { budget: self.clone(), bytes, known, ready: 0, estimated: 0 }
    }

    /// Wakes the caller that has waited longest.
    fn wake_first(&self) {
        if let Some((_, waker)) = self.0.waiting.borrow().front() {
            waker.wake_by_ref();
        }
    }
}

/// A caller's entry in the wait queue. Dropping it leaves the queue.
struct Waiter<'a> {
    budget: &'a AnswerBudget,
    number: u64,
}

impl Waiter<'_> {
    fn poll(&self, bytes: usize, is_allowed: bool, context: &Context<'_>) -> Poll<AnswerPermit> {
        let mut waiting = self.budget.0.waiting.borrow_mut();
        let is_first = waiting.front().is_none_or(|(first, _)| *first == self.number);
        if is_first && is_allowed && self.budget.fits(bytes) {
            return Poll::Ready(self.budget.taken(bytes, bytes));
        }
        let waker = context.waker().clone();
        match waiting.iter_mut().find(|(number, _)| *number == self.number) {
            Some((_, there)) => *there = waker,
            None => waiting.push_back((self.number, waker)),
        }
        Poll::Pending
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.budget.0.waiting.borrow_mut().retain(|(number, _)| *number != self.number);
        self.budget.wake_first();
    }
}

/// A part of the budget that an answer holds until the permit is dropped.
#[derive(Debug)]
pub struct AnswerPermit {
    budget: AnswerBudget,
    bytes: usize,
    known: usize,
    ready: usize,
    estimated: usize,
}

impl AnswerPermit {
    /// Takes `bytes` of the budget in place of an estimate, without waiting: they are in memory
    /// already.
    pub fn resize(&mut self, bytes: usize) {
        *self = self.budget.taken(bytes, bytes);
    }

    /// The budget that this is a part of.
    pub fn budget(&self) -> &AnswerBudget {
        &self.budget
    }
}

impl Drop for AnswerPermit {
    fn drop(&mut self) {
        self.budget.0.taken.set(self.budget.0.taken.get() - self.bytes);
        self.budget.0.known.set(self.budget.bytes() - self.known);
        self.budget.0.ready.update(|ready| ready - self.ready);
        self.budget.0.estimated.update(|estimated| estimated - self.estimated);
        self.budget.wake_first();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[test]
    fn only_answers_that_are_ready_share_the_allowance() {
        let budget = AnswerBudget::new(100);
        budget.set_ready_max(10);
        let _stuck = budget.take(10).now_or_never().unwrap();
        let ready = budget.take_for_ready(20).now_or_never().unwrap();
        assert!(budget.take_for_ready(1).now_or_never().is_none());
        assert!(budget.take(10).now_or_never().is_some());
        drop(ready);
        assert!(budget.take_for_ready(1).now_or_never().is_some());
    }

    #[test]
    fn answers_wait_for_budget_and_a_single_one_never_does() {
        let budget = AnswerBudget::new(10);
        let large = budget.take(100).now_or_never().unwrap();
        assert!(budget.take(1).now_or_never().is_none());
        drop(large);
        let some = [budget.take(4), budget.take(6)].map(|taken| taken.now_or_never().unwrap());
        assert!(budget.take(1).now_or_never().is_none());
        assert_eq!(budget.bytes(), 10);
        drop(some);
        assert_eq!(budget.bytes(), 0);
    }

    #[test]
    fn calls_that_wait_with_spare_budget_hold_up_no_answer() {
        let budget = AnswerBudget::new(10);
        let stuck = budget.try_take_spare(10).unwrap();
        assert!(budget.try_take_spare(1).is_none());
        assert!(budget.take(100).now_or_never().is_some());
        drop(stuck);
        assert!(budget.try_take_spare(10).is_some());
    }

    #[test]
    fn who_waits_for_much_is_not_passed_by() {
        let budget = AnswerBudget::new(10);
        let small = budget.try_take(1).unwrap();
        let mut much = Box::pin(budget.take(10));
        assert!((&mut much).now_or_never().is_none());
        assert!(budget.take(1).now_or_never().is_none() && budget.try_take(1).is_none());
        drop(small);
        let taken = (&mut much).now_or_never().unwrap();
        assert!(budget.try_take(1).is_none());
        drop(taken);
        assert!(budget.try_take(1).is_some());
    }
}
