//! When a transaction begins on an overloaded core.
//!
//! The core's window measures how long a beginning takes to get its timestamp. That call waits for
//! no lock and no region, so it is slow only if this core or the oracle is, and all transactions
//! need both. The window adds the connection's backlog, behind which the commit will wait. The
//! client's own windows guard the leaders.
//!
//! A bound on open transactions would throttle those that are long by nature. The length of the
//! executor's queue is no signal, because the backlog gathers in sockets.

use super::SessionState;
use pinion_capnp::overload::{Started, Work, target};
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
    /// Its timeout and deadline. `None` if its caller has set none, and after its first try.
    time: Cell<Option<(Duration, Instant)>>,
    started: Cell<Option<Started>>,
    /// The calls that its connection does not count. `None` if it counts all of them.
    queued_calls: Cell<Option<usize>>,
    /// Whether the store has all of its calls already.
    is_complete: Cell<bool>,
}

impl BeginPermit {
    /// Starts the transaction if the window has a free slot.
    pub(super) fn arrive(
        &self,
        session: &SessionState,
        timeout: Option<Duration>,
        deadline: Instant,
    ) {
        let Some(timeout) = timeout else { return };
        self.time.set(Some((timeout, deadline)));
        self.started.set(session.gateway.begin_window.try_start(1));
        if self.started.get().is_none() {
            self.queued_calls.set(Some(0));
            self.note_call(session);
        }
    }

    /// Whether the window has had no slot for it.
    pub(super) fn must_wait(&self) -> bool {
        self.time.get().is_some() && self.started.get().is_none()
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

    /// Waits until the transaction may ask for its timestamp. Returns whether it had to wait.
    pub(super) async fn wait(&self, session: &SessionState) -> Result<bool, Refusal> {
        let Some((timeout, deadline)) = self.time.get() else { return Ok(false) };
        if self.started.get().is_some() {
            return Ok(false);
        }
        let work = Work { deadline, trips: TRIPS, calls: 1 };
        let gateway = &session.gateway;
        let connection = session.call_context.presence().caller().id().number;
        self.started.set(gateway.begin_window.clone().wait(connection, work, &gateway.timer).await);
        self.count_calls(session);
        // Another try within the same time would meet the same queue.
        self.started.get().map(|_| true).ok_or(Refusal::ServerBusy { retry_after: timeout })
    }

    /// Notes that the transaction has its timestamp, or has failed.
    pub(super) fn end(&self, session: &SessionState, has_timestamp: bool) {
        self.count_calls(session);
        let Some((timeout, _)) = self.time.take() else { return };
        let Some(started) = self.started.take() else { return };
        let window = &session.gateway.begin_window;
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
