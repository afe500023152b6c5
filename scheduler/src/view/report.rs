//! How heartbeats and regions are taken in.

use super::{ClusterView, Store, StoreState, StoreStatus, edges_of};
use crate::load::{LoadReport, SplitPolicy};
use crate::operator::{OperatorResult, Step};
use crate::placement::Placement;
use pinion_types::{Epoch, HasRegion, PeerId, Region, RegionId, StoreId, Term};
use std::time::Duration;

/// Regions that [`ClusterView::hear_part`] takes in at once. Each takes a few microseconds.
const PART_REGIONS_MAX: usize = 32;

/// A region as its leader has reported it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegionReport {
    /// Id, range, epoch, peers.
    pub region: Region,
    /// The store that leads it; `None` if it has said that it does so no more.
    pub leader: Option<StoreId>,
    /// The leader's term.
    pub term: Term,
    /// The size of the data, roughly.
    pub bytes: u64,
    /// How many keys there are, roughly.
    pub keys: u64,
    /// Peers that lag behind or wait for a snapshot.
    pub pending: Vec<PeerId>,
}

impl HasRegion for RegionReport {
    fn region(&self) -> &Region {
        &self.region
    }

    fn revision(&self) -> u64 {
        self.term.0
    }
}

/// A report that is older than what the scheduler knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the report of region {0} is outdated")]
pub(crate) struct StaleRegion(pub RegionId);

/// What a store sends once a second, and when something has changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Heartbeat {
    /// The sender.
    pub store: StoreId,
    /// What it says of itself.
    pub status: StoreStatus,
    /// Each heartbeat has a larger number than those before.
    pub sequence: u64,
    /// The heartbeat after which `regions` have changed. 0 if these are all regions, from the first
    /// on.
    pub previous: u64,
    /// Regions that the store leads and that have changed.
    pub regions: Vec<RegionReport>,
    /// Regions that it leads no more.
    pub no_longer_led: Vec<RegionId>,
    /// Whether there is more to tell, in the next heartbeat.
    pub has_more: bool,
    /// All regions that the store leads.
    pub digest: Digest,
    /// The store's load, if it was measured since the last heartbeat. The receiver passes it to
    /// [`ClusterView::hear_load`].
    pub load: Option<LoadReport>,
}

impl Heartbeat {
    /// Whether the view has everything that this heartbeat builds on.
    fn follows(&self, store: &Store) -> bool {
        self.previous == 0 || self.previous == store.sequence
    }
}

/// The kind of report that the store must send next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextReport {
    /// Only the regions that have changed.
    Changes,
    /// All regions, because a report was lost.
    Full,
}

/// The answer to a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeartbeatReply {
    /// The kind of the store's next report.
    pub next_report: NextReport,
    /// What to do with the regions that the store leads.
    pub steps: Vec<Step>,
    /// The store logs calls that take longer; none if this is 0.
    pub slow_call_after: Duration,
    /// Whether the store should report again soon.
    pub is_hurried: bool,
    /// Which regions the store may split by load.
    pub policy: SplitPolicy,
    /// The stores that are down.
    pub down: Vec<StoreId>,
}

/// Why a heartbeat is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HeartbeatError {
    /// The store is not in the cluster metadata.
    #[error("there is no store {0} in this cluster")]
    Unknown(StoreId),
    /// The store was removed, and its replicas were replaced.
    #[error(
        "store {0} was removed from this cluster, and its replicas were replaced; start it with an \
         empty directory and --join"
    )]
    Removed(StoreId),
}

/// Tells whether two sets of regions are the same, with high probability.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Digest {
    /// How many regions there are.
    pub regions: u64,
    /// The sum of a hash of each region's id and epoch.
    pub sum: u64,
}

impl Digest {
    /// Adds a region.
    pub fn add(&mut self, region: RegionId, epoch: Epoch) {
        self.regions = self.regions.wrapping_add(1);
        self.sum = self.sum.wrapping_add(hash(region, epoch));
    }

    /// Takes a region out that was added.
    pub fn remove(&mut self, region: RegionId, epoch: Epoch) {
        self.regions = self.regions.wrapping_sub(1);
        self.sum = self.sum.wrapping_sub(hash(region, epoch));
    }

