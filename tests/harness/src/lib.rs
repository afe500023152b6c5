//! Founds, starts, awaits, signals and measures real stores, for tests, tasks and benchmarks.
//!
//! It knows only the command line and the output of `pinion`, so it also runs earlier versions.
//! launcher.py does the same for the tests in Python.

pub mod figures;
pub mod server;
pub mod stores;
pub mod supervisor;

#[cfg(test)]
supervise_tests!();
