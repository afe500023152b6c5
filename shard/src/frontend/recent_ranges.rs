//! Keeps the ranges of watches tracked between their calls, so that the next call of a quiet watch
//! reads no entries.
//!
//! This is a cache with second-chance eviction. A reader whose range is not in it reads the log.

use crate::replica::feed::Tracked;
use pinion_runtime::{Instant, now};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::time::Duration;

/// A range stays for at least this time after a call, and at most twice as long.
const KEPT_FOR: Duration = Duration::from_secs(5);
/// Ranges that one tick looks at. Too few: unused ones stay long. Too many: the tick takes long.
const REVIEWED_MAX: usize = 1024;

/// The ranges that watches have lately read on a core.
pub(crate) struct RecentRanges {
    /// Each with the time of its next review, in that order.
    kept: RefCell<VecDeque<(Instant, Tracked)>>,
    bytes_left: Cell<usize>,
}

impl RecentRanges {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { kept: RefCell::default(), bytes_left: Cell::new(bytes_max) }
    }

    /// Keeps a range, unless it is kept already or does not fit.
    pub(super) fn keep(&self, tracked: &Tracked) {
        if let Some(bytes_left) = self.bytes_left.get().checked_sub(tracked.byte_len())
            && let Some(hold) = tracked.keep()
        {
            self.bytes_left.set(bytes_left);
            self.kept.borrow_mut().push_back((now() + KEPT_FOR, hold));
        }
    }

    /// Releases the ranges that no call has used since their last review.
    pub(crate) fn release_unused(&self) {
        let mut kept = self.kept.borrow_mut();
        let now = now();
        let due = kept.partition_point(|(review, _)| *review <= now);
        for _ in 0..due.min(REVIEWED_MAX) {
            let (_, hold) = kept.pop_front().expect("so many are due");
            if hold.take_use() {
                kept.push_back((now + KEPT_FOR, hold));
            } else {
                self.bytes_left.update(|bytes| bytes + hold.byte_len());
                hold.release();
            }
        }
        if kept.is_empty() {
            kept.shrink_to_fit();
        }
    }

    /// How many ranges it keeps.
    pub(crate) fn count(&self) -> usize {
        self.kept.borrow().len()
    }
}
