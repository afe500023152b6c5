//! A connection's use of the core's queue of point requests. It is on the hot path.

use super::{Answered, Connection, Rule, Task};
use crate::serve::FallbackReason;
use crate::serve::inbox::Returned;
use crate::serve::queue::WRITE_BYTES_MAX;
use futures_util::io::{AsyncRead, AsyncWrite};
use pinion_capnp::raw::answer::raw_answer;
use pinion_capnp::raw::request::request_words;
use pinion_capnp::{LinkHello, Operation, OperationKind, Refusal};
use pinion_runtime::Instant;
use std::pin::Pin;
use std::time::Duration;

impl<S, F, M, J> Connection<S, F, M, J>
where
    S: AsyncRead + AsyncWrite + Unpin,
    F: Future<Output = Answered> + 'static,
    M: Fn(u32, Task) -> Pin<Box<F>>,
    J: Fn(&LinkHello, u64) -> Result<u64, Refusal>,
{
    /// Queues a raw get, put or delete. Fails if it needs an ordinary call.
    #[inline]
    pub(in crate::serve) fn queue_point(
        &mut self,
        question: u32,
        (operation, context, timeout_ms): (Operation<'_>, pinion_capnp::Context, u32),
        now: Instant,
    ) -> Result<(), FallbackReason> {
        if !matches!(operation.kind, OperationKind::Get) {
            if operation.size_bytes() > WRITE_BYTES_MAX {
                return Err(FallbackReason::Large);
            }
            if self.has_unpolled_write {
                return Err(FallbackReason::Order);
            }
            self.cork.is_reading = false;
        } else if self.call_context.limits_later_answers() {
            // The queue does not keep a call's limit.
            return Err(FallbackReason::Admission);
        }
        let deadline = (timeout_ms > 0).then(|| now + Duration::from_millis(timeout_ms.into()));
        let is_first = !self.points.has_queued();
        if self.admission.holds_new_calls()
            || !self.admission.guard().admits_point(operation)
            || !self.points.push(question, (context, operation), deadline)
        {
            return Err(FallbackReason::Admission);
        }
        if is_first {
            self.membership.called(self.watch.received);
        }
        self.admission.count_call(true);
        if self.points.is_full() {
            self.collect_points();
        }
        Ok(())
    }

    /// Whether the iteration should end now, so that other connections add their calls to the
    /// queue. A light connection must not queue behind heavy ones.
    pub(super) fn waits_for_others(&self, now: Instant) -> bool {
        self.points.has_queued()
            && !self.ended
            && !self.membership.fair_queue().is_contended(now)
            && self.points.waits_for_others()
    }

    /// Tells the inbox how many bytes of answers it may take, and the calls how loaded the
    /// connection is.
    pub(super) fn offer_space(&self) {
        let space_bytes = self.answer_bytes_max.saturating_sub(self.send.len());
        self.points.inbox.borrow_mut().space_bytes = space_bytes;
        self.call_context.presence().set_load(self.admission.weight(), self.calls_in_flight());
    }

    /// Runs the queue, takes the answers to point requests, and starts those that have fallen back.
    pub(in crate::serve) fn collect_points(&mut self) {
        self.offer_space();
        self.points.run();
        let mut inbox = self.points.inbox.borrow_mut();
        self.cork.forwarded = inbox.forwarded;
        self.cork.on_disk = inbox.on_disk;
        if !inbox.has_outcomes() {
            return;
        }
        let unsent = self.send.len();
        let answers = inbox.take_answers(&mut self.send);
        self.cork.answers += answers;
        self.admission.pay_answers(answers, self.send.len() - unsent);
        let returned = inbox.take_returned();
        drop(inbox);
        for (question, method, outcome) in returned {
            match outcome {
                Returned::Refused(it) => self.send.push(&raw_answer(question, method, &Err(it))),
                Returned::Call(request, why) => {
                    self.points.count_fallback(why);
                    let bytes = request_words(&request) * 8;
                    let task = Task::Raw { method, request };
                    self.start_counted(question, bytes, Rule::of_raw(method), task);
                }
            }
        }
    }
}
