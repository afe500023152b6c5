//! A transaction or an atomic write that the store runs passes its core's pacer, before it takes
//! its timestamp.

use super::SessionState;
use crate::frontend::gateway::pacer::{Arrival, Pacer};
use pinion_capnp::overload::{Ticket, is_long_wait};
use pinion_client::Refusal;
use pinion_runtime::{Instant, now};
use std::cell::Cell;
use std::time::Duration;

/// So many calls of a waiting transaction do not count against its connection's bound.
const QUEUED_CALLS_MAX: usize = 4;

/// One transaction's way through the pacer.
#[derive(Default)]
pub(super) struct BeginPermit {
    timeout: Cell<Duration>,
    has_waited: Cell<bool>,
    /// Whether the pacer counts a try of it.
    is_open: Cell<bool>,
    /// The calls that its connection does not count. `None` if it counts all of them.
    queued_calls: Cell<Option<usize>>,
}

impl BeginPermit {
    /// Lets the transaction begin if the core has time. With a ticket, it has to
    /// [`wait`](Self::wait).
    ///
    /// # Errors
    /// If the core is overloaded, and the transaction would end too late.
    pub(super) fn arrive(
        &self,
        session: &SessionState,
        timeout: Option<Duration>,
        deadline: Instant,
    ) -> Result<Option<Ticket<u64>>, Refusal> {
        let Some(timeout) = timeout else {
            self.begin_try(session);
            return Ok(None);
        };
        self.timeout.set(timeout);
        let presence = session.call_context.presence();
        let connection = || presence.caller().id().number;
        match session.gateway.pacer.arrive(connection, deadline, presence.has_lone_call()) {
            Arrival::Admitted => {
                self.is_open.set(true);
                Ok(None)
            }
            Arrival::Queued(ticket) => {
                self.queued_calls.set(Some(0));
                self.note_call(session);
                Ok(Some(ticket))
            }
            Arrival::Refused => Err(self.refusal()),
        }
    }

    /// Whether it has waited so long that no leader should hold it back again.
    pub(super) fn has_waited(&self) -> bool {
        self.has_waited.get()
    }

    /// Notes a call of the transaction.
    #[inline]
    pub(super) fn note_call(&self, session: &SessionState) {
        if let Some(count) = self.queued_calls.get().filter(|count| *count < QUEUED_CALLS_MAX) {
            self.queued_calls.set(Some(count + 1));
            session.call_context.presence().queued_calls().update(|all| all + 1);
        }
    }

    /// Waits until the transaction may ask for its timestamp.
    pub(super) async fn wait(
        &self,
        session: &SessionState,
        ticket: Ticket<u64>,
    ) -> Result<(), Refusal> {
        let gateway = &session.gateway;
        let joined = now();
        let is_admitted = gateway.pacer.wait(ticket, self.timeout.get(), &gateway.timer).await;
        self.has_waited.set(is_long_wait(joined.elapsed(), self.timeout.get()));
        self.is_open.set(is_admitted);
        self.count_calls(session);
        if is_admitted { Ok(()) } else { Err(self.refusal()) }
    }

    fn refusal(&self) -> Refusal {
        Refusal::ServerBusy { retry_after: Pacer::pause(self.timeout.get()) }
    }

    /// Notes a try that needs no admission.
    #[inline]
    pub(super) fn begin_try(&self, session: &SessionState) {
        if !self.is_open.replace(true) {
            session.gateway.pacer.note_begun();
        }
    }

    /// Notes the end of a try.
    #[inline]
    pub(super) fn end_try(&self, session: &SessionState, is_committed: bool) {
        self.count_calls(session);
        if self.is_open.take() && !is_committed {
            session.gateway.pacer.note_aborted();
        }
    }

    /// Lets the connection count the transaction's calls again. That is due with its last call too:
    /// a long pipeline would otherwise open more transactions than a connection may have.
    #[inline]
    pub(super) fn count_calls(&self, session: &SessionState) {
        if let Some(count) = self.queued_calls.take() {
            session.call_context.presence().queued_calls().update(|all| all - count);
        }
    }
}
