//! The cluster's rules, settings, users, quotas and borders, as a backup keeps them.

use crate::Error;
use crate::borders::{self, Border};
use crate::format::base64_bytes;
use crate::limits::{SavedQuota, quotas_of};
use crate::retry::patiently;
use crate::users::{self, Users};
use pinion_client::{
    BALANCE_OFF_FOR, ChangeRules, ChangeSetting, Cluster, Rule, RuleOptions, SPLIT_BY_LOAD,
};
use pinion_security::Table;
use pinion_types::cold_sort::ColdCollect as _;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Configuration {
    rules: Vec<SavedRule>,
    /// The settings that differ from their defaults.
    settings: BTreeMap<String, u64>,
    /// Backups of earlier releases lack this and the next field.
    pub(crate) access: Option<Users>,
    pub(crate) regions: Option<Vec<Border>>,
    /// They are apart from `access`, because a cluster without users may have some.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) quotas: BTreeMap<String, SavedQuota>,
}

/// A [`Rule`] with its options.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SavedRule {
    name: String,
    #[serde(with = "base64_bytes")]
    start: Vec<u8>,
    #[serde(with = "base64_bytes")]
    end: Vec<u8>,
    replicas: Option<usize>,
    voters: Option<usize>,
    apart_by: Option<String>,
    on: BTreeMap<String, String>,
    leaders_on: BTreeMap<String, String>,
    no_split_by_load: bool,
}

impl SavedRule {
    fn of(rule: Rule, no_split_by_load: bool) -> Self {
        let Rule { name, start, end, replicas, voters, apart_by, on, leaders_on } = rule;
        Self { name, start, end, replicas, voters, apart_by, on, leaders_on, no_split_by_load }
    }

    fn rule(&self) -> Rule {
        let Self { name, start, end, replicas, voters, apart_by, on, leaders_on, .. } =
            self.clone();
        Rule { name, start, end, replicas, voters, apart_by, on, leaders_on }
    }
}

/// The records of a system region that a backup keeps.
#[derive(Default)]
pub struct ClusterRecords {
    /// The rules, each with whether it forbids splits by load.
    pub rules: Vec<(Rule, bool)>,
    /// The settings that differ from their defaults.
    pub settings: BTreeMap<String, u64>,
    /// The users, roles, limits and quotas.
    pub access: Table,
}

impl Configuration {
    pub(crate) fn of(ClusterRecords { rules, settings, access }: ClusterRecords) -> Self {
        let rules = rules.into_iter().map(|(rule, it)| SavedRule::of(rule, it)).collect();
        let quotas = quotas_of(&access);
        Self { rules, settings, access: Some(Users::of(access)), regions: Some(Vec::new()), quotas }
    }

    pub(crate) async fn read(cluster: &Cluster) -> Result<Self, Error> {
        let rules = patiently(async || cluster.rules(ChangeRules::None).await).await?;
        let options =
            patiently(async || cluster.rule_options(RuleOptions::default()).await).await?;
        let settings = patiently(async || cluster.settings(ChangeSetting::default()).await).await?;
        let save = |rule: Rule| {
            let is_unsplit = options.iter().any(|it| it.name == rule.name && it.no_split_by_load);
            SavedRule::of(rule, is_unsplit)
        };
        // A cluster from an earlier release does not split raw regions by load by default, and a
        // new one does. A pause of the balance ends by itself, so it is not kept.
        let kept = settings.into_iter().filter(|it| {
            let is_changed = it.value != it.default || (it.name == SPLIT_BY_LOAD && it.value == 0);
            is_changed && it.name != BALANCE_OFF_FOR
        });
        let table = users::read_table(cluster).await?;
        Ok(Self {
            rules: rules.into_iter().map(save).collect(),
            settings: kept.map(|setting| (setting.name, setting.value)).cold_collect(),
            quotas: quotas_of(&table),
            access: Some(Users::of(table)),
            regions: Some(borders::read(cluster).await?),
        })
    }

    /// The stored keys at which rules begin and end.
    pub(crate) fn borders(&self) -> impl Iterator<Item = &[u8]> {
        self.rules.iter().flat_map(|rule| [rule.start.as_slice(), &rule.end])
    }

    /// Sets the rules and settings. Others that the cluster has stay as they are.
    pub(crate) async fn apply(&self, cluster: &Cluster) -> Result<(), Error> {
        let failed = |what: String| |error| Error::Configuration { what, error: Box::new(error) };
        for named in self.rules.chunk_by(|one, other| one.name == other.name) {
            let [saved, other @ ..] = named else { continue };
            let change = ChangeRules::set(saved.rule(), other.first().map(SavedRule::rule));
            let options = RuleOptions::new(&saved.name).split_by_load(!saved.no_split_by_load);
            let set = async || {
                cluster.rules(change.clone()).await?;
                cluster.rule_options(options.clone()).await
            };
            patiently(set).await.map_err(failed(format!("the rule {:?}", saved.name)))?;
        }
        for (name, value) in &self.settings {
            let change = ChangeSetting { name: name.clone(), value: Some(*value) };
            let set = async || cluster.settings(change.clone()).await;
            patiently(set).await.map_err(failed(format!("the setting {name:?}")))?;
        }
        Ok(())
    }
}
