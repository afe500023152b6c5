//! The gets, puts and deletes of many callers, as the parts of one `Raw.each` for each core.
//!
//! A part costs no task, timer or reading of the clock. Its time begins when its batch opens, and
//! the parts that have not waited for their window count in it together.

use super::RawClient;
use super::across_cores::InFlight;
use crate::call::{
    Admitted, Batch, Beginning, Departure, Destination, Kind, Reply, Unfinished,
    UnfinishedOperation,
};
use crate::error::{Error, catch_panic};
use crate::notices;
use crate::routing::{Entry, Failure};
use bytes::Bytes;
use pinion_capnp::raw::{OperationBatch, OperationBatchAnswer, RegionOperations};
use pinion_capnp::{Client as Connection, Operation, OperationKind, Operations, RawReply};
use pinion_runtime::{Instant, now, spawn_in_order};
use pinion_types::{CoreId, StoreId};
use std::cell::{Cell, RefCell};
use std::mem::{replace, take};
use std::ops::{Range, RangeInclusive};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// The parts with which a batch is full; fewer if its values are large. More would save little, and
/// the first would wait for the last.
const PARTS_MAX: RangeInclusive<usize> = 64..=256;
/// Bytes of the values that a batch of gets expects. The store has room for twice as many.
const VALUES_BYTES_MAX: usize = 32 << 10;
/// The mean size of values is that of about so many gets.
const MEAN_OF_GETS: usize = 64;

/// The value of a get. A write has none.
pub(crate) type Outcome = Result<Option<Bytes>, Box<Error>>;

/// The same for one try in a batch.
pub(super) type Tried = Result<Option<Bytes>, Box<Handover>>;

type Verdict = Result<Option<Bytes>, Unfinished>;

/// Takes the outcomes of operations, each with its index in their list.
pub(crate) trait Outcomes {
    /// The client of these operations.
    fn raw(&self) -> &RawClient;

    fn deliver(&self, outcomes: &mut dyn Iterator<Item = (usize, Outcome)>);
}

/// An operation that goes on alone.
pub(super) struct Handover {
    pub(super) entry: Rc<Entry>,
    pub(super) unfinished: Unfinished,
    pub(super) admitted: Admitted,
    /// When its batch opened.
    pub(super) begun: Instant,
    /// See [`InFlight::fall_behind`].
    pub(super) behind: Option<Rc<()>>,
}

/// The sizes of recent batches, which the next ones are likely to have.
#[derive(Default)]
pub(crate) struct RecentSizes {
    /// The parts of the last batch and their bytes.
    batch: Cell<(usize, usize)>,
    /// [`MEAN_OF_GETS`] times the mean size of a value.
    values_bytes: Cell<usize>,
}

/// When a part must have ended.
#[derive(Clone, Copy)]
pub(super) enum Limit {
    /// The part is new work, which its window has not admitted yet.
    Timeout(Duration),
    Deadline(Instant),
}

/// The parts of one kind for one core.
pub(super) struct CoreBatch {
    pub(super) operations: RegionOperations,
    parts: Rc<RefCell<Vec<Part>>>,
    parts_max: usize,
    pub(super) bytes_max: usize,
    begun: Instant,
    /// The permits of the new work in the window, and its shortest timeout.
    admitted: Admitted,
    timeout: Duration,
}

struct Part {
    entry: Rc<Entry>,
    limit: Limit,
    completion: Completion,
}

enum Completion {
    /// A [`Waiter`] has the part.
    Waker(Option<Waker>),
    /// A caller on another thread has it.
    Slot(Rc<dyn Outcomes>, usize),
    Ready(Tried),
    Ended,
}

/// One caller's future. Its part goes on if this is dropped.
pub(super) struct Waiter {
    parts: Rc<RefCell<Vec<Part>>>,
    index: usize,
}

/// The batches that one call carries. The first one is for the core that gets the call.
struct Flight<'a> {
    raw: &'a RawClient,
    call: &'a OperationBatch,
    batches: Vec<(CoreId, CoreBatch)>,
    across_cores: Option<InFlight>,
}

