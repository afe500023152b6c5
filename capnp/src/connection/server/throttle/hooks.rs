//! What a connection's turn does for its throttle.

use super::{Credit, Throttle};
use crate::connection::frame::read_message;
use crate::connection::server::ConnectionError;
use crate::connection::server::connection::Connection;
use crate::connection::server::work::{Answered, Task};
use crate::{LinkHello, Refusal};
use capnp::Word;
use futures_util::io::{AsyncRead, AsyncWrite};
use pinion_runtime::Instant;
use pinion_security::Session;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Context;

impl<S, F, M, J> Connection<S, F, M, J>
where
    S: AsyncRead + AsyncWrite + Unpin,
    F: Future<Output = Answered> + 'static,
    M: Fn(u32, Task) -> Pin<Box<F>>,
    J: Fn(&LinkHello, u64) -> Result<u64, Refusal>,
{
    /// Follows the limit of the connection's user.
    #[inline]
    pub(in crate::connection::server) fn review_limit(&mut self) {
        let Some(session) = self.guard.session() else { return };
        let is_low = session.limit().is_some_and(|(_, limit)| limit.is_low_priority);
        self.room.presence().caller().set_limited_to_low(is_low);
        if session.limit().is_some() || self.throttle.is_some() {
            review(&mut self.throttle, session);
            self.room.presence().count_skipped_parts(self.throttle.is_some());
        }
    }

    /// Starts the waiting calls that are due, and refuses those whose wait is over. Says whether
    /// there were any.
    #[inline(never)]
    pub(in crate::connection::server) fn start_waiting_calls(
        &mut self,
        now: Instant,
    ) -> Result<bool, ConnectionError> {
        let mut any = false;
        while !self.is_at_bound()
            && let Some(due) = self.throttle.as_mut().and_then(|it| it.take_due(now))
        {
            any = true;
            let message = read_message(Word::words_to_bytes(&due.message))?;
            let request = due.request;
            self.resume_call(&message, request.target, request.bytes, request.arrived)?;
        }
        let unsent = self.send.len();
        if let Some(throttle) = self.throttle.as_mut().filter(|it| !it.waiting.is_empty()) {
            throttle.sweep(&mut self.send, now);
        }
        Ok(any || self.send.len() > unsent)
    }

    /// Settles with the buckets, and reports the calls that were held back.
    #[inline(never)]
    pub(in crate::connection::server) fn end_limited_turn(
        &mut self,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let (calls_in_flight, is_at_bound) = (self.calls_in_flight(), self.is_at_bound());
        let Some(throttle) = &mut self.throttle else { return };
        let presence = self.room.presence();
        throttle.credit.refund_calls(presence.take_skipped_parts());
        throttle.credit.settle(calls_in_flight, now);
        throttle.set_timer(context, is_at_bound, now);
        let held_back = std::mem::take(&mut throttle.held_back);
        presence.caller().count_delayed(held_back.delayed);
        presence.caller().count_refused(held_back.refused);
        self.membership.count_held_back(held_back);
    }

    /// Bytes of memory that the calls take which wait for the user's limit.
    #[inline]
    pub(in crate::connection::server) fn waiting_bytes(&self) -> usize {
        self.throttle.as_ref().map_or(0, |throttle| throttle.held_bytes())
    }
}

fn review(throttle: &mut Option<Box<Throttle>>, session: &Session) {
    let user = session.limit().map_or("", |(user, _)| user);
    match (throttle.as_mut(), session.buckets()) {
        (None, None) => {}
        (None, Some(new)) => *throttle = Some(Box::new(Throttle::new(user, new))),
        (Some(old), Some(new)) if Arc::ptr_eq(old.credit.buckets(), &new) => {}
        (Some(old), None) if old.waiting.is_empty() => *throttle = None,
        // Without a limit, the calls that wait still go first.
        (Some(old), new) => old.credit = Credit::new(new.unwrap_or_default()),
    }
}
