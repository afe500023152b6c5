//! `--dry-run`: what a command would do. The stores check a change as if it were made, and change
//! nothing.

use super::rules::wished_rules;
use super::scheduler::{operator_row, operators_table, whole_seconds, wished_setting, written};
use super::{ClusterContext, peer_changes, say};
use crate::cli::cluster::{BalanceChange, ClusterCommand, ClusterOutput};
use anyhow::Context as _;
use pinion_client::{
    BALANCE_OFF_FOR, ChangePeers, ChangeRules, ChangeSetting, CheckChange, DrainStore, PeerChange,
    PeerChangeKind, RegionId, RegionInfo, StoreId, TransferLeader,
};
use pinion_types::key::Zone;
use pinion_types::{Peer, PeerRole};
use serde_json::json;
use std::process::ExitCode;

impl ClusterContext {
    /// Says what a command would do, if it changes something. `None` if it only asks, or says by
    /// itself what it would do.
    pub(super) async fn preview(
        &self,
        command: &ClusterCommand,
        keys: &[Vec<u8>],
    ) -> anyhow::Result<Option<ExitCode>> {
        if let Some((region, changes)) = peer_changes(command) {
            self.preview_peers(region, changes).await?;
            return Ok(Some(ExitCode::SUCCESS));
        }
        match *command {
            ClusterCommand::TransferLeader { region, store } => {
                self.preview_transfer(RegionId(region), StoreId(store)).await?;
            }
            ClusterCommand::Split { txn, .. } => {
                let zone = if txn { Zone::Transactional } else { Zone::Raw };
                self.preview_split(zone, keys).await?;
            }
            ClusterCommand::RemoveStore { store } => {
                self.preview_removal(StoreId(store)).await?;
            }
            ClusterCommand::Remove { store, lost } => {
                self.check_is_empty(StoreId(store), lost).await?;
                self.preview_removal(StoreId(store)).await?;
            }
            ClusterCommand::CancelDrain { store } => {
                self.preview_end_of_drain(StoreId(store)).await?;
            }
            ClusterCommand::Cancel { region } => self.preview_cancel(RegionId(region)).await?,
            ClusterCommand::Config { change: Some(ref change) } => {
                let settings = self.cluster.settings(ChangeSetting::default()).await?;
                return match wished_setting(&settings, change) {
                    Ok(wished) => self.preview_setting(wished).await.map(Some),
                    Err(failure) => Err(failure.into()),
                };
            }
            ClusterCommand::Balance { change: Some(ref change) } => {
                let (name, value) = match change {
                    BalanceChange::On => ("balance", 1),
                    BalanceChange::Off { time: None } => ("balance", 0),
                    BalanceChange::Off { time: Some(time) } => {
                        (BALANCE_OFF_FOR, whole_seconds(*time))
                    }
                };
                let wished = ChangeSetting { name: name.to_owned(), value: Some(value) };
                return self.preview_setting(wished).await.map(Some);
            }
            ClusterCommand::Rules { change: Some(ref change) } => {
                self.preview_rules(wished_rules(change)?).await?;
            }
            _ => return Ok(None),
        }
        Ok(Some(ExitCode::SUCCESS))
    }

    pub(super) async fn region_of(&self, region: RegionId) -> anyhow::Result<RegionInfo> {
        let regions = self.cluster.regions().await?;
        let found = regions.into_iter().find(|info| info.region.id == region);
        found.with_context(|| format!("there is no region {region}"))
    }

    async fn preview_transfer(&self, region: RegionId, to: StoreId) -> anyhow::Result<()> {
        self.cluster.check_change(CheckChange::Leader(TransferLeader { region, to })).await?;
        let mut info = self.region_of(region).await?;
        info.leader = info.region.peer_on(to);
        self.print(&[info])
    }

    async fn preview_peers(
        &self,
        region: RegionId,
        changes: Vec<PeerChange>,
    ) -> anyhow::Result<()> {
        let check = CheckChange::Peers(ChangePeers { region, changes: changes.clone() });
        self.cluster.check_change(check).await?;
        let mut info = self.region_of(region).await?;
        for PeerChange { store, kind } in changes {
            let peers = &mut info.region.peers;
            if kind == PeerChangeKind::Remove {
                peers.retain(|peer| peer.store != store);
                // Another voter takes over first.
                info.leader = info.leader.filter(|leader| leader.store != store);
            } else if peers.iter().all(|peer| peer.store != store) {
                peers.push(Peer { store, role: PeerRole::Voter, ..Peer::default() });
            }
        }
        self.print(&[info])
    }