enum Answer {
    /// A part that stays alone leaves as an ordinary call, which is never skipped.
    Lone(RawReply),
    Each(OperationBatchAnswer),
}

impl RawClient {
    /// Starts the operations with these indexes.
    pub(crate) fn start_operations(
        operations: &Operations,
        indexes: Range<usize>,
        outcomes: &Rc<dyn Outcomes>,
    ) {
        let raw = outcomes.raw();
        let limit = Limit::Timeout(raw.calls.timeout());
        for index in indexes {
            let operation = operations.at(index);
            let route = raw.router().known_route(operation.key);
            let slot = Completion::Slot(outcomes.clone(), index);
            if route.and_then(|it| raw.add_part(it, operation, limit, slot)).is_none() {
                go_on_alone(outcomes.clone(), index, operation, None);
            }
        }
    }

    /// Adds an operation to the batch of its region's core, if it can leave with that at once.
    pub(super) fn add_waiter(
        &self,
        route: (StoreId, Rc<Entry>),
        operation: Operation<'_>,
        limit: Limit,
    ) -> Option<Waiter> {
        let batch = self.add_part(route, operation, limit, Completion::Waker(None))?;
        Some(Waiter { parts: batch.parts.clone(), index: batch.operations.len() - 1 })
    }

    #[inline]
    fn add_part(
        &self,
        (store, entry): (StoreId, Rc<Entry>),
        operation: Operation<'_>,
        limit: Limit,
        completion: Completion,
    ) -> Option<std::cell::RefMut<'_, CoreBatch>> {
        if !self.may_be_part(operation) {
            return None;
        }
        let core = (store, self.router().learn_core(store, &entry));
        let connection = || self.router().ready_connection(store, entry.region.id);
        if self.may_have_limit() && self.must_tell_timeout(&connection()?, limit.left()) {
            return None;
        }
        let (kind, beginning) = match operation.kind {
            OperationKind::Get => (Kind::Gets, Beginning::Get),
            _ => (Kind::Writes, Beginning::Write),
        };
        let takes = |batch: &CoreBatch| batch.takes(operation);
        let new =
            || Some(CoreBatch::new(&self.inner.recent_sizes, &connection()?, kind)).filter(takes);
        let mut batch = self.calls.open_batch(self, Destination::new(core, kind), takes, new)?;
        if let Limit::Timeout(timeout) = limit {
            batch.admitted.add(|| self.calls.admit_at_once(core, beginning))?;
            batch.timeout = batch.timeout.min(timeout);
        }
        batch.operations.push(entry.context(), operation);
        batch.parts.borrow_mut().push(Part { entry, limit, completion });
        Some(batch)
    }
}

/// Ends the operation of a slot in a task of its own.
fn go_on_alone(
    outcomes: Rc<dyn Outcomes>,
    index: usize,
    operation: Operation<'_>,
    handover: Option<Box<Handover>>,
) {
    let call = operation.to_call();
    spawn_in_order(async move {
        let raw = outcomes.raw();
        let outcome = catch_panic(raw.operate_alone(call, handover)).await;
        let outcome = outcome.map_err(|error| Box::new(raw.router().explain(error)));
        notices::if_undetermined(outcome.as_ref().err().map(Box::as_ref));
        outcomes.deliver(&mut std::iter::once((index, outcome)));
    });
}

impl RecentSizes {
    /// The gets whose values are likely to fit into one answer.
    pub(super) fn gets_max(&self) -> usize {
        VALUES_BYTES_MAX / (self.values_bytes.get() / MEAN_OF_GETS).max(1)
    }

    fn note_values(&self, gets: usize, bytes: usize) {
        let weight = gets.min(MEAN_OF_GETS);
        let kept = self.values_bytes.get() * (MEAN_OF_GETS - weight) / MEAN_OF_GETS;
        self.values_bytes.set(kept + bytes * weight / gets.max(1));
    }
}

