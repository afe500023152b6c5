//! A list of the callers' gets, deletes and small puts, and the way back for their answers.

#![expect(clippy::disallowed_types, reason = "none of these threads is a store's core")]

use super::deadline::Deadline;
use super::serving::Permits;
use crate::raw::{Outcome, Outcomes, RawClient};
use crate::{Error, Operations};
use pinion_capnp::Operation;
use pinion_capnp::raw::{OperationBatch, RegionOperations};
use std::mem::replace;
use std::ops::Range;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

/// Operations of a list at most. More would save little, and the first would wait for the last.
const OPERATIONS_MAX: usize = 256;

/// Operations in the order of their callers. Dropping it fails those that have not started.
pub(super) struct List {
    pub(super) deadline: Option<Deadline>,
    operations: Operations,
    message_bytes: usize,
    started: usize,
    slots: Arc<Slots>,
}

/// Each caller of a list waits in its slot, and the client's thread puts the answer there.
#[derive(Default)]
struct Slots(Mutex<Vec<Slot>>);

enum Slot {
    Waiting(Option<Waker>),
    Answered(Outcome),
    /// Its caller has the answer, or is gone.
    Ended,
}

/// One caller's future. Its operation goes on if this is dropped.
pub(super) struct Answer {
    /// `None` once it is ready.
    slots: Option<Arc<Slots>>,
    index: usize,
}

/// Operations that have started together. Dropping it fails those without an answer.
struct Started {
    raw: RawClient,
    slots: Arc<Slots>,
    indexes: Range<usize>,
    permits: Permits,
}

impl List {
    pub(super) fn new(deadline: Option<Deadline>) -> Self {
        let operations: Operations = Operations::default();
        Self { deadline, operations, message_bytes: 0, started: 0, slots: Arc::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.operations.len()
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.operations.size_bytes()
    }

    pub(super) fn takes(&self, operation: Operation<'_>) -> bool {
        self.len() < OPERATIONS_MAX
            && self.message_bytes + RegionOperations::message_bytes_of(operation)
                <= OperationBatch::BYTES_MAX
    }

    pub(super) fn push(&mut self, operation: Operation<'_>) -> Answer {
        let index: usize = self.len();
        self.message_bytes += RegionOperations::message_bytes_of(operation);
        self.operations.push(operation);
        Answer { slots: Some(self.slots.clone()), index }
    }

    /// The number of operations that have not started.
    pub(super) fn left(&self) -> usize {
        self.len() - self.started
    }

    /// Starts an operation for each of the permits.
    pub(super) fn start(&mut self, raw: RawClient, permits: Permits) {
        let indexes: Range<usize> = self.started..self.started + permits.count();
        self.started = indexes.end;
        let started = Started { raw, slots: self.slots.clone(), indexes: indexes.clone(), permits };
        RawClient::start_operations(&self.operations, indexes, &(Rc::new(started) as _));
    }

    /// Fails the operations that have not started.
    pub(super) fn fail(mut self, error: &Error) {
        self.slots.fail(self.started..self.len(), || error.clone());
        self.started = self.len();
    }
}

impl Drop for List {
    fn drop(&mut self) {
        self.slots.fail(self.started..self.len(), || Error::Ended);
    }
}

impl Outcomes for Started {
    fn raw(&self) -> &RawClient {
        &self.raw
    }

    fn deliver(&self, outcomes: &mut dyn Iterator<Item = (usize, Outcome)>) {
        self.permits.release(self.slots.answer(outcomes));
    }
}

impl Drop for Started {
    fn drop(&mut self) {
        if self.permits.count() > 0 {
            self.slots.fail(self.indexes.clone(), super::thread_has_ended);
        }
    }
}

impl Slots {
    /// The slots, with one for `index`.
    fn lock(&self, index: usize) -> MutexGuard<'_, Vec<Slot>> {
        let mut slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        grow(&mut slots, index);
        slots
    }

    /// Answers the callers that still wait. Returns the number of outcomes.
    fn answer(&self, outcomes: &mut dyn Iterator<Item = (usize, Outcome)>) -> usize {
        let mut woken: Vec<Waker> = Vec::with_capacity(outcomes.size_hint().1.unwrap_or(0));
        let mut count: usize = 0;
        let mut slots = self.lock(0);
        for (index, outcome) in outcomes {
            count += 1;
            grow(&mut slots, index);
            if let Slot::Waiting(waker) = &mut slots[index] {
                woken.extend(waker.take());
                slots[index] = Slot::Answered(outcome);
            }
        }
        drop(slots);
        woken.into_iter().for_each(Waker::wake);
        count
    }

    fn fail(&self, indexes: Range<usize>, error: impl Fn() -> Error) {
        if !indexes.is_empty() {
            self.answer(&mut indexes.map(|index| (index, Err(Box::new(error())))));
        }
    }
}

/// A slot is made by the side that needs it first, so that joining a list takes only one lock.
fn grow(slots: &mut Vec<Slot>, index: usize) {
    if slots.len() <= index {
        slots.resize_with(index + 1, || Slot::Waiting(None));
    }
}

impl Future for Answer {
    type Output = Outcome;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Outcome> {
        let mut slots = self.slots.as_ref().expect("it is polled until ready").lock(self.index);
        let slot: &mut Slot = &mut slots[self.index];
        if let Slot::Waiting(waker) = slot {
            if !waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
                *waker = Some(context.waker().clone());
            }
            return Poll::Pending;
        }
        let Slot::Answered(outcome) = replace(slot, Slot::Ended) else {
            unreachable!("only this future ends its slot")
        };
        drop(slots);
        self.slots = None;
        Poll::Ready(outcome)
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        if let Some(slots) = &self.slots {
            let left: Slot = replace(&mut slots.lock(self.index)[self.index], Slot::Ended);
            drop(left);
        }
    }
}
