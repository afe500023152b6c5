//! Reads of snapshots and transactions, and the read set that a commit may have to validate.

mod followers;
mod history;
mod many_keys;
mod open_scans;
mod read_set;
mod refresh;
mod scan;
mod scan_lineage;
mod snapshot;
mod snapshot_hold;

pub(super) use followers::Replicas;
pub use history::Version;
pub use open_scans::OpenScan;
pub(super) use open_scans::OpenScans;
pub(super) use read_set::{ReadSet, TrackedReads};
pub(super) use refresh::{AtLock, Refresh};
pub use scan::TxnRange;
pub use snapshot::{At, Snapshot, TxnScan};
pub use snapshot_hold::SnapshotHold;
