//! A core's copy of [the cluster's time](pinion_scheduler::cluster_time), and the store's clocks.

use pinion_types::small_map::SmallMap;
use pinion_types::time::TimeEstimate;
use pinion_types::{ClusterTime, Refusal, StoreId, TimeBounds, WallTime};
use std::cell::{Cell, RefCell};
use std::time::Duration;

/// The answer while the store cannot tell the time.
const UNSURE: Refusal = Refusal::ServerBusy { retry_after: Duration::from_millis(50) };

/// A core's copy of what its store knows of the cluster's time.
#[derive(Debug, Default)]
pub(crate) struct Clock {
    /// `None` if the store goes by its own wall clock.
    estimate: Cell<Option<TimeEstimate>>,
    /// The stores whose clocks are far off, and by how many milliseconds each is ahead.
    far_off: RefCell<SmallMap<StoreId, i64>>,
}

impl Clock {
    /// The time by which keys have surely expired. `None` if it is unknown.
    #[inline]
    pub(crate) fn earliest(&self) -> Option<ClusterTime> {
        match self.estimate.get() {
            None => Some(wall_time().as_only_clock()),
            Some(estimate) => Some(estimate.earliest?.at(monotonic())),
        }
    }

    /// The time that the cluster has surely not passed.
    pub(crate) fn latest(&self) -> ClusterTime {
        match self.estimate.get() {
            None => wall_time().as_only_clock(),
            Some(estimate) => estimate.latest(wall_time(), monotonic()),
        }
    }

    /// Both bounds. Without a lower one, the upper one stands for both.
    pub(crate) fn bounds(&self) -> TimeBounds {
        let clock = wall_time();
        let Some(estimate) = self.estimate.get() else {
            return TimeBounds::exactly(clock.as_only_clock());
        };
        let now = monotonic();
        let latest = estimate.latest(clock, now);
        TimeBounds { earliest: estimate.earliest.map_or(latest, |it| it.at(now)), latest }
    }

    /// Both bounds, for a decision that lasts. The caller must ask again if the store is unsure.
    pub(crate) fn checked_bounds(&self) -> Result<TimeBounds, Refusal> {
        if self.is_unsure() || self.earliest().is_none() {
            return Err(UNSURE);
        }
        Ok(self.bounds())
    }

    /// Whether work that depends on the time [must wait](TimeEstimate::is_unsure) for a moment.
    #[inline]
    pub(crate) fn is_unsure(&self) -> bool {
        self.estimate.get().is_some_and(|estimate| estimate.is_unsure(wall_time(), monotonic()))
    }

    /// The cluster's time, if it is settled.
    pub(crate) fn settled(&self) -> Option<ClusterTime> {
        Some(self.estimate.get()?.settled?.at(monotonic()))
    }

    /// The settled time, or else the earliest one that a majority of clocks allows. `None` if there
    /// is neither, or the store goes by its own clock.
    pub(crate) fn agreed(&self) -> Option<ClusterTime> {
        Some(self.estimate.get()?.agreed?.at(monotonic()))
    }

    /// Whether the store goes by the cluster's time, and has yet to settle it.
    pub(crate) fn is_unsettled(&self) -> bool {
        self.estimate.get().is_some_and(|estimate| estimate.settled.is_none())
    }

    /// How far a store's clock is ahead, if it is far off.
    pub(crate) fn ahead_ms(&self, store: StoreId) -> Option<i64> {
        self.far_off.borrow().get(&store).copied()
    }

    pub(crate) fn has(
        &self,
        estimate: Option<TimeEstimate>,
        far_off: &SmallMap<StoreId, i64>,
    ) -> bool {
        self.estimate.get() == estimate && *self.far_off.borrow() == *far_off
    }

    pub(crate) fn set(&self, estimate: Option<TimeEstimate>, far_off: SmallMap<StoreId, i64>) {
        self.estimate.set(estimate);
        self.far_off.replace(far_off);
    }
}

/// Monotonic time, as the crate `pinion-scheduler` counts it. It is the same on all cores.
#[inline]
pub(crate) fn monotonic() -> Duration {
    Duration::from_nanos(pinion_runtime::now().as_nanos())
}

/// What this store's own clock shows.
#[inline]
pub(crate) fn wall_time() -> WallTime {
    WallTime::new(pinion_runtime::wall_clock())
}
