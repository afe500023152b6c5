//! Pinion is a distributed key-value store with transactions. This library starts a store or a
//! cluster within a test or a benchmark: see [`Embedded`].
//!
#![doc = concat!("```test_harness\n", include_str!("../doc/embedded.rs"), "```")]
//!
//! A program that only talks to a cluster needs just the crate `pinion-client`.
//!
//! The default features `cli` and `s3` are for the program. [`Embedded`] needs neither.

#[cfg(feature = "commands")]
mod cli;
#[cfg(feature = "commands")]
mod commands;
#[cfg(feature = "commands")]
mod program;
#[cfg(feature = "commands")]
mod thread_limit;

#[cfg(feature = "commands")]
#[doc(hidden)]
pub use commands::lock::inherited::record_inherited;
pub use pinion_client as client;
#[doc(inline)]
pub use pinion_store::config::Io;
#[doc(inline)]
pub use pinion_store::embedded::{Builder, Embedded, Error};
#[cfg(feature = "commands")]
#[doc(hidden)]
pub use program::run_program;
