//! Raw gets that are answered together and without a future.
//!
//! Most of a get from memory is waiting for the processor's cache, and lookups that run together
//! wait together. So the connections of a core put their gets into one queue. The first connection
//! that needs its answers has the whole queue looked up. A get that would wait, or has a large
//! value, comes back to its connection as an ordinary call.

use super::held_gets::{HeldGets, HeldLookup};
use crate::calls::raw::RegionOperations;
use crate::connection::frame::SendBuffer;
use crate::{Context, Operation, RawRequest, RawService};
use futures_util::FutureExt as _;
use pinion_runtime::Instant;
use std::cell::RefCell;
use std::rc::{Rc, Weak};

/// Gets that are looked up together at most.
const GETS_MAX: usize = 64;
/// With so many gets in the queue, a connection does not wait for those of others.
const GETS_ENOUGH: usize = 16;
/// The largest value that is answered here, in bytes. An inbox is charged to its connection late.
const VALUE_BYTES_MAX: usize = 16 << 10;

/// The gets that the connections of a core have received and not looked up yet.
#[derive(Default)]
pub struct ReadyGets(RefCell<Queue>);

#[derive(Default)]
struct Queue {
    gets: RegionOperations,
    /// One for each get.
    callers: Vec<Caller>,
    /// The connection that has last asked whether it should wait for others.
    last: Weak<RefCell<Inbox>>,
}

struct Caller {
    inbox: Rc<RefCell<Inbox>>,
    question: u32,
    deadline: Option<Instant>,
    is_answered: bool,
}

/// The outcomes of one connection's gets.
#[derive(Default)]
struct Inbox {
    answers: SendBuffer,
    /// No more gets are answered once `answers` has so many bytes.
    bytes_max: usize,
    unanswered: Vec<(u32, RawRequest)>,
    /// What `answers` must wait for. A connection collects after each lookup, so there is one.
    held: Option<HeldLookup>,
}

/// A raw service as a connection needs it here, without its type.
pub(super) trait Lookup {
    fn queue(&self) -> Option<&ReadyGets>;

    /// Empties the queue into the inboxes.
    fn look_up(&self);
}

impl<R: RawService, A, L, T> Lookup for super::Services<R, A, L, T> {
    fn queue(&self) -> Option<&ReadyGets> {
        self.raw.ready_gets()
    }

    fn look_up(&self) {
        let Some(queue) = self.queue() else { return };
        let Queue { gets, callers, .. } = &mut *queue.0.borrow_mut();
        if gets.is_empty() {
            return;
        }
        let confirmation =
            self.raw.get_provisional(gets, |index, value| callers[index].answer(value));
        let held = confirmation.map(|it| (it.shared(), Rc::new(gets.clone())));
        let count = callers.len();
        for (index, caller) in callers.drain(..).enumerate() {
            let Caller { inbox, question, deadline, is_answered } = caller;
            if !is_answered {
                let request = RawRequest { deadline, ..gets.request(index) };
                inbox.borrow_mut().unanswered.push((question, request));
            } else if let Some((confirmation, gets)) = &held {
                let mut inbox = inbox.borrow_mut();
                let lookup = inbox.held.get_or_insert_with(|| HeldLookup {
                    confirmation: confirmation.clone(),
                    gets: gets.clone(),
                    callers: Vec::with_capacity(count - index),
                });
                lookup.callers.push((question, index, deadline));
            }
        }
        gets.clear();
    }
}

impl Caller {
    /// Returns whether the answer had room.
    #[inline]
    fn answer(&mut self, value: Option<&[u8]>) -> bool {
        let mut inbox = self.inbox.borrow_mut();
        let fits = !self.is_answered
            && inbox.answers.len() < inbox.bytes_max
            && value.is_none_or(|value| value.len() <= VALUE_BYTES_MAX);
        if fits {
            push_answer(&mut inbox.answers, self.question, value);
            self.is_answered = true;
        }
        fits
    }
}

/// One connection's gets in the queue.
pub(super) struct QueuedGets {
    service: Rc<dyn Lookup>,
    inbox: Rc<RefCell<Inbox>>,
    questions: Vec<u32>,
}

impl QueuedGets {
    pub(super) fn new(service: Rc<dyn Lookup>) -> Self {
        Self { service, inbox: Rc::default(), questions: Vec::new() }
    }

    /// The questions that were queued since the last [`collect`](Self::collect).
    pub(super) fn questions(&self) -> &[u32] {
        &self.questions
    }

    /// Queues a get, if the service has a queue. The connection has `room_bytes` left for answers.
    #[inline]
    pub(super) fn push(
        &mut self,
        question: u32,
        (context, get): (Context, Operation<'_>),
        deadline: Option<Instant>,
        room_bytes: usize,
    ) -> bool {
        let Some(queue) = self.service.queue() else { return false };
        let mut queue = queue.0.borrow_mut();
        queue.gets.push(context, get);
        queue.callers.push(Caller {
            inbox: self.inbox.clone(),
            question,
            deadline,
            is_answered: false,
        });
        self.inbox.borrow_mut().bytes_max = room_bytes;
        self.questions.push(question);
        true
    }

    /// Whether the gets must be collected before another one is queued.
    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.service.queue().is_some_and(|queue| queue.0.borrow().gets.len() >= GETS_MAX)
    }

    /// Whether the other ready connections should run before the lookup. A connection that has the
    /// core to itself never waits.
    pub(super) fn waits_for_others(&self) -> bool {
        let Some(queue) = self.service.queue() else { return false };
        let mut queue = queue.0.borrow_mut();
        let before = std::mem::replace(&mut queue.last, Rc::downgrade(&self.inbox));
        queue.gets.len() < GETS_ENOUGH && !before.ptr_eq(&queue.last)
    }

    /// Moves the answers to `send` or to `held`, and returns the gets that need ordinary calls.
    pub(super) fn collect(
        &mut self,
        send: &mut SendBuffer,
        held: &mut HeldGets,
    ) -> Vec<(u32, RawRequest)> {
        // The queue has a reference for each get that no other connection has had looked up.
        if Rc::strong_count(&self.inbox) > 1 {
            self.service.look_up();
        }
        self.questions.clear();
        let mut inbox = self.inbox.borrow_mut();
        match inbox.held.take() {
            Some(lookup) => held.push(lookup, &mut inbox.answers),
            None => send.append(&mut inbox.answers),
        }
        std::mem::take(&mut inbox.unanswered)
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.inbox.borrow().answers.capacity()
    }

    /// Gives the memory back. No get may be queued.
    pub(super) fn shrink(&mut self) {
        self.inbox.take();
    }
}

/// Appends the `Return` of a get. Its layout is fixed, and a builder would cost as much as the
/// lookup. A test compares the bytes with those of the builder.
#[inline]
fn push_answer(send: &mut SendBuffer, question: u32, value: Option<&[u8]>) {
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
    use crate::RawReply;
    use crate::calls::raw::answer::raw_answer;
    use crate::calls::raw::method::RawMethod;

    #[test]
    fn an_answer_has_the_bytes_that_the_builder_writes() {
        let values = (0..20).chain([VALUE_BYTES_MAX]).map(|length| Some(vec![7; length]));
        for (question, value) in (0..=u32::MAX).rev().zip(values.chain([None])) {
            let (mut direct, mut built) = <(SendBuffer, SendBuffer)>::default();
            push_answer(&mut direct, question, value.as_deref());
            let answer = Ok(RawReply::Value(value.map(Into::into)));
            built.push(&raw_answer(question, RawMethod::Get, &answer));
            assert_eq!(direct.pending(), built.pending());
        }
    }
}
