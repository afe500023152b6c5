//! The rule by which thin clients follow the pause that an overloaded store asks for.
//!
//! During a pause the client has no more work in flight than it had at the refusal, and the place
//! of each refused call stays empty. So admitted work still makes room for new work, and the store
//! stays busy without refusing more. A client that stopped altogether would leave it idle. After
//! the pause the bound doubles step by step, or the client would flood the store until it hears of
//! the next refusal.

use pinion_runtime::{Instant, now, sleep};
use pinion_types::Refusal;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// After a pause, its bound doubles so many times within the pause's length, and then ends.
const STEPS: u32 = 8;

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
    /// The present bound, and when it rises. `None` if there is none.
    fn bound(&self) -> Option<(usize, Instant)> {
        let mut bound = (self.bound.get(), self.ends.get());
        for step in 0..STEPS {
            if now() >= bound.1 {
                bound = ((self.bound.get() + 1) << step, bound.1 + self.length.get() / STEPS);
            }
        }
        (now() < bound.1).then_some(bound)
    }

    /// Counts new work, unless a pause holds it back.
    pub(super) fn try_enter(self: &Rc<Self>) -> Option<Place> {
        self.bound().is_none_or(|(bound, _)| self.in_flight.get() < bound).then(|| {
            self.in_flight.update(|count| count + 1);
            Place(self.clone())
        })
    }

    /// Waits until the bound rises, and says whether that was by the `latest` time.
    pub(super) async fn wait_for_rise(&self, latest: Instant) -> bool {
        let rises = self.bound().map_or(now(), |(_, rises)| rises);
        sleep(rises.min(latest).since(now())).await;
        rises <= latest
    }
}

impl Place {
    /// Notes that an overloaded store has refused the work, and has asked for this pause.
    pub(super) fn note_refusal(&self, pause: Duration) {
        let pauses = &self.0;
        let bound = pauses.bound().map_or(usize::MAX, |(bound, _)| bound);
        pauses.bound.set(bound.min(pauses.in_flight.get()).saturating_sub(1));
        pauses.ends.set(now() + pause);
        pauses.length.set(pause);
    }

    /// Notes that the work has timed out. During a pause, its refusal is probably on its way.
    pub(super) fn note_timeout(&self) {
        if now() < self.0.ends.get() {
            self.0.bound.update(|bound| bound.saturating_sub(1));
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.0.in_flight.update(|count| count - 1);
    }
}
