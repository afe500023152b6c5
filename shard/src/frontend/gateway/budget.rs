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

mod quota;

use self::quota::{Quota, Share};
use pinion_capnp_server::{AnswerBudget, AnswerPermit};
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
    all: Rc<Quota>,
    /// The part for connections with several calls in flight.
    pipelined: Rc<Quota>,
    expected: Rc<Cell<usize>>,
}

/// The budget of one connection.
#[derive(Default)]
pub(crate) struct ConnectionBudget {
    /// For small answers that are asked for again, and for those that arrive at the first try. A
    /// call may keep the latter while it waits for further regions, so no call waits for them.
    small: Rc<Quota>,
    unreserved: Rc<Quota>,
    window: Rc<Quota>,
    /// Bytes of the large answers that have gone to the connection.
    delivered: Cell<usize>,
    expected: Rc<Cell<usize>>,
    expected_small: Rc<Cell<usize>>,
}

/// Counts an answer that was asked for without a reservation, because it is likely to fit. It holds
/// nothing: it only keeps further calls from counting on the same bytes.
pub(crate) struct Expectation {
    counters: [Option<Rc<Cell<usize>>>; 2],
    bytes: usize,
}

/// The memory that is reserved for one call's answer.
pub(crate) struct Reservation {
    small: Share,
    window: Share,
    pipelined: Option<Share>,
    core: Share,
}

/// The reservation of an answer that is on its way to its connection.
pub(crate) struct KeptReservation {
    reservation: Reservation,
    connection: Rc<ConnectionBudget>,
    /// The pool of the core's connections counts what the core's budget does not.
    _charge: Option<AnswerPermit>,
}

impl CoreBudget {
    /// The budget is two thirds of what the core's connections may hold.
    pub(crate) fn new(connections_bytes_max: usize) -> Self {
        let bytes = connections_bytes_max / 3 * 2;
        Self { all: Quota::new(bytes), pipelined: Quota::new(bytes / 2), expected: Rc::default() }
    }

    pub(crate) fn taken_bytes(&self) -> usize {
        self.all.taken()
    }

    /// An empty reservation for a call of the connection that has these budgets.
    pub(crate) fn reserve(
        &self,
        connection: &ConnectionBudget,
        budget: &AnswerBudget,
    ) -> Reservation {
        connection.small.set_max(budget.allowance());
        connection.unreserved.set_max(budget.allowance());
        let window = (connection.delivered.get() / WINDOW_GROWTH_PART).max(WINDOW_BYTES_MIN);
        connection.window.set_max(window.min(self.all.max() / WINDOW_PART_MAX));
        let is_pipelined = !budget.presence().has_lone_call();
        Reservation {
            small: Share::empty(&connection.unreserved),
            window: Share::empty(&connection.window),
            pipelined: is_pipelined.then(|| Share::empty(&self.pipelined)),
            core: Share::empty(&self.all),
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
        let is_free = connection.window.is_free(connection.expected.get(), bytes)
            && (reservation.pipelined.is_none()
                || self.pipelined.is_free(self.expected.get(), bytes))
            && self.all.is_free(self.expected.get(), bytes);
        let counters = || [Some(self.expected.clone()), Some(connection.expected.clone())];
        is_free.then(|| Expectation::new(counters(), bytes))
    }
}

impl ConnectionBudget {
    /// Expects a small answer of `bytes`, if that would fit beside the other expected ones.
    pub(crate) fn expect_small(&self, bytes: usize) -> Option<Expectation> {
        let is_free = self.unreserved.is_free(self.expected_small.get(), bytes);
        is_free.then(|| Expectation::new([Some(self.expected_small.clone()), None], bytes))
    }
}

impl Expectation {
    fn new(counters: [Option<Rc<Cell<usize>>>; 2], bytes: usize) -> Self {
        for counter in counters.iter().flatten() {
            counter.update(|expected| expected + bytes);
        }
        Self { counters, bytes }
    }
}

impl Drop for Expectation {
    fn drop(&mut self) {
        for counter in self.counters.iter().flatten() {
            counter.update(|expected| expected - self.bytes);
        }
    }
}

impl Reservation {
    pub(crate) fn bytes(&self) -> usize {
        self.small.bytes().max(self.core.bytes()).max(FREE_BYTES_MAX)
    }

    pub(crate) fn needs_core_budget(bytes: usize) -> bool {
        bytes > OWN_BYTES_MAX
    }

    pub(crate) fn has_core_budget(&self) -> bool {
        self.core.bytes() > 0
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
            self.small = Share::empty(&connection.small);
            self.small.wait_for(bytes).await;
            return is_wanted();
        }
        for share in self.large_shares() {
            share.wait_for(bytes).await;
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
            self.large_shares().all(|share| share.may_grow_to(bytes))
        };
        if has_budget {
            self.set(bytes);
        }
        has_budget
    }

    /// Covers an answer of `bytes` that is in memory whether or not it fits. It takes no more of
    /// the core's budget than it has, and charges the connection for the rest.
    pub(crate) fn cover(&mut self, bytes: usize, budget: &AnswerBudget) -> Option<AnswerPermit> {
        self.set(bytes.min(self.core.bytes().max(OWN_BYTES_MAX)));
        (bytes > self.core.bytes().max(FREE_BYTES_MAX))
            .then(|| budget.charge(bytes - self.core.bytes()))
    }

    /// Changes to `bytes`, whether or not they fit.
    pub(crate) fn set(&mut self, bytes: usize) {
        let is_large = bytes > OWN_BYTES_MAX;
        self.small.set(if is_large || bytes <= FREE_BYTES_MAX { 0 } else { bytes });
        self.large_shares().for_each(|share| share.set(if is_large { bytes } else { 0 }));
    }

    /// Shrinks to an answer of `bytes`, which is complete.
    pub(crate) fn keep(
        mut self,
        bytes: usize,
        connection: Rc<ConnectionBudget>,
        budget: &AnswerBudget,
    ) -> KeptReservation {
        let charge = self.cover(bytes, budget);
        KeptReservation { reservation: self, connection, _charge: charge }
    }

    /// All callers take them in this order, so none waits for a share of a caller behind it.
    fn large_shares(&mut self) -> impl Iterator<Item = &mut Share> {
        [Some(&mut self.window), self.pipelined.as_mut(), Some(&mut self.core)]
            .into_iter()
            .flatten()
    }
}

impl KeptReservation {
    /// Gives the reservation to the connection, which keeps it until the answer is sent. The call
    /// must return its answer in the same poll.
    pub(crate) fn hand_over(self, budget: &AnswerBudget) {
        let bytes = self.reservation.core.bytes();
        if bytes > 0 {
            self.connection.delivered.update(|delivered| delivered.saturating_add(bytes));
            budget.keep_until_sent(bytes, Box::new(self.reservation));
        }
    }
}
