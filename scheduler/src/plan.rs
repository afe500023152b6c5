//! Plans operators: which regions get another placement, and why.
//!
//! All rules lower one [cost]: a row of numbers, of which the first that differs decides. An
//! operator is planned only if it lowers the cost. So no rule undoes what another one has done, and
//! planning comes to an end.
//!
//! | component | what it counts | what lowers it |
//! | --- | --- | --- |
//! | missing | copies and voters that a region lacks | a new replica |
//! | misplaced | replicas and leaders on stores that are down or to be emptied | a move, a transfer |
//! | overfull | what is over 85 % of a store's space | a move |
//! | isolation | voters of a region that one failure would stop | a move |
//! | extra | replicas that nobody needs | removing one |
//! | scatter | how unevenly regions are spread that an administrator scatters | a move, a transfer |
//! | load | what stores have above the acceptable load | a transfer, a move |
//! | space | how unevenly the stores are filled | a move |
//! | leaders | how unevenly the stores lead regions | a transfer |
//!
//! Nothing searches all regions for defects again and again. A region that changes is examined
//! then, and stands in a list until it is healthy. What cannot be repaired yet is tried again when
//! a store changes, and every 10 s.

mod balance;
mod cost;
mod explain;
mod foresee;
mod load;
mod merge;
mod repair;
mod scatter;
mod targets;

pub use explain::Explanation;
pub use foresee::Change;
pub(crate) use scatter::Groups;
pub use scatter::{ScatterError, Share, Spread};
pub use targets::Rejection;

use crate::rules::Wanted;
use crate::view::{ClusterView, Condition, StoreState};
use pinion_types::small_map::SmallMap;
use pinion_types::{RegionId, StoreId};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Bound;
use std::time::Duration;

/// How often a region is tried again that could not be repaired.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// How long it may take until a plan is made though nothing has changed.
const PLAN_AT_LEAST_EVERY: Duration = Duration::from_secs(1);
/// Regions without a free snapshot slot that one plan looks at, before it leaves the rest.
const BUSY_MAX: usize = 64;
/// What it costs to examine a region, where looking at one store costs 1.
const EXAMINE_WORK: usize = 3;
/// The most voters for which the best isolation is computed.
const VOTERS_MAX: usize = 8;

/// The part of the cost that an operator lowers. The most important comes first.
///
/// Load ranks between `Scatter` and `Space`. Its operators have the reason `Leaders`, or `Space` if
/// they move data: [`ClusterView::reason_of`] tells them apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Component {
    /// A region lacks copies or voters.
    Missing,
    /// A replica or a leader is on a store that is down, or is to be emptied.
    Misplaced,
    /// A store is too full.
    Overfull,
    /// Voters of a region stand closer together than they have to.
    Isolation,
    /// A region has more replicas than it needs.
    Extra,
    /// Regions that an administrator scatters are unevenly spread.
    Scatter,
    /// Stores are unevenly full.
    Space,
    /// Stores lead unevenly many regions.
    Leaders,
}

impl Component {
    /// How many there are.
    pub(crate) const COUNT: usize = 8;

    /// Whether it is only about balance: nothing is wrong with the region.
    pub(crate) fn is_balance(self) -> bool {
        self >= Self::Scatter
    }

    /// How many of a store's snapshot slots operators for this may use: repair all of them, balance
    /// half.
    fn slots(self, all: u32) -> u32 {
        match self {
            Self::Missing | Self::Misplaced => all,
            Self::Overfull | Self::Isolation | Self::Extra => (all.saturating_sub(1)).max(1),
            Self::Scatter | Self::Space | Self::Leaders => (all / 2).max(1),
        }
        .min(all)
    }
}

impl fmt::Display for Component {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Missing => "missing",
            Self::Misplaced => "misplaced",
            Self::Overfull => "overfull",
            Self::Isolation => "isolation",
            Self::Extra => "extra",
            Self::Scatter => "scatter",
            Self::Space => "space",
            Self::Leaders => "leaders",
        })
    }
}