    async fn preview_split(&self, zone: Zone, keys: &[Vec<u8>]) -> anyhow::Result<()> {
        let regions = self.cluster.regions().await?;
        for key in keys {
            let stored = zone.stored_start(key);
            let info = regions.iter().find(|info| info.region.contains(&stored));
            let region = &info.context("no region has this key")?.region;
            let is_border = region.start == stored;
            let key = pinion_console::text::bound(&stored, "-");
            anyhow::ensure!(!is_border, "region {} begins at {key} already", region.id);
            if self.output == ClusterOutput::Json {
                say(&json!({"region": region.id.0, "split_at": key, "is_border": is_border}))?;
            } else {
                say(&format_args!("region {} would be split at {key}", region.id))?;
            }
        }
        Ok(())
    }

    async fn preview_removal(&self, store: StoreId) -> anyhow::Result<()> {
        self.cluster.check_removal(store).await?;
        let look = DrainStore { store, dry_run: true, ..DrainStore::default() };
        let there = self.cluster.drain_store(look).await?;
        if self.output == ClusterOutput::Json {
            return say(&json!({
                "store": store.0,
                "regions": there.regions,
                "leads": there.leaders,
                "used_bytes": there.used_bytes,
            }));
        }
        say(&format_args!(
            "store {store} would be removed; it has {} regions with {} MiB, and leads {}",
            there.regions,
            there.used_bytes >> 20,
            there.leaders
        ))
    }

    async fn preview_end_of_drain(&self, store: StoreId) -> anyhow::Result<()> {
        let look = DrainStore { store, cancel: true, dry_run: true, ..DrainStore::default() };
        let there = self.cluster.drain_store(look).await?;
        if self.output == ClusterOutput::Json {
            let (is_draining, regions) = (there.is_draining, there.regions);
            return say(&json!({"store": store.0, "draining": is_draining, "regions": regions}));
        }
        match there.is_draining {
            true => say(&format_args!("store {store} would keep its {} regions", there.regions)),
            false => say(&format_args!("store {store} is not being drained")),
        }
    }

    async fn preview_cancel(&self, region: RegionId) -> anyhow::Result<()> {
        let state = self.cluster.scheduler().await?;
        let operator = state.operators.iter().find(|there| there.region == region);
        let operator = operator.with_context(|| format!("nothing is done with region {region}"))?;
        if self.output == ClusterOutput::Json {
            return say(&super::scheduler::operator_json(operator));
        }
        let mut table = operators_table();
        table.row(operator_row(operator));
        say(&table.text().trim_end())
    }

    async fn preview_setting(&self, wished: ChangeSetting) -> anyhow::Result<ExitCode> {
        let settings = self.cluster.settings(ChangeSetting::default()).await?;
        self.cluster.check_change(CheckChange::Setting(wished.clone())).await?;
        let there = settings.iter().find(|setting| setting.name == wished.name);
        let there = there.with_context(|| format!("there is no setting {}", wished.name))?;
        let new = wished.value.unwrap_or(there.default);
        if self.output == ClusterOutput::Json {
            say(&json!({"name": there.name, "value": there.value, "new_value": new}))?;
        } else {
            let (before, after) = (written(there.value, there.unit), written(new, there.unit));
            say(&format_args!("{} would be {after} instead of {before}", there.name))?;
        }
        Ok(ExitCode::SUCCESS)
    }

    async fn preview_rules(&self, wished: ChangeRules) -> anyhow::Result<()> {
        let moves = self.cluster.check_change(CheckChange::Rules(wished.clone())).await?;
        let regions = self.cluster.regions().await?;
        let borders = wished.new_rules().iter().flat_map(|rule| [&rule.start, &rule.end]);
        let is_inner = |border: &&Vec<u8>| {
            !border.is_empty() && regions.iter().all(|info| info.region.start != **border)
        };
        let splits = borders.filter(is_inner).count();
        self.say_moves(moves, splits)
    }

    pub(super) fn say_moves(&self, moves: u64, splits: usize) -> anyhow::Result<()> {
        if self.output == ClusterOutput::Json {
            return say(&json!({"regions_to_move": moves, "new_borders": splits}));
        }
        say(&format_args!("about {moves} regions would move"))?;
        match splits {
            0 => Ok(()),
            _ => say(&format_args!(
                "regions would first be split at {splits} keys, where the rule begins or ends; the \
                 new parts may move too"
            )),
        }
    }
}
