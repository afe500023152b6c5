//! The scheduler's rules on clusters of any size, in virtual time and without Raft.
//!
//! - [`scenarios`]: what happens to a cluster, and what must hold then;
//! - `cluster`: the stores, and the steps that they execute;
//! - `cores`: their cores under load;
//! - `stopwatch`: the processor time of the scheduler.

mod cluster;
mod cores;
pub mod scenarios;
mod stopwatch;
