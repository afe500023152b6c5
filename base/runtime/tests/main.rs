//! The real backends and the simulator, tested through the crate's public interface.

mod executor;
mod real;
mod ring;
mod sim;

pinion_harness::supervise_tests!();
