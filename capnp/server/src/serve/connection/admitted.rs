//! Tells a connection's admission what it needs to know, and starts the calls that it lets go.

use super::{Answered, Calls, Connection, ConnectionError, QueueEnd, Rule, Task};
use crate::serve::work::Running;
use futures_util::io::{AsyncRead, AsyncWrite};
use pinion_capnp::{LinkHello, Refusal};
use pinion_runtime::Instant;
use std::pin::Pin;
use std::task::Context;

impl<S, F, M, J> Connection<S, F, M, J>
where
    S: AsyncRead + AsyncWrite + Unpin,
    F: Future<Output = Answered> + 'static,
    M: Fn(u32, Task) -> Pin<Box<F>>,
    J: Fn(&LinkHello, u64) -> Result<u64, Refusal>,
{
    /// Starts the waiting calls that are due, and refuses those whose wait is over. Says whether
    /// there were any.
    #[inline(never)]
    pub(super) fn start_waiting_calls(&mut self, now: Instant) -> Result<bool, ConnectionError> {
        let mut any = false;
        while !self.is_at_bound()
            && let Some(due) = self.admission.take_due(now)
        {
            any = true;
            self.resume_call(due)?;
        }
        let unsent = self.send.len();
        self.admission.refuse_overdue(&mut self.send, now);
        Ok(any || self.send.len() > unsent)
    }

    #[inline(never)]
    pub(super) fn end_limited_iteration(&mut self, context: &mut Context<'_>, now: Instant) {
        let load = (self.calls_in_flight(), self.is_at_bound());
        let reports = (self.call_context.presence(), &self.membership);
        self.admission.end_limited_iteration(reports, load, context, now);
    }

    #[inline]
    pub(in crate::serve) fn review_priority(&mut self) {
        let has_forwarded = || has_forwarded(&self.points, &self.calls);
        let fair_queue = self.membership.fair_queue();
        if self.admission.review_priority(self.call_context.presence(), fair_queue, has_forwarded) {
            self.bytes_in_flight_max = 0;
        }
    }

    #[inline]
    pub(super) fn poll_priority_change(&mut self, context: &mut Context<'_>) {
        let has_forwarded = || has_forwarded(&self.points, &self.calls);
        self.admission.poll_priority_change(self.call_context.presence(), has_forwarded, context);
    }

    /// The future of a call, which has this question, so many bytes and this rule.
    #[inline]
    pub(super) fn future_of(&mut self, call: (u32, usize, Rule), mut task: Task) -> Running {
        let start = |task| (self.start)(call.0, task);
        if self.admission.has_special_priority() {
            let core = (&**self.membership.fair_queue(), self.points.service_forwards());
            task = self.admission.with_low_priority(call, task, core, start);
        }
        match task {
            Task::ServerTxn(running) => running,
            task => start(task),
        }
    }
}

/// Whether calls are in flight that the store may have forwarded.
fn has_forwarded<F: Future<Output = Answered> + 'static>(
    points: &QueueEnd,
    calls: &Calls<F>,
) -> bool {
    points.service_forwards() && calls.independent_bytes() + points.inbox.borrow().bytes() > 0
}
