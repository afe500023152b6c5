//! Whole stores and clusters in the deterministic simulator.
//!
//! Each folder tests one subsystem, and only [`support`] has code that several of them share.
//! [`conformance`] has the course's tests of a single store, [`counts`] bounds the work for one
//! operation, and [`replay`] checks that a seed gives the same run in another process.
//!
//! `cargo xtask sim` runs the campaigns over many seeds, which it names in the environment
//! (`PINION_SIM_FROM`, `PINION_SIM_SEEDS`); as plain tests they run over a few, which
//! `PINION_SIM_PERCENT` scales. Each prints what it has reached, and fails when that leaves
//! something out.

mod backups;
#[path = "../conformance/mod.rs"]
mod conformance;
mod counts;
mod health;
mod leases;
mod raft;
mod regions;
mod repair;
mod replay;
mod rpc;
mod scheduler;
mod security;
mod storage;
mod support;
mod time;
mod txn;
mod watch;
