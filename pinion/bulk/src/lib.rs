//! The commands that handle many keys: the benchmark with its reports, imports, exports, and the
//! lines of a watch.
//!
//! This crate is a part of the program `pinion`. Its items may change in any release. It is
//! optimised, and an async function gets the level of the crate that awaits it. So the command line
//! must call only plain or boxed functions for work that is done for each key.

pub mod batch_put;
pub mod bench;
mod cluster_clock;
mod compression;
pub mod export;
pub mod import;
mod limited;
pub mod options;
pub mod report;
mod reports;
pub mod rows;
pub mod watch_lines;
