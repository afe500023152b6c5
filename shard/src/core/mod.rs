//! One core: its loop, the regions on it, and the messages between the cores of a store.
//!
//! - [`shard`]: the loop that turns calls into durable, applied entries;
//! - `gather`, `apply`, `appends`, `loads`: steps of a turn that have rules of their own;
//! - `recover`: opens the peer of a region that the engine has;
//! - `links`, `transfers`, `timestamps`, `placement`: what the core keeps for its work with other
//!   stores;
//! - [`admission`]: how many calls may be in progress;
//! - `disk_reads`: which calls may read from disk;
//! - `expected_keys`: prefetching for gets and commits that arrive together;
//! - `events`, `operator_log`: what happens to the store and the cluster, for the log;
//! - `failure`: what happens after an error that ends a core or a peer;
//! - [`metrics`]: what the core counts of its work;
//! - [`health`]: the health of the cluster as this store sees it;
//! - [`waits`]: what each call waits for, and the log's lines about slow ones;
//! - [`router`]: the core of each region;
//! - [`mailbox`]: calls from one core to another.

pub mod admission;
mod appends;
mod apply;
pub(crate) mod disk_reads;
pub(crate) mod event;
mod events;
mod expected_keys;
mod failure;
mod gather;
pub mod health;
pub(crate) mod links;
mod loads;
pub mod mailbox;
pub mod metrics;
pub(crate) mod operator_log;
pub(crate) mod placement;
mod recover;
pub mod router;
pub(crate) mod shard;
pub(crate) mod timestamps;
pub(crate) mod transfers;
mod under_way;
pub mod waits;

pub use shard::Shard;
pub(crate) use shard::{Inner, Parts};
