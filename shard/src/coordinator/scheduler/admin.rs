//! An administrator's calls to the scheduler: settings, rules, labels, drains and explanations.

use super::settings::unsplit_rules;
use super::{BALANCE_OFF_UNTIL, LoadedScheduler, RETRY_AFTER};
use crate::coordinator::{Coordinator, SystemRegion, damaged, monotonic};
use crate::records::metadata;
use bytes::Bytes;
use pinion_capnp::admin::{
    ChangeRules, ChangeSetting, CheckChange, DefectInfo, Drain, DrainStore, Explained, LabelStore,
    OperatorInfo, Scatter, SchedulerState, SettingState, Spread, StorePlacement,
};
use pinion_capnp_server::system_records::{PlacementRules, StoreSettings, SystemRecord};
use pinion_scheduler::plan::{Change, ScatterError};
use pinion_scheduler::settings::{BALANCE_OFF_FOR, SETTINGS, SettingInfo};
use pinion_scheduler::view::{StoreOverview, StoreState};
use pinion_scheduler::{ClusterView, Operator, Rule};
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::{Refusal, RegionId, StoreId};

/// Rules for ranges of keys at most. Two with one name count once.
/// Each region is compared with all.
const RULES_MAX: usize = 100;
/// Regions that an answer lists at most.
const LISTED_MAX: usize = 1000;