    /// Adds all regions of another set.
    pub fn merge(&mut self, other: Self) {
        self.regions = self.regions.wrapping_add(other.regions);
        self.sum = self.sum.wrapping_add(other.sum);
    }
}

/// Stores of different versions compare digests, so this hash never changes: three rounds of
/// SplitMix64.
fn hash(region: RegionId, epoch: Epoch) -> u64 {
    [region.0, epoch.conf_ver, epoch.version].into_iter().fold(0_u64, |hash, part| {
        let mut mixed = hash.wrapping_add(part).wrapping_add(0x9E37_79B9_7F4A_7C15);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    })
}

impl ClusterView {
    /// Takes in the first regions of a long heartbeat, and leaves the rest in `heartbeat`. The
    /// caller lets other tasks run and calls again. Returns `false` and changes nothing if the rest
    /// is short or will be refused: the caller then passes it to [`Self::hear`].
    pub fn hear_part(&mut self, heartbeat: &mut Heartbeat, now: Duration) -> bool {
        let is_accepted =
            |store: &Store| store.config.state != StoreState::Removed && heartbeat.follows(store);
        let has_part = heartbeat.regions.len() > PART_REGIONS_MAX
            && self.stores.get(&heartbeat.store).is_some_and(is_accepted);
        if has_part {
            self.take_regions(heartbeat, PART_REGIONS_MAX, now);
            // If another heartbeat of the store is taken in first, the rest no longer follows.
            heartbeat.previous = heartbeat.sequence;
        }
        has_part
    }

    /// Takes in a heartbeat.
    ///
    /// # Errors
    /// If the sender is no store of the cluster. Nothing has changed then.
    pub fn hear(
        &mut self,
        mut heartbeat: Heartbeat,
        now: Duration,
    ) -> Result<NextReport, HeartbeatError> {
        let id = heartbeat.store;
        let store = self.stores.get(&id).ok_or(HeartbeatError::Unknown(id))?;
        if store.config.state == StoreState::Removed {
            return Err(HeartbeatError::Removed(id));
        }
        let follows = heartbeat.follows(store);
        // A late or doubled heartbeat must not replace a newer status.
        if follows || heartbeat.sequence > store.sequence {
            self.store_reported(id, std::mem::take(&mut heartbeat.status), now);
        }
        if !follows {
            return Ok(NextReport::Full);
        }
        let count = heartbeat.regions.len();
        self.take_regions(&mut heartbeat, count, now);
        let store = self.stores.get_mut(&id).expect("it was there");
        if heartbeat.has_more {
            return Ok(NextReport::Changes);
        }
        store.has_told_all = store.digest == heartbeat.digest;
        Ok(if store.has_told_all { NextReport::Changes } else { NextReport::Full })
    }

    /// Takes the regions that the store no longer leads out of a heartbeat, and `count` reports.
    fn take_regions(&mut self, heartbeat: &mut Heartbeat, count: usize, now: Duration) {
        let id = heartbeat.store;
        let store = self.stores.get_mut(&id).expect("the caller has looked");
        store.sequence = heartbeat.sequence;
        if heartbeat.previous == 0 {
            store.has_told_all = false;
            self.forget_led(id);
        }
        for region in heartbeat.no_longer_led.drain(..) {
            self.leader_gone(id, region);
        }
        for report in heartbeat.regions.drain(..count) {
            // An outdated report is no error: the region may have a new leader, which was faster.
            let _ = self.report_region(RegionReport { leader: Some(id), ..report }, now);
        }
    }

