//! The followers of a core that have put off applying their committed entries.
//!
//! No caller waits for a follower's tree. With many regions an entry holds one or two keys, and
//! most of the time to apply it goes to loading the region's state into the processor's cache. So
//! a follower collects small entries, and applies them together (`replica/batched_apply.rs`).

use pinion_types::RegionId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

/// Bytes of entries that a core collects. Too small: a region has few entries to apply together.
/// Too large: calls wait while the core applies them.
const BYTES_MAX: usize = 128 << 10;

/// The regions whose entries wait.
#[derive(Default)]
pub(crate) struct Backlog {
    regions: RefCell<BTreeSet<RegionId>>,
    bytes: Cell<usize>,
    has_timer: Cell<bool>,
}

impl Backlog {
    /// How long an entry waits at most. Too short: as for too few bytes. Too long: a follower
    /// is late to accept that its region goes quiet.
    pub(crate) const WAIT_MAX: Duration = Duration::from_millis(50);

    /// Notes that a region has so many more bytes to apply.
    pub(crate) fn add(&self, region: RegionId, bytes: usize) {
        self.regions.borrow_mut().insert(region);
        self.bytes.update(|before| before + bytes);
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes.get() >= BYTES_MAX
    }

    /// Whether the caller has to start the timer: entries wait, and no timer runs.
    pub(crate) fn begin_timer(&self) -> bool {
        !self.regions.borrow().is_empty() && !self.has_timer.replace(true)
    }

    pub(crate) fn end_timer(&self) {
        self.has_timer.set(false);
    }

    /// Removes and returns all regions.
    pub(crate) fn take(&self) -> BTreeSet<RegionId> {
        self.bytes.set(0);
        self.regions.take()
    }
}
