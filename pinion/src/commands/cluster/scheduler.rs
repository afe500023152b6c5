//! What the scheduler does, and what it is told to do.

use super::{ClusterContext, labels, say};
use crate::cli::cluster::{BalanceChange, ClusterOutput, ConfigChange};
use pinion_client::{
    BALANCE_OFF_FOR, ChangeSetting, OperatorInfo, Placement, RegionId, SettingState, SettingUnit,
    StoreId,
};
use pinion_console::failure::Failure;
use pinion_console::table::Table;
use pinion_console::text::placement;
use pinion_console::units::duration;
use pinion_console::{exit, text};
use serde_json::{Value, json};
use std::process::ExitCode;
use std::time::Duration;

impl ClusterContext {
    /// Says whether data and leaders are spread, or changes that.
    pub(super) async fn balance(&self, change: Option<&BalanceChange>) -> anyhow::Result<()> {
        let set = async |name: &str, value| {
            let change = ChangeSetting { name: name.to_owned(), value };
            self.cluster.settings(change).await
        };
        match change {
            None => {}
            Some(BalanceChange::On) => {
                set(BALANCE_OFF_FOR, None).await?;
                set("balance", Some(1)).await?;
            }
            Some(BalanceChange::Off { time: None }) => drop(set("balance", Some(0)).await?),
            Some(BalanceChange::Off { time: Some(time) }) => {
                set(BALANCE_OFF_FOR, Some(whole_seconds(*time))).await?;
            }
        }
        let settings = self.cluster.settings(ChangeSetting::default()).await?;
        let value = |name: &str| {
            settings.iter().find(|there| there.name == name).map_or(0, |there| there.value)
        };
        let (is_on, off_for) = (value("balance") == 1, value(BALANCE_OFF_FOR));
        if self.output == ClusterOutput::Json {
            return say(&json!({"balance": is_on && off_for == 0, "off_for_s": off_for}));
        }
        match (is_on, off_for) {
            (false, _) => say(&"off"),
            (true, 0) => say(&"on"),
            (true, off_for) => say(&format_args!("off for {off_for} s")),
        }
    }

    /// Prints what the scheduler does or has done.
    pub(super) async fn operators(&self, ended: bool) -> anyhow::Result<()> {
        let state = self.cluster.scheduler().await?;
        let operators = if ended { state.ended } else { state.operators };
        if self.output == ClusterOutput::Json {
            return operators.iter().try_for_each(|operator| say(&operator_json(operator)));
        }
        let mut table = operators_table();
        for operator in &operators {
            table.row(operator_row(operator));
        }
        say(&table.text().trim_end())
    }

    /// Prints the scheduler's settings, or changes one.
    pub(super) async fn config(&self, change: Option<&ConfigChange>) -> anyhow::Result<ExitCode> {
        let settings = self.cluster.settings(ChangeSetting::default()).await?;
        let settings = match change.map(|change| wished_setting(&settings, change)) {
            Some(Ok(change)) => self.cluster.settings(change).await?,
            Some(Err(failure)) => return Err(failure.into()),
            None => settings,
        };
        if self.output == ClusterOutput::Json {
            for setting in &settings {
                say(&json!({
                    "name": setting.name,
                    "value": setting.value,
                    "default": setting.default,
                    "about": setting.about,
                }))?;
            }
            return Ok(ExitCode::SUCCESS);
        }
        let mut table = Table::new(&["setting", "value", "default", "what it is"]);
        for SettingState { name, value, default, unit, about } in settings {
            table.row(vec![name, written(value, unit), written(default, unit), about]);
        }
        say(&table.text().trim_end())?;
        Ok(ExitCode::SUCCESS)
    }

