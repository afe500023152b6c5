//! The point requests that one connection has in flight, and their outcomes.
//!
//! Any task of the core writes results here. Refusals wait for the connection's iteration, because
//! their text depends on its rights. All deadlines of a connection share one timer.

use super::{CallContext, FallbackReason};
use pinion_capnp::frame::SendBuffer;
use pinion_capnp::raw::RegionOperations;
use pinion_capnp::raw::method::RawMethod;
use pinion_capnp::{Operation, RawRequest, Refusal};
use pinion_runtime::{Instant, now, sleep};
use pinion_types::map::{Entry, HashMap};
use std::any::Any;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Waker};

/// Names a call. The peer may use a question again while a batch still has the earlier call.
#[derive(Clone, Copy)]
pub(super) struct CallId {
    question: u32,
    serial: u64,
}

/// An outcome that the connection has to act on.
pub(super) enum Returned {
    Refused(Refusal),
    Call(RawRequest, FallbackReason),
}

#[derive(Default)]
pub(super) struct Inbox {
    in_flight: HashMap<u32, InFlight>,
    last_serial: u64,
    /// Bytes of the calls in flight.
    bytes: usize,
    answers: SendBuffer,
    answer_count: usize,
    /// No more gets are answered once `answers` has so many bytes.
    pub(super) space_bytes: usize,
    /// Calls that other stores have yet to answer.
    pub(super) forwarded: usize,
    /// Gets that wait for the disk.
    pub(super) on_disk: usize,
    /// The context of the connection's calls.
    pub(super) call_context: Option<CallContext>,
    /// These calls are in flight until the connection takes them.
    returned: Vec<(CallId, Returned)>,
    has_returned_write: bool,
    /// No call in flight has an earlier deadline.
    first_deadline: Option<Instant>,
    timer: Option<Pin<Box<dyn Future<Output = ()>>>>,
    /// The connection's task, between its iterations.
    task: Option<Waker>,
}

struct InFlight {
    serial: u64,
    method: RawMethod,
    bytes: usize,
    deadline: Option<Instant>,
    kept: Option<Rc<dyn Any>>,
}

impl Inbox {
    /// Adds a call whose question is not in flight.
    #[inline]
    pub(super) fn expect(
        &mut self,
        question: u32,
        operation: Operation<'_>,
        deadline: Option<Instant>,
    ) -> CallId {
        let method = RawMethod::of_operation(operation.kind);
        let (serial, bytes) = (self.last_serial + 1, RegionOperations::message_bytes_of(operation));
        (self.last_serial, self.bytes) = (serial, self.bytes + bytes);
        if deadline.is_some_and(|new| self.first_deadline.is_none_or(|first| new < first)) {
            (self.first_deadline, self.timer) = (deadline, None);
        }
        self.in_flight.insert(question, InFlight { serial, method, bytes, deadline, kept: None });
        CallId { question, serial }
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.in_flight.len()
    }

    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Bytes of memory that the calls and their answers take.
    pub(super) fn held_bytes(&self) -> usize {
        self.bytes + self.answers.capacity() + self.in_flight.capacity() * size_of::<InFlight>()
    }

    #[inline]
    pub(super) fn contains(&self, question: u32) -> bool {
        self.in_flight.contains_key(&question)
    }

    #[inline]
    pub(super) fn has_space(&self) -> bool {
        self.answers.len() < self.space_bytes
    }

    #[inline]
    pub(super) fn has_returned_write(&self) -> bool {
        self.has_returned_write
    }

    /// Whether the connection has something to collect.
    #[inline]
    pub(super) fn has_outcomes(&self) -> bool {
        self.answer_count > 0 || !self.returned.is_empty()
    }

    #[inline]
    pub(super) fn keep_with(&mut self, id: CallId, state: Rc<dyn Any>) {
        if let Some(call) = self.in_flight.get_mut(&id.question).filter(|it| it.serial == id.serial)
        {
            call.kept.replace(state);
        }
    }

    /// Answers a get, or a write with `None`, if the call is still in flight.
    #[inline]
    pub(super) fn answer(&mut self, id: CallId, value: Option<&[u8]>) {
        if self.remove(id).is_some() {
            push_answer(&mut self.answers, id.question, value);
            self.answer_count += 1;
            self.wake();
        }
    }

    /// Whether the call is still in flight.
    #[inline]
    pub(super) fn awaits(&self, id: CallId) -> bool {
        self.in_flight.get(&id.question).is_some_and(|call| call.serial == id.serial)
    }

    pub(super) fn take_back(&mut self, id: CallId, outcome: Returned) {
        if self.awaits(id) {
            self.has_returned_write |=
                matches!(&outcome, Returned::Call(it, _) if it.call.is_write());
            self.returned.push((id, outcome));
            self.wake();
        }
    }

    #[inline]
    fn remove(&mut self, id: CallId) -> Option<RawMethod> {
        let Entry::Occupied(entry) = self.in_flight.entry(id.question) else { return None };
        let call = (entry.get().serial == id.serial).then(|| entry.remove())?;
        self.bytes -= call.bytes;
        Some(call.method)
    }

