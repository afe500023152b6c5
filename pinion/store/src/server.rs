//! A store as a process: from settings to cores that serve, and back down.
//!
//! - [`data_dir`]: whose directory it is, and [`reserve`]: its disk space for a start on a full
//!   disk;
//! - [`permissions`] and [`probe`]: whether the store can do there what it will need;
//! - [`plan`]: settings made into what each core gets, and [`topology`]: the physical cores;
//! - [`preflight`]: whether the machine allows that, and [`listener`]: the cores' ports;
//! - [`check`]: what a start would refuse, for `pinion config check`;
//! - [`live`]: settings that change while the store runs;
//! - [`labels`]: tells the cluster where the store stands;
//! - [`host_thread`]: reports the process, its pauses and its settings to benchmarks;
//! - [`purger`]: returns freed memory to the operating system, and [`program_pages`] unused code;
//! - [`security`]: the store's certificates, and [`audit_log`]: the record of who did what;
//! - [`status`]: the pages for monitoring, and [`metrics`]: what they say;
//! - [`mod@run`]: the cores' lifecycle: start, ready, stop;
//! - [`temporary`]: a store on a thread, in a directory that goes with it.

mod audit_log;
pub mod check;
pub mod data_dir;
mod host_thread;
mod labels;
mod listener;
pub mod live;
mod metrics;
mod overrides;
mod permissions;
mod plan;
mod preflight;
mod probe;
mod program_pages;
pub(crate) mod purger;
mod reserve;
mod run;
pub mod security;
mod status;
mod temporary;
mod topology;

pub use run::{Process, found, run, run_with_reloads};
pub use temporary::TemporaryStore;
