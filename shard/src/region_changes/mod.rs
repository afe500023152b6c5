//! Changes of a region's range or place: opening and deleting peers, splits, merges, moves between
//! cores, and snapshots for other stores.

pub(crate) mod core_moves;
pub(crate) mod load_splits;
pub(crate) mod merge;
mod peers;
pub(crate) mod recover;
pub mod relocate;
mod slow_entries;
mod snapshot_pace;
mod snapshot_receive;
mod snapshot_send;
mod snapshot_stream;
mod split;
mod split_check;
pub(crate) mod split_flush;
