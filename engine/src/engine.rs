//! One core's storage: the log, the trees of the core's regions, and what keeps them in shape.
//!
//! - [`open`]: what the log and the manifests say after a start; [`check`]: what damage costs it;
//! - [`edits`]: manifest edits as records of the log, and manifest files as their checkpoints;
//! - [`maintenance`]: which tree to flush next; [`compactions`]: which to compact;
//!   [`needs`]: the figures for that; [`throttle`]: slows writers while these are behind;
//! - [`log_bound`]: the regions that keep the log from shrinking;
//! - [`reclaimer`]: frees the space of deleted keys and replaced values where no writes do;
//! - [`examine()`]: a stopped store as a start would find it;
//! - [`file_watch`]: restores files that are removed while the core runs;
//! - [`region`]: a region that is open, and who has it;
//! - [`removal`]: removing regions;
//! - [`survey`]: the tables that a start does not know; [`leftovers`]: which of them a crash has
//!   left; [`set_aside`]: where the others go;
//! - [`salvage`]: what the manifests of a damaged store still say;
//! - [`scrub`]: the check of one table in the background;
//! - [`snapshot`]: region snapshots, made to be sent; [`incoming`]: on their way in; [`install`]:
//!   in place of a region's tree;
//! - [`Statistics`], counters of all that;
//! - [`structure`]: steps that touch several trees or streams: making regions, splitting, moving
//!   between cores; [`merge`]: merging.
//!
//! Directories: `cores/<n>/log/` is the log of core n; `regions/<id>/` holds a region's tables and
//! its manifest file.
//!
//! Invariants: a tree flushes only what the log holds durably. A structural step has one commit
//! point, one group of the log. A start removes a table only if the remaining files prove that a
//! crash has left it.

mod check;
mod compactions;
mod copies;
mod edits;
mod examine;
mod file_watch;
mod incoming;
mod install;
mod invariants;
mod leftovers;
mod log_bound;
mod maintenance;
mod manifest_file;
mod merge;
mod needs;
mod open;
mod options;
mod purge_pace;
mod reclaimer;
mod region;
mod removal;
mod repair;
pub(crate) mod salvage;
mod scrub;
mod set_aside;
mod snapshot;
mod statistics;
mod stops;
mod structure;
mod survey;
mod throttle;

pub use examine::{ExaminedRegion, ExaminedStore, examine};
pub use file_watch::FileWatch;
pub use incoming::IncomingSnapshot;
pub use leftovers::{Evidence, Leftovers};
pub use merge::StagedMerge;
pub(crate) use open::flushed_by_edits;
pub use open::{Opening, RecoveredRegion};
pub use options::{EngineOptions, core_directory, cores_directory, regions_directory};
pub use reclaimer::Reclaimed;
pub(crate) use removal::entries;
pub use repair::RepairGuard;
pub use scrub::{Scrubbed, TableScrub};
pub use set_aside::{SetAside, Unexplained};
pub use snapshot::{RegionSnapshot, SnapshotDescription, SnapshotFile};
pub use statistics::Statistics;
pub use stops::Stop;
pub use structure::{NewTree, PackedRegion};
pub use survey::{ReadEntry, RegionSurvey, Unflushed};
pub use throttle::{QueuedWriter, Slowed};

use crate::Error;
use crate::cache::BlockCache;
use crate::formats::Formats;
use crate::log::Log;
use crate::patience::ShortageWaits;
use crate::tree::{Files, Tree, TreeEnv};
use bytes::Bytes;
use maintenance::Maintenance;
use pinion_types::{LogIndex, RegionId, Term};
use region::OpenRegion;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::rc::{Rc, Weak};

/// One core's storage. Clones share it.
#[derive(Clone)]
pub struct Engine(pub(crate) Rc<Inner>);

pub(crate) struct Inner {
    pub(crate) options: EngineOptions,
    pub(crate) log: Log,
    pub(crate) cache: Rc<BlockCache>,
    pub(crate) tree_env: Rc<TreeEnv>,
    pub(crate) regions: RefCell<BTreeMap<RegionId, Rc<OpenRegion>>>,
    needs: RefCell<needs::Needs>,
    pub(crate) maintenance: Maintenance,
    pub(crate) counters: statistics::Counters,
    pub(crate) patience: ShortageWaits,
    /// Files of trees that a snapshot has replaced, while somebody still reads them.
    pub(crate) retired: RefCell<Vec<(RegionId, Weak<Files>)>>,
    /// The number of the next region snapshot.
    pub(crate) snapshot_number: Cell<u64>,
    /// Regions of which a snapshot is on its way in.
    pub(crate) receiving: RefCell<BTreeSet<RegionId>>,
    pub(crate) closing: Cell<bool>,
}

