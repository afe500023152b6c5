//! A core at work: its regions' peers, propose, persist, apply, answer; routing between cores.
//!
//! Each folder calls only those before it in this list.
//!
//! - [`records`]: what is written to disk;
//! - `replica`: one region's Raft peer: propose, apply, read;
//! - `transport`: connections to the other stores, and whether these are up;
//! - `repair::state`: doubted peers, log positions, the progress of the scrub;
//! - `coordinator`: timestamp oracle, safe points, scheduler, leases and deadlock detector;
//! - [`core`]: one core's state, and the regions on it;
//! - [`cluster`]: other stores, and who keeps which region;
//! - [`region_changes`]: splits, moves between cores, snapshots;
//! - `driver`: the core's loop;
//! - `agent`: each store's side of the coordinator's services;
//! - `repair`: lost logs, damage and lost majorities;
//! - [`frontend`]: the RPC interfaces, the routes of a request, and the gateway;
//! - [`monitor`]: the reports of a store about itself;
//! - [`lifecycle`]: start and stop.
//!
//! What is public and waits returns a boxed future. An `async fn` would be compiled again in every
//! crate that awaits it, with all that it calls.
//!
//! Never here: an answer before the entry is applied; a call that waits for another core's lock; a
//! queue without a bound.

mod agent;
pub mod cluster;
mod coordinator;
pub mod core;
mod driver;
pub mod error;
pub mod frontend;
pub mod lifecycle;
pub mod monitor;
pub mod options;
mod places;
pub mod records;
pub mod region_changes;
mod repair;
mod replica;
mod transport;

pub use core::Shard;
pub use core::mailbox::{CorePort, mailbox_bytes, ports};
pub use core::memory::MemoryLimit;
pub use core::transfer_limits::{NetworkMemory, SharedRate, TransferLimits};
pub use error::ShardError;
pub use frontend::services::admin::StoreAdmin;
pub use lifecycle::found::found;
#[doc(hidden)]
pub use lifecycle::found::found_after;
pub use lifecycle::join::Join;
#[doc(hidden)]
pub use lifecycle::survey::foresee_start;
pub use lifecycle::testing;
pub use options::{AcceptLimits, AdmissionLimits, RaftTiming, ShardLimits};
pub use places::Places;
#[doc(hidden)]
pub use repair::log_positions::{check_logs_exist, recorded as recorded_log_positions};
#[doc(hidden)]
pub use repair::scrub::ScrubOptions;