    /// Takes in what a leader says of its region.
    ///
    /// # Errors
    /// If something newer is known of the region or of a part of its range, or if the range has no
    /// keys. Nothing has changed then.
    pub(crate) fn report_region(
        &mut self,
        report: RegionReport,
        now: Duration,
    ) -> Result<(), StaleRegion> {
        let id = report.region.id;
        if let Some(known) = self.reported.get(id)
            && (report.region.epoch.is_stale(known.region.epoch) || report.term < known.term)
        {
            return Err(StaleRegion(id));
        }
        // A range without keys would break the order of the map.
        if !report.region.contains(&report.region.start) {
            return Err(StaleRegion(id));
        }
        let version = report.region.epoch.version;
        let mut displaced = Vec::new();
        for other in self.reported.overlapping(&report.region) {
            if other.region.id != id {
                if other.region.epoch.version > version {
                    return Err(StaleRegion(id));
                }
                displaced.push(other.region.id);
            }
        }
        for other in displaced {
            self.displace(other, now);
        }
        match self.reported.remove(id) {
            Some(old) => {
                self.edges ^= edges_of(&old.region);
                self.count_reported(&old, false);
                self.operators.leader_changes(id, old.leader, report.leader);
            }
            None => self.hold_part(id, &report.region.start),
        }
        self.edges ^= edges_of(&report.region);
        self.count_reported(&report, true);
        let actual = Placement::of(&report.region, report.leader);
        let (bytes, is_joint) = (report.bytes, report.region.is_joint());
        let report = Box::new(report);
        if !self.groups.is_empty() {
            let placement = self.placed.get(&id).map(|placed| placed.placement.clone());
            self.groups.sort(&report.region, &placement.unwrap_or_default());
        }
        let inserted = self.reported.insert(report);
        assert!(inserted, "the newer regions were looked for");
        let is_held = self.held.get(&id).is_some_and(|held| held.until > now);
        match self.operators.get(id) {
            Some(operator) if operator.version != version => {
                self.end_operator(id, OperatorResult::RegionChanged, now);
            }
            Some(operator) if operator.goal == actual && !is_joint => {
                self.end_operator(id, OperatorResult::Done, now);
            }
            // It was planned before the administrator's change was reported, and would undo it.
            Some(operator) if is_held && !actual.is_between(&operator.from, &operator.goal) => {
                self.end_operator(id, OperatorResult::Canceled, now);
            }
            Some(operator) => {
                let goal = operator.goal.clone();
                self.place(id, &goal, bytes);
            }
            None => self.place(id, &actual, bytes),
        }
        self.examine(id);
        Ok(())
    }

    /// Notes that a store leads a region no more. The next leader will report it.
    fn leader_gone(&mut self, store: StoreId, region: RegionId) {
        let Some(report) = self.region(region).filter(|known| known.leader == Some(store)) else {
            return;
        };
        let without = RegionReport { leader: None, ..report.clone() };
        let old = self.reported.remove(region).expect("it was there");
        self.count_reported(&old, false);
        self.operators.leader_changes(region, old.leader, None);
        self.reported.insert(Box::new(without));
        if self.operators.get(region).is_none() {
            let (actual, bytes) = (self.actual(region), old.bytes);
            self.place(region, &actual, bytes);
        }
    }

    /// Forgets which regions a store leads: it is about to tell all of them.
    fn forget_led(&mut self, store: StoreId) {
        let Some(there) = self.stores.get(&store).filter(|there| there.digest != Digest::default())
        else {
            return;
        };
        // A running operator may be about to move the leadership elsewhere.
        let led = there.led.iter().copied().chain(self.operators.of_leader(store));
        let led: Vec<RegionId> = led.collect();
        for region in led {
            self.leader_gone(store, region);
        }
    }

    /// Notes that a store reports, and what it says of itself.
    fn store_reported(&mut self, id: StoreId, status: StoreStatus, now: Duration) {
        let store = self.stores.get_mut(&id).expect("the caller has looked");
        let (replicas, cores) = (status.replicas, status.cores);
        let (capacity_bytes, refuses_writes) = (status.capacity_bytes, status.refuses_writes);
        let has_wrong_clock = status.has_wrong_clock;
        let old = std::mem::replace(&mut store.status, status);
        let silence = std::mem::take(&mut store.silence);
        if old.capacity_bytes.abs_diff(capacity_bytes) < old.capacity_bytes / 16 {
            // Free space varies all the time, and small changes mean nothing.
            store.status.capacity_bytes = old.capacity_bytes;
        }
        store.exact_capacity_bytes = capacity_bytes;
        let has_grown = store.status.capacity_bytes > old.capacity_bytes;
        let was = store.condition;
        self.came_back(id, silence, now);
        self.judge_speed(id, now);
        let is = self.stores[&id].condition;
        if old.replicas != replicas {
            self.set_settings(self.settings.clone());
        }
        if old.refuses_writes != refuses_writes || old.has_wrong_clock != has_wrong_clock {
            self.examine_store(id);
            self.stores_changed();
        } else if has_grown {
            self.stores_changed();
        }
        if was != is || old.cores != cores {
            self.condition_changed(id, was, is, now);
        }
    }
}