    /// Says why a region is where it is.
    pub(super) async fn explain(&self, region: RegionId) -> anyhow::Result<()> {
        let mut explained = self.cluster.explain_region(region).await?;
        let (check, regions) =
            futures_util::try_join!(self.cluster.rule_check(), self.cluster.regions())?;
        let info = regions.iter().find(|info| info.region.id == region);
        let rule = info.and_then(|info| check.rule_for(&info.region));
        let is_own = |name: &String| rule.is_some_and(|rule| rule.name == *name);
        let unmet: Vec<_> = check.unmet().into_iter().filter(|it| is_own(&it.name)).collect();
        // The scheduler reports only defects that it could repair.
        if explained.defect.is_empty() {
            explained.defect.push_str(match info {
                None => "is on no store that answers",
                Some(info) if !info.is_leader => "has no leader",
                Some(_) if !unmet.is_empty() => "has a rule that cannot be met",
                Some(_) => "",
            });
        }
        if self.output == ClusterOutput::Json {
            let store = |(store, why): &(StoreId, String)| json!({"store": store.0, "why": why});
            return say(&json!({
                "region": region.0,
                "placement": placement_json(&explained.placement),
                "defect": explained.defect,
                "rule": rule.map(|rule| &rule.name),
                "unmet_rules": super::rules::unmet_json(&unmet),
                "operator": explained.operator.as_ref().map(operator_json),
                "stores": explained.stores.iter().map(store).collect::<Vec<_>>(),
            }));
        }
        let defect = if explained.defect.is_empty() { "is healthy" } else { &explained.defect };
        say(&format_args!("region {region} on {}: {defect}", placement(&explained.placement)))?;
        if let Some(unmet) = unmet.first() {
            say(&format_args!("  {}", text::name(&unmet.to_string())))?;
        } else if let Some(rule) = rule {
            say(&format_args!("  its rule is {}", text::name(&rule.name)))?;
            let mut voters = explained.placement.voters();
            if !rule.leaders_on.is_empty() && !voters.any(|store| check.prefers(rule, store)) {
                let wanted = labels::written(&rule.leaders_on);
                say(&format_args!(
                    "  no voter is on a store with {wanted}, where it should be led"
                ))?;
            }
        }
        if let Some(operator) = &explained.operator {
            say(&format_args!("  moves to {} ({})", placement(&operator.to), operator.reason))?;
        }
        for (store, why) in &explained.stores {
            let why = if why.is_empty() { "could get a replica" } else { why };
            say(&format_args!("  store {store}  {why}"))?;
        }
        Ok(())
    }
}

/// Rounds up, so that a short pause does not become none.
pub(super) fn whole_seconds(time: Duration) -> u64 {
    time.as_secs().saturating_add(u64::from(time.subsec_nanos() > 0))
}

fn placement_json(placement: &Placement) -> Value {
    json!({
        "voters": placement.voters().map(|store| store.0).collect::<Vec<_>>(),
        "learners": placement.learners().map(|store| store.0).collect::<Vec<_>>(),
        "leader": placement.leader().map(|leader| leader.0),
    })
}

/// The heading for [`operator_row`].
pub(super) fn operators_table() -> Table {
    Table::new(&["region", "reason", "from", "to", "age", "state"])
}

pub(super) fn operator_row(operator: &OperatorInfo) -> Vec<String> {
    let state = if operator.ending.is_empty() { "runs" } else { &operator.ending };
    vec![
        operator.region.to_string(),
        operator.reason.clone(),
        placement(&operator.from),
        placement(&operator.to),
        format!("{}s", operator.age.as_secs()),
        state.to_owned(),
    ]
}

/// The change that a command asks for.
pub(super) fn wished_setting(
    settings: &[SettingState],
    change: &ConfigChange,
) -> Result<ChangeSetting, Failure> {
    let (name, value) = match change {
        ConfigChange::Unset { name } => (name, None),
        ConfigChange::Set { name, value } => (name, Some(value)),
    };
    let Some(there) = settings.iter().find(|setting| setting.name == *name) else {
        let names: Vec<&str> = settings.iter().map(|setting| setting.name.as_str()).collect();
        let name = text::name(name);
        let message = format!("there is no setting {name}, but {}", names.join(", "));
        return Err(Failure::new(exit::USAGE, message));
    };
    match value.map(|value| parse(value, there.unit)).transpose() {
        Ok(value) => Ok(ChangeSetting { name: name.clone(), value }),
        Err(error) => Err(Failure::new(exit::USAGE, format!("{name}: {error}"))),
    }
}

pub(super) fn operator_json(operator: &OperatorInfo) -> Value {
    json!({
        "region": operator.region.0,
        "reason": operator.reason,
        "from": placement_json(&operator.from),
        "to": placement_json(&operator.to),
        "age_ms": u64::try_from(operator.age.as_millis()).unwrap_or(u64::MAX),
        "ending": operator.ending,
    })
}

/// A setting's value as people write it.
pub(super) fn written(value: u64, unit: SettingUnit) -> String {
    match unit {
        SettingUnit::Seconds if value > 0 && value.is_multiple_of(60) => {
            format!("{}m", value / 60)
        }
        SettingUnit::Seconds => format!("{value}s"),
        SettingUnit::Milliseconds => format!("{value}ms"),
        SettingUnit::Percent => format!("{value}%"),
        SettingUnit::Switch => if value == 1 { "on" } else { "off" }.to_owned(),
    }
}

/// Reads what [`written`] writes.
fn parse(text: &str, unit: SettingUnit) -> Result<u64, String> {
    match unit {
        SettingUnit::Seconds => duration(text).map(whole_seconds),
        SettingUnit::Milliseconds => {
            duration(text).map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
        }
        SettingUnit::Percent => {
            let number = text.trim_end_matches('%').parse();
            number.map_err(|_| format!("`{text}` is not a percentage"))
        }
        SettingUnit::Switch => match text {
            "on" => Ok(1),
            "off" => Ok(0),
            _ => Err(format!("it is `on` or `off`, not `{text}`")),
        },
    }
}
