//! Logs that no core owns at a start.
//!
//! If a store starts with fewer cores than before, there are logs whose cores no longer exist. Core
//! 0 opens each of them, applies what was committed, and moves the regions to the existing cores,
//! as [`crate::region_changes::relocate`] does: the log of the new owner decides. An empty log's
//! directory is first renamed and then deleted. So a crash leaves nothing that looks like a log.

use crate::core::CoreSetup;
use crate::core::regions::Regions;
use crate::error::ShardError;
use crate::lifecycle::Shard;
use crate::lifecycle::found::entries;
use crate::lifecycle::survey::Logs;
use crate::records::meta::Meta;
use crate::records::structures::Structures;
use crate::repair::log_positions::check_logs_exist;
use crate::repair::state::Repair;
use crate::replica::PeerHistory;
use pinion_engine::log::{Durability, Record};
use pinion_engine::{EngineOptions, Opening, RegionSurvey, core_directory, cores_directory};
use pinion_runtime::{compiled_once, fs};
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::map::HashMap;
use pinion_types::{CoreId, RegionId};
use std::io::ErrorKind::CrossesDevices;
use std::path::Path;

/// The suffix of a directory that is being deleted.
const REMOVED: &str = ".removed";

/// Reads the log of one of so many cores. Core 0 also reads those of the cores that are gone.
#[compiled_once(?Send)]
pub(crate) async fn read_logs(options: EngineOptions, cores: usize) -> Result<Logs, ShardError> {
    let (core, directory) = (options.core, cores_directory(&options.data_dir));
    let is_first = core == CoreId(0);
    let reads = |log: CoreId| log == core || (is_first && usize::from(log.0) >= cores);
    check_logs_exist(&options.data_dir, &reads).await?;
    let mut orphans = Vec::new();
    for name in if is_first { entries(&directory).await? } else { Vec::new() } {
        match name.parse().map(CoreId) {
            Ok(core) if usize::from(core.0) >= cores => {
                let mut options = EngineOptions { core, ..options.clone() };
                options.log.core = core;
                orphans.push(Opening::read(options).await?);
            }
            Err(_) if !is_removed(&name) => {
                let path = directory.join(&name);
                log::warn!("{} is not a core's directory, and is left alone", path.display());
            }
            _ => {}
        }
    }
    orphans.cold_sort_by_key(|orphan| orphan.options().core);
    Ok(Logs { own: Opening::read(options).await?, orphans })
}

/// A log gets such a name only when the other logs have all its regions.
fn is_removed(name: &str) -> bool {
    name.strip_suffix(REMOVED).is_some_and(|core| core.parse::<u16>().is_ok())
}

/// Deletes the logs whose removal a crash has interrupted.
pub(crate) async fn finish_removals(data_dir: &Path) -> Result<(), ShardError> {
    let directory = cores_directory(data_dir);
    for name in entries(&directory).await?.iter().filter(|name| is_removed(name)) {
        remove(&directory.join(name)).await?;
    }
    Ok(())
}

/// Refuses to move a damaged region to one of so many cores. The move would make its damaged
/// entries empty ones, which it could then apply, or send to the other replicas.
pub(crate) fn refuse_damaged(regions: &[RegionSurvey], cores: usize) -> Result<(), ShardError> {
    let needs_repair = |region: &&RegionSurvey| {
        let has_others =
            Meta::decode(region.meta.clone()).is_ok_and(|meta| meta.region.peers.len() > 1);
        usize::from(region.core.0) >= cores
            && (region.is_stopped || (region.has_damaged_entries && has_others))
    };
    let Some(region) = regions.iter().find(needs_repair) else { return Ok(()) };
    Err(ShardError::Identity(format!(
        "cores/{}/log has the damaged region {}, which cannot move to another core: \
         start the store with as many cores as before until it is repaired",
        region.core, region.id
    )))
}

async fn remove(directory: &Path) -> Result<(), ShardError> {
    let failed = |error| pinion_engine::Error::io(directory, error);
    Ok(fs::remove_dir_all(directory).await.map_err(failed)?)
}

impl Shard {
    /// Moves the regions of these logs to the store's cores, and deletes the logs.
    pub(crate) async fn adopt(
        &self,
        orphans: Vec<Opening>,
        owners: &HashMap<RegionId, CoreId>,
    ) -> Result<(), ShardError> {
        let mut next = 0;
        for opening in orphans {
            let core = opening.options().core;
            // The tombstones move to this core's log before the old log is deleted.
            for tombstone in Structures::decode(opening.structures())?.tombstones {
                let payload = tombstone.encode();
                let record = Record::Structure { payload: &payload };
                self.core.engine().log().append(&[record], Durability::Sync).await?;
            }
            let (engine, recovered) =
                opening.finish(|region| owners.get(&region) == Some(&core)).await?;
            log::info!("core {core} is gone; its {} regions move to the others", recovered.len());
            let orphan = Self::new(CoreSetup {
                id: core,
                store: self.core.store(),
                cluster: self.core.cluster_id(),
                engine,
                limits: *self.core.limits(),
                mailbox: self.core.mailbox_sender(),
                regions: Regions::default(),
                repair: Repair::default(),
                gate: None,
            });
            for region in recovered {
                let peer = orphan.changes.recover_peer(region, PeerHistory::Unknown).await?;
                orphan.core.regions().insert(&peer);
            }
            // Applying a split again may have created more regions.
            for peer in orphan.core.peers() {
                let is_system = peer.id() == RegionId::SYSTEM;
                let to = if is_system { 0 } else { next % self.core.cores() };
                next += 1;
                let to = CoreId(u16::try_from(to).expect("cores are counted in u16"));
                orphan.changes.hand_to(&peer, to, Some(&self.changes)).await?;
            }
            orphan.core.engine().close().await?;
            remove_core(&self.core.engine().options().data_dir, core).await?;
        }
        Ok(())
    }
}

async fn remove_core(data_dir: &Path, core: CoreId) -> Result<(), ShardError> {
    let (directory, cores) = (core_directory(data_dir, core), cores_directory(data_dir));
    let removed = cores.join(format!("{core}{REMOVED}"));
    match fs::rename(&directory, &removed).await {
        // overlayfs renames no directory of a lower layer. A log that a crash leaves in part
        // would look damaged, so it stays whole.
        Err(error) if error.kind() == CrossesDevices => {
            log::warn!("{} has no regions, and stays: {error}", directory.display());
            return Ok(());
        }
        renamed => renamed.map_err(|error| pinion_engine::Error::io(&directory, error))?,
    }
    fs::sync_dir(&cores).await.map_err(|error| pinion_engine::Error::io(&cores, error))?;
    remove(&removed).await
}
