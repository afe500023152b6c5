//! When a transaction or an atomic write begins on an overloaded core.
//!
//! The core's window measures how long a beginning takes to get its timestamp. That call waits for
//! no lock and no region, so it is slow only if this core or the oracle is, and all transactions
//! need both. The window adds the connection's backlog, behind which the commit will wait. The
//! client's own windows guard the leaders.
//!
//! A bound on open transactions would throttle those that are long by nature. The length of the
//! executor's queue is no signal, because the backlog gathers in sockets.

use super::SessionState;
use pinion_capnp::overload::{Arrival, Shedder, Started, Ticket, Work, target};
use pinion_client::Refusal;
use pinion_runtime::Instant;
use std::cell::Cell;
use std::time::Duration;

/// A transaction takes about so many times as long as its timestamp does: there are its reads, the
/// calls that bring its steps, and the replication of its commit.
const TRIPS: u32 = 8;
/// So many calls of a waiting transaction do not count against its connection's bound.
const QUEUED_CALLS_MAX: usize = 4;

/// One transaction's permit of the core's window.
#[derive(Default)]
pub(super) struct BeginPermit {
    /// `None` if its caller has set none, and after its first try.
    timeout: Cell<Option<Duration>>,
    started: Cell<Option<Started>>,
    has_waited: Cell<bool>,
    /// The calls that its connection does not count. `None` if it counts all of them.
    queued_calls: Cell<Option<usize>>,
    /// Whether the store has all of its calls already.
    is_complete: Cell<bool>,
}

impl BeginPermit {
    /// Starts the transaction if the window has a free slot. With a ticket, it has to
    /// [`wait`](Self::wait).
    ///
    /// # Errors
    /// If the core is overloaded, and the transaction would end too late.
    pub(super) fn arrive(
        &self,
        session: &SessionState,
        timeout: Option<Duration>,
        deadline: Instant,
    ) -> Result<Option<Ticket>, Refusal> {
        let Some(timeout) = timeout else { return Ok(None) };
        self.timeout.set(Some(timeout));
        let connection = || session.call_context.presence().caller().id().number;
        let work = Work { deadline, trips: TRIPS, calls: 1 };
        match session.gateway.shedder.arrive(connection, work) {
            Arrival::Started(started) => {
                self.started.set(Some(started));
                Ok(None)
            }
            Arrival::Queued(ticket) => {
                self.has_waited.set(true);
                self.queued_calls.set(Some(0));
                self.note_call(session);
                Ok(Some(ticket))
            }
            Arrival::Refused => Err(self.refusal()),
        }
    }

    /// Whether it has been in the window's queue.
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

    /// Notes that the transaction has sent its last call. The connection counts its calls again:
    /// a long pipeline would otherwise open more transactions than a connection may have.
    #[inline]
    pub(super) fn note_last_call(&self, session: &SessionState) {
        self.is_complete.set(true);
        self.count_calls(session);
    }

    #[inline]
    fn count_calls(&self, session: &SessionState) {
        if let Some(count) = self.queued_calls.take() {
            session.call_context.presence().queued_calls().update(|all| all - count);
        }
    }

    /// Waits until the transaction may ask for its timestamp.
    pub(super) async fn wait(&self, session: &SessionState, ticket: Ticket) -> Result<(), Refusal> {
        let gateway = &session.gateway;
        self.started.set(gateway.shedder.wait(ticket, &gateway.timer).await);
        self.count_calls(session);
        self.started.get().map(drop).ok_or_else(|| self.refusal())
    }

    fn refusal(&self) -> Refusal {
        Refusal::ServerBusy { retry_after: Shedder::pause(self.timeout.get().unwrap_or_default()) }
    }

    /// Notes that the transaction has its timestamp, or has failed.
    pub(super) fn end(&self, session: &SessionState, has_timestamp: bool) {
        self.count_calls(session);
        let Some(timeout) = self.timeout.take() else { return };
        let Some(started) = self.started.take() else { return };
        let window = session.gateway.shedder.window();
        if has_timestamp {
            let presence = session.call_context.presence();
            let backlog = if self.is_complete.get() { Duration::ZERO } else { presence.backlog() };
            let target = target(timeout, TRIPS);
            // One connection that has stalled by itself must not close the window for all.
            window.answer(started.behind(backlog.min(2 * target)), || target);
        } else {
            window.end(started);
        }
    }
}
