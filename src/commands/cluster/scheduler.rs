//! What the scheduler does, and what it is told to do.

use super::{Call, named, say};
use crate::cli::cluster::{BalanceChange, ClusterOutput, ConfigChange};
use crate::cli::{duration, exit};
use crate::commands::table::Table;
use pinion_client::{
    BALANCE_OFF_FOR, ChangeSetting, Drain, DrainStore, OperatorInfo, Placement, RegionId,
    SettingState, SettingUnit, StoreId,
};
use serde_json::{Value, json};
use std::process::ExitCode;
use std::time::Duration;

/// How long nothing may leave a store before the rest is taken to be stuck.
const STUCK_AFTER: Duration = Duration::from_secs(15);
/// How many regions an answer of the scheduler lists at most.
const LISTED_MAX: usize = 1000;
/// How often progress is shown.
const SHOW_EVERY: Duration = Duration::from_secs(1);

impl Call {
    /// Drains a store and shows how far that is, until the store has nothing more that could go.
    pub(super) async fn drain(&self, call: DrainStore, wait: bool) -> anyhow::Result<ExitCode> {
        let store = call.store;
        let begun = self.cluster.drain_store(call).await?;
        self.show_drain(store, &begun, &begun)?;
        if !begun.without_place.is_empty() && !call.allow_partial && !begun.is_draining {
            eprintln!(
                "pinion: store {store} is not drained, because {} regions have no other place; \
                 --allow-partial drains the rest",
                count(&begun.without_place)
            );
            return Ok(ExitCode::from(exit::ERROR));
        }
        let look = DrainStore { dry_run: true, ..call };
        if !wait || call.dry_run {
            return Ok(ExitCode::SUCCESS);
        }
        let (mut last, mut since) = (begun.clone(), pinion_runtime::now());
        loop {
            pinion_runtime::sleep(SHOW_EVERY).await;
            let now = self.cluster.drain_store(look).await?;
            self.show_drain(store, &now, &begun)?;
            if (now.regions, now.leaders) != (last.regions, last.leaders) {
                (last, since) = (now.clone(), pinion_runtime::now());
            }
            if since.elapsed() > STUCK_AFTER && !now.without_place.is_empty() {
                eprintln!("pinion: the rest of store {store} has no other place, and stays");
                return Ok(ExitCode::from(exit::ERROR));
            }
            if !now.is_draining {
                eprintln!("pinion: store {store} is no longer drained");
                return Ok(ExitCode::from(exit::ERROR));
            }
            if now.leaders == 0 && now.regions <= now.without_place.len() as u64 {
                return Ok(ExitCode::SUCCESS);
            }
        }
    }

    fn show_drain(&self, store: StoreId, now: &Drain, begun: &Drain) -> anyhow::Result<()> {
        let stuck: Vec<u64> = now.without_place.iter().map(|region| region.0).collect();
        if self.output == ClusterOutput::Json {
            return say(&json!({
                "store": store.0,
                "draining": now.is_draining,
                "regions": now.regions,
                "leads": now.leaders,
                "used_bytes": now.used_bytes,
                "regions_without_other_place": stuck,
            }));
        }
        say(&format_args!(
            "store {store}: leads {} of {}, has {} of {} regions, {} of {} MiB{}",
            now.leaders,
            begun.leaders,
            now.regions,
            begun.regions,
            now.used_bytes >> 20,
            begun.used_bytes >> 20,
            named("without another place", &stuck),
        ))
    }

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
                set(BALANCE_OFF_FOR, Some(time.as_secs())).await?;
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

    /// Takes a store out of the cluster that has nothing left, or is lost.
    pub(super) async fn remove(&self, store: StoreId, lost: bool) -> anyhow::Result<()> {
        self.check_is_empty(store, lost).await?;
        self.cluster.remove_store(store).await?;
        self.done()
    }

    /// Fails if a store has something that is not lost.
    pub(super) async fn check_is_empty(&self, store: StoreId, lost: bool) -> anyhow::Result<()> {
        if !lost {
            let look = DrainStore { store, dry_run: true, ..DrainStore::default() };
            let there = self.cluster.drain_store(look).await?;
            anyhow::ensure!(
                there.regions == 0,
                "store {store} has {} regions: drain it first (pinion cluster drain {store}), or \
                 give up what is on it (--lost)",
                there.regions
            );
        }
        Ok(())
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
            Some(Err(status)) => return Ok(status),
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
        let explained = self.cluster.explain_region(region).await?;
        if self.output == ClusterOutput::Json {
            let store = |(store, why): &(StoreId, String)| json!({"store": store.0, "why": why});
            return say(&json!({
                "region": region.0,
                "placement": placement_json(&explained.placement),
                "defect": explained.defect,
                "operator": explained.operator.as_ref().map(operator_json),
                "stores": explained.stores.iter().map(store).collect::<Vec<_>>(),
            }));
        }
        let defect = if explained.defect.is_empty() { "is well" } else { &explained.defect };
        say(&format_args!("region {region} on {}: {defect}", placement(&explained.placement)))?;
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

/// How many regions an answer lists; it may be cut.
fn count(regions: &[RegionId]) -> String {
    match regions.len() {
        LISTED_MAX.. => format!("at least {LISTED_MAX}"),
        listed => listed.to_string(),
    }
}

/// A placement such as `1* 2 3(learner)`: the star marks the leader.
fn placement(placement: &Placement) -> String {
    let voters = placement.voters().map(|store| match placement.leader() == Some(store) {
        true => format!("{store}*"),
        false => store.to_string(),
    });
    let learners = placement.learners().map(|store| format!("{store}(learner)"));
    voters.chain(learners).collect::<Vec<_>>().join(",")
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

/// The change that a command asks for. If it makes no sense, says why and returns the exit status.
pub(super) fn wished_setting(
    settings: &[SettingState],
    change: &ConfigChange,
) -> Result<ChangeSetting, ExitCode> {
    let (name, value) = match change {
        ConfigChange::Unset { name } => (name, None),
        ConfigChange::Set { name, value } => (name, Some(value)),
    };
    let Some(there) = settings.iter().find(|setting| setting.name == *name) else {
        let names: Vec<&str> = settings.iter().map(|setting| setting.name.as_str()).collect();
        eprintln!("pinion: there is no setting {name}, but {}", names.join(", "));
        return Err(ExitCode::from(exit::USAGE));
    };
    match value.map(|value| parse(value, there.unit)).transpose() {
        Ok(value) => Ok(ChangeSetting { name: name.clone(), value }),
        Err(error) => {
            eprintln!("pinion: {name}: {error}");
            Err(ExitCode::from(exit::USAGE))
        }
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
        SettingUnit::Seconds => duration(text).map(|time| time.as_secs()),
        SettingUnit::Milliseconds => {
            duration(text).map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
        }
        SettingUnit::Percent => {
            let number = text.trim_end_matches('%').parse();
            number.map_err(|_| format!("`{text}` is no number of percent"))
        }
        SettingUnit::Switch => match text {
            "on" => Ok(1),
            "off" => Ok(0),
            _ => Err(format!("it is `on` or `off`, not `{text}`")),
        },
    }
}
