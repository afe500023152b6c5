//! The cluster's default settings, and the options of rules.

use crate::coordinator::{Coordinator, SystemRegion, damaged};
use crate::records::metadata;
use pinion_capnp::admin::RuleOptions;
use pinion_capnp_server::system_records::{SystemRecord, UnsplitRules};
use pinion_scheduler::Settings;
use pinion_types::Refusal;

/// The rules that forbid splits by load, from the record of all rules.
pub(super) fn unsplit_rules(record: Option<&[u8]>) -> Result<UnsplitRules, Refusal> {
    UnsplitRules::decode(record).map_err(damaged)
}

impl<R: SystemRegion> Coordinator<R> {
    /// The settings while none is set.
    pub(super) async fn default_settings(&self) -> Result<Settings, Refusal> {
        let splits_raw = self.region.read(&metadata::founding_key()).await?.is_some();
        let limits = self.region.limits();
        let mut settings =
            Settings { replicas: limits.replicas, splits_raw, ..Settings::default() };
        if limits.region_split_bytes > 0 {
            settings.split_size_bytes = limits.region_split_bytes;
        }
        Ok(settings)
    }

    /// Sets the options of a rule, if one is named. Returns those of all rules.
    pub(crate) async fn change_rule_options(
        &self,
        RuleOptions { name, no_split_by_load, .. }: RuleOptions,
    ) -> Result<Vec<RuleOptions>, Refusal> {
        let (there, rules) = self.read_rules().await?;
        if !name.is_empty() && rules.iter().all(|rule| rule.name != name) {
            return Err(Refusal::invalid(format!("there is no rule {name}")));
        }
        let mut unsplit = unsplit_rules(there.as_deref())?;
        let is_changed = !name.is_empty()
            && if no_split_by_load { unsplit.0.insert(name) } else { unsplit.0.remove(&name) };
        if is_changed {
            let new = unsplit.encode_over(there.as_deref()).map_err(damaged)?;
            self.reconfigure(metadata::rules_key(), there, new).await?;
            log::info!("the rules that forbid splits by load are {:?}", unsplit.0);
        }
        let options = |name| RuleOptions::new(name).split_by_load(!unsplit.0.contains(name));
        Ok(rules.iter().map(|rule| options(&rule.name)).collect())
    }
}
