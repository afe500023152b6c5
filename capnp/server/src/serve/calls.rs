//! The calls that a connection has in flight, polled by the connection's task.
//!
//! A call's slot, with its waker, is used again for later calls. When no call is in flight, all but
//! a few slots are given back: a client that once had many calls at the same time would otherwise
//! hold memory for as many from then on.
//!
//! Wakers have to be thread-safe by their contract, hence the atomics: a bit for each slot, set by
//! its waker and taken by the connection's iteration.

use futures_util::future::LocalBoxFuture;
use futures_util::task::{ArcWake, AtomicWaker, waker};
use pinion_types::map::HashMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

/// Slots that are kept while no call is in flight.
const SLOTS_KEPT: usize = 64;
/// Slots that have their bits from the beginning, at most.
const FIRST_SLOTS_MAX: usize = 16 << 10;

/// Calls in flight, each known by its question. Each counts with the memory of a future `F`.
pub(super) struct Calls<F: Future> {
    slots: Vec<Slot<F::Output>>,
    free: Vec<usize>,
    by_question: HashMap<u32, usize>,
    /// Slots of calls that were never polled, in the order of the calls.
    fresh: Vec<usize>,
    /// Slots of calls that are to be polled; the next one last.
    due: Vec<usize>,
    /// Slots of calls that were due when there was no space for answers; the next one first.
    postponed: Vec<usize>,
    woken: Arc<Woken>,
    /// The bits of earlier slots, if the limit on calls has grown.
    outgrown: Vec<Arc<Woken>>,
    /// Bytes that all calls are charged.
    bytes: usize,
    /// The part of them that is reserved for answers.
    reserved: usize,
    /// The part of them for calls that may wait for other calls.
    dependent: usize,
}

pub(super) struct Slot<T> {
    future: Option<LocalBoxFuture<'static, T>>,
    waker: Waker,
    question: u32,
    bytes: usize,
    reserved: usize,
    /// All of its bytes if it may wait for other calls, and otherwise 0.
    dependent: usize,
    /// Whether a `Finish` of the peer drops the call.
    pub(super) may_cancel: bool,
    /// Whether the call pauses while there is no space for answers.
    pub(super) may_postpone: bool,
    is_postponed: bool,
}

/// Which slots were woken, and the task that is to look at them.
struct Woken {
    bits: Vec<AtomicU64>,
    task: AtomicWaker,
}

impl Woken {
    fn new(slots: usize) -> Arc<Self> {
        let bits = (0..slots.div_ceil(64)).map(|_| AtomicU64::new(0)).collect();
        Arc::new(Self { bits, task: AtomicWaker::new() })
    }

    /// Adds the woken ones of the first `slots` to `due`.
    #[inline]
    fn collect(&self, slots: usize, context: &Context<'_>, due: &mut Vec<usize>) {
        self.task.register(context.waker());
        for (word, bits) in self.bits.iter().take(slots.div_ceil(64)).enumerate() {
            if bits.load(Ordering::Acquire) == 0 {
                continue;
            }
            let mut left = bits.swap(0, Ordering::AcqRel);
            while left != 0 {
                due.push(word * 64 + left.trailing_zeros() as usize);
                left &= left - 1;
            }
        }
    }
}

struct SlotWaker {
    woken: Arc<Woken>,
    slot: usize,
}

impl ArcWake for SlotWaker {
    fn wake_by_ref(waker: &Arc<Self>) {
        let bit = 1 << (waker.slot % 64);
        let before = waker.woken.bits[waker.slot / 64].fetch_or(bit, Ordering::AcqRel);
        if before & bit == 0 {
            waker.woken.task.wake();
        }
    }
}

