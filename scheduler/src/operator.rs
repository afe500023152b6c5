//! Operators: changes of a region's placement that are under way.
//!
//! An operator says where the replicas of a region are to be. Each heartbeat of the region's leader
//! shows how far it has come, and the answer has the next step. A step that arrives twice, or at a
//! leader that was replaced, does no harm.

use crate::placement::{Placement, StepKind};
use crate::plan::Component;
use crate::view::ClusterView;
use pinion_types::{Epoch, RegionId, StoreId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::time::Duration;

/// How long an operator may take that moves no data.
const STEPS_MAX: Duration = Duration::from_secs(15);
/// How long a new replica may take besides its data, and how slow the data may come, in bytes a
/// second.
const REPLICA_MAX: Duration = Duration::from_secs(30);
const SLOWEST_BYTES_PER_S: u64 = 25 << 20;
/// How long a region is not moved for balance again, the first time and at most, and how long this
/// is remembered.
const COOLDOWN: Duration = Duration::from_secs(30);
const COOLDOWN_MAX: Duration = Duration::from_hours(1);
const COOLDOWN_MEMORY: Duration = Duration::from_mins(10);
/// A scattered region up to this size takes no snapshot slot: its snapshot lasts for a small part
/// of its operator, which mostly waits for round trips.
pub(crate) const SMALL_REGION_BYTES: u64 = 1 << 20;
/// How many ended operators are remembered.
const ENDED_MAX: usize = 1000;

/// A change of a region's placement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operator {
    /// The region.
    pub region: RegionId,
    /// What becomes better.
    pub reason: Component,
    /// The region's placement when the operator began.
    pub from: Placement,
    /// The placement that the operator leads to.
    pub goal: Placement,
    /// When the operator was planned.
    pub begun: Duration,
    /// When it is given up.
    pub deadline: Duration,
    /// How many bytes each new replica gets.
    pub bytes: u64,
    /// The version of the region's range. After a split, the operator ends.
    pub version: u64,
}

/// How an operator ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperatorResult {
    /// The region is where it should be.
    Done,
    /// It took too long.
    TimedOut,
    /// The region was split, or another one has its range.
    RegionChanged,
    /// A store that was to get something is lost, or is to go.
    StoreLost(StoreId),
    /// The store whose replica was to be replaced is back.
    NotNeeded,
    /// An administrator has canceled it.
    Canceled,
}

impl fmt::Display for OperatorResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done => f.write_str("done"),
            Self::TimedOut => f.write_str("timed out"),
            Self::RegionChanged => f.write_str("the region was split"),
            Self::StoreLost(store) => write!(f, "store {store} is lost or is to go"),
            Self::NotNeeded => f.write_str("the lost store is back"),
            Self::Canceled => f.write_str("canceled"),
        }
    }
}

/// An operator that has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndedOperator {
    /// The operator.
    pub operator: Operator,
    /// How it ended.
    pub result: OperatorResult,
    /// When.
    pub ended: Duration,
}

/// What the leader of a region is to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The region.
    pub region: RegionId,
    /// The epoch of the region for which the step was planned. In another one, the leader refuses.
    pub epoch: Epoch,
    /// What to do.
    pub kind: StepKind,
}

/// The running operators, at most one for each region, and those that have ended.
#[derive(Clone, Debug, Default)]
pub(crate) struct Operators {
    running: BTreeMap<RegionId, Operator>,
    /// The regions with an operator by the stores that lead them.
    by_leader: BTreeSet<(StoreId, RegionId)>,
    ended: VecDeque<EndedOperator>,
    /// The purposes that [`Component`] has no name for, by the operators' regions and beginnings.
    purposes: BTreeMap<(RegionId, Duration), &'static str>,
    /// How many have begun, and how many have ended.
    begun: u64,
    ended_count: u64,
}

