//! The kinds of time, and all conversions between them.
//!
//! Each kind counts milliseconds, and in a healthy cluster most of them show the same number. They
//! differ after a stop, a pause or a wrong clock, so none may stand for another.
//!
//! | type | what it is | what goes by it |
//! | --- | --- | --- |
//! | [`WallTime`] | one machine's clock | logs and certificates |
//! | [`ClusterTime`] | the median of the stores' clocks | dates, times to live, tokens |
//! | [`RegionStamp`] | a region's copy, which never goes back | the expiry of stored values |
//! | [`Timestamp`] | the order of transactions | versions and locks |
//! | [`Uptime`] | the time for which oracles have run | the retention, barriers and holds |
//!
//! Timeouts and leases count one process's monotonic time. A [`TimeEstimate`] turns that into the
//! cluster's time, and a [`Calendar`] relates the cluster's time to timestamps.

mod calendar;
mod estimate;

pub use calendar::{Calendar, Cut, Date};
pub use estimate::{Offset, TimeEstimate};

use crate::Timestamp;
use std::time::Duration;

/// Two times that differ by no more than this agree.
pub const NOISE: Duration = Duration::from_secs(1);

macro_rules! kind_of_time {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(u64);

        impl $name {
            /// The time with this number in a file or a message.
            pub const fn from_ms(ms: u64) -> Self {
                Self(ms)
            }

            /// Its number for a file or a message.
            pub const fn ms(self) -> u64 {
                self.0
            }

            /// The time so much later, or the last one.
            #[must_use]
            #[inline]
            pub fn plus(self, length: Duration) -> Self {
                Self(self.0.saturating_add(whole_ms(length)))
            }

            /// The time so much earlier, or the first one.
            #[must_use]
            pub fn minus(self, length: Duration) -> Self {
                Self(self.0.saturating_sub(whole_ms(length)))
            }

            /// The time since `earlier`, or zero if that is later.
            #[inline]
            pub fn since(self, earlier: Self) -> Duration {
                Duration::from_millis(self.0.saturating_sub(earlier.0))
            }
        }
    };
}

kind_of_time! {
    /// What one machine's wall clock shows, since the Unix epoch. It may be anything.
    WallTime
}

kind_of_time! {
    /// The cluster's time since the Unix epoch: the median of its stores' wall clocks.
    ClusterTime
}

kind_of_time! {
    /// The time by which a region's values expire. It follows the cluster's time, but never goes
    /// back, so it is ahead after that time was set back.
    RegionStamp
}

kind_of_time! {
    /// Monotonic time while a timestamp oracle ran. Only its differences have a meaning.
    Uptime
}

impl WallTime {
    /// The reading of a clock that shows so much since the Unix epoch.
    #[inline]
    pub fn new(since_epoch: Duration) -> Self {
        Self(whole_ms(since_epoch))
    }

    /// The cluster's time where this clock is the only one that counts.
    pub const fn as_only_clock(self) -> ClusterTime {
        ClusterTime(self.0)
    }
}

impl ClusterTime {
    /// The date that a user has given as a time since the Unix epoch.
    pub fn of_date(since_epoch: Duration) -> Self {
        Self(whole_ms(since_epoch))
    }

    /// The time since the Unix epoch, to be printed as a date.
    pub const fn since_epoch(self) -> Duration {
        Duration::from_millis(self.0)
    }

    /// The stamp of a region that has caught up with this time.
    pub const fn as_stamp(self) -> RegionStamp {
        RegionStamp(self.0)
    }

    /// The first timestamp of this time if the oracle neither lags nor leads. Only a [`Calendar`]
    /// knows whether it did.
    pub const fn nominal_timestamp(self) -> Timestamp {
        if self.0 > Timestamp::MAX.physical_ms() {
            return Timestamp::MAX;
        }
        Timestamp::from_ms(self.0)
    }

    /// Whether the two differ by no more than [`NOISE`].
    pub fn agrees_with(self, other: Self) -> bool {
        Duration::from_millis(self.0.abs_diff(other.0)) <= NOISE
    }
}

impl RegionStamp {
    /// How far this stamp is ahead of the cluster's time `now`. Noise counts as nothing, so that
    /// [`date`](Self::date) gives a value the same date every time.
    pub fn lead_over(self, now: ClusterTime) -> Duration {
        Some(self.since(now.as_stamp())).filter(|lead| *lead > NOISE).unwrap_or_default()
    }

    /// The cluster's time at which a region with this [lead](Self::lead_over) reaches this stamp.
    pub fn date(self, lead: Duration) -> ClusterTime {
        ClusterTime(self.minus(lead).0)
    }
}

impl Uptime {
    /// After every other uptime.
    pub const MAX: Self = Self(u64::MAX);
}

impl Timestamp {
    /// The time of this timestamp if the oracle neither lagged nor led. Only a [`Calendar`] knows
    /// whether it did.
    pub const fn nominal_time(self) -> ClusterTime {
        ClusterTime(self.physical_ms())
    }
}

/// The cluster's time is between these two. They differ while the clocks leave it in doubt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimeBounds {
    /// Keys and tokens expire by this time, so that none ends early.
    pub earliest: ClusterTime,
    /// A time to live begins at this time, for the same reason.
    pub latest: ClusterTime,
}

impl TimeBounds {
    /// A time without any doubt.
    pub const fn exactly(time: ClusterTime) -> Self {
        Self { earliest: time, latest: time }
    }

    /// Whether the doubt is no more than [`NOISE`].
    pub fn is_certain(self) -> bool {
        self.earliest.agrees_with(self.latest)
    }

    /// The bounds so much later.
    #[must_use]
    pub fn plus(self, length: Duration) -> Self {
        Self { earliest: self.earliest.plus(length), latest: self.latest.plus(length) }
    }
}

#[inline]
fn whole_ms(length: Duration) -> u64 {
    u64::try_from(length.as_millis()).unwrap_or(u64::MAX)
}
