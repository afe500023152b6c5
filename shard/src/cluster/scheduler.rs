//! The scheduler at work, on the core that has the leader of the system region.
//!
//! The rules are in the crate `pinion-scheduler`. What it knows of regions is in memory alone: a
//! new leader of the system region hears it from the stores within a few seconds. Steps are in the
//! answers to heartbeats. An answer leaves only while this store is sure to lead the system region,
//! so a scheduler that was replaced directs nobody.

use crate::cluster::metadata::{self, StoreEntry};
use crate::cluster::oracle::{damaged, monotonic, wall_ms};
use crate::cluster::system_region::ClusterCall;
use crate::core::Shard;
use crate::core::operator_log::OperatorLog;
use crate::core::placement::PresentScheduler;
use crate::replica::{Peer, ScanLimits};
use bytes::Bytes;
use pinion_capnp::admin::{
    ChangeRules, ChangeSetting, DefectInfo, Drain, DrainStore, Explained, LabelStore, OperatorInfo,
    Scatter, SchedulerState, SettingState, Spread, StorePlacement,
};
use pinion_capnp::system_records::{ClusterSettings, PlacementRules, StoreSettings, SystemRecord};
use pinion_scheduler::plan::ScatterError;
use pinion_scheduler::settings::{BALANCE_OFF_FOR, SETTINGS, SettingInfo};
use pinion_scheduler::view::{StoreConfig, StoreOverview, StoreState};
use pinion_scheduler::{ClusterView, Heartbeat, HeartbeatReply, Operator, Rule, Settings};
use pinion_types::{ColumnFamily, Refusal, RegionId, StoreId, Term};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// How often the list of stores is read from the cluster metadata.
const STORES_EVERY: Duration = Duration::from_secs(5);
/// How often the time is counted for which stores are silent.
const COUNT_EVERY: Duration = Duration::from_secs(1);
/// How many stores a plan may look at: it takes about a millisecond.
const PLAN_BUDGET: usize = 5000;
/// The time between two plans, and the time after one that was not finished.
const PLAN_EVERY: Duration = Duration::from_millis(50);
const PLAN_AGAIN: Duration = Duration::from_millis(5);
/// How long a region is left alone that an administrator has changed.
const HELD_FOR: Duration = Duration::from_hours(1);
/// How long an administrator's call waits for the scheduler to hear of it.
const HOLD_WAIT: Duration = Duration::from_millis(500);

/// The name under which the end of [`BALANCE_OFF_FOR`] is kept.
const BALANCE_OFF_UNTIL: &str = "balance_off_until";

/// Rules for ranges of keys at most. Each region is compared with all.
const RULES_MAX: usize = 100;

/// Bytes of all stores' settings at most.
const SETTINGS_BYTES_MAX: usize = 4 << 20;
/// Regions that an answer lists at most.
const LISTED_MAX: usize = 1000;
/// When a caller should come back that found the scheduler beginning.
const RETRY_AFTER: Duration = Duration::from_millis(500);

impl Shard {
    /// Takes in a heartbeat, and says what the store is to do. `peer` leads the system region on
    /// this core.
    pub(super) async fn take_heartbeat(
        &self,
        peer: &Rc<Peer>,
        mut heartbeat: Heartbeat,
    ) -> Result<HeartbeatReply, Refusal> {
        self.load_scheduler(peer, heartbeat.store).await?;
        // Calls for timestamps must not wait until a long heartbeat is taken in.
        while self.with_scheduler(peer, |it| it.view.hear_part(&mut heartbeat, monotonic()))? {
            pinion_runtime::yield_now().await;
        }
        self.wait_until_readable(peer).await?;
        self.with_scheduler(peer, |present| {
            let (now, store) = (monotonic(), heartbeat.store);
            let silent_for = now.saturating_sub(present.counted);
            if silent_for >= COUNT_EVERY {
                present.counted = now;
                present.view.pass_time(silent_for, now);
            }
            let heard = present.view.hear(heartbeat, now);
            let heard = heard.map_err(|error| Refusal::invalid(error.to_string()))?;
            if now >= present.next_plan {
                let has_more = present.view.plan(now, PLAN_BUDGET);
                present.next_plan = now + if has_more { PLAN_AGAIN } else { PLAN_EVERY };
            }
            present.log.follow(&present.view, now);
            Ok(HeartbeatReply {
                heard,
                steps: present.view.steps_for(store),
                slow_call_after: present.view.settings().slow_call_after,
            })
        })?
    }

