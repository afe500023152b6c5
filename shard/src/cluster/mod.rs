//! The work with other stores: links, messages between the peers of a region, changes of members,
//! and the cluster metadata.
//!
//! - `links`, `messages`: how Raft messages leave and arrive;
//! - [`membership`]: changes of a region's members; `inquiry`: how a removed peer finds out;
//! - `metadata`, `system_region`: the list of stores and the next free id;
//! - `oracle`: issues timestamps where the system region is led; `timestamps`: asks for them;
//! - `safe_points`: which versions may be removed, decided there too; `garbage`: removes them;
//! - `join_list`, `known_addresses`: where to find the other stores;
//! - `store_list`: keeps the store in the list, and learns of the others;
//! - `scheduler`: decides which stores keep and lead regions, where the system region is led;
//!   `heartbeat`: reports to it, and executes its steps; `foresight`: what a change would do;
//! - `log_positions`, `recovery`: what happens when a store has lost part of its log;
//! - `damage`: what happens when tables of a region are damaged;
//! - `lost_majority`: how the rest goes on when most voters of regions are lost for good.

mod damage;
mod foresight;
mod garbage;
mod heartbeat;
mod inquiry;
pub(crate) mod join_list;
pub(crate) mod known_addresses;
pub(crate) mod leader_transfer;
pub(crate) mod links;
pub(crate) mod log_positions;
mod lost_majority;
pub mod membership;
pub(crate) mod message_checks;
mod messages;
pub(crate) mod metadata;
pub(crate) mod oracle;
mod recovery;
pub(crate) mod safe_points;
mod scheduler;
pub(crate) mod store_list;
pub(crate) mod system_region;
pub(crate) mod timestamps;
