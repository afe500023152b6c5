//! One core of a store: its regions' peers, the loop that drives them, and the calls that it
//! serves. This crate is internal to Pinion, and its interface is unstable.
//!
//! [`Shard`] assembles the parts of a core. Each part has a folder, owns its state, and uses only
//! the folders before it in this list. `tests/layers.rs` checks that.
//!
//! - [`records`]: the formats on disk;
//! - `replica`: one region's Raft peer: propose, apply, read;
//! - `transport`: connections to the other stores, and whether these are up;
//! - `repair::state`: doubted peers, log positions, the progress of the scrub;
//! - `coordinator`: timestamp oracle, safe points, scheduler, leases and deadlock detector;
//! - `core`: the regions on the core, and the messages between cores;
//! - `reads`: read budgets and quorum reads;
//! - `proposals`: the way of a command to the core's loop;
//! - `cluster`: other stores, the members of regions, and the way to the coordinator;
//! - `region_changes`: splits, merges, moves between cores, snapshots;
//! - `driver`: the core's loop;
//! - `agent`: heartbeats, placement steps and garbage collection;
//! - `repair`: lost logs, damage and lost majorities;
//! - `frontend`: connections, the RPC interfaces, raw calls, transactions, watches and the gateway;
//! - `monitor`: metrics, health, probes and the shares of memory;
//! - `lifecycle`: start and stop.
//!
//! A public function that waits returns a boxed future. An `async fn` would be compiled again in
//! every crate that awaits it, with all that it calls.
//!
//! No answer leaves before its entry is applied, no call waits for another core's lock, and every
//! queue is bounded, by its own limit or by that on the calls in flight.

mod agent;
mod cluster;
mod connection_limit;
mod coordinator;
mod core;
mod driver;
mod error;
mod frontend;
mod lifecycle;
mod monitor;
mod options;
mod proposals;
mod reads;
pub mod records;
mod region_changes;
mod repair;
mod replica;
mod transport;

pub use connection_limit::ConnectionLimit;
pub use core::live::LiveLimits;
pub use core::mailbox::{CorePort, mailbox_bytes, ports};
pub use core::metrics::{CallKind, Measured, Metrics, Sample, bucket_ends};
pub use error::ShardError;
pub use frontend::services::admin::SettingsSource;
pub use frontend::services::admin::counters::HostLines;
pub use lifecycle::found::found;
pub use lifecycle::join::Join;
pub use lifecycle::survey::foresee_start;
pub use lifecycle::{Shard, testing};
pub use monitor::health::StoreHealth;
pub use monitor::memory::MemoryLimit;
pub use monitor::report::CoreReport;
pub use options::{AcceptLimits, AdmissionLimits, RaftTiming, Retention, ShardLimits};
pub use region_changes::transfer_limits::{SharedRate, TransferLimits};
pub use repair::log_positions::{check_logs_exist, recorded as recorded_log_positions};
pub use repair::scrub::ScrubOptions;
