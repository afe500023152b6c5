//! Keeps the ranges of watches tracked between their calls, so that the next call of a quiet watch
//! reads no entries.
//!
//! This is a cache. A reader whose range is not in it reads the log.

use crate::replica::feed::Tracked;
use pinion_runtime::{Instant, now};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::time::Duration;

/// While there is room, a range stays for at least this time after a call, and at most twice as
/// long.
const KEPT_FOR: Duration = Duration::from_secs(5);
/// Ranges that one tick looks at. Too few: unused ones stay long. Too many: the tick takes long.
const REVIEWED_MAX: usize = 1024;

/// The ranges that watches have lately read on a core.
pub(crate) struct RecentRanges {
    /// Each with the time of its next review, in that order.
    kept: RefCell<VecDeque<(Instant, Tracked)>>,
    bytes: Cell<usize>,
    bytes_max: usize,
}

impl RecentRanges {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { kept: RefCell::default(), bytes: Cell::new(0), bytes_max }
    }

    /// Keeps a range, unless it is kept already. The oldest ones make room, because a reader
    /// usually calls again at once, and its call then holds the range.
    pub(super) fn keep(&self, tracked: &Tracked) {
        let Some(hold) = tracked.keep() else { return };
        let mut kept = self.kept.borrow_mut();
        self.bytes.update(|bytes| bytes + hold.byte_len());
        kept.push_back((now() + KEPT_FOR, hold));
        while let Some((_, oldest)) = kept.pop_front_if(|_| self.bytes.get() > self.bytes_max) {
            self.release(oldest);
        }
    }

    fn release(&self, hold: Tracked) {
        self.bytes.update(|bytes| bytes - hold.byte_len());
        hold.release();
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
                self.release(hold);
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
