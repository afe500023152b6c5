//! Random transactions, and whether they were isolated from each other.
//!
//! A [`Caller`] runs transactions on a few keys that hold lists or registers. A [`History`]
//! remembers what they did and what came back. The `adya` crate, which is not ours, finds out from
//! that alone which isolation the store has kept. Its method is that of Elle: "Elle: Inferring
//! Isolation Anomalies from Experimental Observations", VLDB 2020.
//!
//! A [`Bank`] is another test of the same: money moves between accounts, and their sum stays.

mod bank;
mod caller;
mod history;
mod runner;

pub use bank::Bank;
pub use caller::Caller;
pub use history::{History, Judged, Kind, Mix, Transcript};
