//! What a core keeps to issue timestamps, and to ask for them.

use bytes::Bytes;
use pinion_runtime::Instant;
use pinion_runtime::mailbox::oneshot;
use pinion_scheduler::spans::Spans;
use pinion_scheduler::timekeeper::Timekeeper;
use pinion_scheduler::{CleanRanges, SafePoints, TimestampOracle, WallClocks};
use pinion_types::{Issued, Refusal, StoreId, Term, Timestamp};
use std::cell::{Cell, RefCell};

/// Who waits for a timestamp on this core.
#[derive(Default)]
pub(crate) struct TimestampQueue {
    pub(crate) waiting: RefCell<Vec<oneshot::Sender<Result<Issued, Refusal>>>>,
    /// Whether a question is under way.
    pub(crate) is_asking: Cell<bool>,
    /// The latest timestamp that the core was given, and when.
    pub(crate) latest: Cell<Option<(Timestamp, Instant)>>,
    /// The cluster's spans of time, as the core has last read them.
    pub(crate) spans: RefCell<Spans>,
}

/// The oracle of this store, if it leads the system region.
#[derive(Default)]
pub(crate) struct OracleState {
    pub(crate) present: RefCell<Option<PresentOracle>>,
    /// Whether a task is raising the upper bound.
    pub(crate) is_raising: Cell<bool>,
    /// Who waits for that task.
    pub(crate) waiting: RefCell<Vec<oneshot::Sender<Result<(), Refusal>>>>,
    /// The wall clocks of the stores that report to this one.
    pub(crate) clocks: RefCell<WallClocks>,
    /// The stores whose clocks are logged as far off.
    pub(crate) far_off: Cell<Vec<StoreId>>,
    pub(crate) safe_points: RefCell<Option<PresentSafePoints>>,
    /// Whether a task is raising the safe points.
    pub(crate) raises_safe_points: Cell<bool>,
}

/// The safe points of one term.
pub(crate) struct PresentSafePoints {
    pub(crate) term: Term,
    pub(crate) points: SafePoints,
    pub(crate) clean: CleanRanges,
    /// The stored uptime when they were read. `None` if no timestamp was issued before.
    pub(crate) uptime_ms: Option<u64>,
    /// Their record, as it is stored.
    pub(crate) record: Option<Bytes>,
}

/// The oracle of one term.
pub(crate) struct PresentOracle {
    pub(crate) term: Term,
    /// The cluster's id when it began.
    pub(crate) cluster: u64,
    pub(crate) oracle: TimestampOracle,
    pub(crate) keeper: Timekeeper,
    /// The keeper's `ages_from_ms` in the stored record.
    pub(crate) ages_from_ms: u64,
    /// The record of the upper bound, as it is stored.
    pub(crate) record: Bytes,
}
