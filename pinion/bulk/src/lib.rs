//! The commands that handle many keys: the benchmark with its reports, imports, exports, and the
//! lines of a watch.
//!
//! This crate is a part of the program `pinion`. Its items may change in any release. It is
//! optimised, and an async function gets the level of the crate that awaits it. So the command line
//! must call only plain or boxed functions for work that is done for each key.

#[doc(hidden)]
pub mod batch_put;
#[doc(hidden)]
pub mod bench;
mod cluster_clock;
mod compression;
#[doc(hidden)]
pub mod export;
#[doc(hidden)]
pub mod import;
mod limited;
#[doc(hidden)]
pub mod options;
#[doc(hidden)]
pub mod report;
#[doc(hidden)]
pub mod reports;
#[doc(hidden)]
pub mod rows;
#[doc(hidden)]
pub mod watch_lines;