impl Operator {
    /// The stores that get a replica.
    pub(crate) fn newcomers(&self) -> impl Iterator<Item = StoreId> + '_ {
        self.goal.stores().filter(|store| !self.from.has(*store))
    }

    /// Whether the operator counts against the snapshot slots of its stores.
    fn takes_slots(&self) -> bool {
        self.reason != Component::Scatter || self.bytes > SMALL_REGION_BYTES
    }

    /// Whether the operator replaces what was lost, or is to go.
    pub(crate) fn is_repair(&self) -> bool {
        self.reason <= Component::Misplaced
    }
}

impl Operators {
    pub(crate) fn get(&self, region: RegionId) -> Option<&Operator> {
        self.running.get(&region)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Operator> {
        self.running.values()
    }

    /// The regions with an operator that a store leads.
    pub(crate) fn of_leader(&self, store: StoreId) -> impl Iterator<Item = RegionId> + '_ {
        let of_store = (store, RegionId(0))..=(store, RegionId(u64::MAX));
        self.by_leader.range(of_store).map(|(_, region)| *region)
    }

    /// Notes that the operator which has just begun moves load.
    pub(crate) fn set_for_load(&mut self, region: RegionId, begun: Duration) {
        self.set_purpose(region, begun, "load");
    }

    pub(crate) fn set_purpose(&mut self, region: RegionId, begun: Duration, purpose: &'static str) {
        self.purposes.insert((region, begun), purpose);
    }

    /// A region has another leader now.
    pub(crate) fn leader_changes(
        &mut self,
        region: RegionId,
        before: Option<StoreId>,
        now: Option<StoreId>,
    ) {
        if before != now && self.running.contains_key(&region) {
            if let Some(before) = before {
                self.by_leader.remove(&(before, region));
            }
            if let Some(now) = now {
                self.by_leader.insert((now, region));
            }
        }
    }
}

impl ClusterView {
    /// The operators that run, in the order of their regions.
    pub fn operators(&self) -> impl Iterator<Item = &Operator> {
        self.operators.iter()
    }

    /// Why an operator was planned, for people: its component, `load` or `merge`.
    pub fn reason_of(&self, operator: &Operator) -> String {
        let purpose = self.operators.purposes.get(&(operator.region, operator.begun));
        purpose.map_or_else(|| operator.reason.to_string(), ToString::to_string)
    }

    /// How many operators have begun since the scheduler began.
    pub fn operators_begun(&self) -> u64 {
        self.operators.begun
    }

    /// How many operators have ended since the scheduler began.
    pub fn operators_ended(&self) -> u64 {
        self.operators.ended_count
    }

    /// The last operators that have ended, the latest first.
    pub fn ended_operators(&self) -> impl Iterator<Item = &EndedOperator> {
        self.operators.ended.iter().rev()
    }

    /// What a store is to do now with the regions that it leads.
    pub fn steps_for(&self, store: StoreId) -> Vec<Step> {
        let step = |region| {
            let goal = &self.operators.get(region)?.goal;
            let epoch = self.reported.get(region)?.region.epoch;
            let kind = self.actual(region).next_step(goal)?;
            Some(Step { region, epoch, kind })
        };
        self.operators.of_leader(store).filter_map(step).collect()
    }

    /// Cancels the operator of a region. Returns whether there was one.
    pub fn cancel_operator(&mut self, region: RegionId, now: Duration) -> bool {
        let is_there = self.operators.get(region).is_some();
        self.end_operator(region, OperatorResult::Canceled, now);
        is_there
    }

