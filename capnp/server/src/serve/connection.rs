//! One connection's task: receive, start, collect, send.
//!
//! Hot path. What must not happen here for each call: a system call, a task switch, a timer, a copy
//! of the message.

mod admitted;
mod large_messages;
mod point_requests;
mod watch;

use super::ConnectionError;
use super::acknowledgements::Acknowledgements;
use super::admission::Admission;
use super::admission::guard::{ANONYMOUS_BYTES_MAX, ENDING_MAX};
use super::admission::methods::Rule;
use super::call_context::CallContext;
use super::calls::Calls;
use super::cork::Cork;
use super::exports::Exports;
use super::failed_answers::FailedAnswers;
use super::pool::Membership;
use super::queue::QueueEnd;
use super::unsent::Unsent;
use super::uploads::{SMALL_BYTES_MAX, Uploads};
use super::work::{Answered, Task};
use large_messages::Next;
use pinion_capnp::convert::exception::STOPPED_DURING_CALL;
use pinion_capnp::frame::{ReceiveBuffer, SendBuffer};
use pinion_capnp::raw::method::RawMethod;
use pinion_capnp::rpc;

use capnp_rpc::rpc_capnp::exception;
use futures_util::io::{AsyncRead, AsyncWrite};
use pinion_capnp::{Limits, LinkHello, Refusal};
use pinion_runtime::{Instant, TimeSlice, now};
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use watch::Watch;

/// Calls that wait long for locks may take so many eighths of a connection's calls in flight.
const WAITERS_EIGHTHS_MAX: usize = 7;

/// Answers may take one part in so many of a connection's allowance. They wait in two places, and
/// a buffer may be half empty.
const ANSWERS_PART: usize = 4;

/// Rounds of one iteration at most, before the connection yields to the core's other tasks.
const ROUNDS_MAX: usize = 16;

pub(super) struct Connection<S, F: Future, M, J> {
    stream: S,
    pub(super) limits: Rc<Limits>,
    /// These two limits, lowered to what the pool allows in this iteration.
    pub(super) bytes_in_flight_max: usize,
    answer_bytes_max: usize,
    receive: ReceiveBuffer,
    /// Larger messages may need a grant.
    unchecked_bytes_max: usize,
    /// `None` unless the connection has grants, or waits for one.
    uploads: Option<Box<Uploads>>,
    pub(super) send: SendBuffer,
    /// Makes a task's future.
    pub(super) start: M,
    /// Says whether a link may be opened.
    pub(super) judge: J,
    pub(super) calls: Calls<F>,
    pub(super) points: QueueEnd,
    /// Whether an ordinary raw write may not have been polled yet. A write in the queue would
    /// overtake it.
    has_unpolled_write: bool,
    pub(super) exports: Exports,
    pub(super) failed: FailedAnswers,
    pub(super) admission: Admission,
    watch: Watch,
    pub(super) membership: Membership,
    /// The state that the connection shares with its calls.
    pub(super) call_context: CallContext,
    unsent: Unsent,
    acknowledgements: Acknowledgements,
    cork: Cork,
    ended: bool,
}