    #[inline]
    fn wake(&mut self) {
        if let Some(task) = self.task.take() {
            task.wake();
        }
    }

    /// Forgets a call that the peer has finished, if it is a get. Returns whether it did.
    pub(super) fn finish(&mut self, question: u32) -> bool {
        let get = self.in_flight.get(&question).filter(|call| call.method == RawMethod::Get);
        let id = get.map(|call| CallId { question, serial: call.serial });
        id.and_then(|id| self.remove(id)).is_some()
    }

    /// Moves the answers to `send`, and returns their number.
    pub(super) fn take_answers(&mut self, send: &mut SendBuffer) -> usize {
        send.append(&mut self.answers);
        std::mem::take(&mut self.answer_count)
    }

    /// Frees the buffer for answers, if it is empty.
    pub(super) fn shrink(&mut self) {
        self.answers.shrink();
    }

    /// Takes the other outcomes, in their order.
    pub(super) fn take_returned(&mut self) -> Vec<(u32, RawMethod, Returned)> {
        self.has_returned_write = false;
        let returned = std::mem::take(&mut self.returned).into_iter();
        returned.filter_map(|(id, it)| Some((id.question, self.remove(id)?, it))).collect()
    }

    /// Begins an iteration of the connection, and refuses the calls whose deadlines have passed.
    pub(super) fn begin_iteration(&mut self, now: Instant) {
        self.task = None;
        if self.first_deadline.is_none_or(|first| now < first) {
            return;
        }
        let late = self.in_flight.iter().filter(|(_, it)| it.deadline.is_some_and(|at| at <= now));
        let refusals = late.map(|(&question, call)| {
            (CallId { question, serial: call.serial }, Returned::Refused(Refusal::TimedOut))
        });
        // They go first, so that a late write that has fallen back does not start.
        self.returned.splice(..0, refusals);
        let deadlines = self.in_flight.values().filter_map(|call| call.deadline);
        (self.first_deadline, self.timer) = (deadlines.filter(|at| now < *at).min(), None);
    }

    /// Ends an iteration. The task is woken by the next outcome or deadline.
    pub(super) fn end_iteration(&mut self, context: &mut Context<'_>) {
        if self.has_outcomes() {
            return context.waker().wake_by_ref();
        }
        if self.in_flight.is_empty() {
            return;
        }
        self.task = Some(context.waker().clone());
        let Some(first) = self.first_deadline else { return };
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep(first.since(now()))));
        if timer.as_mut().poll(context).is_ready() {
            self.timer = None;
            self.wake();
        }
    }

    /// The questions in flight.
    pub(super) fn questions(&self) -> impl Iterator<Item = u32> {
        self.in_flight.keys().copied()
    }

    /// Forgets all calls, and gives the memory back.
    pub(super) fn reset(&mut self) {
        let Self { last_serial, forwarded, on_disk, .. } = *self;
        *self = Self {
            last_serial,
            forwarded,
            on_disk,
            call_context: self.call_context.take(),
            ..Self::default()
        };
    }
}

/// Appends the `Return` of a get. Its layout is fixed, and a builder would cost as much as the
/// lookup. A write's `done` has the bytes of `notFound`. A test compares both with the builder's.
#[inline]
pub(super) fn push_answer(send: &mut SendBuffer, question: u32, value: Option<&[u8]>) {
    const RETURN: u64 = 3;
    const NO_FINISH_NEEDED: u64 = 1 << 33;
    let to_struct =
        |offset: u64, data: u64, pointers: u64| offset << 2 | data << 32 | pointers << 48;
    let to_bytes = |bytes: &[u8]| 1 | 2 << 32 | (bytes.len() as u64) << 35;
    let words = [
        to_struct(0, 1, 1),
        // Message
        RETURN,
        to_struct(0, 2, 1),
        // Return
        u64::from(question) | NO_FINISH_NEEDED,
        0,
        to_struct(0, 0, 2),
        // Payload
        to_struct(1, 1, 1),
        0,
        // GetAnswer
        u64::from(value.is_some()),
        value.map_or(0, to_bytes),
    ];
    send.push_segment(words, value.unwrap_or_default());
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_capnp::RawReply;
    use pinion_capnp::raw::answer::raw_answer;

    #[test]
    fn an_answer_has_the_bytes_that_the_builder_writes() {
        let values = (0..20).chain([16 << 10]).map(|length| Some(vec![7; length]));
        for (question, value) in (0..=u32::MAX).rev().zip(values.chain([None])) {
            let (mut direct, mut built) = <(SendBuffer, SendBuffer)>::default();
            push_answer(&mut direct, question, value.as_deref());
            let answer = Ok(RawReply::Value(value.map(Into::into)));
            built.push(&raw_answer(question, RawMethod::Get, &answer));
            for method in [RawMethod::Put, RawMethod::Delete] {
                push_answer(&mut direct, question, None);
                built.push(&raw_answer(question, method, &Ok(RawReply::Done)));
            }
            assert_eq!(direct.pending(), built.pending());
        }
    }
}
