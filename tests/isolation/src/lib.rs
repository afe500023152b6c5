//! Random transactions, and whether they were isolated from each other.
//!
//! A [`Caller`] runs transactions, atomic writes and snapshots on a few keys that hold lists or
//! registers. A [`History`] remembers what they did and what came back. The `adya` crate, which is
//! not ours, finds out from that alone which isolation the store has kept, and whether it has kept
//! the order of real time. Its method is that of Elle: "Elle: Inferring Isolation Anomalies from
//! Experimental Observations", VLDB 2020. The history also compares the timestamps with real time.
//!
//! A [`Bank`] is another test of the same: money moves between accounts, and their sum stays.

mod bank;
mod caller;
mod history;
mod host;
mod order;
mod runner;

pub use bank::Bank;
pub use caller::Caller;
pub use history::{History, HistorySummary, Kind, Mix, Transcript};
