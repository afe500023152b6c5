//! A store as a process: from settings to cores that serve, and back down.
//!
//! - [`data_dir`]: whose directory it is;
//! - [`plan`]: settings made into what each core gets;
//! - [`purger`]: returns freed memory to the operating system;
//! - [`status`]: the pages for monitoring, and [`metrics`]: what they say;
//! - [`mod@run`]: the cores' life: start, ready, stop.

pub(crate) mod data_dir;
mod metrics;
mod plan;
mod purger;
mod run;
mod status;

pub(crate) use run::{Announce, found, run};