    /// Notes that a store lives that may be too old to send heartbeats.
    pub(super) fn note_sign_of_life(&self, peer: &Peer, store: StoreId) {
        // Without a scheduler there is nobody who waits for the store.
        let _ = self.with_scheduler(peer, |present| present.view.note_sign_of_life(store));
    }

    /// Leaves a region alone that an administrator is about to change.
    pub(super) async fn hold_region_here(
        &self,
        peer: &Rc<Peer>,
        region: RegionId,
    ) -> Result<(), Refusal> {
        self.load_scheduler(peer, self.0.store).await?;
        let now = monotonic();
        self.with_scheduler(peer, |present| present.view.hold(region, now + HELD_FOR, now))?;
        self.wait_until_readable(peer).await
    }

    /// Tells the scheduler that an administrator is about to change a region. If it can't be
    /// reached, it can't interfere either.
    pub(crate) async fn hold_region(&self, region: RegionId) {
        if self.0.limits.replicas > 0 {
            let told = self.ask_system_region(ClusterCall::HoldRegion(region));
            if crate::cluster::store_list::within(HOLD_WAIT, told).await.is_none() {
                log::debug!("region {region}: the scheduler has not heard of the change");
            }
        }
    }

    /// The list of stores has changed: the scheduler reads it before it goes on.
    pub(super) fn stores_have_changed(&self) {
        if let Some(present) = &mut *self.0.placement.scheduler.borrow_mut() {
            present.stores_read = None;
        }
    }

    /// The settings that are in the cluster metadata, and what follows from them.
    pub(super) async fn read_settings(
        &self,
        peer: &Rc<Peer>,
    ) -> Result<((Option<Bytes>, ClusterSettings), Settings), Refusal> {
        let there = self.read_metadata(peer, &metadata::settings_key()).await?;
        let kept = ClusterSettings::decode(there.as_deref()).map_err(|error| damaged(&error))?;
        let mut settings = self.own_settings();
        for (name, value) in &kept.0 {
            if name == BALANCE_OFF_UNTIL {
                let left = value.saturating_sub(self.scheduler_seconds());
                settings.balance_off_for = Duration::from_secs(left);
            } else if let Err(error) = settings.set(name, *value) {
                // Another version of the program may know it.
                log::debug!("a setting of the cluster is not used: {error}");
            }
        }
        Ok(((there, kept), settings))
    }

    /// The time by which the scheduler's settings end, in seconds since the Unix epoch.
    fn scheduler_seconds(&self) -> u64 {
        self.agreed_ms().unwrap_or_else(wall_ms) / 1000
    }

    /// Changes a setting, if one is named. Returns all.
    pub(crate) async fn change_setting(
        &self,
        change: ChangeSetting,
    ) -> Result<Vec<SettingState>, Refusal> {
        let run = async move |shard: Self, peer| shard.change_setting_here(&peer, change).await;
        self.at_system_leader(run).await
    }

    async fn change_setting_here(
        &self,
        peer: &Rc<Peer>,
        ChangeSetting { name, value }: ChangeSetting,
    ) -> Result<Vec<SettingState>, Refusal> {
        let ((there, mut kept), mut settings) = self.read_settings(peer).await?;
        let default = self.own_settings();
        if !name.is_empty() {
            let changed = match value {
                Some(value) => settings.set(&name, value),
                None => settings.set(&name, default.get(&name).unwrap_or_default()),
            };
            changed.map_err(|error| Refusal::invalid(error.to_string()))?;
            // Another scheduler may be there when it ends, so the end is noted.
            let (name, value) = match name == BALANCE_OFF_FOR {
                true => {
                    let until = |value: u64| self.scheduler_seconds().saturating_add(value);
                    (BALANCE_OFF_UNTIL.to_owned(), value.map(until))
                }
                false => (name, value),
            };
            match value {
                Some(value) => drop(kept.0.insert(name, value)),
                None => drop(kept.0.remove(&name)),
            }
            let new = kept.encode_over(there.as_deref()).map_err(|error| damaged(&error))?;
            if !self.swap(peer, metadata::settings_key(), there, new).await? {
                return Err(Refusal::ServerBusy { retry_after: RETRY_AFTER });
            }
            self.stores_have_changed();
        }
        let state = |info: &SettingInfo| SettingState {
            name: info.name.to_owned(),
            value: settings.get(info.name).unwrap_or_default(),
            default: default.get(info.name).unwrap_or_default(),
            unit: info.unit,
            about: info.about.to_owned(),
        };
        Ok(SETTINGS.iter().map(state).collect())
    }

