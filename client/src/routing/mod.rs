//! Routing: which store and core lead a region, and the connections to them.
//!
//! All of it may be out of date. A store that is asked wrongly says so, and the caller corrects the
//! cache with that answer. Nothing here has a call's deadline or tries a call again.

mod bootstrap;
mod cache;
mod connections;
mod discovery;
mod elections;
mod failure;
mod in_store;
mod lookup;
mod pool;
mod replacement;
mod seeds;
mod store_list;
mod stores;
mod unlocated_calls;

pub(crate) use bootstrap::connect_to_seeds;
pub(crate) use cache::Cache;
pub use cache::Entry;
pub(crate) use discovery::follow_stores;
pub(crate) use elections::Elections;
pub(crate) use failure::{Failure, PAUSE_MAX, Pause};
pub(crate) use in_store::SilentStores;
pub(crate) use lookup::regions_of;
pub(crate) use pool::{Dialer, Pool};
pub(crate) use replacement::find_replacement;
pub(crate) use seeds::Seeds;
pub(crate) use store_list::StoreList;
pub(crate) use unlocated_calls::UnlocatedCalls;