impl<F: Future> Calls<F> {
    /// Expects at most `max` calls at a time.
    pub(super) fn new(max: usize) -> Self {
        Self {
            slots: Vec::new(),
            free: Vec::new(),
            by_question: HashMap::default(),
            fresh: Vec::new(),
            due: Vec::new(),
            postponed: Vec::new(),
            woken: Woken::new(max.min(FIRST_SLOTS_MAX)),
            outgrown: Vec::new(),
            reserved: 0,
            dependent: 0,
            bytes: 0,
        }
    }

    /// How many calls are in flight.
    pub(super) fn len(&self) -> usize {
        self.by_question.len()
    }

    /// Bytes that they are charged.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Bytes of memory that the calls take: those that they are charged, their futures and slots.
    pub(super) fn held_bytes(&self) -> usize {
        self.bytes + self.len() * size_of::<F>() + size_of_val(self.slots.as_slice())
    }

    /// The part of the [`bytes`](Self::bytes) that is reserved for answers.
    pub(super) fn reserved_bytes(&self) -> usize {
        self.reserved
    }

    /// The part of the [`bytes`](Self::bytes) for calls that end without the help of later calls.
    pub(super) fn independent_bytes(&self) -> usize {
        self.bytes - self.dependent
    }

    /// Notes that the call which was just started may wait for later calls.
    pub(super) fn mark_dependent(&mut self) {
        if let Some(&index) = self.fresh.last() {
            self.slots[index].dependent = self.slots[index].bytes;
            self.dependent += self.slots[index].bytes;
        }
    }

    /// Charges a call in flight for the largest answer that it may get.
    pub(super) fn reserve(&mut self, question: u32, bytes: usize) {
        if bytes > 0
            && let Some(&index) = self.by_question.get(&question)
        {
            self.slots[index].bytes += bytes;
            self.slots[index].reserved += bytes;
            self.bytes += bytes;
            self.reserved += bytes;
        }
    }

    /// Gives back all slots but `kept`, if no call is in flight.
    pub(super) fn shrink(&mut self, kept: usize) {
        if !self.by_question.is_empty() || self.slots.len() <= kept {
            return;
        }
        self.slots.truncate(kept);
        self.slots.shrink_to_fit();
        self.free.retain(|&index| index < kept);
        self.fresh.clear();
        self.due.clear();
    }

    /// Whether the question is in flight.
    pub(super) fn contains(&self, question: u32) -> bool {
        self.by_question.contains_key(&question)
    }

    /// Adds a call, to be polled in the next iteration.
    ///
    /// # Panics
    /// When the question is in flight already: the caller looks first.
    pub(super) fn start(
        &mut self,
        question: u32,
        bytes: usize,
        future: LocalBoxFuture<'static, F::Output>,
    ) -> &mut Slot<F::Output> {
        let index = self.free.pop().unwrap_or_else(|| self.add_slot());
        let slot = &mut self.slots[index];
        slot.question = question;
        slot.bytes = bytes;
        slot.may_cancel = true;
        slot.may_postpone = true;
        slot.future = Some(future);
        self.bytes += bytes;
        let before = self.by_question.insert(question, index);
        assert!(before.is_none(), "question {question} is in flight already");
        self.fresh.push(index);
        slot
    }

    /// Drops a call that the peer has finished, if that is allowed. Says whether it was dropped.
    pub(super) fn finish(&mut self, question: u32) -> bool {
        let index = self.by_question.get(&question);
        index.is_some_and(|&index| self.slots[index].may_cancel) && self.cancel(question)
    }

    fn add_slot(&mut self) -> usize {
        let slot = self.slots.len();
        if slot == self.woken.bits.len() * 64 {
            // The calls in flight keep their wakers.
            self.outgrown.push(std::mem::replace(&mut self.woken, Woken::new(2 * slot + 1)));
        }
        self.slots.push(Slot {
            future: None,
            waker: waker(Arc::new(SlotWaker { woken: self.woken.clone(), slot })),
            question: 0,
            may_cancel: true,
            may_postpone: true,
            is_postponed: false,
            reserved: 0,
            dependent: 0,
            bytes: 0,
        });
        slot
    }

