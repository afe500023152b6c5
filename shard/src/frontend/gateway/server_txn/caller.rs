//! What a transaction's task and its connection know of each other.

use super::SessionState;
use super::admission::BeginPermit;
use super::timing::TxnTimer;
use crate::frontend::gateway::forwarding;
use pinion_client::{Caller, Timestamp};
use pinion_runtime::Instant;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// The caller of one transaction or atomic write.
pub(super) struct TxnCaller {
    pub(super) session: Rc<SessionState>,
    has_signs_of_life: bool,
    pub(super) has_given_up: Cell<bool>,
    /// Whether its only call is a read that also begins it, so that its snapshot may still change.
    pub(super) is_first_get: Cell<bool>,
    /// See [`pinion_capnp_server::server_txn::Transaction::ended_as`].
    pub(super) ended_as: Cell<Option<u64>>,
    pub(super) begin_permit: BeginPermit,
    /// See [`pinion_capnp_server::server_txn::Transaction::observe`].
    pub(super) observed_ts: Cell<Timestamp>,
    /// How many callers its connection has had before.
    pub(super) age: u64,
    pub(super) timer: TxnTimer,
}

impl TxnCaller {
    pub(super) fn new(session: Rc<SessionState>, has_signs_of_life: bool) -> Rc<Self> {
        Rc::new(Self {
            age: session.callers.replace(session.callers.get() + 1),
            observed_ts: Cell::default(),
            timer: TxnTimer::new(&session),
            session,
            has_signs_of_life,
            has_given_up: Cell::new(false),
            is_first_get: Cell::new(false),
            ended_as: Cell::new(None),
            begin_permit: BeginPermit::default(),
        })
    }

    /// Notes the end of a try.
    pub(super) fn note_end(&self) {
        self.ended_as.set(Some(self.session.ends.replace(self.session.ends.get() + 1)));
    }
}

impl Caller for TxnCaller {
    fn silence(&self) -> Option<Duration> {
        let presence = self.session.call_context.presence();
        // A connection that does not read hears nothing.
        let heard = presence.heard().filter(|_| !presence.is_crowded());
        self.has_signs_of_life.then(|| heard.map_or(Duration::ZERO, Instant::elapsed))
    }

    fn is_crowded(&self) -> bool {
        self.session.call_context.presence().is_crowded()
            || forwarding::is_half_full(&self.session.gateway)
    }

    fn is_admitted(&self) -> bool {
        self.begin_permit.has_waited()
    }

    fn has_given_up(&self) -> bool {
        self.has_given_up.get()
    }
}
