//! The limits and rates of a core that change while it runs.
//!
//! Each value is pushed to the place that uses it, so no call looks for a change. The fields of
//! [`ShardLimits`] with the same names keep the values of the start.

use crate::options::{AdmissionLimits, ShardLimits};
use pinion_capnp::Limits;
use std::cell::Cell;
use std::time::Duration;

/// New limits and rates for a core.
#[derive(Clone, Debug)]
pub struct LiveLimits {
    /// The calls in progress. Those that are admitted go on.
    pub admission: AdmissionLimits,
    /// What each connection may do, also if it is open already.
    pub connection: Limits,
    /// The rate of each snapshot, also if it is under way; 0 is no bound.
    pub snapshot_bytes_per_second: u64,
    /// The same for all snapshots of the store.
    pub store_snapshot_bytes_per_second: u64,
    /// The rate of the scrub; 0 makes it pause.
    pub scrub_bytes_per_second: u64,
    /// The time from the beginning of one pass of the scrub to that of the next.
    pub scrub_interval: Duration,
}

/// The live values that no other part of the core owns.
pub(crate) struct LiveState {
    scan_bytes_max: Cell<usize>,
    snapshot_bytes_per_second: Cell<u64>,
}

impl LiveState {
    pub(crate) fn new(limits: &ShardLimits) -> Self {
        Self {
            scan_bytes_max: Cell::new(limits.scan_bytes_max),
            snapshot_bytes_per_second: Cell::new(limits.snapshot_bytes_per_second),
        }
    }

    pub(crate) fn set(&self, limits: &LiveLimits) {
        self.scan_bytes_max.set(limits.connection.request.scan_bytes_max);
        self.snapshot_bytes_per_second.set(limits.snapshot_bytes_per_second);
    }

    pub(crate) fn scan_bytes_max(&self) -> usize {
        self.scan_bytes_max.get()
    }

    pub(crate) fn snapshot_bytes_per_second(&self) -> u64 {
        self.snapshot_bytes_per_second.get()
    }
}