/// What is wrong with a region. The worst comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Defect {
    /// It lacks copies or voters, and has so many voters that are not down.
    Missing {
        /// Voters on stores that are not down.
        voters: usize,
    },
    /// The leader is on a store that is to be emptied, or has a full disk or a wrong clock.
    MisplacedLeader,
    /// A replica is where it should not be.
    Misplaced,
    /// Its voters stand closer together than they have to.
    Isolation,
    /// It has more replicas than it needs.
    Extra,
}

impl fmt::Display for Defect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing { voters } => write!(f, "lacks replicas, {voters} voters are there"),
            Self::MisplacedLeader => f.write_str(
                "is led by a store that is full or is to be emptied, or against its rule",
            ),
            Self::Misplaced => {
                f.write_str("is on a store that is down or is to be emptied, or against its rule")
            }
            Self::Isolation => f.write_str("has voters in one place"),
            Self::Extra => f.write_str("has more replicas than it needs"),
        }
    }
}

impl Defect {
    /// What an operator against it improves.
    pub(crate) fn component(self) -> Component {
        match self {
            Self::Missing { .. } => Component::Missing,
            Self::MisplacedLeader | Self::Misplaced => Component::Misplaced,
            Self::Isolation => Component::Isolation,
            Self::Extra => Component::Extra,
        }
    }
}

/// What the planner remembers from one plan to the next.
#[derive(Clone, Debug, Default)]
pub(crate) struct Search {
    /// Regions with a defect that can be tried now.
    defects: BTreeSet<(Defect, RegionId)>,
    /// Regions whose defect could not be repaired, and when that was.
    parked: BTreeSet<(Duration, RegionId)>,
    /// What was parked until then is tried again at once.
    woken: Option<Duration>,
    /// All regions after this one have to be examined.
    all_after: Option<Bound<RegionId>>,
    /// The same for the regions of single stores.
    stores_after: SmallMap<StoreId, RegionId>,
    /// What the stores allow at best: for regions without a rule, and then for each rule.
    best: Vec<BestIsolation>,
    /// The stores have changed since `best` was computed.
    has_new_domains: bool,
    /// Something has changed since the last plan.
    has_news: bool,
    /// When the last plan was.
    planned: Duration,
    /// Between these failure domains no region could be moved for space, until then.
    closed: BTreeMap<(String, String), Duration>,
}

/// What the stores allow at best.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BestIsolation {
    /// How many stores can keep replicas.
    pub(crate) homes: usize,
    /// The least cost of isolation that so many voters can have.
    pub(crate) isolation_least: [u64; VOTERS_MAX],
}

impl Search {
    /// What the stores allow at best for a region.
    pub(crate) fn best(&self, wanted: Wanted) -> BestIsolation {
        let index = wanted.rule.map_or(0, |rule| rule + 1);
        self.best.get(index).copied().unwrap_or_default()
    }

    /// A region, a store or a setting has changed.
    pub(crate) fn note_news(&mut self) {
        self.has_news = true;
    }

    /// Lets all regions be examined again, a few in each plan.
    pub(crate) fn examine_all(&mut self) {
        self.all_after = Some(Bound::Unbounded);
    }

    /// Forgets a region that is gone.
    pub(crate) fn forget(&mut self, region: RegionId, defect: Option<Defect>) {
        if let Some(defect) = defect {
            self.defects.remove(&(defect, region));
        }
    }
}

/// One call of [`ClusterView::plan`].
struct Planner<'a> {
    view: &'a mut ClusterView,
    now: Duration,
    /// The stores that belong to the cluster, the emptiest first.
    by_fullness: Vec<StoreId>,
    /// Stores that were looked at.
    work: usize,
    /// The work after which the present part has to end.
    limit: usize,
    /// How many operators were planned.
    planned: usize,
}

/// What a planner does with part of its time.
type Part<'a> = fn(&mut Planner<'a>);

