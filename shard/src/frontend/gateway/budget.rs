//! The memory for forwarded answers, from their first byte on the leader's socket until the
//! caller's socket has taken them.
//!
//! | an answer of | counts against |
//! | --- | --- |
//! | up to 1 KiB | nothing: it is no larger than its call |
//! | up to 32 KiB | its connection's allowance |
//! | more | its connection's window, and the core's budget |
//!
//! So clients that read nothing can exhaust the core's budget, but not hold up small answers.
//! Connections with several calls in flight get half of the core's budget, which leaves the rest to
//! callers that ask for one value at a time.

use pinion_capnp_server::CallContext;
use pinion_runtime::{Semaphore, SemaphorePermit};
use std::cell::Cell;
use std::rc::Rc;

/// Bytes of an answer that needs no reservation.
pub(crate) const FREE_BYTES_MAX: usize = 1 << 10;

/// Bytes of an answer that needs none of the core's budget.
const OWN_BYTES_MAX: usize = 32 << 10;

/// A connection's window is this part of the large answers that it has taken so far. A socket takes
/// some megabytes even if its peer reads nothing, and such a peer should keep only one answer.
const WINDOW_GROWTH_PART: usize = 8;

/// The first window, in bytes, and the largest one as a part of the core's budget.
const WINDOW_BYTES_MIN: usize = 256 << 10;
const WINDOW_PART_MAX: usize = 4;

/// The budget that the connections of a core share.
pub(crate) struct CoreBudget {
    all: Semaphore,
    /// The part for connections with several calls in flight.
    pipelined: Semaphore,
    expected: Semaphore,
}

/// The budget of one connection.
#[derive(Default)]
pub(crate) struct ConnectionBudget {
    /// For small answers that are asked for again, and for those that arrive at the first try. A
    /// call may keep the latter while it waits for further regions, so no call waits for them.
    small: Semaphore,
    unreserved: Semaphore,
    window: Semaphore,
    /// Bytes of the large answers that have gone to the connection.
    delivered: Cell<usize>,
    expected: Semaphore,
    expected_small: Semaphore,
}

/// Counts an answer that was asked for without a reservation, because it is likely to fit. It holds
/// nothing: it only keeps further calls from counting on the same bytes.
pub(crate) struct Expectation {
    _of_core: Option<SemaphorePermit>,
    _of_connection: SemaphorePermit,
}

/// The memory that is reserved for one call's answer.
pub(crate) struct Reservation {
    small: SemaphorePermit,
    window: SemaphorePermit,
    pipelined: Option<SemaphorePermit>,
    core: SemaphorePermit,
}

/// The reservation of an answer that is on its way to its connection.
pub(crate) struct KeptReservation {
    reservation: Reservation,
    connection: Rc<ConnectionBudget>,
    /// The pool of the core's connections counts what the core's budget does not.
    _charge: Option<SemaphorePermit>,
}

impl CoreBudget {
    /// The budget is two thirds of what the core's connections may hold.
    pub(crate) fn new(connections_bytes_max: usize) -> Self {
        let bytes = connections_bytes_max / 3 * 2;
        Self {
            all: Semaphore::new(bytes),
            pipelined: Semaphore::new(bytes / 2),
            expected: Semaphore::default(),
        }
    }

    pub(crate) fn taken_bytes(&self) -> usize {
        self.all.taken()
    }

    /// An empty reservation for a call of the connection that has these budgets.
    pub(crate) fn reserve(
        &self,
        connection: &ConnectionBudget,
        call_context: &CallContext,
    ) -> Reservation {
        connection.small.set_capacity(call_context.budget().allowance());
        connection.unreserved.set_capacity(call_context.budget().allowance());
        let window = (connection.delivered.get() / WINDOW_GROWTH_PART).max(WINDOW_BYTES_MIN);
        connection.window.set_capacity(window.min(self.all.capacity() / WINDOW_PART_MAX));
        let is_pipelined = !call_context.presence().has_lone_call();
        Reservation {
            small: connection.unreserved.take(0),
            window: connection.window.take(0),
            pipelined: is_pipelined.then(|| self.pipelined.take(0)),
            core: self.all.take(0),
        }
    }

