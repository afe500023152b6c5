//! Keeps the queue position of refused calls when a large call of their user passes them.
//!
//! The debt of the large call would refuse their retries, and the next large call would pass them
//! again. A store cannot tell a retry from a new call. So it lets as many small calls pass, as a
//! debt, as it has refused.

use std::time::Duration;

/// Those calls may cost one part in so many of the call that has passed them. So calls of equal
/// size get nothing, and the large ones keep most of the rate.
const PART: u32 = 2;

#[derive(Default)]
pub(super) struct Retries {
    /// The refusals since the connection last had credit, and the least cost among them.
    refused: Option<(usize, Duration)>,
    /// How many calls may pass, and what they may cost together.
    owed_calls: usize,
    owed_cost: Duration,
}

impl Retries {
    pub(super) fn note_refusal(&mut self, cost: Duration) {
        let (count, least) = self.refused.unwrap_or((0, cost));
        self.refused = Some((count + 1, least.min(cost)));
    }

    /// Notes that the connection has got credit, and the cost of what has passed the refused calls.
    #[inline]
    pub(super) fn note_start(&mut self, cost: impl FnOnce() -> Duration) {
        let Some((count, least)) = self.refused.take() else { return };
        let share = cost() / PART;
        if least <= share {
            self.owed_calls = count;
            self.owed_cost = share;
        }
    }

    /// Whether a call of this cost may pass.
    pub(super) fn is_owed(&self, cost: Duration) -> bool {
        self.owed_calls > 0 && cost <= self.owed_cost
    }

    /// Notes that such a call has passed.
    pub(super) fn note_passed(&mut self, cost: Duration) {
        self.owed_calls -= 1;
        self.owed_cost = self.owed_cost.saturating_sub(cost);
    }
}
