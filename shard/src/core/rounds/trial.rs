//! Finds out whether it pays to wait for the callers that a round has answered.
//!
//! It pays if commands come faster during the waits than before them. Otherwise the callers keep
//! their own pace, and a wait only delays them. A single wait says little: the cores that share
//! these callers take some rounds to fall into step.

use std::time::Duration;

/// Waits that are judged together.
const WAITS: u32 = 32;
/// The rate of commands during those waits, in percent of that before them, from which they pay.
const PAYING_PERCENT: u128 = 120;
/// Trials that are left out after one in vain, at most. Too few: more commands wait in vain. Too
/// many: a change of the load is noticed later.
const SKIPPED_MAX: u32 = 31;

/// The commands that came within some time.
#[derive(Clone, Copy, Default)]
pub(super) struct Arrivals {
    pub(super) commands: u32,
    pub(super) time: Duration,
}

#[derive(Default)]
pub(super) struct Trial {
    waits: u32,
    before: Arrivals,
    during: Arrivals,
    /// Waits that are left out now, and trials that will be if this one is in vain.
    skipped: u32,
    backoff: u32,
}

impl Trial {
    /// Whether the next round should wait. If so, [`Self::note`] must follow.
    pub(super) fn allows_wait(&mut self) -> bool {
        let is_allowed = self.skipped == 0;
        self.skipped = self.skipped.saturating_sub(1);
        is_allowed
    }

    pub(super) fn note(&mut self, before: Arrivals, during: Arrivals) {
        for (sum, new) in [(&mut self.before, before), (&mut self.during, during)] {
            sum.commands = sum.commands.saturating_add(new.commands);
            sum.time += new.time;
        }
        self.waits += 1;
        if self.waits == WAITS {
            let (skipped, backoff) = match self.has_paid() {
                true => (0, self.backoff / 2),
                false => (self.backoff * WAITS, (self.backoff * 2 + 1).min(SKIPPED_MAX)),
            };
            *self = Self { skipped, backoff, ..Self::default() };
        }
    }

    fn has_paid(&self) -> bool {
        let Self { before, during, .. } = self;
        100 * u128::from(during.commands) * before.time.as_nanos()
            > PAYING_PERCENT * u128::from(before.commands) * during.time.as_nanos()
    }
}