    /// Expects an answer of `bytes` for a reservation, if that would fit beside the other expected
    /// ones.
    pub(crate) fn expect(
        &self,
        connection: &ConnectionBudget,
        reservation: &Reservation,
        bytes: usize,
    ) -> Option<Expectation> {
        let is_free = connection.window.is_free(connection.expected.taken(), bytes)
            && (reservation.pipelined.is_none()
                || self.pipelined.is_free(self.expected.taken(), bytes))
            && self.all.is_free(self.expected.taken(), bytes);
        is_free.then(|| Expectation {
            _of_core: Some(self.expected.take(bytes)),
            _of_connection: connection.expected.take(bytes),
        })
    }
}

impl ConnectionBudget {
    /// Expects a small answer of `bytes`, if that would fit beside the other expected ones.
    pub(crate) fn expect_small(&self, bytes: usize) -> Option<Expectation> {
        let is_free = self.unreserved.is_free(self.expected_small.taken(), bytes);
        is_free.then(|| Expectation {
            _of_core: None,
            _of_connection: self.expected_small.take(bytes),
        })
    }
}

impl Reservation {
    pub(crate) fn bytes(&self) -> usize {
        self.small.units().max(self.core.units()).max(FREE_BYTES_MAX)
    }

    pub(crate) fn needs_core_budget(bytes: usize) -> bool {
        bytes > OWN_BYTES_MAX
    }

    pub(crate) fn has_core_budget(&self) -> bool {
        self.core.units() > 0
    }

    /// Waits until an empty reservation has `bytes`. Gives up when a wait ends and the bytes are
    /// not wanted any more.
    pub(crate) async fn wait_for(
        &mut self,
        connection: &ConnectionBudget,
        bytes: usize,
        is_wanted: &dyn Fn() -> bool,
    ) -> bool {
        if bytes <= OWN_BYTES_MAX {
            self.small = connection.small.take(0);
            self.small.wait_for(bytes).await;
            return is_wanted();
        }
        for permit in self.large_permits() {
            permit.wait_for(bytes).await;
            if !is_wanted() {
                return false;
            }
        }
        true
    }

    /// Grows to at least `bytes`, if that needs no waiting.
    pub(crate) fn try_grow(&mut self, bytes: usize) -> bool {
        if bytes <= self.bytes() {
            return true;
        }
        let has_budget = if bytes <= OWN_BYTES_MAX {
            self.small.may_grow_to(bytes)
        } else {
            self.large_permits().all(|permit| permit.may_grow_to(bytes))
        };
        if has_budget {
            self.set(bytes);
        }
        has_budget
    }

    /// Covers an answer of `bytes` that is in memory whether or not it fits. It takes no more of
    /// the core's budget than it has, and charges the connection for the rest.
    pub(crate) fn cover(
        &mut self,
        bytes: usize,
        call_context: &CallContext,
    ) -> Option<SemaphorePermit> {
        self.set(bytes.min(self.core.units().max(OWN_BYTES_MAX)));
        (bytes > self.core.units().max(FREE_BYTES_MAX))
            .then(|| call_context.budget().charge(bytes - self.core.units()))
    }

    /// Changes to `bytes`, whether or not they fit.
    pub(crate) fn set(&mut self, bytes: usize) {
        let is_large = bytes > OWN_BYTES_MAX;
        self.small.resize(if is_large || bytes <= FREE_BYTES_MAX { 0 } else { bytes });
        for permit in self.large_permits() {
            permit.resize(if is_large { bytes } else { 0 });
        }
    }

    /// Shrinks to an answer of `bytes`, which is complete.
    pub(crate) fn keep(
        mut self,
        bytes: usize,
        connection: Rc<ConnectionBudget>,
        call_context: &CallContext,
    ) -> KeptReservation {
        let charge = self.cover(bytes, call_context);
        KeptReservation { reservation: self, connection, _charge: charge }
    }

    /// All callers take them in this order, so none waits for a permit of a caller behind it.
    fn large_permits(&self) -> impl Iterator<Item = &SemaphorePermit> {
        [Some(&self.window), self.pipelined.as_ref(), Some(&self.core)].into_iter().flatten()
    }
}

impl KeptReservation {
    /// Gives the reservation to the connection, which keeps it until the answer is sent. The call
    /// must return its answer in the same poll.
    pub(crate) fn hand_over(self, call_context: &CallContext) {
        let bytes = self.reservation.core.units();
        if bytes > 0 {
            self.connection.delivered.update(|delivered| delivered.saturating_add(bytes));
            call_context.keep_until_sent(bytes, Box::new(self.reservation));
        }
    }
}