impl ClusterView {
    /// Plans operators. Returns whether there may be more to plan at once.
    ///
    /// `budget` limits how long it takes: it is the number of stores that may be looked at.
    pub fn plan(&mut self, now: Duration, budget: usize) -> bool {
        if self.settings.replicas == 0 || !self.is_complete(now) {
            return false;
        }
        // What was put off may be due, though nothing has changed.
        let is_due = now.saturating_sub(self.search.planned) >= PLAN_AT_LEAST_EVERY;
        if !self.search.has_news && !is_due {
            return false;
        }
        self.search.planned = now;
        // Finding the best isolation looks at each store once for each voter.
        let work = if self.search.has_new_domains { self.stores.len() * VOTERS_MAX } else { 0 };
        let work = work.min(budget / 2);
        self.find_best_isolations();
        self.level_loads();
        let mut by_fullness: Vec<_> = self
            .stores
            .iter()
            .filter(|(_, store)| store.config.state != StoreState::Removed)
            .map(|(id, store)| (store.fullness(), *id))
            .collect();
        by_fullness.sort_unstable();
        let by_fullness = by_fullness.into_iter().map(|(_, id)| id).collect();
        let mut planner = Planner { view: self, now, by_fullness, work, limit: 0, planned: 0 };
        let parts: [Part<'_>; 7] = [
            Planner::examine,
            Planner::repair_regions,
            Planner::relieve_full_stores,
            Planner::scatter,
            Planner::balance_load,
            Planner::balance_space,
            Planner::balance_leaders,
        ];
        let mut has_more = false;
        for part in parts {
            // No part may use more than half of what is left, so that none starves those after it.
            planner.limit = planner.work + budget.saturating_sub(planner.work).div_ceil(2);
            part(&mut planner);
            has_more |= planner.is_spent();
        }
        let has_more = has_more || planner.planned > 0;
        self.search.has_news = has_more;
        has_more
    }

    /// Notes what is wrong with a region now.
    pub(crate) fn examine(&mut self, region: RegionId) {
        // The first plan finds out what the stores allow, and then examines all regions.
        if self.search.best.is_empty() {
            return;
        }
        let defect = match self.operators.get(region) {
            Some(_) => None,
            None => self.defect_of(region),
        };
        let Some(placed) = self.placed.get_mut(&region) else { return };
        let before = std::mem::replace(&mut placed.defect, defect);
        if before != defect {
            self.search.forget(region, before);
            if let Some(defect) = defect {
                self.search.defects.insert((defect, region));
            }
        }
    }

    /// Lets the regions of a store be examined again: its condition has changed.
    pub(crate) fn examine_store(&mut self, store: StoreId) {
        // A region that comes to the store later is examined when it comes.
        if self.stores.get(&store).is_some_and(|there| !there.regions.is_empty()) {
            self.search.stores_after.insert(store, RegionId(0));
        }
    }

    /// Something about the stores has changed: what could not be repaired may be possible now.
    pub(crate) fn stores_changed(&mut self) {
        self.search.note_news();
        self.search.woken = self.search.parked.last().map(|(parked, _)| *parked);
        self.search.closed.clear();
        self.search.has_new_domains = true;
    }

    /// What the stores allow at best: for regions without a rule, and then for each rule.
    fn all_best_isolations(&self) -> Vec<BestIsolation> {
        let rules = std::iter::once(None).chain((0..self.rules.len()).map(Some));
        let wanted = rules.map(|rule| Wanted { replicas: 0, voters: 0, rule });
        wanted.map(|wanted| self.best_isolation(wanted)).collect()
    }

    /// If the stores have changed, ends their pauses and finds out what they allow at best.
    fn find_best_isolations(&mut self) {
        if std::mem::take(&mut self.search.has_new_domains) {
            for store in self.stores.values_mut() {
                store.pauses = Default::default();
            }
            let best = self.all_best_isolations();
            if best != self.search.best {
                self.search.best = best;
                self.search.examine_all();
            }
        }
    }
}

