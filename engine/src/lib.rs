//! A core's storage: the log, the trees, their caches.

pub mod batch;
pub mod cache;
mod compaction;
#[doc(hidden)]
pub mod disk_times;
mod engine;
pub mod error;
#[doc(hidden)]
pub mod formats;
mod linker;
pub mod log;
pub mod manifest;
mod memtable;
mod patience;
mod presence;
#[doc(hidden)]
pub mod salvage;
pub mod table;
mod tombstones;
pub mod tree;
#[doc(hidden)]
pub mod volume;

pub use compaction::CompactionStep;
#[doc(hidden)]
pub use engine::Reclaimed;
pub use engine::{
    Engine, EngineOptions, ExaminedRegion, ExaminedStore, IncomingSnapshot, NewTree, Opening,
    PackedRegion, RecoveredRegion, RegionSnapshot, SNAPSHOT_CHUNK_BYTES_MAX, SnapshotDescription,
    SnapshotFile, StagedMerge, Statistics, core_directory, cores_directory, examine,
    regions_directory, remove_strays,
};
#[doc(hidden)]
pub use engine::{Evidence, Leftovers, ReadEntry, RegionSurvey, SetAside, Unexplained, Unflushed};
#[doc(hidden)]
pub use engine::{FileWatch, Mending, Scrubbed, Slowed, Stop, TableScrub, WriterPlace};
pub use error::{Error, Result};
#[doc(hidden)]
pub use memtable::index_inserts;
pub use patience::{Patience, WaitingStep};
#[doc(hidden)]
pub use presence::Look;
