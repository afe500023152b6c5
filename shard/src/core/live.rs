//! The limits and rates of a core that change while it runs.
//!
//! Each value is pushed to the place that uses it, so no call looks for a change. The fields of
//! [`ShardLimits`] with the same names keep the values of the start.

use crate::core::Shard;
use crate::options::{AdmissionLimits, ShardLimits};
use futures_util::future::LocalBoxFuture;
use pinion_capnp::Limits;
use pinion_types::Refusal;
use std::cell::{Cell, OnceCell};
use std::rc::Rc;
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

impl LiveLimits {
    /// Lets a core that accepts connections keep these from now on.
    pub fn apply(self, shard: &Shard) {
        let core = &shard.0;
        core.admission.set_limits(self.admission);
        core.forwarding.set_limits(self.admission);
        core.live.scan_bytes_max.set(self.connection.request.scan_bytes_max);
        core.live.snapshot_bytes_per_second.set(self.snapshot_bytes_per_second);
        core.snapshots.limits.borrow_mut().snapshot_rate.set(self.store_snapshot_bytes_per_second);
        core.repair.scrub().set_pace(self.scrub_bytes_per_second, self.scrub_interval);
        if let Some(pool) = core.connections.pool.get() {
            pool.set_limits(self.connection);
        }
    }
}

/// Knows the store's settings and their file, which a core does not. It answers in JSON.
pub trait SettingsSource {
    /// The settings in effect.
    fn describe(&self) -> String;

    /// Reads the file again, and says what has changed.
    fn reload(&self, dry_run: bool) -> LocalBoxFuture<'_, Result<String, Refusal>>;
}

/// Lets a core answer the calls about the store's settings.
pub fn attach(shard: &Shard, source: Rc<dyn SettingsSource>) {
    shard.0.live.source.get_or_init(|| source);
}

/// The live values that no other part of the core owns.
pub(crate) struct LiveState {
    scan_bytes_max: Cell<usize>,
    snapshot_bytes_per_second: Cell<u64>,
    source: OnceCell<Rc<dyn SettingsSource>>,
}

impl LiveState {
    pub(crate) fn new(limits: &ShardLimits) -> Self {
        Self {
            scan_bytes_max: Cell::new(limits.scan_bytes_max),
            snapshot_bytes_per_second: Cell::new(limits.snapshot_bytes_per_second),
            source: OnceCell::new(),
        }
    }

    pub(crate) fn scan_bytes_max(&self) -> usize {
        self.scan_bytes_max.get()
    }

    pub(crate) fn snapshot_bytes_per_second(&self) -> u64 {
        self.snapshot_bytes_per_second.get()
    }

    pub(crate) fn source(&self) -> Result<&dyn SettingsSource, Refusal> {
        let source = self.source.get().map(Rc::as_ref);
        source.ok_or_else(|| Refusal::invalid("this store does not know its settings"))
    }
}
