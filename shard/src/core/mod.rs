//! One core: the parts of its state, and the messages between the cores of a store.
//!
//! - `shard`: the parts together;
//! - `regions`, [`router`], `describe`: the peers of the core, and the core of each region;
//! - `propose`, `turns`, `group_commit`, `deferred`: how work gets to the core's loop;
//! - `backlog`: the followers that apply their entries later;
//! - `links`, `transfers`, `timestamps`, `placement`, `log_loss`: what the core keeps for its work
//!   with other stores;
//! - `liveness`: which stores are live; `survey`: facts about the peers, for periodic work;
//! - [`admission`], [`checks`]: which calls may run;
//! - [`forwarding`]: the way of calls whose regions other cores lead;
//! - `disk_reads`: which calls may read from disk;
//! - `raw_cursors`: the views of regions that backups read;
//! - `expected_keys`: prefetching for gets and commits that arrive together;
//! - `events`, `operator_log`: what happens to the store and the cluster, for the log;
//! - `shutdown`, `failure`: the end of a core or a peer;
//! - [`metrics`]: what the core counts of its work; `load`: the load of cores and regions;
//! - `scrub`: how far the check of the store's tables is;
//! - [`health`]: the health of the cluster as this store sees it;
//! - [`waits`]: what each call waits for, and the log's lines about slow ones;
//! - [`mailbox`]: calls from one core to another.

pub mod admission;
pub(crate) mod backlog;
pub(crate) mod catch_up;
pub mod checks;
mod cluster_ids;
mod deferred;
mod departures;
mod describe;
pub(crate) mod disk_reads;
pub(crate) mod event;
mod events;
mod expected_keys;
mod failure;
pub mod forwarding;
mod group_commit;
pub mod health;
pub(crate) mod links;
pub(crate) mod liveness;
pub(crate) mod load;
pub(crate) mod log_loss;
pub mod mailbox;
pub(crate) mod memory;
pub(crate) mod merges;
pub mod metrics;
pub(crate) mod operator_log;
pub(crate) mod placement;
pub(crate) mod propose;
pub(crate) mod raw_cursors;
pub(crate) mod regions;
pub mod router;
pub(crate) mod scrub;
pub(crate) mod security;
pub(crate) mod shard;
pub(crate) mod shutdown;
pub(crate) mod small_reads;
pub(crate) mod survey;
pub(crate) mod timestamps;
pub(crate) mod transfer_limits;
pub(crate) mod transfers;
mod turns;
mod under_way;
pub mod waits;
pub(crate) mod writers;

pub use shard::Shard;
pub(crate) use shard::{Inner, Parts};
