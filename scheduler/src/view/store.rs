//! What the scheduler knows of a store.

use super::Digest;
use super::loads::StoreLoad;
use super::region_set::RegionSet;
use pinion_types::{RegionId, StoreId};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

/// What an administrator has decided about a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreConfig {
    /// Whether the store keeps its replicas.
    pub state: StoreState,
    /// Where the store stands, and what it is: `zone` and `eu`, for example.
    pub labels: BTreeMap<String, String>,
}

/// Whether a store keeps its replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StoreState {
    /// It keeps them, and gets more.
    #[default]
    Serving,
    /// Its replicas move to other stores, as far as these have space.
    Draining,
    /// It leaves the cluster: like draining, but replicas that no other store can take are given
    /// up.
    Leaving,
    /// It does not belong to the cluster any more.
    Removed,
}

impl fmt::Display for StoreState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Serving => "serving",
            Self::Draining => "draining",
            Self::Leaving => "leaving",
            Self::Removed => "removed",
        })
    }
}

/// What a store says of itself in each heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreStatus {
    /// How many bytes of regions the store could hold: what it has, and what is free on its disk.
    pub capacity_bytes: u64,
    /// How many cores it has.
    pub cores: u32,
    /// How many snapshots it can receive at the same time.
    pub receives_max: u32,
    /// How many snapshots it can send at the same time.
    pub sends_max: u32,
    /// Its disk is full, or it is stopping: it should not lead.
    pub refuses_writes: bool,
    /// Its clock is far from the cluster's time: it should not lead. The store does not say this;
    /// the scheduler's own store finds it out.
    pub has_wrong_clock: bool,
    /// How many stores should keep each region, by its configuration. 0: the regions that it leads
    /// are left to the administrator. `None` if it does not say.
    pub replicas: Option<usize>,
    /// How long its disk has taken for a write of the log since the last heartbeat, on average.
    /// `None` if there was none.
    pub write_time: Option<Duration>,
    /// Each shortage of the store, such as a full disk, and the work that waits for it: texts for
    /// an administrator.
    pub shortages: Vec<String>,
}

/// Whether a store can be relied upon.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Condition {
    /// It has not reported yet to this scheduler.
    #[default]
    Unheard,
    /// It reports.
    Up,
    /// It was away a moment ago, and may go again.
    Suspect,
    /// It has not reported for 10 s. It may come back.
    Disconnected,
    /// It has been away for so long that its replicas are replaced.
    Down,
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unheard => "unheard",
            Self::Up => "up",
            Self::Suspect => "suspect",
            Self::Disconnected => "disconnected",
            Self::Down => "down",
        })
    }
}

/// A store, and what is there by the plan: running operators count as finished.
#[derive(Clone, Debug, Default)]
pub(crate) struct Store {
    pub(crate) config: StoreConfig,
    /// The values of the location labels, the widest failure domain first; empty where it has none.
    pub(crate) location: Vec<String>,
    pub(crate) status: StoreStatus,
    /// Its space by its last report. That in `status` follows only large changes.
    pub(crate) exact_capacity_bytes: u64,
    pub(crate) condition: Condition,
    /// For how long it has not reported.
    pub(crate) silence: Duration,
    pub(crate) suspicion: Backoff,
    /// Its disk is much slower than those of the others.
    pub(crate) is_slow: bool,
    /// While this lasts, the store is not trusted to be fast again.
    pub(crate) slowness: Backoff,
    /// A bit for each of the last heartbeats, the newest lowest: whether it told of a slow disk.
    pub(crate) slow_reports: u8,

    pub(crate) regions: RegionSet,
    pub(crate) led: BTreeSet<RegionId>,
    /// Of its replicas, each with a share for the space that a region takes by itself.
    pub(crate) bytes: u64,
    /// Snapshots that running operators send here, and from here.
    pub(crate) receiving: u32,
    pub(crate) sending: u32,
    pub(crate) load: StoreLoad,
    /// Until when it should report often.
    pub(crate) hurries_until: Duration,

    /// The last heartbeat that was taken in.
    pub(crate) sequence: u64,
    /// Whether all regions that it leads are known.
    pub(crate) has_told_all: bool,
    /// The regions that it leads, by its own reports.
    pub(crate) digest: Digest,

    /// Where the search for a region to give away goes on.
    pub(crate) cursor: RegionId,
    /// Until when the planner takes no regions from here because the store is too full, and no
    /// leaders: it has looked in vain.
    pub(crate) pauses: [Backoff; 2],
}

impl Store {
    /// Whether replicas may stay here.
    pub(crate) fn is_home(&self) -> bool {
        self.config.state == StoreState::Serving && self.condition != Condition::Down
    }

    /// Whether it may lead regions.
    pub(crate) fn is_fit_to_lead(&self) -> bool {
        let StoreStatus { refuses_writes, has_wrong_clock, .. } = self.status;
        self.is_home() && !refuses_writes && !has_wrong_clock && !self.is_slow
    }

    /// Whether it reports. Only then it executes steps.
    pub(crate) fn is_connected(&self) -> bool {
        matches!(self.condition, Condition::Up | Condition::Suspect)
    }

    /// How full the store is, in millionths.
    pub(crate) fn fullness(&self) -> u64 {
        // Before its first heartbeat its space is not known.
        match self.status.capacity_bytes {
            0 => 0,
            capacity => millionths(self.bytes, capacity),
        }
    }

    /// How many leaders it should have, compared with other stores.
    pub(crate) fn weight(&self) -> u64 {
        u64::from(self.status.cores).max(1)
    }

    /// How many leaders it has for its weight, in thousandths.
    pub(crate) fn leader_share(&self) -> u64 {
        self.led.len() as u64 * 1000 / self.weight()
    }
}

/// `part` of `whole`, in millionths.
pub(crate) fn millionths(part: u64, whole: u64) -> u64 {
    let share = u128::from(part) * 1_000_000 / u128::from(whole.max(1));
    u64::try_from(share).unwrap_or(u64::MAX)
}

/// A time that doubles each time that it is needed again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Backoff {
    pub(crate) until: Duration,
    length: Duration,
}

impl Backoff {
    /// Begins at `now`: for `first`, or for twice as long as the last time, if that ended less than
    /// `memory` ago.
    pub(crate) fn begin(
        &mut self,
        now: Duration,
        first: Duration,
        max: Duration,
        memory: Duration,
    ) {
        let again = !self.length.is_zero() && now < self.until + memory;
        self.length = if again { (self.length * 2).min(max) } else { first };
        self.until = now + self.length;
    }

    pub(crate) fn lasts(&self, now: Duration) -> bool {
        now < self.until
    }
}

/// A store as commands show it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreOverview {
    /// The store.
    pub store: StoreId,
    /// What an administrator has decided about it.
    pub config: StoreConfig,
    /// Whether it can be relied upon.
    pub condition: Condition,
    /// Whether its disk is much slower than those of the others.
    pub is_slow: bool,
    /// For how long it has not reported.
    pub silence: Duration,
    /// What it says of itself.
    pub status: StoreStatus,
    /// How many replicas it has, or will have when all operators have ended.
    pub regions: usize,
    /// How many regions it leads, or will lead.
    pub leaders: usize,
    /// The size of its replicas.
    pub bytes: u64,
}
