//! An administrator's calls to the scheduler: settings, rules, labels, drains and explanations.

use crate::coordinator::oracle::{damaged, monotonic};
use crate::coordinator::scheduler::settings::{AllSettings, unsplit_rules};
use crate::coordinator::scheduler::{BALANCE_OFF_UNTIL, RETRY_AFTER};
use crate::core::Shard;
use crate::core::placement::PresentScheduler;
use crate::records::metadata;
use crate::replica::Peer;
use bytes::Bytes;
use pinion_capnp::admin::{
    ChangeRules, ChangeSetting, DefectInfo, Drain, DrainStore, Explained, LabelStore, OperatorInfo,
    Scatter, SchedulerState, SettingState, Spread, StorePlacement,
};
use pinion_capnp::system_records::{PlacementRules, StoreSettings, SystemRecord};
use pinion_scheduler::plan::ScatterError;
use pinion_scheduler::settings::{BALANCE_OFF_FOR, MORE_SETTINGS, SETTINGS, SettingInfo};
use pinion_scheduler::view::{StoreOverview, StoreState};
use pinion_scheduler::{ClusterView, Operator, Rule};
use pinion_types::{Refusal, RegionId, StoreId};
use std::rc::Rc;

/// Rules for ranges of keys at most. Each region is compared with all.
const RULES_MAX: usize = 100;
/// Regions that an answer lists at most.
const LISTED_MAX: usize = 1000;

impl Shard {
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
        let default = AllSettings::defaults(self, peer).await?;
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
        Ok(SETTINGS.iter().chain(MORE_SETTINGS).map(state).collect())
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
        let mut unsplit = unsplit_rules(there.as_deref())?;
        unsplit.0.retain(|name| rules.iter().any(|rule| rule.name == *name));
        let new = PlacementRules(rules.clone()).encode_over(there.as_deref());
        let new = new.and_then(|new| unsplit.encode_over(Some(&new)));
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
    pub(crate) async fn changed_rules(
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
    pub(crate) async fn check_store(&self, peer: &Rc<Peer>, store: StoreId) -> Result<(), Refusal> {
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
                    operator: explanation.operator.map(|it| operator_info(&present.view, &it)),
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
        ..operator_info(view, &ended.operator)
    });
    let mut defects: Vec<_> = view.defects().collect();
    defects.sort_unstable();
    let listed = defects.iter().take(LISTED_MAX);
    let listed =
        listed.map(|(defect, region)| DefectInfo { region: *region, what: defect.to_string() });
    SchedulerState {
        store,
        stores: stores.collect(),
        operators: view.operators().map(|operator| operator_info(view, operator)).collect(),
        ended: ended.collect(),
        defects: listed.collect(),
        defects_count: defects.len() as u64,
        is_complete: view.is_complete(now),
    }
}

fn operator_info(view: &ClusterView, operator: &Operator) -> OperatorInfo {
    OperatorInfo {
        region: operator.region,
        reason: view.reason_of(operator),
        from: operator.from.clone(),
        to: operator.goal.clone(),
        age: monotonic().saturating_sub(operator.begun),
        ending: String::new(),
    }
}
