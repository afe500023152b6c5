//! Which stores can be relied upon, judged by how long they have been silent.
//!
//! | silence | condition | what follows |
//! | --- | --- | --- |
//! | 10 s | disconnected | the store gets nothing, and operators towards it end |
//! | `store_down_after` | down | its replicas are replaced |
//! | back after 3 s or more | suspect, for 30 s | it gets nothing for balance |
//!
//! Stores that fell silent together, all of one failure domain or a third of the cluster, are down
//! only after `domain_down_after`.
//!
//! A store whose disk is much slower than those of the others leads nothing, and gets nothing.

use super::{ClusterView, Condition, StoreConfig, StoreState, store::Store};
use crate::operator::OperatorResult;
use crate::settings::Settings;
use pinion_types::{RegionId, StoreId};
use std::time::Duration;

/// Without a heartbeat for so long, a store is disconnected.
const DISCONNECTED_AFTER: Duration = Duration::from_secs(10);
/// A store that was silent for so long and returns may go again.
const SUSPECT_AFTER: Duration = Duration::from_secs(3);
/// How long a store that returned is suspect: the first time, at most, and for how long this is
/// remembered.
const SUSPECT_FOR: Duration = Duration::from_secs(30);
const SUSPECT_FOR_MAX: Duration = Duration::from_hours(8);
const SUSPECT_MEMORY: Duration = Duration::from_hours(1);
/// Stores that fell silent within this time may have a common cause.
const TOGETHER: Duration = Duration::from_mins(1);
/// A disk is slow if a write takes so long, and so many times as long as on most other stores, in
/// three of five heartbeats.
pub const SLOW_WRITE: Duration = Duration::from_millis(20);
const SLOW_TIMES: u32 = 10;
const SLOW_REPORTS: u32 = 3;
const REPORTS_MASK: u8 = 0b1_1111;
/// One store in so many may count as slow, but always one. More have a common cause.
const SLOW_SHARE: usize = 10;
/// The most time that one call adds to the silence of stores. A scheduler that was paused has heard
/// nobody, and must not take all stores for dead.
const PASSED_MAX: Duration = Duration::from_secs(1);

impl Store {
    /// Notes where the store stands, by these labels.
    pub(crate) fn locate(&mut self, labels: &[String]) {
        let value = |label| self.config.labels.get(label).cloned().unwrap_or_default();
        self.location = labels.iter().map(value).collect();
    }
}

impl ClusterView {
    /// Notes what administrators have decided about a store. A store that the view does not know is
    /// new.
    pub fn configure_store(&mut self, id: StoreId, config: StoreConfig, now: Duration) {
        let is_new = !self.stores.contains_key(&id);
        let store = self.stores.get_or_add(id);
        if !is_new && store.config == config && !store.location.is_empty() {
            return;
        }
        let state = std::mem::replace(&mut store.config, config).state;
        store.locate(&self.settings.location_labels);
        if store.config.state != state && store.config.state != StoreState::Serving {
            self.end_operators_to(id, now);
        }
        self.examine_store(id);
        self.stores_changed();
    }

    /// Whether the view has a store.
    pub fn has_store(&self, id: StoreId) -> bool {
        self.stores.contains_key(&id)
    }

    /// Adds to the time for which stores have been silent. Call it once a second, while this
    /// scheduler is sure to be the present one; `passed` is the time since the last call.
    pub fn pass_time(&mut self, passed: Duration, now: Duration) {
        let passed = passed.min(PASSED_MAX);
        for store in self.stores.values_mut() {
            store.silence += passed;
        }
        let ids: Vec<StoreId> = self.stores.keys().copied().collect();
        for id in ids {
            let (was, is) = (self.stores[&id].condition, self.judge(id, now));
            if was != is {
                self.stores.get_mut(&id).expect("it is there").condition = is;
                self.condition_changed(id, was, is, now);
            }
        }
        self.expire_operators(now);
    }

    fn judge(&self, id: StoreId, now: Duration) -> Condition {
        let store = &self.stores[&id];
        if store.silence < DISCONNECTED_AFTER {
            return match store.condition {
                Condition::Suspect if !store.suspicion.lasts(now) => Condition::Up,
                condition => condition,
            };
        }
        let Settings { store_down_after, domain_down_after, .. } = self.settings;
        let limit = match store.silence >= store_down_after && self.fell_silent_with_others(id) {
            true => domain_down_after,
            false => store_down_after,
        };
        match store.silence >= limit {
            true => Condition::Down,
            false => Condition::Disconnected,
        }
    }