    /// The rules for ranges of keys that are in the cluster metadata.
    async fn read_rules(&self, peer: &Rc<Peer>) -> Result<(Option<Bytes>, Vec<Rule>), Refusal> {
        let there = self.read_metadata(peer, &metadata::rules_key()).await?;
        let kept = PlacementRules::decode(there.as_deref()).map_err(|error| damaged(&error))?;
        Ok((there, kept.0))
    }

    /// Changes a rule for a range of keys, if that is asked for. Returns all.
    pub(crate) async fn change_rules(&self, change: ChangeRules) -> Result<Vec<Rule>, Refusal> {
        let run = async move |shard: Self, peer| shard.change_rules_here(&peer, change).await;
        self.at_system_leader(run).await
    }

    async fn change_rules_here(
        &self,
        peer: &Rc<Peer>,
        change: ChangeRules,
    ) -> Result<Vec<Rule>, Refusal> {
        let is_change = change != ChangeRules::None;
        let (there, rules) = self.changed_rules(peer, change).await?;
        if !is_change {
            return Ok(rules);
        }
        let new = PlacementRules(rules.clone()).encode_over(there.as_deref());
        let new = new.map_err(|error| damaged(&error))?;
        if !self.swap(peer, metadata::rules_key(), there, new).await? {
            return Err(Refusal::ServerBusy { retry_after: RETRY_AFTER });
        }
        log::info!("the rules for ranges of keys are {rules:?}");
        self.stores_have_changed();
        Ok(rules)
    }

    /// The rules as they would be after a change, if it can be made, and what the cluster metadata
    /// have of them now.
    pub(super) async fn changed_rules(
        &self,
        peer: &Rc<Peer>,
        change: ChangeRules,
    ) -> Result<(Option<Bytes>, Vec<Rule>), Refusal> {
        self.load_scheduler(peer, self.0.store).await?;
        let (there, mut rules) = self.read_rules(peer).await?;
        match change {
            ChangeRules::None => {}
            ChangeRules::Remove(name) => {
                let before = rules.len();
                rules.retain(|rule| rule.name != name);
                if rules.len() == before {
                    return Err(Refusal::invalid(format!("there is no rule {name}")));
                }
            }
            ChangeRules::Set(rule) => {
                rules.retain(|there| there.name != rule.name);
                rules.push(rule);
                if rules.len() > RULES_MAX {
                    return Err(Refusal::invalid(format!("there can be {RULES_MAX} rules")));
                }
                let checked = self.with_scheduler(peer, |there| there.view.check_rules(&rules))?;
                checked.map_err(|error| Refusal::invalid(error.to_string()))?;
            }
        }
        Ok((there, rules))
    }

    /// Refuses a call for a store that is not there.
    pub(super) async fn check_store(&self, peer: &Rc<Peer>, store: StoreId) -> Result<(), Refusal> {
        self.load_scheduler(peer, store).await?;
        match self.with_scheduler(peer, |there| there.view.has_store(store))? {
            true => Ok(()),
            false => Err(Refusal::invalid(format!("there is no store {store}"))),
        }
    }

    /// Spreads the regions of a range of keys over the stores, or only says how they are spread.
    pub(crate) async fn scatter(&self, call: Scatter) -> Result<Spread, Refusal> {
        let scatter = async move |shard: Self, peer: Rc<Peer>| {
            shard.load_scheduler(&peer, shard.0.store).await?;
            let spread = shard.with_scheduler(&peer, |present| {
                let now = monotonic();
                if !present.view.is_complete(now) {
                    return Err(ScatterError::NotReported);
                }
                if !call.dry_run {
                    present.view.scatter(&call.start, &call.end, now)?;
                }
                present.view.spread(&call.start, &call.end)
            })?;
            spread.map_err(|error| match error {
                ScatterError::NotReported => Refusal::ServerBusy { retry_after: RETRY_AFTER },
                error => Refusal::invalid(error.to_string()),
            })
        };
        self.at_system_leader(scatter).await
    }