impl Planner<'_> {
    fn is_spent(&self) -> bool {
        self.work >= self.limit
    }

    /// Examines regions again, if stores have changed.
    fn examine(&mut self) {
        while let Some(store) = self.unexamined_down_store() {
            if self.is_spent() {
                return;
            }
            self.examine_regions_of(store);
        }
        while let Some(after) = self.view.search.all_after {
            if self.is_spent() {
                return;
            }
            let next = self.view.placed.range((after, Bound::Unbounded)).next();
            let next = next.map(|(region, _)| *region);
            self.view.search.all_after = next.map(Bound::Excluded);
            self.examine_one(next);
        }
        while let Some(&store) = self.view.search.stores_after.keys().next() {
            if self.is_spent() {
                return;
            }
            self.examine_regions_of(store);
        }
        while let Some(&(parked, region)) = self.view.search.parked.first() {
            let is_woken = self.view.search.woken.is_some_and(|woken| parked <= woken);
            if self.is_spent() || !(is_woken || parked + RETRY_AFTER <= self.now) {
                return;
            }
            self.view.search.parked.pop_first();
            // Its defect is noted, but may not be in the list.
            if let Some(placed) = self.view.placed.get_mut(&region) {
                let defect = placed.defect.take();
                self.view.search.forget(region, defect);
            }
            self.examine_one(Some(region));
        }
        self.view.search.woken = None;
    }

    /// A store that is down and has regions that were not examined since.
    fn unexamined_down_store(&self) -> Option<StoreId> {
        let mut waiting = self.view.search.stores_after.keys().copied();
        waiting.find(|id| self.view.stores[id].condition == Condition::Down)
    }

    /// Goes on to examine the regions of a store, as far as the budget allows.
    fn examine_regions_of(&mut self, store: StoreId) {
        while !self.is_spent()
            && let Some(&from) = self.view.search.stores_after.get(&store)
        {
            let next = self.view.stores[&store].regions.iter_from(from).next().copied();
            match next {
                Some(region) => {
                    self.view.search.stores_after.insert(store, RegionId(region.0 + 1));
                    self.examine_one(Some(region));
                }
                None => drop(self.view.search.stores_after.remove(&store)),
            }
        }
    }

    fn examine_one(&mut self, region: Option<RegionId>) {
        self.work += EXAMINE_WORK;
        if let Some(region) = region {
            self.view.examine(region);
        }
    }

    /// Plans operators for regions with a defect, the worst first.
    fn repair_regions(&mut self) {
        let mut busy = 0;
        // Which regions have the fewest voters is known only when all that lost one are examined.
        let mut after = match self.unexamined_down_store() {
            Some(_) => Bound::Included((Defect::MisplacedLeader, RegionId(0))),
            None => Bound::Unbounded,
        };
        // For each leader, the worst defect that waits for snapshot slots. Such a region may need
        // two slots at once, so regions with more voters must not take each one that becomes free.
        let mut waiting = SmallMap::new();
        while !self.is_spent() && busy < BUSY_MAX {
            let next = self.view.search.defects.range((after, Bound::Unbounded)).next().copied();
            let Some((defect, region)) = next else { return };
            after = Bound::Excluded((defect, region));
            self.work += EXAMINE_WORK;
            let leader = self.view.region(region).and_then(|report| report.leader);
            let overtakes = waiting.get(&leader).is_some_and(|worst| *worst < defect);
            if overtakes && defect.component() == Component::Missing {
                continue;
            }
            match self.repair(region, defect) {
                Ok(goal) => self.begin(region, defect.component(), goal),
                Err(targets::NoTarget::Busy) => {
                    busy += 1;
                    waiting.entry(leader).or_insert(defect);
                }
                Err(targets::NoTarget::Nowhere) => {
                    self.view.search.defects.remove(&(defect, region));
                    self.view.search.parked.insert((self.now, region));
                }
            }
        }
    }

    fn begin(&mut self, region: RegionId, reason: Component, goal: crate::placement::Placement) {
        self.planned += 1;
        self.view.begin_operator(region, reason, goal, self.now);
    }
}

#[cfg(test)]
mod tests;
