//! A connection tells its calls whether its peer is silent, and whether they keep other calls from
//! being read.

use pinion_runtime::Instant;
use std::cell::Cell;
use std::time::Duration;

/// How long a connection counts as crowded after it was at a bound. Each call that waits for a lock
/// looks within this time.
const CROWDED_FOR: Duration = Duration::from_secs(1);

/// The connection writes this, and its hosted transactions read it.
#[derive(Debug, Default)]
pub struct Presence {
    heard: Cell<Option<Instant>>,
    is_full: Cell<bool>,
    was_full: Cell<Option<Instant>>,
}

impl Presence {
    /// When the peer last sent something.
    pub fn heard(&self) -> Option<Instant> {
        self.heard.get()
    }

    /// Whether calls in flight have just kept the connection from reading.
    pub fn is_crowded(&self) -> bool {
        self.is_full.get() || self.was_full.get().is_some_and(|at| at.elapsed() < CROWDED_FOR)
    }

    pub(super) fn hear(&self, now: Instant) {
        self.heard.set(Some(now));
    }

    pub(super) fn set_full(&self, is_full: bool, now: Instant) {
        if self.is_full.replace(is_full) {
            self.was_full.set(Some(now));
        }
    }
}