    /// Says where a store stands.
    pub(crate) async fn label_store(&self, call: LabelStore) -> Result<(), Refusal> {
        let label = async move |shard: Self, peer: Rc<Peer>| {
            shard.check_store(&peer, call.store).await?;
            let set = |settings: &mut StoreSettings| settings.labels = call.labels;
            shard.change_store(&peer, call.store, set).await
        };
        self.at_system_leader(label).await
    }

    /// The settings as this store has them by itself.
    fn own_settings(&self) -> Settings {
        Settings {
            replicas: self.0.limits.replicas,
            split_size_bytes: match self.0.limits.region_split_bytes {
                0 => Settings::default().split_size_bytes,
                bytes => bytes,
            },
            ..Settings::default()
        }
    }

    /// Begins to be the scheduler, if that is new in this term, and reads the list of stores if it
    /// may have changed.
    async fn load_scheduler(&self, peer: &Rc<Peer>, asked_by: StoreId) -> Result<(), Refusal> {
        let term = peer.term();
        let is_fresh = {
            let present = self.0.placement.scheduler.borrow();
            let present = present.as_ref().filter(|present| present.term == term);
            present.is_some_and(|present| {
                let read = present.stores_read;
                let is_recent = |read| monotonic().saturating_sub(read) < STORES_EVERY;
                read.is_some_and(is_recent) && present.view.has_store(asked_by)
            })
        };
        if is_fresh {
            return Ok(());
        }
        let entries = self.entries(peer).await?;
        let of_stores = self.store_settings(peer).await?;
        let settings = self.read_settings(peer).await?.1;
        let rules = self.read_rules(peer).await?.1;
        if peer.term() != term {
            return Err(peer.not_leader());
        }
        let emptied = self.take_stores(term, settings, entries, &of_stores);
        self.with_scheduler(peer, |present| present.view.set_rules(rules))?;
        for store in emptied {
            // If it comes back, it is told so, and touches nothing: its disk may hold the last copy
            // of something.
            self.change_store(peer, store, |settings| settings.removed = true).await?;
        }
        Ok(())
    }

    /// Gives the scheduler of this term the stores as the cluster metadata have them. Returns those
    /// that have left and are empty.
    fn take_stores(
        &self,
        term: Term,
        settings: Settings,
        entries: Vec<(StoreId, StoreEntry)>,
        of_stores: &BTreeMap<StoreId, StoreSettings>,
    ) -> Vec<StoreId> {
        let (now, mut there) = (monotonic(), self.0.placement.scheduler.borrow_mut());
        if there.as_ref().is_none_or(|present| present.term != term) {
            let begun = there.as_ref().map_or(0, |earlier| earlier.view.operators_begun());
            self.0.metrics.earlier_operators.update(|earlier| earlier + begun);
            *there = Some(PresentScheduler {
                term,
                view: ClusterView::new(settings.clone(), now),
                stores_read: None,
                counted: now,
                next_plan: now,
                log: OperatorLog::default(),
            });
        }
        let present = there.as_mut().expect("it was just made");
        present.stores_read = Some(now);
        present.view.set_settings(settings);
        // The first store may not be in the metadata yet.
        if entries.first().is_none_or(|(store, _)| *store != StoreId(1)) {
            present.view.configure_store(StoreId(1), StoreConfig::default(), now);
        }
        for (store, entry) in entries {
            let has_left = entry.addresses.is_empty();
            let own = of_stores.get(&store);
            let state = match own {
                Some(settings) if settings.removed => StoreState::Removed,
                _ if has_left => StoreState::Leaving,
                Some(settings) if settings.draining => StoreState::Draining,
                _ => StoreState::Serving,
            };
            let labels = own.map(|own| own.labels.clone()).unwrap_or_default();
            present.view.configure_store(store, StoreConfig { state, labels }, now);
        }
        present.view.emptied_stores()
    }

