//! Warnings after a command that has succeeded, with or without `--dry-run`: a rule cannot be met
//! now, or the scheduler will undo the change.

use super::rules::wished_rules;
use super::{ClusterContext, warn};
use crate::cli::cluster::ClusterCommand;
use pinion_client::{RegionId, RuleCheck, StoreId};

impl ClusterContext {
    /// Prints the warnings for a command. The command is done, so nothing here can fail it.
    pub(super) async fn warn_after(&self, command: &ClusterCommand) {
        match *command {
            ClusterCommand::Rules { .. }
            | ClusterCommand::Labels { .. }
            | ClusterCommand::Drain { .. }
            | ClusterCommand::Remove { .. }
            | ClusterCommand::RemoveStore { .. } => {
                let Some(mut check) = self.briefly(self.cluster.rule_check()).await else {
                    return warn("the rules were not checked: see `pinion cluster status`");
                };
                apply(command, &mut check);
                check.unmet().iter().for_each(|unmet| warn(&unmet.to_string()));
            }
            ClusterCommand::AddPeer { region, store }
            | ClusterCommand::MovePeer { region, to: store, .. }
            | ClusterCommand::TransferLeader { region, store } => {
                let leads = matches!(command, ClusterCommand::TransferLeader { .. });
                let objection = self.objection(RegionId(region), StoreId(store), leads);
                if let Some(why) = self.briefly(objection).await.flatten() {
                    warn(&format!("the scheduler will undo this when it can: {why}"));
                }
            }
            _ => {}
        }
    }

    /// Why the scheduler does not leave a region's replica, or its leader, on a store.
    async fn objection(
        &self,
        region: RegionId,
        store: StoreId,
        leads: bool,
    ) -> anyhow::Result<Option<String>> {
        let check = self.cluster.rule_check().await?;
        if !check.stores.contains_key(&store) {
            return Ok(Some(format!("store {store} is down or is to be emptied")));
        }
        if check.rules.is_empty() {
            return Ok(None);
        }
        let region = self.region_of(region).await?.region;
        let rule = check.rule_for(&region);
        let rule = rule
            .filter(|rule| !check.allows(rule, store) || (leads && !check.prefers(rule, store)));
        Ok(rule.map(|rule| format!("store {store} lacks labels that rule {} asks for", rule.name)))
    }
}

/// Makes a command's change in `check`, which lacks it after a dry run.
fn apply(command: &ClusterCommand, check: &mut RuleCheck) {
    match command {
        ClusterCommand::Rules { change: Some(change) } => {
            wished_rules(change).unwrap_or_default().apply(&mut check.rules);
        }
        ClusterCommand::Labels { store, labels } => {
            if let Some(there) = check.stores.get_mut(&StoreId(*store)) {
                *there = labels.iter().cloned().collect();
            }
        }
        ClusterCommand::Drain { store, .. }
        | ClusterCommand::Remove { store, .. }
        | ClusterCommand::RemoveStore { store } => drop(check.stores.remove(&StoreId(*store))),
        _ => {}
    }
}
