//! The store, the load generator and the command line share this code: exit statuses, users' text
//! and files, and the options with which a command connects.
//!
//! This crate is a part of the program `pinion`. Its items may change in any release.

#[doc(hidden)]
pub mod assets;
#[doc(hidden)]
pub mod connection;
#[doc(hidden)]
pub mod deadline;
#[doc(hidden)]
pub mod exit;
#[doc(hidden)]
pub mod failure;
#[doc(hidden)]
pub mod host;
#[doc(hidden)]
pub mod keys;
#[doc(hidden)]
pub mod lines;
#[doc(hidden)]
pub mod outlet;
#[doc(hidden)]
pub mod printer;
#[doc(hidden)]
pub mod signals;
#[doc(hidden)]
pub mod size;
#[doc(hidden)]
pub mod snapshot;
#[doc(hidden)]
pub mod table;
#[doc(hidden)]
pub mod text;
#[doc(hidden)]
pub mod units;