    /// Whether every call has been polled since it was added or found woken.
    pub(super) fn are_all_waiting(&self) -> bool {
        self.fresh.is_empty() && self.due.is_empty() && self.postponed.is_empty()
    }

    /// The questions in flight.
    pub(super) fn questions(&self) -> impl Iterator<Item = u32> {
        self.slots.iter().filter(|slot| slot.future.is_some()).map(|slot| slot.question)
    }

    /// Drops a call. Says whether it was in flight.
    pub(super) fn cancel(&mut self, question: u32) -> bool {
        let Some(index) = self.by_question.get(&question).copied() else { return false };
        self.remove(index);
        true
    }

    fn remove(&mut self, index: usize) {
        let slot = &mut self.slots[index];
        slot.future = None;
        self.bytes -= slot.bytes;
        self.dependent -= std::mem::take(&mut slot.dependent);
        self.reserved -= std::mem::take(&mut slot.reserved);
        self.by_question.remove(&slot.question);
        if std::mem::take(&mut slot.is_postponed) {
            self.postponed.retain(|&postponed| postponed != index);
        }
        // A call canceled before its first iteration leaves its slot in `fresh`, where it must not
        // be found twice.
        self.fresh.retain(|&fresh| fresh != index);
        self.free.push(index);
        self.shrink(SLOTS_KEPT);
    }

    /// The next call that is done: its question and its result. New calls are polled first, in
    /// their order. `Pending` when every call that was woken has been polled; the task is woken
    /// when there is more to do. Without space for answers, calls are postponed until there is.
    pub(super) fn poll_next(
        &mut self,
        context: &mut Context<'_>,
        has_space: bool,
    ) -> Poll<(u32, F::Output)> {
        while has_space && let Some(index) = self.postponed.pop() {
            self.slots[index].is_postponed = false;
            self.due.push(index);
        }
        loop {
            if self.due.is_empty() && !self.find_due(context) {
                return Poll::Pending;
            }
            while let Some(index) = self.due.pop() {
                // A waker may outlive its slot.
                let Some(slot) = self.slots.get_mut(index) else { continue };
                let Some(future) = slot.future.as_mut().map(Pin::as_mut) else { continue };
                if !has_space && slot.may_postpone {
                    if !std::mem::replace(&mut slot.is_postponed, true) {
                        self.postponed.push(index);
                    }
                    continue;
                }
                if let Poll::Ready(output) = future.poll(&mut Context::from_waker(&slot.waker)) {
                    let question = slot.question;
                    self.remove(index);
                    return Poll::Ready((question, output));
                }
            }
        }
    }

