//! The work with other stores: messages, changes of members, and the cluster metadata.
//!
//! - `messages`, `message_checks`: how Raft messages leave, and which ones may arrive;
//! - [`membership`]: changes of a region's members; `stale_peer`: how a removed peer finds out;
//! - `link_calls`: cluster calls that go to another store;
//! - `quiet_leaders`: confirms them without waking their regions;
//! - `read_rounds`: confirms leaders for quorum reads;
//! - `formats`: which formats a store may hold;
//! - `system_region`: the way to the coordinator;
//! - [`own_client`]: the store as a client of its cluster;
//! - `join_list`, `known_addresses`, `store_list`: where to find the other stores;
//! - `newcomers`: stores that are members of regions here before they are on this store's list.

pub(crate) mod formats;
pub(crate) mod join_list;
pub(crate) mod known_addresses;
pub(crate) mod leader_transfer;
pub(crate) mod link_calls;
pub mod membership;
pub(crate) mod message_checks;
mod messages;
pub(crate) mod newcomers;
pub mod own_client;
pub(crate) mod quiet_leaders;
pub(crate) mod read_rounds;
pub(crate) mod stale_peer;
pub(crate) mod store_list;
mod successors;
pub(crate) mod system_region;
