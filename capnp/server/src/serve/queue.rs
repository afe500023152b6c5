//! The queue of point requests: raw gets, puts and deletes, which run together and without a
//! future.
//!
//! The connections of a core put these calls into one queue. The first connection that needs its
//! answers has the service run the whole queue. The service answers a call, or moves it to a batch
//! that it answers later. Every other call goes back to its connection as an ordinary call.

use super::inbox::{CallId, Inbox, Returned};
use super::{CallContext, CallerId, FallbackReason};
use crate::RawService;
use pinion_capnp::raw::{OperationBatch, RegionOperations};
use pinion_capnp::{Context, Operation, OperationKind, RawCall, RawRequest, Refusal};
use pinion_runtime::Instant;
use pinion_types::{ColumnFamily, PeerId, RegionId, Term};
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::time::Duration;

/// Calls that run together at most.
const CALLS_MAX: usize = 64;
/// With so many calls in the queue, a connection does not wait for those of others.
const CALLS_ENOUGH: usize = 16;
/// Bytes of a write in the queue at most. To copy a larger one costs more than the queue saves.
pub(super) const WRITE_BYTES_MAX: usize = 8 << 10;
/// The largest value that a lookup answers, in bytes. An inbox is charged to its connection late.
const VALUE_BYTES_MAX: usize = 16 << 10;
/// Bytes that a new batch reserves at most. No admission counts them until they are used.
const RESERVED_BYTES_MAX: usize = 16 << 10;
/// How long the finished calls of a batch wait for the others on the core that runs it.
const PATIENCE: Duration = Duration::from_millis(10);

/// The gets, puts and deletes that the connections of a core have received and not run yet.
#[derive(Default)]
pub struct PointQueue(RefCell<QueueInner>);

#[derive(Default)]
struct QueueInner {
    calls: PointRequests,
    /// The connection that has last asked whether it should wait for others.
    last: Weak<RefCell<Inbox>>,
}

/// A batch of point requests from any connections. A call is *open* until the batch's owner answers
/// it, moves it to another batch, or lets it fall back. The owner must do one of these for each
/// call.
#[derive(Default)]
pub struct PointRequests {
    batch: OperationBatch,
    callers: Vec<ReplyTo>,
}

/// A get that has left its batch, and waits for the disk. Its owner must answer it or let it fall
/// back.
pub struct PointGet {
    caller: ReplyTo,
    context: Context,
}

#[derive(Clone)]
struct ReplyTo {
    inbox: Rc<RefCell<Inbox>>,
    id: CallId,
    deadline: Option<Instant>,
    has_context: bool,
    is_forwarded: bool,
    is_open: Cell<bool>,
}

impl PointRequests {
    /// An empty batch with capacity for `count` calls with `bytes` bytes of keys and values.
    fn with_capacity(count: usize, bytes: usize) -> Self {
        let operations = RegionOperations::with_capacity(count, bytes);
        let batch = OperationBatch { operations, patience: PATIENCE, ..OperationBatch::default() };
        Self { batch, callers: Vec::with_capacity(count) }
    }

    /// An empty batch with capacity for the calls from `index` on.
    #[must_use]
    pub fn sized_for_rest(&self, index: usize) -> Self {
        let (count, bytes) =
            (self.count() - index, self.batch.operations.operations().size_bytes());
        Self::with_capacity(count, (bytes * count / self.count()).min(RESERVED_BYTES_MAX))
    }

    /// The number of calls, open or not.
    #[inline]
    pub fn count(&self) -> usize {
        self.callers.len()
    }

    /// The calls as one call.
    #[inline]
    pub fn batch(&self) -> &OperationBatch {
        &self.batch
    }

    /// Sets [`OperationBatch::follower_terms`]. No call may be added afterwards.
    pub fn set_follower_terms(&mut self, terms: Vec<(RegionId, PeerId, Term)>) {
        self.batch.follower_terms = terms;
    }

