//! Founding and joining a cluster, starting and stopping a core, and cleaning up what an earlier
//! start has left on disk.

pub mod found;
pub mod join;
mod orphans;
pub mod start;
pub(crate) mod stop;
pub(crate) mod survey;
mod tasks;
pub mod testing;