    /// Whether all stores of one failure domain, two or more, or a third of the cluster fell silent
    /// together with this one.
    fn fell_silent_with_others(&self, id: StoreId) -> bool {
        let this = &self.stores[&id];
        // Those that have left are silent for ever.
        let is_member = |store: &&Store| {
            matches!(store.config.state, StoreState::Serving | StoreState::Draining)
        };
        let members = || self.stores.values().filter(is_member);
        let is_with_it = |store: &&Store| {
            store.silence >= DISCONNECTED_AFTER && store.silence.abs_diff(this.silence) < TOGETHER
        };
        let together = members().filter(is_with_it).count();
        if together < 2 {
            return false;
        }
        let is_domain = |level: usize| {
            let here = |store: &&Store| store.location.get(level) == this.location.get(level);
            this.location.get(level).is_some_and(|domain| !domain.is_empty())
                && members().filter(here).count() > 1
                && members().filter(here).all(|store| is_with_it(&store))
        };
        together * 3 >= members().count() || (0..this.location.len()).any(is_domain)
    }

    /// Finds out from the last heartbeats whether a store's disk is slow.
    pub(super) fn judge_speed(&mut self, id: StoreId, now: Duration) {
        // Each heartbeat comes here, so only a long write time is compared with all other stores.
        let store = &self.stores[&id];
        let is_late = store.status.write_time.is_some_and(|own| {
            own >= SLOW_WRITE
                && self.usual_write_time(id).is_some_and(|usual| own >= usual * SLOW_TIMES)
        });
        let reports = (store.slow_reports << 1 | u8::from(is_late)) & REPORTS_MASK;
        let is_slow = match store.is_slow {
            false => reports.count_ones() >= SLOW_REPORTS && self.allows_another_slow_store(),
            true => reports != 0 || store.slowness.lasts(now),
        };
        let store = self.stores.get_mut(&id).expect("the caller has looked");
        store.slow_reports = reports;
        if is_slow != store.is_slow {
            store.is_slow = is_slow;
            if is_slow {
                store.slowness.begin(now, SUSPECT_FOR, SUSPECT_FOR_MAX, SUSPECT_MEMORY);
            }
            self.examine_store(id);
            self.stores_changed();
        }
    }

    /// The median write time of all stores but one.
    fn usual_write_time(&self, except: StoreId) -> Option<Duration> {
        let others = self.stores.iter().filter(|(id, store)| **id != except && store.is_home());
        let mut times: Vec<Duration> =
            others.filter_map(|(_, store)| store.status.write_time).collect();
        let middle = times.len() / 2;
        (!times.is_empty()).then(|| *times.select_nth_unstable(middle).1)
    }

    fn allows_another_slow_store(&self) -> bool {
        let counts = |store: &&Store| store.is_slow && store.is_home() && store.is_connected();
        self.stores.values().filter(counts).count() < (self.stores.len() / SLOW_SHARE).max(1)
    }

    /// A store reports that has been silent for a while.
    pub(super) fn came_back(&mut self, id: StoreId, silence: Duration, now: Duration) {
        let store = self.stores.get_mut(&id).expect("the caller has looked");
        store.condition = match store.condition {
            Condition::Unheard => Condition::Up,
            _ if silence >= SUSPECT_AFTER => {
                store.suspicion.begin(now, SUSPECT_FOR, SUSPECT_FOR_MAX, SUSPECT_MEMORY);
                Condition::Suspect
            }
            condition => condition,
        };
    }

    pub(super) fn condition_changed(
        &mut self,
        id: StoreId,
        was: Condition,
        is: Condition,
        now: Duration,
    ) {
        match is {
            Condition::Disconnected | Condition::Down => {
                self.stores.get_mut(&id).expect("it is there").has_told_all = false;
                self.end_operators_to(id, now);
            }
            // Its replicas need not be replaced any more.
            _ if was == Condition::Down => self.end_operators_away_from(id, now),
            _ => {}
        }
        if was == Condition::Down || is == Condition::Down {
            self.examine_store(id);
        }
        self.stores_changed();
    }

    /// Ends operators that bring replicas or leaders to a store.
    fn end_operators_to(&mut self, store: StoreId, now: Duration) {
        self.end_operators(now, OperatorResult::StoreLost(store), |operator| {
            operator.newcomers().any(|newcomer| newcomer == store)
                || operator.goal.leader() == Some(store)
        });
    }

    /// Ends operators that replace replicas of a store because it was down.
    fn end_operators_away_from(&mut self, store: StoreId, now: Duration) {
        self.end_operators(now, OperatorResult::NotNeeded, |operator| {
            operator.is_repair() && operator.from.has(store) && !operator.goal.has(store)
        });
    }

    fn end_operators(
        &mut self,
        now: Duration,
        result: OperatorResult,
        is_meant: impl Fn(&crate::operator::Operator) -> bool,
    ) {
        let operators = self.operators.iter().filter(|operator| is_meant(operator));
        let regions: Vec<RegionId> = operators.map(|operator| operator.region).collect();
        for region in regions {
            self.end_operator(region, result, now);
        }
    }
}
