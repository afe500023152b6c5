//! Finding and mending the loss of data.
//!
//! - `log_positions`, `recovery`: a store has lost part of its log;
//! - `damage`: tables or entries of a region are damaged; `scrub` looks for that;
//! - `mend`: an administrator has damaged tables replaced;
//! - `files`, `small_files`: files are removed while the store runs;
//! - `no_room`: a snapshot does not fit beside the outdated replica;
//! - `lost_majority`: most voters of regions are lost for good;
//! - `state`: what a core keeps for all of these.

mod damage;
pub(crate) mod files;
pub(crate) mod log_positions;
mod lost_majority;
pub(crate) mod mend;
mod no_room;
pub(crate) mod recovery;
pub(crate) mod scrub;
mod small_files;
pub(crate) mod state;
