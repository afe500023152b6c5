//! Each store's side of the coordinator's services.
//!
//! - `region`: the coordinator's view of the store;
//! - `addresses`: keeps this store in the list of stores, and learns of the others;
//! - `timestamps`, `formats`, `access`: ask for timestamps, stored formats and users;
//! - `garbage`: removes the versions below the safe point;
//! - `quotas`: frees the space of deleted data under exceeded quotas;
//! - `heartbeat`: reports to the scheduler, and executes its steps; `dry_run`: checks a change.

pub(crate) mod access;
mod addresses;
mod dry_run;
mod garbage;
mod heartbeat;
pub(crate) mod quotas;
pub(crate) mod region;
mod timestamps;
