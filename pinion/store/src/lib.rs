//! A store as a whole: it reads the settings, starts the cores, and serves the status pages.
//!
//! This crate is internal to Pinion. Its interface is unstable, and may change in any release. Only
//! the items that `pinion` re-exports are stable.

pub mod allocator;
pub mod certs;
pub mod config;
pub mod embedded;
pub mod health;
pub mod logging;
pub mod server;
pub mod value_check;
pub mod view;
