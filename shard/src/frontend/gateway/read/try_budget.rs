//! The memory of one try of a forwarded read, as the leaders' connections see it.

use crate::frontend::gateway::budget::{Expectation, Reservation};
use pinion_capnp::client::scope::ScopeBudget;
use pinion_capnp::raw::VALUES_BYTES_MAX;
use pinion_capnp_server::CallContext;
use pinion_runtime::{Instant, SemaphorePermit, now};
use std::cell::{Cell, RefCell};

pub(super) struct TryBudget {
    /// `None` once the try has ended.
    reservation: RefCell<Option<Reservation>>,
    expectation: Cell<Option<Expectation>>,
    call_context: CallContext,
    /// The connection's charge for answers that had to be taken without budget.
    charge: Cell<Option<SemaphorePermit>>,
    /// Whether the try may take budget of the core that it has not reserved.
    may_take_core_budget: bool,
    used: Cell<usize>,
    /// When the try began, or when its last answer did.
    heard_at: Cell<Instant>,
    /// Bytes of the answers that were not delivered: of all, and of the largest.
    missed: Cell<usize>,
    largest_missed: Cell<usize>,
    /// Bytes of the largest answer that a leader has sent.
    largest_sent: Cell<usize>,
}

impl TryBudget {
    pub(super) fn new(
        reservation: Reservation,
        expectation: Option<Expectation>,
        call_context: CallContext,
        may_take_core_budget: bool,
    ) -> Self {
        Self {
            reservation: RefCell::new(Some(reservation)),
            expectation: Cell::new(expectation),
            call_context,
            charge: Cell::new(None),
            may_take_core_budget,
            used: Cell::new(0),
            heard_at: Cell::new(now()),
            missed: Cell::new(0),
            largest_missed: Cell::new(0),
            largest_sent: Cell::new(0),
        }
    }

    pub(super) fn used(&self) -> usize {
        self.used.get()
    }

    pub(super) fn heard_at(&self) -> Instant {
        self.heard_at.get()
    }

    pub(super) fn missed(&self) -> usize {
        self.missed.get()
    }

    pub(super) fn largest_missed(&self) -> usize {
        self.largest_missed.get()
    }

    pub(super) fn has_core_budget(&self) -> bool {
        self.reservation.borrow().as_ref().is_some_and(Reservation::has_core_budget)
    }

    pub(super) fn stop_expecting(&self) {
        self.expectation.take();
    }

    /// The answer of a batch drops the values beyond its bound.
    fn held(&self) -> usize {
        self.used().min(VALUES_BYTES_MAX.max(self.largest_sent.get()))
    }

    /// Gives back the budget, and charges the connection for the answers that have begun.
    pub(super) fn release(&self) {
        if let Some(reservation) = &mut *self.reservation.borrow_mut() {
            reservation.set(0);
            self.charge.set(Some(self.call_context.budget().charge(self.held())));
        }
    }

    /// Ends the try.
    pub(super) fn take_reservation(&self) -> Reservation {
        self.stop_expecting();
        self.reservation.take().expect("a try ends once")
    }
}

impl ScopeBudget for TryBudget {
    fn try_take(&self, bytes: usize) -> bool {
        self.stop_expecting();
        self.largest_sent.update(|largest| largest.max(bytes));
        let total = self.used() + bytes;
        let is_taken = self.reservation.borrow_mut().as_mut().is_some_and(|reservation| {
            (self.may_take_core_budget || !Reservation::needs_core_budget(total))
                && reservation.try_grow(total)
        });
        if is_taken {
            self.used.set(total);
            self.heard_at.set(now());
        }
        is_taken
    }

    fn take(&self, bytes: usize) {
        self.largest_sent.update(|largest| largest.max(bytes));
        self.used.update(|used| used + bytes);
        self.heard_at.set(now());
        if let Some(reservation) = &mut *self.reservation.borrow_mut()
            && self.used() > reservation.bytes()
        {
            self.charge.set(reservation.cover(self.held(), &self.call_context));
        }
    }

    fn give_back(&self, bytes: usize) {
        self.used.update(|used| used - bytes);
    }

    fn note_missed(&self, bytes: usize) {
        self.missed.update(|missed| missed.saturating_add(bytes));
        self.largest_missed.update(|largest| largest.max(bytes));
    }
}
