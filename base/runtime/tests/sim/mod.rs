//! The simulator: its disks, its network, its tasks and clocks, and that a seed repeats a run.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod disk;
mod net;
mod tasks;
mod trace;
