//! The rule by which thin clients follow the pause that an overloaded store asks for.
//!
//! During a pause the client has no more work in flight than it had at the refusal, and the place
//! of each refused call stays empty. So admitted work still makes room for new work, and the store
//! stays busy without refusing more. A client that stopped altogether would leave it idle.

use pinion_runtime::{Instant, now, sleep};
use pinion_types::Refusal;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// Counts a client's work at a store, and holds new work back during a pause.
#[derive(Default)]
pub(super) struct Pauses {
    in_flight: Cell<usize>,
    /// The end and the length of the last pause, and the bound that holds until then.
    ends: Cell<Instant>,
    length: Cell<Duration>,
    bound: Cell<usize>,
}

/// Work that counts as in flight until this is dropped.
pub(super) struct Place(Rc<Pauses>);

/// Whether a store has refused work with this timeout because it is overloaded.
pub(super) fn is_overload(refusal: &Refusal, timeout: Duration) -> bool {
    let Refusal::ServerBusy { retry_after } = refusal else { return false };
    retry_after.as_millis() >= timeout.as_millis()
}

impl Pauses {
    /// Counts new work, unless a pause holds it back.
    pub(super) fn try_enter(self: &Rc<Self>) -> Option<Place> {
        let is_held = self.in_flight.get() >= self.bound.get() && now() < self.ends.get();
        (!is_held).then(|| {
            self.in_flight.update(|count| count + 1);
            Place(self.clone())
        })
    }

    /// Waits for the end of the pause that has held new work back.
    ///
    /// # Errors
    /// If the work then has less time left than the pause was long. All work that has gathered in
    /// a pause would otherwise be sent at its end, and be refused.
    pub(super) async fn wait_for_end(&self, deadline: Instant) -> Result<(), Refusal> {
        let retry_after = self.length.get();
        sleep(self.ends.get().min(deadline).since(now())).await;
        match deadline.since(now()) < retry_after {
            true => Err(Refusal::ServerBusy { retry_after }),
            false => Ok(()),
        }
    }
}

impl Place {
    /// Notes that an overloaded store has refused the work, and has asked for this pause.
    pub(super) fn note_refusal(&self, pause: Duration) {
        let pauses = &self.0;
        if now() >= pauses.ends.get() {
            pauses.ends.set(now() + pause);
            pauses.length.set(pause);
            pauses.bound.set(pauses.in_flight.get());
        }
        pauses.bound.update(|bound| bound.saturating_sub(1));
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.0.in_flight.update(|count| count - 1);
    }
}