    /// Fills `due`, which is empty. Says whether there is anything in it.
    fn find_due(&mut self, context: &mut Context<'_>) -> bool {
        std::mem::swap(&mut self.due, &mut self.fresh);
        self.due.reverse();
        if !self.due.is_empty() {
            return true;
        }
        self.woken.collect(self.slots.len(), context, &mut self.due);
        for woken in &self.outgrown {
            woken.collect(self.slots.len(), context, &mut self.due);
        }
        !self.due.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::task::noop_waker;
    use pinion_runtime::mailbox::oneshot;

    type Calls<T> = super::Calls<std::future::Ready<T>>;

    fn poll<T>(calls: &mut Calls<T>) -> Poll<(u32, T)> {
        calls.poll_next(&mut Context::from_waker(&noop_waker()), true)
    }

    #[test]
    fn without_space_for_answers_only_calls_with_latches_go_on() {
        let mut calls = Calls::new(100);
        for question in 1..=4 {
            calls.start(question, 10, Box::pin(std::future::ready(()))).may_postpone =
                question != 3;
        }
        let mut context = Context::from_waker(Waker::noop());
        assert_eq!(calls.poll_next(&mut context, false), Poll::Ready((3, ())));
        assert_eq!(calls.poll_next(&mut context, false), Poll::Pending);
        assert!(calls.cancel(2));
        for question in [1, 4] {
            assert_eq!(poll(&mut calls), Poll::Ready((question, ())));
        }
    }

    #[test]
    fn new_calls_are_polled_in_their_order() {
        let mut calls = Calls::new(100);
        for question in [5, 3, 9] {
            calls.start(question, 10, Box::pin(std::future::ready(question * 2)));
        }
        assert_eq!(calls.bytes(), 30);
        for question in [5, 3, 9] {
            assert_eq!(poll(&mut calls), Poll::Ready((question, question * 2)));
        }
        assert!(poll(&mut calls).is_pending());
        assert_eq!((calls.len(), calls.bytes()), (0, 0));
    }

    #[test]
    fn only_woken_calls_are_polled_and_slots_are_used_again() {
        let mut calls = Calls::new(200);
        for round in 0..3 {
            let senders: Vec<_> = (0..200)
                .map(|question| {
                    let (sender, receiver) = oneshot::channel();
                    calls.start(question, 1, Box::pin(receiver));
                    sender
                })
                .collect();
            assert!(poll(&mut calls).is_pending());
            for (question, sender) in (0..200).zip(senders).rev() {
                sender.send(round).unwrap();
                assert_eq!(poll(&mut calls), Poll::Ready((question, Ok(round))));
            }
        }
        assert_eq!(calls.slots.len(), SLOTS_KEPT);
    }

    #[test]
    fn a_waker_that_outlives_its_slot_does_no_harm() {
        let mut calls = Calls::new(200);
        let wakers = std::rc::Rc::new(std::cell::RefCell::new(Vec::new()));
        for question in 0..200 {
            let wakers = wakers.clone();
            calls.start(
                question,
                100,
                Box::pin(std::future::poll_fn(move |context| {
                    wakers.borrow_mut().push(context.waker().clone());
                    Poll::<()>::Pending
                })),
            );
        }
        assert!(poll(&mut calls).is_pending());
        let busy_bytes = calls.held_bytes();
        (0..200).for_each(|question| assert!(calls.cancel(question)));
        assert_eq!((calls.len(), calls.slots.len()), (0, SLOTS_KEPT));
        assert!(calls.held_bytes() < busy_bytes / 3);
        calls.shrink(0);
        assert_eq!(calls.held_bytes(), 0);
        wakers.take().into_iter().for_each(Waker::wake);
        assert!(poll(&mut calls).is_pending());
    }

    #[test]
    fn calls_from_before_and_after_a_raised_limit_are_woken() {
        let mut calls = Calls::new(1);
        let start = |question| {
            let (sender, receiver) = oneshot::channel::<()>();
            calls.start(question, 7, Box::pin(receiver));
            assert!(poll(&mut calls).is_pending());
            sender
        };
        let senders: Vec<_> = (0..500).map(start).collect();
        for (question, sender) in (0..).zip(senders) {
            sender.send(()).unwrap();
            assert_eq!(poll(&mut calls), Poll::Ready((question, Ok(()))));
        }
    }

    #[test]
    fn a_canceled_call_is_dropped_and_its_slot_is_free() {
        let mut calls = Calls::new(64);
        let (sender, receiver) = oneshot::channel::<()>();
        calls.start(1, 7, Box::pin(receiver));
        assert!(calls.cancel(1) && !calls.cancel(1));
        assert!(sender.is_canceled());
        assert_eq!((calls.len(), calls.bytes()), (0, 0));
        let (sender, receiver) = oneshot::channel::<()>();
        calls.start(1, 7, Box::pin(receiver));
        assert!(poll(&mut calls).is_pending());
        drop(sender);
        assert_eq!(poll(&mut calls), Poll::Ready((1, Err(oneshot::Canceled))));
        assert!(poll(&mut calls).is_pending());
    }
}
