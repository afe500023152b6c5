//! A store as a whole: it reads the settings, starts the cores, and serves the status pages.
//!
//! This crate is a part of the crate `pinion`, which re-exports the public items. The others may
//! change in any release.

pub mod allocator;
pub mod certs;
pub mod config;
pub mod embedded;
pub mod health;
pub mod logging;
pub mod server;
pub mod value_check;
pub mod view;