impl Limit {
    #[inline]
    fn deadline(self, begun: Instant) -> Instant {
        match self {
            Self::Timeout(timeout) => begun + timeout,
            Self::Deadline(deadline) => deadline,
        }
    }

    fn left(self) -> Duration {
        match self {
            Self::Timeout(timeout) => timeout,
            Self::Deadline(deadline) => deadline.since(now()),
        }
    }
}

impl CoreBatch {
    fn new(recent: &RecentSizes, connection: &Connection, kind: Kind) -> Self {
        let (parts, bytes) = recent.batch.get();
        let fitting = if kind == Kind::Gets { recent.gets_max() } else { usize::MAX };
        Self {
            operations: RegionOperations::with_capacity(parts, bytes.min(VALUES_BYTES_MAX)),
            parts: Rc::new(RefCell::new(Vec::with_capacity(parts))),
            parts_max: fitting.clamp(*PARTS_MAX.start(), *PARTS_MAX.end()),
            bytes_max: connection.batch_bytes_max(),
            begun: now(),
            admitted: Admitted::default(),
            timeout: Duration::MAX,
        }
    }

    #[inline]
    fn takes(&self, operation: Operation<'_>) -> bool {
        let bytes = RegionOperations::message_bytes_of(operation);
        self.operations.len() < self.parts_max
            && self.operations.message_bytes() + bytes <= self.bytes_max
    }
}

impl Batch for CoreBatch {
    type Owner = RawClient;

    async fn send(self, raw: &RawClient, to: Destination) {
        let operations = self.operations.operations();
        // The window has refused the part that opened it.
        if operations.is_empty() {
            return;
        }
        raw.inner.recent_sizes.batch.set((operations.len(), operations.size_bytes()));
        let mut batches = vec![(to.core, self)];
        let across_cores = raw.take_along(to, &mut batches);
        let mut operations = take(&mut batches[0].1.operations);
        for (_, other) in &mut batches[1..] {
            operations.append(&take(&mut other.operations));
        }
        let call = OperationBatch::of_callers(operations);
        Flight { raw, call: &call, batches, across_cores }.run(to).await;
    }
}