impl Engine {
    /// The core's log.
    pub fn log(&self) -> &Log {
        &self.0.log
    }

    /// The formats that the core may write.
    pub fn formats(&self) -> &Formats {
        self.0.log.formats()
    }

    /// The core's settings.
    pub fn options(&self) -> &EngineOptions {
        &self.0.options
    }

    /// The core's block cache.
    pub fn cache(&self) -> &Rc<BlockCache> {
        &self.0.cache
    }

    /// A region's tree, if it is open on this core.
    pub fn tree(&self, id: RegionId) -> Option<Tree> {
        self.region(id).map(|region| region.tree.clone())
    }

    pub(crate) fn region(&self, id: RegionId) -> Option<Rc<OpenRegion>> {
        self.0.regions.borrow().get(&id).cloned()
    }

    /// Where a region's files are.
    pub(crate) fn region_directory(&self, id: RegionId) -> PathBuf {
        self.0.options.region_directory(id)
    }

    /// Whether writes may be proposed: the log has a segment ready, and flushes get space on the
    /// disk.
    pub fn accepts_writes(&self) -> bool {
        // The check of the log tries to make a segment, which is of no use on a full disk.
        !self.0.maintenance.is_disk_full() && self.check_writes().is_ok()
    }

    /// Whether writes are refused for lack of space, and not because files are lost.
    pub fn lacks_space(&self) -> bool {
        self.0.maintenance.is_disk_full() || self.0.log.check_segments().is_err()
    }

    /// The same as [`accepts_writes`](Self::accepts_writes), with the reason.
    ///
    /// # Errors
    /// What is short, or why the log takes nothing any more.
    pub fn check_writes(&self) -> Result<(), Error> {
        self.0.log.check_space()?;
        match self.0.maintenance.is_disk_full() {
            true => Err(self.0.log.disk_full()),
            false => Ok(()),
        }
    }

    /// The core's steps that wait for something that is short.
    pub fn patience(&self) -> &ShortageWaits {
        &self.0.patience
    }

    /// Each shortage of the core, such as a full disk, and the work that waits for it.
    pub fn shortages(&self) -> Vec<String> {
        let log = self.0.log.shortage();
        let is_full =
            self.0.maintenance.is_disk_full() || log.as_ref().is_some_and(Error::is_disk_full);
        let full = is_full.then(|| {
            let directory = self.0.options.data_dir.display();
            let taken = match self.0.log.waits_for_space() {
                true => "not even deletes are taken, as it needs room to overwrite the log",
                false => "only deletes are taken",
            };
            format!("the disk of {directory} is full: {taken}")
        });
        let log = log.filter(|error| !error.is_disk_full()).map(|error| error.to_string());
        full.into_iter().chain(log).chain(self.0.patience.reasons()).collect()
    }

    /// Bytes in the memtables of all trees.
    pub fn memtable_bytes(&self) -> usize {
        self.needs().memtable_bytes.total()
    }

    /// Compacts a region's log through `(index, term)`, which is applied, and keeps the owner's
    /// description of the region with it.
    pub fn compact_log(&self, id: RegionId, index: LogIndex, term: Term, meta: Bytes) {
        let Some(region) = self.region(id) else { return };
        if index <= region.compacted.get().0 {
            return;
        }
        region.compacted.set((index, term));
        let compact = crate::log::Record::Compact { stream: id, index, term };
        region.manifest.append_meta(meta, &[compact]);
        self.release(&region);
    }

    /// Notes a region's new description; durable with the next group that is.
    pub fn set_meta(&self, id: RegionId, meta: Bytes) {
        if let Some(region) = self.region(id) {
            region.manifest.append_meta(meta, &[]);
        }
    }

    /// Tells the log what of a region it need not keep any more.
    pub(crate) fn release(&self, region: &OpenRegion) {
        let entries_through = region.tree.flushed().0;
        let edits_through = region.manifest.checkpointed_through();
        self.0.log.release(region.id, crate::log::Released { entries_through, edits_through });
    }

    /// Stops flushing and compacting, and makes what was appended to the log durable. From then on
    /// the directory may be another's.
    pub async fn close(&self) -> Result<(), Error> {
        self.0.log.stop_waiting_for_space();
        self.stop_maintenance().await;
        match self.0.log.close().await {
            // Nothing of that write was acknowledged.
            Err(_) if self.0.log.has_given_up() => Ok(()),
            closed => closed,
        }
    }
}

#[cfg(test)]
mod tests;