    /// Returns the operation of a call.
    #[inline]
    pub fn operation(&self, index: usize) -> Operation<'_> {
        self.batch.operations.operations().at(index)
    }

    /// The region that a call is for. Region 0 stands for the region of its key.
    #[inline]
    pub fn context(&self, index: usize) -> &Context {
        &self.batch.operations.contexts()[index]
    }

    /// When the connection answers `TimedOut` by itself.
    #[inline]
    pub fn deadline(&self, index: usize) -> Option<Instant> {
        self.callers[index].deadline
    }

    /// The call as its caller has made it.
    pub fn request(&self, index: usize) -> RawRequest {
        let (caller, operations) = (&self.callers[index], &self.batch.operations);
        let context = caller.has_context.then(|| Box::new(*self.context(index)));
        RawRequest { context, deadline: caller.deadline, call: operations.call(index) }
    }

    /// Shows `look` the context of a call.
    #[inline]
    pub fn with_call_context<T>(&self, index: usize, look: impl FnOnce(&CallContext) -> T) -> T {
        let inbox = self.callers[index].inbox.borrow();
        look(inbox.call_context.as_ref().expect("a connection has a context"))
    }

    /// The call's connection.
    #[inline]
    pub fn caller_id(&self, index: usize) -> CallerId {
        self.with_call_context(index, |it| it.presence().caller().id())
    }

    /// Whether the batch still has to end the call.
    #[inline]
    pub fn is_open(&self, index: usize) -> bool {
        self.callers[index].is_open.get()
    }

    /// Whether a write has fallen back to the call's connection, and has not started yet. Later
    /// writes must fall back too, or they would overtake it.
    #[inline]
    pub fn follows_returned_write(&self, index: usize) -> bool {
        self.callers[index].inbox.borrow().has_returned_write()
    }

    /// Answers a get. If the connection has no space, returns `false` and leaves the call open.
    #[inline]
    pub fn answer(&self, index: usize, value: Option<&[u8]>) -> bool {
        self.callers[index].answer(value)
    }

    /// Answers that a write is durable.
    #[inline]
    pub fn acknowledge(&self, index: usize) {
        let caller = &self.callers[index];
        caller.close(|inbox| inbox.answer(caller.id, None));
    }

    /// Answers with a refusal.
    pub fn refuse(&self, index: usize, refusal: Refusal) {
        let caller = &self.callers[index];
        caller.close(|inbox| inbox.take_back(caller.id, Returned::Refused(refusal)));
    }

    /// Lets the connection start an ordinary call. A write must have changed nothing.
    pub fn fall_back(&self, index: usize, why: FallbackReason) {
        let caller = &self.callers[index];
        caller.close(|inbox| inbox.take_back(caller.id, Returned::Call(self.request(index), why)));
    }

    /// Lets all open calls fall back.
    pub fn fall_back_rest(&self, why: FallbackReason) {
        (0..self.count()).filter(|it| self.is_open(*it)).for_each(|it| self.fall_back(it, why));
    }

    /// Moves an open call to the end of another batch, where it has this context.
    #[inline]
    pub fn move_to(&self, index: usize, target: &mut Self, context: Context) {
        target.batch.operations.push(context, self.operation(index));
        target.callers.push(self.callers[index].clone());
        assert!(self.callers[index].is_open.take(), "a call is in one list at a time");
    }

    /// The same for a batch that goes to another store.
    pub fn forward_to(&self, index: usize, target: &mut Self, context: Context) {
        self.move_to(index, target, context);
        if let Some(caller) = target.callers.last_mut() {
            caller.is_forwarded = true;
            caller.inbox.borrow_mut().forwarded += 1;
        }
    }

    /// Moves an open call to a batch of its own, so that it does not keep the others in memory.
    #[must_use]
    pub fn split_off(&self, index: usize) -> Self {
        let mut alone = Self::with_capacity(1, 0);
        self.move_to(index, &mut alone, *self.context(index));
        alone
    }

    /// Takes an open get out of the batch.
    #[inline]
    pub fn take_get(&self, index: usize) -> PointGet {
        let caller = self.callers[index].clone();
        assert!(self.callers[index].is_open.take(), "a call is in one list at a time");
        caller.inbox.borrow_mut().on_disk += 1;
        PointGet { caller, context: *self.context(index) }
    }

    /// Keeps `state` until the call has its answer, its deadline passes, or its connection ends.
    #[inline]
    pub fn keep_with(&self, index: usize, state: Rc<dyn Any>) {
        let caller = &self.callers[index];
        caller.inbox.borrow_mut().keep_with(caller.id, state);
    }

    /// Frees the keys and values of the calls that are not open.
    pub fn shrink(&mut self) {
        let mut kept = RegionOperations::with_capacity(self.count(), 0);
        for index in 0..self.count() {
            let whole = self.operation(index);
            let empty = Operation { key: &[], kind: OperationKind::Get, ..whole };
            kept.push(*self.context(index), if self.is_open(index) { whole } else { empty });
        }
        self.batch.operations = kept;
    }
}

impl PointGet {
    /// Whether the connection still waits for the answer.
    #[inline]
    pub fn is_awaited(&self) -> bool {
        self.caller.inbox.borrow().awaits(self.caller.id)
    }

    /// See [`PointRequests::deadline`].
    #[inline]
    pub fn deadline(&self) -> Option<Instant> {
        self.caller.deadline
    }

    /// See [`PointRequests::answer`].
    #[inline]
    pub fn answer(&self, value: Option<&[u8]>) -> bool {
        self.caller.answer(value)
    }

    /// Lets the connection start an ordinary call for the get, which has this key.
    pub fn fall_back(&self, family: ColumnFamily, key: &[u8]) {
        let Self { caller, context } = self;
        let context = caller.has_context.then(|| Box::new(*context));
        let call = RawCall::Get { family, key: key.to_vec() };
        let request = RawRequest { context, deadline: caller.deadline, call };
        caller.close(|inbox| {
            inbox.take_back(caller.id, Returned::Call(request, FallbackReason::Large));
        });
    }
}

