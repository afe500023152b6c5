//! Pinion is a distributed key-value store with transactions. This library starts a store or a
//! cluster within a test or a benchmark: see [`Embedded`].
//!
#![doc = concat!("```test_harness\n", include_str!("../tests/commands/embedded/example.rs"), "```")]
//!
//! A program that only talks to a cluster needs just the crate `pinion-client`.

mod allocator;
mod certs;
mod cli;
mod commands;
mod config;
mod embedded;
mod exit;
mod failure;
mod health;
mod lines;
mod logging;
mod program;
mod reports;
mod server;
mod text;
mod view;

#[doc(hidden)]
pub use allocator::Allocator;
pub use config::Io;
pub use embedded::{Builder, Embedded, Error};
pub use pinion_client as client;
#[doc(hidden)]
pub use program::run_program;
