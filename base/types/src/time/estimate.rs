//! A store's estimate of the cluster's time, as offsets from its monotonic clock.

use super::{ClusterTime, NOISE, WallTime, whole_ms};
use std::time::Duration;

/// A time that goes on with the monotonic clock: the difference of the two, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Offset(pub i64);

impl Offset {
    /// The time that is `time` when the monotonic clock shows `now`.
    #[inline]
    pub fn new(time: ClusterTime, now: Duration) -> Self {
        Self(i64::try_from(time.0).unwrap_or(i64::MAX).saturating_sub_unsigned(whole_ms(now)))
    }

    /// The time for which a clock votes that shows `clock` at `now`.
    #[inline]
    pub fn of_clock(clock: WallTime, now: Duration) -> Self {
        Self::new(clock.as_only_clock(), now)
    }

    /// The time when the monotonic clock shows `now`.
    #[inline]
    pub fn at(self, now: Duration) -> ClusterTime {
        ClusterTime(whole_ms(now).saturating_add_signed(self.0))
    }

    /// The time that is so many milliseconds later.
    #[must_use]
    pub fn plus_ms(self, ms: i64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// Whether the two differ by no more than [`NOISE`].
    #[inline]
    pub fn is_near(self, other: Self) -> bool {
        self.0.abs_diff(other.0) <= whole_ms(NOISE)
    }
}

/// One store's estimate of the cluster's time, with its bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeEstimate {
    /// The time that the store carries on. `None` until most clocks have agreed about one.
    pub settled: Option<Offset>,
    /// The settled time, or else the earliest one that a majority of clocks allows.
    pub agreed: Option<Offset>,
    /// The time is no earlier. `None` if nothing tells.
    pub earliest: Option<Offset>,
    /// The time is no later, as far as any clock tells.
    pub latest: Offset,
    /// The store's own clock when this estimate was made.
    pub own: Offset,
    /// The monotonic time until which the estimate decides no expiry.
    pub unsure_until: Duration,
}

impl TimeEstimate {
    /// Whether work that depends on the time must wait for a moment. A pause of the machine stops
    /// the monotonic clock, and with it the estimate. It shows only as a step of the store's own
    /// `clock`, and other stores must tell whether that step is right.
    #[inline]
    pub fn is_unsure(&self, clock: WallTime, now: Duration) -> bool {
        now < self.unsure_until || !self.own.is_near(Offset::of_clock(clock, now))
    }

    /// The upper bound, which also covers a step of the store's own `clock` since the estimate.
    #[inline]
    pub fn latest(&self, clock: WallTime, now: Duration) -> ClusterTime {
        let own = Offset::of_clock(clock, now);
        let step_ms = if own.is_near(self.own) { 0 } else { own.0.saturating_sub(self.own.0) };
        self.latest.plus_ms(step_ms.max(0)).at(now)
    }
}