    /// The settings that administrators have given a store.
    pub(super) async fn settings_of(
        &self,
        peer: &Rc<Peer>,
        store: StoreId,
    ) -> Result<StoreSettings, Refusal> {
        let there = self.read_metadata(peer, &metadata::store_settings_key(store)).await?;
        StoreSettings::decode(there.as_deref()).map_err(|error| damaged(&error))
    }

    /// What administrators have set of single stores.
    pub(super) async fn store_settings(
        &self,
        peer: &Rc<Peer>,
    ) -> Result<BTreeMap<StoreId, StoreSettings>, Refusal> {
        let (start, end) = metadata::store_settings_range();
        let limits = ScanLimits {
            pairs: metadata::ENTRIES_MAX,
            bytes: SETTINGS_BYTES_MAX,
            entries: None,
            keys_only: false,
            reverse: false,
        };
        let scanned = peer.scan(ColumnFamily::Default, &start, &end, limits).await;
        let scanned = scanned.map_err(|error| error.refusal())?;
        let settings = |(key, value): &(Vec<u8>, Vec<u8>)| {
            let store = metadata::store_of_settings(key)
                .ok_or_else(|| Refusal::Internal("a key of no store's settings".into()))?;
            Ok((store, StoreSettings::decode(Some(value)).map_err(|error| damaged(&error))?))
        };
        scanned.pairs.iter().map(settings).collect()
    }

    /// What the scheduler knows and does.
    pub(crate) async fn describe_scheduler(&self) -> Result<SchedulerState, Refusal> {
        let describe = async |shard: Self, peer: Rc<Peer>| {
            shard.load_scheduler(&peer, shard.0.store).await?;
            shard.wait_until_readable(&peer).await?;
            let own = shard.0.store;
            shard.with_scheduler(&peer, |present| state_of(&mut present.view, own))
        };
        self.at_system_leader(describe).await
    }

    /// Why a region is where it is.
    pub(crate) async fn explain_region(&self, region: RegionId) -> Result<Explained, Refusal> {
        let explain = async move |shard: Self, peer: Rc<Peer>| {
            shard.load_scheduler(&peer, shard.0.store).await?;
            let explained = shard.with_scheduler(&peer, |present| {
                let explanation = present.view.explain(region)?;
                Some(Explained {
                    placement: explanation.placement,
                    defect: explanation.defect.map(|there| there.to_string()).unwrap_or_default(),
                    operator: explanation.operator.as_ref().map(operator_info),
                    stores: explanation
                        .stores
                        .into_iter()
                        .map(|(store, why)| {
                            (store, why.map(|why| why.to_string()).unwrap_or_default())
                        })
                        .collect(),
                })
            })?;
            explained
                .ok_or_else(|| Refusal::invalid(format!("the scheduler knows no region {region}")))
        };
        self.at_system_leader(explain).await
    }

    /// Ends what the scheduler does with a region.
    pub(crate) async fn cancel_operator(&self, region: RegionId) -> Result<(), Refusal> {
        let cancel = async move |shard: Self, peer: Rc<Peer>| {
            shard.load_scheduler(&peer, shard.0.store).await?;
            let now = monotonic();
            match shard.with_scheduler(&peer, |there| there.view.cancel_operator(region, now))? {
                true => Ok(()),
                false => Err(Refusal::invalid(format!("nothing is done with region {region}"))),
            }
        };
        self.at_system_leader(cancel).await
    }

    /// Begins or ends to drain a store.
    pub(crate) async fn drain_store(&self, call: DrainStore) -> Result<Drain, Refusal> {
        let drain = async move |shard: Self, peer| shard.drain_store_here(&peer, call).await;
        self.at_system_leader(drain).await
    }

