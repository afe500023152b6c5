//! The commands that handle many keys: the benchmark with its reports, imports, exports, scans,
//! and the lines of a watch.
//!
//! The crate is optimised, and an async function gets the level of the crate that awaits it. So the
//! command line must call only plain or boxed functions for work that is done for each key.
//!
//! This crate is internal to Pinion. Its interface is unstable, and may change in any release.

pub mod batch_put;
pub mod bench;
mod compression;
pub mod export;
pub mod import;
mod limited;
pub mod options;
pub mod report;
mod reports;
pub mod rows;
pub mod scan;
pub mod watch_lines;
