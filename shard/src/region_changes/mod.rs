//! Changes of a region's range or place: splits, moves between cores, and snapshots for other
//! stores.

pub mod relocate;
mod snapshot_pace;
pub(crate) mod snapshot_receive;
mod snapshot_send;
pub(crate) mod split;
mod split_check;