    /// Begins to move a region to `goal`.
    pub(crate) fn begin_operator(
        &mut self,
        region: RegionId,
        reason: Component,
        goal: Placement,
        now: Duration,
    ) {
        let report = &self.reported.get(region).expect("the region is known");
        let (bytes, version) = (report.bytes, report.region.epoch.version);
        let (from, leader) = (Placement::of(&report.region, report.leader), report.leader);
        let mut operator = Operator {
            region,
            reason,
            from,
            goal,
            begun: now,
            deadline: now + STEPS_MAX,
            bytes,
            version,
        };
        let newcomers: Vec<StoreId> = operator.newcomers().collect();
        if !newcomers.is_empty() {
            operator.deadline += REPLICA_MAX + Duration::from_secs(bytes / SLOWEST_BYTES_PER_S);
        }
        self.book_load(region, &operator.from, &operator.goal);
        for store in leader.into_iter().chain(operator.goal.leader()) {
            self.hurry(store, now);
        }
        for newcomer in newcomers.iter().filter(|_| operator.takes_slots()) {
            self.count_snapshot(leader, *newcomer, true);
        }
        if let Some(leader) = leader {
            self.operators.by_leader.insert((leader, region));
        }
        self.place(region, &operator.goal, bytes);
        self.operators.begun += 1;
        let before = self.operators.running.insert(region, operator);
        assert!(before.is_none(), "region {region} has an operator already");
        self.examine(region);
    }

    /// Ends the operator of a region, if it has one.
    pub(crate) fn end_operator(&mut self, region: RegionId, result: OperatorResult, now: Duration) {
        let Some(operator) = self.operators.running.remove(&region) else { return };
        let newcomers: Vec<StoreId> = operator.newcomers().collect();
        for newcomer in newcomers.into_iter().filter(|_| operator.takes_slots()) {
            self.count_snapshot(operator.from.leader(), newcomer, false);
        }
        for store in operator.from.stores().chain(operator.newcomers()) {
            self.settle_load(region, store, result == OperatorResult::Done);
        }
        let report = self.reported.get(region);
        if let Some(leader) = report.and_then(|report| report.leader) {
            self.operators.by_leader.remove(&(leader, region));
        }
        if let Some(bytes) = report.map(|report| report.bytes) {
            let actual = self.actual(region);
            self.place(region, &actual, bytes);
        }
        // A region that is being scattered may move again at once: the group ends with a cooldown.
        let is_balance = operator.reason.is_balance() && operator.reason != Component::Scatter;
        if is_balance || result != OperatorResult::Done {
            self.cool_down(region, now);
        }
        self.examine(region);
        // Its snapshot slots are free for the next operator.
        self.search.note_news();
        self.operators.ended_count += 1;
        if self.operators.ended.len() == ENDED_MAX
            && let Some(oldest) = self.operators.ended.pop_front()
        {
            self.operators.purposes.remove(&(oldest.operator.region, oldest.operator.begun));
        }
        self.operators.ended.push_back(EndedOperator { operator, result, ended: now });
    }

    /// Leaves a region where it is for a while, unless something is wrong with it.
    pub(crate) fn cool_down(&mut self, region: RegionId, now: Duration) {
        if let Some(placed) = self.placed.get_mut(&region) {
            placed.cooldown.begin(now, COOLDOWN, COOLDOWN_MAX, COOLDOWN_MEMORY);
        }
    }

    /// Ends the operators whose time is over.
    pub(crate) fn expire_operators(&mut self, now: Duration) {
        let late = self.operators.iter().filter(|operator| operator.deadline <= now);
        let late: Vec<RegionId> = late.map(|operator| operator.region).collect();
        for region in late {
            self.end_operator(region, OperatorResult::TimedOut, now);
        }
    }

    /// Counts a snapshot to those under way, or takes it from them.
    fn count_snapshot(&mut self, from: Option<StoreId>, to: StoreId, begins: bool) {
        let count = |slots: &mut u32| *slots = if begins { *slots + 1 } else { *slots - 1 };
        if let Some(receiver) = self.stores.get_mut(&to) {
            count(&mut receiver.receiving);
        }
        if let Some(sender) = from.and_then(|from| self.stores.get_mut(&from)) {
            count(&mut sender.sending);
        }
    }
}
