//! A core's storage: the log, the trees, their caches.
//!
//! This crate is internal to Pinion. Its interface is unstable, and may change in any release.

pub mod batch;
pub mod cache;
mod compaction;
pub mod disk_times;
mod engine;
mod error;
pub mod formats;
mod linker;
pub mod log;
pub mod manifest;
mod memtable;
mod patience;
mod presence;
pub mod salvage;
pub mod table;
mod tombstones;
pub mod tree;
pub mod volume;

pub use engine::{
    Engine, EngineOptions, Evidence, ExaminedRegion, ExaminedStore, FileWatch, IncomingSnapshot,
    Leftovers, NewTree, Opening, PackedRegion, QueuedWriter, ReadEntry, Reclaimed, RecoveredRegion,
    RegionSnapshot, RegionSurvey, RepairGuard, Scrubbed, SetAside, Slowed, SnapshotDescription,
    SnapshotFile, StagedMerge, Statistics, Stop, TableScrub, Unexplained, Unflushed,
    core_directory, cores_directory, examine, regions_directory,
};
pub use error::{Error, Result};
pub use memtable::index_inserts;
pub use patience::{ShortageWaits, WaitingStep};
pub use presence::Inspection;
