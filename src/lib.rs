//! Pinion is a distributed key-value store with transactions. This library starts a store or a
//! cluster within a test or a benchmark: see [`Embedded`].
//!
#![doc = concat!("```test_harness\n", include_str!("../tests/commands/embedded/example.rs"), "```")]
//!
//! A program that only talks to a cluster needs just the crate `pinion-client`.
//!
//! The default features `cli` and `s3` are for the program. [`Embedded`] needs neither.

#![cfg_attr(not(feature = "cli"), expect(dead_code, reason = "only commands call some parts"))]

mod allocator;
mod certs;
#[cfg(feature = "cli")]
mod cli;
#[cfg(feature = "cli")]
mod commands;
mod config;
mod embedded;
mod exit;
mod failure;
mod health;
mod host;
mod lines;
#[cfg(feature = "cli")]
mod logging;
#[cfg(feature = "cli")]
mod program;
#[cfg(feature = "cli")]
mod reports;
mod server;
mod text;
mod view;

#[doc(hidden)]
pub use allocator::Allocator;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub use commands::lock::inherited::record_inherited;
pub use config::Io;
pub use embedded::{Builder, Embedded, Error};
pub use pinion_client as client;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub use program::run_program;

/// Says that this build has no commands.
#[cfg(not(feature = "cli"))]
#[doc(hidden)]
pub fn run_program() -> std::process::ExitCode {
    failure::report(&anyhow::anyhow!("this program is built without the feature `cli`"))
}
