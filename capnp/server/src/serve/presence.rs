//! A connection tells its calls whether its peer is silent, and whether they keep other calls from
//! being read.

use super::Caller;
use pinion_capnp::raw::Progress;
use pinion_runtime::Instant;
use std::cell::Cell;
use std::time::Duration;

/// How long a connection counts as crowded after it was at a bound. Each call that waits for a lock
/// looks within this time.
const CROWDED_FOR: Duration = Duration::from_secs(1);

/// How much a connection has asked of the core lately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Weight {
    /// Few calls and bytes.
    #[default]
    Light,
    /// Many small calls.
    Busy,
    /// Many bytes in large calls or answers.
    Bulky,
}

/// The connection writes this, and its server transactions and forwarded calls read it.
#[derive(Debug, Default)]
pub struct Presence {
    caller: Caller,
    heard: Cell<Option<Instant>>,
    /// Operations of `Raw.each` that were skipped. `None` unless the peer's user has a limit.
    skipped_parts: Cell<Option<usize>>,
    is_full: Cell<bool>,
    was_full: Cell<Option<Instant>>,
    weight: Cell<Weight>,
    calls: Cell<usize>,
    queued_calls: Cell<usize>,
    is_memory_short: Cell<bool>,
    forwards_as_low: Cell<bool>,
}

impl Presence {
    /// Who the peer is.
    #[inline]
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    pub(super) fn calls_in_flight(&self) -> usize {
        self.calls.get()
    }

    /// The calls in flight of transactions that wait to begin on an overloaded core. They must not
    /// keep the connection from reading the steps of those that have begun.
    #[inline]
    pub fn queued_calls(&self) -> &Cell<usize> {
        &self.queued_calls
    }

    /// When the peer last sent something.
    pub fn heard(&self) -> Option<Instant> {
        self.heard.get()
    }

    /// Whether calls in flight have just kept the connection from reading.
    pub fn is_crowded(&self) -> bool {
        self.is_full.get() || self.was_full.get().is_some_and(|at| at.elapsed() < CROWDED_FOR)
    }

    /// Whether they keep it from reading now.
    pub fn is_full(&self) -> bool {
        self.is_full.get()
    }

    /// The connection's recent load.
    pub fn weight(&self) -> Weight {
        self.weight.get()
    }

    /// Whether the connection has at most one call in flight.
    pub fn has_lone_call(&self) -> bool {
        self.calls.get() <= 1
    }

    /// Whether the core's connections hold more than half of their memory.
    pub fn is_memory_short(&self) -> bool {
        self.is_memory_short.get()
    }

    #[inline]
    pub(super) fn set_load(&self, weight: Weight, calls: usize) {
        self.weight.set(weight);
        self.calls.set(calls);
    }

    /// Whether forwarded calls have a low priority. It changes only between two raw writes.
    #[inline]
    pub fn forwards_as_low(&self) -> bool {
        self.forwards_as_low.get()
    }

    pub(super) fn set_forwards_as_low(&self, is_low: bool) {
        self.forwards_as_low.set(is_low);
    }

    pub(super) fn set_memory_short(&self, is_short: bool) {
        self.is_memory_short.set(is_short);
    }

    pub(super) fn count_skipped_parts(&self, is_counting: bool) {
        self.skipped_parts.update(|count| is_counting.then(|| count.unwrap_or(0)));
    }

    /// The peer will send skipped operations again, and must not pay twice. A call still costs one.
    pub(super) fn note_skipped_parts(&self, parts: &[Progress]) {
        if let Some(before) = self.skipped_parts.get() {
            let skipped = parts.iter().filter(|part| **part == Progress::Skipped).count();
            self.skipped_parts.set(Some(before + skipped.min(parts.len().saturating_sub(1))));
        }
    }

    pub(super) fn take_skipped_parts(&self) -> usize {
        self.skipped_parts.replace(Some(0)).unwrap_or(0)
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
