//! Checks that timestamps follow real time, over all callers of a history.
//!
//! A write commits above every timestamp that any caller had been told when the write began. A
//! snapshot is at or above them. Unlike the search for cycles, this finds a commit that is too low
//! even if no reader has come at the moment at which it shows.

use pinion_client::Timestamp;
use std::cell::{Cell, OnceCell};

/// A timestamp that a caller was told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ObservedTimestamp {
    /// That of a snapshot, or of a transaction that has written nothing.
    Snapshot(Timestamp),
    /// That of a write.
    Commit(Timestamp),
}

impl ObservedTimestamp {
    fn ts(self) -> Timestamp {
        let (Self::Snapshot(ts) | Self::Commit(ts)) = self;
        ts
    }
}

/// The latest timestamp that any caller had been told when an operation began.
#[derive(Clone, Copy)]
pub(crate) struct Floor(Option<ObservedTimestamp>);

/// What the callers of a history have been told. They all run on one thread.
#[derive(Default)]
pub(crate) struct Order {
    latest: Cell<Option<ObservedTimestamp>>,
    violation: OnceCell<String>,
}

impl Order {
    /// Call this before the operation sends its first request.
    pub(crate) fn begin(&self) -> Floor {
        Floor(self.latest.get())
    }

    /// Checks the timestamp of an operation that has just ended.
    pub(crate) fn end(&self, Floor(floor): Floor, told: ObservedTimestamp) {
        let is_in_order = |earlier: &ObservedTimestamp| match told {
            ObservedTimestamp::Snapshot(ts) => ts >= earlier.ts(),
            ObservedTimestamp::Commit(ts) => ts > earlier.ts(),
        };
        if let Some(earlier) = floor.filter(|earlier| !is_in_order(earlier)) {
            self.violation.get_or_init(|| format!("{told:?} began after {earlier:?} had ended"));
        }
        if self.latest.get().is_none_or(|latest| latest.ts() < told.ts()) {
            self.latest.set(Some(told));
        }
    }

    /// The first operation that was out of order.
    pub(crate) fn violation(&self) -> Option<String> {
        self.violation.get().cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn are_in_order(first: ObservedTimestamp, second: ObservedTimestamp) -> bool {
        let order = Order::default();
        order.end(order.begin(), first);
        order.end(order.begin(), second);
        order.violation().is_none()
    }

    #[test]
    fn a_write_must_be_above_what_has_ended_and_a_snapshot_may_equal_it() {
        for first in
            [ObservedTimestamp::Snapshot(Timestamp(5)), ObservedTimestamp::Commit(Timestamp(5))]
        {
            assert!(are_in_order(first, ObservedTimestamp::Commit(Timestamp(6))));
            assert!(!are_in_order(first, ObservedTimestamp::Commit(Timestamp(5))));
            assert!(are_in_order(first, ObservedTimestamp::Snapshot(Timestamp(5))));
            assert!(!are_in_order(first, ObservedTimestamp::Snapshot(Timestamp(4))));
        }
    }

    #[test]
    fn concurrent_writes_may_have_any_order_and_the_next_follows_both() {
        let order = Order::default();
        let [first, second] = [order.begin(), order.begin()];
        order.end(first, ObservedTimestamp::Commit(Timestamp(9)));
        order.end(second, ObservedTimestamp::Commit(Timestamp(5)));
        assert_eq!(order.violation(), None);
        order.end(order.begin(), ObservedTimestamp::Commit(Timestamp(7)));
        assert!(order.violation().is_some());
    }
}
