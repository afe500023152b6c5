//! A store as a whole: it reads the settings, starts the cores, and serves the status pages.
//!
//! This crate is a part of the crate `pinion`, which re-exports the public items. The others may
//! change in any release.

#[doc(hidden)]
pub mod allocator;
#[doc(hidden)]
pub mod certs;
#[doc(hidden)]
pub mod config;
#[doc(hidden)]
pub mod embedded;
#[doc(hidden)]
pub mod health;
#[doc(hidden)]
pub mod logging;
#[doc(hidden)]
pub mod server;
#[doc(hidden)]
pub mod value_check;
#[doc(hidden)]
pub mod view;