impl Drop for PointGet {
    fn drop(&mut self) {
        self.caller.inbox.borrow_mut().on_disk -= 1;
    }
}

impl ReplyTo {
    #[inline]
    fn answer(&self, value: Option<&[u8]>) -> bool {
        let fits =
            self.inbox.borrow().has_space() && value.is_none_or(|it| it.len() <= VALUE_BYTES_MAX);
        fits && self.close(|inbox| inbox.answer(self.id, value))
    }

    /// Ends the call with `end`, if it is open. Returns whether it was.
    #[inline]
    fn close(&self, end: impl FnOnce(&mut Inbox)) -> bool {
        let was_open = self.is_open.take();
        if was_open {
            let mut inbox = self.inbox.borrow_mut();
            inbox.forwarded -= usize::from(self.is_forwarded);
            end(&mut inbox);
        }
        was_open
    }
}

/// A raw service as a connection needs it here, without its type.
pub(super) trait Runner {
    fn queue(&self) -> Option<&PointQueue>;

    fn run(&self, calls: &PointRequests);
    fn forwards(&self) -> bool;
    fn count_fallback(&self, why: FallbackReason);
}

impl<R: RawService, A, L, T, W> Runner for super::Services<R, A, L, T, W> {
    fn queue(&self) -> Option<&PointQueue> {
        self.raw.point_queue()
    }

    fn run(&self, calls: &PointRequests) {
        self.raw.run_point_requests(calls);
    }

    fn forwards(&self) -> bool {
        self.raw.forwards()
    }

    fn count_fallback(&self, why: FallbackReason) {
        self.raw.count_fallback(why);
    }
}

/// One connection's end of the queue.
pub(super) struct QueueEnd {
    service: Rc<dyn Runner>,
    pub(super) inbox: Rc<RefCell<Inbox>>,
    /// The index of the connection's last call, if the queue may still have it.
    queued_at: Option<usize>,
}

impl QueueEnd {
    pub(super) fn new(service: Rc<dyn Runner>, call_context: CallContext) -> Self {
        let inbox = Rc::<RefCell<Inbox>>::default();
        inbox.borrow_mut().call_context = Some(call_context);
        Self { service, inbox, queued_at: None }
    }

    /// See [`RawService::forwards`].
    pub(super) fn service_forwards(&self) -> bool {
        self.service.forwards()
    }

    /// See [`RawService::count_fallback`].
    pub(super) fn count_fallback(&self, why: FallbackReason) {
        self.service.count_fallback(why);
    }

    /// Queues a call, if the service has a queue.
    #[inline]
    pub(super) fn push(
        &mut self,
        question: u32,
        (context, operation): (Context, Operation<'_>),
        deadline: Option<Instant>,
    ) -> bool {
        let Some(queue) = self.service.queue() else { return false };
        let calls = &mut queue.0.borrow_mut().calls;
        self.queued_at = Some(calls.count());
        calls.batch.operations.push(context, operation);
        calls.callers.push(ReplyTo {
            inbox: self.inbox.clone(),
            id: self.inbox.borrow_mut().expect(question, operation, deadline),
            deadline,
            has_context: context.region != RegionId(0),
            is_forwarded: false,
            is_open: Cell::new(true),
        });
        true
    }

    /// Whether calls were queued since the last [`run`](Self::run).
    pub(super) fn has_queued(&self) -> bool {
        self.queued_at.is_some()
    }

    /// Whether the queue must run before another call is queued.
    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.queued_at >= Some(CALLS_MAX - 1)
    }

    /// Whether the other ready connections should run before the queue does. A connection that has
    /// the core to itself never waits.
    pub(super) fn waits_for_others(&self) -> bool {
        let Some(queue) = self.service.queue() else { return false };
        let mut queue = queue.0.borrow_mut();
        let before = std::mem::replace(&mut queue.last, Rc::downgrade(&self.inbox));
        queue.calls.count() < CALLS_ENOUGH && !before.ptr_eq(&queue.last)
    }

    /// Runs the queue, unless another connection has run this one's calls.
    pub(super) fn run(&mut self) {
        let Some(index) = self.queued_at.take() else { return };
        let Some(queue) = self.service.queue() else { return };
        let calls = &mut queue.0.borrow_mut().calls;
        if calls.callers.get(index).is_some_and(|it| Rc::ptr_eq(&it.inbox, &self.inbox)) {
            self.service.run(calls);
            // Only gets whose values did not fit are still open.
            calls.fall_back_rest(FallbackReason::Large);
            calls.callers.clear();
            calls.batch.operations.clear();
        }
    }
}

impl Drop for QueueEnd {
    /// Withdraws the queued calls. The queue may not run for a long time, and a write would then
    /// replace later ones.
    fn drop(&mut self) {
        if let Some(queue) = self.service.queue() {
            let queue = queue.0.borrow();
            let own = queue.calls.callers.iter().filter(|it| Rc::ptr_eq(&it.inbox, &self.inbox));
            own.for_each(|caller| caller.is_open.set(false));
        }
        self.inbox.borrow_mut().reset();
    }
}