    async fn drain_store_here(&self, peer: &Rc<Peer>, call: DrainStore) -> Result<Drain, Refusal> {
        let store = call.store;
        self.load_scheduler(peer, store).await?;
        let look = |present: &mut PresentScheduler| {
            let there = present.view.stores().find(|there| there.store == store)?;
            let without_place = present.view.without_other_place(store, LISTED_MAX);
            let (regions, leaders) = present.view.remaining(store);
            let there = StoreOverview { regions, leaders, ..there };
            Some((there, without_place, present.view.is_complete(monotonic())))
        };
        let (there, without_place, is_complete) = self
            .with_scheduler(peer, look)?
            .ok_or_else(|| Refusal::invalid(format!("there is no store {store}")))?;
        if matches!(there.config.state, StoreState::Leaving | StoreState::Removed) {
            return Err(Refusal::invalid(format!("store {store} was removed from the cluster")));
        }
        if self.0.limits.replicas == 0 && !call.cancel {
            let text = "nothing moves by itself while `replicas` is 0; use move-peer";
            return Err(Refusal::invalid(text));
        }
        if !is_complete && !call.cancel {
            // Regions that it does not know yet may have no other place.
            return Err(Refusal::ServerBusy { retry_after: RETRY_AFTER });
        }
        let may_change = call.cancel || call.allow_partial || without_place.is_empty();
        let was_draining = there.config.state == StoreState::Draining;
        let is_draining = match may_change && !call.dry_run {
            true => {
                let set = |settings: &mut StoreSettings| settings.draining = !call.cancel;
                self.change_store(peer, store, set).await?;
                !call.cancel
            }
            false => was_draining,
        };
        Ok(Drain {
            is_draining,
            regions: there.regions as u64,
            leaders: there.leaders as u64,
            used_bytes: there.bytes,
            without_place,
        })
    }

    /// Changes what administrators have set of a store.
    async fn change_store(
        &self,
        peer: &Rc<Peer>,
        store: StoreId,
        change: impl FnOnce(&mut StoreSettings),
    ) -> Result<(), Refusal> {
        let key = metadata::store_settings_key(store);
        let there = self.read_metadata(peer, &key).await?;
        let before = StoreSettings::decode(there.as_deref()).map_err(|error| damaged(&error))?;
        let mut settings = before.clone();
        change(&mut settings);
        if settings == before {
            return Ok(());
        }
        let new = settings.encode_over(there.as_deref()).map_err(|error| damaged(&error))?;
        if !self.swap(peer, key, there, new).await? {
            return Err(Refusal::ServerBusy { retry_after: RETRY_AFTER });
        }
        log::info!("store {store} is set to {settings:?}");
        self.stores_have_changed();
        Ok(())
    }

    /// Looks at the scheduler of this term.
    pub(super) fn with_scheduler<T>(
        &self,
        peer: &Peer,
        look: impl FnOnce(&mut PresentScheduler) -> T,
    ) -> Result<T, Refusal> {
        let mut present = self.0.placement.scheduler.borrow_mut();
        let present = present.as_mut().filter(|present| present.term == peer.term());
        present.map(look).ok_or_else(|| peer.not_leader())
    }
}

fn state_of(view: &mut ClusterView, store: StoreId) -> SchedulerState {
    let now = monotonic();
    let stores = view.stores().map(|there| StorePlacement {
        store: there.store,
        state: there.config.state.to_string(),
        condition: if there.is_slow { "slow".to_owned() } else { there.condition.to_string() },
        silence: there.silence,
        capacity_bytes: there.status.capacity_bytes,
        used_bytes: there.bytes,
        regions: there.regions as u64,
        leaders: there.leaders as u64,
        labels: there.config.labels,
        shortages: there.status.shortages,
    });
    let ended = view.ended_operators().map(|ended| OperatorInfo {
        ending: ended.ending.to_string(),
        ..operator_info(&ended.operator)
    });
    let mut defects: Vec<_> = view.defects().collect();
    defects.sort_unstable();
    let listed = defects.iter().take(LISTED_MAX);
    let listed =
        listed.map(|(defect, region)| DefectInfo { region: *region, what: defect.to_string() });
    SchedulerState {
        store,
        stores: stores.collect(),
        operators: view.operators().map(operator_info).collect(),
        ended: ended.collect(),
        defects: listed.collect(),
        defects_count: defects.len() as u64,
        is_complete: view.is_complete(now),
    }
}

fn operator_info(operator: &Operator) -> OperatorInfo {
    OperatorInfo {
        region: operator.region,
        reason: operator.reason.to_string(),
        from: operator.from.clone(),
        to: operator.goal.clone(),
        age: monotonic().saturating_sub(operator.begun),
        ending: String::new(),
    }
}