impl Flight<'_> {
    async fn run(mut self, to: Destination) {
        let Self { raw, call, .. } = self;
        let departure = self.batches.iter().fold(Departure::new(to), |departure, (_, batch)| {
            let parts = batch.parts.borrow();
            departure.with(parts.iter().map(|it| (&it.entry, it.limit.deadline(batch.begun))))
        });
        let send = async |connection: &Connection, _: &Entry, _: &_| match call.operations.len() {
            1 => connection.call(&call.operations.request(0)).await.map(Answer::Lone),
            _ => connection.each(call).await.map(Answer::Each),
        };
        let end_late = |time, failure: &Failure| self.end_late(time, failure);
        let (mut answer, mut judge) = raw.calls.try_batch(departure, send, end_late).await;
        let mut done = 0;
        let mut bytes = 0;
        self.end_parts(|part, _, index, is_passed_on| {
            let verdict = match &mut answer {
                None if is_passed_on && judge.spares_other_cores() => Err(Unfinished::Untried),
                Some(Answer::Each(answer)) => {
                    match judge.operation(&part.entry, Some(answer), index) {
                        Ok(value) => Ok(value.map(Bytes::copy_from_slice)),
                        Err(UnfinishedOperation(_, unfinished)) => Err(unfinished),
                    }
                }
                Some(Answer::Lone(RawReply::Value(value))) => {
                    judge.verdict(&part.entry, Some(Reply::Done(value.take())))
                }
                lone => judge.verdict(&part.entry, lone.as_ref().map(|_| Reply::Done(None))),
            };
            if let Ok(value) = &verdict {
                done += 1;
                bytes += value.as_deref().map_or(0, <[u8]>::len);
            }
            Some(verdict)
        });
        // A call that has done nothing says nothing about sizes, or about the load of its core.
        if done == 0 {
            return;
        }
        if to.kind == Kind::Gets {
            raw.inner.recent_sizes.note_values(done, bytes);
            self.across_cores.iter().for_each(InFlight::note_answer);
        }
        for (_, batch) in self.batches {
            batch.admitted.answer(batch.timeout);
        }
    }

    /// Ends the parts that may wait no longer. Returns when the next one will have to end.
    fn end_late(&mut self, time: Instant, failure: &Failure) -> Option<Instant> {
        let overdue_at = self.across_cores.as_ref().and_then(InFlight::gets_leave_at);
        let mut next: Option<Instant> = None;
        self.end_parts(|part, begun, _, is_passed_on| {
            let deadline = part.limit.deadline(begun);
            let due = overdue_at.filter(|_| is_passed_on).map_or(deadline, |it| it.min(deadline));
            if time < due {
                next = Some(next.map_or(due, |it| it.min(due)));
                return None;
            }
            let failed = (time >= deadline).then(|| Unfinished::Failed(failure.clone()));
            Some(Err(failed.unwrap_or(Unfinished::Untried)))
        });
        next
    }

    /// Completes the open parts for which `decide` has a verdict. It also gets when a part has
    /// begun, its index in the call, and whether another core leads it.
    #[inline]
    fn end_parts(
        &mut self,
        mut decide: impl FnMut(&Part, Instant, usize, bool) -> Option<Verdict>,
    ) {
        let mut slots = Vec::new();
        let mut indexes = 0..;
        for (position, (core, batch)) in self.batches.iter_mut().enumerate() {
            for (part, index) in batch.parts.borrow_mut().iter_mut().zip(&mut indexes) {
                let is_open =
                    matches!(part.completion, Completion::Waker(_) | Completion::Slot(..));
                let verdict = is_open.then(|| decide(part, batch.begun, index, position > 0));
                let Some(verdict) = verdict.flatten() else { continue };
                let tried = verdict.map_err(|unfinished| {
                    // A part that goes on alone takes its permit in the window along.
                    let admitted = match part.limit {
                        Limit::Timeout(_) => batch.admitted.split_off(),
                        Limit::Deadline(_) => Admitted::default(),
                    };
                    Box::new(Handover {
                        entry: part.entry.clone(),
                        unfinished,
                        admitted,
                        begun: batch.begun,
                        behind: self.across_cores.as_ref().and_then(|it| it.fall_behind(*core)),
                    })
                });
                match (replace(&mut part.completion, Completion::Ended), tried) {
                    (Completion::Slot(outcomes, slot), Ok(value)) => {
                        slots.push((outcomes, slot, value));
                    }
                    (Completion::Slot(outcomes, slot), Err(handover)) => {
                        let operation = self.call.operations.operations().at(index);
                        go_on_alone(outcomes, slot, operation, Some(handover));
                    }
                    (Completion::Waker(waker), tried) => {
                        part.completion = Completion::Ready(tried);
                        waker.into_iter().for_each(Waker::wake);
                    }
                    (Completion::Ready(_) | Completion::Ended, _) => {}
                }
            }
        }
        // Adjacent slots of one list take its lock together.
        for slots in slots.chunk_by_mut(|left, right| Rc::ptr_eq(&left.0, &right.0)) {
            let list = slots[0].0.clone();
            list.deliver(&mut slots.iter_mut().map(|(_, slot, value)| (*slot, Ok(value.take()))));
        }
    }
}

impl Future for Waiter {
    type Output = Tried;

    #[inline]
    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Tried> {
        let completion = &mut self.parts.borrow_mut()[self.index].completion;
        if let Completion::Waker(waker) = completion {
            if !waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
                *waker = Some(context.waker().clone());
            }
            return Poll::Pending;
        }
        let Completion::Ready(tried) = replace(completion, Completion::Ended) else {
            unreachable!("only this future ends its part")
        };
        Poll::Ready(tried)
    }
}

impl Drop for Waiter {
    #[inline]
    fn drop(&mut self) {
        let left = replace(&mut self.parts.borrow_mut()[self.index].completion, Completion::Ended);
        drop(left);
    }
}
