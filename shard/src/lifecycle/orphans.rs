//! Logs and directories that no core owns at a start.
//!
//! If a store starts with fewer cores than before, there are logs whose cores no longer exist. Core
//! 0 opens each of them, applies what was committed, and moves the regions to the existing cores,
//! as [`crate::region_changes::relocate`] does: the log of the new owner decides. An empty log's
//! directory is first renamed and then deleted. So a crash leaves nothing that looks like a log.
//!
//! A region directory that no log mentions comes from a step that a crash has interrupted. The
//! engine deletes it.

use crate::core::regions::Regions;
use crate::core::security::Security;
use crate::core::{Parts, Shard};
use crate::error::ShardError;
use crate::records::meta::Meta;
use crate::records::structures::Structures;
use crate::repair::log_positions::check_logs_exist;
use crate::repair::state::Repair;
use crate::replica::Past;
use pinion_engine::log::{Durability, Record};
use pinion_engine::{EngineOptions, Opening, RecoveredRegion, core_directory, cores_directory};
use pinion_runtime::fs;
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::map::HashMap;
use pinion_types::{CoreId, RegionId};
use std::path::Path;

/// The suffix of a directory that is being deleted.
const REMOVED: &str = ".removed";

/// The log of a core that no longer exists.
pub(crate) struct Orphan {
    pub(crate) core: CoreId,
    pub(crate) opening: Opening,
}

/// Opens the log of one of so many cores. Core 0 also opens those of the cores that are gone.
pub(crate) async fn open_logs(
    options: EngineOptions,
    core: CoreId,
    cores: usize,
) -> Result<(Opening, Vec<Orphan>), ShardError> {
    let is_first = core == CoreId(0);
    let opens = |log: CoreId| log == core || (is_first && usize::from(log.0) >= cores);
    check_logs_exist(&options.data_dir, &opens).await?;
    let orphans = if is_first { open_orphans(&options, cores).await? } else { Vec::new() };
    Ok((Opening::open(options).await?, orphans))
}

/// Opens the logs of all cores from number `cores` on.
async fn open_orphans(options: &EngineOptions, cores: usize) -> Result<Vec<Orphan>, ShardError> {
    let directory = cores_directory(&options.data_dir);
    let mut orphans = Vec::new();
    for name in names(&directory).await? {
        if name.ends_with(REMOVED) {
            remove(&directory.join(&name)).await?;
            continue;
        }
        let Ok(number) = name.parse::<u16>() else {
            log::warn!(
                "{} is not a core's directory, and is left alone",
                directory.join(&name).display()
            );
            continue;
        };
        if usize::from(number) >= cores {
            let core = CoreId(number);
            let mut options = EngineOptions { core, ..options.clone() };
            options.log.core = core;
            orphans.push(Orphan { core, opening: Opening::open(options).await? });
        }
    }
    orphans.cold_sort_by_key(|orphan| orphan.core);
    Ok(orphans)
}

/// A move would make damaged entries empty ones, which the other replicas could then be sent.
fn refuse_damaged(core: CoreId, regions: &[RecoveredRegion]) -> Result<(), ShardError> {
    let needs_repair = |region: &&RecoveredRegion| {
        !region.damaged.is_empty()
            && Meta::decode(region.meta.clone()).is_ok_and(|meta| meta.region.peers.len() > 1)
    };
    let Some(region) = regions.iter().find(needs_repair) else { return Ok(()) };
    Err(ShardError::Identity(format!(
        "cores/{core}/log has damaged entries of region {}, which cannot move to another core: \
         start the store with as many cores as before until it is repaired",
        region.id
    )))
}

async fn names(directory: &Path) -> Result<Vec<String>, ShardError> {
    let failed = |error| pinion_engine::Error::io(directory, error);
    if !fs::exists(directory).await.map_err(failed)? {
        return Ok(Vec::new());
    }
    Ok(fs::read_dir(directory).await.map_err(failed)?.into_iter().map(|entry| entry.name).collect())
}

async fn remove(directory: &Path) -> Result<(), ShardError> {
    let failed = |error| pinion_engine::Error::io(directory, error);
    Ok(fs::remove_dir_all(directory).await.map_err(failed)?)
}

impl Shard {
    /// Moves the regions of these logs to the store's cores, and deletes the logs.
    pub(crate) async fn adopt(
        &self,
        orphans: Vec<Orphan>,
        owners: &HashMap<RegionId, CoreId>,
    ) -> Result<(), ShardError> {
        let mut next = 0;
        for Orphan { core, opening } in orphans {
            // The tombstones move to this core's log before the old log is deleted.
            for tombstone in Structures::decode(opening.structures())?.tombstones {
                let payload = tombstone.encode();
                let record = Record::Structure { payload: &payload };
                self.0.engine.log().append(&[record], Durability::Sync).await?;
            }
            let (engine, recovered) =
                opening.finish(|region| owners.get(&region) == Some(&core)).await?;
            refuse_damaged(core, &recovered)?;
            log::info!("core {core} is gone; its {} regions move to the others", recovered.len());
            let orphan = Self::new(Parts {
                core,
                store: self.0.store,
                cluster: self.cluster(),
                engine,
                limits: self.0.limits,
                mailbox: self.0.mailbox.sender(),
                regions: Regions::default(),
                repair: Repair::default(),
                security: Security::default(),
            });
            for region in recovered {
                let peer = orphan.recover_peer(region, Past::Unknown).await?;
                orphan.0.regions.insert(&peer);
            }
            // Applying a split again may have created more regions.
            for peer in orphan.peers() {
                let to = next % self.0.mailbox.cores();
                next += 1;
                let to = CoreId(u16::try_from(to).expect("cores are counted in u16"));
                orphan.hand_to(&peer, to, Some(self)).await?;
            }
            orphan.0.engine.close().await?;
            self.remove_core(core).await?;
        }
        Ok(())
    }

    async fn remove_core(&self, core: CoreId) -> Result<(), ShardError> {
        let data_dir = &self.0.engine.options().data_dir;
        let (directory, cores) = (core_directory(data_dir, core), cores_directory(data_dir));
        let removed = cores.join(format!("{core}{REMOVED}"));
        fs::rename(&directory, &removed)
            .await
            .map_err(|error| pinion_engine::Error::io(&directory, error))?;
        fs::sync_dir(&cores).await.map_err(|error| pinion_engine::Error::io(&cores, error))?;
        remove(&removed).await
    }
}
