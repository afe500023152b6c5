//! The records that a store writes to disk besides keys: log entries, the metadata of regions, the
//! envelope of values, and the store's identity. Each module begins with a table of the bytes.

pub(crate) mod clocks;
pub mod command;
pub mod formats;
pub(crate) mod garbage;
pub mod identity;
pub(crate) mod log_positions;
pub mod merge;
pub mod meta;
pub(crate) mod metadata;
pub(crate) mod scrub;
pub mod structures;
pub mod value;