impl<R: SystemRegion> Coordinator<R> {
    /// Changes a setting, if one is named. Returns all.
    pub(crate) async fn change_setting(
        &self,
        ChangeSetting { name, value }: ChangeSetting,
    ) -> Result<Vec<SettingState>, Refusal> {
        let ((there, mut kept), mut settings) = self.read_settings().await?;
        let default = self.default_settings().await?;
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
            let new = kept.encode_over(there.as_deref()).map_err(damaged)?;
            self.reconfigure(metadata::settings_key(), there, new).await?;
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

    /// Changes a rule for a range of keys, if that is asked for. Returns all.
    pub(crate) async fn change_rules(&self, change: ChangeRules) -> Result<Vec<Rule>, Refusal> {
        let is_change = change != ChangeRules::None;
        let (there, rules) = self.changed_rules(change).await?;
        if !is_change {
            return Ok(rules);
        }
        let mut unsplit = unsplit_rules(there.as_deref())?;
        unsplit.0.retain(|name| rules.iter().any(|rule| rule.name == *name));
        let new = PlacementRules(rules.clone()).encode_over(there.as_deref());
        let new = new.and_then(|new| unsplit.encode_over(Some(&new)));
        let new = new.map_err(damaged)?;
        self.reconfigure(metadata::rules_key(), there, new).await?;
        log::info!("the rules for ranges of keys are {rules:?}");
        Ok(rules)
    }

    /// The rules as they would be after a change, if it can be made, and what the cluster metadata
    /// have of them now.
    async fn changed_rules(
        &self,
        change: ChangeRules,
    ) -> Result<(Option<Bytes>, Vec<Rule>), Refusal> {
        self.load_scheduler(self.store()).await?;
        let (there, mut rules) = self.read_rules().await?;
        if let ChangeRules::Remove(name) = &change
            && rules.iter().all(|rule| rule.name != *name)
        {
            return Err(Refusal::invalid(format!("there is no rule {name}")));
        }
        change.apply(&mut rules);
        if !change.new_rules().is_empty() {
            if rules.chunk_by(|one, other| one.name == other.name).count() > RULES_MAX {
                return Err(Refusal::invalid(format!("there can be {RULES_MAX} rules")));
            }
            let checked = self.with_scheduler(|there| there.view.check_rules(&rules))?;
            checked.map_err(|error| Refusal::invalid(error.to_string()))?;
        }
        Ok((there, rules))
    }

    /// Refuses a call for a store that is not there.
    async fn check_store(&self, store: StoreId) -> Result<(), Refusal> {
        self.load_scheduler(store).await?;
        match self.with_scheduler(|there| there.view.has_store(store))? {
            true => Ok(()),
            false => Err(Refusal::invalid(format!("there is no store {store}"))),
        }
    }

    /// Spreads the regions of a range of keys over the stores, or only says how they are spread.
    pub(crate) async fn scatter(&self, call: Scatter) -> Result<Spread, Refusal> {
        self.load_scheduler(self.store()).await?;
        let spread = self.with_scheduler(|loaded| {
            let now = monotonic();
            if !loaded.view.is_complete(now) {
                return Err(ScatterError::NotReported);
            }
            if !call.dry_run {
                loaded.view.scatter(&call.start, &call.end, now)?;
            }
            loaded.view.spread(&call.start, &call.end)
        })?;
        spread.map_err(|error| match error {
            ScatterError::NotReported => Refusal::ServerBusy { retry_after: RETRY_AFTER },
            error => Refusal::invalid(error.to_string()),
        })
    }

    /// Sets the labels of a store.
    pub(crate) async fn label_store(&self, call: LabelStore) -> Result<(), Refusal> {
        self.check_store(call.store).await?;
        let set = |settings: &mut StoreSettings| settings.labels = call.labels;
        self.change_store(call.store, set).await
    }

    /// What the scheduler knows and does.
    pub(crate) async fn describe_scheduler(&self) -> Result<SchedulerState, Refusal> {
        self.load_scheduler(self.store()).await?;
        self.region.confirm().await?;
        let own = self.store();
        self.with_scheduler(|loaded| state_of(&mut loaded.view, own))
    }

    /// Why a region is where it is.
    pub(crate) async fn explain_region(&self, region: RegionId) -> Result<Explained, Refusal> {
        self.load_scheduler(self.store()).await?;
        let explained = self.with_scheduler(|loaded| {
            let explanation = loaded.view.explain(region)?;
            Some(Explained {
                placement: explanation.placement,
                defect: explanation.defect.map_or_default(|there| there.to_string()),
                operator: explanation.operator.map(|it| operator_info(&loaded.view, &it)),
                stores: explanation
                    .stores
                    .into_iter()
                    .map(|(store, why)| (store, why.map_or_default(|why| why.to_string())))
                    .collect(),
            })
        })?;
        explained.ok_or_else(|| Refusal::invalid(format!("the scheduler knows no region {region}")))
    }

    /// Cancels a region's operator.
    pub(crate) async fn cancel_operator(&self, region: RegionId) -> Result<(), Refusal> {
        self.load_scheduler(self.store()).await?;
        let now = monotonic();
        match self.with_scheduler(|there| there.view.cancel_operator(region, now))? {
            true => Ok(()),
            false => Err(Refusal::invalid(format!("nothing is done with region {region}"))),
        }
    }

    /// Begins or ends to drain a store.
    pub(crate) async fn drain_store(&self, call: DrainStore) -> Result<Drain, Refusal> {
        let store = call.store;
        self.load_scheduler(store).await?;
        let look = |loaded: &mut LoadedScheduler| {
            let there = loaded.view.stores().find(|there| there.store == store)?;
            let without_place = loaded.view.without_other_target(store, LISTED_MAX);
            let (regions, leaders) = loaded.view.remaining(store);
            let there = StoreOverview { regions, leaders, ..there };
            Some((there, without_place, loaded.view.is_complete(monotonic())))
        };
        let (there, without_place, is_complete) = self
            .with_scheduler(look)?
            .ok_or_else(|| Refusal::invalid(format!("there is no store {store}")))?;
        if matches!(there.config.state, StoreState::Leaving | StoreState::Removed) {
            return Err(Refusal::invalid(format!("store {store} was removed from the cluster")));
        }
        if self.region.limits().replicas == 0 && !call.cancel {
            let text = "nothing moves by itself while `replicas` is 0; use move-peer";
            return Err(Refusal::invalid(text));
        }
        if !is_complete && !call.cancel {
            // Regions that it does not know yet may have no other target.
            return Err(Refusal::ServerBusy { retry_after: RETRY_AFTER });
        }
        let may_change = call.cancel || call.allow_partial || without_place.is_empty();
        let was_draining = there.config.state == StoreState::Draining;
        let is_draining = match may_change && !call.dry_run {
            true => {
                let set = |settings: &mut StoreSettings| settings.draining = !call.cancel;
                self.change_store(store, set).await?;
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

    /// Checks a change, and estimates how many regions it would move.
    pub(crate) async fn check_change(&self, change: CheckChange) -> Result<u64, Refusal> {
        let change = match change {
            CheckChange::Setting(change) => {
                let mut settings = self.read_settings().await?.1;
                // A setting can always have its default again, if there is such a setting.
                let present = settings.get(&change.name).unwrap_or_default();
                let changed = settings.set(&change.name, change.value.unwrap_or(present));
                changed.map_err(|error| Refusal::invalid(error.to_string()))?;
                // No setting says where a region has to be.
                return Ok(0);
            }
            CheckChange::Rules(change) => Change::Rules(self.changed_rules(change).await?.1),
            CheckChange::Labels(call) => {
                self.check_store(call.store).await?;
                Change::Labels(call.store, call.labels)
            }
            CheckChange::Peers(_) | CheckChange::Leader(_) => {
                return Err(Refusal::Internal("the region's leader checks this".to_owned()));
            }
        };
        self.with_scheduler(|loaded| loaded.view.regions_to_move(change))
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
        ending: ended.result.to_string(),
        ..operator_info(view, &ended.operator)
    });
    let mut defects: Vec<_> = view.defects().collect();
    defects.cold_sort();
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
