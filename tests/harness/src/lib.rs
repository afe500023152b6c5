//! Founds, starts, awaits, signals and measures real stores, for tests, tasks and benchmarks.
//!
//! It knows only the command line and the output of `pinion`, so it also runs earlier versions.
//! launcher.py does the same for the tests in Python.

// xtask depends on this crate, so this is all that `cargo xtask` prints on another system.
#[cfg(not(target_os = "linux"))]
compile_error!(
    "Pinion runs only on Linux. Use a container or a virtual machine: see \"macOS and Windows\" \
     in docs/install.md."
);

#[cfg(target_os = "linux")]
pub mod figures;
#[cfg(target_os = "linux")]
pub mod server;
#[cfg(target_os = "linux")]
pub mod stores;
#[cfg(target_os = "linux")]
pub mod supervisor;

#[cfg(test)]
supervise_tests!();