impl<S, F, M, J> Connection<S, F, M, J>
where
    S: AsyncRead + AsyncWrite + Unpin,
    F: Future<Output = Answered> + 'static,
    M: Fn(u32, Task) -> Pin<Box<F>>,
    J: Fn(&LinkHello, u64) -> Result<u64, Refusal>,
{
    pub(super) fn new(
        stream: S,
        limits: Rc<Limits>,
        membership: Membership,
        call_context: &CallContext,
        points: QueueEnd,
        start: M,
        judge: J,
    ) -> Self {
        let now = now();
        Self {
            stream,
            bytes_in_flight_max: limits.bytes_in_flight_max,
            answer_bytes_max: limits.answer_bytes_max,
            receive: ReceiveBuffer::default(),
            unchecked_bytes_max: SMALL_BYTES_MAX,
            uploads: None,
            send: SendBuffer::default(),
            start,
            judge,
            calls: Calls::new(limits.calls_in_flight_max),
            points,
            has_unpolled_write: false,
            exports: Exports::new(),
            failed: FailedAnswers::default(),
            admission: Admission::new(None),
            watch: Watch {
                timer: None,
                check: now,
                received: now,
                held_back: now,
                unsent_since: None,
            },
            membership,
            call_context: call_context.clone(),
            unsent: Unsent::default(),
            limits,
            acknowledgements: Acknowledgements::default(),
            cork: Cork::default(),
            ended: false,
        }
    }

    /// Runs one iteration. Ready when the connection is over.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<(), ConnectionError>> {
        let now = now();
        let _sight = self.admission.begin_iteration(self.call_context.presence(), now);
        let membership = self.membership.check(context);
        if self.membership.update_limits(&mut self.limits) {
            self.watch.check = now;
        }
        if membership.is_ok() && self.membership.yields_to_evicted() {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        // Other stores' messages are waited for by all, and whoever has to end gives memory back.
        let is_link = self.exports.has_link();
        let is_free = is_link || membership.is_err();
        let busy_percent = self.limits.busy_percent;
        if !is_free
            && !self.admission.may_run(self.membership.fair_queue(), now, busy_percent, context)
        {
            return Poll::Pending;
        }
        self.membership.begin_iteration(now);
        let calls_before = self.admission.recent_calls();
        self.set_bounds(if is_link { usize::MAX } else { self.membership.allowance() });
        self.review_priority();
        let polled = match membership {
            Ok(()) => match self.poll_rounds(context, now) {
                Poll::Pending if self.is_to_stop() || self.has_ended_session(now) => {
                    self.give_up_calls();
                    Poll::Ready(Err(ConnectionError::Stopping))
                }
                polled => polled,
            },
            Err(error) => Poll::Ready(Err(error)),
        };
        self.membership.count_calls(self.admission.recent_calls() - calls_before);
        if self.admission.is_limited() {
            self.end_limited_iteration(context, now);
        }
        if self.uploads.is_some() {
            self.review_uploads(context, now);
        }
        if !is_link && self.membership.is_pool_tight() {
            self.shrink_receive();
            self.send.shrink();
            self.points.inbox.borrow_mut().shrink();
        }
        self.report_held();
        if !is_link {
            self.admission.has_run(self.membership.fair_queue(), now);
        }
        match polled {
            Poll::Ready(Err(error)) => {
                self.say_why(context, &error);
                Poll::Ready(Err(error))
            }
            Poll::Ready(Ok(())) => Poll::Ready(Ok(())),
            Poll::Pending => {
                self.poll_priority_change(context);
                self.offer_space();
                self.points.inbox.borrow_mut().end_iteration(context);
                self.poll_watch(context, now)
            }
        }
    }

    /// Frees what the receive buffer does not need. A granted message keeps its space.
    fn shrink_receive(&mut self) {
        if !self.is_filling_grant() {
            self.receive.shrink();
        }
    }

    fn is_filling_grant(&self) -> bool {
        self.uploads.as_ref().is_some_and(|it| it.has_upload() && !it.is_waiting())
    }

    fn waits_for_grant(&self) -> bool {
        self.uploads.as_ref().is_some_and(|it| it.is_waiting())
    }

    fn set_bounds(&mut self, allowance: usize) {
        self.bytes_in_flight_max = self.limits.bytes_in_flight_max.min(allowance);
        self.answer_bytes_max = self.limits.answer_bytes_max.min(allowance / ANSWERS_PART);
        self.call_context.budget().set_allowance(self.answer_bytes_max);
        self.call_context.presence().set_memory_short(self.membership.is_pool_tight());
    }

    fn is_to_stop(&self) -> bool {
        self.membership.is_pool_closed()
            && self.send.is_empty()
            && !self.has_point_work()
            && self.calls.are_all_waiting()
            && !self.admission.has_held_calls()
            && !self.exports.has_link()
    }

    /// Whether a session that takes no new work has finished what it had begun, or had its time.
    fn has_ended_session(&self, now: Instant) -> bool {
        self.admission.guard().ending_since().is_some_and(|since| {
            let holds_nothing =
                !self.exports.has_opened() && self.call_context.tickets().held_bytes() == 0;
            let is_late = now.since(since) >= ENDING_MAX && !self.has_point_work();
            is_late || (self.is_quiet() && holds_nothing)
        })
    }

    /// Answers the calls in flight with an exception. The `Abort` that follows says that unanswered
    /// calls were not executed, and these may have been.
    fn give_up_calls(&mut self) {
        let mut inbox = self.points.inbox.borrow_mut();
        let questions: Vec<_> = self.calls.questions().chain(inbox.questions()).collect();
        inbox.reset();
        for question in questions {
            self.calls.cancel(question);
            self.send.push(&rpc::exception(
                question,
                exception::Type::Disconnected,
                STOPPED_DURING_CALL,
            ));
        }
    }

    /// Whether all calls that have begun are answered.
    fn is_quiet(&self) -> bool {
        self.calls_in_flight() + self.admission.waiting_bytes() + self.send.len() == 0
            && !self.has_point_work()
            && !self.waits_for_grant()
    }

    fn poll_rounds(
        &mut self,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Poll<Result<(), ConnectionError>> {
        let slice = TimeSlice::begin(now);
        self.points.inbox.borrow_mut().begin_iteration(now);
        // These calls have waited for other connections once, and do not wait again.
        let has_waited = self.points.has_queued();
        self.collect_points();
        for round in 0..ROUNDS_MAX {
            let started = self.start_calls(context.waker(), now)?;
            let received = self.poll_receive(context, now)?;
            if received {
                self.start_calls(context.waker(), now)?;
            }
            if round == 0 && !has_waited && self.waits_for_others(now) {
                break;
            }
            self.collect_points();
            let collected = self.collect_answers(context, slice);
            let is_due = !self.send.is_empty()
                && !self.acknowledgements.wait(context, now)
                && (self.ended || !self.cork.holds(context, self.calls.len()));
            let sent = is_due && self.poll_send(context, now)?;
            if self.ended {
                return Poll::Ready(Ok(()));
            }
            if !(started || received || collected || sent) {
                return Poll::Pending;
            }
            // Most iterations have work for one round, and need not read the clock.
            if round > 0 && slice.is_over() {
                break;
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    /// Reads once, unless a bound is reached. Says whether something came.
    fn poll_receive(
        &mut self,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Result<bool, ConnectionError> {
        self.call_context.presence().set_full(self.is_full(), now);
        let holds_too_much =
            self.admission.waiting_bytes() >= self.bytes_in_flight_max || self.waits_for_grant();
        if self.is_at_bound() || holds_too_much {
            // A peer that is not read is not silent.
            if self.has_used_allowance() || holds_too_much {
                self.call_context.presence().hear(now);
            }
            self.watch.held_back = now;
            return Ok(self.uploads.is_some() && self.judge_filling(now)?);
        }
        let bytes_max = if self.uploads.is_some() { self.read_bytes_max() } else { usize::MAX };
        let spare = self.receive.spare();
        let spare_bytes = spare.len().min(bytes_max);
        let spare = &mut spare[..spare_bytes];
        match Pin::new(&mut self.stream).poll_read(context, spare) {
            Poll::Pending => Ok(self.uploads.is_some() && self.note_empty_socket(now)?),
            Poll::Ready(Ok(0)) => {
                self.ended = true;
                Ok(false)
            }
            Poll::Ready(Ok(count)) => {
                self.receive.filled(count);
                self.membership.received(count);
                self.admission.count_bytes(count);
                self.watch.received = now;
                self.call_context.presence().hear(now);
                Ok(true)
            }
            Poll::Ready(Err(error)) => Err(error.into()),
        }
    }

    /// The bound of one page, if a scan is in flight.
    fn first_scan_bytes(&self) -> usize {
        self.calls.reserved_bytes().min(self.limits.request.scan_bytes_max)
    }

    /// The memory that the connection holds, in bytes.
    fn held_bytes(&self) -> usize {
        // No allowance holds back a connection's first scan, and most pages are far smaller than
        // their bound. While the peer reads, that page is counted when it is in the send buffer.
        let uncounted = match self.watch.unsent_since.is_none() || self.calls.are_all_waiting() {
            true => self.first_scan_bytes(),
            false => 0,
        };
        // Large forwarded answers have a budget of their own.
        self.receive.capacity()
            + self.send.capacity().saturating_sub(self.unsent.bytes())
            + (self.calls.held_bytes() - uncounted)
            + self.call_context.budget().charged_bytes()
            + self.admission.waiting_bytes()
            + self.call_context.tickets().held_bytes()
            + self.points.inbox.borrow().held_bytes()
    }

    pub(super) fn calls_in_flight(&self) -> usize {
        self.calls.len() + self.points.inbox.borrow().len()
    }

    /// Whether point requests have yet to run, or their outcomes to be collected.
    fn has_point_work(&self) -> bool {
        self.points.has_queued() || self.points.inbox.borrow().has_outcomes()
    }

    pub(super) fn is_at_bound(&self) -> bool {
        self.is_full() || self.has_used_allowance() || self.send.len() >= self.answer_bytes_max
    }

    fn is_full(&self) -> bool {
        self.calls_in_flight()
            >= self.limits.calls_in_flight_max + self.call_context.presence().queued_calls().get()
            || self.calls.bytes() + self.points.inbox.borrow().bytes()
                >= self.limits.bytes_in_flight_max
    }

    /// Transactions and watches do not count: the call that they wait for may be the next one.
    fn has_used_allowance(&self) -> bool {
        self.calls.independent_bytes() + self.points.inbox.borrow().bytes()
            >= self.bytes_in_flight_max
            && !self.may_exceed_allowance()
    }

    /// Granted memory is no part of the allowance. An allowance of 0 keeps calls in order, though.
    #[cold]
    fn may_exceed_allowance(&self) -> bool {
        let Some(uploads) = &self.uploads else { return false };
        let used = self.calls.independent_bytes() + self.points.inbox.borrow().bytes();
        self.bytes_in_flight_max > 0
            && (self.is_filling_grant() || used < self.bytes_in_flight_max + uploads.call_bytes())
    }

    /// Handles the messages that are there whole, up to a bound. Says whether there were any.
    fn start_calls(&mut self, waker: &Waker, now: Instant) -> Result<bool, ConnectionError> {
        let mut any = self.admission.is_limited() && self.start_waiting_calls(now)?;
        // The buffer goes out and back, so that readers on it and the rest of the connection are
        // apart.
        let mut receive = std::mem::take(&mut self.receive);
        let outcome = loop {
            if self.is_at_bound() {
                break Ok(any);
            }
            let bytes_max = match self.exports.has_link() {
                true => crate::link::MESSAGE_BYTES_MAX,
                false if self.admission.guard().is_anonymous() => ANONYMOUS_BYTES_MAX,
                false => self.limits.message_bytes_max,
            };
            let length = match receive.announced(bytes_max) {
                Ok(Some(length)) => length,
                Ok(None) => break Ok(any),
                Err(error) => break Err(error.into()),
            };
            if length > self.unchecked_bytes_max {
                match self.admit_large(&mut receive, length, waker, now) {
                    Ok(Next::Go) => {}
                    Ok(Next::Wait) => break Ok(any),
                    Ok(Next::Skip) => {
                        any = true;
                        continue;
                    }
                    Err(error) => break Err(error),
                }
            }
            if length > receive.len() {
                break Ok(any);
            }
            any = true;
            if self.queue_message(receive.bytes(length), now) {
                receive.take(length);
                continue;
            }
            let handled = receive
                .reader(length)
                .map_err(ConnectionError::from)
                .and_then(|message| self.handle(&message, receive.bytes(length), now));
            receive.take(length);
            if let Err(error) = handled {
                break Err(error);
            }
        };
        self.receive = receive;
        outcome
    }

    /// Starts a call that is charged `bytes` bytes.
    pub(super) fn start(&mut self, question: u32, bytes: usize, rule: Rule, mut task: Task) {
        // The last slots are for calls that end soon: the owner of a lock may be behind them.
        if let Task::Txn(call) = &mut task
            && 8 * self.calls_in_flight() >= WAITERS_EIGHTHS_MAX * self.limits.calls_in_flight_max
        {
            call.shorten_wait();
        }
        // A wrong token must not keep a slot that a caller with an identity needs.
        if !self.admission.guard().is_anonymous() && !task.is_of_idle_client() {
            self.membership.called(self.watch.received);
        }
        let is_for_data = task.is_for_data();
        for _ in 0..task.callers() {
            self.admission.count_call(is_for_data);
        }
        // The writes in the queue came first.
        if task.is_raw_write() {
            self.collect_points();
        }
        self.start_counted(question, bytes, rule, task);
    }

    fn start_counted(&mut self, question: u32, bytes: usize, rule: Rule, task: Task) {
        self.acknowledgements.note(&task, bytes);
        self.has_unpolled_write |= task.is_raw_write();
        self.cork.is_reading = matches!(task, Task::Raw { method: RawMethod::Get, .. });
        let may_postpone = !task.takes_latches();
        let may_cancel = rule.may_cancel(&task);
        let is_dependent = matches!(task, Task::Txn(_) | Task::ServerTxn(_) | Task::Watch(_));
        let future = self.future_of((question, bytes, rule), task);
        let slot = self.calls.start(question, bytes, future);
        slot.may_postpone = may_postpone;
        slot.may_cancel = may_cancel;
        if is_dependent {
            self.calls.mark_dependent();
        }
    }

    /// Writes the answers of calls that are done to the send buffer. Without space there, only
    /// calls go on that other callers may wait for. Says whether there were any answers.
    fn collect_answers(&mut self, context: &mut Context<'_>, slice: TimeSlice) -> bool {
        let mut any = false;
        let (answers, unsent) = (self.cork.answers, self.send.len());
        loop {
            // A scan that is postponed counts with its bound, which is more than its page takes.
            let space = self.answer_bytes_max + self.first_scan_bytes();
            let has_space = self.send.len() < space.min(self.limits.answer_bytes_max);
            let Poll::Ready((question, answered)) = self.calls.poll_next(context, has_space) else {
                break;
            };
            answered.push_to(&mut self.send, question);
            if let Some(permit) = self.call_context.take_kept() {
                self.unsent.keep(permit, self.send.len(), now());
            }
            self.cork.answers += 1;
            if std::mem::replace(&mut any, true) && slice.is_over() {
                break;
            }
        }
        self.admission.pay_answers(self.cork.answers - answers, self.send.len() - unsent);
        self.has_unpolled_write &= !self.calls.are_all_waiting();
        any
    }

    /// Sends what there is to send. Says whether the peer took something.
    fn poll_send(
        &mut self,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Result<bool, ConnectionError> {
        let mut any = false;
        while !self.send.is_empty() {
            match Pin::new(&mut self.stream).poll_write(context, self.send.pending()) {
                Poll::Pending => {
                    self.watch.unsent_since.get_or_insert(now);
                    return Ok(any);
                }
                Poll::Ready(Ok(0)) => {
                    return Err(std::io::Error::from(std::io::ErrorKind::WriteZero).into());
                }
                Poll::Ready(Ok(count)) => {
                    self.send.taken(count);
                    if self.unsent.advance(count) {
                        self.send.compact();
                    }
                    self.membership.sent(count);
                    self.admission.count_bytes(count);
                }
                Poll::Ready(Err(error)) => return Err(error.into()),
            }
            any = true;
            self.watch.unsent_since = None;
        }
        Ok(any)
    }

    /// Tells the peer why the connection ends, if the socket takes it at once.
    fn say_why(&mut self, context: &mut Context<'_>, error: &ConnectionError) {
        let kind = match error {
            ConnectionError::Frame(_)
            | ConnectionError::Protocol(_)
            | ConnectionError::Idle(_)
            | ConnectionError::NoLogin
            | ConnectionError::Stalled(_)
            | ConnectionError::Closed
            | ConnectionError::Crowded(_) => exception::Type::Failed,
            ConnectionError::Stopping => exception::Type::Disconnected,
            _ => return,
        };
        self.send.push(&rpc::abort(kind, &error.to_string()));
        // A socket may take the message in several parts.
        let _ = self.poll_send(context, now());
    }

    /// Drops all calls. Returns the socket, and what it has not taken yet.
    pub(super) fn into_unsent(self) -> (S, SendBuffer) {
        (self.stream, self.send)
    }

    /// Tells the pool what the connection holds.
    fn report_held(&self) {
        if self.exports.has_link() {
            return self.membership.hold_as_link(self.held_bytes());
        }
        let granted = self.uploads.as_ref().map_or(0, |uploads| {
            uploads.granted_bytes() + if uploads.has_upload() { self.receive.capacity() } else { 0 }
        });
        self.membership.hold(self.held_bytes(), granted);
    }
}
