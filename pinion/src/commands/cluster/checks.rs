//! A command makes these checks before it asks for a change, with or without `--dry-run`.

use super::{ClusterContext, warn};
use crate::cli::cluster::{BalanceChange, ClusterCommand, RuleChange};
use anyhow::{bail, ensure};
use pinion_client::{ChangeSetting, RegionId, StoreId};
use pinion_runtime::time;
use pinion_types::PeerRole;
use std::time::Duration;

/// How long a check waits for the scheduler. Leaders can be transferred without it.
const SCHEDULER_MAX: Duration = Duration::from_millis(500);

/// The mistake in a command's arguments, if they have one that needs no cluster to be seen.
pub(super) fn wrong_usage(command: &ClusterCommand) -> Option<String> {
    match command {
        ClusterCommand::MovePeer { from, to, .. } if from == to => {
            Some(format!("the peer is to move from store {from} to the same store"))
        }
        ClusterCommand::Labels { labels, .. } => {
            let count = |name: &String| labels.iter().filter(|(other, _)| other == name).count();
            let (name, _) = labels.iter().find(|(name, _)| count(name) > 1)?;
            Some(format!("the label {name} is given twice"))
        }
        ClusterCommand::Rules { change: Some(RuleChange::Set { on, leaders_on, .. }) } => {
            let (name, _) = [on, leaders_on].into_iter().find_map(|labels| {
                labels.iter().find(|a| labels.iter().any(|b| a.0 == b.0 && a.1 != b.1))
            })?;
            Some(format!("the label {name} is given twice, and no store can have both values"))
        }
        _ => None,
    }
}

impl ClusterContext {
    /// Refuses a command that the stores would accept, but that would not do what it says.
    pub(super) async fn check(&self, command: &ClusterCommand) -> anyhow::Result<()> {
        match *command {
            ClusterCommand::MovePeer { region, from, to } => {
                self.check_move(RegionId(region), StoreId(from), StoreId(to)).await
            }
            ClusterCommand::TransferLeader { store, .. } => self.check_leader(StoreId(store)).await,
            ClusterCommand::Rules { change: Some(ref change) } => self.check_kinds(change).await,
            ClusterCommand::Balance { change: Some(BalanceChange::Off { time: Some(_) }) } => {
                self.check_pause().await
            }
            _ => Ok(()),
        }
    }

    /// The end of a pause does not undo a `balance off` without a time.
    async fn check_pause(&self) -> anyhow::Result<()> {
        let settings = self.cluster.settings(ChangeSetting::default()).await?;
        ensure!(
            settings.iter().all(|setting| setting.name != "balance" || setting.value != 0),
            "balance is off indefinitely, and stays off after the time of --for; run `pinion \
             cluster balance on` first"
        );
        Ok(())
    }

    /// A move must keep the number of voters. One that is done, or partly done, may be repeated.
    async fn check_move(&self, id: RegionId, from: StoreId, to: StoreId) -> anyhow::Result<()> {
        let region = self.region_of(id).await?.region;
        let has_arrived = region.peer_on(to).is_some_and(|peer| peer.role == PeerRole::Voter);
        match region.peer_on(from) {
            Some(_) => ensure!(!has_arrived, "region {id} has a voter on store {to} already"),
            None if has_arrived => {
                warn(&format!("nothing moves: region {id} is on store {to}, and not on {from}"));
            }
            None => bail!("region {id} has no peer on store {from}"),
        }
        Ok(())
    }

    async fn check_leader(&self, store: StoreId) -> anyhow::Result<()> {
        let state =
            time::timeout(SCHEDULER_MAX, self.cluster.scheduler()).await.and_then(Result::ok);
        let mut stores = state.iter().flat_map(|state| &state.stores);
        match stores.find(|there| there.store == store).and_then(|there| there.shortages.first()) {
            Some(shortage) => bail!("store {store} cannot lead now: {shortage}"),
            None => Ok(()),
        }
    }
}
