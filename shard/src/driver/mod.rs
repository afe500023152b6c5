//! Drives the Raft nodes of a core: gives them ticks and messages, and does the work they return.
//!
//! - `turn`: the loop that turns calls into durable, applied entries;
//! - `tick`, `receive`, `snapshots`: the input of the nodes;
//! - `copies`: what a damaged peer asks the other members;
//! - `appends`, `apply`, `loads`, `log_bound`: steps that have rules of their own.

mod appends;
mod apply;
pub(crate) mod archive;
pub(crate) mod copies;
mod loads;
mod log_bound;
mod receive;
mod snapshots;
mod tick;
pub(crate) mod turn;
