//! How much is written on a core.

use crate::tree::Activity;
use pinion_runtime::{Instant, now};
use std::cell::Cell;
use std::time::Duration;

/// A core is calm if writes have caused no flush for so long.
const CALM_AFTER: Duration = Duration::from_secs(10);
/// A calm core rests if its log gets at most so many bytes in so much time. Too short: the pauses
/// of a writer bring compactions. Too long: space comes back later.
const REST_AFTER: Duration = Duration::from_secs(30);
const RESTING_BYTES_MAX: u64 = 4 << 20;

/// Follows the flushes and the log of a core.
#[derive(Default)]
pub(super) struct ActivityMeter {
    calm_from: Cell<Instant>,
    rests_from: Cell<Instant>,
    /// When the present count began, and the log's bytes then.
    window: Cell<Option<(Instant, u64)>>,
}

impl ActivityMeter {
    /// Writes have caused a flush.
    pub(super) fn note_flush(&self) {
        self.calm_from.set(now() + CALM_AFTER);
    }

    /// Notes how many bytes the log has got so far. A core that has just started does not rest,
    /// since its writers may be about to come back.
    pub(super) fn note_logged(&self, bytes: u64) {
        match self.window.get() {
            Some((begun, before)) if bytes - before <= RESTING_BYTES_MAX => {
                if begun.elapsed() < REST_AFTER {
                    return;
                }
            }
            _ => self.rests_from.set(now() + REST_AFTER),
        }
        self.window.set(Some((now(), bytes)));
    }

    pub(super) fn activity(&self) -> Activity {
        match now() {
            now if now < self.calm_from.get() => Activity::Busy,
            now if now < self.rests_from.get() => Activity::Calm,
            _ => Activity::Resting,
        }
    }
}
